//! `SegmentedVec`: a growable array made of copy-on-write segments.
//!
//! ```text
//!  first   │ item │ item │ item │ …                      up to `SIZE` items, copied with the array
//!  rest    │ Arc │ Arc │ Arc │ …                         each refers to a segment of `SIZE` items
//! ```
//!
//! A running snapshot refers to the same value as the keyspace. The first command that changes the value clones
//! it (`SharedObject::make_mut`). With this array, a clone copies the first segment and the references to the
//! others, and a change copies only the affected segment. A large value is therefore copied gradually, and only where
//! it changes.
//!
//! All segments except the last are full, so items never move between segments. Without clones, the only overhead of a
//! write is checking a reference count stored next to the segment's data pointer.

use crate::defragmenter::Defragmenter;
use blocks::shrink::Buffer;
use std::ops::Index;
use triomphe::Arc;

/// Once `rest` has this many segments, the last one has its full capacity. Before that, it is sized to fit its items.
const MANY_SEGMENTS: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct SegmentedVec<T, const SIZE: usize> {
    /// The first segment. Always full if `rest` is not empty.
    first: Vec<T>,
    /// The remaining segments. Only the last can be partly filled, and none is empty.
    rest: Vec<Arc<Segment<T, SIZE>>>,
    len: usize,
}

/// Any segment after the first.
#[derive(Clone, Debug)]
struct Segment<T, const SIZE: usize>(Vec<T>);

impl<T, const SIZE: usize> Default for SegmentedVec<T, SIZE> {
    fn default() -> Self {
        SegmentedVec { first: Vec::new(), rest: Vec::new(), len: 0 }
    }
}

impl<T, const SIZE: usize> Index<usize> for SegmentedVec<T, SIZE> {
    type Output = T;

    #[inline]
    fn index(&self, index: usize) -> &T {
        match index.checked_sub(SIZE) {
            None => &self.first[index],
            Some(beyond) => &self.rest[beyond / SIZE].0[beyond % SIZE],
        }
    }
}

impl<T, const SIZE: usize> SegmentedVec<T, SIZE> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[cfg(test)]
    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.first.iter().chain(self.rest.iter().flat_map(|segment| &segment.0))
    }

    /// Returns the size of the array in bytes, excluding allocations owned by its items.
    pub(super) fn memory_bytes(&self) -> usize {
        const HEAD: usize = size_of::<usize>() + size_of::<Vec<u8>>();
        let later = self.rest.last().map_or(0, |last| (self.rest.len() - 1) * SIZE + last.0.capacity());
        (self.first.capacity() + later) * size_of::<T>()
            + self.rest.capacity() * size_of::<usize>()
            + self.rest.len() * HEAD
    }

    /// Returns the size in bytes of the segments that no clone shares, plus `item_bytes` for each of their items.
    pub(super) fn unshared_bytes(&self, item_bytes: impl Fn(&T) -> usize) -> usize {
        let later = self.rest.iter().filter(|segment| segment.is_unique()).map(|segment| &segment.0);
        let bytes =
            |items: &Vec<T>| items.capacity() * size_of::<T>() + items.iter().map(&item_bytes).sum::<usize>();
        self.rest.capacity() * size_of::<usize>() + bytes(&self.first) + later.map(bytes).sum::<usize>()
    }
}

impl<T: Clone, const SIZE: usize> SegmentedVec<T, SIZE> {
    /// Creates an array of `len` default items.
    pub(super) fn of_defaults(len: usize) -> Self
    where
        T: Default,
    {
        let segment = |start: usize| {
            let mut items = Vec::new();
            items.grow_for(SIZE.min(len - start));
            items.resize_with(SIZE.min(len - start), T::default);
            items
        };
        let rest = (SIZE..len).step_by(SIZE).map(|start| Arc::new(Segment(segment(start)))).collect();
        SegmentedVec { first: segment(0), rest, len }
    }

    /// Returns mutable access to an item. Copies its segment first if it is shared.
    #[inline]
    pub(super) fn get_mut(&mut self, index: usize) -> &mut T {
        match index.checked_sub(SIZE) {
            None => &mut self.first[index],
            Some(beyond) => &mut Arc::make_mut(&mut self.rest[beyond / SIZE]).0[beyond % SIZE],
        }
    }

    pub(super) fn push(&mut self, item: T) {
        if self.len >= SIZE && self.len.is_multiple_of(SIZE) {
            let capacity = if self.rest.len() + 1 < MANY_SEGMENTS { 1 } else { SIZE };
            self.rest.grow_for(1);
            self.rest.push(Arc::new(Segment(Vec::with_capacity(capacity))));
        }
        let last = self.last_segment();
        last.grow_for(1);
        last.push(item);
        self.len += 1;
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let popped = self.last_segment().pop()?;
        self.len -= 1;
        if self.len >= SIZE && self.len.is_multiple_of(SIZE) {
            self.rest.pop();
            self.rest.shrink();
        } else if self.rest.len() < MANY_SEGMENTS {
            self.last_segment().shrink();
        }
        Some(popped)
    }

    fn last_segment(&mut self) -> &mut Vec<T> {
        self.rest.last_mut().map_or(&mut self.first, |last| &mut Arc::make_mut(last).0)
    }
}

impl<T, const SIZE: usize> Default for Segment<T, SIZE> {
    fn default() -> Self {
        Segment(Vec::new())
    }
}

impl<T, const SIZE: usize> SegmentedVec<T, SIZE> {
    /// Defragments the array, as one resumable [part](Defragmenter::part) of the value that owns it. Calls `visit` for
    /// each item that is not shared with a clone.
    pub(crate) fn defragment(
        &mut self,
        defragmenter: &mut Defragmenter,
        mut visit: impl FnMut(&mut T, &mut Defragmenter),
    ) {
        defragmenter.indices(self.len, |defragmenter, index| {
            let is_first_item = index.is_multiple_of(SIZE);
            let items = match (index / SIZE).checked_sub(1) {
                None => Some(&mut self.first),
                Some(later) if is_first_item => {
                    defragmenter.shared(&mut self.rest[later]).map(|segment| &mut segment.0)
                }
                Some(later) => Arc::get_mut(&mut self.rest[later]).map(|segment| &mut segment.0),
            };
            if let Some(items) = items {
                if is_first_item {
                    defragmenter.vec(items);
                }
                visit(&mut items[index % SIZE], defragmenter);
            }
            if index == 0 {
                defragmenter.vec(&mut self.rest);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Small = SegmentedVec<Arc<u32>, 8>;

    fn numbers(array: &Small) -> Vec<u32> {
        array.iter().map(|number| **number).collect()
    }

    #[test]
    fn behaves_like_a_vec_and_clones_keep_their_items() {
        let mut rng = fastrand::Rng::with_seed(3);
        let (mut array, mut model) = (Small::default(), Vec::new());
        let mut clones = Vec::new();
        for round in 0..4_000u32 {
            match rng.u8(..8) {
                0..3 => {
                    array.push(Arc::new(round));
                    model.push(round);
                }
                3 | 4 if round % 800 > 300 => {
                    assert_eq!(array.pop().map(|number| *number), model.pop());
                }
                _ if !model.is_empty() => {
                    let index = rng.usize(..model.len());
                    *array.get_mut(index) = Arc::new(round);
                    model[index] = round;
                    assert_eq!(*array[index], round);
                }
                _ => {}
            }
            if round % 50 == 0 {
                clones.push((array.clone(), model.clone()));
            }
            assert_eq!((array.len(), array.is_empty()), (model.len(), model.is_empty()));
        }
        clones.push((array, model));
        assert!(clones.iter().all(|(array, model)| numbers(array) == *model));
        assert!(clones.iter().any(|(_, model)| model.len() > 100));
    }

    #[test]
    fn a_change_copies_only_its_segment() {
        let mut array = Small::default();
        (0..64).for_each(|number| array.push(Arc::new(number)));
        let clone = array.clone();
        *array.get_mut(20) = Arc::new(0);
        let shared = (0..64).filter(|&index| std::ptr::eq(&array[index], &clone[index]));
        assert_eq!(shared.count(), 64 - 8 - 8, "all segments except the first and the changed one");
    }
}
