//! The synchronization primitives of `wake_signal.rs`, `gate.rs`, `mailbox.rs`, `ordered.rs` and the crate `write-log`.
//!
//! `tests/models` substitutes loom's types for these, so those files must not use any other primitives.

pub use lock_order::{HeldLock, LockLevel, before_waiting};
pub use mio::Waker;
pub use parking_lot::{Condvar, FairMutex, FairMutexGuard, Mutex, MutexGuard};
pub use std::sync::Arc;
pub use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
pub use std::thread::sleep;

use std::cell::Cell;

thread_local! {
    static IO_THREAD_INDEX: Cell<usize> = const { Cell::new(0) };
}

/// Returns the index of this IO thread, or 0 on any other thread.
#[inline]
pub fn io_thread_index() -> usize {
    IO_THREAD_INDEX.with(Cell::get)
}

pub fn set_io_thread_index(index: usize) {
    IO_THREAD_INDEX.with(|own| own.set(index));
}
