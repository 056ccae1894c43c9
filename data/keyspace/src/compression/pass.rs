//! An incremental pass over all keys that recompresses each string with the current dictionary.
//!
//! Recompression is invisible to clients, so it does not count as a write: no old value is preserved for a running
//! snapshot, nothing is propagated to the AOF or replicas, and no notification is sent. A pass keeps only a cursor
//! between steps, so any command may run in between. A key that the pass misses keeps its old dictionary alive.
//!
//! A sample can favor the wrong dictionary, so each new dictionary starts with a *trial*. The first pass recompresses
//! only the strings that would not grow, and records how much the rest would grow. If the total size would increase,
//! the previous dictionary is restored. A second pass then recompresses any strings that do not yet use the winning
//! dictionary.
//!
//! **Invariant:** at no point do the strings need more memory than before the trial.

use super::sample::SLOT_TIMEOUT;
use super::streams::StreamConversion;
use crate::compressor::{CompressionMode, DictionaryCodec, StringCompressor, WrittenKeys};
use crate::db::Keyspace;
use crate::defrag::DefragPassStatus;
use crate::entry::{Entry, KeyLayout};
use crate::table::TableItem;
use protocol::Slot;
use std::sync::Arc;

/// A step ends at the next bucket boundary after it has visited `STEP_KEYS` keys or found `STEP_BYTES` bytes to
/// convert.
const STEP_KEYS: usize = 128;
const STEP_BYTES: usize = 16 * 1024;

#[derive(Default)]
pub struct RecompressionPass {
    position: KeyspaceCursor,
    trial: Option<DictionaryTrial>,
    /// If set, the pass converts only these keys.
    only: Option<WrittenKeys>,
    /// Whether the pass leaves the strings alone that would grow.
    only_shrinks: bool,
    freed_bytes: i64,
    streams: StreamConversion,
}

#[derive(Default)]
struct KeyspaceCursor {
    db: usize,
    slot: usize,
    /// The scan cursor within the slot.
    cursor: u64,
}

struct DictionaryTrial {
    previous: Arc<DictionaryCodec>,
    candidate: Arc<DictionaryCodec>,
    /// The net bytes that the candidate saves over all visited strings. Strings that would grow count negatively.
    gain_bytes: i64,
    needs_second_pass: bool,
}

impl RecompressionPass {
    pub(super) fn with_trial(
        previous: Arc<DictionaryCodec>,
        candidate: Arc<DictionaryCodec>,
    ) -> RecompressionPass {
        let trial = DictionaryTrial { previous, candidate, gain_bytes: 0, needs_second_pass: false };
        RecompressionPass { trial: Some(trial), ..RecompressionPass::default() }
    }

    /// Creates a pass that converts only the strings that do not grow. With `only`, it skips all other keys.
    pub fn shrinking(only: Option<WrittenKeys>) -> RecompressionPass {
        RecompressionPass { only, only_shrinks: true, ..RecompressionPass::default() }
    }

    pub fn freed_bytes(&self) -> u64 {
        (self.freed_bytes + self.streams.freed_bytes as i64).max(0) as u64
    }

    /// Whether the pass has left a stream uncompressed because it was shared, so that another pass may free more.
    pub fn has_skipped(&self) -> bool {
        self.streams.has_skipped
    }

    /// Advances the pass by recompressing a small batch of strings in one slot.
    pub fn step(&mut self, keyspace: &Keyspace) -> DefragPassStatus {
        if let Some(status) = self.streams.step(keyspace, STEP_BYTES) {
            return status;
        }
        let compression = keyspace.compression();
        let position = &mut self.position;
        let Some(db) = keyspace.db(position.db) else { return self.end_pass(compression) };
        let Some(slot) = db.key_counts().and_then(|key_counts| key_counts.next(position.slot)) else {
            *position = KeyspaceCursor { db: position.db + 1, ..KeyspaceCursor::default() };
            return DefragPassStatus::Continues;
        };
        if slot.index() != position.slot {
            position.slot = slot.index();
            position.cursor = 0;
        }
        let Some(mut guard) = db.try_lock_for(slot, SLOT_TIMEOUT) else { return DefragPassStatus::Blocked };
        let (mut found, mut keys, mut bytes) = (Vec::<Box<[u8]>>::new(), 0, 0);
        loop {
            position.cursor = guard.scan(position.cursor, |entry| {
                keys += 1;
                if compression.mode() == CompressionMode::All && !self.only_shrinks {
                    self.streams.add(position.db, entry);
                }
                if self.only.as_ref().is_some_and(|only| !only.contains(entry.key())) {
                    return;
                }
                if let Some(string) = compression.unconverted(entry) {
                    bytes += string.len();
                    found.push(entry.key().into());
                } else if let Some(trial) = &mut self.trial
                    && let Some(string) = entry.compressible_text().filter(|_| entry.is_compressed())
                {
                    // The string was written during the trial and already uses the candidate. Measure it with the
                    // previous dictionary to include it in the comparison.
                    bytes += string.len();
                    let previous_bytes =
                        trial.previous.memory_bytes(KeyLayout::of(entry), &string.to_bytes());
                    trial.gain_bytes += previous_bytes as i64 - memory_bytes(entry);
                }
            });
            if position.cursor == 0 || keys >= STEP_KEYS || bytes >= STEP_BYTES {
                break;
            }
        }
        position.slot += usize::from(position.cursor == 0);
        for key in found {
            guard.entry_to_move(&key).into_iter().for_each(|entry| self.convert(compression, entry));
        }
        guard.unlock_fairly();
        DefragPassStatus::Continues
    }

    fn convert(&mut self, compression: &StringCompressor, entry: &mut Entry) {
        let Some(converted) = compression.converted(entry) else { return };
        let gain_bytes = memory_bytes(entry) - memory_bytes(&converted);
        if self.only_shrinks && gain_bytes < 0 {
            return;
        }
        if let Some(trial) = &mut self.trial {
            trial.gain_bytes += gain_bytes;
            if gain_bytes < 0 {
                trial.needs_second_pass = true;
                return;
            }
        }
        self.freed_bytes += gain_bytes;
        *entry = converted;
    }

    fn end_pass(&mut self, compression: &StringCompressor) -> DefragPassStatus {
        match self.trial.take() {
            Some(trial) if trial.gain_bytes < 0 => {
                compression.codec.compare_and_swap(&trial.candidate, trial.previous);
            }
            Some(trial) if trial.needs_second_pass => {}
            _ => return DefragPassStatus::Complete,
        }
        self.position = KeyspaceCursor::default();
        DefragPassStatus::Continues
    }
}

fn memory_bytes(entry: &Entry) -> i64 {
    entry
        .compressible_text()
        .map_or(0, |string| KeyLayout::of(entry).memory_bytes(string.stored_len()) as i64)
}

/// Recompresses the string at `key` with the current dictionary. Returns false if locking its slot times out.
pub fn convert_key(keyspace: &Keyspace, db: usize, key: &[u8]) -> bool {
    let Some(mut guard) = keyspace.dbs()[db].try_lock_for(Slot::of(key), SLOT_TIMEOUT) else { return false };
    guard.entry_to_move(key).into_iter().for_each(|entry| keyspace.compression().convert(entry));
    guard.unlock_fairly();
    true
}
