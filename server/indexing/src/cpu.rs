//! The CPU time of a search on all nodes.

use os::limits::cpu_of_thread;
use std::cell::Cell;

thread_local! {
    static NANOS_OF_OTHER_NODES: Cell<u64> = const { Cell::new(0) };
}

/// Runs a job. Also returns its CPU time in nanoseconds, with that of the shards that have answered it.
pub fn with_cpu_nanos<T>(job: impl FnOnce() -> T) -> (T, u64) {
    let before = cpu_of_thread();
    let result = job();
    let after = cpu_of_thread();
    let nanos = ((after.user + after.system - before.user - before.system) * 1e9) as u64;
    (result, nanos.saturating_add(NANOS_OF_OTHER_NODES.take()))
}

pub(crate) fn count_other_node(nanos: u64) {
    NANOS_OF_OTHER_NODES.set(NANOS_OF_OTHER_NODES.get().saturating_add(nanos));
}
