//! Databases and slot locking.
//!
//! ```text
//!  Keyspace ─▶ Db 0 ─▶ a cell for each partition (mutex + SlotData, one cache line)
//!              Db 1 …  counts of keys, of expiring keys, of hashes with expiring fields
//! ```
//!
//! **Invariant:** a slot's data is protected only by the slot's lock. Multiple slots are locked in ascending order of
//! database, then slot. All slots in a [partition](PartitionLayout) share one lock and one hash table.
//!
//! *Exclusive access* means that no other thread is executing commands. An *extended stream* is a stream with state
//! that Redis 7 and Valkey do not support, such as the IDMP records that XADD uses to detect duplicates.

mod cells;
mod numbered;
mod observed;
pub mod slot;
pub mod snapshot;

pub use numbered::Databases;

use std::ops::{Deref, DerefMut, RangeInclusive};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use protocol::{DataType, Slot, TypeSet};
use series::{KeyName, LabelFilter};

use crate::compressor::StringCompressor;
use crate::db::cells::PartitionCells;
use crate::db::observed::ObservedPartitions;
use crate::db::slot::SlotData;
use crate::db::snapshot::SnapshotState;
use crate::entry::Entry;
use crate::entry::size_class::SizeClass;
use crate::key_counts::{EarliestFieldExpiries, HiddenSlots, KeyCounts, VisibleKeyCounts};
use crate::key_sizes::KeySizes;
use crate::label_index::LabelIndex;
use crate::linear::reversed;
use crate::object::Object;
use crate::partitions::PartitionLayout;
use crate::prefetch::{PrefetchAddress, prefetch};
use crate::table::{POSITION_BITS, Table, TableItem};
use crate::types::listpack::Element;
use crate::types::string::StringValue;
use lock_order::{HeldLock, LockLevel};

/// All databases of a node.
pub struct Keyspace {
    dbs: Databases,
    partitions: PartitionLayout,
    pub(crate) snapshots: Arc<SnapshotState>,
    hidden: Arc<HiddenSlots>,
    compression: Arc<StringCompressor>,
}

/// One numbered database.
pub struct Db {
    index: AtomicUsize,
    /// The value of `index` when the last snapshot began.
    saved_index: AtomicUsize,
    partitions: PartitionLayout,
    cells: PartitionCells,
    observed: ObservedPartitions,
    db_counts: OnceLock<Box<DbKeyCounts>>,
    hidden: Arc<HiddenSlots>,
    snapshots: Arc<SnapshotState>,
    compression: Arc<StringCompressor>,
}

struct DbKeyCounts {
    keys: KeyCounts,
    expires: KeyCounts,
    timed: KeyCounts,
    first_field_expiries: EarliestFieldExpiries,
    /// 1 for each slot with [extended streams](crate::types::stream::StreamValue::is_extended), otherwise 0.
    streams: KeyCounts,
    /// All blessed keys, and those with an expiry.
    blessed: [KeyCounts; 2],
    sizes: KeySizes,
    labels: Mutex<LabelIndex>,
}

impl Keyspace {
    /// Returns the key of a hash with fields that expire, if there is one.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn first_timed_hash(&self) -> Option<Box<[u8]>> {
        self.first_key(Db::timed_key_counts, |slot| slot.first_timed().map(|entry| entry.key().into()))
    }

    /// Returns the key of an [extended stream](crate::types::stream::StreamValue::is_extended), if there is one. Each
    /// slot keeps an index of these keys and cleans it up lazily, so the returned key may no longer hold such a stream.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn first_extended_stream(&self) -> Option<Box<[u8]>> {
        self.first_key(Db::extended_stream_counts, |slot| slot.first_extended_stream().map(Box::from))
    }

    /// Returns a key that a server with only the optional types `known` could not load, and its type.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn first_beyond(&self, known: TypeSet) -> Option<(Box<[u8]>, DataType)> {
        self.first_key(Db::key_counts, |slot| slot.first_beyond(known))
    }

    /// Returns a key of an optional type. Requires: the caller holds no slot lock.
    pub fn first_of(&self, of: DataType) -> Option<Box<[u8]>> {
        let mut only = TypeSet::NONE;
        only.insert(of);
        self.first_beyond(TypeSet::supported().without(only)).map(|(key, _)| key)
    }

    /// Returns a Count-Min sketch whose cells do not have the default size. Requires: the caller holds no slot lock.
    pub fn first_sized_sketch(&self) -> Option<Box<[u8]>> {
        self.first_key(Db::key_counts, SlotData::first_sized_sketch)
    }

    /// Calls `find` on each slot with a nonzero count in `key_counts`, and returns the first key found.
    fn first_key<T>(
        &self,
        key_counts: impl Fn(&Db) -> Option<&KeyCounts>,
        find: impl Fn(&mut SlotData) -> Option<T>,
    ) -> Option<T> {
        self.dbs
            .stored()
            .iter()
            .find_map(|db| key_counts(db)?.slots().find_map(|slot| find(&mut db.lock(slot))))
    }

    /// Creates an empty keyspace with one partition per slot.
    pub fn new(databases: usize) -> Keyspace {
        Keyspace::with_partitions(databases, PartitionLayout::PER_SLOT)
    }

    /// Creates an empty keyspace. Database 0 allocates its partitions up front, which saves an indirection per command
    /// and keeps the first keys from filling a tight `maxmemory` with overhead that eviction cannot free. Other
    /// databases allocate partitions on first use.
    pub fn with_partitions(databases: usize, partitions: PartitionLayout) -> Keyspace {
        let snapshots = Arc::new(SnapshotState::default());
        let hidden = Arc::new(HiddenSlots::default());
        let compression = Arc::new(StringCompressor::default());
        let db = |index| Db {
            index: AtomicUsize::new(index),
            saved_index: AtomicUsize::new(index),
            partitions,
            observed: ObservedPartitions::default(),
            cells: if index == 0 {
                PartitionCells::allocated(partitions.count())
            } else {
                PartitionCells::default()
            },
            db_counts: OnceLock::new(),
            hidden: hidden.clone(),
            snapshots: snapshots.clone(),
            compression: compression.clone(),
        };
        let dbs = Databases::new(databases, db);
        Keyspace { dbs, partitions, snapshots, hidden, compression }
    }

    #[inline]
    pub fn compression(&self) -> &StringCompressor {
        &self.compression
    }

    /// Discards the compression dictionary if no keys remain. Must be called after a flush: the dictionary is built
    /// from fragments of values, so it would otherwise retain some of the deleted data.
    pub fn forget_dictionary_if_empty(&self) {
        if self.is_empty() {
            self.compression.reset();
        }
    }

    #[inline]
    pub fn partitions(&self) -> PartitionLayout {
        self.partitions
    }

    /// Sets the *hidden* slots, whose keys are stored here but belong to another node. SCAN, RANDOMKEY, expiry and
    /// eviction skip hidden slots, whereas snapshots and FLUSHDB include them.
    pub fn hide(&self, slots: impl Iterator<Item = Slot>) {
        debug_assert_eq!(self.partitions, PartitionLayout::PER_SLOT);
        self.hidden.set(slots);
    }

    pub fn has_hidden_keys(&self) -> bool {
        self.hidden.is_any() && self.dbs.iter().any(|db| db.visible_len() < db.len())
    }

    /// Returns the database at `index`, or `None` if the index is out of range.
    #[inline]
    pub fn db(&self, index: usize) -> Option<&Db> {
        self.dbs.get(index)
    }

    pub fn dbs(&self) -> &Databases {
        &self.dbs
    }

    /// Returns the number of keys in all databases.
    pub fn len(&self) -> usize {
        self.dbs.stored().iter().map(Db::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Converts a [`PatchedString`](crate::types::string::PatchedString), a long string that was modified while shared
    /// with a snapshot, back into an ordinary string. Works in steps, and calls `pace` between them with the slot
    /// unlocked.
    pub fn settle_string(&self, db: usize, slot: Slot, key: &[u8], mut pace: impl FnMut()) {
        let Some(db) = self.db(db) else { return };
        while db.lock_write(slot).get_mut(key).is_some_and(|mut entry| entry.settle_string()) {
            pace();
        }
    }

    /// Returns the number of bytes that commands have copied in order to modify a string shared with a snapshot, or
    /// `None` if locking the slot times out.
    pub fn copied_string_bytes(&self, db: usize, slot: Slot, key: &[u8]) -> Option<usize> {
        let guard = self.db(db)?.try_lock_for(slot, Duration::from_micros(200))?;
        Some(match guard.get(key).and_then(Entry::object_arc).map(Deref::deref) {
            Some(Object::String(StringValue::Patched(string))) => string.copied_bytes(),
            _ => 0,
        })
    }

    /// Swaps the keys of two databases, for SWAPDB. The *side tables* (watching, tracking and blocked clients) are not
    /// swapped. Returns false if a database does not exist.
    ///
    /// Requires: exclusive access, so that clients cannot see a partial swap.
    pub fn swap(&self, a: usize, b: usize) -> bool {
        let (Some(first), Some(second)) = (self.db(a), self.db(b)) else { return false };
        if a != b {
            self.dbs.swap(first, second);
        }
        true
    }

    /// Swaps all keys with those of another keyspace. Watching, tracking and blocked clients stay with their original
    /// keyspace.
    ///
    /// Requires: exclusive access.
    pub fn swap_all(&self, other: &Keyspace) {
        assert_eq!(self.partitions, other.partitions);
        self.compression.swap(&other.compression);
        for (ours, theirs) in self.dbs.iter().zip(other.dbs.iter()) {
            for slot in used_slots([ours, theirs]) {
                ours.lock_write(slot).swap_entries(&mut theirs.lock_write(slot));
            }
            ours.swap_summaries(theirs);
        }
    }

    /// Returns, in order, the first slot of each partition that has keys in any of `dbs`. While iterating, the caller
    /// may add or remove keys in the current partition.
    pub fn used_slots(&self, dbs: &[usize]) -> impl Iterator<Item = Slot> {
        used_slots(dbs.iter().filter_map(|&db| self.db(db)))
    }
}

fn used_slots<'k>(dbs: impl IntoIterator<Item = &'k Db>) -> impl Iterator<Item = Slot> {
    let db_counts = dbs.into_iter().filter_map(Db::key_counts);
    let mut ahead: Vec<_> = db_counts.map(|key_counts| (key_counts, key_counts.next(0))).collect();
    std::iter::from_fn(move || {
        let slot = ahead.iter().filter_map(|&(_, next)| next).min()?;
        for (key_counts, next) in ahead.iter_mut().filter(|(_, next)| *next == Some(slot)) {
            *next = key_counts.next(slot.index() + 1);
        }
        Some(slot)
    })
}

impl Db {
    /// Returns the database index, as used by SELECT. SWAPDB changes it.
    #[inline]
    pub fn index(&self) -> usize {
        self.index.load(Relaxed)
    }

    pub fn len(&self) -> usize {
        self.key_counts().map_or(0, KeyCounts::total)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of visible keys that have an expiry.
    pub fn expires(&self) -> usize {
        self.visible_expires().map_or(0, VisibleKeyCounts::total)
    }

    /// Returns the number of keys in the partition that contains `slot`, without taking its lock.
    #[inline]
    pub fn key_count(&self, slot: Slot) -> usize {
        self.key_counts().map_or(0, |key_counts| key_counts.count(slot))
    }

    fn db_counts(&self) -> &DbKeyCounts {
        self.db_counts.get_or_init(|| {
            let [keys, expires, timed, streams] = [self.partitions; 4].map(KeyCounts::new);
            let first_field_expiries = EarliestFieldExpiries::new(self.partitions);
            let sizes = KeySizes::new(self.index());
            Box::new(DbKeyCounts {
                keys,
                expires,
                timed,
                first_field_expiries,
                streams,
                blessed: [self.partitions; 2].map(KeyCounts::new),
                sizes,
                labels: Mutex::default(),
            })
        })
    }

    /// Returns the distribution of value lengths, or `None` if the database has never held a key. It includes the
    /// [hidden](Keyspace::hide) slots.
    pub fn key_sizes(&self) -> Option<&KeySizes> {
        self.db_counts.get().map(|db_counts| &db_counts.sizes)
    }

    /// Moves a key from one size class to another.
    #[inline(always)]
    fn note_resize(&self, old: SizeClass, new: SizeClass) {
        if old != new {
            self.count_resize(old, new);
        }
    }

    #[inline(never)]
    fn count_resize(&self, old: SizeClass, new: SizeClass) {
        let sizes = &self.db_counts().sizes;
        if old != SizeClass::NONE {
            sizes.add(old, -1);
        }
        if new != SizeClass::NONE {
            sizes.add(new, 1);
        }
    }

    /// Swaps the size counts and label indexes of two databases whose keys have just been swapped.
    fn swap_summaries(&self, other: &Db) {
        if !self.is_empty() || !other.is_empty() {
            self.db_counts().sizes.swap(&other.db_counts().sizes);
            std::mem::swap(&mut *self.labels(), &mut *other.labels());
        }
    }

    /// Locks the index of the time series. The holder must not wait for a slot.
    fn labels(&self) -> MutexGuard<'_, LabelIndex> {
        self.db_counts().labels.lock()
    }

    /// Returns, in order, the keys of all time series that match `filter`, and maybe others.
    pub fn series_candidates(&self, filter: &LabelFilter) -> Vec<KeyName> {
        let mut keys = if self.is_empty() { Vec::new() } else { self.labels().candidates(filter) };
        keys.sort();
        keys.dedup();
        keys
    }

    /// Returns the keys of all time series with labels, in any order.
    pub fn labeled_series(&self) -> Vec<KeyName> {
        let keys = if self.is_empty() { Vec::new() } else { self.labels().keys() };
        foldhash::HashSet::from_iter(keys).into_iter().collect()
    }

    /// Empties the index of the time series before a flush, so that the caller can free it in the background.
    pub fn take_labels(&self) -> Option<LabelIndex> {
        Some(std::mem::take(&mut *self.db_counts.get()?.labels.lock())).filter(|index| !index.is_empty())
    }

    /// Returns the per-partition key counts, or `None` if the database has never held a key.
    #[inline]
    pub fn key_counts(&self) -> Option<&KeyCounts> {
        self.db_counts.get().map(|db_counts| &db_counts.keys)
    }

    /// Like `key_counts`, but counts only keys with an expiry.
    pub fn expiring_key_counts(&self) -> Option<&KeyCounts> {
        self.db_counts.get().map(|db_counts| &db_counts.expires)
    }

    /// Like [`Db::key_counts`], without the [hidden](Keyspace::hide) slots.
    #[inline]
    pub fn visible_keys(&self) -> Option<VisibleKeyCounts<'_>> {
        self.key_counts().map(|key_counts| VisibleKeyCounts::new(key_counts, &self.hidden))
    }

    /// Like [`Db::expiring_key_counts`], without the [hidden](Keyspace::hide) slots.
    #[inline]
    pub fn visible_expires(&self) -> Option<VisibleKeyCounts<'_>> {
        self.expiring_key_counts().map(|key_counts| VisibleKeyCounts::new(key_counts, &self.hidden))
    }

    /// Returns whether a slot may have keys, or clients that watch or track its keys.
    pub fn is_used(&self, slot: Slot) -> bool {
        self.used_cell(slot).is_some()
    }

    pub fn is_hidden(&self, slot: Slot) -> bool {
        self.hidden.contains(slot)
    }

    /// Returns the number of keys that clients can see.
    pub fn visible_len(&self) -> usize {
        self.visible_keys().map_or(0, VisibleKeyCounts::total)
    }

    /// Returns the number of hashes and sets with expiring fields.
    pub fn timed(&self) -> usize {
        self.timed_key_counts().map_or(0, KeyCounts::total)
    }

    /// Like `key_counts`, but counts only hashes and sets with expiring fields.
    pub fn timed_key_counts(&self) -> Option<&KeyCounts> {
        self.db_counts.get().map(|db_counts| &db_counts.timed)
    }

    /// Returns the visible slots that contain expired fields, each with its earliest expiry time. Takes no slot locks.
    pub(crate) fn slots_with_overdue_fields(&self, now_ms: i64) -> impl Iterator<Item = (i64, Slot)> {
        let db_counts = self.db_counts.get().filter(|db_counts| db_counts.timed.total() > 0);
        let overdue =
            db_counts.into_iter().flat_map(move |db_counts| db_counts.first_field_expiries.before(now_ms));
        overdue.filter(|(_, slot)| !self.hidden.contains(*slot))
    }

    /// Returns whether the database may contain an [extended stream](crate::types::stream::StreamValue::is_extended).
    pub fn has_extended_streams(&self) -> bool {
        self.extended_stream_counts().is_some_and(|key_counts| key_counts.total() > 0)
    }

    /// Like `key_counts`, but the count is 1 for a partition with extended streams, and 0 otherwise.
    pub fn extended_stream_counts(&self) -> Option<&KeyCounts> {
        self.db_counts.get().map(|db_counts| &db_counts.streams)
    }

    /// Locks a slot for reading. To modify the slot through this guard, call [`SlotGuard::ensure_saved`] first.
    #[inline]
    pub fn lock(&self, slot: Slot) -> SlotGuard<'_> {
        lock_order::before_waiting(LockLevel::Slot);
        self.guard(slot, self.cell(slot).lock())
    }

    #[inline]
    fn cell(&self, slot: Slot) -> &Mutex<SlotData> {
        let index = self.partitions.index(slot);
        self.cells.get(index).unwrap_or_else(|| self.cells.allocate(index, self.partitions.count()))
    }

    /// Returns the cell of a slot, if it is allocated.
    #[inline]
    fn used_cell(&self, slot: Slot) -> Option<&Mutex<SlotData>> {
        self.cells.get(self.partitions.index(slot))
    }

    #[inline]
    fn guard<'a>(&'a self, slot: Slot, data: MutexGuard<'a, SlotData>) -> SlotGuard<'a> {
        let (keys, expires) = (data.len() as u32, data.expires() as u32);
        let has_indexed_keys = data.has_indexed_keys();
        SlotGuard {
            keys,
            expires,
            has_indexed_keys,
            data,
            slot,
            db: self,
            _held: HeldLock::new(LockLevel::Slot),
        }
    }

    /// Like [`Db::lock`], but returns `None` if the slot is locked.
    #[inline]
    pub fn try_lock(&self, slot: Slot) -> Option<SlotGuard<'_>> {
        Some(self.guard(slot, self.cell(slot).try_lock()?))
    }

    /// Calls `work` on a slot unless it is already locked. Unlocks fairly, so a waiting thread gets the lock next.
    ///
    /// Requires: `work` does not add or remove keys.
    pub(crate) fn try_borrow<R>(&self, slot: Slot, work: impl FnOnce(&mut SlotData) -> R) -> Option<R> {
        let mut data = self.cell(slot).try_lock()?;
        let result = work(&mut data);
        MutexGuard::unlock_fair(data);
        Some(result)
    }

    /// Prefetches the memory needed to look up keys, given their slots and hashes.
    pub fn prefetch_keys(&self, keys: &[(Slot, u64)]) {
        /// The number of cache lines to prefetch per entry: enough for a key with a value of about 100 bytes.
        const ENTRY_LINES: usize = 3;
        self.prefetch_slots(keys);
        self.prefetch_in_slots(keys, 1, |data, &hash| data.bucket_address(hash));
        self.prefetch_in_slots(keys, ENTRY_LINES, |data, &hash| data.address_after_bucket(hash));
    }

    /// Prefetches the data of slots that will be locked soon.
    pub(crate) fn prefetch_slots<T>(&self, items: &[(Slot, T)]) {
        items.iter().filter_map(|(slot, _)| self.used_cell(*slot)).for_each(|cell| prefetch(cell));
    }

    /// Prefetches the address that `find` returns for each item, unless its slot is locked.
    ///
    /// Acquiring a lock stalls the processor until it has translated the addresses of earlier prefetches. To avoid that
    /// stall, this collects the addresses for a chunk of items first, and then prefetches them together.
    #[inline]
    pub(crate) fn prefetch_in_slots<T>(
        &self,
        items: &[(Slot, T)],
        cache_lines: usize,
        find: impl Fn(&SlotData, &T) -> Option<PrefetchAddress>,
    ) {
        const TOGETHER: usize = 16;
        for some in items.chunks(TOGETHER) {
            let mut addresses = [PrefetchAddress::default(); TOGETHER];
            let mut len = 0;
            for (slot, item) in some {
                if let Some(address) = self.used_cell(*slot).and_then(|cell| find(&*cell.try_lock()?, item)) {
                    addresses[len] = address;
                    len += 1;
                }
            }
            addresses[..len].iter().for_each(|address| address.prefetch(cache_lines));
        }
    }

    /// Prefetches members of a set or a sorted set, or fields of a hash. Does nothing for other types, or if the slot is locked.
    /// `arguments(i)` yields argument `i` of each upcoming command.
    pub fn prefetch_members<'m, I: Iterator<Item = &'m [u8]>>(
        &self,
        slot: Slot,
        key: &[u8],
        arguments: impl Fn(usize) -> I,
    ) {
        let Some(data) = self.used_cell(slot).and_then(Mutex::try_lock) else { return };
        match data.get(key).and_then(Entry::object_arc).map(Deref::deref) {
            Some(Object::Set(set)) => set.prefetch(arguments(2).map(Element::Bytes)),
            Some(Object::Hash(hash)) => hash.prefetch(arguments(2)),
            // The member is argument 2 (as in ZSCORE) or argument 3 (as in ZADD), so prefetch both.
            Some(Object::ZSet(zset)) => {
                (2..=3).for_each(|index| zset.prefetch(arguments(index).map(Element::Bytes)))
            }
            _ => {}
        }
    }

    /// Locks a slot for writing, and lets any running snapshot preserve the slot's contents before they change.
    #[inline]
    pub fn lock_write(&self, slot: Slot) -> SlotGuard<'_> {
        let mut guard = self.lock(slot);
        guard.ensure_saved();
        guard
    }

    /// Like [`Db::lock`], but gives up after `timeout`.
    pub fn try_lock_for(&self, slot: Slot, timeout: Duration) -> Option<SlotGuard<'_>> {
        lock_order::before_waiting(LockLevel::Slot);
        Some(self.guard(slot, self.cell(slot).try_lock_for(timeout)?))
    }

    /// Like [`Db::lock`], but polls `gives_up` while waiting, and returns `None` once that callback returns true.
    pub fn lock_unless(&self, slot: Slot, gives_up: impl Fn() -> bool) -> Option<SlotGuard<'_>> {
        // Keep the timeouts fairly long. Each attempt spins before it sleeps, so on a busy machine a short timeout
        // would expire before the thread ever slept.
        const INTERVALS_MS: RangeInclusive<u64> = 10..=100;
        let mut interval_ms = *INTERVALS_MS.start();
        loop {
            let guard = self.try_lock_for(slot, Duration::from_millis(interval_ms));
            if guard.is_some() || gives_up() {
                return guard;
            }
            interval_ms = (interval_ms * 3 / 2).min(*INTERVALS_MS.end());
        }
    }

    /// Removes all keys, for FLUSHDB, and returns their tables for the caller to free. Tables that a running snapshot
    /// still needs are handed to the snapshot instead. Watching, tracking and blocked clients stay registered.
    ///
    /// Requires: exclusive access, so that clients cannot see a partial flush.
    pub fn take_all(&self) -> Vec<Table<Entry>> {
        self.take_labels();
        let Some(key_counts) = self.key_counts().filter(|key_counts| key_counts.total() > 0) else {
            return Vec::new();
        };
        let tables = key_counts.slots().filter_map(|slot| self.lock_write(slot).flush()).collect();
        self.key_sizes().inspect(|sizes| sizes.clear());
        tables
    }

    /// Returns the first slot of each partition that overlaps `slots` and has visible keys.
    pub fn visible_slots(&self, slots: RangeInclusive<Slot>) -> impl Iterator<Item = Slot> {
        let mut from = self.partitions.first_slot(*slots.start()).index();
        std::iter::from_fn(move || {
            let slot = self.visible_keys()?.next(from).filter(|slot| slot <= slots.end())?;
            from = slot.index() + 1;
            Some(slot)
        })
    }

    /// Visits whole buckets in the partitions of `slots` until it has seen `count` keys, for SCAN. Returns the next cursor, or 0
    /// at the end. Provides the same guarantees as [`Table::scan`].
    ///
    /// The low bits of a cursor hold the partition index. The remaining bits hold the [`reversed`] scan position in
    /// that partition's table.
    pub fn scan(
        &self,
        cursor: u64,
        slots: &RangeInclusive<Slot>,
        count: usize,
        mut visit: impl FnMut(&Entry),
    ) -> u64 {
        /// Approximate number of keys visited per lock acquisition, which bounds how long other threads wait.
        const KEYS_PER_LOCK: usize = 64;
        let (partitions, bits) = (self.partitions, self.partitions.count().ilog2());
        let first = partitions.slot_at(cursor as usize & (partitions.count() - 1)).expect("a partition");
        let mut left = self.visible_slots(first.max(*slots.start())..=*slots.end());
        let Some(mut slot) = left.next() else { return 0 };
        let mut position = if slot == first { reversed(cursor >> bits, POSITION_BITS) } else { 0 };
        // Also limit the number of buckets visited, so that a long run of empty buckets cannot make one call slow.
        let mut seen = 0;
        let mut buckets_left = count.saturating_mul(10);
        while seen < count && buckets_left > 0 {
            let guard = self.lock(slot);
            let enough = count.min(seen + KEYS_PER_LOCK);
            guard.prefetch_scan(position, enough - seen);
            while seen < enough && buckets_left > 0 {
                buckets_left -= 1;
                position = guard.scan(position, |entry| {
                    seen += 1;
                    visit(entry);
                });
                if position == 0 {
                    break;
                }
            }
            if position == 0 {
                let Some(next) = left.next() else { return 0 };
                slot = next;
            }
        }
        reversed(position, POSITION_BITS) << bits | partitions.index(slot) as u64
    }

    /// Calls `visit` with a random key, for RANDOMKEY. Returns `None` if there is none.
    pub fn random<R>(&self, rng: &mut fastrand::Rng, visit: impl FnOnce(Slot, &Entry) -> R) -> Option<R> {
        const TRIES: usize = 16;
        let key_counts = self.visible_keys()?;
        // Retry a few times, because another thread may empty the chosen slot before it is locked.
        for _ in 0..TRIES {
            let slot = key_counts.pick(rng)?;
            let guard = self.lock(slot);
            if let Some(entry) = guard.random(rng) {
                return Some(visit(slot, entry));
            }
        }
        None
    }
}

/// A lock on the partition that contains a slot. Dropping the guard *publishes* the partition's key counts: it copies
/// them to the database's counters, which other threads read without locking.
pub struct SlotGuard<'a> {
    data: MutexGuard<'a, SlotData>,
    db: &'a Db,
    slot: Slot,
    /// The key count last published for the partition. This and the next two fields are used to detect changes.
    keys: u32,
    expires: u32,
    has_indexed_keys: bool,
    _held: HeldLock,
}

impl SlotGuard<'_> {
    /// Returns the first slot of the partition.
    #[inline]
    pub fn slot(&self) -> Slot {
        self.db.partitions.first_slot(self.slot)
    }

    /// Returns the database index.
    #[inline]
    pub fn db_index(&self) -> usize {
        self.db.index()
    }

    /// Lets a running snapshot preserve the slot's contents before they change. `Db::lock_write` does this
    /// automatically. A caller that locked the slot in any other way must call this before modifying it, for example to
    /// remove an expired key.
    #[inline]
    pub fn ensure_saved(&mut self) {
        if let Some(epoch) = self.db.snapshots.running()
            && self.data.epoch != epoch
        {
            self.db.snapshots.save(epoch, self.db.saved_index.load(Relaxed), self.slot, &mut self.data);
        }
    }
}

impl SlotGuard<'_> {
    /// Publishes the partition's current key counts to the database, without releasing the lock.
    #[inline]
    pub fn publish_counts(&mut self) {
        let now = (self.data.len() as u32, self.data.expires() as u32);
        if now != (self.keys, self.expires) {
            self.set_counts(now);
        }
        if self.has_indexed_keys || self.data.has_indexed_keys() {
            self.publish_indexes();
        }
    }

    /// Unlocks the slot fairly: a waiting thread gets the lock before this thread can take it again.
    pub(crate) fn unlock_fairly(mut self) {
        self.publish_counts();
        MutexGuard::bump(&mut self.data);
        (self.keys, self.expires) = (self.data.len() as u32, self.data.expires() as u32);
    }

    fn set_counts(&mut self, (keys, expires): (u32, u32)) {
        let db_counts = self.db.db_counts();
        if keys != self.keys {
            db_counts.keys.set(self.slot, keys);
        }
        if expires != self.expires {
            db_counts.expires.set(self.slot, expires);
        }
        self.keys = keys;
        self.expires = expires;
    }

    /// Publishes the data that the expire cycles need: the slot's number of keys with expiring fields, its earliest
    /// field expiry, and whether it has extended streams. Also publishes the numbers of blessed keys.
    #[inline(never)]
    fn publish_indexes(&mut self) {
        let db_counts = self.db.db_counts();
        let timed = self.data.timed();
        let streams = usize::from(self.data.has_extended_streams());
        let was_timed = db_counts.timed.count(self.slot);
        if timed > 0 || was_timed > 0 {
            db_counts.first_field_expiries.set(self.slot, self.data.first_field_expiry_ms());
        }
        if timed != was_timed {
            db_counts.timed.set(self.slot, timed as u32);
        }
        if streams != db_counts.streams.count(self.slot) {
            db_counts.streams.set(self.slot, streams as u32);
        }
        for (key_counts, only_expiring) in db_counts.blessed.iter().zip([false, true]) {
            let blessed = self.data.blessed(only_expiring);
            if blessed != key_counts.count(self.slot) {
                key_counts.set(self.slot, blessed as u32);
            }
        }
        self.has_indexed_keys = self.data.has_indexed_keys();
    }
}

impl Deref for SlotGuard<'_> {
    type Target = SlotData;

    #[inline]
    fn deref(&self) -> &SlotData {
        &self.data
    }
}

impl DerefMut for SlotGuard<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut SlotData {
        &mut self.data
    }
}

impl Drop for SlotGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.publish_counts();
    }
}

#[cfg(test)]
#[path = "db_tests.rs"]
mod tests;

#[cfg(all(test, debug_assertions))]
mod lock_order_tests {
    use crate::Keyspace;
    use lock_order::{HeldLock, LockLevel, before_waiting};
    use protocol::Slot;

    #[test]
    #[should_panic(expected = "level Gate while it holds Some(Slot)")]
    fn a_thread_with_a_slot_does_not_wait_for_the_gate() {
        let keyspace = Keyspace::new(1);
        let _slot = keyspace.dbs()[0].lock(Slot::of(b"key"));
        before_waiting(LockLevel::Gate);
    }

    #[test]
    #[should_panic(expected = "level Slot while it holds Some(Part)")]
    fn a_thread_with_the_lock_of_a_part_does_not_wait_for_a_slot() {
        let keyspace = Keyspace::new(1);
        let _part = HeldLock::new(LockLevel::Part);
        let _slot = keyspace.dbs()[0].lock(Slot::of(b"key"));
    }
}
