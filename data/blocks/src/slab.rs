//! A sparse array indexed by small IDs. Items are stored in fixed ranges of IDs called pages, which are grouped into
//! branches. Unused IDs take no memory, and clones share unmodified pages.

use crate::shared::{CowArc, TransientMemoryGuard};
use std::ops::{Index, IndexMut};
use triomphe::{Arc, HeaderSlice};

/// The number of IDs per page, and of pages per branch.
const FAN: usize = 64;
/// The maximum spare capacity of a page, in items.
const SPARE: usize = 8;
const PAGE_BYTES: usize = 40;

/// The items for `FAN` consecutive IDs. This header is stored inline in its branch, so that a lookup usually incurs a
/// cache miss only for the item itself.
#[derive(Clone)]
struct SlabPage<T> {
    /// A bitmask of the IDs in use.
    used: u64,
    /// Sorted by ID. Spare capacity at the end holds default values.
    items: Arc<HeaderSlice<TransientMemoryGuard, [T]>>,
}

impl<T> SlabPage<T> {
    fn len(&self) -> usize {
        self.used.count_ones() as usize
    }

    /// Returns the item's index in `items`, or `Err` with the index at which to insert it.
    #[inline]
    fn place(&self, id: u32) -> Result<usize, usize> {
        let bit = id as usize % FAN;
        if self.used == u64::MAX {
            return Ok(bit);
        }
        let place = (self.used & ((1 << bit) - 1)).count_ones() as usize;
        if self.used >> bit & 1 == 1 { Ok(place) } else { Err(place) }
    }
}

impl<T: Clone + Default> SlabPage<T> {
    /// Returns the items for modification, first copying them if a clone shares them.
    fn edit(&mut self, item_bytes: usize) -> &mut [T] {
        if !self.items.is_unique() {
            self.items.header.set(self.items.slice.len() * item_bytes);
            self.items =
                Arc::from_header_and_iter(TransientMemoryGuard::default(), self.items.slice.iter().cloned());
        }
        &mut Arc::get_mut(&mut self.items).expect("it has one owner").slice
    }

    fn set_room(&mut self, room: usize, item_bytes: usize) {
        let old = self.edit(item_bytes);
        let items = (0..room).map(|place| old.get_mut(place).map_or_else(T::default, std::mem::take));
        self.items = Arc::from_header_and_iter(TransientMemoryGuard::default(), items);
    }
}

#[derive(Clone)]
struct PageDirectory<T> {
    /// A bitmask of the pages that are full.
    full: u64,
    pages: CowArc<Vec<Option<SlabPage<T>>>>,
}

#[derive(Clone)]
pub struct Slab<T> {
    branches: Vec<PageDirectory<T>>,
    len: usize,
    pages: usize,
    /// The size of an item, including the heap memory that cloning it allocates.
    item_bytes: usize,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab::with_heap_bytes(0)
    }
}

/// Returns the indexes of the set bits, in ascending order.
#[inline]
pub fn ones(mut bits: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let place = (bits != 0).then(|| bits.trailing_zeros())?;
        bits &= bits - 1;
        Some(place)
    })
}

/// Returns the branch index and page index for an ID.
#[inline]
fn path(id: u32) -> (usize, usize) {
    (id as usize / FAN / FAN, id as usize / FAN % FAN)
}

impl<T> Slab<T> {
    /// Creates a slab whose items each own about `bytes` of heap memory.
    pub fn with_heap_bytes(bytes: usize) -> Slab<T> {
        Slab { branches: Vec::new(), len: 0, pages: 0, item_bytes: size_of::<T>() + bytes }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns an exclusive upper bound on the IDs in use.
    pub fn end(&self) -> usize {
        self.branches.len() * FAN * FAN
    }

    pub fn item_bytes(&self) -> usize {
        self.item_bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.len * self.item_bytes + self.pages * PAGE_BYTES
    }

    #[inline]
    pub fn get(&self, id: u32) -> Option<&T> {
        let (branch, page) = path(id);
        let page = self.branches.get(branch)?.pages.get(page)?.as_ref()?;
        page.items.slice.get(page.place(id).ok()?)
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let pages = self
            .branches
            .iter()
            .flat_map(|branch| (0..FAN).map(|page| branch.pages.get(page)))
            .zip((0..).step_by(FAN));
        pages.filter_map(|(page, first)| Some((page?.as_ref()?, first))).flat_map(
            |(page, first): (_, u32)| ones(page.used).map(move |bit| first + bit).zip(&page.items.slice),
        )
    }

    /// Returns the items in the pages that no clone shares.
    pub fn unshared(&self) -> impl Iterator<Item = &T> {
        let branches = self.branches.iter().filter(|branch| branch.pages.is_unique());
        let pages =
            branches.flat_map(|branch| branch.pages.iter().flatten()).filter(|page| page.items.is_unique());
        pages.flat_map(|page| &page.items.slice[..page.len()])
    }

    pub fn first_unused(&self) -> u32 {
        let Some(at) = self.branches.iter().position(|branch| branch.full != u64::MAX) else {
            return u32::try_from(self.end()).expect("memory ends before 2^32 items");
        };
        let page = self.branches[at].full.trailing_ones() as usize;
        let bit = self.branches[at]
            .pages
            .get(page)
            .and_then(Option::as_ref)
            .map_or(0, |page| page.used.trailing_ones());
        ((at * FAN + page) * FAN) as u32 + bit
    }
}

impl<T: Clone + Default> Slab<T> {
    fn page_mut(&mut self, id: u32) -> &mut SlabPage<T> {
        let (branch, page) = path(id);
        while self.branches.len() <= branch {
            self.branches.push(PageDirectory { full: 0, pages: CowArc::default() });
        }
        let pages = self.branches[branch].pages.edit_list();
        pages.resize_with(pages.len().max(page + 1), || None);
        pages[page].get_or_insert_with(|| {
            self.pages += 1;
            SlabPage {
                used: 0,
                items: Arc::from_header_and_iter(
                    TransientMemoryGuard::default(),
                    std::iter::once(T::default()),
                ),
            }
        })
    }

    /// Inserts an item at the lowest unused ID, and returns that ID.
    pub fn insert(&mut self, item: T) -> u32 {
        let id = self.first_unused();
        self.put(id, item);
        id
    }

    /// Adds or replaces an item.
    pub fn put(&mut self, id: u32, item: T) {
        let item_bytes = self.item_bytes;
        let page = self.page_mut(id);
        match page.place(id) {
            Ok(place) => page.edit(item_bytes)[place] = item,
            Err(place) => {
                let len = page.len();
                if len == page.items.slice.len() {
                    page.set_room(FAN.min(len + len.min(SPARE)), item_bytes);
                }
                let later = &mut page.edit(item_bytes)[place..=len];
                later.rotate_right(1);
                later[0] = item;
                page.used |= 1 << (id as usize % FAN);
                let is_full = page.used == u64::MAX;
                let (branch, page) = path(id);
                self.branches[branch].full |= u64::from(is_full) << page;
                self.len += 1;
            }
        }
    }

    pub fn set(&mut self, id: u32, item: Option<T>) {
        match item {
            Some(item) => self.put(id, item),
            None => _ = self.remove(id),
        }
    }

    pub fn remove(&mut self, id: u32) -> Option<T> {
        self.get(id)?;
        let item_bytes = self.item_bytes;
        let page = self.page_mut(id);
        let place = page.place(id).ok()?;
        let len = page.len() - 1;
        let later = &mut page.edit(item_bytes)[place..=len];
        let item = std::mem::take(&mut later[0]);
        later.rotate_left(1);
        page.used &= !(1 << (id as usize % FAN));
        if page.items.slice.len() > len + len.min(SPARE) {
            page.set_room(len, item_bytes);
        }
        let is_empty = page.used == 0;
        let (branch, page) = path(id);
        self.branches[branch].full &= !(1 << page);
        self.len -= 1;
        if is_empty {
            self.branches[branch].pages.edit_list()[page] = None;
            self.pages -= 1;
            while self.branches.pop_if(|last| last.pages.iter().all(Option::is_none)).is_some() {}
        }
        Some(item)
    }
}

impl<T> Index<u32> for Slab<T> {
    type Output = T;

    #[inline]
    fn index(&self, id: u32) -> &T {
        self.get(id).expect("the number is in use")
    }
}

impl<T: Clone + Default> IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, id: u32) -> &mut T {
        let item_bytes = self.item_bytes;
        let page = self.page_mut(id);
        let place = page.place(id).expect("the number is in use");
        &mut page.edit(item_bytes)[place]
    }
}
