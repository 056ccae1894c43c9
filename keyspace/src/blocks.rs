//! The sizes of the blocks that the allocator returns.

/// Returns how much memory an allocator needs for a block of `bytes`. Small sizes are multiples of 8, and
/// there are four sizes between two powers of two (mimalloc, and jemalloc with multiples of 16).
#[inline]
pub const fn allocated(bytes: usize) -> usize {
    const EVEN: usize = 64;
    if bytes <= EVEN {
        return bytes.next_multiple_of(8);
    }
    let below = (bytes - 1).ilog2();
    bytes.next_multiple_of(1 << (below - 2))
}

/// Blocks of at least this size are *large*.
pub const LARGE_BYTES: usize = 128 << 10;
/// A large block begins this many bytes after its allocation.
///
/// If a large string began at a page, sending it as a reply could take twice as long: on AMD processors, the kernel copies
/// slowly if the source begins at a page and the destination a few bytes after one.
pub const LARGE_OFFSET: usize = 256;

/// Returns the size up to which a block of `bytes` can grow without more memory.
#[inline]
pub const fn usable(bytes: usize) -> usize {
    let block_bytes = allocated(bytes);
    if block_bytes < LARGE_BYTES { block_bytes } else { allocated(bytes + LARGE_OFFSET) - LARGE_OFFSET }
}

/// Returns what a block adds to the used memory: its [`allocated`] size, unless it is large. The unused end of a large
/// block is never touched, so it takes no physical memory.
#[inline]
pub const fn counted(bytes: usize) -> usize {
    if bytes < LARGE_BYTES { allocated(bytes) } else { bytes }
}
