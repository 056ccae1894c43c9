//! `Defragmenter`: moves blocks of memory out of sparse pages, for [defragmentation](crate::defrag).
//!
//! Moving a block needs no unsafe code: a copy is allocated, and the original is dropped. The allocator packs the
//! copies together. A block with another owner, such as a snapshot, is not moved, because copying it would not free the
//! original.
//!
//! Large values are moved incrementally. Each value type divides its data into *parts*, such as a list of nodes or an
//! array of buckets, and calls [`Defragmenter::part`] for each, always in the same order. The defragmenter skips the
//! parts that earlier steps completed, and records where its budget ran out. If commands change the value between
//! steps, some blocks are visited twice or not at all, which is harmless.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::AddAssign;
use triomphe::Arc;

/// The largest block worth moving. Larger blocks have dedicated pages.
const MAX_MOVED_BYTES: usize = 512 << 10;
/// The number of copied bytes that cost one unit of budget. Copying this much takes about as long as visiting a block.
const BYTES_PER_VISIT: usize = 256;
/// The maximum number of entries in a B-tree that is defragmented. The size is capped because a tree's nodes can be
/// moved only by rebuilding the whole tree in one step.
pub(crate) const MAX_TREE_LEN: usize = 2048;

/// A type-erased value inside a memory block. Only its address is used.
pub trait ErasedValue {}

impl<T> ErasedValue for T {}

/// Decides whether the block that contains a value is in a sparse page, and should move.
pub type SparsePagePredicate = fn(&dyn ErasedValue) -> bool;

/// Defragmentation statistics. A visited block is a hit if it was moved, and a miss otherwise. A key is a hit if any of
/// its blocks was moved.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DefragCounts {
    pub hits: u64,
    pub misses: u64,
    pub key_hits: u64,
    pub key_misses: u64,
}

impl AddAssign for DefragCounts {
    fn add_assign(&mut self, other: DefragCounts) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.key_hits += other.key_hits;
        self.key_misses += other.key_misses;
    }
}

/// The position within a value at which the next step resumes.
#[derive(Clone, Copy, Default, Debug)]
pub struct DefragResumePoint {
    part: usize,
    /// The position within the part: an index or a key, depending on the data structure.
    at: u128,
}

/// Moves memory blocks out of sparse pages, within the budget of one defragmentation step.
pub struct Defragmenter {
    is_sparse: SparsePagePredicate,
    /// The number of blocks that may still be visited.
    budget: usize,
    pub tally: DefragCounts,
    from: DefragResumePoint,
    next_part: usize,
    stopped_at: Option<DefragResumePoint>,
}

impl Defragmenter {
    pub fn new(is_sparse: SparsePagePredicate, budget: usize) -> Defragmenter {
        let (tally, from) = Default::default();
        Defragmenter { is_sparse, budget, tally, from, next_part: 0, stopped_at: None }
    }

    pub fn is_exhausted(&self) -> bool {
        self.budget == 0
    }

    pub fn spend(&mut self, blocks: usize) {
        self.budget = self.budget.saturating_sub(blocks);
    }

    /// Runs `visit` to defragment a value, resuming at `from`. Returns where to resume if the budget ran out.
    pub fn value(
        &mut self,
        from: DefragResumePoint,
        visit: impl FnOnce(&mut Defragmenter),
    ) -> Option<DefragResumePoint> {
        self.from = from;
        self.next_part = 0;
        visit(self);
        self.stopped_at.take()
    }

    /// Like [`Defragmenter::value`], for a value inside a part of another one. A position is a number, initially 0.
    ///
    /// Requires: the positions within the inner value's parts are indices.
    pub fn inner_value(&mut self, from: u64, visit: impl FnOnce(&mut Defragmenter)) -> Option<u64> {
        const PART_BITS: u32 = 8;
        let outer = (self.from, self.next_part);
        let from =
            DefragResumePoint { part: (from % (1 << PART_BITS)) as usize, at: (from >> PART_BITS).into() };
        let stopped_at = self.value(from, visit);
        (self.from, self.next_part) = outer;
        stopped_at.map(|DefragResumePoint { part, at }| (at as u64) << PART_BITS | part as u64)
    }

    /// Visits the next part of a value, unless that part is already done or an earlier part ran out of budget. `visit`
    /// receives a position, initially 0. It processes one element and returns the next position, or `None` at the end.
    ///
    /// Requires: `visit` calls this method only through [`Defragmenter::inner_value`].
    pub fn part(&mut self, mut visit: impl FnMut(&mut Defragmenter, u128) -> Option<u128>) {
        let part = self.next_part;
        self.next_part += 1;
        if part < self.from.part || self.stopped_at.is_some() {
            return;
        }
        let mut at = if part == self.from.part { self.from.at } else { 0 };
        // Check the budget only after visiting an element, so that every step makes progress.
        while let Some(next) = visit(self, at) {
            self.spend(1);
            if self.is_exhausted() {
                self.stopped_at = Some(DefragResumePoint { part, at: next });
                return;
            }
            at = next;
        }
    }

    /// Visits the next part of a value by calling `visit` for each index in `0..len`, resuming where the previous step
    /// stopped.
    pub fn indices(&mut self, len: usize, mut visit: impl FnMut(&mut Defragmenter, usize)) {
        self.part(|defragmenter, at| {
            let index = usize::try_from(at).ok().filter(|&index| index < len)?;
            visit(defragmenter, index);
            Some(at + 1)
        });
    }

    /// Runs `visit` as a part of its own, so that it is not repeated when a later step resumes the same value.
    pub fn once(&mut self, mut visit: impl FnMut(&mut Defragmenter)) {
        self.indices(1, |defragmenter, _| visit(defragmenter));
    }

    /// Returns whether the block that contains `value` should be moved. Also records a hit or miss, and charges the
    /// budget.
    #[inline]
    pub fn must_move(&mut self, value: &dyn ErasedValue, block_bytes: usize) -> bool {
        let must_move = block_bytes <= MAX_MOVED_BYTES && (self.is_sparse)(value);
        self.count(must_move);
        self.spend(if must_move { 1 + block_bytes / BYTES_PER_VISIT } else { 1 });
        must_move
    }

    fn count(&mut self, is_moved: bool) {
        self.tally.hits += u64::from(is_moved);
        self.tally.misses += u64::from(!is_moved);
    }

    /// Reallocates a vector's buffer if it is in a sparse page, preserving the capacity.
    pub fn vec<T>(&mut self, items: &mut Vec<T>) {
        let bytes = items.capacity() * size_of::<T>();
        let must_move = match items.first() {
            Some(first) => self.must_move(first, bytes),
            None => items.spare_capacity_mut().first().is_some_and(|first| self.must_move(first, bytes)),
        };
        if must_move {
            let mut moved = Vec::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
        }
    }

    pub fn deque<T>(&mut self, items: &mut VecDeque<T>) {
        if items.front().is_some_and(|first| self.must_move(first, items.capacity() * size_of::<T>())) {
            let mut moved = VecDeque::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
        }
    }

    /// Like [`Defragmenter::vec`], for a boxed slice.
    pub fn slice<T>(&mut self, items: &mut Box<[T]>) {
        let mut vec = std::mem::take(items).into_vec();
        self.vec(&mut vec);
        *items = vec.into();
    }

    pub fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        if bytes.first().is_some_and(|first| self.must_move(first, bytes.len())) {
            *bytes = bytes.clone();
        }
    }

    /// Reallocates a box if it is in a sparse page, and returns a reference to its contents.
    pub fn boxed<'a, T: Default>(&mut self, boxed: &'a mut Box<T>) -> &'a mut T {
        if self.must_move(&**boxed, size_of::<T>()) {
            let moved = Box::new(mem::take(&mut **boxed));
            *boxed = moved;
        }
        boxed
    }

    /// Reallocates an `Arc` if it is in a sparse page, and returns a reference to its contents. Does nothing and
    /// returns `None` if the `Arc` has other owners.
    pub fn shared<'a, T: Default>(&mut self, shared: &'a mut Arc<T>) -> Option<&'a mut T> {
        let content = Arc::get_mut(shared)?;
        if self.must_move(content, size_of::<T>()) {
            *shared = Arc::new(mem::take(content));
        }
        Arc::get_mut(shared)
    }

    /// Returns whether a B-tree should be rebuilt: it is small enough, and `has_sparse` finds one of its blocks in a
    /// sparse page.
    pub fn must_move_tree(
        &mut self,
        len: usize,
        has_sparse: impl FnOnce(SparsePagePredicate) -> bool,
    ) -> bool {
        if !(1..=MAX_TREE_LEN).contains(&len) {
            return false;
        }
        let must_move = has_sparse(self.is_sparse);
        self.count(must_move);
        self.spend(len);
        must_move
    }

    /// Replaces a B-tree with its clone, if it [must move](Defragmenter::must_move_tree).
    pub fn tree<T: Clone>(
        &mut self,
        tree: &mut T,
        len: usize,
        has_sparse: impl FnOnce(&T, SparsePagePredicate) -> bool,
    ) {
        if self.must_move_tree(len, |is_sparse| has_sparse(tree, is_sparse)) {
            *tree = tree.clone();
        }
    }

    /// Rebuilds a small map if any of its nodes is in a sparse page.
    pub fn map<K: Clone, V: Clone>(&mut self, map: &mut BTreeMap<K, V>) {
        self.tree(map, map.len(), |map, is_sparse| map.keys().any(|key| is_sparse(key)));
    }
}

/// Returns whether a B-tree key's bytes, or the tree node that holds the key, are in a sparse page.
#[expect(clippy::borrowed_box, reason = "the address of the box is that of the node")]
pub(crate) fn is_name_sparse(name: &Box<[u8]>, is_sparse: SparsePagePredicate) -> bool {
    is_sparse(name) || name.first().is_some_and(|first| is_sparse(first))
}
