//! Creates whole sorted sets: from files, and as the results of commands.

use super::bound::{ElementBound, SearchBound};
use super::index::MemberHash;
use super::tree::{TreeBuilder, ZSetTree};
use super::{DuplicateMember, Repr, ZSetValue, pack};
use crate::types::listpack::{Listpack, MAX_SAFE_BYTES};
use crate::types::pairs::{ListpackPairIter, check_unique};
use crate::types::{CorruptEncoding, EncodingLimits};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

/// Builds a sorted set from untrusted elements in any order. It is fastest if they are ascending or descending.
pub struct ZSetLoader(LoaderState);

enum LoaderState {
    Sorted(TreeBuilder),
    Unsorted(ZSetTree),
}

impl Default for ZSetLoader {
    fn default() -> Self {
        ZSetLoader(LoaderState::Sorted(TreeBuilder::default()))
    }
}

impl ZSetLoader {
    /// Adds an element. A duplicate may be reported only by a later call. Requires: the score is not NaN.
    pub fn add(&mut self, member: &[u8], score: f64) -> Result<(), DuplicateMember> {
        if let LoaderState::Sorted(builder) = &mut self.0
            && !builder.try_push(member, score)
        {
            self.0 = LoaderState::Unsorted(std::mem::take(builder).try_finish()?);
        }
        if let LoaderState::Unsorted(tree) = &mut self.0 {
            let hash = MemberHash::of(member);
            if tree.find(hash, member).is_some() {
                return Err(DuplicateMember);
            }
            tree.insert(score, hash, member);
        }
        Ok(())
    }

    /// Returns the set, as a listpack if it is within the limits.
    pub fn finish(self, limits: &EncodingLimits) -> Result<ZSetValue, DuplicateMember> {
        let tree = match self.0 {
            LoaderState::Sorted(builder) => builder.try_finish()?,
            LoaderState::Unsorted(tree) => tree,
        };
        let packed = ZSetValue::packed(tree.iter(0..tree.len()), tree.len(), limits);
        Ok(packed.unwrap_or_else(|| ZSetValue::of_tree(tree)))
    }
}

/// Returns how many of the first members, whose lengths are `lens`, fit into a listpack.
fn packable_count(lens: impl Iterator<Item = usize>, limits: &EncodingLimits) -> usize {
    let mut total_bytes = 0;
    let fits = |&len: &usize| {
        total_bytes += len;
        len <= limits.zset_max_listpack_value_bytes && total_bytes <= MAX_SAFE_BYTES
    };
    lens.take(limits.zset_max_listpack_entries).take_while(fits).count()
}

impl ZSetValue {
    pub(super) fn of_tree(tree: ZSetTree) -> Self {
        ZSetValue { repr: Repr::Tree(Box::new(tree)) }
    }

    /// Returns a listpack of `len` sorted elements, if they are within the limits.
    fn packed<'m>(
        elements: impl Iterator<Item = (&'m [u8], f64)> + Clone,
        len: usize,
        limits: &EncodingLimits,
    ) -> Option<Self> {
        if len > limits.zset_max_listpack_entries
            || packable_count(elements.clone().map(|(member, _)| member.len()), limits) < len
        {
            return None;
        }
        let mut pack = Listpack::new();
        elements.for_each(|(member, score)| pack::push(&mut pack, member, score));
        Some(ZSetValue { repr: Repr::Listpack(pack) })
    }

    /// Puts elements into the order of a sorted set. Takes advantage of runs that are already sorted.
    ///
    /// Requires: no score is NaN.
    pub fn sort(elements: &mut [(Cow<'_, [u8]>, f64)]) {
        // `total_cmp` would wrongly distinguish 0 from -0.
        elements.sort_by(|(_, a), (_, b)| if a < b { Ordering::Less } else { (a > b).cmp(&false) });
        for tied in elements.chunk_by_mut(|(_, a), (_, b)| a == b) {
            tied.sort_by(|(a, _), (b, _)| a.cmp(b));
        }
    }

    /// Creates a set from elements that are [sorted](ZSetValue::sort), and whose members are all different.
    pub fn from_sorted(elements: &[(Cow<'_, [u8]>, f64)], limits: &EncodingLimits) -> Self {
        let texts = elements.iter().map(|(member, score)| (&**member, *score));
        ZSetValue::packed(texts.clone(), elements.len(), limits).unwrap_or_else(|| {
            let mut builder = TreeBuilder::default();
            texts.for_each(|(member, score)| builder.push(member, score));
            ZSetValue::of_tree(builder.finish())
        })
    }

    /// Returns a set of the elements with these ranks.
    ///
    /// Redis fills a listpack first, unless it knows in advance (`is_len_known`) that there are too many elements. That
    /// turns the first scores of -0 into 0, even if the result is a tree, and so does this method. With `is_reversed`,
    /// the first ones are the highest.
    pub fn copy_range(
        &self,
        ranks: Range<usize>,
        is_reversed: bool,
        is_len_known: bool,
        limits: &EncodingLimits,
    ) -> Self {
        let lens = self.range(ranks.clone()).map(|(member, _)| member.text_len());
        let packable = match is_len_known && ranks.len() > limits.zset_max_listpack_entries {
            true => 0,
            false if is_reversed => packable_count(lens.rev(), limits),
            false => packable_count(lens, limits),
        };
        let mut buffer = itoa::Buffer::new();
        if packable == ranks.len() {
            let mut pack = Listpack::new();
            for (member, score) in self.range(ranks) {
                pack::push(&mut pack, member.text(&mut buffer), score);
            }
            return ZSetValue { repr: Repr::Listpack(pack) };
        }
        let first_packed = if is_reversed { ranks.end - packable } else { ranks.start };
        let mut builder = TreeBuilder::default();
        self.append_range_to(&mut builder, ranks.start..first_packed);
        for (member, score) in self.range(first_packed..first_packed + packable) {
            builder.push(member.text(&mut buffer), if score == 0.0 { 0.0 } else { score });
        }
        self.append_range_to(&mut builder, first_packed + packable..ranks.end);
        ZSetValue::of_tree(builder.finish())
    }

    fn append_range_to(&self, builder: &mut TreeBuilder, ranks: Range<usize>) {
        match &self.repr {
            Repr::Tree(tree) => builder.push_range(tree, ranks),
            Repr::Listpack(_) => {
                for (member, score) in self.range(ranks) {
                    builder.push(member.text(&mut itoa::Buffer::new()), score);
                }
            }
        }
    }

    #[cold]
    pub(super) fn convert_to_tree(&mut self) {
        let mut builder = TreeBuilder::default();
        self.append_range_to(&mut builder, 0..self.len());
        *self = ZSetValue::of_tree(builder.finish());
    }

    /// Creates a set from an untrusted listpack. A duplicate member, an odd number of elements, an empty
    /// listpack, or a score that is NaN is an error. Unsorted elements are sorted.
    pub fn from_listpack(pack: Listpack, limits: &EncodingLimits) -> Result<Self, CorruptEncoding> {
        check_unique(&pack, 2)?;
        let (mut in_order, mut last) = (true, None::<(f64, Cow<'_, [u8]>)>);
        for (member, score) in ListpackPairIter::of(&pack) {
            let member = member.to_text();
            let score = pack::score_of(score);
            if score.is_nan() {
                return Err(CorruptEncoding { offset: 0 });
            }
            let at = ElementBound(score, &member);
            in_order &= last.as_ref().is_none_or(|(before, held)| at.is_before(*before, || held));
            last = Some((score, member));
        }
        let mut zset = ZSetValue { repr: Repr::Listpack(pack) };
        if !in_order {
            let mut elements: Vec<_> = zset.iter().map(|(member, score)| (member.to_text(), score)).collect();
            ZSetValue::sort(&mut elements);
            return Ok(ZSetValue::from_sorted(&elements, limits));
        }
        if zset.len() > limits.zset_max_listpack_entries {
            zset.convert_to_tree();
        }
        Ok(zset)
    }
}
