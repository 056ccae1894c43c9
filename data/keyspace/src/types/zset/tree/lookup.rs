//! Access through the member index: lookups and scans.
//!
//! The way to a member has a cache miss in the index, one at the start of the leaf, and one at the member. Several
//! members are therefore looked up in stages, each of which prefetches for the next.

use super::{MemberLocation, ZSetTree};
use crate::types::listpack::Element;
use crate::types::zset::index::{LOAD, MemberHash};
use crate::types::zset::leaf::Leaf;
use crate::types::zset::matches::Matches;

/// The number of members that are looked up together.
pub(in crate::types::zset) const BATCH: usize = 16;

/// The progress of one lookup in a batch.
#[derive(Clone, Copy, Default)]
struct Probe<'a> {
    hash: MemberHash,
    /// The first leaf that the index names for the hash.
    leaf: Option<&'a Leaf>,
    candidates: Matches,
}

impl ZSetTree {
    /// Returns the location of a member, if it exists.
    #[inline]
    pub(crate) fn find(&self, hash: MemberHash, member: &[u8]) -> Option<MemberLocation> {
        self.index.find(hash, |id| {
            let leaf = self.leaves.get(id);
            leaf.prefetch_scores();
            let offset = leaf.candidates(hash).find(|&offset| leaf.member(offset) == member)?;
            Some(MemberLocation { leaf: id, offset })
        })
    }

    #[inline]
    pub(crate) fn score(&self, spot: MemberLocation) -> f64 {
        self.leaves.get(spot.leaf).score(spot.offset)
    }

    /// Prefetches the memory that [`ZSetTree::find`] will read for the first [`BATCH`] members.
    pub(crate) fn prefetch<'m>(&self, members: impl Iterator<Item = Element<'m>>) {
        self.probe(members, &mut Default::default());
    }

    /// Returns the scores of the first [`BATCH`] members.
    pub(crate) fn scores<'m>(
        &self,
        members: impl Iterator<Item = Element<'m>> + Clone,
    ) -> [Option<f64>; BATCH] {
        let (mut probes, mut scores) = (Default::default(), [None; BATCH]);
        self.probe(members.clone(), &mut probes);
        for ((probe, score), member) in probes.iter_mut().zip(&mut scores).zip(members) {
            let Some(leaf) = probe.leaf else { continue };
            let mut buffer = itoa::Buffer::new();
            let member = member.text(&mut buffer);
            *score = match probe.candidates.find(|&offset| leaf.member(offset) == member) {
                Some(offset) => Some(leaf.score(offset)),
                // Another member has the same hash.
                None => self.find(probe.hash, member).map(|spot| self.score(spot)),
            };
        }
        scores
    }

    /// Runs all stages of the lookups except the last, which compares the members.
    #[inline]
    fn probe<'a, 'm>(&'a self, members: impl Iterator<Item = Element<'m>>, probes: &mut [Probe<'a>; BATCH]) {
        let mut len = 0;
        for (probe, member) in probes.iter_mut().zip(members) {
            probe.hash = MemberHash::of(member.text(&mut itoa::Buffer::new()));
            self.index.prefetch(probe.hash);
            len += 1;
        }
        for probe in &mut probes[..len] {
            probe.leaf = self.index.find(probe.hash, |id| Some(self.leaves.get(id)));
            probe.leaf.inspect(|leaf| leaf.prefetch_tags());
        }
        for probe in &mut probes[..len] {
            let Some(leaf) = probe.leaf else { continue };
            probe.candidates = leaf.candidates(probe.hash);
            probe.candidates.for_each(|offset| leaf.prefetch_element(offset));
        }
    }

    /// Visits at least `count` members, unless the scan ends first. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(&self, mut cursor: u64, count: usize, mut visit: impl FnMut(&[u8], f64)) -> u64 {
        /// The most index buckets whose members are looked up together.
        const BUCKETS: usize = 4;
        let mut entries = Vec::with_capacity(2 * BUCKETS * LOAD);
        let mut members = Vec::with_capacity(2 * BUCKETS * LOAD);
        let mut left = count;
        loop {
            for _ in 0..BUCKETS {
                cursor = self.index.scan(cursor, |hash, id| {
                    let leaf = self.leaves.get(id);
                    leaf.prefetch_tags();
                    entries.push((leaf, hash));
                });
                if cursor == 0 || entries.len() >= left {
                    break;
                }
            }
            self.index.prefetch_scan(cursor, left.div_ceil(LOAD).min(BUCKETS));
            for (index, &(leaf, hash)) in entries.iter().enumerate() {
                let mut candidates = leaf.candidates(hash);
                if !candidates.has_several() {
                    let offset = candidates.next().expect("each entry has a member");
                    leaf.prefetch_element(offset);
                    members.push((leaf, offset));
                    continue;
                }
                let before = members.len();
                members.extend(candidates.filter(|&at| leaf.hash(at) == hash).map(|offset| (leaf, offset)));
                // Members of one leaf with the same hash have equal entries, and the first entry covers them all.
                let is_equal = |other: &(&Leaf, MemberHash)| std::ptr::eq(other.0, leaf) && other.1 == hash;
                if members.len() > before + 1 && entries[..index].iter().any(is_equal) {
                    members.truncate(before);
                }
            }
            left = left.saturating_sub(entries.len());
            entries.clear();
            members.drain(..).for_each(|(leaf, offset)| visit(leaf.member(offset), leaf.score(offset)));
            if cursor == 0 || left == 0 {
                return cursor;
            }
        }
    }
}
