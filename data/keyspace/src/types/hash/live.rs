//! `LiveFields`: the view of a hash that commands use. It hides fields that have expired but have not been removed yet.

use super::plain::PlainHash;
use super::timed::ExpiringHash;
use super::{FieldValuePair, HashField, HashValue, PairIter, PairIterRepr, Repr};
use crate::thin::SharedBytes;
use crate::types::listpack::Element;
use crate::types::random::SelectionSampler;
use std::collections::BTreeMap;

/// A view of a hash's unexpired fields at a given time. Large hashes index their fields by expiry, so counting, listing
/// or sampling the live fields stays fast even if most fields have expired.
#[derive(Clone, Copy)]
pub struct LiveFields<'a> {
    pub(super) hash: &'a HashValue,
    pub(super) now_ms: i64,
}

impl<'a> LiveFields<'a> {
    pub fn len(self) -> usize {
        self.hash.len() - self.hash.overdue_len(self.now_ms)
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn get(self, name: &[u8]) -> Option<Element<'a>> {
        self.get_with_expiry(name).map(|(value, _)| value)
    }

    /// Returns the value of a field, and its expiry if it has one.
    #[inline]
    pub fn get_with_expiry(self, name: &[u8]) -> Option<(Element<'a>, Option<i64>)> {
        match &self.hash.repr {
            Repr::Plain(plain) => Some((plain.get(name)?, None)),
            Repr::Timed(timed) => {
                let field = timed.find(name).filter(|field| !field.is_overdue(self.now_ms))?;
                Some((field.value, field.expires_at_ms))
            }
        }
    }

    /// Returns a field's value in a form that outlives the slot lock. It shares memory with a table, and is copied from
    /// flat records.
    pub fn share(self, name: &[u8]) -> Option<SharedBytes> {
        let value = self.get(name)?;
        match &self.hash.repr {
            Repr::Plain(PlainHash::Table(table)) => table.share(name, 1),
            Repr::Timed(timed) => match &**timed {
                ExpiringHash::Table(table) => table.share(name),
                ExpiringHash::FlatRecords(_) => Some(SharedBytes::copy_of(&value.to_text())),
            },
            Repr::Plain(PlainHash::FlatRecords(_)) => Some(SharedBytes::copy_of(&value.to_text())),
        }
    }

    pub fn iter(self) -> PairIter<'a> {
        match &self.hash.repr {
            Repr::Plain(plain) => plain.iter(),
            Repr::Timed(timed) => PairIter(PairIterRepr::Timed(timed.live(self.now_ms))),
        }
    }

    /// Visits the next batch of fields, for HSCAN. Returns the next cursor, or 0 when the scan is complete.
    pub fn scan(self, cursor: u64, mut visit: impl FnMut(Element<'_>, Element<'_>)) -> u64 {
        match &self.hash.repr {
            Repr::Plain(plain) => plain.scan(cursor, visit),
            Repr::Timed(timed) => timed.scan(cursor, |field| {
                if !field.is_overdue(self.now_ms) {
                    visit(field.name, field.value);
                }
            }),
        }
    }
}

// ---- Random fields ---------------------------------------------------------------------------------------

impl<'a> LiveFields<'a> {
    pub fn random(self, rng: &mut fastrand::Rng) -> Option<FieldValuePair<'a>> {
        match &self.hash.repr {
            Repr::Plain(plain) => plain.random(rng),
            Repr::Timed(_) => self.random_with_repeats(1, rng).pop(),
        }
    }

    /// Returns `count` random fields, which can include duplicates.
    pub fn random_with_repeats(self, count: usize, rng: &mut fastrand::Rng) -> Vec<FieldValuePair<'a>> {
        let timed = match &self.hash.repr {
            Repr::Plain(plain) => return plain.random_with_repeats(count, rng),
            Repr::Timed(timed) => &**timed,
        };
        if let ExpiringHash::Table(table) = timed {
            let overdue = table.overdue_len(self.now_ms);
            return (0..count).filter_map(|_| table.random(overdue, rng)).map(HashField::pair).collect();
        }
        let pairs: Vec<_> = self.iter().collect();
        (0..count).filter_map(|_| rng.choice(&pairs).copied()).collect()
    }

    /// Returns up to `count` distinct random fields.
    pub fn random_distinct(self, count: usize, rng: &mut fastrand::Rng) -> Vec<FieldValuePair<'a>> {
        let timed = match &self.hash.repr {
            Repr::Plain(plain) => return plain.random_distinct(count, rng),
            Repr::Timed(timed) => &**timed,
        };
        let overdue = timed.overdue_len(self.now_ms);
        let len = timed.len() - overdue;
        if let ExpiringHash::Table(table) = timed
            && count < len / 4
        {
            let mut drawn = BTreeMap::new();
            while drawn.len() < count {
                let Some(field) = table.random(overdue, rng) else { break };
                drawn.insert(field.name.to_text(), field.pair());
            }
            return drawn.into_values().collect();
        }
        let mut selection = SelectionSampler::new(len, count);
        self.iter().filter(|_| selection.takes_next(rng)).collect()
    }
}
