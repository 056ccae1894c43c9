//! Compression while a dataset is being loaded. The loader adopts the dictionary that was saved with the keys. If there
//! is none, it trains one as the keys arrive, so that it can load a dataset that fits in memory only when compressed.
//!
//! A *review* samples the values to decide whether to train a new dictionary. A *conversion* recompresses all strings
//! with the current dictionary.
//!
//! All methods require that no slot is locked.

use super::CompressionWorker;
use crate::Dataset;
use keyspace::Keyspace;
use keyspace::compression::{DictionaryContent, DictionaryPreference, RecompressionPass};
use os::clock;
use std::cell::Cell;
use std::time::Duration;
use threads::LoadingMode;

/// The number of keys or commands that are loaded between two checks for compression work.
const ITEMS_PER_CHECK: u32 = 16;
/// How long the loader may spend on a conversion at each check. Both this limit and `REPLICA_TIMEOUT` are short,
/// because a master disconnects a replica that stops reading or is slow to acknowledge after loading.
const LOADER_TIME_SLICE: Duration = Duration::from_millis(10);
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LoadedItem {
    /// A key from an RDB file.
    Key,
    /// A command from an AOF. The loaded dictionary may not suit it, because it may have been appended by a server that
    /// does not save dictionaries.
    Command,
}

impl CompressionWorker<'_> {
    /// Continues the conversion while `continues` returns true. Returns true if no conversion is in progress afterward.
    pub(super) fn convert_while(&mut self, continues: impl Fn() -> bool) -> bool {
        while self.state.conversion.is_some() && continues() {
            self.convert();
        }
        self.state.conversion.is_none()
    }

    /// Finishes the running conversion, and then runs `conversion` to its end.
    pub(super) fn convert_all(&mut self, conversion: RecompressionPass) {
        self.convert_while(|| true);
        self.state.conversion = Some((conversion, Duration::ZERO));
        self.convert_while(|| true);
    }

    /// Converts all keys to the loaded dictionary, unless the current one is better.
    fn try_loaded_dictionary(&mut self) {
        let Some(dictionary) = self.state.loaded_dictionary.clone() else { return };
        self.convert_while(|| true);
        if let Some(conversion) = self.keyspace.compression().try_dictionary(dictionary) {
            self.begin_conversion(conversion);
            self.convert_while(|| true);
        }
    }
}

impl Dataset {
    /// Adopts a saved dictionary, unless the current one is better. Must be called for the dictionary of a snapshot
    /// that is being loaded into `keyspace`.
    pub fn load_dictionary(&self, keyspace: &Keyspace, dictionary: DictionaryContent) {
        if keyspace.compression().is_on() {
            let mut guard = self.compression_state_of(keyspace);
            let mut worker = CompressionWorker::new(self, keyspace, &mut guard);
            worker.state.loaded_dictionary = Some(dictionary);
            worker.try_loaded_dictionary();
        }
    }

    /// Must be called for each item that is loaded into `keyspace`. Advances any running conversion. Returns true if a
    /// review is due: the loader must then insert its pending keys and call [`Dataset::review_loaded`].
    #[inline]
    pub fn compress_while_loading(&self, keyspace: &Keyspace, item: LoadedItem) -> bool {
        thread_local!(static CALLS: Cell<u32> = const { Cell::new(0) });
        if !keyspace.compression().is_on()
            || !CALLS.replace(CALLS.get().wrapping_add(1)).is_multiple_of(ITEMS_PER_CHECK)
        {
            return false;
        }
        self.compress_edited_strings(clock::steady_ms());
        let mut guard = self.compression_state_of(keyspace);
        let began = clock::monotonic();
        let mut worker = CompressionWorker::new(self, keyspace, &mut guard);
        if item == LoadedItem::Command {
            worker.catch_up_if_grown();
        }
        let may_train = worker.state.loaded_dictionary.is_none()
            || item == LoadedItem::Command && worker.needs_own_dictionary();
        worker.convert_while(|| began.elapsed() < LOADER_TIME_SLICE) && may_train && worker.is_outgrown()
    }

    /// Stops preferring the dictionary from the loaded files, once loading has ended. Waits for any running DEBUG
    /// RELOAD.
    pub(super) fn forget_loaded_dictionary(&self) {
        let _background = self.gate.enter_background();
        if self.loading.get() == LoadingMode::No
            && let Some(state) = &mut *self.compression.state.lock()
        {
            state.loaded_dictionary = None;
            // DEBUG LOADAOF leaves the end of its replay to this thread.
            if state.replay.take().is_some() {
                self.keyspace.compression().end_tracking();
                state.conversion.get_or_insert_default();
            }
        }
    }

    pub fn review_loaded(&self, keyspace: &Keyspace) {
        CompressionWorker::new(self, keyspace, &mut self.compression_state_of(keyspace))
            .review(DictionaryPreference::Current, || ());
    }

    /// Finishes the compression work for a loaded dataset. Must run before commands are allowed to evict the loaded
    /// keys.
    pub fn finish_compressing_loaded(&self, keyspace: &Keyspace) {
        if !keyspace.compression().is_on() {
            return;
        }
        self.compress_edited_strings(i64::MAX);
        let mut guard = self.compression_state_of(keyspace);
        let began = clock::monotonic();
        let has_time = || !self.is_replica() || began.elapsed() < REPLICA_TIMEOUT;
        let mut worker = CompressionWorker::new(self, keyspace, &mut guard);
        // Commands after the last saved dictionary may come from a server that saves none.
        let has_unreviewed_keys =
            worker.state.replay.is_some() && worker.metrics().is_tight() && worker.is_outgrown();
        if worker.end_replay() {
            worker.convert_all(RecompressionPass::default());
        }
        worker.try_loaded_dictionary();
        let metrics = worker.metrics();
        let has_dictionary = worker.state.loaded_dictionary.is_some();
        if has_dictionary && !metrics.is_over_limit() && !has_unreviewed_keys {
            // Skip the review, because the node that saved these keys has already checked that the dictionary suits
            // them.
            worker.state.schedule.note_review(metrics, 0, false);
        } else if metrics.is_tight()
            && worker.convert_while(has_time)
            && worker.state.schedule.has_changed(&metrics)
        {
            let needs_any_gain = !has_dictionary && metrics.is_over_limit();
            worker.review(
                if needs_any_gain { DictionaryPreference::New } else { DictionaryPreference::Current },
                || (),
            );
            worker.convert_while(has_time);
        }
        // Other threads write from now on, and have their own encoders.
        keyspace.compression().free_encoders();
    }
}
