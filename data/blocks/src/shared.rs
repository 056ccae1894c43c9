//! Copy-on-write values shared between snapshots, and accounting for temporary memory.

use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use triomphe::Arc;

static TRANSIENT_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Returns the number of bytes in temporary use: by document analysis, by segment merges, and by replaced values that
/// searches still read through their snapshots.
#[inline]
pub fn transient_bytes() -> usize {
    TRANSIENT_BYTES.load(Relaxed)
}

/// A guard that adds a byte count to `transient_bytes` until it is dropped.
#[derive(Default)]
pub struct TransientMemoryGuard(AtomicUsize);

impl TransientMemoryGuard {
    pub fn new(bytes: usize) -> TransientMemoryGuard {
        let transient = TransientMemoryGuard::default();
        transient.set(bytes);
        transient
    }

    pub fn set(&self, bytes: usize) {
        TRANSIENT_BYTES.fetch_add(bytes, Relaxed);
        TRANSIENT_BYTES.fetch_sub(self.0.swap(bytes, Relaxed), Relaxed);
    }
}

impl Drop for TransientMemoryGuard {
    fn drop(&mut self) {
        if *self.0.get_mut() > 0 {
            self.set(0);
        }
    }
}

/// A reference-counted, copy-on-write value.
#[derive(Default)]
pub struct CowArc<T>(Arc<(T, TransientMemoryGuard)>);

impl<T> CowArc<T> {
    pub fn new(value: T) -> CowArc<T> {
        CowArc(Arc::new((value, TransientMemoryGuard::default())))
    }

    pub fn is(&self, other: &CowArc<T>) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub fn is_unique(&self) -> bool {
        self.0.is_unique()
    }

    /// Marks the value as replaced. Its size, `bytes`, counts toward `transient_bytes` until its last owner drops it.
    pub fn retire(&self, bytes: usize) {
        self.0.1.set(bytes);
    }
}

impl<T: Clone> CowArc<T> {
    /// Returns a mutable reference, first copying the value if it is shared. `bytes` computes the size of that copy.
    #[inline]
    pub fn edit(&mut self, bytes: impl FnOnce(&T) -> usize) -> &mut T {
        if !self.0.is_unique() {
            self.retire(bytes(self));
            *self = CowArc::new(T::clone(self));
        }
        &mut Arc::get_mut(&mut self.0).expect("it has one owner").0
    }
}

impl<T: Clone> CowArc<Vec<T>> {
    pub fn edit_list(&mut self) -> &mut Vec<T> {
        self.edit(|list| size_of_val(&list[..]))
    }
}

impl<T> Clone for CowArc<T> {
    fn clone(&self) -> Self {
        CowArc(self.0.clone())
    }
}

impl<T> Deref for CowArc<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0.0
    }
}
