//! Connects the parts of a node, and watches what no single part can see.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod stall;
mod in_sync;
mod sentinel;
mod server;

pub use in_sync::{InSyncReport, run as run_in_sync};
pub use sentinel::{NotSaved, Sentinel, run as run_sentinel};
pub use server::Server;
pub use stall::{Cause, Service, Stall, Stalls};
