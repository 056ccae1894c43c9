//! The rule by which every value returns memory: **contents move to a smaller form once they fit there with room to
//! spare.**
//!
//! | smaller form | room to spare | function |
//! |---|---|---|
//! | a block of a smaller size class | 1/64 of the contents, and one item | [`smaller_capacity`] |
//! | a compact encoding, or one node instead of two | 1/8 of the contents | [`with_room`] |
//!
//! The room must fill up before the contents move back. Each move is therefore paid for by changes to a fixed share of
//! the bytes that it copies, and the amortized cost per changed byte is constant. Large values apply the rule only to
//! the part that has changed, so no move is slow.
//!
//! **Invariant:** a buffer that shrinks by this rule grows only to its [next size class](larger_capacity). After
//! doubling, it would shrink again at the next removal.

use crate::size::{growing, usable};
use std::collections::VecDeque;

/// A smaller block must have `1 / BLOCK_ROOM` of the contents to spare.
const BLOCK_ROOM: usize = 64;
/// Like [`BLOCK_ROOM`], for a change of structure, which costs more than a copy.
const STRUCTURE_ROOM: usize = 8;
/// Unused capacity is not worth a copy up to this size, or up to about a quarter of a small buffer.
const IGNORED_BYTES: usize = 128;
/// [`Freed::take_if_due`] waits until `1 / DUE_SHARE` of the contents has been freed.
const DUE_SHARE: usize = 16;

/// Returns the capacity to which a buffer with `len` items of `item_bytes` should shrink, or `None` if it should stay.
#[inline]
pub fn smaller_capacity(len: usize, capacity: usize, item_bytes: usize) -> Option<usize> {
    let bytes = (len + 1) * item_bytes;
    if capacity * item_bytes <= bytes + IGNORED_BYTES.min(bytes / 4) {
        return None;
    }
    Some(growing(usable(bytes + bytes / BLOCK_ROOM)) / item_bytes).filter(|&smaller| smaller < capacity)
}

/// Returns the capacity to which a buffer should grow to hold `len` items of `item_bytes`.
#[inline]
pub fn larger_capacity(len: usize, item_bytes: usize) -> usize {
    growing(usable(len * item_bytes)) / item_bytes
}

/// Returns the amount, in bytes or items, for which a smaller structure must have room before it replaces a larger one.
#[inline]
pub const fn with_room(used: usize) -> usize {
    used + used / STRUCTURE_ROOM
}

/// The amount that a container has freed since it last checked whether it fits a compact encoding. The check may read
/// all elements, so it is paid for like a move.
#[derive(Clone, Copy, Default, Debug)]
pub struct Freed(u32);

impl Freed {
    #[inline]
    pub fn add(&mut self, amount: usize) {
        self.0 = u32::try_from(self.0 as usize + amount).unwrap_or(u32::MAX);
    }

    /// Returns whether a container that still holds `used` should check now. If so, counting starts again.
    #[inline]
    pub fn take_if_due(&mut self, used: usize) -> bool {
        let is_due = self.0 as usize * DUE_SHARE > used;
        if is_due {
            self.0 = 0;
        }
        is_due
    }
}

/// A standard buffer that grows and shrinks by the rule.
pub trait Buffer {
    /// Makes room for `extra` more items.
    fn grow_for(&mut self, extra: usize);

    /// Moves the items to a smaller block if [the rule](smaller_capacity) says so.
    fn shrink(&mut self);

    /// Moves the items to a new block. With `shrink_to`, the allocator would keep a block that is at least half full.
    fn move_to(&mut self, capacity: usize);
}

macro_rules! impl_buffer {
    ($($buffer:ident),+) => {$(
        impl<T> Buffer for $buffer<T> {
            #[inline]
            fn grow_for(&mut self, extra: usize) {
                let needed = self.len() + extra;
                if needed > self.capacity() {
                    self.reserve_exact(larger_capacity(needed, size_of::<T>()) - self.len());
                }
            }

            #[inline]
            fn shrink(&mut self) {
                if let Some(capacity) = smaller_capacity(self.len(), self.capacity(), size_of::<T>()) {
                    self.move_to(capacity);
                }
            }

            #[cold]
            fn move_to(&mut self, capacity: usize) {
                let mut moved = $buffer::with_capacity(capacity);
                moved.append(self);
                *self = moved;
            }
        }
    )+};
}

impl_buffer!(Vec, VecDeque);

#[cfg(test)]
mod tests {
    use super::*;

    /// Resizes a vector one item at a time. Returns the number of items that reallocations have copied.
    fn resize<T: Default>(items: &mut Vec<T>, len: usize) -> usize {
        let mut copied = 0;
        while items.len() != len {
            let before = items.capacity();
            if items.len() < len {
                items.grow_for(1);
                items.push(T::default());
            } else {
                items.pop();
                items.shrink();
            }
            copied += if items.capacity() == before { 0 } else { items.len() };
            let bytes = size_of::<T>() * (items.len() + 1);
            assert!(size_of::<T>() * items.capacity() <= bytes * 13 / 10 + 8, "{} items", items.len());
        }
        copied
    }

    fn check<T: Default>() {
        let items = &mut Vec::<T>::new();
        for len in 1..3000 {
            resize(items, len);
            resize(items, len - 1);
            assert_eq!(resize(items, len) + resize(items, len - 1), 0, "alternating at {len} items");
        }
        let copied = resize(items, 200_000) + resize(items, 0);
        assert!(copied < 2 * 200_000 * 8, "{copied} items were copied");
    }

    #[test]
    fn a_buffer_follows_its_contents_at_constant_cost() {
        check::<u8>();
        check::<u64>();
        check::<[u64; 5]>();
    }

    #[test]
    fn a_check_is_due_once_for_each_share_that_is_freed() {
        let mut freed = Freed::default();
        assert!(!freed.take_if_due(0));
        let checks = (0..1010).filter(|_| {
            freed.add(1);
            freed.take_if_due(100 * DUE_SHARE)
        });
        assert_eq!(checks.count(), 10);
    }
}
