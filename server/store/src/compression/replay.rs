//! Compression while an AOF is being replayed. An AOF can contain any number of dictionaries, so the loader cannot
//! afford to convert all keys for each, as the server that wrote it did.
//!
//! A saved dictionary applies to the commands that follow it. Older strings keep theirs until the end of the load, with
//! one exception. Once memory usage grows, the loader *catches up*: it converts the keys that were written shortly
//! before the dictionary was saved, because they are the reason why it was trained.

use super::CompressionWorker;
use crate::Dataset;
use keyspace::compression::{CompressionTotals, DICTIONARIES_MAX, DictionaryContent, RecompressionPass};

/// The loader catches up when memory usage has grown by `1 / GROWTH_DIVISOR`. That growth pays for scanning the keys.
const GROWTH_DIVISOR: u64 = 32;
/// It also converts the older strings if that is likely to free `1 / GAIN_DIVISOR` of the memory.
const GAIN_DIVISOR: u64 = 16;
/// With this many dictionaries in memory, all keys are converted, so that the next dictionaries find room.
const DICTIONARIES_KEPT: u64 = DICTIONARIES_MAX as u64 * 3 / 4;
/// The margin by which memory usage must leave its expected range before the loader trains its own dictionary.
const MARGIN_DIVISOR: u64 = 8;

/// The state of an AOF replay.
pub(super) struct AofReplay {
    /// Whether some strings use an earlier dictionary than the last saved one.
    has_old_strings: bool,
    /// Whether a dictionary has arrived since the loader last caught up.
    is_behind: bool,
    /// The memory usage after the loader last caught up.
    caught_up_bytes: u64,
    /// The highest memory usage at which a dictionary has arrived.
    peak_bytes: u64,
}

impl CompressionWorker<'_> {
    /// Returns the state of the replay, and begins it if necessary.
    pub(super) fn replay(&mut self) -> &mut AofReplay {
        self.state.replay.get_or_insert_with(|| {
            self.keyspace.compression().track_writes(self.keyspace.len());
            let caught_up_bytes = self.data.counted_bytes();
            AofReplay { has_old_strings: false, is_behind: false, caught_up_bytes, peak_bytes: 0 }
        })
    }

    pub(super) fn catch_up_if_grown(&mut self) {
        let used_bytes = self.data.counted_bytes();
        let AofReplay { is_behind, caught_up_bytes, .. } = *self.replay();
        if !is_behind || used_bytes <= caught_up_bytes + caught_up_bytes / GROWTH_DIVISOR {
            return;
        }
        let compression = self.keyspace.compression();
        self.convert_all(RecompressionPass::shrinking(compression.track_writes(self.keyspace.len())));
        if compression.possible_gain_bytes(self.keyspace, &mut self.state.rng) > used_bytes / GAIN_DIVISOR {
            self.convert_all(RecompressionPass::shrinking(None));
        }
        let caught_up_bytes = self.data.counted_bytes();
        let replay = self.replay();
        (replay.is_behind, replay.caught_up_bytes) = (false, caught_up_bytes);
    }

    /// Whether memory usage suggests that no saved dictionary will suit the commands being replayed, because a server
    /// that saves none has appended them. Below this level, the loader expects the next dictionary to arrive.
    pub(super) fn needs_own_dictionary(&mut self) -> bool {
        let maxmemory_bytes = self.data.config.settings().maxmemory_bytes;
        let expected_bytes = maxmemory_bytes.max(self.replay().peak_bytes);
        let (used_bytes, physical_bytes) = (self.data.counted_bytes(), super::physical_limit_bytes());
        maxmemory_bytes > 0 && used_bytes - used_bytes / MARGIN_DIVISOR > expected_bytes
            || used_bytes > physical_bytes - physical_bytes / MARGIN_DIVISOR
    }

    /// Ends the replay, if there is one. Returns whether a conversion must still bring all keys to the last dictionary.
    pub(super) fn end_replay(&mut self) -> bool {
        let written = self.keyspace.compression().end_tracking();
        let Some(replay) = self.state.replay.take() else { return false };
        // Free memory first, because older strings can grow with the last dictionary.
        if replay.is_behind && self.metrics().is_tight() {
            self.convert_all(RecompressionPass::shrinking(written));
        }
        replay.has_old_strings
    }
}

impl Dataset {
    /// Adopts a dictionary that was saved between the commands of an AOF.
    ///
    /// Requires: no slot is locked.
    pub fn replay_dictionary(&self, dictionary: DictionaryContent) {
        let keyspace = &self.keyspace;
        if !keyspace.compression().is_on() {
            return;
        }
        let mut guard = self.compression_state_of(keyspace);
        let mut worker = CompressionWorker::new(self, keyspace, &mut guard);
        worker.convert_while(|| true);
        worker.state.loaded_dictionary = Some(dictionary.clone());
        let replay = worker.replay();
        replay.peak_bytes = replay.peak_bytes.max(self.counted_bytes());
        if keyspace.compression().switch_dictionary(dictionary) && !keyspace.is_empty() {
            (replay.has_old_strings, replay.is_behind) = (true, true);
            worker.catch_up_if_grown();
            if CompressionTotals::now().dictionaries > DICTIONARIES_KEPT {
                worker.convert_all(RecompressionPass::default());
            }
        }
        // The server that saved the dictionary has reviewed the keys so far.
        let metrics = worker.metrics();
        worker.state.schedule.note_review(metrics, 0, false);
    }
}
