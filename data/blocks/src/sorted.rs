//! A sorted list stored in copy-on-write chunks, called leaves. Clones share all unmodified leaves.
//!
//! The caller defines the order, so an item can be the ID of a value stored elsewhere. As with `partition_point`, a
//! position is specified by a predicate, `is_before`, which is true for all items before it.

use crate::shared::CowArc;

/// The maximum number of items in a leaf before it is split.
const LEAF_LEN: usize = 512;
/// The maximum spare capacity of a leaf, in items.
const SPARE: usize = 32;
const LEAF_BYTES: usize = 48;

/// An ID and its sort key, packed into 12 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
pub struct KeyedId {
    pub key: u64,
    pub id: u32,
}

/// Moves `items` to an exactly sized allocation if its spare capacity exceeds `spare`. `shrink_to_fit` is not enough,
/// because the allocator may keep the old block even if half of it is unused.
pub fn trim<T>(items: &mut Vec<T>, spare: usize) {
    if items.capacity() - items.len() > spare {
        let mut exact = Vec::with_capacity(items.len());
        exact.append(items);
        *items = exact;
    }
}

/// A sorted list of items, split into leaves.
///
/// **Invariant:** no leaf is empty.
#[derive(Clone)]
pub struct SortedList<T> {
    leaves: CowArc<Vec<CowArc<Vec<T>>>>,
    len: usize,
}

impl<T> Default for SortedList<T> {
    fn default() -> Self {
        SortedList { leaves: CowArc::default(), len: 0 }
    }
}

impl<T: Copy> SortedList<T> {
    /// Requires: the items are sorted.
    pub fn of(items: &[T]) -> SortedList<T> {
        let leaves = items.chunks(LEAF_LEN).map(|leaf| CowArc::new(leaf.to_vec()));
        SortedList { leaves: CowArc::new(leaves.collect()), len: items.len() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn memory_bytes(&self) -> usize {
        (self.len + self.leaves.len() * SPARE / 2) * size_of::<T>() + self.leaves.len() * LEAF_BYTES
    }

    /// Returns about how much of the memory a clone shares.
    pub fn shared_bytes(&self) -> usize {
        let shared = self.leaves.iter().filter(|leaf| !self.leaves.is_unique() || !leaf.is_unique());
        shared.map(|leaf| size_of_val(&leaf[..])).sum()
    }

    pub fn leaf_count(&self) -> usize {
        self.leaves.len()
    }

    /// Lets `relocate` move a leaf to another allocation, unless a clone shares it. Requires: it keeps the contents.
    pub fn relocate(&mut self, leaf: usize, relocate: impl FnOnce(&mut Vec<T>)) {
        if self.leaves.is_unique() && self.leaves[leaf].is_unique() {
            relocate(self.leaves.edit_list()[leaf].edit_list());
        }
    }

    /// Returns the position that `is_before` specifies, as a leaf index and an offset in that leaf. The offset can be
    /// past the end only for the last leaf.
    fn find(&self, is_before: impl Fn(T) -> bool) -> (usize, usize) {
        let Some((_, others)) = self.leaves.split_last() else { return (0, 0) };
        let leaf = others.partition_point(|leaf| is_before(leaf[leaf.len() - 1]));
        (leaf, self.leaves[leaf].partition_point(|&item| is_before(item)))
    }

    /// Returns the first item for which `is_before` is false.
    pub fn at(&self, is_before: impl Fn(T) -> bool) -> Option<T> {
        let (leaf, at) = self.find(is_before);
        self.leaves.get(leaf)?.get(at).copied()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = T> {
        self.leaves.iter().flat_map(|leaf| leaf.iter().copied())
    }

    /// Returns the items between two positions, as one slice per leaf.
    pub fn between(
        &self,
        is_before_start: impl Fn(T) -> bool,
        is_before_end: impl Fn(T) -> bool,
    ) -> impl DoubleEndedIterator<Item = &[T]> {
        let (first, start) = self.find(is_before_start);
        let (last, end) = self.find(is_before_end);
        (first..=last).filter_map(move |at| {
            let leaf = self.leaves.get(at)?;
            leaf.get(if at == first { start } else { 0 }..if at == last { end } else { leaf.len() })
        })
    }

    pub fn insert(&mut self, item: T, is_before: impl Fn(T) -> bool) {
        let (leaf, at) = self.find(is_before);
        let leaves = self.leaves.edit_list();
        if leaves.is_empty() {
            leaves.push(CowArc::default());
        }
        let items = leaves[leaf].edit_list();
        if items.len() == items.capacity() {
            items.reserve_exact(items.len().clamp(1, SPARE));
        }
        items.insert(at, item);
        self.len += 1;
        if items.len() > LEAF_LEN {
            let upper = items.split_off(LEAF_LEN / 2);
            trim(items, SPARE);
            leaves.insert(leaf + 1, CowArc::new(upper));
        }
    }

    /// Overwrites the first item for which `is_before` is false. Requires: that item exists, and the order is kept.
    pub fn replace(&mut self, item: T, is_before: impl Fn(T) -> bool) {
        let (leaf, at) = self.find(is_before);
        self.leaves.edit_list()[leaf].edit_list()[at] = item;
    }

    /// Removes the first item for which `is_before` is false. Requires: that item exists.
    pub fn remove(&mut self, is_before: impl Fn(T) -> bool) {
        let (leaf, at) = self.find(is_before);
        let leaves = self.leaves.edit_list();
        let items = leaves[leaf].edit_list();
        items.remove(at);
        trim(items, SPARE);
        self.len -= 1;
        let len = items.len();
        if len == 0 {
            leaves.remove(leaf);
        } else if leaf > 0 && leaves[leaf - 1].len() + len < LEAF_LEN / 2 {
            let upper = leaves.remove(leaf);
            let lower = leaves[leaf - 1].edit_list();
            lower.reserve_exact(len);
            lower.extend_from_slice(&upper);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn it_is_like_a_set_and_its_clones_do_not_change() {
        let (mut sorted, mut set, mut rng) =
            (SortedList::default(), BTreeSet::new(), fastrand::Rng::with_seed(1));
        for share in [90, 50, 2, 0, 70] {
            let before = (sorted.clone(), set.clone());
            for _ in 0..10_000 {
                let (item, adds) = (rng.u32(..3000), rng.u8(..100) < share);
                if adds && set.insert(item) {
                    sorted.insert(item, |other| other < item);
                } else if !adds && set.remove(&item) {
                    sorted.remove(|other| other < item);
                }
                assert_eq!(sorted.at(|other| other < item), set.range(item..).next().copied());
            }
            assert!(before.0.iter().eq(before.1));
            assert!(sorted.between(|item| item < 700, |item| item < 2100).flatten().eq(set.range(700..2100)));
        }
    }
}
