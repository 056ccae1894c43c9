//! Sorted sets.
//!
//! | encoding | data | used |
//! |---|---|---|
//! | `listpack` | member, score, member, score … in order | within the zset-max-listpack limits |
//! | `skiplist` | a tree with counts, and an index of its members | otherwise |
//!
//! OBJECT ENCODING reports the tree as `skiplist`, for compatibility. A tree that has shrunk turns back into a listpack,
//! which is [marked](Listpack::mark) so that it is still reported and saved like a tree.
//!
//! Elements are sorted by score, then by member.
//! Range commands first convert their bounds to ranks with [`ZSetValue::ranks_by_score`] or
//! [`ZSetValue::ranks_by_lex`], then count, iterate over or remove the elements at those ranks.

mod bound;
mod build;
mod index;
mod leaf;
mod matches;
mod pack;
mod range;
mod scores;
mod tree;

pub use build::ZSetLoader;
pub use range::{LexBound, LexRange, ScoreRange};

use super::EncodingLimits;
use super::pairs::ListpackPairIter;
use super::random::{at_indices, distinct_indices};
use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::listpack::{Element, EntryOffset, Listpack};
use crate::types::object::Packing;
use crate::types::value_type::{FromPack, ValueType};
use blocks::shrink::with_room;
use bound::SearchBound;
use index::MemberHash;
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use tree::{MemberLocation, ZSetTree};

/// The maximum number of members in a listpack that has replaced a tree.
const MARKED_MAX_MEMBERS: usize = 128;
/// The maximum length of these members.
const MARKED_MAX_MEMBER_BYTES: usize = 64;

#[derive(Clone, Debug)]
pub struct ZSetValue {
    repr: Repr,
}

#[derive(Clone, Debug)]
enum Repr {
    Listpack(Listpack),
    Tree(Box<ZSetTree>),
}

/// The location of a member in the current [`Repr`].
#[derive(Clone, Copy)]
enum Spot {
    Listpack(EntryOffset),
    Tree(MemberLocation, MemberHash),
}

/// A view of a sorted set's encoded data, for writing RDB files. For `ZSetTree`, use [`ZSetValue::iter`] to read the
/// elements.
pub enum ZSetEncodingView<'a> {
    Listpack(&'a Listpack),
    Tree,
}

/// A member and its score.
pub type ScoredMember<'a> = (Element<'a>, f64);

/// ZADD's options.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct AddOptions {
    /// Only add new members.
    pub nx: bool,
    /// Only update existing members.
    pub xx: bool,
    /// Only update if the new score is greater.
    pub gt: bool,
    /// Only update if the new score is less.
    pub lt: bool,
    /// Add the score to the current one.
    pub incr: bool,
}

/// The result of ZADD for a member, with its current score.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum AddOutcome {
    New(f64),
    Updated(f64),
    /// The member had this score already.
    Unchanged(f64),
    /// NX, XX, GT or LT prevented the change.
    Skipped,
}

/// The error returned when a score, or the result of incrementing a score, is NaN.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotANumber;

impl fmt::Display for NotANumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("resulting score is not a number (NaN)")
    }
}

impl std::error::Error for NotANumber {}

/// The error returned when a [`ZSetLoader`] gets the same member twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DuplicateMember;

impl Default for ZSetValue {
    fn default() -> Self {
        ZSetValue { repr: Repr::Listpack(Listpack::new()) }
    }
}

impl ZSetValue {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn encoding(&self) -> ZSetEncodingView<'_> {
        match &self.repr {
            Repr::Listpack(pack) if !pack.is_marked() => ZSetEncodingView::Listpack(pack),
            _ => ZSetEncodingView::Tree,
        }
    }

    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack.len() / 2,
            Repr::Tree(tree) => tree.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match &self.repr {
            Repr::Listpack(pack) => pack.is_empty(),
            Repr::Tree(tree) => tree.len() == 0,
        }
    }
}

impl ValueType for ZSetValue {
    const CAN_PACK: bool = true;

    fn encoding_name(&self) -> &'static str {
        match self.encoding() {
            ZSetEncodingView::Listpack(_) => "listpack",
            ZSetEncodingView::Tree => "skiplist",
        }
    }

    fn len(&self) -> usize {
        ZSetValue::len(self)
    }

    fn memory_bytes(&self) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack.capacity(),
            Repr::Tree(tree) => size_of::<ZSetTree>() + tree.memory_bytes(),
        }
    }

    fn unshared_bytes(&self) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack.capacity(),
            Repr::Tree(tree) => tree.unshared_bytes(),
        }
    }

    fn free_effort(&self) -> usize {
        match &self.repr {
            Repr::Listpack(_) => 1,
            Repr::Tree(tree) => 1 + 2 * tree.leaf_count() + tree.long_count(),
        }
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match &mut self.repr {
            Repr::Listpack(pack) => pack.defragment(defragmenter),
            Repr::Tree(tree) => defragmenter.boxed(tree).defragment(defragmenter),
        }
    }

    #[inline]
    fn shrink(&mut self) {
        match &mut self.repr {
            Repr::Listpack(pack) => pack.shrink(),
            Repr::Tree(tree) => {
                if tree.take_has_shrunk()
                    && let Some(pack) = marked_listpack(tree)
                {
                    self.repr = Repr::Listpack(pack);
                }
            }
        }
    }

    fn pack(&self) -> Option<(Packing, Cow<'_, [u8]>)> {
        match &self.repr {
            Repr::Listpack(pack) => Some((Packing::ZSet, Cow::Borrowed(pack.pack_bytes()))),
            Repr::Tree(_) => None,
        }
    }
}

impl FromPack for ZSetValue {
    fn from_pack(_: Packing, bytes: PackedBytes) -> Self {
        ZSetValue { repr: Repr::Listpack(Listpack::from_valid(bytes)) }
    }
}

// ---- Conversions -----------------------------------------------------------------------------------------

/// Returns the elements of a tree as a marked listpack, if they fit.
#[cold]
fn marked_listpack(tree: &ZSetTree) -> Option<Listpack> {
    let elements = tree.iter(0..tree.len());
    if with_room(tree.len()) > MARKED_MAX_MEMBERS
        || elements.clone().any(|(member, _)| member.len() > MARKED_MAX_MEMBER_BYTES)
    {
        return None;
    }
    let mut pack = Listpack::new();
    pack.mark();
    elements.for_each(|(member, score)| pack::push(&mut pack, member, score));
    Some(pack)
}

impl ZSetValue {
    /// Prepares to add `count` members: converts to a tree if that many would not fit in a listpack.
    pub fn expect(&mut self, count: usize, limits: &EncodingLimits) {
        if count > limits.zset_max_listpack_entries
            && matches!(self.encoding(), ZSetEncodingView::Listpack(_))
        {
            self.convert_to_tree();
        }
    }
}

// ---- Single members --------------------------------------------------------------------------------------

impl ZSetValue {
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.find(member).map(|(score, _)| score)
    }

    /// The number of members that [`ZSetValue::prefetch`] loads together.
    pub const PREFETCHED: usize = tree::BATCH;

    /// Prefetches the memory needed to look up `members`.
    pub fn prefetch<'m>(&self, members: impl Iterator<Item = Element<'m>>) {
        if let Repr::Tree(tree) = &self.repr {
            tree.prefetch(members);
        }
    }

    /// Returns the scores of several members. Prefetching makes this faster than separate lookups.
    pub fn scores<'a>(&'a self, members: &'a [&'a [u8]]) -> impl Iterator<Item = Option<f64>> + 'a {
        members.chunks(Self::PREFETCHED).flat_map(|batch| {
            self.batch_scores(batch.iter().copied().map(Element::Bytes)).into_iter().take(batch.len())
        })
    }

    /// Returns the scores of the first [`ZSetValue::PREFETCHED`] members.
    pub fn batch_scores<'m>(
        &self,
        mut members: impl Iterator<Item = Element<'m>> + Clone,
    ) -> [Option<f64>; Self::PREFETCHED] {
        match &self.repr {
            Repr::Tree(tree) => tree.scores(members),
            Repr::Listpack(_) => {
                std::array::from_fn(|_| self.score(members.next()?.text(&mut itoa::Buffer::new())))
            }
        }
    }

    /// Returns a member's score and location.
    fn find(&self, member: &[u8]) -> Option<(f64, Spot)> {
        match &self.repr {
            Repr::Listpack(pack) => pack::find(pack, member).map(|(pos, score)| (score, Spot::Listpack(pos))),
            Repr::Tree(tree) => {
                let hash = MemberHash::of(member);
                let spot = tree.find(hash, member)?;
                Some((tree.score(spot), Spot::Tree(spot, hash)))
            }
        }
    }

    pub fn contains(&self, member: &[u8]) -> bool {
        self.score(member).is_some()
    }

    /// Adds a member or changes its score, according to the options.
    pub fn add(
        &mut self,
        member: &[u8],
        score: f64,
        options: AddOptions,
        limits: &EncodingLimits,
    ) -> Result<AddOutcome, NotANumber> {
        if score.is_nan() {
            return Err(NotANumber);
        }
        let Some((present, spot)) = self.find(member) else {
            if options.xx {
                return Ok(AddOutcome::Skipped);
            }
            self.insert_new(member, score, limits);
            return Ok(AddOutcome::New(score));
        };
        if options.nx {
            return Ok(AddOutcome::Skipped);
        }
        let score = if options.incr { present + score } else { score };
        if score.is_nan() {
            return Err(NotANumber);
        }
        if (options.lt && score >= present) || (options.gt && score <= present) {
            return Ok(AddOutcome::Skipped);
        }
        if score == present {
            return Ok(AddOutcome::Unchanged(score));
        }
        self.update(member, spot, score);
        Ok(AddOutcome::Updated(score))
    }

    /// Adds a member or changes its score, which must not be NaN. Returns `true` if the member is new.
    pub fn insert(&mut self, member: &[u8], score: f64, limits: &EncodingLimits) -> bool {
        matches!(self.add(member, score, AddOptions::default(), limits), Ok(AddOutcome::New(_)))
    }

    fn insert_new(&mut self, member: &[u8], score: f64, limits: &EncodingLimits) {
        if let Repr::Listpack(pack) = &mut self.repr {
            let (max_members, max_member_bytes) = match pack.is_marked() {
                true => (MARKED_MAX_MEMBERS, MARKED_MAX_MEMBER_BYTES),
                false => (limits.zset_max_listpack_entries, limits.zset_max_listpack_value_bytes),
            };
            let fits = pack.len() / 2 < max_members
                && member.len() <= max_member_bytes
                && pack.has_room_for(member.len());
            if fits {
                return pack::insert(pack, member, score);
            }
            self.convert_to_tree();
        }
        if let Repr::Tree(tree) = &mut self.repr {
            tree.insert(score, MemberHash::of(member), member);
        }
    }

    fn update(&mut self, member: &[u8], spot: Spot, score: f64) {
        match (&mut self.repr, spot) {
            (Repr::Tree(tree), Spot::Tree(spot, hash)) => tree.update(spot, score, hash, member),
            (Repr::Listpack(pack), Spot::Listpack(pos)) => {
                pack.delete_many(pos, 2);
                pack::insert(pack, member, score);
            }
            _ => unreachable!("the spot is from this set"),
        }
    }

    /// Removes a member and returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let (score, spot) = self.find(member)?;
        match (&mut self.repr, spot) {
            (Repr::Tree(tree), Spot::Tree(spot, _)) => tree.remove(spot),
            (Repr::Listpack(pack), Spot::Listpack(pos)) => _ = pack.delete_many(pos, 2),
            _ => unreachable!("the spot is from this set"),
        }
        Some(score)
    }

    /// Returns a member's rank and score. Rank 0 has the lowest score.
    pub fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        match &self.repr {
            Repr::Listpack(pack) => {
                let rank = ListpackPairIter::of(pack).position(|(held, _)| held.is(member))?;
                Some((rank, self.score(member)?))
            }
            Repr::Tree(tree) => {
                let spot = tree.find(MemberHash::of(member), member)?;
                Some((tree.rank(spot), tree.score(spot)))
            }
        }
    }
}

// ---- Ranges ----------------------------------------------------------------------------------------------

impl ZSetValue {
    fn rank_of(&self, bound: &impl SearchBound) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack::rank_of(pack, bound),
            Repr::Tree(tree) => tree.rank_of(bound),
        }
    }

    /// Returns the ranks of the elements with scores in `range`.
    pub fn ranks_by_score(&self, range: &ScoreRange) -> Range<usize> {
        if range.is_empty() {
            return 0..0;
        }
        let start = self.rank_of(&range.start());
        start..self.rank_of(&range.end()).max(start)
    }

    /// Returns the ranks of the elements with members in `range`. The result is meaningful only if all scores are
    /// equal.
    pub fn ranks_by_lex(&self, range: &LexRange<'_>) -> Range<usize> {
        let start = self.rank_of(&range.start());
        start..self.rank_of(&range.end()).max(start)
    }

    /// Returns all elements in order.
    pub fn iter(&self) -> Iter<'_> {
        self.range(0..self.len())
    }

    /// Returns the elements with these ranks. Use [`index_range`](super::list::index_range) to resolve negative indices
    /// first.
    pub fn range(&self, ranks: Range<usize>) -> Iter<'_> {
        Iter(match &self.repr {
            Repr::Listpack(pack) => IterRepr::Listpack(pack::iter(pack, ranks)),
            Repr::Tree(tree) => IterRepr::Tree(tree.iter(ranks)),
        })
    }

    pub fn by_rank(&self, rank: usize) -> Option<ScoredMember<'_>> {
        if rank >= self.len() {
            return None;
        }
        self.range(rank..rank + 1).next()
    }

    /// Removes the elements with these ranks.
    pub fn remove_ranks(&mut self, ranks: Range<usize>) {
        match &mut self.repr {
            Repr::Listpack(pack) => pack.delete_range(2 * ranks.start, 2 * ranks.len()),
            Repr::Tree(tree) => tree.remove_ranks(ranks),
        }
    }

    /// Visits at least `count` elements for ZSCAN, unless the scan ends first. Returns the next cursor, or 0 at the end.
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Element<'_>, StoredScore<'_>),
    ) -> u64 {
        match &self.repr {
            Repr::Listpack(pack) if pack.is_marked() => {
                self.iter().for_each(|(member, score)| visit(member, StoredScore::Number(score)));
                0
            }
            Repr::Listpack(pack) => {
                ListpackPairIter::of(pack)
                    .for_each(|(member, score)| visit(member, StoredScore::Text(score)));
                0
            }
            Repr::Tree(tree) => tree.scan(cursor, count, |member, score| {
                visit(Element::Bytes(member), StoredScore::Number(score))
            }),
        }
    }
}

/// A score in its stored form: a listpack element in small sorted sets, and a double in large ones.
pub enum StoredScore<'a> {
    Text(Element<'a>),
    Number(f64),
}

/// An iterator over members and scores, in both directions.
#[derive(Clone)]
pub struct Iter<'a>(IterRepr<'a>);

#[derive(Clone)]
enum IterRepr<'a> {
    Listpack(ListpackPairIter<'a>),
    Tree(tree::Iter<'a>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = ScoredMember<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<ScoredMember<'a>> {
        match &mut self.0 {
            IterRepr::Listpack(pairs) => pairs.next().map(pack::scored),
            IterRepr::Tree(iter) => iter.next().map(|(member, score)| (Element::Bytes(member), score)),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.0 {
            IterRepr::Listpack(pairs) => pairs.size_hint(),
            IterRepr::Tree(iter) => iter.size_hint(),
        }
    }
}

impl DoubleEndedIterator for Iter<'_> {
    #[inline(always)]
    fn next_back(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            IterRepr::Listpack(pairs) => pairs.next_back().map(pack::scored),
            IterRepr::Tree(iter) => iter.next_back().map(|(member, score)| (Element::Bytes(member), score)),
        }
    }
}

// ---- Random elements -------------------------------------------------------------------------------------

impl ZSetValue {
    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<ScoredMember<'_>> {
        self.by_rank(rng.usize(..self.len().max(1)))
    }

    /// Returns `count` random elements, which can include duplicates.
    pub fn random_with_repeats(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<ScoredMember<'_>> {
        if let Repr::Listpack(pack) = &self.repr {
            let pairs: Vec<_> = ListpackPairIter::of(pack).collect();
            return (0..count).filter_map(|_| rng.choice(&pairs).copied()).map(pack::scored).collect();
        }
        (0..count).filter_map(|_| self.random(rng)).collect()
    }

    /// Returns up to `count` distinct random elements, in sort order.
    pub fn random_distinct(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<ScoredMember<'_>> {
        let chosen = distinct_indices(self.len(), count, rng);
        match &self.repr {
            Repr::Listpack(pack) => {
                at_indices(ListpackPairIter::of(pack), chosen).map(pack::scored).collect()
            }
            Repr::Tree(_) if chosen.len() >= self.len() / 16 => at_indices(self.iter(), chosen).collect(),
            Repr::Tree(_) => chosen.into_iter().filter_map(|rank| self.by_rank(rank)).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
