//! Locks whose order is checked in builds with debug assertions. See `lock_order`.

use crate::sync::{Condvar, HeldLock, LockLevel, Mutex, MutexGuard, before_waiting};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

/// The mutex of a server component: the AOF, replication or the cluster state machine. A thread that holds one must not
/// wait for the exclusive-access gate or for a slot lock.
#[derive(Default)]
pub struct ComponentMutex<T>(Mutex<T>);

impl<T> ComponentMutex<T> {
    pub fn new(value: T) -> ComponentMutex<T> {
        ComponentMutex(Mutex::new(value))
    }

    #[inline]
    pub fn lock(&self) -> OrderedGuard<'_, T> {
        OrderedGuard::new(LockLevel::Part, &self.0)
    }

    #[inline]
    pub fn try_lock(&self) -> Option<OrderedGuard<'_, T>> {
        Some(OrderedGuard { guard: self.0.try_lock()?, _held: HeldLock::new(LockLevel::Part) })
    }

    pub fn is_locked(&self) -> bool {
        self.0.is_locked()
    }
}

/// A mutex guard that takes part in lock order checking.
pub struct OrderedGuard<'a, T> {
    guard: MutexGuard<'a, T>,
    _held: HeldLock,
}

impl<'a, T> OrderedGuard<'a, T> {
    /// Locks `mutex`, whose position in the lock order is `level`.
    #[inline]
    #[track_caller]
    pub fn new(level: LockLevel, mutex: &'a Mutex<T>) -> OrderedGuard<'a, T> {
        before_waiting(level);
        OrderedGuard { guard: mutex.lock(), _held: HeldLock::new(level) }
    }

    /// Releases the lock until `condition` is notified.
    pub fn wait(&mut self, condition: &Condvar) {
        condition.wait(&mut self.guard);
    }

    /// Like [`OrderedGuard::wait`], but with a timeout.
    pub fn wait_for(&mut self, condition: &Condvar, at_most: Duration) {
        condition.wait_for(&mut self.guard, at_most);
    }
}

impl<T> Deref for OrderedGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for OrderedGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}
