//! A large hash with expiring fields.
//!
//! ```text
//!  lasting     packed table: field, value                fields without an expiry (the hash's original table)
//!  expiring    packed table: field, value, expiry
//!  deadlines   expiry and name hash of each field in `expiring`, sorted by expiry
//! ```
//!
//! Each field is stored only once, in one of the two tables. The memory overhead of an expiry is therefore independent
//! of the field's length, and unexpired fields can be counted, listed and sampled without visiting expired ones.

use super::HashField;
use crate::defragmenter::Defragmenter;
use crate::thin::SharedBytes;
use crate::types::EncodingLimits;
use crate::types::deadlines::{ExpiryIndex, ExpiryIndexEntry};
use crate::types::listpack::Element;
use crate::types::packed::PackedTable;

#[derive(Clone, Default, Debug)]
pub(super) struct ExpiringHashTable {
    lasting: PackedTable<2>,
    expiring: PackedTable<3>,
    deadlines: ExpiryIndex,
    /// The limits that were in effect at the last write of a field or an expiry.
    pub limits: ListpackLimits,
}

/// `hash-max-listpack-entries` and `hash-max-listpack-value`.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ListpackLimits {
    entries: u16,
    value_bytes: u16,
}

impl ListpackLimits {
    #[inline]
    pub(super) fn of(limits: &EncodingLimits) -> ListpackLimits {
        let [entries, value_bytes] = [limits.hash_max_listpack_entries, limits.hash_max_listpack_value_bytes]
            .map(|limit| u16::try_from(limit).unwrap_or(u16::MAX));
        ListpackLimits { entries, value_bytes }
    }

    /// Returns whether a hash with `len` such fields would be loaded as a listpack.
    pub(super) fn admit<'a, F: Iterator<Item = HashField<'a>>>(
        self,
        len: usize,
        fields: impl FnOnce() -> F,
    ) -> bool {
        let is_short = |part| !matches!(part, Element::Bytes(text) if text.len() > self.value_bytes.into());
        len <= self.entries.into() && fields().all(|field| is_short(field.name) && is_short(field.value))
    }
}

fn lasting_field([name, value]: [&[u8]; 2]) -> HashField<'_> {
    HashField { name: Element::Bytes(name), value: Element::Bytes(value), expires_at_ms: None }
}

fn expiring_field(record: [&[u8]; 3]) -> HashField<'_> {
    HashField { expires_at_ms: Some(expiry_of(record)), ..lasting_field([record[0], record[1]]) }
}

fn expiry_of([_, _, expiry]: [&[u8]; 3]) -> i64 {
    i64::from_ne_bytes(expiry.try_into().expect("8 bytes"))
}

impl ExpiringHashTable {
    pub(super) fn of(lasting: PackedTable<2>) -> ExpiringHashTable {
        ExpiringHashTable { lasting, ..ExpiringHashTable::default() }
    }

    /// Removes and returns the fields without an expiry.
    pub(super) fn take_lasting(&mut self) -> PackedTable<2> {
        self.lasting.mark_as_shrunk();
        std::mem::take(&mut self.lasting)
    }

    pub(super) fn len(&self) -> usize {
        self.lasting.len() + self.expiring.len()
    }

    pub(super) fn record_bytes(&self) -> usize {
        self.lasting.record_bytes() + self.expiring.record_bytes()
    }

    /// See [`PackedTable::take_has_shrunk`].
    pub(super) fn take_has_shrunk(&mut self) -> bool {
        (self.lasting.take_has_shrunk() || self.expiring.take_has_shrunk()) && !self.lasting.is_pinned
    }

    /// Keeps the fields in tables, however few they are. The flag is in `lasting`, which outlives the last expiry.
    pub(super) fn pin(&mut self) {
        self.lasting.is_pinned = true;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let tables = self.lasting.memory_bytes() + self.expiring.memory_bytes();
        size_of::<Self>() + tables + self.deadlines.memory_bytes()
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        self.lasting.unshared_bytes() + self.expiring.unshared_bytes() + self.deadlines.unshared_bytes()
    }

    pub(super) fn free_effort(&self) -> usize {
        self.lasting.block_count() + self.expiring.block_count() + self.deadlines.free_effort()
    }

    pub(super) fn first_ms(&self) -> Option<i64> {
        self.deadlines.first().map(ExpiryIndexEntry::at_ms)
    }

    pub(super) fn prefetch(&self, hash: u64) {
        self.lasting.prefetch([hash].into_iter());
        self.expiring.prefetch([hash].into_iter());
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<HashField<'_>> {
        self.expiring.find(name).map(expiring_field).or_else(|| self.lasting.find(name).map(lasting_field))
    }

    /// Returns the value of a field without copying it.
    pub(super) fn share(&self, name: &[u8]) -> Option<SharedBytes> {
        self.expiring.share(name, 1).or_else(|| self.lasting.share(name, 1))
    }

    /// Visits the next batch of fields, for HSCAN. Returns the next cursor, or 0 when the scan is complete.
    ///
    /// A field moves between the two tables when it gains or loses its expiry. Each call scans the same range of name
    /// hashes in both tables, so such a field is still visited exactly once.
    pub(super) fn scan(&self, cursor: u64, mut visit: impl FnMut(HashField<'_>)) -> u64 {
        let span = self.lasting.span(cursor).min(self.expiring.span(cursor));
        self.lasting.scan_span(span, |record| visit(lasting_field(record)));
        self.expiring.scan_span(span, |record| visit(expiring_field(record)));
        span.next_cursor()
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl ExpiringHashTable {
    /// Sets a field's value and expiry. Returns `true` if the field is new.
    pub(super) fn set(&mut self, name: &[u8], value: &[u8], at_ms: Option<i64>) -> bool {
        let old_ms = self.expiring.find(name).map(expiry_of);
        self.deadlines.change(name, old_ms, at_ms);
        match at_ms {
            Some(at_ms) => {
                self.expiring.insert([name, value, &at_ms.to_ne_bytes()]) && !self.lasting.remove(name)
            }
            None => self.lasting.insert([name, value]) && !(old_ms.is_some() && self.expiring.remove(name)),
        }
    }

    /// Sets a field's expiry, and returns the previous one. Returns `None` if the field does not exist.
    pub(super) fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>) -> Option<Option<i64>> {
        let old = self.expiring.find(name);
        let old_ms = old.map(expiry_of);
        match (old, at_ms) {
            (Some(_), Some(at_ms)) => self.expiring.overwrite_end(name, &at_ms.to_ne_bytes()),
            (Some([_, value, _]), None) => {
                self.lasting.insert([name, value]);
                self.expiring.remove(name);
            }
            (None, Some(at_ms)) => {
                let [_, value] = self.lasting.find(name)?;
                self.expiring.insert([name, value, &at_ms.to_ne_bytes()]);
                self.lasting.remove(name);
            }
            (None, None) => return self.lasting.find(name).map(|_| None),
        }
        self.deadlines.change(name, old_ms, at_ms);
        Some(old_ms)
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let Some(old_ms) = self.expiring.find(name).map(expiry_of) else { return self.lasting.remove(name) };
        self.deadlines.change(name, Some(old_ms), None);
        self.expiring.remove(name)
    }

    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.lasting.defragment(defragmenter);
        self.expiring.defragment(defragmenter);
        self.deadlines.defragment(defragmenter);
    }
}

// ---- By deadline -----------------------------------------------------------------------------------------

impl ExpiringHashTable {
    pub(super) fn overdue_len(&self, now_ms: i64) -> usize {
        self.deadlines.count_before(now_ms)
    }

    fn fields_with(&self, deadline: ExpiryIndexEntry) -> impl Iterator<Item = HashField<'_>> {
        let bucket = self.expiring.bucket_records(deadline.bucket_hash());
        bucket.filter(move |&record| deadline.is_of(expiry_of(record), record[0])).map(expiring_field)
    }

    /// Iterates over the expiring fields in expiry order, starting at rank `skipped`.
    pub(super) fn by_deadline(&self, skipped: usize) -> impl Iterator<Item = HashField<'_>> {
        self.deadlines.distinct_from(skipped).flat_map(|deadline| self.fields_with(deadline))
    }

    /// Returns the fields that have not expired.
    pub(super) fn live(&self, now_ms: i64) -> Box<dyn Iterator<Item = HashField<'_>> + '_> {
        /// The approximate cost of looking up a field by deadline, relative to reading one field in a sequential scan.
        const LOOKUP_COST: usize = 8;
        let lasting = self.lasting.iter().map(lasting_field);
        let overdue = self.overdue_len(now_ms);
        if (self.expiring.len() - overdue) * LOOKUP_COST < self.expiring.len() {
            return Box::new(lasting.chain(self.by_deadline(overdue)));
        }
        let expiring = self.expiring.iter().map(expiring_field);
        Box::new(lasting.chain(expiring.filter(move |field| !field.is_overdue(now_ms))))
    }

    /// Returns a random unexpired field. `overdue` is the number of expired fields.
    pub(super) fn random(&self, overdue: usize, rng: &mut fastrand::Rng) -> Option<HashField<'_>> {
        let Some(rank) = rng.choice(0..self.len() - overdue)?.checked_sub(self.lasting.len()) else {
            return self.lasting.random(rng).map(lasting_field);
        };
        let (deadline, equal_before) = self.deadlines.at_rank(overdue + rank)?;
        self.fields_with(deadline).nth(equal_before)
    }
}
