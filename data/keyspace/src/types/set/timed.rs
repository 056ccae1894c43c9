//! Sets with expiring members, stored as the fields of a hash with empty values.

use super::{MemberIter, MemberIterRepr, Repr, SetValue};
use crate::types::hash::{FieldValuePair, HashValue, LiveFields};
use crate::types::listpack::Element;
use crate::types::{EncodingLimits, ExpiringFields};

/// Returns the encoding limits for the hash that backs a set.
pub(super) fn of_fields(limits: &EncodingLimits) -> EncodingLimits {
    EncodingLimits {
        hash_max_listpack_entries: limits.set_max_listpack_entries,
        hash_max_listpack_value_bytes: limits.set_max_listpack_value_bytes,
        ..*limits
    }
}

impl SetValue {
    /// Returns the members that have not expired at `now_ms`.
    #[inline]
    pub fn live(&self, now_ms: i64) -> LiveMembers<'_> {
        LiveMembers { set: self, now_ms }
    }

    /// Returns all members, including those that have expired.
    #[inline]
    pub fn stored(&self) -> LiveMembers<'_> {
        self.live(i64::MIN)
    }

    fn convert_to_fields(&mut self, limits: &EncodingLimits) {
        let limits = &of_fields(limits);
        let mut fields = HashValue::for_loading(self.len(), limits);
        for member in self.iter() {
            fields.set(member.text(&mut itoa::Buffer::new()), b"", limits);
        }
        self.repr = Repr::Fields(Box::new(fields));
    }
}

impl ExpiringFields for SetValue {
    #[inline]
    fn timed_fields(&self) -> Option<&HashValue> {
        if let Repr::Fields(fields) = &self.repr { fields.timed_fields() } else { None }
    }

    fn expiry_of(&self, member: &[u8]) -> Option<Option<i64>> {
        match &self.repr {
            Repr::Fields(fields) => fields.expiry_of(member),
            _ => self.contains(member).then_some(None),
        }
    }

    fn set_expiry(
        &mut self,
        member: &[u8],
        at_ms: Option<i64>,
        limits: &EncodingLimits,
    ) -> Option<Option<i64>> {
        if at_ms.is_some() && !matches!(self.repr, Repr::Fields(_)) && self.contains(member) {
            self.convert_to_fields(limits);
        }
        match &mut self.repr {
            Repr::Fields(fields) => fields.set_expiry(member, at_ms, &of_fields(limits)),
            _ => self.expiry_of(member),
        }
    }

    fn remove_fields(&mut self, members: &mut Vec<Box<[u8]>>) {
        match &mut self.repr {
            Repr::Fields(fields) => fields.remove_fields(members),
            _ => members.retain(|member| self.remove(member)),
        }
    }

    fn remove_field(&mut self, member: &[u8]) -> bool {
        self.remove(member)
    }
}

/// A view of a set that hides expired members which have not been removed yet. Its methods mirror [`SetValue`]'s.
#[derive(Clone, Copy)]
pub struct LiveMembers<'a> {
    pub set: &'a SetValue,
    now_ms: i64,
}

fn names(pairs: Vec<FieldValuePair<'_>>) -> Vec<Element<'_>> {
    pairs.into_iter().map(|(name, _)| name).collect()
}

impl<'a> LiveMembers<'a> {
    #[inline]
    fn fields(self) -> Option<LiveFields<'a>> {
        if let Repr::Fields(fields) = &self.set.repr { Some(fields.live(self.now_ms)) } else { None }
    }

    #[inline]
    pub fn len(self) -> usize {
        self.fields().map_or_else(|| self.set.len(), LiveFields::len)
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn contains_element(self, member: Element<'_>) -> bool {
        match self.fields() {
            Some(fields) => fields.get(member.text(&mut itoa::Buffer::new())).is_some(),
            None => self.set.contains_element(member),
        }
    }

    #[inline]
    pub fn contains(self, member: &[u8]) -> bool {
        self.fields().map_or_else(|| self.set.contains(member), |fields| fields.get(member).is_some())
    }

    pub fn expires_at(self, member: &[u8]) -> Option<i64> {
        self.fields()?.get_with_expiry(member)?.1
    }

    pub fn iter(self) -> MemberIter<'a> {
        self.fields()
            .map_or_else(|| self.set.iter(), |fields| MemberIter(MemberIterRepr::Fields(fields.iter())))
    }

    pub fn scan(self, cursor: u64, mut visit: impl FnMut(Element<'_>)) -> u64 {
        match self.fields() {
            Some(fields) => fields.scan(cursor, |member, _| visit(member)),
            None => self.set.scan(cursor, visit),
        }
    }

    pub fn random(self, rng: &mut fastrand::Rng) -> Option<Element<'a>> {
        match self.fields() {
            Some(fields) => Some(fields.random(rng)?.0),
            None => self.set.random(rng),
        }
    }

    pub fn random_with_repeats(self, count: usize, rng: &mut fastrand::Rng) -> Vec<Element<'a>> {
        match self.fields() {
            Some(fields) => names(fields.random_with_repeats(count, rng)),
            None => self.set.random_with_repeats(count, rng),
        }
    }

    pub fn random_distinct(self, count: usize, rng: &mut fastrand::Rng) -> Vec<Element<'a>> {
        match self.fields() {
            Some(fields) => names(fields.random_distinct(count, rng)),
            None => self.set.random_distinct(count, rng),
        }
    }
}
