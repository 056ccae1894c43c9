//! Snapshots without fork: each slot is saved before it changes.
//!
//! ```text
//!  begin (exclusive access)      walk, on the `snapshot` thread       end
//!  epoch := n ───────────────▶ for each slot with keys: ──────────▶ no epoch
//!                              lock, save if not marked n, mark
//!                                     ▲
//!  a command that locks a slot ───────┘ saves it first, if it is not marked n
//!  for writing
//! ```
//!
//! Only a small slot is saved at once. Others are saved in several steps, in the order of [`Table::scan`]. Keys before
//! the cursor are saved. A command that changes a key after the cursor saves this key first, and the walk skips it later.
//! It also saves a few more keys, if they are small. The order does not depend on the number of buckets, so the table can
//! grow and shrink meanwhile.
//!
//! A migration takes a snapshot of one slot after the other, in the same way and independently of this one.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use protocol::slot::Slot;

use crate::db::slot::SlotData;
use crate::db::{Db, Keyspace};
use crate::entry::Entry;
use crate::hash::hash;
use crate::table::{Item, Table, position};
use crate::thin::ThinBytes;
use crate::types::allocated;

/// An amount of keys. It ends at the first of the two limits.
#[derive(Clone, Copy)]
pub(crate) struct Portion {
    keys: usize,
    bytes: usize,
}

/// A larger slot is saved in several steps. So a write makes the snapshot keep less than a page of other keys.
const SMALL_SLOT: Portion = Portion { keys: 16, bytes: 2048 };
/// What the walk saves per step.
const WALK_STEP: Portion = Portion { keys: 64, bytes: 32 * 1024 };
/// What a command saves besides its own key. This way, a slot with many small keys and many writes is saved soon, and the
/// list of keys to skip stays short.
const WRITER_STEP: Portion = Portion { keys: 2, bytes: 1024 };
pub(crate) const EVERYTHING: Portion = Portion { keys: usize::MAX, bytes: usize::MAX };

/// The memory of a key in [`SlowSave::saved`], besides its bytes.
const MARK_BYTES: usize = 20;

/// What happens to keys right after they are saved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// They stay, or are changed in place.
    Kept,
    /// They are deleted, or get another value.
    Dropped,
}

/// Receives the keys of a snapshot, from the walk and from commands.
pub trait SlotSaver: Send + Sync {
    /// Saves keys. The slot is locked, so this should be fast: encode small values, and clone the reference
    /// to large ones. It is called at most once for each key, but several times for a large slot.
    fn save(&self, db: usize, slot: Slot, fate: Fate, entries: &mut dyn Iterator<Item = &Entry>);

    /// Takes over the keys of a slot that is emptied. The saver must call [`FlushedSlot::step`] until all are saved.
    fn adopt(&self, slot: FlushedSlot);

    /// Tells by how much the memory has changed in which slots record their saved keys.
    fn note_bookkeeping(&self, change_bytes: isize);
}

/// The ID of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotId(u32);

/// The state of the running snapshot.
#[derive(Default)]
pub struct Snapshots {
    /// 0 if no snapshot is running.
    epoch: AtomicU32,
    last: AtomicU32,
    saver: RwLock<Option<Arc<dyn SlotSaver>>>,
    /// SWAPDB has moved slots, perhaps to a database that the walk has passed.
    has_swapped: AtomicBool,
}

impl Keyspace {
    /// Begins a snapshot of all keys in their current state. Returns `None` if another one is running.
    ///
    /// Requires: exclusive access.
    pub fn begin_snapshot(&self, saver: Arc<dyn SlotSaver>) -> Option<SnapshotId> {
        let mut current = self.snapshots.saver.write();
        if current.is_some() {
            return None;
        }
        *current = Some(saver);
        // New slots have mark 0, so no snapshot may use it.
        let epoch = self.snapshots.last.load(Relaxed).wrapping_add(1).max(1);
        self.snapshots.last.store(epoch, Relaxed);
        self.snapshots.epoch.store(epoch, Relaxed);
        Some(SnapshotId(epoch))
    }

    /// Saves all keys that commands have not saved. Calls `pace` between locks, which can wait, or cancel the
    /// walk. Returns true if everything was saved, and false if the walk or the snapshot was cancelled.
    pub fn walk_snapshot(&self, id: SnapshotId, mut pace: impl FnMut() -> ControlFlow<()>) -> bool {
        loop {
            self.snapshots.has_swapped.store(false, SeqCst);
            if !self.dbs().iter().all(|db| self.walk_db(id, db, &mut pace)) {
                return false;
            }
            if !self.snapshots.has_swapped.load(SeqCst) {
                return true;
            }
        }
    }

    fn walk_db(&self, id: SnapshotId, db: &Db, pace: &mut impl FnMut() -> ControlFlow<()>) -> bool {
        let mut from = 0;
        while let Some(slot) = db.keys_census().and_then(|census| census.next(from)) {
            while !self.walk_slot(id, db, slot) {
                if pace().is_break() {
                    return false;
                }
            }
            if self.snapshots.running() != Some(id.0) || pace().is_break() {
                return false;
            }
            from = slot.index() + 1;
        }
        true
    }

    /// Ends a snapshot, even if it is not complete. Does not need exclusive access.
    pub fn end_snapshot(&self, id: SnapshotId) {
        let mut saver = self.snapshots.saver.write();
        if self.snapshots.running() == Some(id.0) {
            self.snapshots.epoch.store(0, Relaxed);
            *saver = None;
        }
    }

    /// Frees the records of saved keys that an incomplete snapshot has left. A locked slot frees its own at its next change.
    ///
    /// Requires: no snapshot is running or begins.
    pub fn tidy_after_snapshot(&self) {
        for db in self.dbs() {
            for slot in self.used_slots(&[db.index()]) {
                db.try_borrow(slot, SlotData::take_slow_save);
            }
        }
    }

    pub fn is_snapshot_running(&self) -> bool {
        self.snapshots.running().is_some()
    }

    /// Saves a slot, or a part of it. Returns true if the whole slot is saved.
    fn walk_slot(&self, id: SnapshotId, db: &Db, slot: Slot) -> bool {
        if self.snapshots.running() != Some(id.0) {
            return true;
        }
        let mut guard = db.lock_write(slot);
        guard.step_slow_save(WALK_STEP)
    }
}

/// Snapshots of one slot, in all databases. A slot can have one at a time.
impl Keyspace {
    /// Begins such a snapshot. Calls `at_moment` while no command can change the slot. Returns `None` if it stays locked.
    ///
    /// Requires: no other thread has exclusive access.
    pub fn begin_slot_snapshot<R>(
        &self,
        slot: Slot,
        saver: &Arc<dyn SlotSaver>,
        at_moment: impl FnOnce() -> R,
    ) -> Option<R> {
        const PATIENCE: Duration = Duration::from_millis(1);
        let used = || self.dbs().iter().filter(|db| db.used_cell(slot).is_some());
        let guards: Vec<_> = used().map(|db| db.try_lock_for(slot, PATIENCE)).collect::<Option<_>>()?;
        let moment = at_moment();
        // A command may have begun to use another database meanwhile.
        if used().count() != guards.len() {
            return None;
        }
        for mut guard in guards.into_iter().filter(|guard| !guard.is_empty()) {
            let save = SlowSave::new(saver, guard.db_index(), slot);
            guard.start_own_save(save);
        }
        Some(moment)
    }

    /// Saves some keys of the slot. Returns true if all are saved, or the saver has been dropped.
    pub fn step_slot_snapshot(&self, slot: Slot) -> bool {
        let mut used = self.dbs().iter().filter(|db| db.used_cell(slot).is_some());
        used.all(|db| {
            let mut guard = db.lock(slot);
            let is_done = guard.step_own_save(WALK_STEP);
            guard.unlock_fairly();
            is_done
        })
    }
}

impl Snapshots {
    #[inline]
    pub(crate) fn running(&self) -> Option<u32> {
        // Relaxed ordering is sufficient, because the value is set with exclusive access, which synchronizes
        // the threads.
        match self.epoch.load(Relaxed) {
            0 => None,
            epoch => Some(epoch),
        }
    }

    /// Saves a slot and marks it with `epoch`.
    #[cold]
    pub(crate) fn save(self: &Arc<Self>, epoch: u32, db: usize, slot: Slot, data: &mut SlotData) {
        let Some(saver) = self.saver.read().clone() else { return };
        data.epoch = epoch;
        if data.len() > SMALL_SLOT.keys
            || data.iter().map(Entry::memory_bytes).sum::<usize>() > SMALL_SLOT.bytes
        {
            data.start_slow_save(SlowSave::new(&saver, db, slot));
        } else if !data.is_empty() {
            saver.save(db, slot, Fate::Kept, &mut data.iter());
        }
    }

    /// Must be called before two slots that are swapped are unlocked.
    pub(crate) fn note_swap(&self) {
        self.has_swapped.store(true, SeqCst);
    }
}

/// What a command is about to do with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    InPlace,
    Replacement,
    Removal,
}

/// The state of saving a slot in several steps.
pub(crate) struct SlowSave {
    /// Invalid when the snapshot has ended.
    saver: Weak<dyn SlotSaver>,
    /// The database that had the keys when the snapshot began.
    db: usize,
    slot: Slot,
    /// Keys before this position are saved. The order is that of [`Table::scan`].
    cursor: u64,
    /// Keys after the cursor that must be skipped, because a command has saved or added them. Deleted keys are not here.
    saved: Table<ThinBytes>,
    /// What [`SlotSaver::note_bookkeeping`] has been told.
    noted_bytes: isize,
}

impl SlowSave {
    fn new(saver: &Arc<dyn SlotSaver>, db: usize, slot: Slot) -> SlowSave {
        let saved = Table::new();
        let mut save = SlowSave { saver: Arc::downgrade(saver), db, slot, cursor: 0, saved, noted_bytes: 0 };
        save.note(&**saver, SlotData::SLOW_SAVE_BYTES as isize);
        save
    }

    fn note(&mut self, saver: &dyn SlotSaver, change_bytes: isize) {
        self.noted_bytes += change_bytes;
        saver.note_bookkeeping(change_bytes);
    }

    /// Saves about a portion of the remaining keys, and at least one bucket. Returns true if all are saved.
    pub(crate) fn step(&mut self, table: &Table<Entry>, portion: Portion) -> bool {
        table.prefetch_scan(self.cursor, portion.keys.min(WALK_STEP.keys), Entry::prefetch_with_value);
        self.saver.upgrade().is_none_or(|saver| self.advance(&*saver, table, portion, usize::MAX))
    }

    /// Like [`SlowSave::step`], but stops before a bucket whose unsaved keys have more than `max_bucket_bytes`.
    fn advance(
        &mut self,
        saver: &dyn SlotSaver,
        table: &Table<Entry>,
        portion: Portion,
        max_bucket_bytes: usize,
    ) -> bool {
        let (mut entries, mut skipped) =
            (Vec::with_capacity(2 * portion.keys.min(WALK_STEP.keys)), Vec::new());
        let (mut bytes, mut is_done) = (0, false);
        while !is_done && entries.len() + skipped.len() < portion.keys && bytes < portion.bytes {
            let before = (entries.len(), skipped.len());
            let next = table.scan(self.cursor, |entry| {
                let is_saved =
                    !self.saved.is_empty() && self.saved.find(hash(entry.key()), entry.key()).is_some();
                if is_saved { &mut skipped } else { &mut entries }.push(entry);
            });
            let bucket_bytes: usize = entries[before.0..].iter().copied().map(Entry::memory_bytes).sum();
            if bucket_bytes > max_bucket_bytes {
                entries.truncate(before.0);
                skipped.truncate(before.1);
                break;
            }
            (self.cursor, is_done, bytes) = (next, next == 0, bytes + bucket_bytes);
        }
        skipped.into_iter().for_each(|entry| _ = self.unmark(saver, hash(entry.key()), entry.key()));
        if !entries.is_empty() {
            saver.save(self.db, self.slot, Fate::Kept, &mut entries.into_iter());
        }
        is_done
    }

    /// Returns whether the key was marked as saved.
    fn unmark(&mut self, saver: &dyn SlotSaver, hash: u64, key: &[u8]) -> bool {
        let was_marked = self.saved.remove(hash, key).is_some();
        if was_marked {
            self.note(saver, -mark_bytes(key));
        }
        was_marked
    }

    /// Must be called before `key` is changed, removed or added. Returns true if all keys are saved.
    pub(crate) fn before_change(
        &mut self,
        table: &Table<Entry>,
        hash: u64,
        key: &[u8],
        change: Change,
    ) -> bool {
        let Some(saver) = self.saver.upgrade() else { return true };
        if position(hash) < self.cursor {
            return false;
        }
        let is_marked = match change {
            Change::Removal => self.unmark(&*saver, hash, key),
            _ => self.saved.find(hash, key).is_some(),
        };
        if is_marked {
            return false;
        }
        let is_done = self.advance(&*saver, table, WRITER_STEP, WRITER_STEP.bytes);
        if is_done || position(hash) < self.cursor {
            return is_done;
        }
        if let Some(entry) = table.find(hash, key) {
            let fate = if change == Change::InPlace { Fate::Kept } else { Fate::Dropped };
            saver.save(self.db, self.slot, fate, &mut std::iter::once(entry));
        }
        if change != Change::Removal {
            self.saved.insert(hash, ThinBytes::new(key));
            self.note(&*saver, mark_bytes(key));
        }
        false
    }

    /// Gives the keys to the snapshot. Returns them if it has ended.
    pub(crate) fn hand_over(self, table: Table<Entry>) -> Option<Table<Entry>> {
        let Some(saver) = self.saver.upgrade() else { return Some(table) };
        saver.adopt(FlushedSlot { save: self, table });
        None
    }
}

impl Drop for SlowSave {
    fn drop(&mut self) {
        if let Some(saver) = self.saver.upgrade() {
            saver.note_bookkeeping(-self.noted_bytes);
        }
    }
}

fn mark_bytes(key: &[u8]) -> isize {
    (allocated(key.len()) + MARK_BYTES) as isize
}

/// The keys of a slot that FLUSHDB has emptied before the snapshot has saved all of them.
pub struct FlushedSlot {
    save: SlowSave,
    table: Table<Entry>,
}

impl FlushedSlot {
    /// Passes some keys to [`SlotSaver::save`]. Returns true if all are saved.
    pub fn step(&mut self) -> bool {
        self.save.step(&self.table, WALK_STEP)
    }

    /// Returns the memory that dropping the slot would free. Visits all keys.
    pub fn unshared_bytes(&self) -> usize {
        self.table.memory_bytes() + self.table.iter_prefetched().map(Entry::unshared_bytes).sum::<usize>()
    }
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
