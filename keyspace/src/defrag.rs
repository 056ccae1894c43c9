//! Defragmentation: a pass over all keys, which moves their memory out of sparse pages in short steps.
//!
//! The caller decides which pages are sparse. Moving memory does not change keys, values or their order, so it triggers
//! no snapshot copy, log entry or notification. A pass keeps only cursors between steps, so any command may run in
//! between.

pub use crate::mover::{InBlock, IsSparse, Tally};

use crate::db::Keyspace;
use crate::db::slot::SlotData;
use crate::entry::Entry;
use crate::mover::{Bookmark, Mover};
use crate::table::Item;
use protocol::slot::Slot;

/// A slot is skipped after this many steps have found it locked, because a script may hold it for a long time.
const MAX_ATTEMPTS: u32 = 20;

/// The progress of one defragmentation pass over all keys.
#[derive(Default)]
pub struct Pass {
    db: usize,
    slot: usize,
    in_slot: SlotCursor,
    attempts: u32,
}

/// The result of [`Pass::step`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    Continues,
    /// Another thread has locked the next slot. The caller should wait a moment.
    Blocked,
    Complete,
}

#[derive(Default)]
struct SlotCursor {
    /// Where to resume in the slot's auxiliary indexes, which are moved before its keys.
    extras_from: Bookmark,
    /// The number of buckets that are left. `None` before the first step.
    buckets_left: Option<usize>,
    /// Values from already visited buckets that did not fit in a step's budget.
    unfinished: Vec<Unfinished>,
}

struct Unfinished {
    key: Box<[u8]>,
    from: Bookmark,
}

impl Pass {
    /// Visits about `budget` blocks, and adds them to `tally`. Locks one slot at a time, and never waits for one.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        is_sparse: IsSparse,
        budget: usize,
        tally: &mut Tally,
    ) -> Progress {
        let mut mover = Mover::new(is_sparse, budget.max(1));
        let mut progress = Progress::Continues;
        while progress == Progress::Continues && !mover.is_exhausted() {
            progress = self.visit_slot(keyspace, &mut mover);
        }
        *tally += mover.tally;
        progress
    }

    fn visit_slot(&mut self, keyspace: &Keyspace, mover: &mut Mover) -> Progress {
        let Some(db) = keyspace.db(self.db) else { return Progress::Complete };
        let Some(slot) = db.keys_census().and_then(|census| census.next(self.slot)) else {
            *self = Pass { db: self.db + 1, ..Pass::default() };
            mover.spend(1);
            return Progress::Continues;
        };
        if slot.index() != self.slot {
            *self = Pass { db: self.db, slot: slot.index(), ..Pass::default() };
        }
        let Some(is_complete) = db.try_borrow(slot, |data| self.in_slot.advance(data, mover)) else {
            self.attempts += 1;
            if self.attempts == MAX_ATTEMPTS {
                self.leave(slot);
            }
            return Progress::Blocked;
        };
        self.attempts = 0;
        if is_complete {
            self.leave(slot);
        }
        Progress::Continues
    }

    fn leave(&mut self, slot: Slot) {
        *self = Pass { db: self.db, slot: slot.index() + 1, ..Pass::default() };
    }
}

impl SlotCursor {
    /// Continues until the budget is used up. Returns whether the slot is complete.
    fn advance(&mut self, data: &mut SlotData, mover: &mut Mover) -> bool {
        if self.buckets_left.is_none()
            && let Some(stopped_at) = data.defragment_extras(self.extras_from, mover)
        {
            self.extras_from = stopped_at;
            return false;
        }
        loop {
            if let Some(Unfinished { key, from }) = self.unfinished.pop() {
                let stopped_at = data.entry_to_move(&key).and_then(|entry| move_value(entry, from, mover));
                self.unfinished.extend(stopped_at.map(|from| Unfinished { key, from }));
            } else {
                let (left, unfinished) = (self.buckets_left.unwrap_or(usize::MAX), &mut self.unfinished);
                let visit = |entry: &mut Entry, mover: &mut Mover| unfinished.extend(move_key(entry, mover));
                self.buckets_left = Some(data.defragment_table(left, mover, visit));
            }
            let is_complete = self.buckets_left == Some(0) && self.unfinished.is_empty();
            if is_complete || mover.is_exhausted() {
                return is_complete;
            }
        }
    }
}

/// Moves an entry, and as much of its value as the budget allows.
fn move_key(entry: &mut Entry, mover: &mut Mover) -> Option<Unfinished> {
    let hits = mover.tally.hits;
    entry.defragment(mover);
    let stopped_at = match entry.object_arc() {
        None => None,
        Some(_) if mover.is_exhausted() => Some(Bookmark::default()),
        Some(_) => move_value(entry, Bookmark::default(), mover),
    };
    mover.tally.key_hits += u64::from(mover.tally.hits > hits);
    mover.tally.key_misses += u64::from(mover.tally.hits == hits);
    stopped_at.map(|from| Unfinished { key: entry.key().into(), from })
}

fn move_value(entry: &mut Entry, from: Bookmark, mover: &mut Mover) -> Option<Bookmark> {
    mover.value(from, |mover| entry.defragment_object(mover))
}

#[cfg(test)]
#[path = "defrag_tests.rs"]
mod tests;
