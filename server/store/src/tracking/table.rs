//! The tracking table: records which keys clients have read, enforces `tracking-table-max-keys`, and prunes clients
//! that have stopped tracking.

use super::{ClientTracking, PendingInvalidations};
use command_table::DbSlot;
use keyspace::side::TrackingClients;
use keyspace::{Db, Keyspace, SlotGuard};
use os::clock;
use parking_lot::Mutex;
use protocol::Slot;
use session::Session;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use threads::SoleAccessProof;

/// How many extra keys each command untracks, on top of one for each key that it added. This shrinks the table
/// gradually after `tracking-table-max-keys` is lowered.
const COMMAND_EXTRA_KEYS: usize = 100;
/// The number of excess keys that each background step untracks after the limit is lowered.
const BACKGROUND_KEYS: usize = 10_000;

/// The number of (key, client) pairs checked per pruning step. Another step follows immediately only if at least a
/// quarter were removed.
const PRUNED_ITEMS: usize = 2000;

/// Counts and cursors for the tracked keys. The keys themselves are stored per slot, in `SideTables`.
#[derive(Default)]
pub(super) struct TrackingTable {
    keys: AtomicUsize,
    /// The number of (key, client) pairs.
    items: AtomicUsize,
    /// The number of keys after the last check of the limit.
    checked_keys: AtomicUsize,
    /// The slots with tracked keys. An entry changes only while its slot is locked.
    places: Mutex<BTreeSet<DbSlot>>,
    /// The slot at which trimming last stopped.
    trimmed: Mutex<Option<DbSlot>>,
    /// A client has stopped tracking since the last round of pruning began.
    has_departures: AtomicBool,
    /// The slot and cursor at which the current pruning round resumes.
    pruning: Mutex<Option<(DbSlot, u64)>>,
}

impl TrackingTable {
    #[inline]
    pub(super) fn keys(&self) -> usize {
        self.keys.load(Relaxed)
    }

    pub(super) fn items(&self) -> usize {
        self.items.load(Relaxed)
    }

    pub(crate) fn note_departure(&self) {
        self.has_departures.store(true, Relaxed);
    }

    /// Stops tracking a key, and returns the clients that had read it.
    #[cold]
    pub(super) fn take(&self, slot: &mut SlotGuard<'_>, key: &[u8]) -> Vec<u64> {
        self.change(slot, |readers| readers.take(key))
    }

    /// Applies `change` to a slot's tracked keys, and updates the counts.
    fn change<R>(&self, slot: &mut SlotGuard<'_>, change: impl FnOnce(&mut TrackingClients) -> R) -> R {
        let place = (slot.db_index(), slot.slot());
        let readers = &mut slot.side_mut().tracked;
        let (keys, items) = (readers.key_count(), readers.item_count());
        let result = change(readers);
        for (total, before, after) in
            [(&self.keys, keys, readers.key_count()), (&self.items, items, readers.item_count())]
        {
            if after != before {
                // A decrease wraps around here, and `fetch_add` wraps it back.
                total.fetch_add(after.wrapping_sub(before), Relaxed);
            }
        }
        if readers.is_empty() {
            slot.trim();
            self.places.lock().remove(&place);
        } else if keys == 0 {
            self.places.lock().insert(place);
        }
        result
    }

    /// Returns the next slot with tracked keys after `place`, or the first one if `place` is `None`.
    fn next_place(&self, place: Option<DbSlot>) -> Option<DbSlot> {
        self.places.lock().range((place.map_or(Unbounded, Excluded), Unbounded)).next().copied()
    }

    /// Trims the table toward `max_keys`: removes any growth since the last check, plus up to `extra_keys` of the
    /// earlier excess.
    fn trim(&self, keyspace: &Keyspace, max_keys: usize, extra_keys: usize) -> PendingInvalidations {
        let mut changes = PendingInvalidations::default();
        let wanted_keys = match max_keys {
            0 => usize::MAX,
            _ => max_keys.max(self.checked_keys.load(Relaxed).saturating_sub(extra_keys)),
        };
        if self.keys() > wanted_keys {
            self.remove_down_to(keyspace, wanted_keys, &mut changes);
        }
        let checked_keys = self.keys().min(wanted_keys);
        if self.checked_keys.load(Relaxed) != checked_keys {
            self.checked_keys.store(checked_keys, Relaxed);
        }
        changes
    }

    /// Cycles through the slots, untracking one random key from each, until `wanted_keys` remain.
    #[cold]
    fn remove_down_to(&self, keyspace: &Keyspace, wanted_keys: usize, changes: &mut PendingInvalidations) {
        let mut place = *self.trimmed.lock();
        let mut rng = fastrand::Rng::with_seed(clock::now_micros() as u64);
        // Give up after wrapping around twice without progress: all remaining slots are locked.
        let mut ends = 0;
        while self.keys() > wanted_keys && ends < 2 {
            place = self.next_place(place);
            ends += usize::from(place.is_none());
            let Some(mut slot) = place.and_then(|place| try_lock(keyspace, place)) else { continue };
            let key = slot.side().and_then(|side| side.tracked.random_key(&mut rng)).map(Box::<[u8]>::from);
            if let Some(key) = key {
                changes.push(self.take(&mut slot, &key), &key, false);
                ends = 0;
            }
        }
        *self.trimmed.lock() = place;
    }
}

/// Tries to lock a slot without blocking, because a slow script may hold the lock for a long time.
fn try_lock(keyspace: &Keyspace, (db, slot): DbSlot) -> Option<SlotGuard<'_>> {
    keyspace.db(db)?.try_lock(slot)
}

impl ClientTracking {
    /// Remembers that a client has read `key`.
    pub fn remember(&self, slot: &mut SlotGuard<'_>, key: &[u8], session: &Session) {
        if !session.tracking().is_some_and(|options| options.remembers()) {
            return;
        }
        let prune = |readers: &mut Vec<u64>| {
            let clients = self.clients.read();
            readers.retain(|client| clients.contains_key(client));
        };
        self.table.change(slot, |readers| readers.add(key, session.id(), prune));
    }

    /// Forgets all tracked keys of a database.
    pub(crate) fn forget_all(&self, _: &SoleAccessProof<'_>, db: &Db) {
        if self.table.keys() == 0 {
            return;
        }
        let of_db = (db.index(), Slot::FIRST)..=(db.index(), Slot::LAST);
        let places: Vec<DbSlot> = self.table.places.lock().range(of_db).copied().collect();
        for (_, slot) in places {
            self.table.change(&mut db.lock(slot), std::mem::take);
        }
    }

    /// Enforces `tracking-table-max-keys` after a command that may have added keys. Returns invalidations for the keys
    /// that are no longer tracked.
    pub fn trim(&self, keyspace: &Keyspace, max_keys: usize) -> PendingInvalidations {
        self.table.trim(keyspace, max_keys, COMMAND_EXTRA_KEYS)
    }

    /// Whether [`ClientTracking::tidy`] has something to do.
    pub fn needs_tidying(&self, max_keys: usize) -> bool {
        let table = &self.table;
        max_keys > 0 && table.keys() > max_keys
            || table.has_departures.load(Relaxed)
            || table.pruning.lock().is_some()
    }

    /// Spends up to `budget` pruning clients that have stopped tracking, then trims the table toward `max_keys`.
    /// Returns invalidations for the trimmed keys.
    pub fn tidy(&self, keyspace: &Keyspace, max_keys: usize, budget: Duration) -> PendingInvalidations {
        let started = clock::monotonic();
        while self.prune(keyspace) && started.elapsed() < budget {}
        self.table.trim(keyspace, max_keys, BACKGROUND_KEYS)
    }

    /// Runs one pruning step. Returns whether another is worthwhile.
    fn prune(&self, keyspace: &Keyspace) -> bool {
        let table = &self.table;
        let start_of = |place: Option<DbSlot>| place.map(|place| (place, 0));
        let mut position = table.pruning.lock().take();
        if position.is_none() && table.has_departures.swap(false, Relaxed) {
            position = start_of(table.next_place(None));
        }
        let mut checked = 0;
        let mut removed = 0;
        while let Some((place, cursor)) = position.filter(|_| checked < PRUNED_ITEMS) {
            let next = try_lock(keyspace, place).map(|mut slot| {
                let clients = self.clients.read();
                let is_wanted = |client| {
                    let is_tracking = clients.contains_key(&client);
                    checked += 1;
                    removed += usize::from(!is_tracking);
                    is_tracking
                };
                table.change(&mut slot, |readers| readers.prune(cursor, is_wanted))
            });
            if next.is_none() {
                // The slot is locked. Skip it and schedule another round.
                table.note_departure();
            }
            position = match next {
                None | Some(0) => start_of(table.next_place(Some(place))),
                Some(cursor) => Some((place, cursor)),
            };
        }
        *table.pruning.lock() = position;
        position.is_some() && removed * 4 >= checked
    }
}
