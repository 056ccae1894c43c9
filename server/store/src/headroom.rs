//! Lets commands skip the `maxmemory` check while usage is well below the limit.
//!
//! Used memory is the sum of per-thread counters, so reading it costs one cache miss per busy thread. After reading the
//! sum, a thread therefore claims a share of the free memory. It checks only its own counter until that share is used
//! up or its batch ends. Shares shrink as usage approaches the limit.

use os::memory::allocated_by_thread;
use std::cell::Cell;

#[derive(Clone, Copy)]
struct ThreadMemoryAllowance {
    /// The cached time of the command batch for which the share is valid. On a thread that does not run batches, the
    /// share expires when `now_ms` changes.
    now_ms: i64,
    /// The value of the thread's counter at which the share is used up.
    until_bytes: i64,
}

thread_local! {
    static SHARE: Cell<Option<ThreadMemoryAllowance>> = const { Cell::new(None) };
}

/// Gives this thread its share of `free_bytes`. Half of the free memory is reserved for threads that run no commands.
pub(crate) fn claim(free_bytes: u64, threads: usize, now_ms: i64) {
    let until_bytes = allocated_by_thread().saturating_add_unsigned(free_bytes / (2 * threads as u64));
    SHARE.set(Some(ThreadMemoryAllowance { now_ms, until_bytes }));
}

/// Whether this thread is still within its share.
#[inline]
pub(crate) fn is_left(now_ms: i64) -> bool {
    SHARE.get().is_some_and(|share| share.now_ms == now_ms && allocated_by_thread() < share.until_bytes)
}

/// Discards this thread's share. Must be called when a batch of commands begins. A client may have just filled the
/// memory through a connection on another thread, and its next command must not skip the check because of an old share.
#[inline]
pub(crate) fn give_up() {
    SHARE.set(None);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_ends_when_it_is_used_up_or_its_batch_has_ended() {
        os::memory::use_own_counter();
        assert!(!is_left(1));
        claim(400_000, 2, 1);
        let first = std::hint::black_box(vec![1_u8; 60_000]);
        assert!(is_left(1) && !is_left(2));
        let second = std::hint::black_box(vec![1_u8; 60_000]);
        assert!(!is_left(1));
        drop((first, second));
        assert!(is_left(1));
        give_up();
        assert!(!is_left(1));
    }
}
