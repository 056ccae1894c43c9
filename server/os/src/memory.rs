//! The global allocator, which counts the memory in use. The total is reported as `used_memory` in INFO, and drives
//! eviction.
//!
//! To avoid contention, each IO thread has its own counter on a separate cache line, as do the first few other threads
//! to start. The remaining threads share one counter. A block's *counted size* is its requested size rounded up to the
//! allocator's size class.
//!
//! Very large blocks and long, growing strings bypass mimalloc and are mapped directly from the operating system, which
//! can enlarge them without copying. With copying, an APPEND to a 500 MB string would sometimes take half a second.
#![allow(unsafe_code)]

mod block_cache;

pub use block_cache::{keep_spare_blocks, recycling};
pub use platform::ResidentMemory;
pub use platform::server::resident;

use crate::work_memory::SEARCHES;
use crossbeam_utils::CachePadded;
use keyspace::defrag::ErasedValue;
use keyspace::types::{self, LARGE_BYTES, LARGE_OFFSET};
use mimalloc::{self as mi, PLAIN_ALIGN};
use platform::server::{HUGE_PAGE_ADVICE, REMAP};
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_void};
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

/// The number of counters. Each except the last belongs to one thread.
const LINES: usize = 256;
/// The index of the counter shared by threads that have none of their own.
const SHARED: usize = LINES - 1;
/// A special value that replaces a thread's counter index while the thread runs a [search](as_search), such as
/// FT.SEARCH. A search's temporary memory is tracked separately, because it does not count toward `maxmemory`.
const SEARCHING: usize = LINES;
/// A special value that replaces the counter index of a thread that [serves the HTTP port](serve_http).
const SERVING_HTTP: usize = LINES + 1;
/// A search updates the shared counter and `SEARCHES` only when its memory usage has changed by this much.
const SEARCH_STEP_BYTES: i64 = 16 << 10;
/// The number of threads that get their own counter automatically. Counters are never released, and [`used_bytes`]
/// reads them all, so short-lived threads must not exhaust them.
const FIRST_THREADS: usize = 24;

static COUNTS: [CachePadded<AtomicI64>; LINES] = [const { CachePadded::new(AtomicI64::new(0)) }; LINES];
/// The counter of all threads that serve the HTTP port. It is never negative.
static HTTP_BYTES: CachePadded<AtomicI64> = CachePadded::new(AtomicI64::new(0));
static NEXT_LINE: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static LINE: Cell<usize> = const { Cell::new(usize::MAX) };
    /// The memory allocated by this thread's search: the part already added to the shared counters, and the pending
    /// part.
    static SEARCH_BYTES: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

/// A wrapper around mimalloc that counts the allocated bytes.
pub struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Where a block comes from.
enum AllocationMethod {
    Plain,
    /// From mimalloc, with an alignment above [`PLAIN_ALIGN`].
    Aligned,
    /// From mimalloc, starting [`LARGE_OFFSET`] bytes into the allocation.
    Large,
    /// From `mmap`, starting `LARGE_OFFSET` bytes into the mapping.
    Mapped,
}

impl AllocationMethod {
    #[inline(always)]
    fn of(bytes: usize, align: usize) -> AllocationMethod {
        match bytes {
            _ if align > PLAIN_ALIGN => AllocationMethod::Aligned,
            ..LARGE_BYTES => AllocationMethod::Plain,
            _ if types::is_mapped(bytes) => AllocationMethod::Mapped,
            _ => AllocationMethod::Large,
        }
    }
}

#[inline]
fn counted(bytes: usize) -> i64 {
    types::counted(bytes) as i64
}

/// Returns the address to hand out for a large allocation, [`LARGE_OFFSET`] bytes past its start. Returns null if the
/// allocation failed.
fn block_in(allocation: *mut c_void) -> *mut u8 {
    if allocation.is_null() || allocation == libc::MAP_FAILED {
        return std::ptr::null_mut();
    }
    allocation.wrapping_byte_add(LARGE_OFFSET).cast()
}

fn allocation_of(block: *mut u8) -> *mut c_void {
    block.wrapping_sub(LARGE_OFFSET).cast()
}

/// Allocates and counts a block. Returns null if there is no memory.
#[inline(always)]
fn allocate(layout: Layout, is_zeroed: bool) -> *mut u8 {
    let block = match AllocationMethod::of(layout.size(), layout.align()) {
        AllocationMethod::Plain if !is_zeroed => block_cache::take(layout.size())
            .map_or_else(|| mi_allocate(layout, false).cast(), |block| block.as_ptr()),
        AllocationMethod::Plain | AllocationMethod::Aligned => mi_allocate(layout, is_zeroed).cast(),
        AllocationMethod::Large | AllocationMethod::Mapped => allocate_large(layout.size(), is_zeroed),
    };
    if !block.is_null() {
        count(counted(layout.size()));
    }
    block
}

#[inline(always)]
fn mi_allocate(layout: Layout, is_zeroed: bool) -> *mut c_void {
    // Pad the size to a multiple of the alignment, because mimalloc's blocks of such sizes are naturally aligned.
    let padded_bytes = || layout.pad_to_align().size();
    // SAFETY: these functions accept any size, and the alignment of a layout is a power of two.
    unsafe {
        match (layout.align(), is_zeroed) {
            (..=PLAIN_ALIGN, false) => mi::mi_malloc(types::counted(layout.size())),
            (..=PLAIN_ALIGN, true) => mi::mi_zalloc(types::counted(layout.size())),
            (align, false) => mi::mi_malloc_aligned(padded_bytes(), align),
            (align, true) => mi::mi_zalloc_aligned(padded_bytes(), align),
        }
    }
}

#[cold]
fn allocate_large(bytes: usize, is_zeroed: bool) -> *mut u8 {
    let len = LARGE_OFFSET + bytes;
    if !types::is_mapped(bytes) {
        return block_in(mi_allocate(Layout::array::<u8>(len).expect("less than 128 MB"), is_zeroed));
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new anonymous mapping at an address chosen by the kernel affects no other memory, and `madvise` applies
    // only to that mapping.
    unsafe {
        let mapping = libc::mmap(std::ptr::null_mut(), len, access, kind, -1, 0);
        if let Some(advice) = HUGE_PAGE_ADVICE
            && mapping != libc::MAP_FAILED
            && bytes >= types::MAPPED_BYTES
        {
            // Request huge pages, which are faster to map and unmap. Skip this for smaller blocks: they are often
            // sparse bitmaps, which huge pages would make fully resident.
            libc::madvise(mapping, len, advice);
        }
        block_in(mapping)
    }
}

// SAFETY: every request is forwarded either to mimalloc, with at least the requested size and alignment, or to the
// operating system, whose mappings are page-aligned. A block's layout determines which of the two it came from. A
// `Plain` block is allocated with its counted size, so when reused from `block_cache`, it fits any layout with the same
// counted size. Counting only touches atomics and const-initialized thread-locals, and never allocates.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        allocate(layout, false)
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        allocate(layout, true)
    }

    // Inlining this into every `drop` would make the binary much larger.
    #[inline(never)]
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        count(-counted(layout.size()));
        // SAFETY: the caller passes a block from this allocator with its layout, and does not use it afterward. A
        // `Plain` block has the counted size of its layout, as `block_cache::keep` requires.
        unsafe {
            match AllocationMethod::of(layout.size(), layout.align()) {
                AllocationMethod::Plain if block_cache::keep(ptr, layout.size()).is_some() => {}
                AllocationMethod::Plain | AllocationMethod::Aligned => mi::mi_free(ptr.cast()),
                AllocationMethod::Large => mi::mi_free(allocation_of(ptr)),
                AllocationMethod::Mapped => {
                    _ = libc::munmap(allocation_of(ptr), LARGE_OFFSET + layout.size())
                }
            }
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let size = layout.size();
        let align = layout.align();
        // SAFETY: the caller passes a block from this allocator with its layout, and a new size that forms a valid
        // layout. If the old and new sizes have the same `AllocationMethod`, that source resizes the block where supported.
        // Otherwise, the contents are copied to a new block and the old block is freed.
        let resized: *mut u8 = unsafe {
            match (AllocationMethod::of(size, align), AllocationMethod::of(new_size, align), REMAP) {
                (AllocationMethod::Plain, AllocationMethod::Plain, _) => {
                    mi::mi_realloc(ptr.cast(), types::counted(new_size)).cast()
                }
                (AllocationMethod::Aligned, AllocationMethod::Aligned, _) => {
                    mi::mi_realloc_aligned(ptr.cast(), new_size.next_multiple_of(align), align).cast()
                }
                (AllocationMethod::Large, AllocationMethod::Large, _) => {
                    block_in(mi::mi_realloc(allocation_of(ptr), LARGE_OFFSET + new_size))
                }
                (AllocationMethod::Mapped, AllocationMethod::Mapped, Some(remap)) => {
                    let len = LARGE_OFFSET + size;
                    let new_len = LARGE_OFFSET + new_size;
                    block_in((remap.call)(allocation_of(ptr), len, new_len, remap.flags))
                }
                _ => {
                    let new = self.alloc(Layout::from_size_align_unchecked(new_size, align));
                    if !new.is_null() {
                        std::ptr::copy_nonoverlapping(ptr, new, size.min(new_size));
                        self.dealloc(ptr, layout);
                    }
                    return new;
                }
            }
        };
        if !resized.is_null() {
            count(counted(new_size) - counted(size));
        }
        resized
    }
}

#[inline]
fn count(bytes: i64) {
    // An exiting thread may have lost its thread-local storage, so it uses the shared counter.
    let line = LINE.try_with(line_of).unwrap_or(SHARED);
    match line {
        // Only this thread writes to the counter, so no atomic read-modify-write is needed.
        ..SHARED => COUNTS[line].store(COUNTS[line].load(Ordering::Relaxed) + bytes, Ordering::Relaxed),
        SHARED => _ = COUNTS[SHARED].fetch_add(bytes, Ordering::Relaxed),
        _ => count_for_work(line, bytes),
    }
}

#[cold]
#[inline(never)]
fn count_for_work(line: usize, bytes: i64) {
    if line == SEARCHING {
        return count_for_search(bytes);
    }
    // These threads can free more than they allocated, for example by dropping the last reference to old settings.
    let add = |before: i64| Some((before + bytes).max(0));
    let (Ok(before) | Err(before)) = HTTP_BYTES.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
    if before + bytes < 0 {
        COUNTS[SHARED].fetch_add(before + bytes, Ordering::Relaxed);
    }
}

fn count_for_search(bytes: i64) {
    let (shared, rest) = SEARCH_BYTES.get();
    let rest = rest + bytes;
    if rest.abs() < SEARCH_STEP_BYTES {
        return SEARCH_BYTES.set((shared, rest));
    }
    // A search can free more than it allocated, for example by dropping an old index version. Do not let its charge go
    // negative.
    let change = rest.max(-shared);
    // `maxmemory` applies to the total minus `SEARCHES`. Increase `SEARCHES` before the total and decrease it
    // afterward, so that the difference is never overstated, even briefly.
    SEARCHES.add(change.max(0));
    COUNTS[SHARED].fetch_add(rest, Ordering::Relaxed);
    SEARCHES.add(change.min(0));
    SEARCH_BYTES.set((shared + change, 0));
}

/// Runs a search. This thread's allocations are charged to [`SEARCHES`] until it returns.
pub fn as_search<R>(search: impl FnOnce() -> R) -> R {
    let result = with_line(SEARCHING, search);
    let (shared, rest) = SEARCH_BYTES.take();
    count(rest);
    SEARCHES.add(-shared);
    result
}

/// Counts the calling thread's allocations as [`http_bytes`] from now on. What it hands to a thread of another kind
/// must be allocated [`as_data`].
pub fn serve_http() {
    LINE.set(SERVING_HTTP);
}

/// Runs a part of a search or an HTTP request whose allocations outlive it, such as an index update. They count as data.
pub fn as_data<R>(work: impl FnOnce() -> R) -> R {
    with_line(LINE.with(line_of).min(SHARED), work)
}

/// Returns the approximate number of bytes allocated by this thread's search.
pub fn search_bytes() -> u64 {
    SEARCH_BYTES.get().0 as u64
}

fn with_line<R>(line: usize, work: impl FnOnce() -> R) -> R {
    let own = LINE.replace(line);
    let result = work();
    LINE.set(own);
    result
}

#[inline]
fn line_of(line: &Cell<usize>) -> usize {
    if line.get() == usize::MAX {
        line.set(take_line(FIRST_THREADS));
    }
    line.get()
}

/// Claims an unused counter with an index below `limit`, and returns its index. Returns `SHARED` if none is left.
#[cold]
fn take_line(limit: usize) -> usize {
    let next = |line| (line < limit).then_some(line + 1);
    NEXT_LINE.try_update(Ordering::Relaxed, Ordering::Relaxed, next).unwrap_or(SHARED)
}

/// Gives the calling thread its own counter, even if it started too late to get one automatically.
pub fn use_own_counter() {
    if LINE.with(line_of) == SHARED {
        LINE.set(take_line(SHARED));
    }
}

/// Returns the number of allocated bytes.
pub fn used_bytes() -> u64 {
    used_bytes_without_http() + http_bytes()
}

/// Returns the bytes that the threads of the HTTP port have allocated.
pub fn http_bytes() -> u64 {
    HTTP_BYTES.load(Ordering::Relaxed) as u64
}

/// Returns [`used_bytes`] minus [`http_bytes`]. Unlike that subtraction, it is right even if a block is freed meanwhile.
pub fn used_bytes_without_http() -> u64 {
    let counts = COUNTS[..NEXT_LINE.load(Ordering::Relaxed)].iter().chain([&COUNTS[SHARED]]);
    counts.map(|count| count.load(Ordering::Relaxed)).sum::<i64>().max(0) as u64
}

/// Returns the bytes that this thread has allocated minus those it has freed. This reads only one counter, so it is
/// cheaper than [`used_bytes`]. If the thread uses the shared counter, the result includes other threads.
#[inline]
pub fn allocated_by_thread() -> i64 {
    COUNTS[LINE.try_with(line_of).unwrap_or(SHARED).min(SHARED)].load(Ordering::Relaxed)
}

/// Returns free memory to the operating system: this thread's, and any that other threads have released to the
/// allocator. Other threads keep running.
pub fn purge() {
    collect(true);
}

/// Gives the free pages of the calling thread back to the allocator, so that another thread can [`purge`] them.
pub fn release_free_pages() {
    collect(false);
}

fn collect(purges: bool) {
    // SAFETY: cached blocks come from mimalloc and are not in use. `mi_collect` has no preconditions.
    unsafe {
        std::iter::from_fn(block_cache::take_any).for_each(|block| mi::mi_free(block.as_ptr().cast()));
        mi::mi_collect(purges);
    }
}

/// Whether the block that contains `value` is in a sparsely used page, so that defragmentation should move it.
pub fn is_in_sparse_page(value: &dyn ErasedValue) -> bool {
    // SAFETY: the value is not zero-sized, so the reference points into a live block.
    size_of_val(value) > 0 && unsafe { mi::balas_is_in_sparse_page(std::ptr::from_ref(value).cast()) }
}

/// Returns the statistics of the allocator as text.
pub fn allocator_stats() -> String {
    unsafe extern "C" fn append(text: *const c_char, into: *mut c_void) {
        // SAFETY: mimalloc passes a C string, and `into` is the pointer to the vector below, which nothing else
        // accesses.
        let (text, into) = unsafe { (CStr::from_ptr(text), &mut *into.cast::<Vec<u8>>()) };
        into.extend_from_slice(text.to_bytes());
    }
    let mut text: Vec<u8> = Vec::with_capacity(16 * 1024);
    // SAFETY: mimalloc calls `append` only during this call, while the pointer to `text` is valid.
    unsafe { mi::mi_stats_print_out(Some(append), (&raw mut text).cast()) };
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::MAPPED_BYTES;

    fn least_distance(blocks: &[Vec<u8>]) -> Option<usize> {
        let mut addresses: Vec<usize> = blocks.iter().map(|block| block.as_ptr().addr()).collect();
        addresses.sort_unstable();
        addresses.windows(2).map(|pair| pair[1] - pair[0]).min()
    }

    #[test]
    fn small_blocks_have_sizes_in_steps_of_eight_bytes() {
        for size in (8..=64).step_by(8) {
            let blocks: Vec<Vec<u8>> = (0..1000).map(|_| vec![1; size]).collect();
            assert_eq!(least_distance(&blocks), Some(size));
        }
    }

    #[test]
    fn a_block_counts_with_the_size_that_it_occupies() {
        for size in [1, 65, 1030, 2049, 9000] {
            let blocks: Vec<Vec<u8>> = (0..100).map(|_| vec![1; size]).collect();
            assert_eq!(least_distance(&blocks), Some(types::counted(size)));
        }
    }

    #[test]
    fn the_usable_size_needs_no_larger_block() {
        for size in [9000, 120_000, 300_000] {
            let blocks: Vec<Vec<u8>> = (0..30).map(|_| vec![1; types::usable(size)]).collect();
            assert_eq!(least_distance(&blocks), Some(types::allocated(size)));
        }
    }

    #[test]
    fn pages_are_sparse_after_most_blocks_were_freed_and_not_after_a_move() {
        // No other test uses blocks of this size.
        let mut blocks: Vec<Box<[u8; 7000]>> = (0..5000).map(|_| Box::new([1; 7000])).collect();
        let sparse =
            |blocks: &[Box<[u8; 7000]>]| blocks.iter().filter(|block| is_in_sparse_page(&***block)).count();
        assert!(sparse(&blocks) < 100);
        blocks = blocks.into_iter().step_by(5).collect();
        assert!(sparse(&blocks) > 900);
        for block in &mut blocks {
            if is_in_sparse_page(&**block) {
                *block = block.clone();
            }
        }
        assert!(sparse(&blocks) < 100);
        let (on_stack, mapped) = (1_u8, vec![0_u8; MAPPED_BYTES]);
        assert!(!is_in_sparse_page(&on_stack) && !is_in_sparse_page(&mapped[0]) && !is_in_sparse_page(&()));
    }

    #[test]
    fn short_lived_threads_leave_counters_for_io_threads() {
        let line_of_thread = |prepare: fn()| {
            let thread = std::thread::spawn(move || {
                prepare();
                LINE.with(line_of)
            });
            thread.join().expect("no panic")
        };
        let lines = Vec::from_iter((0..LINES).map(|_| line_of_thread(|| ())));
        assert_eq!(lines.last(), Some(&SHARED));
        assert!((FIRST_THREADS..2 * FIRST_THREADS).contains(&line_of_thread(use_own_counter)));
    }

    #[test]
    fn a_failed_allocation_is_not_counted() {
        use_own_counter();
        for len in [0, 100, MAPPED_BYTES] {
            let mut bytes = Vec::<u8>::with_capacity(len);
            let before = allocated_by_thread();
            assert!(std::hint::black_box(&mut bytes).try_reserve_exact(1 << 62).is_err());
            assert_eq!(allocated_by_thread(), before, "{len}");
        }
    }

    #[test]
    fn large_blocks_keep_their_contents() {
        let mut bytes = vec![1_u8];
        for len in [
            LARGE_BYTES,
            types::growing(5 << 20),
            types::growing(9 << 20),
            MAPPED_BYTES / 2,
            MAPPED_BYTES + 5,
            2 * MAPPED_BYTES,
            MAPPED_BYTES,
            LARGE_BYTES,
            100,
        ] {
            let kept = bytes.len().min(len);
            let last_kept = bytes[kept - 1];
            bytes.resize(len, 9);
            bytes.shrink_to_fit();
            assert_eq!((bytes[0], bytes[kept - 1]), (1, last_kept));
            assert_eq!(bytes[len - 1], if len > kept { 9 } else { last_kept });
        }
    }
}
