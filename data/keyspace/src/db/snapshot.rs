//! Point-in-time snapshots without `fork`. A background thread saves the slots in order (the *walk*). A command that is
//! about to change data that the walk has not reached saves that data first.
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
//! Only tiny slots are saved in one step. Larger slots are saved incrementally, in [`Table::scan`] order, so keys
//! before the cursor are already saved. A command that changes a key after the cursor saves just that key, and leaves a
//! [`ChangeMark`] so that the walk skips it. If only the expiry changes, the mark instead records the old expiry, and
//! the key is saved later. The scan order does not depend on the number of buckets, so the slot's hash table can be
//! resized during the save.
//!
//! Slot migration uses the same mechanism to snapshot one slot at a time, independently of any full snapshot.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use protocol::slot::Slot;

use crate::db::slot::SlotData;
use crate::db::{Db, Keyspace};
use crate::entry::Entry;
use crate::hash::hash;
use crate::key_counts::KeyCounts;
use crate::table::{Table, TableItem, position};

/// Limits how much one step saves. The step ends when either limit is reached.
#[derive(Clone, Copy)]
pub(crate) struct SaveStepLimit {
    keys: usize,
    bytes: usize,
}

/// A slot within these limits is saved in one step, because copying its keys takes no more memory than an
/// [`IncrementalSave`] would.
const SMALL_SLOT: SaveStepLimit =
    SaveStepLimit { keys: 16, bytes: SlotData::INCREMENTAL_SAVE_BYTES + ChangeMarkTable::BUCKET_BYTES };
/// How much the snapshot thread saves each time it locks a slot.
const WALK_STEP: SaveStepLimit = SaveStepLimit { keys: 64, bytes: 32 * 1024 };
pub(crate) const EVERYTHING: SaveStepLimit = SaveStepLimit { keys: usize::MAX, bytes: usize::MAX };

/// Receives the keys of a snapshot, from the walk and from commands.
pub trait SlotSaver: Send + Sync {
    /// Saves `entries`. The slot is locked, so implementations should be fast: encode small values, and clone
    /// references to large ones. Each key is passed at most once, but a large slot takes several calls. If `change` is
    /// `Some`, a command triggered the save and is about to make that change to the key.
    fn save(
        &self,
        db: usize,
        slot: Slot,
        change: Option<KeyChangeKind>,
        entries: &mut dyn Iterator<Item = &Entry>,
    );

    /// Takes ownership of the keys of a slot that was flushed during the snapshot. The saver must call
    /// [`FlushedSlot::step`] until it returns true.
    fn adopt(&self, slot: FlushedSlot);

    /// Reports a change in the memory that slots use to track which keys are saved.
    fn note_bookkeeping(&self, change_bytes: isize);
}

/// The ID of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotId(u32);

/// The state of the running snapshot.
#[derive(Default)]
pub struct SnapshotState {
    /// The ID of the running snapshot, or 0 if there is none.
    epoch: AtomicU32,
    last: AtomicU32,
    saver: RwLock<Option<Arc<dyn SlotSaver>>>,
}

impl Keyspace {
    /// Begins a snapshot of all keys in their current state. Returns `None` if another one is running.
    ///
    /// Requires: exclusive access, meaning that no other thread is executing commands.
    pub fn begin_snapshot(&self, saver: Arc<dyn SlotSaver>) -> Option<SnapshotId> {
        let mut current = self.snapshots.saver.write();
        if current.is_some() {
            return None;
        }
        *current = Some(saver);
        self.dbs.stored().iter().for_each(|db| db.saved_index.store(db.index(), Relaxed));
        // New slots have epoch 0, so no snapshot may use that epoch.
        let epoch = self.snapshots.last.load(Relaxed).wrapping_add(1).max(1);
        self.snapshots.last.store(epoch, Relaxed);
        self.snapshots.epoch.store(epoch, Relaxed);
        Some(SnapshotId(epoch))
    }

    /// Saves all keys that commands have not already saved. Calls `pace` between steps, with no slot locked, so that
    /// the caller can throttle or cancel the walk. Returns true if everything was saved, and false if the walk or the
    /// snapshot was canceled.
    pub fn walk_snapshot(&self, id: SnapshotId, mut pace: impl FnMut() -> ControlFlow<()>) -> bool {
        self.dbs.stored().iter().all(|db| self.walk_db(id, db, &mut pace))
    }

    fn walk_db(&self, id: SnapshotId, db: &Db, pace: &mut impl FnMut() -> ControlFlow<()>) -> bool {
        let mut from = 0;
        while let Some(slot) = db.key_counts().and_then(|key_counts| key_counts.next(from)) {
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

    /// Frees the per-slot state left by an aborted snapshot. A locked slot is skipped, and its state is freed the next
    /// time it is modified.
    ///
    /// Requires: no snapshot is running or starts during the call.
    pub fn tidy_after_snapshot(&self) {
        for db in self.dbs.stored() {
            for slot in db.key_counts().into_iter().flat_map(KeyCounts::slots) {
                db.try_borrow(slot, SlotData::take_incremental_save);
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
        guard.step_incremental_save(WALK_STEP)
    }
}

/// Snapshots of a single slot across all databases. Each slot can have at most one in progress.
impl Keyspace {
    /// Begins a snapshot of `slot`, and returns the result of `at_moment`. The callback runs while no command can
    /// change the slot, so it can capture state that is consistent with the snapshot. Returns `None` if the slot could
    /// not be locked in all databases.
    ///
    /// Requires: no other thread has exclusive access.
    pub fn begin_slot_snapshot<R>(
        &self,
        slot: Slot,
        saver: &Arc<dyn SlotSaver>,
        at_moment: impl FnOnce() -> R,
    ) -> Option<R> {
        const TIMEOUT: Duration = Duration::from_millis(1);
        let used = || self.dbs().iter().filter(|db| db.used_cell(slot).is_some());
        let guards: Vec<_> = used().map(|db| db.try_lock_for(slot, TIMEOUT)).collect::<Option<_>>()?;
        let moment = at_moment();
        // A database allocates a slot's lock on first use, and only the existing locks were taken above. If another has
        // appeared since, a command may have written to the slot in that database, so give up.
        if used().count() != guards.len() {
            return None;
        }
        for mut guard in guards.into_iter().filter(|guard| !guard.is_empty()) {
            let save = IncrementalSave::new(saver, guard.db_index(), slot);
            guard.start_single_slot_save(save);
        }
        Some(moment)
    }

    /// Saves some keys of the slot. Returns true if all are saved, or the saver has been dropped.
    pub fn step_slot_snapshot(&self, slot: Slot) -> bool {
        let mut used = self.dbs().iter().filter(|db| db.used_cell(slot).is_some());
        used.all(|db| {
            let mut guard = db.lock(slot);
            let is_done = guard.step_single_slot_save(WALK_STEP);
            guard.unlock_fairly();
            is_done
        })
    }
}

impl SnapshotState {
    #[inline]
    pub(crate) fn running(&self) -> Option<u32> {
        // Relaxed ordering is sufficient: a snapshot begins under exclusive access, which already synchronizes the
        // threads.
        match self.epoch.load(Relaxed) {
            0 => None,
            epoch => Some(epoch),
        }
    }

    /// Marks a slot with `epoch` and saves it. A small slot is saved immediately, and a larger slot starts an
    /// incremental save.
    #[cold]
    pub(crate) fn save(self: &Arc<Self>, epoch: u32, db: usize, slot: Slot, data: &mut SlotData) {
        let Some(saver) = self.saver.read().clone() else { return };
        data.epoch = epoch;
        if data.len() > SMALL_SLOT.keys
            || data.iter().map(Entry::memory_bytes).sum::<usize>() > SMALL_SLOT.bytes
        {
            data.start_incremental_save(IncrementalSave::new(&saver, db, slot));
        } else if !data.is_empty() {
            saver.save(db, slot, None, &mut data.iter());
        }
    }
}

/// What a command is about to do with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyChangeKind {
    Expiry,
    InPlace,
    InPlaceOrCreation,
    Replacement,
    Removal,
}

/// Records that commands have changed the keys with a given hash before the walk reached them. Marks are indexed by
/// hash instead of by key, so they have a small, fixed size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeMark {
    /// All keys with this hash are already saved, or were created after the snapshot began.
    Saved,
    /// Exactly one key has this hash, and it had this expiry when the snapshot began. Stored as bytes to avoid an
    /// `i64`'s padding.
    OldExpiry(Option<[u8; 8]>),
}

impl TableItem for ([u8; 8], ChangeMark) {
    fn key(&self) -> &[u8] {
        &self.0
    }
}

#[derive(Default)]
struct ChangeMarkTable(Table<([u8; 8], ChangeMark)>);

impl ChangeMarkTable {
    const BUCKET_BYTES: usize = 128;

    fn get(&self, key_hash: u64) -> Option<ChangeMark> {
        let id = key_hash.to_ne_bytes();
        self.0.find(hash(&id), &id).map(|&(_, mark)| mark)
    }

    fn set(&mut self, key_hash: u64, mark: Option<ChangeMark>) {
        let id = key_hash.to_ne_bytes();
        match mark {
            Some(mark) => self.0.replace(hash(&id), (id, mark)),
            None => self.0.remove(hash(&id), &id),
        };
    }

    /// Estimates the memory used, assuming about seven marks per two buckets, including overflow buckets.
    fn memory_bytes(&self) -> usize {
        (self.0.len() * 2).div_ceil(7) * Self::BUCKET_BYTES
    }
}

/// The state of saving a slot in several steps.
pub(crate) struct IncrementalSave {
    /// The destination for saved keys. The reference is weak, so a failed upgrade signals that the snapshot has ended.
    saver: Weak<dyn SlotSaver>,
    /// The database that held the keys when the snapshot began. SWAPDB may have moved them since.
    db: usize,
    slot: Slot,
    /// Keys before this [`Table::scan`] position are already saved.
    cursor: u64,
    /// Marks for the changed keys that still exist and lie ahead of the cursor.
    marks: ChangeMarkTable,
}

impl IncrementalSave {
    fn new(saver: &Arc<dyn SlotSaver>, db: usize, slot: Slot) -> IncrementalSave {
        saver.note_bookkeeping(SlotData::INCREMENTAL_SAVE_BYTES as isize);
        IncrementalSave {
            saver: Arc::downgrade(saver),
            db,
            slot,
            cursor: 0,
            marks: ChangeMarkTable::default(),
        }
    }

    fn set_mark(&mut self, saver: &dyn SlotSaver, key_hash: u64, mark: Option<ChangeMark>) {
        let before_bytes = self.marks.memory_bytes();
        self.marks.set(key_hash, mark);
        saver.note_bookkeeping(self.marks.memory_bytes() as isize - before_bytes as isize);
    }

    /// Saves the next keys, up to about `portion` but at least one bucket. Returns true if all keys are saved.
    pub(crate) fn step(&mut self, table: &Table<Entry>, portion: SaveStepLimit) -> bool {
        let Some(saver) = self.saver.upgrade() else { return true };
        let expected_keys = portion.keys.min(WALK_STEP.keys);
        table.prefetch_scan(self.cursor, expected_keys, Entry::prefetch_with_value);
        let mut entries = Vec::with_capacity(2 * expected_keys);
        let mut bytes = 0;
        let mut is_done = false;
        while !is_done && entries.len() < portion.keys && bytes < portion.bytes {
            self.cursor = table.scan(self.cursor, |entry| {
                bytes += entry.memory_bytes();
                entries.push(entry);
            });
            is_done = self.cursor == 0;
        }
        let mut passed = Vec::new();
        if !self.marks.0.is_empty() {
            entries.retain(|entry| {
                let key_hash = hash(entry.key());
                let Some(mark) = self.marks.get(key_hash) else { return true };
                self.save_key(&*saver, entry, Some(mark), None);
                passed.push(key_hash);
                false
            });
        }
        passed.into_iter().for_each(|key_hash| self.set_mark(&*saver, key_hash, None));
        if !entries.is_empty() {
            saver.save(self.db, self.slot, None, &mut entries.into_iter());
        }
        is_done
    }

    /// Saves a key as it was when the snapshot began. Does nothing if the key is already saved or was created later.
    fn save_key(
        &self,
        saver: &dyn SlotSaver,
        entry: &Entry,
        mark: Option<ChangeMark>,
        change: Option<KeyChangeKind>,
    ) {
        let old = match mark {
            None => entry,
            Some(ChangeMark::OldExpiry(at_ms)) => &entry.with(entry.key(), at_ms.map(i64::from_ne_bytes)),
            Some(ChangeMark::Saved) => return,
        };
        saver.save(self.db, self.slot, change, &mut std::iter::once(old));
    }

    /// Preserves the state that `key` had when the snapshot began. Must be called before the key is changed, removed or
    /// added. Returns true if the slot has nothing left to save.
    pub(crate) fn before_change(
        &mut self,
        table: &Table<Entry>,
        key_hash: u64,
        key: &[u8],
        change: KeyChangeKind,
    ) -> bool {
        let Some(saver) = self.saver.upgrade() else { return true };
        if position(key_hash) < self.cursor {
            return false;
        }
        let mark = self.marks.get(key_hash);
        let entry = table.find(key_hash, key);
        let may_create = matches!(change, KeyChangeKind::InPlaceOrCreation | KeyChangeKind::Replacement);
        if entry.is_none() && !may_create
            || mark == Some(ChangeMark::Saved) && change != KeyChangeKind::Removal
        {
            return false;
        }
        let mut is_alone = true;
        for other in table.with_hash(key_hash).filter(|other| other.key() != key) {
            self.save_key(&*saver, other, mark, None);
            is_alone = false;
        }
        let next = match entry {
            Some(entry) if is_alone && change == KeyChangeKind::Expiry => {
                mark.or(Some(ChangeMark::OldExpiry(entry.expire_at_ms().map(i64::to_ne_bytes))))
            }
            Some(entry) => {
                self.save_key(&*saver, entry, mark, Some(change));
                (!is_alone || change != KeyChangeKind::Removal).then_some(ChangeMark::Saved)
            }
            None => Some(ChangeMark::Saved),
        };
        self.set_mark(&*saver, key_hash, next);
        // The walk skips empty slots, so finish the save here if the last key is being removed.
        change == KeyChangeKind::Removal && table.len() == 1
    }

    /// Transfers ownership of the table to the snapshot. Returns the table if the snapshot has ended.
    pub(crate) fn hand_over(self, table: Table<Entry>) -> Option<Table<Entry>> {
        let Some(saver) = self.saver.upgrade() else { return Some(table) };
        saver.adopt(FlushedSlot { save: self, table });
        None
    }
}

impl Drop for IncrementalSave {
    fn drop(&mut self) {
        if let Some(saver) = self.saver.upgrade() {
            saver
                .note_bookkeeping(-((SlotData::INCREMENTAL_SAVE_BYTES + self.marks.memory_bytes()) as isize));
        }
    }
}

/// The keys of a slot that was flushed before the snapshot finished saving it.
pub struct FlushedSlot {
    save: IncrementalSave,
    table: Table<Entry>,
}

impl FlushedSlot {
    /// Passes some keys to [`SlotSaver::save`]. Returns true if all are saved.
    pub fn step(&mut self) -> bool {
        self.save.step(&self.table, WALK_STEP)
    }

    /// Returns the number of bytes that dropping the slot would free. Visits all keys.
    pub fn unshared_bytes(&self) -> usize {
        self.table.memory_bytes() + self.table.iter_prefetched().map(Entry::unshared_bytes).sum::<usize>()
    }
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
