//! Models how the allocator rounds and lays out heap allocations (*blocks*).

/// Rounds `bytes` up to the allocator's size class. As in mimalloc, small classes are multiples of 8, and larger ones
/// come four to each doubling. jemalloc is similar, but uses multiples of 16.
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
/// On AMD processors, the kernel copies slowly if the source is page-aligned and the destination starts a few bytes
/// past a page boundary. A page-aligned string can therefore take twice as long to send as a reply. This offset keeps
/// large blocks from being page-aligned.
pub const LARGE_OFFSET: usize = 256;

/// Returns the usable capacity of a block of `bytes`: the size that it can reach without needing a larger allocation.
#[inline]
pub const fn usable(bytes: usize) -> usize {
    let block_bytes = allocated(bytes);
    if block_bytes < LARGE_BYTES { block_bytes } else { allocated(bytes + LARGE_OFFSET) - LARGE_OFFSET }
}

/// Blocks of at least this size are [mapped](is_mapped).
pub const MAPPED_BYTES: usize = 64 << 20;
/// The lower mapping threshold for blocks that are expected to grow. At this size, Linux's default limit of 65,530
/// mappings still allows 255 GB.
const MAPPED_GROWING_BYTES: usize = 4 << 20;

/// Returns the size to request for a block that is likely to grow. Large growing blocks should get their own memory
/// mapping, but the size is the only hint that can be passed to the allocator. So their size is rounded to a
/// recognizable value, at which the block ends 8 bytes before a page boundary.
#[inline]
pub const fn growing(bytes: usize) -> usize {
    const UNUSED: usize = LARGE_OFFSET + 8;
    if bytes < MAPPED_GROWING_BYTES { bytes } else { (bytes + UNUSED).next_multiple_of(4096) - UNUSED }
}

/// Returns whether a block of this size gets its own memory mapping from the operating system. A mapped block grows
/// without copying, but always needs fresh pages.
#[inline]
pub const fn is_mapped(bytes: usize) -> bool {
    bytes >= MAPPED_BYTES || bytes >= MAPPED_GROWING_BYTES && bytes == growing(bytes)
}

/// Returns the number of bytes that a block counts toward used memory. A small block counts its [`allocated`] size. A
/// large block counts only the requested size, because its unused tail is never touched and so takes no physical
/// memory.
#[inline]
pub const fn counted(bytes: usize) -> usize {
    if bytes < LARGE_BYTES { allocated(bytes) } else { bytes }
}
