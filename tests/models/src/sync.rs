//! Replaces the server's `sync.rs`: the same names and signatures, implemented with loom.
//!
//! There is no time in a model. Waiting on a [`Condvar`] never times out, so that loom reports a thread that is not
//! woken. Waiting for a lock times out at once or never; see [`with_lock_timeout`].

use std::cell::Cell;
use std::io;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

pub use loom::sync::Arc;
pub use loom::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// When [`Mutex::try_lock_for`] gives up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockTimeout {
    AtOnce,
    Never,
}

thread_local! {
    // Loom runs all threads of a model in one thread of the process.
    static LOCK_TIMEOUT: Cell<LockTimeout> = const { Cell::new(LockTimeout::Never) };
}

/// Runs `f`, which checks one or several models, with this timeout.
pub fn with_lock_timeout<R>(timeout: LockTimeout, f: impl FnOnce() -> R) -> R {
    let before = LOCK_TIMEOUT.replace(timeout);
    let result = f();
    LOCK_TIMEOUT.set(before);
    result
}

/// The server checks the order of locks with a variable per thread. Loom finds deadlocks by itself.
pub fn before_waiting(_: LockLevel) {}

#[derive(Clone, Copy)]
pub enum LockLevel {
    Gate,
    Part,
}

pub struct HeldLock;

impl HeldLock {
    pub fn new(_: LockLevel) -> HeldLock {
        HeldLock
    }
}

loom::thread_local! {
    static IO_THREAD_INDEX: Cell<usize> = Cell::new(0);
}

/// Returns the number of this IO thread, or 0 on any other thread.
#[inline]
pub fn io_thread_index() -> usize {
    IO_THREAD_INDEX.with(Cell::get)
}

pub fn set_io_thread_index(index: usize) {
    IO_THREAD_INDEX.with(|own| own.set(index));
}

/// Lets the other threads run.
pub fn sleep(_: Duration) {
    loom::thread::yield_now();
}

/// An atomic flag whose `store` is a `swap`. All stores to an atomic have one order. Loom respects this for swaps,
/// but it lets two threads see a concurrent store and swap in different orders.
pub struct AtomicBool(loom::sync::atomic::AtomicBool);

impl AtomicBool {
    pub fn new(value: bool) -> AtomicBool {
        AtomicBool(loom::sync::atomic::AtomicBool::new(value))
    }

    pub fn load(&self, ordering: Ordering) -> bool {
        self.0.load(ordering)
    }

    pub fn store(&self, value: bool, ordering: Ordering) {
        self.0.swap(value, ordering);
    }

    pub fn swap(&self, value: bool, ordering: Ordering) -> bool {
        self.0.swap(value, ordering)
    }
}

/// A lock with the interface of `parking_lot`. Loom's own `try_lock` may wait instead of failing, which would leave
/// out some orders. Therefore the state is in `is_held`, and all operations use loom's lock of that.
#[derive(Default)]
pub struct Mutex<T> {
    is_held: loom::sync::Mutex<bool>,
    released: loom::sync::Condvar,
    value: std::sync::Mutex<T>,
}

/// Loom tries all orders of the waiting threads, including the fair one.
pub type FairMutex<T> = Mutex<T>;
pub type FairMutexGuard<'a, T> = MutexGuard<'a, T>;

/// Has no value while it waits on a [`Condvar`].
pub struct MutexGuard<'a, T> {
    mutex: &'a Mutex<T>,
    value: Option<std::sync::MutexGuard<'a, T>>,
}

impl<T> Mutex<T> {
    pub fn new(value: T) -> Mutex<T> {
        Mutex {
            is_held: loom::sync::Mutex::new(false),
            released: loom::sync::Condvar::new(),
            value: std::sync::Mutex::new(value),
        }
    }

    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard { mutex: self, value: Some(self.acquire()) }
    }

    #[track_caller]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        let was_held = std::mem::replace(&mut *self.is_held.lock().expect(NO_POISON), true);
        (!was_held).then(|| MutexGuard { mutex: self, value: Some(self.take()) })
    }

    #[track_caller]
    pub fn is_locked(&self) -> bool {
        *self.is_held.lock().expect(NO_POISON)
    }

    #[track_caller]
    pub fn try_lock_for(&self, _: Duration) -> Option<MutexGuard<'_, T>> {
        match LOCK_TIMEOUT.get() {
            LockTimeout::AtOnce => self.try_lock(),
            LockTimeout::Never => Some(self.lock()),
        }
    }

    #[track_caller]
    fn acquire(&self) -> std::sync::MutexGuard<'_, T> {
        let mut is_held = self.is_held.lock().expect(NO_POISON);
        while *is_held {
            is_held = self.released.wait(is_held).expect(NO_POISON);
        }
        *is_held = true;
        drop(is_held);
        self.take()
    }

    fn take(&self) -> std::sync::MutexGuard<'_, T> {
        self.value.try_lock().expect("only the holder of the lock uses the value")
    }

    fn release(&self) {
        *self.is_held.lock().expect(NO_POISON) = false;
        self.released.notify_all();
    }
}

const NO_POISON: &str = "loom does not poison";
const HAS_VALUE: &str = "the value is missing only while the guard waits";

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect(HAS_VALUE)
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect(HAS_VALUE)
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        self.value = None;
        // After a panic, loom does not continue the execution.
        if !std::thread::panicking() {
            self.mutex.release();
        }
    }
}

/// A condition variable without spurious wakeups.
#[derive(Default)]
pub struct Condvar {
    /// The number of notifications.
    notifications: loom::sync::Mutex<u64>,
    changed: loom::sync::Condvar,
}

impl Condvar {
    pub fn new() -> Condvar {
        Condvar::default()
    }

    pub fn notify_all(&self) {
        *self.notifications.lock().expect(NO_POISON) += 1;
        self.changed.notify_all();
    }

    #[track_caller]
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let mut notifications = self.notifications.lock().expect(NO_POISON);
        let before = *notifications;
        guard.value = None;
        guard.mutex.release();
        while *notifications == before {
            notifications = self.changed.wait(notifications).expect(NO_POISON);
        }
        drop(notifications);
        guard.value = Some(guard.mutex.acquire());
    }

    /// Never times out. The server's code must not depend on the timeout.
    #[track_caller]
    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, _: Duration) {
        self.wait(guard);
    }
}

/// Replaces `mio::Poll`, for a thread with one socket and a waker.
#[derive(Clone, Default)]
pub struct Poll(Arc<(Mutex<Ready>, Condvar)>);

#[derive(Clone, Copy, Default)]
struct Ready {
    woken: bool,
    socket: bool,
    wakes: usize,
}

/// Ends the current or next sleep of its [`Poll`].
pub struct Waker(Poll);

impl Poll {
    pub fn waker(&self) -> Waker {
        Waker(self.clone())
    }

    /// Makes the socket readable, which also ends a sleep.
    pub fn socket_ready(&self) {
        self.set(|ready| ready.socket = true);
    }

    /// Returns whether the waker was used. With `may_sleep`, waits until the waker is used or the socket is readable.
    pub fn poll(&self, may_sleep: bool) -> bool {
        let (ready, changed) = &*self.0;
        let mut ready = ready.lock();
        while may_sleep && !ready.woken && !ready.socket {
            changed.wait(&mut ready);
        }
        ready.socket = false;
        std::mem::take(&mut ready.woken)
    }

    /// The number of times the waker was used.
    pub fn wakes(&self) -> usize {
        self.0.0.lock().wakes
    }

    fn set(&self, set: impl FnOnce(&mut Ready)) {
        let (ready, changed) = &*self.0;
        set(&mut ready.lock());
        changed.notify_all();
    }
}

impl Waker {
    pub fn wake(&self) -> io::Result<()> {
        self.0.set(|ready| {
            ready.woken = true;
            ready.wakes += 1;
        });
        Ok(())
    }
}
