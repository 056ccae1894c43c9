//! Active defragmentation: an incremental pass over all keys that moves their allocations (*blocks*) out of sparsely
//! used memory pages.
//!
//! The caller decides which pages are sparse. Moving memory does not change keys, values or their order, so a running
//! snapshot need not save them first, nothing is propagated to the AOF or replicas, and no client is notified. A pass
//! keeps only cursors between steps, so any command may run in between.

pub use crate::defragmenter::{DefragCounts, ErasedValue, SparsePagePredicate};

use crate::db::Keyspace;
use crate::db::slot::SlotData;
use crate::defragmenter::{DefragResumePoint, Defragmenter};
use crate::entry::Entry;
use crate::table::TableItem;
use protocol::slot::Slot;

/// The number of failed lock attempts after which a slot is skipped, because a script may hold the lock for a long
/// time.
const MAX_ATTEMPTS: u32 = 20;

/// The progress of one defragmentation pass over all keys.
#[derive(Default)]
pub struct DefragPass {
    db: usize,
    slot: usize,
    in_slot: SlotCursor,
    attempts: u32,
}

/// The result of [`DefragPass::step`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DefragPassStatus {
    Continues,
    /// Another thread holds the lock on the next slot. The caller should retry after a short delay.
    Blocked,
    Complete,
}

#[derive(Default)]
struct SlotCursor {
    /// Where to resume in the slot's auxiliary indexes, which are moved before its keys.
    extras_from: DefragResumePoint,
    /// The number of hash table buckets still to visit, or `None` if the table scan has not started.
    buckets_left: Option<usize>,
    /// Values in already visited buckets that were not completely moved because a step ran out of budget.
    unfinished: Vec<PartlyMovedValue>,
}

struct PartlyMovedValue {
    key: Box<[u8]>,
    from: DefragResumePoint,
}

impl DefragPass {
    /// Visits about `budget` blocks, and counts in `tally` how many were moved (hits) or left in place (misses). Locks
    /// one slot at a time, and never waits for a lock.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        is_sparse: SparsePagePredicate,
        budget: usize,
        tally: &mut DefragCounts,
    ) -> DefragPassStatus {
        let mut defragmenter = Defragmenter::new(is_sparse, budget.max(1));
        let mut progress = DefragPassStatus::Continues;
        while progress == DefragPassStatus::Continues && !defragmenter.is_exhausted() {
            progress = self.visit_slot(keyspace, &mut defragmenter);
        }
        *tally += defragmenter.tally;
        progress
    }

    fn visit_slot(&mut self, keyspace: &Keyspace, defragmenter: &mut Defragmenter) -> DefragPassStatus {
        let Some(db) = keyspace.db(self.db) else { return DefragPassStatus::Complete };
        let Some(slot) = db.key_counts().and_then(|key_counts| key_counts.next(self.slot)) else {
            *self = DefragPass { db: self.db + 1, ..DefragPass::default() };
            defragmenter.spend(1);
            return DefragPassStatus::Continues;
        };
        if slot.index() != self.slot {
            *self = DefragPass { db: self.db, slot: slot.index(), ..DefragPass::default() };
        }
        let Some(is_complete) = db.try_borrow(slot, |data| self.in_slot.advance(data, defragmenter)) else {
            self.attempts += 1;
            if self.attempts == MAX_ATTEMPTS {
                self.leave(slot);
            }
            return DefragPassStatus::Blocked;
        };
        self.attempts = 0;
        if is_complete {
            self.leave(slot);
        }
        DefragPassStatus::Continues
    }

    fn leave(&mut self, slot: Slot) {
        *self = DefragPass { db: self.db, slot: slot.index() + 1, ..DefragPass::default() };
    }
}

impl SlotCursor {
    /// Defragments the slot until it is finished or the budget runs out. Returns whether the slot is finished.
    fn advance(&mut self, data: &mut SlotData, defragmenter: &mut Defragmenter) -> bool {
        if self.buckets_left.is_none()
            && let Some(stopped_at) = data.defragment_extras(self.extras_from, defragmenter)
        {
            self.extras_from = stopped_at;
            return false;
        }
        loop {
            if let Some(PartlyMovedValue { key, from }) = self.unfinished.pop() {
                let stopped_at =
                    data.entry_to_move(&key).and_then(|entry| move_value(entry, from, defragmenter));
                self.unfinished.extend(stopped_at.map(|from| PartlyMovedValue { key, from }));
            } else {
                let left = self.buckets_left.unwrap_or(usize::MAX);
                let unfinished = &mut self.unfinished;
                let visit = |entry: &mut Entry, defragmenter: &mut Defragmenter| {
                    unfinished.extend(move_key(entry, defragmenter))
                };
                self.buckets_left = Some(data.defragment_table(left, defragmenter, visit));
            }
            let is_complete = self.buckets_left == Some(0) && self.unfinished.is_empty();
            if is_complete || defragmenter.is_exhausted() {
                return is_complete;
            }
        }
    }
}

/// Moves an entry, and as much of its value as the budget allows.
fn move_key(entry: &mut Entry, defragmenter: &mut Defragmenter) -> Option<PartlyMovedValue> {
    let hits = defragmenter.tally.hits;
    entry.defragment(defragmenter);
    let stopped_at = match entry.object_arc() {
        None => None,
        Some(_) if defragmenter.is_exhausted() => Some(DefragResumePoint::default()),
        Some(_) => move_value(entry, DefragResumePoint::default(), defragmenter),
    };
    defragmenter.tally.key_hits += u64::from(defragmenter.tally.hits > hits);
    defragmenter.tally.key_misses += u64::from(defragmenter.tally.hits == hits);
    stopped_at.map(|from| PartlyMovedValue { key: entry.key().into(), from })
}

fn move_value(
    entry: &mut Entry,
    from: DefragResumePoint,
    defragmenter: &mut Defragmenter,
) -> Option<DefragResumePoint> {
    defragmenter.value(from, |defragmenter| entry.defragment_object(defragmenter))
}

#[cfg(test)]
#[path = "defrag_tests.rs"]
mod tests;
