//! The leaves of a large sorted set's tree. Each holds up to 64 members in sort order, laid out as a struct of arrays.

use crate::defragmenter::Defragmenter;
use crate::prefetch::{prefetch, prefetch_all};
use crate::thin::ThinBytes;
use crate::types::{allocated, counted, grow_for};

/// A leaf is split when its member count exceeds this limit.
pub(super) const MAX_MEMBERS: usize = 64;
/// A leaf is split when the total size of its short members exceeds this limit.
pub(super) const MAX_BYTES: usize = 16 * 1024;
/// The maximum length of a *short* member, which is stored inline. *Long* members are allocated separately, and shared
/// between copies of the leaf.
const MAX_SHORT_BYTES: usize = 4096;
/// Maximum number of long members per leaf, which keeps moving or freeing a leaf fast.
const MAX_LONG: usize = 4;
/// The number of members by which the arrays grow.
const STEP: usize = 8;
/// The maximum number of member bytes that a lookup prefetches. This covers the whole leaf if its members are small.
const PREFETCHED_BYTES: usize = 1024;

/// A sorted run of members with their scores, stored in parallel arrays:
///
/// ```text
/// scores  │ s₀ │ s₁ │ s₂ │ …        used by most comparisons
/// hashes  │ h₀ │ h₁ │ h₂ │ …        used to find a member
/// ends    │ e₀ │ e₁ │ e₂ │ …        the end of each member, which is the beginning of the next one
/// bytes   │ member₀ member₁ member₂ …  without the long ones
/// ```
#[derive(Clone, Default, Debug)]
pub(super) struct Leaf {
    scores: Vec<f64>,
    hashes: Vec<u32>,
    ends: Vec<u32>,
    bytes: Vec<u8>,
    /// The separate allocation of each long member, at the member's index. `None` if all members are short.
    #[expect(clippy::box_collection, reason = "most leaves have no long member")]
    long: Option<Box<Vec<Option<ThinBytes>>>>,
}

/// A member that is about to be inserted.
pub(super) enum NewMember<'a> {
    Short(&'a [u8]),
    Long(ThinBytes),
}

impl NewMember<'_> {
    pub(super) fn new(bytes: &[u8]) -> NewMember<'_> {
        if bytes.len() > MAX_SHORT_BYTES { NewMember::Long(bytes.into()) } else { NewMember::Short(bytes) }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            NewMember::Short(bytes) => bytes,
            NewMember::Long(block) => block,
        }
    }
}

impl Leaf {
    pub(super) fn len(&self) -> usize {
        self.scores.len()
    }

    pub(super) fn score(&self, index: usize) -> f64 {
        self.scores[index]
    }

    pub(super) fn scores(&self) -> &[f64] {
        &self.scores
    }

    pub(super) fn hash(&self, index: usize) -> u32 {
        self.hashes[index]
    }

    pub(super) fn hashes(&self) -> &[u32] {
        &self.hashes
    }

    fn start(&self, index: usize) -> usize {
        if index == 0 { 0 } else { self.ends[index - 1] as usize }
    }

    #[inline]
    pub(super) fn member(&self, index: usize) -> &[u8] {
        match self.long_member(index) {
            Some(block) => block,
            None => &self.bytes[self.start(index)..self.ends[index] as usize],
        }
    }

    #[inline]
    pub(super) fn long_member(&self, index: usize) -> Option<&ThinBytes> {
        self.long.as_ref()?[index].as_ref()
    }

    fn long_members(&self) -> impl Iterator<Item = &ThinBytes> {
        self.long.iter().flat_map(|long| long.iter().flatten())
    }

    fn long_mut(&mut self) -> &mut Vec<Option<ThinBytes>> {
        self.long.get_or_insert_with(|| Box::new(vec![None; self.scores.len()]))
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() > MAX_MEMBERS || self.bytes.len() > MAX_BYTES || self.long_members().count() > MAX_LONG
    }

    /// Whether merging the two leaves would still leave room for more members.
    pub(super) fn may_merge_with(&self, other: &Leaf) -> bool {
        self.len() + other.len() <= MAX_MEMBERS * 3 / 4
            && self.bytes.len() + other.bytes.len() <= MAX_BYTES / 2
            && self.long_members().count() + other.long_members().count() <= MAX_LONG / 2
    }

    /// Prefetches the hashes, which [`Leaf::find`] reads first.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_all(&self.hashes);
    }

    /// Prefetches a member and its score.
    #[inline]
    pub(super) fn prefetch_member(&self, index: usize) {
        prefetch(&self.ends[index]);
        prefetch(&self.scores[index]);
        // Estimate the member's offset, because reading `ends` would wait for a cache miss.
        prefetch(self.bytes.as_ptr().wrapping_add(self.bytes.len() * index / self.hashes.len()));
    }

    /// Returns the indices of the members whose hash equals `hash`.
    #[inline]
    pub(super) fn with_hash(&self, hash: u32) -> impl Iterator<Item = usize> {
        // This loop is branch-free so that it vectorizes. Almost always, exactly one hash matches, in which case `sum`
        // is its index.
        let (mut count, mut sum) = (0, 0);
        for (index, &held) in (0u32..).zip(&self.hashes) {
            count += u32::from(held == hash);
            sum += if held == hash { index } else { 0 };
        }
        let candidates = if count == 1 { sum as usize..sum as usize + 1 } else { 0..self.len() };
        candidates.filter(move |&index| self.hashes[index] == hash)
    }

    /// Returns the index of a member.
    pub(super) fn find(&self, hash: u32, member: &[u8]) -> Option<usize> {
        // A lookup reads all four arrays, so prefetch them together to overlap the cache misses.
        self.prefetch();
        prefetch_all(&self.ends);
        prefetch_all(&self.bytes[..self.bytes.len().min(PREFETCHED_BYTES)]);
        prefetch_all(&self.scores);
        self.with_hash(hash).find(|&index| self.member(index) == member)
    }

    pub(super) fn insert(&mut self, index: usize, score: f64, hash: u32, member: NewMember<'_>) {
        let (member, block) = match member {
            NewMember::Short(bytes) => (bytes, None),
            NewMember::Long(block) => (&[][..], Some(block)),
        };
        if block.is_some() || self.long.is_some() {
            self.long_mut().insert(index, block);
        }
        let start = self.start(index);
        let len = member.len() as u32;
        if self.scores.len() == self.scores.capacity() {
            self.scores.reserve_exact(STEP);
            self.hashes.reserve_exact(STEP);
            self.ends.reserve_exact(STEP);
        }
        self.scores.insert(index, score);
        self.hashes.insert(index, hash);
        self.ends.insert(index, start as u32);
        self.ends[index..].iter_mut().for_each(|end| *end += len);

        grow_for(&mut self.bytes, member.len());
        let old_len = self.bytes.len();
        self.bytes.extend_from_slice(member);
        self.bytes.copy_within(start..old_len, start + member.len());
        self.bytes[start..start + member.len()].copy_from_slice(member);
    }

    /// Sets a member's score. Requires: the new score does not change the member's position.
    pub(super) fn set_score(&mut self, index: usize, score: f64) {
        self.scores[index] = score;
    }

    /// Removes `count` members, starting at `index`.
    pub(super) fn remove(&mut self, index: usize, count: usize) {
        let (start, end) = (self.start(index), self.start(index + count));
        self.scores.drain(index..index + count);
        self.hashes.drain(index..index + count);
        self.ends.drain(index..index + count);
        self.ends[index..].iter_mut().for_each(|bound| *bound -= (end - start) as u32);
        self.bytes.drain(start..end);
        if let Some(long) = &mut self.long {
            long.drain(index..index + count);
            self.drop_unused_long();
        }
        if self.scores.capacity() > 2 * self.len() + STEP {
            self.shrink_to_fit();
        }
    }

    /// Splits the leaf, keeping the first `index` members and returning the rest.
    pub(super) fn split_off(&mut self, index: usize) -> Leaf {
        let start = self.start(index);
        let mut tail = Leaf {
            scores: self.scores.split_off(index),
            hashes: self.hashes.split_off(index),
            ends: self.ends.split_off(index),
            bytes: self.bytes.split_off(start),
            long: self.long.as_mut().map(|long| Box::new(long.split_off(index))),
        };
        tail.ends.iter_mut().for_each(|end| *end -= start as u32);
        self.shrink_to_fit();
        tail.shrink_to_fit();
        tail
    }

    pub(super) fn append(&mut self, other: &Leaf) {
        if self.long.is_some() || other.long.is_some() {
            self.long_mut().extend((0..other.len()).map(|index| other.long_member(index).cloned()));
        }
        let offset = self.bytes.len() as u32;
        self.scores.extend_from_slice(&other.scores);
        self.hashes.extend_from_slice(&other.hashes);
        self.ends.extend(other.ends.iter().map(|end| end + offset));
        self.bytes.extend_from_slice(&other.bytes);
    }

    fn shrink_to_fit(&mut self) {
        self.scores.shrink_to_fit();
        self.hashes.shrink_to_fit();
        self.ends.shrink_to_fit();
        self.bytes.shrink_to_fit();
        self.drop_unused_long();
    }

    fn drop_unused_long(&mut self) {
        self.long.take_if(|long| long.iter().all(Option::is_none));
    }

    /// Returns the leaf's memory usage in bytes, including its own `Arc` allocation.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes_with(ThinBytes::memory_bytes)
    }

    /// Like [`Leaf::memory_bytes`], excluding long members that are shared with other leaves.
    pub(super) fn unshared_bytes(&self) -> usize {
        self.bytes_with(ThinBytes::unshared_bytes)
    }

    fn bytes_with(&self, of_long: fn(&ThinBytes) -> usize) -> usize {
        allocated(size_of::<usize>() + size_of::<Leaf>())
            + allocated(8 * self.scores.capacity())
            + allocated(4 * self.hashes.capacity())
            + allocated(4 * self.ends.capacity())
            + allocated(self.bytes.capacity())
            + self.long.as_ref().map_or(0, |long| size_of_val(&**long) + allocated(8 * long.capacity()))
            + self.long_members().map(|block| counted(of_long(block))).sum::<usize>()
    }
}

impl Leaf {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.vec(&mut self.scores);
        defragmenter.vec(&mut self.hashes);
        defragmenter.vec(&mut self.ends);
        defragmenter.vec(&mut self.bytes);
        if let Some(long) = &mut self.long {
            defragmenter.boxed(long);
            defragmenter.vec(long);
            long.iter_mut().flatten().for_each(|block| block.defragment(defragmenter));
        }
    }
}
