//! The leaves of a large sorted set: up to 64 members in order, with a separate array for each property.

use crate::mover::Mover;
use crate::prefetch::{prefetch, prefetch_all};
use crate::types::{allocated, grow_for};

/// A leaf with more members is split.
pub const MAX_MEMBERS: usize = 64;
/// A leaf with more bytes is split, if it has several members.
pub const MAX_BYTES: usize = 16 * 1024;
/// The number of members by which the arrays grow.
const STEP: usize = 8;
/// How much of `bytes` a lookup prefetches. With short members, this is all of it.
const PREFETCHED_BYTES: usize = 1024;

/// ```text
/// scores  │ s₀ │ s₁ │ s₂ │ …        used by most comparisons
/// hashes  │ h₀ │ h₁ │ h₂ │ …        used to find a member
/// ends    │ e₀ │ e₁ │ e₂ │ …        the end of each member, which is the beginning of the next one
/// bytes   │ member₀ member₁ member₂ …
/// ```
#[derive(Clone, Default, Debug)]
pub struct Leaf {
    scores: Vec<f64>,
    hashes: Vec<u32>,
    ends: Vec<u32>,
    bytes: Vec<u8>,
}

impl Leaf {
    pub fn len(&self) -> usize {
        self.scores.len()
    }

    pub fn score(&self, index: usize) -> f64 {
        self.scores[index]
    }

    pub fn scores(&self) -> &[f64] {
        &self.scores
    }

    pub fn hash(&self, index: usize) -> u32 {
        self.hashes[index]
    }

    pub fn hashes(&self) -> &[u32] {
        &self.hashes
    }

    fn start(&self, index: usize) -> usize {
        if index == 0 { 0 } else { self.ends[index - 1] as usize }
    }

    pub fn member(&self, index: usize) -> &[u8] {
        &self.bytes[self.start(index)..self.ends[index] as usize]
    }

    pub fn is_full(&self) -> bool {
        self.len() > MAX_MEMBERS || (self.bytes.len() > MAX_BYTES && self.len() > 1)
    }

    /// Whether both leaves fit into one with space for further members.
    pub fn may_merge_with(&self, other: &Leaf) -> bool {
        self.len() + other.len() <= MAX_MEMBERS * 3 / 4
            && self.bytes.len() + other.bytes.len() <= MAX_BYTES / 2
    }

    /// Prefetches what [`Leaf::find`] reads first.
    pub fn prefetch(&self) {
        prefetch_all(&self.hashes);
    }

    /// Prefetches the other parts that a lookup reads. Must follow [`Leaf::prefetch`].
    pub fn prefetch_member(&self, hash: u32) {
        if let Some(index) = self.hashes.iter().position(|&held| held == hash) {
            prefetch(&self.ends[index]);
            prefetch(&self.scores[index]);
            // Without `ends`, its place can only be estimated.
            prefetch(self.bytes.as_ptr().wrapping_add(self.bytes.len() * index / self.hashes.len()));
        }
    }

    /// Returns the index of a member.
    pub fn find(&self, hash: u32, member: &[u8]) -> Option<usize> {
        // A lookup reads all four arrays, so they are loaded in parallel.
        self.prefetch();
        prefetch_all(&self.ends);
        prefetch_all(&self.bytes[..self.bytes.len().min(PREFETCHED_BYTES)]);
        prefetch_all(&self.scores);
        let mut from = 0;
        while let Some(step) = self.hashes[from..].iter().position(|&held| held == hash) {
            if self.member(from + step) == member {
                return Some(from + step);
            }
            from += step + 1;
        }
        None
    }

    pub fn insert(&mut self, index: usize, score: f64, hash: u32, member: &[u8]) {
        let start = self.start(index);
        let len = member.len() as u32;
        assert!(self.bytes.len() + member.len() <= u32::MAX as usize, "members are shorter than 4 GiB");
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

    /// Changes the score of a member whose position stays the same.
    pub fn set_score(&mut self, index: usize, score: f64) {
        self.scores[index] = score;
    }

    /// Removes `count` members from `index` on.
    pub fn remove(&mut self, index: usize, count: usize) {
        let (start, end) = (self.start(index), self.start(index + count));
        self.scores.drain(index..index + count);
        self.hashes.drain(index..index + count);
        self.ends.drain(index..index + count);
        self.ends[index..].iter_mut().for_each(|bound| *bound -= (end - start) as u32);
        self.bytes.drain(start..end);
        if self.scores.capacity() > 2 * self.len() + STEP {
            self.shrink_to_fit();
        }
    }

    /// Splits the leaf. `self` keeps the first `index` members, the others are returned.
    pub fn split_off(&mut self, index: usize) -> Leaf {
        let start = self.start(index);
        let mut tail = Leaf {
            scores: self.scores.split_off(index),
            hashes: self.hashes.split_off(index),
            ends: self.ends.split_off(index),
            bytes: self.bytes.split_off(start),
        };
        tail.ends.iter_mut().for_each(|end| *end -= start as u32);
        self.shrink_to_fit();
        tail.shrink_to_fit();
        tail
    }

    pub fn append(&mut self, other: &Leaf) {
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
    }

    /// Returns the memory in use, including the block with the leaf and its reference count.
    pub fn memory_bytes(&self) -> usize {
        allocated(size_of::<usize>() + size_of::<Leaf>())
            + allocated(8 * self.scores.capacity())
            + allocated(4 * self.hashes.capacity())
            + allocated(4 * self.ends.capacity())
            + allocated(self.bytes.capacity())
    }
}

impl Leaf {
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.scores);
        mover.vec(&mut self.hashes);
        mover.vec(&mut self.ends);
        mover.vec(&mut self.bytes);
    }
}
