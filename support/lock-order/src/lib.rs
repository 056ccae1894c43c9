//! Checks the order in which a thread takes locks. A violation panics immediately, even if it would not deadlock in
//! this run. The checks are compiled out without debug assertions.
//!
//! [`LockLevel`] defines the order. Call [`before_waiting`] before blocking on a lock, and keep a [`HeldLock`] alive until
//! the lock is released.

use std::cell::Cell;
use std::marker::PhantomData;

/// The kinds of locks, in the order in which a thread must acquire them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockLevel {
    /// The outermost level: an IO thread's own lock, the lock for background work, or exclusive access to the whole
    /// server. A thread may hold at most one of these.
    Gate,
    /// The lock on the eviction state.
    Eviction,
    Slot,
    /// A server component's lock: the AOF, replication or the cluster state machine.
    Part,
}

const LEVELS: [LockLevel; 4] = [LockLevel::Gate, LockLevel::Eviction, LockLevel::Slot, LockLevel::Part];

thread_local! {
    /// How many locks of each level this thread holds.
    static HELD: [Cell<u32>; LEVELS.len()] = const { [const { Cell::new(0) }; LEVELS.len()] };
}

/// Asserts that this thread may wait for a lock of `level`.
#[inline]
#[track_caller]
pub fn before_waiting(level: LockLevel) {
    if cfg!(debug_assertions) {
        let forbidden = if level == LockLevel::Gate { &LEVELS } else { &LEVELS[level as usize + 1..] };
        let held = HELD.with(|held| forbidden.iter().find(|&&other| held[other as usize].get() > 0));
        assert!(held.is_none(), "a thread waits for a lock of level {level:?} while it holds {held:?}");
    }
}

/// A token that records, until dropped, that this thread holds a lock.
pub struct HeldLock {
    #[cfg(debug_assertions)]
    level: LockLevel,
    on_this_thread: PhantomData<std::sync::MutexGuard<'static, ()>>,
}

impl HeldLock {
    #[inline]
    pub fn new(level: LockLevel) -> HeldLock {
        if cfg!(debug_assertions) {
            HELD.with(|held| held[level as usize].update(|count| count + 1));
        }
        HeldLock {
            #[cfg(debug_assertions)]
            level,
            on_this_thread: PhantomData,
        }
    }
}

#[cfg(debug_assertions)]
impl Drop for HeldLock {
    fn drop(&mut self) {
        HELD.with(|held| held[self.level as usize].update(|count| count - 1));
    }
}

/// Runs `f` as if this thread held no locks. Use it when `f` only locks a private server instance that no other thread
/// can access.
pub fn apart<R>(f: impl FnOnce() -> R) -> R {
    let before = HELD.with(|held| held.each_ref().map(Cell::take));
    let result = f();
    HELD.with(|held| held.iter().zip(before).for_each(|(count, before)| count.update(|now| now + before)));
    result
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    fn locks_can_be_taken_in_order_and_again_after_their_release() {
        for _ in 0..2 {
            let _held = LEVELS.map(|level| {
                before_waiting(level);
                HeldLock::new(level)
            });
            before_waiting(LockLevel::Part);
            apart(|| before_waiting(LockLevel::Gate));
        }
    }

    #[test]
    #[should_panic(expected = "level Gate while it holds Some(Gate)")]
    fn the_gate_is_entered_once() {
        let _gate = HeldLock::new(LockLevel::Gate);
        before_waiting(LockLevel::Gate);
    }
}
