//! Connects the components of a node, and monitors conditions that span several of them.
//!
//! Start with [`Server`], which owns the components and is shared by all threads. [`StallDetector`] detects a node that is
//! running but cannot serve requests. [`InSyncReport`] describes the state of synchronous replication. [`Sentinel`]
//! connects the Sentinel state machine to sockets and its configuration file.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod stall;
mod sentinel;
mod server;
mod in_sync;
mod group;

pub use group::{GroupMember, voter_values};
pub use in_sync::{InSyncReport, run as run_in_sync};
pub use sentinel::{ConfigSaveError, Sentinel, run as run_sentinel};
pub use server::Server;
pub use stall::{ServiceLevel, Stall, StallCause, StallDetector};
