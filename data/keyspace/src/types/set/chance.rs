//! Random members: SRANDMEMBER and SPOP.

use super::{Repr, SetValue};
use crate::types::flat::FlatRecords;
use crate::types::intset::Intset;
use crate::types::listpack::Element;
use crate::types::random::{SelectionSampler, distinct_indices};
use crate::types::{EncodingLimits, ExpiringFields};
use std::collections::BTreeSet;

/// SPOP rebuilds the set from the remaining members if the ratio of removed to remaining members is at least this high.
const REBUILD_FACTOR: usize = 5;

impl SetValue {
    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<Element<'_>> {
        match &self.repr {
            Repr::Intset(ints) => ints.get(rng.usize(..ints.len().max(1))).map(Element::Int),
            Repr::FlatRecords(flat) => flat.random(rng).map(|[member]| member),
            Repr::Table(table) => table.random(rng).map(|[member]| Element::Bytes(member)),
            Repr::Fields(_) => self.stored().random(rng),
        }
    }

    /// Returns `count` random members, which can include duplicates.
    pub fn random_with_repeats(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<Element<'_>> {
        if let Repr::FlatRecords(flat) = &self.repr {
            let members: Vec<_> = flat.iter().map(|[member]| member).collect();
            return (0..count).filter_map(|_| rng.choice(&members).copied()).collect();
        }
        (0..count).filter_map(|_| self.random(rng)).collect()
    }

    /// Returns up to `count` distinct random members.
    pub fn random_distinct(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<Element<'_>> {
        match &self.repr {
            Repr::Intset(ints) => {
                let chosen = distinct_indices(ints.len(), count, rng);
                chosen.into_iter().filter_map(|index| ints.get(index)).map(Element::Int).collect()
            }
            Repr::FlatRecords(flat) => {
                let mut selection = SelectionSampler::new(flat.len(), count);
                flat.iter().map(|[member]| member).filter(|_| selection.takes_next(rng)).collect()
            }
            Repr::Fields(_) => self.stored().random_distinct(count, rng),
            Repr::Table(table) if count >= table.len() / 4 => {
                let mut selection = SelectionSampler::new(table.len(), count);
                let chosen = table.iter().filter(|_| selection.takes_next(rng));
                chosen.map(|[member]| Element::Bytes(member)).collect()
            }
            Repr::Table(table) => {
                let mut drawn: BTreeSet<&[u8]> = BTreeSet::new();
                while drawn.len() < count {
                    let Some([member]) = table.random(rng) else { break };
                    drawn.insert(member);
                }
                drawn.into_iter().map(Element::Bytes).collect()
            }
        }
    }

    /// Removes and returns a random member that has not expired.
    pub fn pop(&mut self, now_ms: i64, rng: &mut fastrand::Rng) -> Option<Vec<u8>> {
        let member = self.live(now_ms).random(rng)?.to_vec();
        self.remove(&member);
        Some(member)
    }

    /// Removes and returns up to `count` random members that have not expired.
    ///
    /// As in Redis, the set is rebuilt if few members remain, which can change its encoding from `hashtable` to
    /// `listpack`.
    pub fn pop_many(
        &mut self,
        count: usize,
        now_ms: i64,
        rng: &mut fastrand::Rng,
        limits: &EncodingLimits,
    ) -> Vec<Vec<u8>> {
        if let Repr::Fields(_) = self.repr {
            let chosen = self.live(now_ms).random_distinct(count, rng);
            let mut popped: Vec<Box<[u8]>> = chosen.iter().map(|member| member.to_vec().into()).collect();
            self.remove_fields(&mut popped);
            return popped.into_iter().map(Vec::from).collect();
        }
        let count = count.min(self.len());
        let remaining = self.len() - count;
        if remaining * REBUILD_FACTOR <= count {
            return self.pop_all_but(remaining, rng, limits);
        }
        match &mut self.repr {
            Repr::Table(_) => (0..count).filter_map(|_| self.pop(now_ms, rng)).collect(),
            _ => {
                let popped: Vec<_> = self.random_distinct(count, rng).iter().map(Element::to_vec).collect();
                self.remove_chosen(&popped);
                popped
            }
        }
    }

    /// Removes `chosen` from an intset or listpack. Requires: `chosen` is in the set's iteration order.
    fn remove_chosen(&mut self, chosen: &[Vec<u8>]) {
        let mut chosen = chosen.iter().peekable();
        let mut is_chosen = |member: Element<'_>| chosen.next_if(|next| member.is(next)).is_some();
        match &mut self.repr {
            Repr::Intset(ints) => {
                let gone: Vec<_> = ints.iter().filter(|&value| is_chosen(Element::Int(value))).collect();
                gone.into_iter().for_each(|value| {
                    ints.remove(value);
                });
            }
            Repr::FlatRecords(flat) => flat.retain(|[member]| !is_chosen(member)),
            Repr::Table(_) | Repr::Fields(_) => {}
        }
    }

    fn pop_all_but(
        &mut self,
        remaining: usize,
        rng: &mut fastrand::Rng,
        limits: &EncodingLimits,
    ) -> Vec<Vec<u8>> {
        let kept: Vec<_> = self.random_distinct(remaining, rng).iter().map(Element::to_vec).collect();
        let mut rest = SetValue {
            repr: match &self.repr {
                Repr::Intset(ints) if !ints.is_marked() => Repr::Intset(Intset::new()),
                _ => Repr::FlatRecords(FlatRecords::default()),
            },
        };
        for member in &kept {
            rest.insert_as_is(member, limits);
            self.remove(member);
        }
        let popped = self.iter().map(|member| member.to_vec()).collect();
        *self = rest;
        popped
    }
}
