//! Items by small numbers. An unused number takes no memory, and a clone shares all pages that do not change.

use crate::shared::Shared;
use std::ops::{Index, IndexMut};

/// The numbers of a page, and the pages of a branch.
const FAN: usize = 64;
/// A page has room for at most so many further items.
const SPARE: usize = 4;
const PAGE_BYTES: usize = 48;

#[derive(Clone)]
struct Page<T> {
    /// A bit for each number that has an item.
    used: u64,
    items: Vec<T>,
}

impl<T> Page<T> {
    /// Returns the place of an item, or else the place where it belongs.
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

#[derive(Clone)]
struct Branch<T> {
    /// A bit for each page without an unused number.
    full: u64,
    pages: Shared<[Option<Shared<Page<T>>>; FAN]>,
}

#[derive(Clone)]
pub struct Slab<T> {
    branches: Vec<Branch<T>>,
    len: usize,
    pages: usize,
    /// The memory of an item, with what its clone allocates.
    item_bytes: usize,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab::with_heap_bytes(0)
    }
}

/// Returns the places of the set bits in order.
#[inline]
pub fn ones(mut bits: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let place = (bits != 0).then(|| bits.trailing_zeros())?;
        bits &= bits - 1;
        Some(place)
    })
}

/// Returns the branch of a number, and its page in that branch.
#[inline]
fn path(id: u32) -> (usize, usize) {
    (id as usize / FAN / FAN, id as usize / FAN % FAN)
}

impl<T> Slab<T> {
    /// Creates a slab whose items each own about so much further memory.
    pub fn with_heap_bytes(bytes: usize) -> Slab<T> {
        Slab { branches: Vec::new(), len: 0, pages: 0, item_bytes: size_of::<T>() + bytes }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns a number above those of all items.
    pub fn end(&self) -> usize {
        self.branches.len() * FAN * FAN
    }

    pub fn item_bytes(&self) -> usize {
        self.item_bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.len * self.item_bytes + self.pages * PAGE_BYTES + self.branches.len() * FAN * size_of::<usize>()
    }

    #[inline]
    pub fn get(&self, id: u32) -> Option<&T> {
        let (branch, page) = path(id);
        let page = self.branches.get(branch)?.pages[page].as_ref()?;
        page.items.get(page.place(id).ok()?)
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let pages = self.branches.iter().flat_map(|branch| branch.pages.iter()).zip((0..).step_by(FAN));
        pages
            .filter_map(|(page, first)| Some((page.as_ref()?, first)))
            .flat_map(|(page, first): (_, u32)| ones(page.used).map(move |bit| first + bit).zip(&page.items))
    }

    pub fn first_unused(&self) -> u32 {
        let Some(at) = self.branches.iter().position(|branch| branch.full != u64::MAX) else {
            return u32::try_from(self.end()).expect("memory ends before 2^32 items");
        };
        let page = self.branches[at].full.trailing_ones() as usize;
        let bit = self.branches[at].pages[page].as_ref().map_or(0, |page| page.used.trailing_ones());
        ((at * FAN + page) * FAN) as u32 + bit
    }
}

impl<T: Clone> Slab<T> {
    fn page_mut(&mut self, id: u32) -> &mut Page<T> {
        let (branch, page) = path(id);
        while self.branches.len() <= branch {
            self.branches.push(Branch { full: 0, pages: Shared::new([const { None }; FAN]) });
        }
        let page = self.branches[branch].pages.edit(size_of_val)[page].get_or_insert_with(|| {
            self.pages += 1;
            Shared::new(Page { used: 0, items: Vec::new() })
        });
        page.edit(|page| PAGE_BYTES + page.items.len() * self.item_bytes)
    }

    /// Gives an item the lowest unused number.
    pub fn insert(&mut self, item: T) -> u32 {
        let id = self.first_unused();
        self.put(id, item);
        id
    }

    /// Adds or replaces an item.
    pub fn put(&mut self, id: u32, item: T) {
        let page = self.page_mut(id);
        match page.place(id) {
            Ok(place) => page.items[place] = item,
            Err(place) => {
                if page.items.len() == page.items.capacity() {
                    page.items.reserve_exact(page.items.len().clamp(1, SPARE));
                }
                page.items.insert(place, item);
                page.used |= 1 << (id as usize % FAN);
                let (is_full, (branch, page)) = (page.used == u64::MAX, path(id));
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
        let page = self.page_mut(id);
        let item = page.items.remove(page.place(id).ok()?);
        page.used &= !(1 << (id as usize % FAN));
        trim(&mut page.items, SPARE);
        let (is_empty, (branch, page)) = (page.used == 0, path(id));
        self.branches[branch].full &= !(1 << page);
        self.len -= 1;
        if is_empty {
            self.branches[branch].pages.edit(size_of_val)[page] = None;
            self.pages -= 1;
            while self.branches.pop_if(|last| last.pages.iter().all(Option::is_none)).is_some() {}
        }
        Some(item)
    }
}

/// Moves the items to a block of their size if there is room for more than `spare` others. With `shrink_to_fit`, the
/// allocator would keep a block that is half full.
pub fn trim<T>(items: &mut Vec<T>, spare: usize) {
    if items.capacity() - items.len() > spare {
        let mut exact = Vec::with_capacity(items.len());
        exact.append(items);
        *items = exact;
    }
}

impl<T> Index<u32> for Slab<T> {
    type Output = T;

    #[inline]
    fn index(&self, id: u32) -> &T {
        self.get(id).expect("the number is in use")
    }
}

impl<T: Clone> IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, id: u32) -> &mut T {
        let page = self.page_mut(id);
        let place = page.place(id).expect("the number is in use");
        &mut page.items[place]
    }
}
