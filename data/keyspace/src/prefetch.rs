//! Prefetching: loads memory into the processor's cache before it is used.
//!
//! A lookup has three cache misses in sequence: the slot, the bucket, and the entry. If the next few keys are
//! known, their memory can be loaded in parallel, with [`Db::prefetch_keys`](crate::Db::prefetch_keys).
//! The whole batch then incurs the latency of only three cache misses.
#![allow(unsafe_code)]

pub(crate) const CACHE_LINE: usize = 64;

/// An address to prefetch later. The memory may have been freed by then, which is harmless.
#[derive(Clone, Copy, Default)]
pub(crate) struct PrefetchAddress(usize);

impl PrefetchAddress {
    #[inline]
    pub(crate) fn of<T>(place: *const T) -> PrefetchAddress {
        PrefetchAddress(place.addr())
    }

    #[inline]
    pub(crate) fn prefetch(self, cache_lines: usize) {
        (0..cache_lines)
            .for_each(|line| prefetch(std::ptr::without_provenance::<u8>(self.0 + line * CACHE_LINE)));
    }
}

/// Prefetches the contents of a slice.
#[inline]
pub(crate) fn prefetch_all<T>(items: &[T]) {
    items.iter().step_by(CACHE_LINE / size_of::<T>()).for_each(|item| prefetch(item));
}

/// Prefetches the cache line that contains `place`. Any address is allowed, because the pointer is never dereferenced.
#[inline]
pub(crate) fn prefetch<T>(place: *const T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is a hint to the caches. It neither reads nor faults, so any address will do.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(place.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = place;
}
