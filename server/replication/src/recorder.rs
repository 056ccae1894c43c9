//! Keeps the [restart record](RestartRecord) on disk up to date.
//!
//! Files are *intact* if they contain every write that this node acknowledged under synchronous replication.

use crate::Replication;
use crate::record_file::{self, RecordFile};
use config::Config;
use parking_lot::Mutex;
use recovery::{Address, Event, FileFacts, Recovery, RestartRecord, RestartRules, Standing};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};
use threads::{ExclusiveProof, WakeSignal};

const PERIOD: Duration = Duration::from_secs(1);
/// The update interval on a server that keeps no record.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

pub(crate) struct RestartRecorder {
    /// The record file, locked during each update. `None` once the shutdown has been recorded.
    file: Mutex<Option<RecordFile>>,
    /// The saved values of [`RestartRecord::rules`], [`RestartRecord::is_intact`] and the replicas' addresses.
    saved_rules: Mutex<Option<RestartRules>>,
    saved_replicas: Mutex<Vec<Address>>,
    says_intact: AtomicBool,
    /// The last save has failed.
    has_failed: AtomicBool,
    wakeup: WakeSignal,
}

impl RestartRecorder {
    /// Also returns the previous process's record.
    pub(crate) fn open(config: &Config) -> (RestartRecorder, RestartRecord) {
        let settings = config.settings_shared();
        let (file, mut last) =
            if config.is_sentinel { Default::default() } else { RecordFile::open(&settings) };
        if settings.cluster_enabled && !settings.dir.join(&settings.cluster_config_file).exists() {
            last = last.for_new_node();
        }
        let recorder = RestartRecorder {
            file: Mutex::new(Some(file)),
            saved_rules: Mutex::new(last.rules),
            saved_replicas: Mutex::default(),
            says_intact: AtomicBool::new(last.is_intact),
            has_failed: AtomicBool::new(false),
            wakeup: WakeSignal::default(),
        };
        (recorder, last)
    }

    pub(crate) fn saved_rules(&self) -> Option<RestartRules> {
        *self.saved_rules.lock()
    }

    pub(crate) fn has_saved(&self, replica: &Address) -> bool {
        self.saved_replicas.lock().contains(replica)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Wakes the `record` thread to update the file.
    pub(crate) fn notify(&self) {
        self.wakeup.notify();
    }
}

impl Replication {
    /// Whether each write is on disk before it is acknowledged.
    fn syncs_without_exception(&self) -> bool {
        let settings = self.config.settings();
        settings.syncs_each_write() && !settings.no_appendfsync_on_rewrite
    }

    /// Whether acknowledging a write is unsafe, because the saved record claims a durability that the current fsync
    /// settings do not provide.
    pub fn record_overstates_durability(&self) -> bool {
        self.recorder.says_intact.load(Ordering::Relaxed) && !self.syncs_without_exception()
    }

    /// Runs the `record` thread.
    pub fn run_recorder(&self) {
        loop {
            self.update_record();
            self.disk.expire_old_files();
            let is_idle = !self.has_replicas()
                && self.ask(|recovery, facts| {
                    !recovery.is_member(facts) && recovery.standing() != Standing::Chosen
                });
            self.recorder.wakeup.wait(if is_idle { IDLE_PERIOD } else { PERIOD });
        }
    }

    fn update_record(&self) {
        let callable = if self.ask(Recovery::is_member) { Vec::new() } else { self.callable_replicas() };
        // Block changes to the role and the replication history.
        let no_exclusive = self.gate.enter_background();
        // Leave the record unchanged until loading has succeeded, because the files still contain the old dataset.
        if self.data.is_incomplete() {
            return;
        }
        let record = self.current_record(self.in_sync.is_intact.load(Ordering::Relaxed), callable);
        drop(no_exclusive);
        self.store_record(record);
    }

    /// Saves this process's first record, before a command can write or save. Otherwise, the previous record would
    /// describe the resulting files after an early crash.
    ///
    /// Requires: the dataset is loaded, and no command has used it.
    pub fn record_start(&self, _: ExclusiveProof<'_>) {
        // The cluster state machine does not know yet that the loaded files are intact.
        let is_intact = self.ask(|recovery, _| recovery.last().is_intact && recovery.has_intact_files());
        if let Some(record) = self.current_record(is_intact, self.callable_replicas()) {
            self.store_record(Some(record));
        }
    }

    /// Returns `None` if this node keeps no record. Without voters, it keeps one only for its `callable` replicas.
    fn current_record(&self, is_intact: bool, callable: Vec<Address>) -> Option<RestartRecord> {
        self.step(Event::Tick);
        let files = self.file_facts(is_intact, false);
        self.ask(|recovery, facts| match recovery.is_member(facts) {
            true => Some(recovery.record(facts, files)),
            false => recovery.record_for_calls(facts, files, callable),
        })
    }

    fn store_record(&self, mut record: Option<RestartRecord>) {
        if let Some(file) = &mut *self.recorder.file.lock() {
            let settings = self.settings();
            let mark = &self.disk.aof().mark;
            if let Some(record) = record.as_mut().filter(|record| record.is_intact) {
                record.is_intact = mark.keep(&settings).is_ok();
            }
            file.store(&settings, record);
            *self.recorder.saved_rules.lock() = file.saved().and_then(|record| record.rules);
            *self.recorder.saved_replicas.lock() =
                file.saved().map(|record| record.peers.replicas.clone()).unwrap_or_default();
            self.recorder.has_failed.store(file.has_failed(), Ordering::Relaxed);
            let says_intact = file.saved().is_some_and(|record| record.is_intact);
            self.recorder.says_intact.store(says_intact, Ordering::Relaxed);
            if !says_intact {
                mark.release();
            }
        }
    }

    /// `is_intact` means that the dataset has every acknowledged write, and `is_final` that a shutdown has saved it.
    fn file_facts(&self, is_intact: bool, is_final: bool) -> FileFacts {
        let is_durable =
            is_final || self.syncs_without_exception() && self.disk.aof().durable_offset().is_some();
        FileFacts {
            dump_point: self.disk.saves().dump_point(),
            dump: self.disk.known_dump(),
            is_saved: self.data.changes() == self.disk.saves().changes_at_save(),
            is_intact: is_intact && is_durable,
        }
    }

    /// Records a clean shutdown, and notifies the replicas. `is_saved` means that the data files contain all writes,
    /// and `has_handed_over` that this node was a master when the shutdown began, and is a replica now.
    pub fn note_shutdown(&self, proof: ExclusiveProof<'_>, is_saved: bool, has_handed_over: bool) {
        self.announce_stop(proof);
        let Some(mut file) = self.recorder.file.lock().take() else { return };
        if self.data.is_incomplete() {
            return;
        }
        if !self.ask(Recovery::is_member) {
            // After a clean stop, the directory decides, so that an operator can restore or wipe it.
            return file.store(&self.settings(), None);
        }
        self.step(Event::Tick);
        let settings = self.settings();
        let files = self.file_facts(self.in_sync.is_intact.load(Ordering::Relaxed), is_saved);
        let replicas = self.replica_addresses();
        let mut record = self.ask(|recovery, facts| recovery.final_record(facts, files, is_saved, replicas));
        record.has_handed_over = has_handed_over;
        let lacks_point =
            !settings.appendonly && record.files_at.as_ref().is_some_and(|point| point.end == 0);
        if lacks_point || has_handed_over {
            record.dump.at_stop = self.disk.dump_at_stop();
        }
        file.store(&settings, Some(record));
    }

    /// Returns when the restart record was last saved.
    pub fn recorded_at(&self) -> Option<SystemTime> {
        record_file::written_at(&self.settings())
    }
}
