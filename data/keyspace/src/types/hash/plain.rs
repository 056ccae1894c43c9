//! Hashes without expiring fields.

use super::{FieldValuePair, HashEncodingView, PairIter, PairIterRepr};
use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::flat::FlatRecords;
use crate::types::listpack::{Element, Listpack};
use crate::types::packed::{Builder, PackedTable};
use crate::types::pairs::check_unique;
use crate::types::random::{SelectionSampler, at_indices, distinct_indices};
use crate::types::{CorruptEncoding, EncodingLimits};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(super) enum PlainHash {
    FlatRecords(FlatRecords<2>),
    Table(Box<PackedTable<2>>),
}

impl Default for PlainHash {
    fn default() -> Self {
        PlainHash::FlatRecords(FlatRecords::default())
    }
}

impl PlainHash {
    pub(super) fn new() -> Self {
        Self::default()
    }

    pub(super) fn encoding(&self) -> HashEncodingView<'_> {
        match self {
            PlainHash::FlatRecords(flat) if !flat.reports_hashtable() => HashEncodingView::Listpack(flat),
            _ => HashEncodingView::Table,
        }
    }

    pub(super) fn encoding_name(&self) -> &'static str {
        match self {
            PlainHash::FlatRecords(flat) if !flat.reports_hashtable() => "listpack",
            _ => "hashtable",
        }
    }

    /// Returns the number of fields.
    pub(super) fn len(&self) -> usize {
        match self {
            PlainHash::FlatRecords(flat) => flat.len(),
            PlainHash::Table(table) => table.len(),
        }
    }

    /// Returns the memory usage in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            PlainHash::FlatRecords(flat) => flat.capacity(),
            PlainHash::Table(table) => table.memory_bytes(),
        }
    }

    /// Returns the memory usage in bytes, excluding allocations shared with a clone of the hash.
    pub(crate) fn unshared_bytes(&self) -> usize {
        match self {
            PlainHash::FlatRecords(flat) => flat.capacity(),
            PlainHash::Table(table) => table.unshared_bytes(),
        }
    }

    /// Returns the number of allocations.
    pub(super) fn free_effort(&self) -> usize {
        match self {
            PlainHash::FlatRecords(_) => 1,
            PlainHash::Table(table) => table.block_count(),
        }
    }
}

// ---- Loading ---------------------------------------------------------------------------------------------

impl PlainHash {
    pub(super) fn pack(&self) -> Option<&PackedBytes> {
        match self {
            PlainHash::FlatRecords(flat) => Some(flat.pack_bytes()),
            PlainHash::Table(_) => None,
        }
    }

    pub(super) fn from_pack(bytes: PackedBytes) -> Self {
        PlainHash::FlatRecords(FlatRecords::from_valid(bytes))
    }

    /// Creates an empty hash with a suitable encoding for loading `len` fields from an RDB file.
    pub(super) fn for_loading(len: usize, limits: &EncodingLimits) -> Self {
        let mut hash = PlainHash::new();
        hash.expect(len, limits);
        hash
    }

    /// Creates a hash from an untrusted listpack. A duplicate field, an odd number of elements, or an empty
    /// listpack is an error.
    pub(super) fn from_listpack(pack: Listpack, limits: &EncodingLimits) -> Result<Self, CorruptEncoding> {
        check_unique(&pack, 2)?;
        let mut hash = PlainHash::FlatRecords(FlatRecords::from_listpack(&pack));
        hash.convert_if(|flat| flat.needs_table(limits.hash_max_listpack_entries));
        Ok(hash)
    }
}

// ---- Conversions -----------------------------------------------------------------------------------------

impl PlainHash {
    pub(super) fn convert_if(&mut self, needs_table: impl FnOnce(&mut FlatRecords<2>) -> bool) {
        let PlainHash::FlatRecords(flat) = self else { return };
        if needs_table(flat) {
            let mut table = Builder::default();
            for [name, value] in flat.iter() {
                let mut name_text = itoa::Buffer::new();
                let mut value_text = itoa::Buffer::new();
                table.push([name.text(&mut name_text), value.text(&mut value_text)]);
            }
            *self = PlainHash::Table(Box::new(table.build()));
        }
    }

    /// Prepares to set `count` fields, converting to a table up front if `count` exceeds the listpack limit.
    fn expect(&mut self, count: usize, limits: &EncodingLimits) {
        self.convert_if(|flat| flat.needs_table_for(count, limits.hash_max_listpack_entries));
    }

    #[inline]
    pub(super) fn shrink(&mut self) {
        match self {
            PlainHash::FlatRecords(flat) => flat.shrink(),
            PlainHash::Table(table) => {
                if table.take_has_shrunk()
                    && FlatRecords::<2>::can_replace_table(table.len(), table.record_bytes())
                {
                    *self = PlainHash::FlatRecords(FlatRecords::of_table(table.iter()));
                }
            }
        }
    }
}

// ---- Operations ------------------------------------------------------------------------------------------

impl PlainHash {
    /// Sets several fields. Returns how many were new.
    pub(super) fn set_all<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        fields: &[(F, V)],
        limits: &EncodingLimits,
    ) -> usize {
        self.expect(fields.len(), limits);
        let mut bytes = 0usize;
        let mut longest = 0;
        for (name, value) in fields {
            bytes = bytes.saturating_add(name.as_ref().len()).saturating_add(value.as_ref().len());
            longest = longest.max(name.as_ref().len()).max(value.as_ref().len());
        }
        self.convert_if(|flat| !flat.prepare_for(bytes, longest, limits.hash_max_listpack_value_bytes));
        // A long element may have lowered the limit.
        self.expect(fields.len(), limits);
        let records = fields.iter().map(|(name, value)| [name.as_ref(), value.as_ref()]);
        let added = match self {
            PlainHash::FlatRecords(flat) => flat.insert_all(records),
            PlainHash::Table(table) => return table.insert_all(records),
        };
        self.convert_if(|flat| flat.needs_table(limits.hash_max_listpack_entries));
        added
    }

    /// Sets a field. Returns `true` if it is new.
    pub(super) fn set(&mut self, name: &[u8], value: &[u8], limits: &EncodingLimits) -> bool {
        let (longest, bytes) = (name.len().max(value.len()), name.len() + value.len());
        self.convert_if(|flat| !flat.prepare_for(bytes, longest, limits.hash_max_listpack_value_bytes));
        let is_new = match self {
            PlainHash::FlatRecords(flat) => flat.insert([name, value]),
            PlainHash::Table(table) => return table.insert([name, value]),
        };
        self.convert_if(|flat| flat.needs_table(limits.hash_max_listpack_entries));
        is_new
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        match self {
            PlainHash::FlatRecords(flat) => flat.find(name).map(|[_, value]| value),
            PlainHash::Table(table) => table.find(name).map(|[_, value]| Element::Bytes(value)),
        }
    }

    pub(super) fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        if let PlainHash::Table(table) = self {
            table.prefetch(names.map(crate::hash::hash));
        }
    }

    /// Removes a field. Returns `false` if it does not exist.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        match self {
            PlainHash::FlatRecords(flat) => flat.remove(name),
            PlainHash::Table(table) => table.remove(name),
        }
    }

    pub(super) fn iter(&self) -> PairIter<'_> {
        PairIter(match self {
            PlainHash::FlatRecords(flat) => PairIterRepr::FlatRecords(flat.iter()),
            PlainHash::Table(table) => PairIterRepr::Table(table.iter()),
        })
    }

    /// Visits the next batch of fields, for HSCAN. Returns the next cursor, or 0 when the scan is complete.
    pub(super) fn scan(&self, cursor: u64, mut visit: impl FnMut(Element<'_>, Element<'_>)) -> u64 {
        match self {
            PlainHash::FlatRecords(flat) => {
                flat.iter().for_each(|[name, value]| visit(name, value));
                0
            }
            PlainHash::Table(table) => {
                table.scan(cursor, |[name, value]| visit(Element::Bytes(name), Element::Bytes(value)))
            }
        }
    }
}

// ---- Random fields ---------------------------------------------------------------------------------------

impl PlainHash {
    pub(super) fn random(&self, rng: &mut fastrand::Rng) -> Option<FieldValuePair<'_>> {
        match self {
            PlainHash::FlatRecords(flat) => flat.random(rng).map(FieldValuePair::from),
            PlainHash::Table(table) => table.random(rng).map(pair),
        }
    }

    /// Returns `count` random fields, which can include duplicates.
    pub(super) fn random_with_repeats(
        &self,
        count: usize,
        rng: &mut fastrand::Rng,
    ) -> Vec<FieldValuePair<'_>> {
        match self {
            PlainHash::FlatRecords(flat) => {
                let pairs: Vec<_> = flat.iter().map(FieldValuePair::from).collect();
                (0..count).filter_map(|_| rng.choice(&pairs).copied()).collect()
            }
            PlainHash::Table(_) => (0..count).filter_map(|_| self.random(rng)).collect(),
        }
    }

    /// Returns up to `count` distinct random fields.
    pub(super) fn random_distinct(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<FieldValuePair<'_>> {
        let table = match self {
            PlainHash::FlatRecords(flat) => {
                let chosen = distinct_indices(flat.len(), count, rng);
                return at_indices(flat.iter(), chosen).map(FieldValuePair::from).collect();
            }
            PlainHash::Table(table) => table,
        };
        if count >= table.len() / 4 {
            let mut selection = SelectionSampler::new(table.len(), count);
            return table.iter().filter(|_| selection.takes_next(rng)).map(pair).collect();
        }
        let mut drawn = BTreeMap::new();
        while drawn.len() < count {
            let Some(field) = table.random(rng) else { break };
            drawn.insert(field[0], field);
        }
        drawn.into_values().map(pair).collect()
    }
}

fn pair<'a>([name, value]: [&'a [u8]; 2]) -> FieldValuePair<'a> {
    (Element::Bytes(name), Element::Bytes(value))
}

impl PlainHash {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match self {
            PlainHash::FlatRecords(flat) => flat.defragment(defragmenter),
            PlainHash::Table(table) => defragmenter.boxed(table).defragment(defragmenter),
        }
    }
}
