//! `SetOperand`, an input to a union, intersection or difference, which is either a set or a sorted set. This module also
//! implements the difference operation.

use foldhash::HashSet;
use keyspace::listpack::Element;
use keyspace::types::set::LiveMembers;
use keyspace::types::zset::{ScoredMember, ZSetValue};
use keyspace::{Object, ValueRef};
use std::cmp::Reverse;
use std::ops::ControlFlow;

/// The number of members that are looked up together.
const BATCH: usize = ZSetValue::PREFETCHED;

/// The value of an input key. Members of a plain set have the score 1.
#[derive(Clone, Copy)]
pub(super) enum SetOperand<'k> {
    Set(LiveMembers<'k>),
    ZSet(&'k ZSetValue),
}

impl<'k> SetOperand<'k> {
    pub(super) fn of(value: &'k ValueRef<'_>) -> Option<SetOperand<'k>> {
        match value.object()? {
            Object::Set(set) => Some(SetOperand::Set(set.stored())),
            Object::ZSet(zset) => Some(SetOperand::ZSet(zset)),
            _ => None,
        }
    }

    pub(super) fn len(self) -> usize {
        match self {
            SetOperand::Set(set) => set.len(),
            SetOperand::ZSet(zset) => zset.len(),
        }
    }

    pub(super) fn is(self, other: SetOperand<'_>) -> bool {
        match (self, other) {
            (SetOperand::Set(set), SetOperand::Set(other)) => std::ptr::eq(set.set, other.set),
            (SetOperand::ZSet(zset), SetOperand::ZSet(other)) => std::ptr::eq(zset, other),
            _ => false,
        }
    }

    pub(super) fn score(self, member: Element<'_>) -> Option<f64> {
        match self {
            SetOperand::Set(set) => set.contains_element(member).then_some(1.0),
            SetOperand::ZSet(zset) => zset.score(member.text(&mut itoa::Buffer::new())),
        }
    }

    /// Looks up a batch of members together, so that their cache misses overlap.
    fn scores(self, batch: &[ScoredMember<'_>]) -> [Option<f64>; BATCH] {
        let mut members = batch.iter().map(|&(member, _)| member);
        match self {
            SetOperand::Set(live) => {
                live.set.prefetch(members.clone());
                std::array::from_fn(|_| self.score(members.next()?))
            }
            SetOperand::ZSet(zset) => zset.batch_scores(members),
        }
    }

    /// Removes from `members` every member that this source contains.
    fn remove_from(self, members: &mut Vec<ScoredMember<'_>>) {
        let mut kept = 0;
        for start in (0..members.len()).step_by(BATCH) {
            let batch = start..members.len().min(start + BATCH);
            for (score, index) in self.scores(&members[batch.clone()]).into_iter().zip(batch) {
                members[kept] = members[index];
                kept += usize::from(score.is_none());
            }
        }
        members.truncate(kept);
    }

    /// Calls `show` for each member and its score, until it returns `Break`.
    pub(super) fn each(self, show: impl FnMut((Element<'k>, f64)) -> ControlFlow<()>) {
        let _ = match self {
            SetOperand::Set(set) => set.iter().map(|member| (member, 1.0)).try_for_each(show),
            SetOperand::ZSet(zset) => zset.iter().try_for_each(show),
        };
    }

    /// Calls `show` for each member that is also in `other`, with its score there, until it returns `Break`. If
    /// `may_end_early` is set, the first members are looked up one by one, because most of a batch could be wasted.
    pub(super) fn each_shared_with(
        self,
        other: SetOperand<'_>,
        may_end_early: bool,
        mut show: impl FnMut(ScoredMember<'k>, f64) -> ControlFlow<()>,
    ) {
        if self.is(other) {
            return self.each(|pair| show(pair, pair.1));
        }
        let mut offer =
            |pair, score: Option<f64>| score.map_or(ControlFlow::Continue(()), |score| show(pair, score));
        let (mut batch, mut len) = ([(Element::Int(0), 0.0); BATCH], 0);
        let mut left = self.len();
        let batched = if may_end_early { left.saturating_sub(BATCH) } else { left };
        self.each(|pair| {
            left -= 1;
            if left >= batched {
                return offer(pair, other.score(pair.0));
            }
            batch[len] = pair;
            len += 1;
            if len < BATCH && left > 0 {
                return ControlFlow::Continue(());
            }
            let batch = &batch[..std::mem::take(&mut len)];
            batch.iter().zip(other.scores(batch)).try_for_each(|(&pair, score)| offer(pair, score))
        });
    }
}

/// Returns the members of the first source that are in no other source, in their original order. A `None` source
/// represents a missing key.
///
/// Subtracting a source takes time proportional to its size or to the number of remaining members, whichever is
/// smaller.
pub(super) fn subtract<'k>(sources: &[Option<SetOperand<'k>>]) -> Vec<ScoredMember<'k>> {
    /// The approximate cost of inserting one member into `collected`, measured in lookups.
    const COLLECTING_COST: usize = 2;
    let Some((Some(first), others)) = sources.split_first() else { return Vec::new() };
    let mut others: Vec<_> = others.iter().flatten().copied().collect();
    if others.iter().any(|other| other.is(*first)) {
        return Vec::new();
    }
    // Start with the largest sources, which are likely to remove the most members.
    others.sort_by_cached_key(|other| Reverse(other.len()));
    let mut left = Vec::with_capacity(first.len());
    first.each(|pair| {
        left.push(pair);
        ControlFlow::Continue(())
    });
    // Accumulate the members of small sources until there are enough to justify a pass over `left`.
    let mut collected = HashSet::default();
    for (index, other) in others.iter().enumerate() {
        if left.len() <= COLLECTING_COST * other.len() {
            other.remove_from(&mut left);
        } else {
            other.each(|(member, _)| {
                collected.insert(member.to_text());
                ControlFlow::Continue(())
            });
        }
        if !collected.is_empty() && (collected.len() >= left.len() || index + 1 == others.len()) {
            left.retain(|(member, _)| !collected.contains(member.text(&mut itoa::Buffer::new())));
            collected = HashSet::default();
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::types::EncodingLimits;
    use keyspace::types::set::SetValue;

    #[test]
    fn sources_of_any_size_and_number_are_subtracted() {
        for seed in 0..100 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let sets = Vec::from_iter((0..rng.usize(1..30)).map(|_| {
                let (mut set, prefixes) = (SetValue::new(), &["", "m"][..rng.usize(1..=2)]);
                for _ in 0..1 << rng.u8(..10) {
                    let member = format!("{}{}", rng.choice(prefixes).unwrap(), rng.u32(..1000));
                    set.insert(member.as_bytes(), &EncodingLimits::default());
                }
                set
            }));
            let sources =
                Vec::from_iter(sets.iter().flat_map(|set| [Some(SetOperand::Set(set.stored())), None]));
            let expected =
                sets[0].iter().filter(|&member| !sets[1..].iter().any(|set| set.contains_element(member)));
            assert!(subtract(&sources).into_iter().map(|(member, _)| member).eq(expected), "seed {seed}");
        }
    }
}
