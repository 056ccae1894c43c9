//! A small per-thread cache of blocks freed by eviction, which the thread's next allocations reuse.
//!
//! At `maxmemory`, each new value evicts an old one, which frees a block in a random mimalloc page. mimalloc detaches
//! full pages from their threads, so it would reattach that page, fill the free block, and detach the page again, with
//! several CPU cache misses each time. With this cache, a new value simply takes the evicted value's block.
//!
//! Blocks freed for other reasons are not cached. During a mass deletion, reusing them would put new allocations in
//! pages that are about to become empty. Any allocation that defragmentation cannot move would then keep its page from
//! being released.

use std::cell::{Cell, RefCell};
use std::ptr::NonNull;

/// The largest block size that is cached. Larger blocks would gain little, because filling them takes much longer than
/// allocating them.
const MAX_BYTES: usize = 8 << 10;
/// The maximum number of cached blocks per size class. A full cache holds 208 KB.
const DEPTH: usize = 4;

type StacksBySizeClass = RefCell<[FreeBlockStack; class_of(MAX_BYTES) + 1]>;

#[derive(Clone, Copy)]
struct FreeBlockStack {
    len: usize,
    blocks: [NonNull<u8>; DEPTH],
}

impl FreeBlockStack {
    #[inline(always)]
    fn pop(&mut self) -> Option<NonNull<u8>> {
        let block = *self.blocks.get(self.len.wrapping_sub(1))?;
        self.len -= 1;
        Some(block)
    }
}

thread_local! {
    static OWN: Cell<Option<&'static StacksBySizeClass>> = const { Cell::new(None) };
    /// The cache that receives freed blocks: this thread's cache (`OWN`) during [`recycling`], and `None` otherwise.
    static OPEN: Cell<Option<&'static StacksBySizeClass>> = const { Cell::new(None) };
}

/// Enables the cache for the calling thread. The cache is leaked, so the thread should live as long as the process.
pub fn keep_spare_blocks() {
    let empty = |_| FreeBlockStack { len: 0, blocks: [NonNull::dangling(); DEPTH] };
    OWN.set(Some(Box::leak(Box::new(RefCell::new(std::array::from_fn(empty))))));
}

/// Runs `work`, caching the blocks that it frees.
#[inline]
pub fn recycling<R>(work: impl FnOnce() -> R) -> R {
    OPEN.set(OWN.get());
    let result = work();
    OPEN.set(None);
    result
}

/// Returns the size class index. The classes match [`keyspace::types::counted`].
#[inline(always)]
const fn class_of(bytes: usize) -> usize {
    let last = bytes.saturating_sub(1);
    let shift = (last | 32).ilog2() - 2;
    4 * (shift as usize - 3) + (last >> shift)
}

/// Takes a cached block from the size class of `bytes`.
#[inline(always)]
pub(super) fn take(bytes: usize) -> Option<NonNull<u8>> {
    OWN.get()?.try_borrow_mut().ok()?.get_mut(class_of(bytes))?.pop()
}

/// Caches a block. Returns `None` if the caller must free it instead.
///
/// # Safety
///
/// The block must have been allocated by mimalloc with the size `keyspace::types::counted(bytes)`. Once cached, it must
/// not be used or freed.
#[inline(always)]
pub(super) unsafe fn keep(block: *mut u8, bytes: usize) -> Option<()> {
    let mut stacks = OPEN.get()?.try_borrow_mut().ok()?;
    let stack = stacks.get_mut(class_of(bytes))?;
    *stack.blocks.get_mut(stack.len)? = NonNull::new(block)?;
    stack.len += 1;
    Some(())
}

/// Takes a cached block from any size class.
pub(super) fn take_any() -> Option<NonNull<u8>> {
    OWN.get()?.borrow_mut().iter_mut().find_map(FreeBlockStack::pop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::types::counted;

    #[test]
    fn sizes_share_a_class_only_if_their_blocks_have_one_size() {
        for bytes in 1..=2 * MAX_BYTES {
            let is_last = counted(bytes) != counted(bytes + 1);
            assert_eq!(class_of(bytes + 1), class_of(bytes) + usize::from(is_last), "{bytes}");
        }
    }

    #[test]
    fn only_a_recycled_block_is_kept_and_it_serves_no_zeroed_one() {
        keep_spare_blocks();
        let address = |block: Vec<u8>| std::hint::black_box(&block).as_ptr().addr();
        let freed = recycling(|| address(vec![1; 1000]));
        assert_ne!(address(vec![0; 1000]), freed);
        assert_eq!(address(vec![2; 1020]), freed);
        assert_eq!(take_any(), None);
        recycling(|| address(vec![1; 1000]));
        crate::memory::release_free_pages();
        assert_eq!(take_any(), None);
    }
}
