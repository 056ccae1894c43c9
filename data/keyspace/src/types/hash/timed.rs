//! Hashes with expiring fields. A small hash is stored as *flat records*: its fields and values lie in one buffer, much
//! like a listpack. A large hash is stored as a hash table.

use super::HashField;
use super::plain::PlainHash;
use super::timed_flat::ExpiringFlatHash;
use super::timed_table::{ExpiringHashTable, ListpackLimits};
use crate::defragmenter::Defragmenter;
use crate::types::EncodingLimits;
use crate::types::flat::FlatRecords;
use blocks::shrink::with_room;

#[derive(Clone, Debug)]
pub(super) enum ExpiringHash {
    FlatRecords(ExpiringFlatHash),
    Table(Box<ExpiringHashTable>),
}

impl Default for ExpiringHash {
    fn default() -> Self {
        ExpiringHash::FlatRecords(ExpiringFlatHash::default())
    }
}

impl ExpiringHash {
    pub(super) fn of(plain: PlainHash) -> ExpiringHash {
        match plain {
            PlainHash::FlatRecords(flat) => ExpiringHash::FlatRecords(ExpiringFlatHash::of(flat)),
            PlainHash::Table(table) => ExpiringHash::Table(Box::new(ExpiringHashTable::of(*table))),
        }
    }

    /// Moves the fields into a plain hash. Requires: no field has an expiry.
    pub(super) fn take_plain(&mut self) -> PlainHash {
        match self {
            ExpiringHash::FlatRecords(flat) => PlainHash::FlatRecords(flat.take_records()),
            ExpiringHash::Table(table) => PlainHash::Table(Box::new(table.take_lasting())),
        }
    }

    pub(super) fn encoding_name(&self) -> &'static str {
        match self {
            ExpiringHash::FlatRecords(flat) if !flat.records.reports_hashtable() => "listpackex",
            _ => "hashtable",
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.len(),
            ExpiringHash::Table(table) => table.len(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                ExpiringHash::FlatRecords(flat) => flat.memory_bytes(),
                ExpiringHash::Table(table) => table.memory_bytes(),
            }
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.memory_bytes(),
            ExpiringHash::Table(table) => table.unshared_bytes(),
        }
    }

    pub(super) fn free_effort(&self) -> usize {
        match self {
            ExpiringHash::FlatRecords(_) => 1,
            ExpiringHash::Table(table) => table.free_effort(),
        }
    }

    pub(super) fn first_ms(&self) -> Option<i64> {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.first_ms(),
            ExpiringHash::Table(table) => table.first_ms(),
        }
    }

    pub(super) fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        if let ExpiringHash::Table(table) = self {
            names.for_each(|name| table.prefetch(crate::hash::hash(name)));
        }
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<HashField<'_>> {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.find(name),
            ExpiringHash::Table(table) => table.find(name),
        }
    }

    /// Returns the fields that have not expired.
    pub(super) fn live(&self, now_ms: i64) -> Box<dyn Iterator<Item = HashField<'_>> + '_> {
        match self {
            ExpiringHash::FlatRecords(flat) => {
                Box::new(flat.iter().filter(move |field| !field.is_overdue(now_ms)))
            }
            ExpiringHash::Table(table) => table.live(now_ms),
        }
    }

    /// Visits the next batch of fields. Returns the next cursor, or 0 when the scan is complete.
    pub(super) fn scan(&self, cursor: u64, visit: impl FnMut(HashField<'_>)) -> u64 {
        match self {
            ExpiringHash::FlatRecords(flat) => {
                flat.iter().for_each(visit);
                0
            }
            ExpiringHash::Table(table) => table.scan(cursor, visit),
        }
    }

    pub(super) fn overdue_len(&self, now_ms: i64) -> usize {
        match self {
            ExpiringHash::FlatRecords(flat) if flat.first_ms().is_none_or(|first_ms| first_ms >= now_ms) => 0,
            ExpiringHash::FlatRecords(flat) => flat.iter().filter(|field| field.is_overdue(now_ms)).count(),
            ExpiringHash::Table(table) => table.overdue_len(now_ms),
        }
    }

    /// Returns the names of up to `most` expired fields, beginning with the earliest expiry.
    pub(super) fn overdue(&self, now_ms: i64, most: usize) -> Vec<Box<[u8]>> {
        let is_overdue = |field: &HashField<'_>| field.is_overdue(now_ms);
        let name = |field: HashField<'_>| field.name.to_vec().into_boxed_slice();
        match self {
            ExpiringHash::FlatRecords(flat) => {
                let mut fields: Vec<_> = flat.iter().filter(is_overdue).collect();
                fields.sort_by_key(|field| field.expires_at_ms);
                fields.into_iter().take(most).map(name).collect()
            }
            ExpiringHash::Table(table) => {
                table.by_deadline(0).take_while(is_overdue).take(most).map(name).collect()
            }
        }
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl ExpiringHash {
    pub(super) fn convert_if(&mut self, needs_table: impl FnOnce(&mut FlatRecords<2>) -> bool) {
        let ExpiringHash::FlatRecords(flat) = self else { return };
        if needs_table(&mut flat.records) {
            let mut table = Box::<ExpiringHashTable>::default();
            for HashField { name, value, expires_at_ms } in flat.iter() {
                table.set(&name.to_text(), &value.to_text(), expires_at_ms);
            }
            *self = ExpiringHash::Table(table);
        }
    }

    /// Prepares to set `count` fields, switching to the `hashtable` encoding up front if `count` exceeds the listpack
    /// limit.
    pub(super) fn expect(&mut self, count: usize, limits: &EncodingLimits) {
        self.convert_if(|flat| flat.needs_table_for(count, limits.hash_max_listpack_entries));
    }

    pub(super) fn shrink(&mut self) {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.shrink(),
            ExpiringHash::Table(table) => {
                // A table adds about 20 bytes to each expiry, so it also gives way wherever a reload would make a listpack.
                if table.take_has_shrunk()
                    && (FlatRecords::<2>::can_replace_table(table.len(), table.record_bytes())
                        || table.limits.admit(with_room(table.len()), || table.live(i64::MIN)))
                {
                    *self = ExpiringHash::FlatRecords(ExpiringFlatHash::of_table(table.live(i64::MIN)));
                }
            }
        }
    }

    /// Sets a field's value and expiry. Returns `true` if the field is new.
    pub(super) fn set(
        &mut self,
        name: &[u8],
        value: &[u8],
        at_ms: Option<i64>,
        limits: &EncodingLimits,
    ) -> bool {
        let (longest, bytes) = (name.len().max(value.len()), name.len() + value.len());
        self.convert_if(|flat| !flat.prepare_for(bytes, longest, limits.hash_max_listpack_value_bytes));
        let is_new = match self {
            ExpiringHash::FlatRecords(flat) => flat.set(name, value, at_ms),
            ExpiringHash::Table(table) => table.set(name, value, at_ms),
        };
        if let ExpiringHash::FlatRecords(flat) = self
            && flat.records.needs_table(limits.hash_max_listpack_entries)
            && !ListpackLimits::of(limits).admit(flat.len(), || flat.iter())
        {
            self.convert_if(|_| true);
        }
        self.note_limits(limits);
        is_new
    }

    /// Records the limits for [`ExpiringHash::shrink`], which runs without a command.
    #[inline]
    pub(super) fn note_limits(&mut self, limits: &EncodingLimits) {
        if let ExpiringHash::Table(table) = self {
            table.limits = ListpackLimits::of(limits);
        }
    }

    /// Sets a field's expiry, and returns the previous one. Returns `None` if the field does not exist.
    pub(super) fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>) -> Option<Option<i64>> {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.set_expiry(name, at_ms),
            ExpiringHash::Table(table) => table.set_expiry(name, at_ms),
        }
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.remove(name),
            ExpiringHash::Table(table) => table.remove(name),
        }
    }

    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match self {
            ExpiringHash::FlatRecords(flat) => flat.defragment(defragmenter),
            ExpiringHash::Table(table) => defragmenter.boxed(table).defragment(defragmenter),
        }
    }
}
