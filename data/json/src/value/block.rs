//! `SharedAllocation`: a header and a slice in one allocation, with a reference count.

use blocks::shrink::{larger_capacity, smaller_capacity};
use std::mem;
use std::ops::Range;
use triomphe::{Arc, ThinArc};

pub(super) type SharedAllocation<H, T> = ThinArc<H, T>;

/// Bytes per block for the reference count and the length.
pub(super) const OVERHEAD_BYTES: usize = 16;

/// The size of a container in bytes, including its contents. Uses 48 bits, to fit next to a value's tag and pointer.
#[derive(Clone, Copy)]
pub(super) struct ContainerSize([u16; 3]);

impl ContainerSize {
    #[inline]
    pub(super) fn new(bytes: usize) -> ContainerSize {
        let bytes = bytes.min((1 << 48) - 1);
        ContainerSize([bytes as u16, (bytes >> 16) as u16, (bytes >> 32) as u16])
    }

    #[inline]
    pub(super) fn get(self) -> usize {
        let [low, middle, high] = self.0.map(usize::from);
        low | middle << 16 | high << 32
    }

    /// Updates the total after one part changed from `before` to `after` bytes.
    pub(super) fn adjust(&mut self, before: usize, after: usize) {
        *self = ContainerSize::new((self.get() + after).saturating_sub(before));
    }
}

#[inline]
pub(super) fn bytes<H, T>(block: &SharedAllocation<H, T>) -> usize {
    (OVERHEAD_BYTES + size_of::<H>() + size_of_val(&block.slice)).next_multiple_of(8)
}

pub(super) fn is_unique<H, T>(block: &SharedAllocation<H, T>) -> bool {
    block.with_arc(Arc::is_unique)
}

pub(super) fn copy<H: Clone, T: Clone>(block: &SharedAllocation<H, T>) -> SharedAllocation<H, T> {
    SharedAllocation::from_header_and_iter(block.header.header.clone(), block.slice.iter().cloned())
}

/// Applies `change` to the slice. A shared block is copied first.
pub(super) fn modify<H: Clone, T: Clone, R>(
    block: &mut SharedAllocation<H, T>,
    change: impl FnOnce(&mut [T]) -> R,
) -> R {
    if !is_unique(block) {
        *block = copy(block);
    }
    block.with_arc_mut(|arc| change(Arc::get_mut(arc).expect("the block has one owner").slice_mut()))
}

/// Replaces the header. A shared block is copied first.
pub(super) fn set_header<H: Clone, T: Clone>(block: &mut SharedAllocation<H, T>, header: H) {
    modify(block, |_| ());
    block.with_arc_mut(|arc| *Arc::get_mut(arc).expect("the block has one owner").header_mut() = header);
}

/// Replaces `range` with `added` new items, which `fill` initializes. `len` is the number of items in use.
///
/// Items after `len` are spare capacity. The block grows and shrinks by [the rule](blocks::shrink), up to `max_len`
/// items.
pub(super) fn splice<H: Clone, T: Clone + Default>(
    block: &mut SharedAllocation<H, T>,
    len: usize,
    max_len: usize,
    range: Range<usize>,
    added: usize,
    fill: impl FnOnce(&mut [T]),
) {
    let new_len = len - range.len() + added;
    let head_bytes = OVERHEAD_BYTES + size_of::<H>();
    let bytes_of = |len: usize| head_bytes + len * size_of::<T>();
    let items_in = |bytes: usize| ((bytes - head_bytes) / size_of::<T>()).min(max_len);
    if new_len > block.slice.len() {
        resize(block, items_in(larger_capacity(bytes_of(new_len), 1)));
    }
    modify(block, |items| {
        if new_len > len {
            items[range.end..new_len].rotate_right(new_len - len);
        } else {
            items[range.start + added..len].rotate_left(len - new_len);
            items[new_len..len].fill(T::default());
        }
        fill(&mut items[range.start..range.start + added]);
    });
    if new_len < len
        && let Some(bytes) = smaller_capacity(bytes_of(new_len + 1), bytes_of(block.slice.len()), 1)
        && items_in(bytes) < block.slice.len()
    {
        resize(block, items_in(bytes));
    }
}

fn resize<H: Clone, T: Clone + Default>(block: &mut SharedAllocation<H, T>, capacity: usize) {
    let header = block.header.header.clone();
    *block = modify(block, |items| {
        let moved = (0..capacity).map(|index| items.get_mut(index).map(mem::take).unwrap_or_default());
        SharedAllocation::from_header_and_iter(header, moved)
    });
}

/// Moves the first `len` items out of a block that is about to be dropped, or clones them if the block is shared. The
/// returned vector has capacity for one more item.
pub(super) fn take<H, T: Clone + Default>(block: &mut SharedAllocation<H, T>, len: u8) -> Vec<T> {
    let len = usize::from(len);
    let mut items = Vec::with_capacity(len + 1);
    block.with_arc_mut(|arc| match Arc::get_mut(arc) {
        Some(unique) => items.extend(unique.slice_mut()[..len].iter_mut().map(mem::take)),
        None => items.extend_from_slice(&arc.slice()[..len]),
    });
    items
}
