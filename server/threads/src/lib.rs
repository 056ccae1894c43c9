//! Synchronization between a node's threads.
//!
//! Start with [`IoThreadGate`]: each IO thread holds one of its locks while running commands, and taking all of them gives
//! [`ExclusiveGuard`] access. Functions that require this take an [`ExclusiveProof`].
//!
//! [`Mailbox`] sends messages to an IO thread, and [`WakeSignal`] wakes a background thread. [`ComponentMutex`] and [`OrderedGuard`]
//! check the lock order in debug builds.
//!
//! `tests/models` tests these files with loom.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod sync;
mod wake_signal;
mod mailbox;
mod ordered;
mod gate;
mod batch_clocks;
mod loading;

pub use batch_clocks::BatchClocks;
pub use gate::{ExclusiveGuard, ExclusiveProof, GateGuard, IoThreadGate, ProvesExclusive};
pub use loading::{LoadState, LoadingMode, SoleAccessProof};
pub use mailbox::Mailbox;
pub use ordered::{ComponentMutex, OrderedGuard};
pub use wake_signal::WakeSignal;

/// The maximum value of `io-threads`.
pub const MAX_IO_THREADS: usize = 128;
