//! `SlotData`: the keys of one slot in one database. Outside cluster mode, all slots of a
//! [partition](crate::PartitionLayout) share one `SlotData`.
//!
//! ```text
//!  a cell, one cache line
//!  ┌───────┬───────┬─────────┬───────┬────────┐
//!  │ mutex │ table │ expires │ epoch │ extras │
//!  │ 8     │ 40    │ 4       │ 4     │ 8      │
//!  └───────┴───────┴─────────┴───────┴────────┘
//! ```
//!
//! An empty slot needs no other memory. Each operation hashes its key once.

mod blessed;
mod edits;
mod expiring;
mod sharing;
mod timed;

pub use edits::{CollectionMut, EntryMut};
pub use timed::ExpiringFieldsMut;

use std::collections::BTreeSet;
use std::mem;
use std::ops::{Bound, Range};

use protocol::{DataType, TypeSet};

use crate::db::snapshot::{EVERYTHING, IncrementalSave, KeyChangeKind, SaveStepLimit};
use crate::defragmenter::{DefragResumePoint, Defragmenter, is_name_sparse};
use crate::entry::{Entry, NewValue};
use crate::hash::hash;
use crate::object::{Object, SharedObject};
use crate::prefetch::PrefetchAddress;
use crate::side::KeyClientTables;
use crate::table::{END, Table, TableItem};
use crate::types::deadlines::ExpiryIndex;
use crate::types::stream::StreamValue;

/// The data of one slot. It is protected by the slot's lock.
#[derive(Default)]
pub struct SlotData {
    table: Table<Entry>,
    /// The number of keys with an expiry.
    expires: u32,
    /// The ID of the last snapshot that saved this slot, or began saving it.
    pub(crate) epoch: u32,
    extras: Option<Box<OptionalSlotState>>,
}

/// What became of a key's previous value when it was overwritten.
pub enum OldValue {
    Nothing,
    /// The value was small, and has already been freed.
    Small,
    /// The value may be slow to free, so it is returned to the caller.
    Object(SharedObject),
}

/// State that most slots do not need, allocated on demand.
#[derive(Default)]
struct OptionalSlotState {
    side: Option<Box<KeyClientTables>>,
    incremental_save: Option<Box<IncrementalSave>>,
    /// The progress of a snapshot of this slot alone, for slot migration. It is independent of `incremental_save`,
    /// which belongs to a snapshot of the whole keyspace.
    single_slot_save: Option<Box<IncrementalSave>>,
    /// An index of the table regions that contain expiring keys. Used only if such keys are rare.
    expiring: Option<Box<expiring::ExpiryBitmap>>,
    /// For each hash or set with expiring fields, the earliest expiry.
    timed: ExpiryIndex,
    /// The number of sets in `timed`.
    timed_sets: u32,
    /// The keys of [extended streams](StreamValue::is_extended). May include stale keys, which are removed lazily.
    streams: BTreeSet<Box<[u8]>>,
    /// The optional types that may occur in this slot. [`SlotData::first_beyond`] removes stale entries.
    types: TypeSet,
    /// Whether the slot may have a Count-Min sketch with a [cell size](crate::types::count_min::CellSize) other than
    /// the default. [`SlotData::first_sized_sketch`] resets a stale value.
    has_sized_sketch: bool,
    blessed: blessed::BlessedKeys,
}

impl OptionalSlotState {
    fn is_empty(&self) -> bool {
        self.side.is_none()
            && self.incremental_save.is_none()
            && self.single_slot_save.is_none()
            && self.expiring.is_none()
            && self.timed.is_empty()
            && self.streams.is_empty()
            && self.types.is_empty()
            && self.blessed.is_empty()
    }
}

const _: () = assert!(size_of::<parking_lot::Mutex<SlotData>>() == 64);

impl SlotData {
    #[inline]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns the number of keys with an expiry.
    #[inline]
    pub fn expires(&self) -> usize {
        self.expires as usize
    }

    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.table.find(hash(key), key)
    }

    /// Like [`SlotData::get`], but first updates the key's LRU/LFU access bits with `touch`. This does not count as a
    /// change, so a running snapshot need not save the key first.
    #[inline]
    pub fn get_and_touch(&mut self, key: &[u8], touch: impl FnOnce(u32) -> u32) -> Option<&Entry> {
        let entry = self.table.find_mut(hash(key), key)?;
        entry.set_access(touch(entry.access()));
        Some(entry)
    }

    /// Returns the address of the bucket for `hash`, for prefetching.
    #[inline]
    pub(crate) fn bucket_address(&self, hash: u64) -> Option<PrefetchAddress> {
        self.table.bucket_address(hash)
    }

    /// Returns the address that a lookup of `hash` reads after the bucket, for prefetching.
    #[inline]
    pub(crate) fn address_after_bucket(&self, hash: u64) -> Option<PrefetchAddress> {
        self.table.address_after_bucket(hash, Entry::address)
    }

    /// Returns the keys that have this hash.
    pub(crate) fn with_hash(&self, hash: u64) -> impl Iterator<Item = &Entry> {
        self.table.with_hash(hash)
    }

    /// Visits the keys of the bucket at `cursor`, and returns the next cursor, or 0 at the end. See [`Table::scan`] for
    /// the guarantees.
    #[inline]
    pub fn scan<'a>(&'a self, cursor: u64, visit: impl FnMut(&'a Entry)) -> u64 {
        self.table.scan(cursor, visit)
    }

    /// Prefetches roughly `count` keys from the scan position `cursor`, unless the slot is too small to benefit.
    #[inline]
    pub(crate) fn prefetch_scan(&self, cursor: u64, count: usize) {
        const FEW_KEYS: usize = 16;
        if self.len() > FEW_KEYS {
            self.table.prefetch_scan(cursor, count, Entry::prefetch);
        }
    }

    /// Like [`SlotData::scan`], but visits several buckets per call. Returns `None` at the end.
    pub fn scan_some(
        &self,
        cursor: u64,
        visit: impl FnOnce(&mut dyn Iterator<Item = &Entry>),
    ) -> Option<u64> {
        let mut found = Vec::with_capacity(self.len().min(128));
        let cursor = self.table.scan_group(cursor, &mut found);
        // In a loop of their own, the prefetches can overlap their TLB misses.
        found.iter().for_each(|entry| entry.prefetch_with_value());
        visit(&mut found.into_iter());
        (cursor < END).then_some(cursor)
    }

    #[inline]
    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<&Entry> {
        self.table.random(rng)
    }

    /// Visits a sample of keys for eviction. `ranks` is a range of key indices in table order. It is mapped
    /// proportionally onto the buckets, so the number of keys visited is approximate.
    pub(crate) fn sample(
        &mut self,
        only_expiring: bool,
        ranks: &Range<usize>,
        mut visit: impl FnMut(&Entry),
    ) {
        let keys = self.population(only_expiring);
        let mut visit = |entry: &Entry| {
            if !entry.is_blessed() {
                visit(entry);
            }
        };
        if only_expiring && self.are_expiries_rare() {
            self.scan_expiring_in(self.positions_of_expiring(ranks), usize::MAX, visit);
            return;
        }
        let is_wanted = |entry: &Entry| !only_expiring || entry.has_expiry();
        self.table.visit_parts(ranks, keys, |entry| {
            if is_wanted(entry) {
                entry.prefetch_with_value();
            }
        });
        self.table.visit_parts(ranks, keys, |entry| {
            if is_wanted(entry) {
                visit(entry);
            }
        });
    }

    /// Returns the address that [`SlotData::sample`] usually reads first, for prefetching. If the sample is scattered,
    /// prefetches it instead.
    pub(crate) fn sample_address(
        &self,
        only_expiring: bool,
        ranks: &Range<usize>,
    ) -> Option<PrefetchAddress> {
        if only_expiring && self.are_expiries_rare() {
            self.prefetch_expiring(self.positions_of_expiring(ranks));
            return None;
        }
        self.table.address_of_parts(ranks, self.population(only_expiring))
    }

    /// Returns the number of keys that can be evicted, but at least 1.
    fn population(&self, only_expiring: bool) -> usize {
        let keys = if only_expiring { self.expires() } else { self.len() };
        (keys - self.blessed(only_expiring)).max(1)
    }

    /// Returns all keys.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.table.iter_prefetched()
    }

    /// Visits all keys. For many small slots, this is faster than [`SlotData::iter`].
    pub fn for_each(&self, visit: impl FnMut(&Entry)) {
        self.table.for_each(visit);
    }

    /// Returns all keys, starting at a bucket that varies with the key count. A caller that repeatedly removes the
    /// first few keys therefore does not have to skip a growing run of empty buckets.
    pub fn iter_for_removal(&self) -> impl Iterator<Item = &Entry> {
        self.table.buckets_from(hash(&self.len().to_le_bytes())).flatten()
    }

    /// Returns the slot's memory usage in bytes. Visits all keys, so this is slow.
    pub fn memory_bytes(&self) -> usize {
        self.table.memory_bytes() + self.table.iter().map(Entry::memory_bytes).sum::<usize>()
    }

    /// Removes and returns all keys. The [`KeyClientTables`] (watching, tracking and blocked clients) are kept.
    fn take_table(&mut self) -> Table<Entry> {
        self.finish_incremental_save();
        self.expires = 0;
        if let Some(extras) = &mut self.extras {
            extras.expiring = None;
            extras.timed = ExpiryIndex::default();
            extras.timed_sets = 0;
            extras.streams.clear();
            extras.types = TypeSet::NONE;
            extras.blessed = blessed::BlessedKeys::default();
            self.trim();
        }
        mem::take(&mut self.table)
    }

    /// Like [`SlotData::take_table`], but if a snapshot has yet to save some of the keys, hands the table to that snapshot
    /// and returns `None`.
    pub(super) fn flush(&mut self) -> Option<Table<Entry>> {
        match self.take_incremental_save() {
            Some(save) => save.hand_over(self.take_table()),
            None => Some(self.take_table()),
        }
    }

    /// Swaps the keys of two slots. Side tables are not swapped.
    pub(super) fn swap_entries(&mut self, other: &mut SlotData) {
        self.finish_incremental_save();
        other.finish_incremental_save();
        mem::swap(&mut self.table, &mut other.table);
        mem::swap(&mut self.expires, &mut other.expires);
        if self.extras.is_some() || other.extras.is_some() {
            let one = self.extras.get_or_insert_default();
            let two = other.extras.get_or_insert_default();
            mem::swap(&mut one.expiring, &mut two.expiring);
            mem::swap(&mut one.timed, &mut two.timed);
            mem::swap(&mut one.timed_sets, &mut two.timed_sets);
            mem::swap(&mut one.streams, &mut two.streams);
            mem::swap(&mut one.types, &mut two.types);
            mem::swap(&mut one.has_sized_sketch, &mut two.has_sized_sketch);
            mem::swap(&mut one.blessed, &mut two.blessed);
            self.trim();
            other.trim();
        }
    }

    #[inline]
    pub fn side(&self) -> Option<&KeyClientTables> {
        self.extras.as_ref()?.side.as_deref()
    }

    pub(super) fn side_place(&mut self) -> &mut Option<Box<KeyClientTables>> {
        &mut self.extras.get_or_insert_default().side
    }

    /// Frees the side tables and `extras` if they are empty.
    pub fn trim(&mut self) {
        let Some(extras) = &mut self.extras else { return };
        extras.side.take_if(|side| side.is_empty());
        if extras.is_empty() {
            self.extras = None;
        }
    }

    /// Returns whether the slot has any keys with expiring fields, extended streams or blessed keys.
    #[inline]
    pub(crate) fn has_indexed_keys(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| {
            !extras.timed.is_empty() || !extras.streams.is_empty() || !extras.blessed.is_empty()
        })
    }
}

/// The index of [extended streams](StreamValue::is_extended), which are streams with state that Redis 7 and Valkey do
/// not support. The index is cleaned up lazily: a key that no longer holds such a stream remains until
/// [`SlotData::next_extended_stream`] removes it.
impl SlotData {
    #[inline]
    pub fn has_extended_streams(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| !extras.streams.is_empty())
    }

    /// Returns the first key in the index of extended streams.
    pub(crate) fn first_extended_stream(&self) -> Option<&[u8]> {
        self.extras.as_ref()?.streams.first().map(|key| &**key)
    }

    /// Adds `key` to the index. Must be called when its stream becomes extended.
    pub fn note_extended_stream(&mut self, key: &[u8]) {
        let streams = &mut self.extras.get_or_insert_default().streams;
        if !streams.contains(key) {
            streams.insert(key.into());
        }
    }

    /// Returns the first indexed key greater than `after`, with its stream. If the key no longer holds an extended
    /// stream, it is removed from the index and returned without a stream.
    pub fn next_extended_stream(
        &mut self,
        after: Option<&[u8]>,
    ) -> Option<(Box<[u8]>, Option<&StreamValue>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let key = self.extras.as_ref()?.streams.range::<[u8], _>((from, Bound::Unbounded)).next()?.clone();
        if self.get(&key).and_then(extended_stream).is_none() {
            self.extras.as_mut()?.streams.remove(&key);
            self.trim();
        }
        let stream = self.get(&key).and_then(extended_stream);
        Some((key, stream))
    }
}

fn extended_stream(entry: &Entry) -> Option<&StreamValue> {
    match &**entry.object_arc()? {
        Object::Stream(stream) if stream.is_extended() => Some(stream),
        _ => None,
    }
}

/// Lookup of keys that hold an [optional type](crate::Type::optional).
impl SlotData {
    /// Returns the optional types that the slot may contain.
    #[inline]
    pub fn optional_types(&self) -> TypeSet {
        self.extras.as_ref().map_or(TypeSet::NONE, |extras| extras.types)
    }

    /// Returns a key that a server with only the optional types `known` could not load, and its type. Scans the table only
    /// if such a key was added since the last unsuccessful search.
    pub fn first_beyond(&mut self, known: TypeSet) -> Option<(Box<[u8]>, DataType)> {
        let extras = self.extras.as_mut().filter(|extras| !extras.types.without(known).is_empty())?;
        let found = self.table.iter().find_map(|entry| {
            let of = entry.type_of().optional().filter(|of| !known.contains(*of))?;
            Some((entry.key().into(), of))
        });
        if found.is_none() {
            extras.types = extras.types.and(known);
            self.trim();
        }
        found
    }

    /// Returns a Count-Min sketch whose cells do not have the default size. Scans the table only if such a key was added
    /// since the last unsuccessful search.
    pub(crate) fn first_sized_sketch(&mut self) -> Option<Box<[u8]>> {
        let extras = self.extras.as_mut().filter(|extras| extras.has_sized_sketch)?;
        let found = self.table.iter().find(|entry| is_sized_sketch(entry));
        extras.has_sized_sketch = found.is_some();
        found.map(|entry| entry.key().into())
    }
}

fn is_sized_sketch(entry: &Entry) -> bool {
    matches!(entry.object_arc().map(|object| &**object), Some(Object::CountMin(sketch)) if sketch.is_sized())
}

/// Must be called when `entry` has received a value of an optional type.
fn note_sketch(extras: &mut Option<Box<OptionalSlotState>>, entry: &Entry) {
    if is_sized_sketch(entry) {
        extras.get_or_insert_default().has_sized_sketch = true;
    }
}

#[inline]
fn optional_type_of(value: &NewValue<'_>) -> Option<DataType> {
    match value {
        NewValue::Object(object) => object.type_of().optional(),
        NewValue::Shared(object) => object.type_of().optional(),
        _ => None,
    }
}

#[inline]
fn note_type(extras: &mut Option<Box<OptionalSlotState>>, optional: Option<DataType>) {
    if let Some(of) = optional {
        extras.get_or_insert_default().types.insert(of);
    }
}

/// Support for snapshots that save a slot in several steps ([`IncrementalSave`]).
impl SlotData {
    /// The bytes that a slot allocates for an [`IncrementalSave`].
    pub(crate) const INCREMENTAL_SAVE_BYTES: usize = crate::types::allocated(size_of::<OptionalSlotState>())
        + crate::types::allocated(size_of::<IncrementalSave>());

    pub(crate) fn start_incremental_save(&mut self, save: IncrementalSave) {
        self.extras.get_or_insert_default().incremental_save = Some(Box::new(save));
    }

    pub(crate) fn take_incremental_save(&mut self) -> Option<IncrementalSave> {
        let save = self.extras.as_mut()?.incremental_save.take()?;
        self.trim();
        Some(*save)
    }

    /// Saves the next batch of keys for the running snapshot. Returns true if none are left to save.
    pub(crate) fn step_incremental_save(&mut self, portion: SaveStepLimit) -> bool {
        let Some(save) = self.extras.as_mut().and_then(|extras| extras.incremental_save.as_mut()) else {
            return true;
        };
        let is_done = save.step(&self.table, portion);
        if is_done {
            self.take_incremental_save();
        }
        is_done
    }

    pub(crate) fn start_single_slot_save(&mut self, save: IncrementalSave) {
        self.extras.get_or_insert_default().single_slot_save = Some(Box::new(save));
    }

    /// Saves the next batch of keys for the snapshot of this slot alone. Returns true if none are left to save.
    pub(crate) fn step_single_slot_save(&mut self, portion: SaveStepLimit) -> bool {
        let Some(extras) = &mut self.extras else { return true };
        extras.single_slot_save.take_if(|save| save.step(&self.table, portion));
        let is_done = extras.single_slot_save.is_none();
        self.trim();
        is_done
    }

    #[inline]
    fn finish_incremental_save(&mut self) {
        if self.extras.is_some() {
            self.step_incremental_save(EVERYTHING);
            self.step_single_slot_save(EVERYTHING);
        }
    }

    /// Lets running snapshots preserve the current state of `key`. Must be called before any key is changed, inserted
    /// or deleted.
    #[inline]
    fn before_change(&mut self, hash: u64, key: &[u8], change: KeyChangeKind) {
        if self
            .extras
            .as_ref()
            .is_some_and(|extras| extras.incremental_save.is_some() || extras.single_slot_save.is_some())
        {
            self.save_before_change(hash, key, change);
        }
    }

    #[cold]
    fn save_before_change(&mut self, hash: u64, key: &[u8], change: KeyChangeKind) {
        let Some(extras) = &mut self.extras else { return };
        for save in [&mut extras.incremental_save, &mut extras.single_slot_save] {
            save.take_if(|save| save.before_change(&self.table, hash, key, change));
        }
        self.trim();
    }
}

/// Defragmentation support. Moving a key in memory does not change its contents, so a running snapshot need not save it
/// first.
impl SlotData {
    /// Defragments the last few of the buckets `0..left`, and calls `visit` for their entries. Returns the number of
    /// buckets still to visit.
    pub(crate) fn defragment_table(
        &mut self,
        left: usize,
        defragmenter: &mut Defragmenter,
        visit: impl FnMut(&mut Entry, &mut Defragmenter),
    ) -> usize {
        self.table.defragment(left, defragmenter, visit)
    }

    pub(crate) fn entry_to_move(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.table.find_mut(hash(key), key)
    }

    /// Defragments the slot's auxiliary indexes. Returns where to resume if the budget ran out.
    pub(crate) fn defragment_extras(
        &mut self,
        from: DefragResumePoint,
        defragmenter: &mut Defragmenter,
    ) -> Option<DefragResumePoint> {
        let OptionalSlotState { side, timed, streams, blessed, .. } =
            defragmenter.boxed(self.extras.as_mut()?);
        if let Some(side) = side {
            defragmenter.boxed(side);
        }
        let stopped_at = defragmenter.value(from, |defragmenter| timed.defragment(defragmenter));
        if stopped_at.is_none() {
            blessed.defragment(defragmenter);
            let len = streams.len();
            defragmenter
                .tree(streams, len, |keys, is_sparse| keys.iter().any(|key| is_name_sparse(key, is_sparse)));
        }
        stopped_at
    }
}
