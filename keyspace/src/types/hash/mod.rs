//! Hashes.
//!
//! | encoding | data | used |
//! |---|---|---|
//! | `listpack` | field, value, field, value … ([`Flat`]) | within the hash-max-listpack limits, unless they were exceeded before |
//! | `hashtable` | a table of fields and values | otherwise |
//! | `listpackex` | a `listpack`, and a separate table of expiries | if fields of a `listpack` have an expiry |
//!
//! Fields can have an expiry ([`times`]). A hash without such fields is only a [`plain::PlainHash`]. This
//! module does not read the clock: an expired field exists until it is removed. [`HashValue::overdue`]
//! returns the expired fields.

mod plain;
mod times;

pub use plain::Fields;

use super::{Corrupt, Limits};
use crate::mover::Mover;
use crate::types::bytes::PackBytes;
use crate::types::flat::Flat;
use crate::types::listpack::{Element, Listpack};
use plain::PlainHash;
use times::Times;

#[derive(Clone, Debug)]
pub struct HashValue {
    repr: Repr,
}

#[derive(Clone, Debug)]
enum Repr {
    Plain(PlainHash),
    Timed(Box<Timed>),
}

/// **Invariant:** every field in `times` exists, and there is at least one.
#[derive(Clone, Default, Debug)]
struct Timed {
    fields: PlainHash,
    times: Times,
}

/// The encoding, for the RDB format. The fields of a table are returned by [`HashValue::iter`], and their
/// expiries by [`HashValue::expires_at`].
pub enum HashEncoding<'a> {
    Listpack(&'a Flat<2>),
    Table,
    /// Some fields have an expiry. `first_ms` is the earliest one, in milliseconds since the Unix epoch.
    Timed {
        first_ms: i64,
    },
}

/// A field and its value.
pub type Pair<'a> = (Element<'a>, Element<'a>);

impl Default for HashValue {
    fn default() -> Self {
        HashValue::plain(PlainHash::new())
    }
}

impl HashValue {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the bytes of a small hash without expiries.
    pub(crate) fn pack(&self) -> Option<&PackBytes> {
        match &self.repr {
            Repr::Plain(fields) => fields.pack(),
            Repr::Timed(_) => None,
        }
    }

    /// Creates a hash from the result of [`HashValue::pack`].
    pub(crate) fn from_pack(bytes: PackBytes) -> Self {
        HashValue::plain(PlainHash::from_pack(bytes))
    }

    fn plain(fields: PlainHash) -> Self {
        HashValue { repr: Repr::Plain(fields) }
    }

    /// Creates an empty hash for `len` fields from an RDB file.
    pub fn for_loading(len: usize, limits: &Limits) -> Self {
        HashValue::plain(PlainHash::for_loading(len, limits))
    }

    /// Creates a hash from an untrusted listpack. A duplicate field, an odd number of elements, or an empty
    /// listpack is an error.
    pub fn from_listpack(pack: Listpack, limits: &Limits) -> Result<Self, Corrupt> {
        PlainHash::from_listpack(pack, limits).map(HashValue::plain)
    }

    fn fields(&self) -> &PlainHash {
        match &self.repr {
            Repr::Plain(fields) => fields,
            Repr::Timed(timed) => &timed.fields,
        }
    }

    fn fields_mut(&mut self) -> &mut PlainHash {
        match &mut self.repr {
            Repr::Plain(fields) => fields,
            Repr::Timed(timed) => &mut timed.fields,
        }
    }

    fn times(&self) -> Option<&Times> {
        match &self.repr {
            Repr::Plain(_) => None,
            Repr::Timed(timed) => Some(&timed.times),
        }
    }

    pub fn encoding(&self) -> HashEncoding<'_> {
        match self.first_expiry_ms() {
            Some(first_ms) => HashEncoding::Timed { first_ms },
            None => self.fields().encoding(),
        }
    }

    pub fn encoding_name(&self) -> &'static str {
        match (&self.repr, self.fields().encoding_name()) {
            (Repr::Timed(_), "listpack") => "listpackex",
            (_, name) => name,
        }
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.fields().len()
    }

    pub fn is_empty(&self) -> bool {
        self.fields().is_empty()
    }

    /// Returns the memory in use.
    pub fn memory_bytes(&self) -> usize {
        self.fields().memory_bytes() + self.times().map_or(0, Times::memory_bytes)
    }

    /// See [`crate::Object::unshared_bytes`].
    pub(crate) fn unshared_bytes(&self) -> usize {
        self.fields().unshared_bytes()
    }

    /// Returns the number of allocations.
    pub fn free_effort(&self) -> usize {
        self.fields().free_effort() + self.times().map_or(0, Times::free_effort)
    }
}

// ---- Fields ----------------------------------------------------------------------------------------------

impl HashValue {
    /// Sets several fields and removes their expiries. Returns how many were new.
    pub fn set_all<F: AsRef<[u8]>, V: AsRef<[u8]>>(&mut self, fields: &[(F, V)], limits: &Limits) -> usize {
        if self.expires() {
            for (name, _) in fields {
                self.persist(name.as_ref());
            }
        }
        self.fields_mut().set_all(fields, limits)
    }

    /// Sets a field and removes its expiry. Returns `true` if it is new.
    pub fn set(&mut self, name: &[u8], value: &[u8], limits: &Limits) -> bool {
        self.persist(name);
        self.fields_mut().set(name, value, limits)
    }

    /// Prefetches what the lookups of these fields will read.
    pub fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        self.fields().prefetch(names);
    }

    /// Like [`HashValue::set`], but keeps the expiry.
    pub fn update(&mut self, name: &[u8], value: &[u8], limits: &Limits) -> bool {
        self.fields_mut().set(name, value, limits)
    }

    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        self.fields().get(name)
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.fields().contains(name)
    }

    /// Removes a field. Returns `false` if it does not exist.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.persist(name);
        self.fields_mut().remove(name)
    }

    pub fn iter(&self) -> Fields<'_> {
        self.fields().iter()
    }

    /// Visits a part of the fields, for HSCAN. Returns the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, visit: impl FnMut(Element<'_>, Element<'_>)) -> u64 {
        self.fields().scan(cursor, visit)
    }

    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<Pair<'_>> {
        self.fields().random(rng)
    }

    /// Returns `count` random fields, which can include duplicates.
    pub fn random_with_repeats(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<Pair<'_>> {
        self.fields().random_with_repeats(count, rng)
    }

    /// Returns up to `count` different random fields.
    pub fn random_distinct(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<Pair<'_>> {
        self.fields().random_distinct(count, rng)
    }
}

// ---- Expiry ----------------------------------------------------------------------------------------------

impl HashValue {
    /// Whether any field has an expiry.
    #[inline]
    pub fn expires(&self) -> bool {
        matches!(self.repr, Repr::Timed(_))
    }

    /// Returns the earliest expiry of a field, in milliseconds since the Unix epoch.
    pub fn first_expiry_ms(&self) -> Option<i64> {
        self.times().and_then(Times::first_ms)
    }

    /// Returns the expiry of a field, in milliseconds since the Unix epoch.
    pub fn expires_at(&self, name: &[u8]) -> Option<i64> {
        self.times()?.of(name)
    }

    /// Sets the expiry of a field, in milliseconds since the Unix epoch. Returns `false` if the field does
    /// not exist.
    pub fn expire_at(&mut self, name: &[u8], at_ms: i64) -> bool {
        let exists = self.contains(name);
        if exists {
            self.set_time(name, at_ms);
        }
        exists
    }

    /// Sets a field and its expiry. Returns `true` if it is new.
    pub fn set_expiring(&mut self, name: &[u8], value: &[u8], at_ms: i64, limits: &Limits) -> bool {
        let is_new = self.update(name, value, limits);
        self.set_time(name, at_ms);
        is_new
    }

    /// Requires: the field exists.
    fn set_time(&mut self, name: &[u8], at_ms: i64) {
        if let Repr::Plain(fields) = &mut self.repr {
            let fields = std::mem::take(fields);
            self.repr = Repr::Timed(Box::new(Timed { fields, times: Times::default() }));
        }
        if let Repr::Timed(timed) = &mut self.repr {
            timed.times.set(name, at_ms);
        }
    }

    /// Removes the expiry of a field. Returns `false` if it had none.
    pub fn persist(&mut self, name: &[u8]) -> bool {
        let Repr::Timed(timed) = &mut self.repr else { return false };
        let did_expire = timed.times.remove(name);
        if timed.times.is_empty() {
            self.repr = Repr::Plain(std::mem::take(&mut timed.fields));
        }
        did_expire
    }

    /// Returns up to `most` expired fields, beginning with the earliest expiry. Like a key, a field still
    /// exists in the millisecond of its expiry.
    pub fn overdue(&self, now_ms: i64, most: usize) -> Vec<Box<[u8]>> {
        self.times().map_or(Vec::new(), |times| times.before(now_ms, most))
    }

    /// Returns a copy of the hash without expired fields.
    pub fn without_overdue(&self, now_ms: i64) -> HashValue {
        let mut rest = self.clone();
        for name in self.overdue(now_ms, usize::MAX) {
            rest.remove(&name);
        }
        rest
    }
}

impl HashValue {
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        match &mut self.repr {
            Repr::Plain(fields) => fields.defragment(mover),
            Repr::Timed(timed) => {
                let Timed { fields, times } = mover.boxed(timed);
                fields.defragment(mover);
                times.defragment(mover);
            }
        }
    }
}

#[cfg(test)]
mod tests;
