//! The slot locks held by a command.
//!
//! A *place* is a (database, slot) pair. Places are locked in ascending order to prevent deadlocks. A command with
//! *exclusive access* runs while all other commands are stopped, so it can lock slots on demand, in any order.

use super::slot_index::SlotIndex;
use crate::{Dataset, KeyspaceAccess};
use command_table::DbSlot;
use foldhash::HashMap;
use keyspace::{Db, SlotGuard};
use protocol::Slot;
use protocol::slot::SLOT_COUNT;

/// The locked slots.
pub enum SlotGuards<'a> {
    One(SlotGuard<'a>),
    Many(MultiSlotGuards<'a>),
}

/// Several locked slots, or none.
#[derive(Default)]
pub struct MultiSlotGuards<'a> {
    /// The guards, each with its [`partition`]. Sorted by database and slot, unless the index is [`GuardLookup::Added`].
    guards: Vec<(DbSlot, SlotGuard<'a>)>,
    /// Speeds up lookups in `guards`. Built only when there are many keys.
    index: Option<GuardLookup>,
    /// The index in `guards` of the slot that contains all keys currently being accessed, if known. Avoids a search per
    /// access.
    focus: Option<usize>,
}

/// A lookup table from slots to guards. Both variants are boxed to keep [`SlotGuards`] small, because every command
/// moves it.
enum GuardLookup {
    /// The slots were locked together.
    Sorted(Box<SlotIndex>),
    /// The slots were locked one at a time, for example by a script. Maps each slot's [`rank`] to its index in
    /// `guards`.
    Added(Box<HashMap<usize, usize>>),
}

/// With at least this many keys, slots are sorted and looked up with a [`SlotIndex`].
const INDEXED_KEYS: usize = 32;

/// Returns a slot's position in the global lock order.
#[inline]
fn rank((db, slot): DbSlot) -> usize {
    db * SLOT_COUNT + slot.index()
}

/// Returns the partition that contains a slot. A partition is a group of slots that share one lock, and is identified
/// by its first slot.
#[inline]
fn partition(data: &Dataset, (db, slot): DbSlot) -> DbSlot {
    (db, data.keyspace.partitions().first_slot(slot))
}

/// The slot is locked by a slow script.
#[derive(Debug)]
pub struct SlotBusyError;

impl<'a> SlotGuards<'a> {
    #[inline]
    pub fn none() -> SlotGuards<'a> {
        SlotGuards::Many(MultiSlotGuards::default())
    }

    /// Locks one slot. Set `writes` if the command may modify it.
    #[inline]
    pub fn one(data: &'a Dataset, place: DbSlot, writes: bool) -> Result<SlotGuards<'a>, SlotBusyError> {
        Ok(SlotGuards::One(lock_slot(data, place, writes)?))
    }

    /// Locks all `places`, in order.
    pub fn all(
        data: &'a Dataset,
        places: &mut Vec<DbSlot>,
        writes: bool,
    ) -> Result<SlotGuards<'a>, SlotBusyError> {
        for place in places.iter_mut() {
            *place = partition(data, *place);
        }
        let index = if places.len() < INDEXED_KEYS { None } else { SlotIndex::sort(places) };
        if index.is_none() {
            places.sort_unstable_by_key(|&place| rank(place));
            places.dedup();
        }
        if let [place] = places[..] {
            return SlotGuards::one(data, place, writes);
        }
        debug_assert!(places.is_sorted_by(|&a, &b| rank(a) < rank(b)), "slots are locked out of order");
        let mut guards = Vec::with_capacity(places.len());
        for &place in places.iter() {
            guards.push((place, lock_slot(data, place, false)?));
        }
        if writes {
            guards.iter_mut().for_each(|(_, guard)| guard.ensure_saved());
        }
        Ok(SlotGuards::Many(MultiSlotGuards { guards, index: index.map(GuardLookup::Sorted), focus: None }))
    }

    /// Converts `One` to `MultiSlotGuards`, so that more slots can be locked.
    fn many(&mut self) -> &mut MultiSlotGuards<'a> {
        if let SlotGuards::One(..) = self
            && let SlotGuards::One(guard) = std::mem::replace(self, SlotGuards::none())
        {
            let guards = vec![((guard.db_index(), guard.slot()), guard)];
            *self = SlotGuards::Many(MultiSlotGuards { guards, index: None, focus: None });
        }
        match self {
            SlotGuards::Many(many) => many,
            SlotGuards::One(..) => unreachable!("converted above"),
        }
    }

    /// Calls `f` for each locked slot.
    pub(super) fn each_mut(&mut self, f: impl FnMut(&mut SlotGuard<'a>)) {
        match self {
            SlotGuards::One(guard) => std::iter::once(guard).for_each(f),
            SlotGuards::Many(many) => many.guards.iter_mut().map(|(_, guard)| guard).for_each(f),
        }
    }

    /// Returns the guard for `key`'s slot in database `db`. If `on_demand` is `Some(writes)`, locks the slot if
    /// necessary. Otherwise, it must already be locked.
    #[inline]
    pub(super) fn of(
        &mut self,
        data: &'a Dataset,
        on_demand: Option<bool>,
        db: usize,
        key: &[u8],
    ) -> &mut SlotGuard<'a> {
        match self {
            SlotGuards::One(guard) => {
                debug_assert!(
                    guard.slot() == partition(data, (db, Slot::of(key))).1,
                    "the key is not in the locked slot"
                );
                guard
            }
            SlotGuards::Many(many) => many.of(data, on_demand, db, key),
        }
    }
}

impl<'a> MultiSlotGuards<'a> {
    /// Returns the index of a locked slot, or the index at which to insert it.
    #[inline]
    fn find(&self, place: DbSlot) -> Result<usize, usize> {
        let search = || self.guards.binary_search_by_key(&rank(place), |&(other, _)| rank(other));
        match &self.index {
            None => search(),
            Some(GuardLookup::Sorted(index)) => index.position(place).map_or_else(search, Ok),
            Some(GuardLookup::Added(positions)) => {
                positions.get(&rank(place)).copied().ok_or(self.guards.len())
            }
        }
    }

    fn insert(&mut self, at: usize, place: DbSlot, guard: SlotGuard<'a>) {
        self.guards.insert(at, (place, guard));
        self.focus = None;
        if let Some(GuardLookup::Added(positions)) = &mut self.index {
            positions.insert(rank(place), at);
        } else {
            let positions = self.guards.iter().enumerate().map(|(at, &(place, _))| (rank(place), at));
            self.index = (self.guards.len() >= INDEXED_KEYS)
                .then(|| GuardLookup::Added(Box::new(positions.collect())));
        }
    }

    /// Returns the guard for `key`'s slot in database `db`. If `on_demand` is `Some(writes)`, locks the slot if
    /// necessary.
    #[inline]
    fn of(
        &mut self,
        data: &'a Dataset,
        on_demand: Option<bool>,
        db: usize,
        key: &[u8],
    ) -> &mut SlotGuard<'a> {
        let at = match self.focus {
            Some(at) => at,
            // Only one slot is locked and on-demand locking is off, so the key must be in that slot.
            None if on_demand.is_none() && self.guards.len() == 1 => 0,
            None => self.find_or_lock(data, on_demand, partition(data, (db, Slot::of(key)))),
        };
        debug_assert!(
            self.guards[at].0 == partition(data, (db, Slot::of(key))),
            "the key's slot is not locked"
        );
        &mut self.guards[at].1
    }

    /// Returns a slot's index in `guards`, locking the slot first if necessary. Panics if that is necessary but
    /// `on_demand` is `None`.
    fn find_or_lock(&mut self, data: &'a Dataset, on_demand: Option<bool>, place: DbSlot) -> usize {
        self.find(place).unwrap_or_else(|at| {
            let writes = on_demand.expect("the key's slot is not locked");
            self.insert(at, place, lock_and_wait(data, place, writes));
            at
        })
    }

    /// Returns the guard for `key`'s slot in database `db`, if that slot is locked.
    pub(super) fn get(&self, data: &Dataset, db: usize, key: &[u8]) -> Option<&SlotGuard<'a>> {
        let at = match self.focus {
            Some(at) => at,
            None => self.find(partition(data, (db, Slot::of(key)))).ok()?,
        };
        Some(&self.guards[at].1)
    }
}

/// Locking.
impl<'a> KeyspaceAccess<'a> {
    /// Locks one slot of the current database.
    ///
    /// Requires: no slot is locked.
    #[inline]
    pub(crate) fn lock_one(&mut self, slot: Slot) -> Result<(), SlotBusyError> {
        self.guards = SlotGuards::one(self.data, (self.db, slot), self.rules.writes)?;
        Ok(())
    }

    /// Locks all `places`, in order.
    ///
    /// Requires: no slot is locked.
    pub fn lock_many(&mut self, places: &mut Vec<DbSlot>) -> Result<(), SlotBusyError> {
        self.guards = SlotGuards::all(self.data, places, self.rules.writes)?;
        Ok(())
    }

    /// Whether a slot is locked.
    pub fn is_locked(&self, place: DbSlot) -> bool {
        let place = partition(self.data, place);
        match &self.guards {
            SlotGuards::One(guard) => place == (guard.db_index(), guard.slot()),
            SlotGuards::Many(many) => many.find(place).is_ok(),
        }
    }

    /// If exactly one partition is locked, returns its first slot.
    pub fn only_slot(&self) -> Option<Slot> {
        match &self.guards {
            SlotGuards::One(guard) => Some(guard.slot()),
            SlotGuards::Many(many) => match &many.guards[..] {
                [((_, slot), _)] => Some(*slot),
                _ => None,
            },
        }
    }

    pub(crate) fn is_any_locked(&self) -> bool {
        match &self.guards {
            SlotGuards::One(..) => true,
            SlotGuards::Many(many) => !many.guards.is_empty(),
        }
    }

    /// Locks an additional slot, disregarding the lock order.
    ///
    /// Requires: no thread that holds `place` can wait for a slot that this command has locked. That would deadlock.
    pub fn lock_more(&mut self, place: DbSlot) {
        let guard = lock_and_wait(self.data, place, self.rules.writes);
        let place = (guard.db_index(), guard.slot());
        let many = self.guards.many();
        if let Err(at) = many.find(place) {
            many.insert(at, place, guard);
        }
    }

    /// Like [`KeyspaceAccess::lock_more`], but returns false instead of waiting, so it cannot deadlock.
    pub fn try_lock_more(&mut self, place: DbSlot) -> bool {
        let (place, many) = (partition(self.data, place), self.guards.many());
        many.focus = None;
        let Err(at) = many.find(place) else { return true };
        let Some(mut guard) = database(self.data, place.0).try_lock(place.1) else { return false };
        if self.rules.writes {
            guard.ensure_saved();
        }
        many.insert(at, place, guard);
        true
    }

    /// Whether a locked slot may contain a key of an optional type.
    pub fn may_hold(&self, of: protocol::DataType) -> bool {
        match &self.guards {
            SlotGuards::One(guard) => guard.optional_types().contains(of),
            SlotGuards::Many(many) => {
                many.guards.iter().any(|(_, guard)| guard.optional_types().contains(of))
            }
        }
    }

    /// Declares that all keys accessed from now on are in `slot` of the current database, so that lookups need not
    /// search for its guard. The slot must be locked. Pass `None` to clear the focus.
    #[inline]
    pub fn focus(&mut self, slot: Option<Slot>) {
        let db = self.db;
        if let SlotGuards::Many(many) = &mut self.guards
            && !self.is_exclusive
        {
            many.focus = slot.and_then(|slot| many.find(partition(self.data, (db, slot))).ok());
        }
    }

    /// Declares that subsequent operations access only `key`, so that its slot guard is looked up only once. Call
    /// [`KeyspaceAccess::focus`] with `None` afterwards.
    #[inline]
    pub fn focus_on(&mut self, key: &[u8]) {
        if let SlotGuards::Many(_) = &self.guards {
            self.focus(Some(Slot::of(key)));
        }
    }

    /// Reports the pending key changes to observers such as WATCH, then unlocks all slots.
    pub fn unlock(&mut self) {
        self.record_changes();
        self.is_unbounded |= self.is_any_locked();
        match &mut self.guards {
            // Keep the allocation for a caller that locks and unlocks slot after slot.
            SlotGuards::Many(MultiSlotGuards { guards, index, focus }) => {
                guards.clear();
                (*index, *focus) = (None, None);
            }
            one => *one = SlotGuards::none(),
        }
    }

    /// Allows subsequent commands to write, after saving the locked slots to any running snapshot.
    pub fn begin_writes(&mut self) {
        if std::mem::replace(&mut self.rules.writes, true) {
            return;
        }
        self.guards.each_mut(SlotGuard::ensure_saved);
    }

    /// Locks `places` in addition to the slots already held. If another thread holds any of `places`, releases all
    /// locks, locks only `places`, and returns false: other threads may have changed the dataset in between.
    pub fn lock_also(&mut self, places: &[DbSlot]) -> bool {
        let data = self.data;
        let many = self.guards.many();
        for place in places.iter().map(|&place| partition(data, place)) {
            let Err(at) = many.find(place) else { continue };
            let db = database(data, place.0);
            // Blocking is safe with exclusive access, because no other thread holds a slot for long.
            let locked = if self.is_exclusive { Some(db.lock(place.1)) } else { db.try_lock(place.1) };
            let Some(mut guard) = locked else {
                self.unlock();
                // Retry until any slow script releases the slots. This path serves clients blocked in commands such as
                // BLMOVE, which must not get a BUSY error.
                while self.lock_many(&mut places.to_vec()).is_err() {}
                return false;
            };
            if self.rules.writes {
                guard.ensure_saved();
            }
            many.insert(at, place, guard);
        }
        true
    }
}

#[inline]
pub(super) fn database(data: &Dataset, db: usize) -> &Db {
    data.keyspace.db(db).expect("a session's database exists")
}

/// Locks a slot. Fails if a slow script holds it.
#[inline(always)]
pub fn lock_slot(data: &Dataset, (db, slot): DbSlot, writes: bool) -> Result<SlotGuard<'_>, SlotBusyError> {
    let db = database(data, db);
    let mut guard = match db.try_lock(slot) {
        Some(guard) => guard,
        None => wait_for(data, db, slot).ok_or(SlotBusyError)?,
    };
    if writes {
        guard.ensure_saved();
    }
    Ok(guard)
}

#[cold]
fn wait_for<'d>(data: &Dataset, db: &'d Db, slot: Slot) -> Option<SlotGuard<'d>> {
    os::clock::note_wait();
    db.lock_unless(slot, || data.busy.is_any())
}

/// Locks a slot, and waits for it if necessary.
///
/// Requires: no slow script holds the slot.
fn lock_and_wait(data: &Dataset, (db, slot): DbSlot, writes: bool) -> SlotGuard<'_> {
    let db = database(data, db);
    if writes { db.lock_write(slot) } else { db.lock(slot) }
}
