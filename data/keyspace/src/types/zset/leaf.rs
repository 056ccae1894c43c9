//! The leaves of a large sorted set's tree. Each holds up to 64 members in sort order, laid out as a struct of arrays.

use crate::defragmenter::Defragmenter;
use crate::prefetch::{prefetch, prefetch_all};
use crate::thin::ThinBytes;
use crate::types::{allocated, counted};
use blocks::shrink::{Buffer, larger_capacity, smaller_capacity};

/// A leaf is split when its member count exceeds this limit.
pub(super) const MAX_MEMBERS: usize = 64;
/// A leaf is split when the total size of its short members exceeds this limit.
pub(super) const MAX_BYTES: usize = 16 * 1024;
/// The maximum length of a *short* member, which is stored inline. *Long* members are allocated separately, and shared
/// between copies of the leaf. Above this length, the unused capacity of a leaf would cost more than a separate block.
const MAX_SHORT_BYTES: usize = 512;
/// A leaf is split when its long members exceed both this size and [`FEW_LONG`]. This keeps moving a leaf fast.
const MAX_LONG_BYTES: usize = 128 * 1024;
const FEW_LONG: usize = 4;
/// The size of a member in the arrays `scores`, `hashes` and `ends`, which grow and shrink like one buffer.
const ARRAY_BYTES: usize = size_of::<f64>() + 2 * size_of::<u32>();
/// These arrays have room for a multiple of this many members, so that a small leaf rarely moves three blocks.
const STEP: usize = 4;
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
    /// `None` if all members are short.
    long: Option<Box<LongMembers>>,
}

#[derive(Clone, Default, Debug)]
struct LongMembers {
    /// The separate allocation of each long member, at the member's index.
    blocks: Vec<Option<ThinBytes>>,
    /// The total length of the blocks.
    bytes: usize,
}

fn total_len(blocks: &[Option<ThinBytes>]) -> usize {
    blocks.iter().flatten().map(|block| block.len()).sum()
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
        self.long.as_ref()?.blocks[index].as_ref()
    }

    fn long_members(&self) -> impl Iterator<Item = &ThinBytes> {
        self.long.iter().flat_map(|long| long.blocks.iter().flatten())
    }

    fn long_mut(&mut self) -> &mut LongMembers {
        self.long
            .get_or_insert_with(|| Box::new(LongMembers { blocks: vec![None; self.scores.len()], bytes: 0 }))
    }

    fn long_bytes(&self) -> usize {
        self.long.as_ref().map_or(0, |long| long.bytes)
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() > MAX_MEMBERS
            || self.bytes.len() > MAX_BYTES
            || self.long_bytes() > MAX_LONG_BYTES && self.long_members().count() > FEW_LONG
    }

    /// Whether merging the two leaves would still leave room for more members.
    pub(super) fn may_merge_with(&self, other: &Leaf) -> bool {
        let fits = |used: usize, limit: usize| used <= limit * 3 / 4;
        fits(self.len() + other.len(), MAX_MEMBERS)
            && fits(self.bytes.len() + other.bytes.len(), MAX_BYTES)
            && fits(self.long_bytes() + other.long_bytes(), MAX_LONG_BYTES)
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
            let long = self.long_mut();
            long.bytes += block.as_ref().map_or(0, |block| block.len());
            long.blocks.grow_for(1);
            long.blocks.insert(index, block);
        }
        let start = self.start(index);
        let len = member.len() as u32;
        self.grow_arrays_for(1);
        self.scores.insert(index, score);
        self.hashes.insert(index, hash);
        self.ends.insert(index, start as u32);
        self.ends[index..].iter_mut().for_each(|end| *end += len);

        self.bytes.grow_for(member.len());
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
            long.bytes -= total_len(&long.blocks[index..index + count]);
            long.blocks.drain(index..index + count);
        }
        // An empty leaf is about to be freed.
        if !self.scores.is_empty() {
            self.shrink();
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
            long: self.long.as_mut().map(|long| {
                let blocks = long.blocks.split_off(index);
                let bytes = total_len(&blocks);
                long.bytes -= bytes;
                Box::new(LongMembers { blocks, bytes })
            }),
        };
        tail.ends.iter_mut().for_each(|end| *end -= start as u32);
        self.shrink();
        tail.shrink();
        tail
    }

    pub(super) fn append(&mut self, other: &Leaf) {
        if self.long.is_some() || other.long.is_some() {
            let long = self.long_mut();
            long.bytes += other.long_bytes();
            long.blocks.grow_for(other.len());
            long.blocks.extend((0..other.len()).map(|index| other.long_member(index).cloned()));
        }
        self.grow_arrays_for(other.len());
        self.bytes.grow_for(other.bytes.len());
        let offset = self.bytes.len() as u32;
        self.scores.extend_from_slice(&other.scores);
        self.hashes.extend_from_slice(&other.hashes);
        self.ends.extend(other.ends.iter().map(|end| end + offset));
        self.bytes.extend_from_slice(&other.bytes);
    }

    #[inline]
    fn grow_arrays_for(&mut self, extra: usize) {
        if self.len() + extra > self.scores.capacity() {
            let extra =
                larger_capacity((self.len() + extra).next_multiple_of(STEP), ARRAY_BYTES) - self.len();
            self.scores.reserve_exact(extra);
            self.hashes.reserve_exact(extra);
            self.ends.reserve_exact(extra);
        }
    }

    #[inline]
    fn shrink(&mut self) {
        if let Some(capacity) =
            smaller_capacity(self.len().next_multiple_of(STEP), self.scores.capacity(), ARRAY_BYTES)
        {
            self.scores.move_to(capacity);
            self.hashes.move_to(capacity);
            self.ends.move_to(capacity);
        }
        self.bytes.shrink();
        self.long.take_if(|long| {
            long.blocks.shrink();
            long.bytes == 0
        });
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
            + self
                .long
                .as_ref()
                .map_or(0, |long| size_of_val(&**long) + allocated(8 * long.blocks.capacity()))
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
            defragmenter.vec(&mut long.blocks);
            long.blocks.iter_mut().flatten().for_each(|block| block.defragment(defragmenter));
        }
    }
}
