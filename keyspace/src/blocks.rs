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
/// Offset of a large block from the start of its allocation.
///
/// Sending a page-aligned string as a reply can take twice as long: on AMD processors, the kernel copies slowly if the
/// source is page-aligned and the destination starts a few bytes past a page boundary.
pub const LARGE_OFFSET: usize = 256;

/// Returns the size up to which a block of `bytes` can grow without more memory.
#[inline]
pub const fn usable(bytes: usize) -> usize {
    let block_bytes = allocated(bytes);
    if block_bytes < LARGE_BYTES { block_bytes } else { allocated(bytes + LARGE_OFFSET) - LARGE_OFFSET }
}

/// Blocks of at least this size are [mapped](is_mapped).
pub const MAPPED_BYTES: usize = 64 << 20;
/// Growing blocks of at least this size are also mapped. Linux allows 65,530 mappings by default, enough for at least
/// 255 GB.
const MAPPED_GROWING_BYTES: usize = 4 << 20;

/// Returns the size to request for a block that is likely to grow. Large growing blocks should get their own memory
/// mapping, but the size is the only hint that can be passed to the allocator. So their size is rounded to a
/// recognizable value, at which the block ends 8 bytes before a page boundary.
#[inline]
pub const fn growing(bytes: usize) -> usize {
    const UNUSED: usize = LARGE_OFFSET + 8;
    if bytes < MAPPED_GROWING_BYTES { bytes } else { (bytes + UNUSED).next_multiple_of(4096) - UNUSED }
}

/// Whether a block comes directly from the operating system. It then grows without a copy, but always needs new pages.
#[inline]
pub const fn is_mapped(bytes: usize) -> bool {
    bytes >= MAPPED_BYTES || bytes >= MAPPED_GROWING_BYTES && bytes == growing(bytes)
}

/// Returns what a block adds to the used memory: its [`allocated`] size, unless it is large. The unused end of a large
/// block is never touched, so it takes no physical memory.
#[inline]
pub const fn counted(bytes: usize) -> usize {
    if bytes < LARGE_BYTES { allocated(bytes) } else { bytes }
}
