//! Shrinks collections that were once large, because their spare capacity counts toward `maxmemory`.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, Hash};

/// Collections are never shrunk below this capacity.
const KEPT_LEN: usize = 64;

pub trait ShrinkIfSparse {
    /// Releases capacity if less than an eighth is in use. Calling this after every removal takes amortized constant
    /// time.
    fn shrink_if_sparse(&mut self);
}

macro_rules! shrink_if_sparse {
    () => {
        #[inline]
        fn shrink_if_sparse(&mut self) {
            if self.capacity() > (8 * self.len()).max(2 * KEPT_LEN) {
                self.shrink_to((2 * self.len()).max(KEPT_LEN));
            }
        }
    };
}

impl<T> ShrinkIfSparse for Vec<T> {
    shrink_if_sparse!();
}

impl<T> ShrinkIfSparse for VecDeque<T> {
    shrink_if_sparse!();
}

impl<T: Eq + Hash, S: BuildHasher> ShrinkIfSparse for HashSet<T, S> {
    shrink_if_sparse!();
}

impl<K: Eq + Hash, V, S: BuildHasher> ShrinkIfSparse for HashMap<K, V, S> {
    shrink_if_sparse!();
}
