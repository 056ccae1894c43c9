//! How the threads of a node wait for each other: the gate, mailboxes and ordered locks.
//!
//! `tests/models` tests these files with loom.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod sync;
mod bell;
mod mailbox;
mod ordered;
mod gate;
mod batch_clocks;
mod loading;

pub use batch_clocks::BatchClocks;
pub use bell::Bell;
pub use gate::{Exclusive, ExclusiveProof, Gate, ProvesExclusive};
pub use loading::{LoadState, Loading, SoleAccess};
pub use mailbox::Mailbox;
pub use ordered::{Locked, PartMutex};

/// The maximum of `io-threads`.
pub const MAX_IO_THREADS: usize = 128;
