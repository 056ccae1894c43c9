//! The allocator, which counts the memory in use. The sum is `used_memory` of INFO, and the figure for
//! eviction.
//!
//! Each thread has its own counter in its own cache line.
//!
//! Very large blocks do not come from mimalloc, but directly from the operating system, which can enlarge them
//! without copying. Otherwise, an APPEND to a string of 500 MB would sometimes take half a second.
#![allow(unsafe_code)]

use crossbeam_utils::CachePadded;
use libmimalloc_sys as mi;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_void};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

/// The number of counters. Each except the last belongs to one thread.
const LINES: usize = 256;
/// The counter of all threads for which there is no other.
const SHARED: usize = LINES - 1;

static COUNTS: [CachePadded<AtomicI64>; LINES] = [const { CachePadded::new(AtomicI64::new(0)) }; LINES];
static NEXT_LINE: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static LINE: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// mimalloc, with a count of the allocated bytes.
pub struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The alignment that every block has. For a greater one, mimalloc needs larger blocks, so only then the
/// alignment is passed to it. `.cargo/config.toml` builds mimalloc with the same value.
const PLAIN_ALIGN: usize = 8;

/// Blocks of at least this size are mapped separately.
const MAPPED_BYTES: usize = 64 << 20;

#[inline]
fn is_mapped(layout: Layout) -> bool {
    layout.size() >= MAPPED_BYTES && layout.align() <= PLAIN_ALIGN
}

/// Maps a new block of zeros. Returns null if there is no memory.
#[cold]
fn map(bytes: usize) -> *mut u8 {
    let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new anonymous mapping at an address of the system's choice affects no other memory.
    let block = checked(unsafe { libc::mmap(std::ptr::null_mut(), bytes, access, kind, -1, 0) });
    if !block.is_null() {
        // Large pages are faster to get and to return. Without them, the block works as well.
        // SAFETY: the block was just mapped with this size.
        unsafe { libc::madvise(block.cast(), bytes, libc::MADV_HUGEPAGE) };
    }
    block
}

fn checked(mapped: *mut c_void) -> *mut u8 {
    if mapped == libc::MAP_FAILED { std::ptr::null_mut() } else { mapped.cast() }
}

// SAFETY: every call is passed on to mimalloc with the size and alignment it was made with, which upholds the
// contract, or to the operating system, whose blocks are aligned to pages. The layout tells which of them a block
// came from. Counting touches atomics and a const-initialised thread-local only, and allocates nothing.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        if is_mapped(layout) {
            return map(layout.size());
        }
        // SAFETY: the caller upholds `alloc`'s contract: the size is not zero, the alignment a power of two.
        unsafe {
            match layout.align() {
                ..=PLAIN_ALIGN => mi::mi_malloc(layout.size()).cast(),
                align => mi::mi_malloc_aligned(round_up(layout.size(), align), align).cast(),
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        count(-(layout.size() as i64));
        if is_mapped(layout) {
            // SAFETY: the block is a mapping of this size, which nobody uses any more.
            unsafe { libc::munmap(ptr.cast(), layout.size()) };
            return;
        }
        // SAFETY: the caller upholds `dealloc`'s contract, and `ptr` came from mimalloc.
        unsafe { mi::mi_free(ptr.cast()) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        if is_mapped(layout) {
            return map(layout.size());
        }
        // SAFETY: as for `alloc`.
        unsafe {
            match layout.align() {
                ..=PLAIN_ALIGN => mi::mi_zalloc(layout.size()).cast(),
                align => mi::mi_zalloc_aligned(round_up(layout.size(), align), align).cast(),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if layout.size().max(new_size) >= MAPPED_BYTES {
            // SAFETY: the caller upholds `realloc`'s contract.
            return unsafe { self.realloc_mapped(ptr, layout, new_size) };
        }
        count(new_size as i64 - layout.size() as i64);
        // SAFETY: the caller upholds `realloc`'s contract, and `ptr` came from mimalloc.
        unsafe {
            match layout.align() {
                ..=PLAIN_ALIGN => mi::mi_realloc(ptr.cast(), new_size).cast(),
                align => mi::mi_realloc_aligned(ptr.cast(), round_up(new_size, align), align).cast(),
            }
        }
    }
}

impl CountingAllocator {
    /// Changes the size of a block that is mapped separately, before or afterwards.
    #[cold]
    unsafe fn realloc_mapped(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller upholds `realloc`'s contract, so the new layout is valid. Either the system moves the
        // pages of a mapping, or the contents are copied to a new block, and the old one is freed.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(new_size, layout.align());
            if is_mapped(layout) && is_mapped(new_layout) {
                count(new_size as i64 - layout.size() as i64);
                return checked(libc::mremap(ptr.cast(), layout.size(), new_size, libc::MREMAP_MAYMOVE));
            }
            let new = self.alloc(new_layout);
            if !new.is_null() {
                std::ptr::copy_nonoverlapping(ptr, new, layout.size().min(new_size));
                self.dealloc(ptr, layout);
            }
            new
        }
    }
}

/// Rounds a size up to a multiple of the alignment. mimalloc has free blocks of such sizes that are aligned
/// already.
#[inline]
fn round_up(size: usize, align: usize) -> usize {
    size.next_multiple_of(align)
}

#[inline]
fn count(bytes: i64) {
    // A thread that is ending has lost its counter, so it uses the shared one.
    let line = LINE.try_with(line_of).unwrap_or(SHARED);
    let count = &COUNTS[line];
    if line == SHARED {
        count.fetch_add(bytes, Ordering::Relaxed);
    } else {
        // There is only one writer, so no atomic instruction is necessary.
        count.store(count.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    }
}

#[inline]
fn line_of(line: &Cell<usize>) -> usize {
    if line.get() == usize::MAX {
        line.set(NEXT_LINE.fetch_add(1, Ordering::Relaxed).min(SHARED));
    }
    line.get()
}

/// Returns the number of allocated bytes.
pub fn used_bytes() -> u64 {
    let lines = NEXT_LINE.load(Ordering::Relaxed).min(SHARED);
    COUNTS[..lines]
        .iter()
        .chain([&COUNTS[SHARED]])
        .map(|count| count.load(Ordering::Relaxed))
        .sum::<i64>()
        .max(0) as u64
}

/// The option of mimalloc for how many milliseconds free memory is kept (`mi_option_purge_delay`).
const PURGE_DELAY: mi::mi_option_t = 15;

/// Keeps free memory until [`purge`] is called. Otherwise, a thread that serves clients would return it to the operating
/// system, and they would wait: for 140 MB, this can take 50 milliseconds.
pub fn purge_only_on_request() {
    // SAFETY: these functions have no preconditions, and there are no other threads yet.
    unsafe {
        debug_assert_eq!(mi::mi_option_get(PURGE_DELAY), 1000, "another version has other options");
        mi::mi_option_set(PURGE_DELAY, i32::MAX.into());
    }
}

/// Returns free memory to the operating system: that of the calling thread, and what other threads have given back to the
/// allocator. They can continue meanwhile.
pub fn purge() {
    // SAFETY: mi_collect has no preconditions.
    unsafe { mi::mi_collect(true) }
}

/// Returns the statistics of the allocator as text.
pub fn allocator_stats() -> String {
    unsafe extern "C" fn append(text: *const c_char, into: *mut c_void) {
        // SAFETY: mimalloc passes a C string, and as `into` what it was given below: a vector without other users.
        let (text, into) = unsafe { (CStr::from_ptr(text), &mut *into.cast::<Vec<u8>>()) };
        into.extend_from_slice(text.to_bytes());
    }
    let mut text: Vec<u8> = Vec::with_capacity(16 * 1024);
    // SAFETY: `append` is called before this returns, with the pointer to `text`, which lives longer.
    unsafe { mi::mi_stats_print_out(Some(append), (&raw mut text).cast()) };
    String::from_utf8_lossy(&text).into_owned()
}

/// Returns the physical memory in use.
pub fn resident_bytes() -> u64 {
    // The file stays open, which saves system calls for each INFO.
    static STATM: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/statm").ok());
    let mut line = [0; 128];
    let len = STATM.as_ref().and_then(|file| file.read_at(&mut line, 0).ok()).unwrap_or(0);
    let pages = str::from_utf8(&line[..len]).ok().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    pages.unwrap_or(0) * page_bytes()
}

fn page_bytes() -> u64 {
    // SAFETY: sysconf has no preconditions.
    (unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).max(4096) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_blocks_keep_their_contents() {
        let mut bytes = vec![1_u8];
        for len in [MAPPED_BYTES / 2, MAPPED_BYTES + 5, 2 * MAPPED_BYTES, MAPPED_BYTES + 1, 100] {
            let kept = bytes.len().min(len);
            let last_kept = bytes[kept - 1];
            bytes.resize(len, 9);
            bytes.shrink_to_fit();
            assert_eq!((bytes[0], bytes[kept - 1]), (1, last_kept));
            assert_eq!(bytes[len - 1], if len > kept { 9 } else { last_kept });
        }
    }
}
