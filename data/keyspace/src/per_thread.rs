//! `PerThread`: one value for each thread, so that threads do not compete for a cache line.
//!
//! Unlike a thread-local variable, the values belong to a data structure: any thread can read them all, and they are
//! freed with their owner. There is a fixed number of *stripes*. Threads are assigned to them in turn, so two threads
//! can share a value.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

pub(crate) const STRIPES: usize = 32;

/// Returns the calling thread's stripe, which is below [`STRIPES`].
#[inline]
pub(crate) fn stripe() -> usize {
    thread_local!(static STRIPE: Cell<usize> = const { Cell::new(usize::MAX) });
    #[cold]
    fn assign() -> usize {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        STRIPE.set(NEXT.fetch_add(1, Relaxed) % STRIPES);
        STRIPE.get()
    }
    Some(STRIPE.get()).filter(|stripe| *stripe < STRIPES).unwrap_or_else(assign)
}

/// A value for each stripe. Nothing is allocated before it is used.
#[derive(Default)]
pub(crate) struct PerThread<T>(OnceLock<Box<[OnceLock<Box<T>>; STRIPES]>>);

impl<T: Default> PerThread<T> {
    pub(crate) const fn new() -> PerThread<T> {
        PerThread(OnceLock::new())
    }

    /// Returns the calling thread's value.
    #[inline]
    pub(crate) fn own(&self) -> &T {
        self.at(stripe())
    }

    /// Returns the calling thread's value, followed by those of the other stripes.
    #[inline]
    pub(crate) fn own_first(&self) -> impl Iterator<Item = &T> {
        let own = stripe();
        (own..own + STRIPES).map(|stripe| self.at(stripe))
    }

    #[inline]
    fn at(&self, stripe: usize) -> &T {
        self.0.get_or_init(Box::default)[stripe % STRIPES].get_or_init(Box::default)
    }

    /// Returns the values that have been used.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.get().into_iter().flat_map(|stripes| stripes.iter()).filter_map(|value| Some(&**value.get()?))
    }
}
