//! Queues keys for search indexing when they change, when they expire, and during the scan of existing keys.
//!
//! **Invariant:** replication and migration streams never wait for an index. If its queue is full, changed keys become
//! *stale*: only their names are recorded, and their values are read once the queue has room.

use crate::effects::{CommandEffects, KeyWriteKind};
use crate::indexes::{
    BEHIND_BYTES, ChargedUser, GARBAGE, GROWTH, LiveIndex, ScanPosition, ScanReason, stale_mark,
};
use crate::{Dataset, evict};
use keyspace::table::TableItem;
use keyspace::types::hash::HashValue;
use keyspace::types::json::JsonValue;
use keyspace::{Entry, SlotGuard};
use os::{data_clock, memory};
use persistence::index_catalog::IndexCatalog;
use protocol::Slot;
use search::{Document, IndexDefinition, KeyType, SourceValue};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The approximate number of keys that one scan step visits.
const STEP_KEYS: usize = 128;
/// The limit on [`Document::growth_bytes`] queued per step, so that the scan never makes writers wait.
const STEP_BYTES: usize = BEHIND_BYTES / 4;
/// How long to wait for a slot lock, which a slow script may hold, or for a load to finish.
const TIMEOUT: Duration = Duration::from_millis(1);
/// When memory is full, all indexes combined may lag by `maxmemory / LAG_DIVISOR` bytes. This applies both to deleted
/// keys not yet freed and to new keys not yet indexed.
const LAG_DIVISOR: u64 = 20;
/// The lower bound on the allowed lag, however small `maxmemory` is.
const LAG_MIN_BYTES: u64 = 4 << 20;

/// How a thread that reads keys for an index excludes concurrent flushes and loads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IndexerLockMode {
    /// The thread holds no lock between steps. During each step, it prevents other threads from getting exclusive
    /// access.
    Background,
    /// The thread runs a command with exclusive access, and has unlocked its slots.
    Exclusive,
    /// The thread runs a search in a transaction or script, with exclusive access. `mark` is the [`stale_mark`] taken
    /// when the command arrived. Keys that became stale later are skipped: exclusive access also stops the incoming
    /// replication stream, which must never wait for indexing.
    Transaction { mark: u64 },
}

impl IndexerLockMode {
    /// Whether the index may still hold an outdated version of `key` after it has [caught up](Dataset::catch_up).
    pub fn has_skipped(self, index: &LiveIndex, key: &[u8]) -> bool {
        matches!(self, IndexerLockMode::Transaction { .. }) && index.is_stale(key)
    }
}

/// The fields that a search needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RequiredFields {
    All,
    /// Only the fields that were fully indexed before FT.ALTER. See [`LiveIndex::old_fields`].
    Old,
}

/// Calls `read` with an entry's value, if the entry has not expired and has the key type that the index covers.
pub fn with_source<R>(
    definition: &IndexDefinition,
    entry: &Entry,
    now_ms: i64,
    read: impl FnOnce(SourceValue<'_>) -> R,
) -> Option<R> {
    match definition.key_type() {
        _ if entry.is_expired(now_ms) => None,
        KeyType::Hash => {
            let hash = entry.collection::<HashValue>().filter(|hash| !hash.live(now_ms).is_empty());
            hash.map(|hash| read(SourceValue::Hash { hash: &hash, now_ms }))
        }
        KeyType::Json => entry.collection::<JsonValue>().map(|json| read(SourceValue::Json(json.root()))),
    }
}

/// Returns the next time at which an entry or one of its fields expires.
fn next_expiry_ms(entry: &Entry, now_ms: i64) -> Option<i64> {
    let of_fields = entry.timed_fields().and_then(|hash| match hash.first_expiry_ms() {
        Some(first_ms) if first_ms >= now_ms => Some(first_ms),
        _ => hash
            .fields()
            .filter(|field| !field.is_overdue(now_ms))
            .filter_map(|field| field.expires_at_ms)
            .min(),
    });
    entry.expire_at_ms().into_iter().chain(of_fields).min().map(|at_ms| at_ms.max(now_ms + 1))
}

impl Dataset {
    /// Adopts the index definitions in `catalog` that are newer than the local ones, and returns the adopted
    /// definitions.
    ///
    /// Requires: no other thread runs a write or begins a snapshot.
    pub fn merge_indexes(&self, catalog: IndexCatalog) -> IndexCatalog {
        // Keys added by loading are not reported as changes, so an index created during a load always needs a scan.
        let is_loading = self.loading.is_alone();
        let has_keys = !self.keyspace.dbs()[0].is_empty();
        self.indexes.merge(catalog.clone(), |definition, earlier| {
            let skips = earlier.map_or(definition.skips_initial_scan(), |earlier| {
                catalog.skips_scan(definition.name(), earlier.definition.field_count())
                    && definition.extends(&earlier.definition)
                    && earlier.scan.lock().is_none()
            });
            if is_loading { Some(ScanReason::Again) } else { (has_keys && !skips).then_some(ScanReason::New) }
        })
    }

    /// Whether the indexes are still reading the keys that were loaded.
    pub(crate) fn is_scanning_after_load(&self) -> bool {
        !self.keyspace.dbs()[0].is_empty()
            && self.indexes.set.load().iter().any(|index| !index.is_new && index.scan.lock().is_some())
    }

    /// Whether a new index must pause its scan of existing keys, because memory is full and eviction is not allowed.
    pub fn lacks_memory_for(&self, index: &LiveIndex) -> bool {
        index.is_new && index.scan.lock().is_some() && evict::is_full(self, &self.settings())
    }

    /// Notifies the indexes that a key in database 0 has changed. Adds lagging indexes to `effects`.
    #[cold]
    pub(crate) fn index_change(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        kind: KeyWriteKind,
        effects: &mut CommandEffects,
    ) {
        // Ignore changes during a load, because all keys are scanned afterward.
        if self.loading.is_alone() {
            return;
        }
        for index in self.indexes.set.load().covering(key) {
            index.note_use();
            let is_document = if effects.is_from_stream && self.defer_key(index, key) {
                slot.get(key)
                    .and_then(|entry| with_source(&index.definition, entry, data_clock::now_ms(), |_| ()))
                    .is_some()
            } else {
                self.queue_key(index, key, slot, data_clock::now_ms(), effects.payer.clone()).is_some()
            };
            if !is_document || kind == KeyWriteKind::Written {
                index.set_written(key, is_document && !effects.is_copying);
            }
            let is_behind = !effects.is_from_stream && (index.is_behind() || self.will_outgrow_memory());
            if is_behind && !effects.lagging.iter().any(|known| known.as_ptr() == Arc::as_ptr(index)) {
                effects.lagging.push(Arc::downgrade(index));
            }
        }
    }

    /// Marks the key as stale if the index cannot queue it now. Returns whether the key is stale, and so need not be
    /// queued.
    fn defer_key(&self, index: &LiveIndex, key: &[u8]) -> bool {
        let stale_keys = index.defer(key);
        if stale_keys == Some(1) {
            self.indexes.wake_for(index.definition.name());
        }
        stale_keys.is_some()
    }

    /// Whether all writers must wait until the indexes have freed evicted keys.
    pub fn has_too_much_garbage(&self) -> bool {
        self.is_too_much_garbage(GARBAGE.bytes())
    }

    /// Does the work that throttled writers are waiting for: applies the pending changes of the `lagging` indexes, and
    /// frees the index memory of evicted keys.
    pub fn help_indexes(&self, lagging: &[Weak<LiveIndex>]) {
        for index in lagging.iter().filter_map(Weak::upgrade) {
            let count = index.changes();
            while index.apply_some(count) {}
        }
        for index in self.indexes.current().iter().take_while(|_| self.has_too_much_garbage()) {
            while index.garbage_bytes() > 0 && index.free_some() && self.has_too_much_garbage() {}
        }
    }

    /// Whether applying the pending index changes could exceed the memory limit by too much.
    fn will_outgrow_memory(&self) -> bool {
        let bytes = GROWTH.bytes();
        bytes > LAG_MIN_BYTES
            && bytes > self.settings().maxmemory_bytes / LAG_DIVISOR
            && self.lacks_room_for(self.indexes.growth_bytes())
    }

    /// Runs one step of an index's segment merges. Merges across all indexes share a memory budget equal to the allowed
    /// lag.
    pub fn merge_segments(&self, index: &LiveIndex) -> bool {
        let allowed_bytes = match self.settings().maxmemory_bytes {
            0 => u64::MAX,
            limit_bytes => LAG_MIN_BYTES.max(limit_bytes / LAG_DIVISOR),
        };
        index.merge_some((allowed_bytes as usize).saturating_sub(search::transient_bytes()))
    }

    /// Whether `bytes` exceeds the memory that the indexes may retain for deleted keys. This memory does not count
    /// toward `maxmemory`.
    pub fn is_too_much_garbage(&self, bytes: u64) -> bool {
        bytes > LAG_MIN_BYTES && {
            let limit_bytes = self.settings().maxmemory_bytes;
            bytes > limit_bytes / LAG_DIVISOR && crate::exceeds(memory::used_bytes(), limit_bytes)
        }
    }

    /// Queues a key's current state for an index. Returns its [`Document::growth_bytes`], or `None` if the key is not
    /// an indexable document.
    fn queue_key(
        &self,
        index: &LiveIndex,
        key: &[u8],
        slot: &mut SlotGuard<'_>,
        now_ms: i64,
        payer: ChargedUser,
    ) -> Option<usize> {
        let definition = &index.schema.load();
        slot.make_fields_shareable(key, definition.shared_hash_fields());
        let entry = slot.get(key);
        let extract =
            |entry| with_source(definition, entry, now_ms, |source| Document::extract(definition, source));
        let document = entry.and_then(extract);
        let expiry_ms = entry.filter(|_| document.is_some()).and_then(|entry| next_expiry_ms(entry, now_ms));
        let bytes = document.as_ref().map(Document::growth_bytes);
        if index.push(key.into(), document, expiry_ms, payer) {
            self.indexes.wake_for(index.definition.name());
        }
        bytes
    }

    /// Runs `work` while no flush or load can begin. Returns `None` after a short wait if the dataset is being loaded.
    pub fn beside_commands<R>(&self, access: IndexerLockMode, work: impl FnOnce() -> R) -> Option<R> {
        let no_exclusive = (access == IndexerLockMode::Background).then(|| self.gate.enter_background());
        if no_exclusive.is_some() && self.loading.is_alone() {
            drop(no_exclusive);
            std::thread::sleep(TIMEOUT);
            return None;
        }
        Some(work())
    }

    /// Locks a slot of database 0. Returns `None` after a short timeout.
    pub fn lock_indexed(&self, slot: Slot) -> Option<SlotGuard<'_>> {
        self.keyspace.dbs()[0].try_lock_for(slot, TIMEOUT)
    }

    /// Queues more work for an index: the next keys of its scan if one is running, or else one key that has expired by
    /// `now_ms`. Returns false if there was nothing to do.
    pub fn feed_index(&self, index: &LiveIndex, access: IndexerLockMode, now_ms: i64) -> bool {
        if index.scan.lock().is_some() {
            self.beside_commands(access, || self.scan_step(index, now_ms));
            return true;
        }
        self.feed_expired(index, access, now_ms)
    }

    /// Queues some stale keys, rotating through the slots, unless that could make writers wait. Returns false if there
    /// was nothing to do.
    pub fn refresh_stale_keys(&self, index: &LiveIndex) -> bool {
        if index.stale_keys() == 0 || index.queue.lock().work_bytes() > BEHIND_BYTES / 2 {
            return false;
        }
        let from = index.stale_cursor.load(Relaxed);
        let last = self.feed_stale(index, IndexerLockMode::Background, (from, u64::MAX), &|_| true);
        index.stale_cursor.store(last.map_or(0, |slot| slot + 1), Relaxed);
        true
    }

    /// Queues some keys that were stale as of `mark`, starting at slot `from` and skipping slots that `is_wanted`
    /// rejects. Returns the slot at which it stopped, or `None` if there were no such keys.
    fn feed_stale(
        &self,
        index: &LiveIndex,
        access: IndexerLockMode,
        (from, mark): (usize, u64),
        is_wanted: &dyn Fn(Slot) -> bool,
    ) -> Option<usize> {
        let first = |from| index.queue.lock().first_stale(from, mark, is_wanted);
        let mut from = first(from)?.0.index();
        self.beside_commands(access, || {
            let now_ms = data_clock::now_ms();
            let mut bytes = 0;
            for _ in 0..STEP_KEYS {
                // A key stays stale until it is in the queue, so that no search misses it meanwhile.
                let Some((slot, key)) = first(from).filter(|_| bytes < STEP_BYTES) else { break };
                from = slot.index();
                let Some(mut guard) = self.lock_indexed(slot) else { break };
                bytes += self.queue_key(index, &key, &mut guard, now_ms, ChargedUser::default()).unwrap_or(0);
            }
        });
        Some(from)
    }

    fn feed_expired(&self, index: &LiveIndex, access: IndexerLockMode, now_ms: i64) -> bool {
        let expired = index.queue.lock().first_expiry().filter(|(at_ms, _)| *at_ms <= now_ms);
        let Some((_, key)) = expired else { return false };
        self.beside_commands(access, || {
            let mut slot = self.lock_indexed(Slot::of(&key))?;
            self.queue_key(index, &key, &mut slot, now_ms.max(data_clock::now_ms()), ChargedUser::default());
            Some(())
        });
        true
    }

    /// Scans the next batch of existing keys and queues them. After a load, one step advances all indexes that are at
    /// the same scan position.
    ///
    /// Requires: no other thread scans, which [`Dataset::beside_commands`] ensures.
    fn scan_step(&self, index: &LiveIndex, now_ms: i64) {
        let (key_counts, mut position, mut visited) =
            (self.keyspace.dbs()[0].key_counts(), *index.scan.lock(), 0);
        let set = self.indexes.current();
        let start = position;
        let mut bytes = 0;
        self.indexes.scan_steps.fetch_add(1, Relaxed);
        let goes_along = |other: &&Arc<LiveIndex>| {
            !index.is_new && !other.is_new && !std::ptr::eq(index, &***other) && *other.scan.lock() == start
        };
        while let Some(ScanPosition { slot: first, cursor }) =
            position.filter(|_| visited < STEP_KEYS && bytes < STEP_BYTES)
        {
            let Some(slot) = key_counts.and_then(|key_counts| key_counts.next(first)) else {
                position = None;
                break;
            };
            let Some(mut guard) = self.lock_indexed(slot) else { break };
            let mut documents = Vec::new();
            let cursor = guard.scan(if slot.index() == first { cursor } else { 0 }, |entry| {
                visited += 1;
                let own = index.definition.covers(entry.key()).then_some(index);
                for index in set.covering(entry.key()).filter(goes_along).map(Arc::as_ref).chain(own) {
                    if with_source(&index.definition, entry, now_ms, |_| ()).is_some() {
                        documents.push((index, entry.key().to_vec()));
                    }
                }
            });
            for (index, key) in documents {
                bytes += self.queue_key(index, &key, &mut guard, now_ms, ChargedUser::default()).unwrap_or(0);
            }
            position = Some(ScanPosition { slot: slot.index() + usize::from(cursor == 0), cursor })
                .filter(|next| next.slot < protocol::SLOT_COUNT);
        }
        if !index.is_new {
            set.iter().filter(goes_along).for_each(|other| *other.scan.lock() = position);
        }
        *index.scan.lock() = position;
    }

    /// Whether a transaction or script must wait for stale or unscanned keys to be indexed before it can search. `mark`
    /// is the [`stale_mark`] taken when the command arrived.
    ///
    /// Without the wait, the search would index those keys under exclusive access, blocking the incoming replication
    /// stream. A master has no such stream, so it does not wait for the scan of a newly created index.
    pub fn has_backlog_for(&self, index: &LiveIndex, fields: RequiredFields, mark: u64) -> bool {
        let needs_scan = fields == RequiredFields::All && (self.is_replica() || !index.is_new);
        needs_scan && index.scan.lock().is_some() && !self.lacks_memory_for(index)
            || index.queue.lock().first_stale(0, mark, &|_| true).is_some()
    }

    /// Brings an index up to date, except for stale keys in slots that a migration hides from clients. Returns the
    /// index's change count at that point, or `None` if `is_late` reports a timeout.
    pub fn catch_up(
        &self,
        index: &LiveIndex,
        fields: RequiredFields,
        access: IndexerLockMode,
        is_late: &dyn Fn() -> bool,
    ) -> Option<u64> {
        self.catch_up_in(index, fields, &|slot| !self.keyspace.dbs()[0].is_hidden(slot), access, is_late)
    }

    /// Like [`Dataset::catch_up`], but `is_wanted` selects the slots whose stale keys are indexed.
    pub fn catch_up_in(
        &self,
        index: &LiveIndex,
        fields: RequiredFields,
        is_wanted: &dyn Fn(Slot) -> bool,
        access: IndexerLockMode,
        is_late: &dyn Fn() -> bool,
    ) -> Option<u64> {
        let mark = if let IndexerLockMode::Transaction { mark } = access { mark } else { stale_mark() };
        let now_ms = data_clock::now_ms();
        let mut stale_from = Some(0);
        let feed = if fields == RequiredFields::All { Dataset::feed_index } else { Dataset::feed_expired };
        let mut feed_stale = || {
            stale_from = stale_from.and_then(|from| self.feed_stale(index, access, (from, mark), is_wanted));
            stale_from.is_some()
        };
        while feed_stale() || feed(self, index, access, now_ms) {
            let count = index.changes();
            while index.apply_some(count) && !is_late() {}
            if is_late() {
                return None;
            }
        }
        let count = index.changes();
        while index.apply_some(count) {
            if is_late() {
                return None;
            }
        }
        Some(count)
    }
}
