//! Measures the total CPU time that a search uses across all nodes.

use std::cell::Cell;

thread_local! {
    static NANOS_OF_OTHER_NODES: Cell<u64> = const { Cell::new(0) };
}

/// Returns this thread's CPU time, excluding time charged to writers. A search may have to index pending writes first,
/// and that work is charged to the users who made those writes.
fn thread_cpu_nanos() -> u64 {
    os::clock::thread_cpu_nanos() - store::nanos_charged_to_writers()
}

/// Runs a job, and returns its result and CPU time in nanoseconds, including the time reported by other shards.
pub fn with_cpu_nanos<T>(job: impl FnOnce() -> T) -> (T, u64) {
    let before = thread_cpu_nanos();
    let result = job();
    let nanos = thread_cpu_nanos() - before;
    (result, nanos.saturating_add(NANOS_OF_OTHER_NODES.take()))
}

pub(crate) fn count_other_node(nanos: u64) {
    NANOS_OF_OTHER_NODES.set(NANOS_OF_OTHER_NODES.get().saturating_add(nanos));
}

/// Runs this node's part of a search. On failure, the other shards' responses are never read, so each is assumed to
/// have used the same CPU time as this node.
pub(crate) fn run_local_part<T, E>(others: usize, part: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let before = thread_cpu_nanos();
    part().inspect_err(|_| count_other_node((thread_cpu_nanos() - before) * others as u64))
}
