//! Gives items small numbers, and reuses the numbers of removed items.

use roaring::RoaringBitmap;
use std::ops::{Index, IndexMut};

pub struct Slab<T> {
    items: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab { items: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    pub fn len(&self) -> usize {
        self.items.len() - self.free.len()
    }

    pub fn insert(&mut self, item: T) -> u32 {
        let id = self.free.pop().unwrap_or_else(|| {
            let len = self.items.len() + 1;
            grow(&mut self.items, len, || None);
            u32::try_from(self.items.len() - 1).expect("memory ends before 2^32 items")
        });
        self.items[id as usize] = Some(item);
        id
    }

    pub fn remove(&mut self, id: u32) -> T {
        self.free.push(id);
        self.items[id as usize].take().expect("the number is in use")
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        self.items.iter().enumerate().filter_map(|(id, item)| Some((id as u32, item.as_ref()?)))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.items.iter_mut().flatten()
    }

    /// Returns how many numbers below the greatest one are not in use.
    pub fn unused(&self) -> usize {
        self.free.len()
    }

    pub fn unused_bytes(&self) -> usize {
        self.unused() * (size_of::<Option<T>>() + size_of::<u32>())
    }

    /// Gives the items consecutive numbers.
    pub fn compact(&mut self) -> Renumbering {
        let mut numbers = 0..;
        let new = self.items.iter().map(|item| item.as_ref().and_then(|_| numbers.next())).collect();
        self.items.retain(Option::is_some);
        self.items.shrink_to_fit();
        self.free = Vec::new();
        Renumbering(new)
    }

    /// Returns the memory without what the items point to.
    pub fn memory_bytes(&self) -> usize {
        self.items.capacity() * size_of::<Option<T>>() + self.free.capacity() * size_of::<u32>()
    }
}

/// The new numbers of the items of a slab. They have the same order as the old ones.
pub struct Renumbering(Vec<Option<u32>>);

impl Renumbering {
    pub fn of(&self, old: u32) -> u32 {
        self.0[old as usize].expect("the number was in use")
    }

    pub fn apply(&self, id: &mut u32) {
        *id = self.of(*id);
    }

    pub fn of_all(&self, old: &RoaringBitmap) -> RoaringBitmap {
        RoaringBitmap::from_sorted_iter(old.iter().map(|id| self.of(id))).expect("the order stays")
    }

    /// Returns the old numbers in order.
    pub fn kept(&self) -> impl Iterator<Item = u32> {
        (0..).zip(&self.0).filter_map(|(old, new)| new.map(|_| old))
    }
}

/// Lengthens a table, with an eighth to spare. If it doubled, a full cache would evict many keys for memory that is not used.
pub fn grow<T>(table: &mut Vec<T>, len: usize, fill: impl FnMut() -> T) {
    if len > table.capacity() {
        table.reserve_exact(len + len / 8 - table.len());
    }
    table.resize_with(len, fill);
}

impl<T> Index<u32> for Slab<T> {
    type Output = T;

    #[inline]
    fn index(&self, id: u32) -> &T {
        self.items[id as usize].as_ref().expect("the number is in use")
    }
}

impl<T> IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, id: u32) -> &mut T {
        self.items[id as usize].as_mut().expect("the number is in use")
    }
}
