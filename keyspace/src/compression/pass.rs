//! A pass over all keys, which gives each string the form in which it would be stored now.
//!
//! A conversion changes nothing that a client can see, so nothing is saved for a snapshot, logged or notified. A pass holds only
//! a position between its steps, so any command may run there. A key that it misses keeps its dictionary alive.

use super::sample::SLOT_PATIENCE;
use crate::db::Keyspace;
use crate::defrag::Progress;
use crate::table::Item;

/// A step ends after the bucket with which it has visited so many keys, or has found so many bytes to convert.
const STEP_KEYS: usize = 128;
const STEP_BYTES: usize = 16 * 1024;

#[derive(Default)]
pub struct Conversion {
    db: usize,
    slot: usize,
    /// The cursor of SCAN within the slot.
    cursor: u64,
}

impl Conversion {
    /// Converts a few strings of one slot.
    pub fn step(&mut self, keyspace: &Keyspace) -> Progress {
        let Some(db) = keyspace.db(self.db) else { return Progress::Complete };
        let Some(slot) = db.keys_census().and_then(|census| census.next(self.slot)) else {
            *self = Conversion { db: self.db + 1, ..Conversion::default() };
            return Progress::Continues;
        };
        if slot.index() != self.slot {
            (self.slot, self.cursor) = (slot.index(), 0);
        }
        let Some(mut guard) = db.try_lock_for(slot, SLOT_PATIENCE) else { return Progress::Blocked };
        let (compression, mut found) = (keyspace.compression(), Vec::<Box<[u8]>>::new());
        let (mut keys, mut bytes) = (0, 0);
        loop {
            self.cursor = guard.scan(self.cursor, |entry| {
                keys += 1;
                if let Some(string) = compression.unconverted(entry) {
                    bytes += string.len();
                    found.push(entry.key().into());
                }
            });
            if self.cursor == 0 || keys >= STEP_KEYS || bytes >= STEP_BYTES {
                break;
            }
        }
        for key in found {
            guard.entry_to_move(&key).into_iter().for_each(|entry| compression.convert(entry));
        }
        guard.unlock_fairly();
        self.slot += usize::from(self.cursor == 0);
        Progress::Continues
    }
}
