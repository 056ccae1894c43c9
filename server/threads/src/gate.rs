//! The gate: a set of per-thread locks that lets one thread stop all IO threads.
//!
//! Each IO thread holds its own lock, called its *cell*, while it runs a *batch*: the commands between two polls. An
//! operation that must not run concurrently with commands (FLUSHALL, starting a snapshot, a role or topology change)
//! locks all cells, which gives it *exclusive access*. Each cell contains its thread's connections, so exclusive access
//! covers all connections without further locks.
//!
//! Exclusive access locks only the cells of active threads. A *parked* (unused) thread may lock its cell, but only to
//! find out that it is parked.
//!
//! A function that needs exclusive access takes an [`ExclusiveProof`].
//!
//! **Lock order:** `exclusive`, then the cells by index. A thread releases its own cell before requesting exclusive
//! access, so two concurrent requests cannot deadlock.
//!
//! **Fairness:** releasing a lock of the gate hands it to the thread that has waited longest. A busy IO thread takes its
//! cell again right after each batch, so an ordinary mutex would let it delay exclusive access indefinitely.
//!
//! `tests/models` checks all thread interleavings of this file with loom.

use crate::sync::{
    AtomicUsize, FairMutex, FairMutexGuard, HeldLock, LockLevel, Ordering, before_waiting, sleep,
};
use crossbeam_utils::CachePadded;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

/// The maximum time to wait for each lock.
const LOCK_TIMEOUT: Duration = Duration::from_millis(50);
/// How long [`IoThreadGate::try_enter`] waits.
const ENTER_TIMEOUT: Duration = Duration::from_millis(5);
/// The delay between attempts to get exclusive access, which lets the other threads make progress.
const RETRY: Duration = Duration::from_millis(2);

/// The IO threads' locks. `S` is the per-thread state, which in the server is the thread's connections.
pub struct IoThreadGate<S> {
    cells: Box<[CachePadded<FairMutex<S>>]>,
    /// The number of threads in use.
    threads: AtomicUsize,
    /// Locked by the thread with exclusive access, and during background work on keys.
    exclusive: FairMutex<()>,
}

impl<S: Default> IoThreadGate<S> {
    pub fn new(threads: usize) -> IoThreadGate<S> {
        IoThreadGate::with_room(threads, threads)
    }

    /// Creates a gate with `threads` active threads and capacity for `max`.
    pub fn with_room(threads: usize, max: usize) -> IoThreadGate<S> {
        IoThreadGate {
            cells: (0..max).map(|_| CachePadded::new(FairMutex::new(S::default()))).collect(),
            threads: AtomicUsize::new(threads),
            exclusive: FairMutex::new(()),
        }
    }

    /// Returns the number of threads in use. It changes only with exclusive access.
    #[inline]
    pub fn threads(&self) -> usize {
        self.threads.load(Ordering::Acquire)
    }

    /// Changes the number of active threads. Added threads cannot begin a batch until the exclusive access ends.
    ///
    /// Requires: no removed thread is waiting for exclusive access in the middle of a batch.
    pub fn set_threads<'a>(&'a self, exclusive: &mut ExclusiveGuard<'a, S>, threads: usize) {
        let further = self.cells[..threads].iter().skip(exclusive.threads.len());
        exclusive.threads.extend(further.map(|cell| cell.lock()));
        self.threads.store(threads, Ordering::Release);
    }

    /// Locks the cell of thread `index` so that the thread can run a batch of commands.
    #[inline]
    pub fn enter(&self, index: usize) -> GateGuard<'_, S> {
        GateGuard::new(&self.cells[index])
    }

    /// Like [`IoThreadGate::enter`], but returns `None` if exclusive access does not end soon.
    pub fn try_enter(&self, index: usize) -> Option<GateGuard<'_, S>> {
        before_waiting(LockLevel::Gate);
        Some(GateGuard {
            guard: self.cells[index].try_lock_for(ENTER_TIMEOUT)?,
            _held: HeldLock::new(LockLevel::Gate),
        })
    }

    /// Whether thread `index` is running a batch, or another thread has exclusive access.
    pub fn is_in_batch(&self, index: usize) -> bool {
        self.cells[index].is_locked()
    }

    /// Prevents exclusive access during background work on keys. IO threads continue.
    pub fn enter_background(&self) -> GateGuard<'_, ()> {
        GateGuard::new(&self.exclusive)
    }

    /// Waits until all threads have finished their batches, and prevents new ones.
    ///
    /// If one thread is running a slow command, this releases the locks taken so far and retries, so that the other
    /// threads need not wait for that command.
    ///
    /// Requires: this thread holds no gate or slot locks.
    pub fn enter_exclusive(&self) -> ExclusiveGuard<'_, S> {
        loop {
            if let Some(exclusive) = self.try_enter_exclusive() {
                return exclusive;
            }
            sleep(RETRY);
        }
    }

    /// Waits for exclusive access, or returns `None` once `gives_up` returns true.
    ///
    /// The timeout for each lock quadruples with each attempt. If threads run slow commands back to back, an attempt
    /// must be able to outwait one such command, which a fixed timeout might never allow.
    pub fn enter_exclusive_unless(&self, gives_up: impl Fn() -> bool) -> Option<ExclusiveGuard<'_, S>> {
        let mut timeouts = 1_u32;
        loop {
            match self.attempt_exclusive(timeouts, &gives_up) {
                None if !gives_up() => timeouts = timeouts.saturating_mul(4),
                result => return result,
            }
        }
    }

    /// Like [`IoThreadGate::enter_exclusive`], but returns `None` if a thread does not finish in time.
    pub fn try_enter_exclusive(&self) -> Option<ExclusiveGuard<'_, S>> {
        self.attempt_exclusive(1, &|| false)
    }

    /// Makes one attempt, waiting up to `timeouts` times [`LOCK_TIMEOUT`] for each lock.
    fn attempt_exclusive(&self, timeouts: u32, gives_up: &dyn Fn() -> bool) -> Option<ExclusiveGuard<'_, S>> {
        before_waiting(LockLevel::Gate);
        let tries = || (0..timeouts).take_while(|&tried| tried == 0 || !gives_up());
        let exclusive = tries().find_map(|_| self.exclusive.try_lock_for(LOCK_TIMEOUT))?;
        let cells = self.cells[..self.threads()].iter();
        let threads =
            cells.map(|cell| tries().find_map(|_| cell.try_lock_for(LOCK_TIMEOUT))).collect::<Option<_>>()?;
        Some(ExclusiveGuard { threads, _exclusive: exclusive, _held: HeldLock::new(LockLevel::Gate) })
    }
}

/// One lock of the gate. It is released when this value is dropped.
pub struct GateGuard<'a, T> {
    guard: FairMutexGuard<'a, T>,
    _held: HeldLock,
}

impl<'a, T> GateGuard<'a, T> {
    #[inline]
    fn new(mutex: &'a FairMutex<T>) -> GateGuard<'a, T> {
        before_waiting(LockLevel::Gate);
        GateGuard { guard: mutex.lock(), _held: HeldLock::new(LockLevel::Gate) }
    }
}

impl<T> Deref for GateGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for GateGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

/// Exclusive access. It ends when this value is dropped.
pub struct ExclusiveGuard<'a, S> {
    pub threads: Vec<FairMutexGuard<'a, S>>,
    _exclusive: FairMutexGuard<'a, ()>,
    _held: HeldLock,
}

impl<S> ExclusiveGuard<'_, S> {
    pub fn proof(&self) -> ExclusiveProof<'_> {
        ExclusiveProof(PhantomData)
    }
}

/// A zero-sized proof that this thread has exclusive access. It cannot outlive the access or be sent to another thread.
#[derive(Clone, Copy)]
pub struct ExclusiveProof<'a>(PhantomData<&'a *const ()>);

impl<'a> ExclusiveProof<'a> {
    /// Returns a proof that lives as long as the mutable borrow in `access`. Unlike [`ExclusiveGuard::proof`], this lets the
    /// caller modify the connections while holding the proof.
    pub fn of(access: &&'a mut (impl ProvesExclusive + ?Sized)) -> ExclusiveProof<'a> {
        let _: ExclusiveProof<'_> = access.proof();
        ExclusiveProof(PhantomData)
    }
}

/// Exclusive access with the per-thread state type erased.
pub trait ProvesExclusive {
    fn proof(&self) -> ExclusiveProof<'_>;
}

impl<S> ProvesExclusive for ExclusiveGuard<'_, S> {
    fn proof(&self) -> ExclusiveProof<'_> {
        ExclusiveGuard::proof(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_cannot_begin_its_next_batch_ahead_of_a_waiting_one() {
        const TRIES: usize = 40;
        let gate = IoThreadGate::<bool>::new(1);
        let is_overtaken = |_: &usize| {
            std::thread::scope(|scope| {
                let mut batch = gate.enter(0);
                *batch = false;
                scope.spawn(|| *gate.enter_exclusive().threads[0] = true);
                while !gate.exclusive.is_locked() {
                    std::thread::yield_now();
                }
                sleep(Duration::from_millis(30));
                drop(batch);
                !*gate.enter(0)
            })
        };
        // On a busy host, the other thread may not have begun to wait for the cell.
        assert!((0..TRIES).filter(is_overtaken).count() < TRIES / 2);
    }
}
