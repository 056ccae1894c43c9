//! Applies the previous process's [restart record](super::record) at startup, and keeps the record up to date. The
//! record describes the data files and the dataset's *lineage*: the sequence of replication IDs that it has had.
//!
//! A master that may have lost writes in a restart begins a *provisional* term (replication ID). Until the term is
//! *settled*, a replica with newer data can *object*: it refuses to sync, so that it can take over.
//!
//! A dataset is *blank* if its shard has never had any data. Files are *intact* if they contain every write that this
//! node acknowledged under synchronous replication.

use crate::Replication;
use crate::dump_id::RdbFingerprint;
use crate::record::{ADDRESSES_MAX, RestartRecord, ShutdownKind};
use crate::record_file::RecordFile;
use config::{Config, Settings};
use disk::RestoreMarker;
use os::{clock, log, random};
use parking_lot::Mutex;
use protocol::lineage::{FileOrigin, Lineage, LineageTerm};
use sentinel::{Address, PLANNED_START_MS, RestartRules};
use session::PauseOwner;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use store::StartupFiles;
use threads::{ExclusiveProof, WakeSignal};

/// How long after a provisional term's first write a replica can still object.
pub(crate) const OBJECTION_MS: i64 = 5000;
const PERIOD: Duration = Duration::from_secs(1);
/// The update interval on a server that keeps no record.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

/// Describes the data files that were loaded at startup. Each flag is false if the files had no data, and is cleared by a sync.
#[derive(Clone, Copy, Default)]
pub(crate) struct LoadedFileFlags {
    /// This node started as a master, or as a former master that had not accepted another master's data.
    pub as_master: bool,
    /// The files do not belong to a replication history that this node has recorded.
    pub are_foreign: bool,
    /// Clients have written to this node since it loaded the files.
    pub have_new_writes: bool,
}

pub(crate) struct RestartRecorder {
    /// The previous process's record.
    pub(crate) last: RestartRecord,
    /// The record file, locked during each update. `None` once the shutdown has been recorded.
    file: Mutex<Option<RecordFile>>,
    notes: Mutex<RecorderState>,
    /// The saved value of [`RestartRecord::is_intact`].
    says_intact: AtomicBool,
    /// The previous process recorded that the loaded files contain every acknowledged write, or an operator has
    /// declared them authoritative.
    has_intact_files: AtomicBool,
    bell: WakeSignal,
}

#[derive(Default)]
struct RecorderState {
    /// The value of [`Dataset::changes`](store::Dataset::changes) after startup.
    changes: u64,
    /// This node has served as a master of a cluster.
    has_served: bool,
    is_complete: bool,
    /// The range of offsets at the end of the loaded AOF that is known to contain no writes.
    quiet: Option<Range<u64>>,
    /// When the first write was noticed and (next field) when a replica last objected, as [`clock::steady_ms`]
    /// timestamps.
    first_write_ms: Option<i64>,
    objected_ms: Option<i64>,
    /// The last replication position at which this master's dataset was seen to be empty, and the dataset's change
    /// count at that position.
    empty: Option<(LineageTerm, u64)>,
    /// The Sentinels' restart rules, as last saved.
    saved_rules: Option<RestartRules>,
    /// When the files were loaded, as a [`clock::steady_ms`] timestamp.
    loaded_ms: Option<i64>,
    /// Whether any master or replica of this process may persist its data. `None` until a peer has connected.
    has_persistent_peer: Option<bool>,
    /// The dataset [is blank](Lineage::is_blank) until its change count exceeds this value.
    blank_until: Option<u64>,
    /// The addresses of the replicas that have most recently connected to this process.
    replicas: Vec<Address>,
    /// The size and modification time of the RDB file that a full sync left on a node without persistence.
    sync_file: Option<String>,
}

impl RestartRecorder {
    pub(crate) fn open(config: &Config) -> RestartRecorder {
        let settings = config.settings_shared();
        let (file, mut last) =
            if config.is_sentinel { Default::default() } else { RecordFile::open(&settings) };
        if settings.cluster_enabled && !settings.dir.join(&settings.cluster_config_file).exists() {
            // Discard the recorded history: without a cluster config file, this node gets a new node ID, so the record
            // describes a different node.
            last = RestartRecord { sync_file: last.sync_file, ..RestartRecord::default() };
        }
        last.has_other_dump = last
            .dump_digest
            .as_ref()
            .is_some_and(|known| RdbFingerprint::Content.read(&settings).is_some_and(|now| now != *known));
        let notes = Mutex::new(RecorderState {
            saved_rules: last.rules,
            sync_file: last.sync_file.clone(),
            blank_until: (last.lineage.is_blank || last.lineage.terms.is_empty()).then_some(0),
            ..RecorderState::default()
        });
        let says_intact = AtomicBool::new(last.is_intact);
        let has_intact_files = AtomicBool::new(false);
        let file = Mutex::new(Some(file));
        RestartRecorder { last, file, notes, says_intact, has_intact_files, bell: WakeSignal::default() }
    }

    pub(crate) fn saved_rules(&self) -> Option<RestartRules> {
        self.notes.lock().saved_rules
    }

    /// Wakes the `record` thread to update the file.
    pub(crate) fn notify(&self) {
        self.bell.notify();
    }

    /// Records a possible objection to the provisional term. An objecting replica keeps retrying, which keeps the term
    /// provisional.
    pub(crate) fn note_objection(&self) {
        self.notes.lock().objected_ms = Some(clock::steady_ms());
    }

    pub(crate) fn note_replica(&self, address: &str, may_persist: bool) {
        self.note_peer(may_persist);
        let replicas = &mut self.notes.lock().replicas;
        replicas.extend(Address::parse(address).filter(|address| !replicas.contains(address)));
        replicas.drain(..replicas.len().saturating_sub(ADDRESSES_MAX));
    }

    /// Notes whether another node of the shard may persist its data.
    pub(crate) fn note_peer(&self, may_persist: bool) {
        *self.notes.lock().has_persistent_peer.get_or_insert(false) |= may_persist;
    }

    pub(crate) fn knows_persistent_peer(&self) -> bool {
        self.notes.lock().has_persistent_peer == Some(true)
    }

    /// Records that the loaded files are older than the record indicated.
    pub(crate) fn note_incomplete(&self) {
        self.notes.lock().is_complete = false;
        self.has_intact_files.store(false, Ordering::Relaxed);
    }

    /// Records that an operator has declared the dataset authoritative. `changes` is its current change count.
    pub(crate) fn note_chosen(&self, changes: u64) {
        let mut notes = self.notes.lock();
        notes.changes = changes;
        notes.is_complete = true;
        notes.blank_until = None;
        self.notify();
    }

    /// Whether fewer replicas have connected than this server had before its restart.
    pub(crate) fn misses_replica(&self) -> bool {
        self.last.rules.is_some_and(|rules| self.notes.lock().replicas.len() < rules.replicas)
    }

    /// Records that a full sync has replaced the RDB file.
    pub(crate) fn note_sync_file(&self, settings: &Settings) {
        self.notes.lock().sync_file =
            RdbFingerprint::Modified.read(settings).filter(|_| !settings.persists());
    }

    fn has_sync_file(&self, settings: &Settings) -> bool {
        self.last.sync_file.is_some() && self.last.sync_file == RdbFingerprint::Modified.read(settings)
    }

    /// Whether the loaded files contained all of the previous process's writes.
    pub(crate) fn is_complete(&self) -> bool {
        self.notes.lock().is_complete
    }

    /// Whether this node has just started after a clean shutdown that saved its data. This suggests a planned restart,
    /// in which the other nodes may be about to start too.
    pub(crate) fn is_planned_start(&self) -> bool {
        self.last.end == ShutdownKind::Saved
            && self.notes.lock().loaded_ms.is_none_or(|at_ms| clock::steady_ms() - at_ms < PLANNED_START_MS)
    }

    pub(crate) fn quiet(&self) -> Range<u64> {
        self.notes.lock().quiet.clone().unwrap_or_default()
    }

    /// Whether this process has loaded an AOF that ends at `offset`.
    pub(crate) fn ends_at(&self, offset: u64) -> bool {
        self.notes.lock().quiet.as_ref().is_some_and(|quiet| quiet.end == offset)
    }

    /// Forgets the loaded AOF's end offset. Called when the write log no longer continues from that offset.
    pub(crate) fn forget_files(&self) {
        self.notes.lock().quiet = None;
    }
}

impl Replication {
    /// Whether the RDB file is a leftover from a full sync that would become the shard's dataset if loaded. Such a file
    /// should be skipped, because it may be months old.
    pub fn has_leftover_dump(&self) -> bool {
        let last = &self.recorder.last;
        let settings = self.settings();
        (!self.is_replica() || last.was_master)
            && !settings.persists()
            && self.recorder.has_sync_file(&settings)
    }

    /// Whether the RDB file should be imported: it contains data, and this node's shard has never had any. Requires:
    /// only the AOF is loaded.
    pub fn is_first_import(&self) -> bool {
        self.recorder.last.lineage.is_blank && self.is_blank() && disk::has_data(&self.settings().dbfilename)
    }

    /// Whether this master was shut down cleanly and no node in its shard persists data. If so, there is no need to
    /// wait for offline nodes, because they will come back empty.
    pub fn is_stopped_cache(&self) -> bool {
        self.recorder.last.is_cache && self.recorder.last.end != ShutdownKind::Open
    }

    /// Initializes the dataset's lineage from the loaded files and the previous record. `is_other_shard` means that
    /// this master has loaded only keys of other shards.
    ///
    /// Requires: the dataset is loaded, and no command has used it.
    pub fn note_start(
        &self,
        proof: ExclusiveProof<'_>,
        files: &StartupFiles,
        marker: Option<RestoreMarker>,
        is_other_shard: bool,
    ) {
        let last = &self.recorder.last;
        let settings = self.settings();
        let has_data = self.has_data();
        let mut restart = if is_other_shard {
            last.restart_with_foreign_keys(files)
        } else {
            last.restart(files, has_data)
        };
        let is_replaced = restart.lineage.start == FileOrigin::Replaced;
        let is_own = restart.lineage.start == FileOrigin::Own && !last.was_aof_changed(files);
        let is_intact = last.is_intact && restart.is_complete && is_own;
        self.begin_role(proof, self.is_replica());
        if marker.is_some() {
            restart.lineage.start = FileOrigin::Restored;
            restart.is_provisional = false;
        } else if self.is_replica() && restart.lineage.start != FileOrigin::Restored {
            restart.lineage.start = FileOrigin::Own;
        }
        let is_restored = restart.lineage.start == FileOrigin::Restored && !self.is_replica();
        self.recorder.has_intact_files.store(is_intact || is_restored, Ordering::Relaxed);
        // If the record says replica but this node starts as a master, it crashed before recording its promotion. The
        // AOF may then contain writes from an unrecorded term, so add a placeholder for that term.
        let was_replica = last.source.is_some() && last.promoted_at == 0;
        if was_replica && !self.is_replica() && matches!(files, StartupFiles::Aof { quiet: None, .. }) {
            restart.lineage.push(LineageTerm::new(random::hex(40), 0));
        }
        let point = last
            .point_of(files)
            .filter(|_| !is_replaced || !matches!(files, StartupFiles::Dump { point: None }));
        let is_known = point.as_ref().is_some_and(|point| last.lineage.find(&point.replid).is_some());
        let empty_at = last.empty_at.clone().filter(|point| restart.lineage.terms.last() == Some(point));
        let may_lack_data = restart.is_provisional && !restart.is_complete;
        self.data.begin_lineage(proof, restart.lineage, restart.is_provisional);
        self.note_marker(marker);
        if let StartupFiles::Dump { .. } = files {
            self.disk.saves().set_dump_point(point.unwrap_or_else(|| self.data.history().uncounted_point()));
        }
        let mut target = self.target.lock();
        target.loaded = LoadedFileFlags {
            as_master: has_data && (!self.is_replica() || last.was_master && settings.persists()),
            are_foreign: has_data && (!is_known || last.lineage.is_blank),
            have_new_writes: false,
        };
        if !self.is_replica() {
            // If this node may have lost data, wait for the master that it replaced, which may still have that data.
            // Waiting is pointless in a shard without persistence, where that master lost its data when it exited.
            let awaits_predecessor = may_lack_data && settings.cluster_enabled && !last.is_cache;
            target.source = last.source.clone().filter(|_| awaits_predecessor);
            target.served_ms = last.served_ms;
            target.promoted_at = last.promoted_at;
            // If this node won an election but crashed before serving, keep it eligible for another election, in case
            // its old master has been reelected.
            let has_only_won = last.source.is_some() && last.served_ms.is_none() && !may_lack_data;
            target.linked_ms = has_only_won.then(clock::stable_wall_ms);
            if let Some(id) = &target.source {
                log::warning(&format!(
                    "This master has lost data shortly after it replaced {id}, so it waits for that node. To serve without \
                     its data, run 'balas cluster recover' with --data-from and the address of this node"
                ));
            }
        } else if is_known
            && (settings.persists() || last.is_last_dataset(files) && !self.recorder.has_sync_file(&settings))
        {
            // Under Sentinel, prefer the configured master to the recorded one: a script may have updated the
            // configuration after the Sentinels chose a new master.
            let named = target.master.as_ref().filter(|_| last.rules.is_some()).map(|master| master.name());
            target.source = named.or(last.source.clone());
            target.served_ms = last.served_ms;
        }
        drop(target);
        let changes = self.data.changes();
        let mut notes = self.recorder.notes.lock();
        notes.changes = changes;
        notes.is_complete = restart.is_complete;
        notes.loaded_ms = Some(clock::steady_ms());
        // Check the files for signs of earlier data. Without a record, they are the only evidence that the dataset is
        // not blank.
        let has_past = match files {
            StartupFiles::Missing => false,
            StartupFiles::Dump { point } => point.is_some() && !last.lineage.is_blank,
            StartupFiles::Aof { .. } => {
                notes.blank_until.is_some() && !has_data && disk::has_data(&settings.dbfilename)
            }
        };
        notes.blank_until.take_if(|_| has_data || has_past);
        notes.empty = empty_at.map(|point| (point, changes));
        if let StartupFiles::Aof { quiet, .. } = files {
            notes.quiet.clone_from(quiet);
        }
    }

    /// Whether this master restarted from files that may predate its last writes, and its new term is still
    /// provisional.
    pub fn may_lack_data(&self) -> bool {
        !self.is_replica() && self.data.history().is_provisional() && !self.recorder.is_complete()
    }

    /// Whether the files loaded at startup contained every write that the previous process acknowledged under
    /// synchronous replication.
    pub fn has_intact_files(&self) -> bool {
        self.recorder.has_intact_files.load(Ordering::Relaxed)
    }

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

    pub(crate) fn lineage(&self) -> Lineage {
        let has_keys =
            if self.awaits_replicas() { !self.data.keyspace().is_empty() } else { self.has_data() };
        Lineage { is_blank: self.is_blank(), ..self.data.lineage(has_keys) }
    }

    /// Whether the dataset is empty and its shard has never had any data.
    fn is_blank(&self) -> bool {
        let until = self.recorder.notes.lock().blank_until;
        until.is_some_and(|changes| self.data.changes() <= changes) && !self.has_data()
    }

    /// Records that this replica has synced with a master that has the given lineage.
    pub(crate) fn note_synchronized(&self, master: &Lineage) {
        // The dataset is not blank if the RDB file has data. A diskless sync leaves the old file behind, and the next
        // startup would mistake it for data to import.
        let is_blank = master.is_blank && !self.has_data() && !disk::has_data(&self.settings().dbfilename);
        let blank_until = is_blank.then(|| self.data.changes());
        self.recorder.notes.lock().blank_until = blank_until;
        self.recorder.notify();
    }

    /// Whether there are keys, search indexes or functions.
    pub fn has_data(&self) -> bool {
        !self.data.keyspace().is_empty()
            || self.data.indexes().is_any()
            || self.disk.scripts().libraries.current().function_count() > 0
    }

    /// Whether clients have written since startup.
    pub fn has_written(&self) -> bool {
        !self.awaits_replicas() && self.data.changes() != self.recorder.notes.lock().changes
    }

    /// Whether this cluster master has yet to serve its slots after a restart.
    ///
    /// Such a master already accepts functions and index definitions, which belong to no slot. They must not count as
    /// data: a master that lost its keys would no longer look empty, and a replica could discard its own keys to sync
    /// with it.
    fn awaits_replicas(&self) -> bool {
        self.data.history().is_provisional()
            && !self.is_replica()
            && self.settings().cluster_enabled
            && !self.recorder.notes.lock().has_served
    }

    /// Records that this cluster master is serving. Must be called before it serves its slots.
    pub fn note_serving(&self, _: ExclusiveProof<'_>) {
        let changes = self.awaits_replicas().then(|| self.data.changes());
        let notes = &mut *self.recorder.notes.lock();
        notes.changes = changes.unwrap_or(notes.changes);
        notes.has_served = true;
    }

    /// Whether the other masters or the Sentinels let this node accept writes.
    pub(crate) fn is_confirmed_master(&self) -> bool {
        if self.is_replica() {
            return false;
        }
        if !self.settings().cluster_enabled {
            return !self.is_unconfirmed();
        }
        let holds = self.data.holds();
        self.recorder.notes.lock().has_served
            && holds.is_deferred(PauseOwner::Lease)
            && holds.is_deferred(PauseOwner::Members)
    }

    /// Records a FLUSHALL, so that replicas do not mistake the empty dataset for data loss.
    ///
    /// Requires: the command is not in the log yet.
    pub fn all_flushed(&self, has_deleted: bool) {
        self.full_syncs.cancel();
        // A blank dataset stays blank. FLUSHALL can increment the change count even if there were no keys, so allow for
        // one more change.
        let blank_until = (!has_deleted && self.is_blank()).then(|| self.data.changes() + 1);
        self.recorder.notes.lock().blank_until = blank_until;
        if !self.is_replica() {
            self.data.history().settle();
            self.note_empty(1);
            self.recorder.notify();
        }
    }

    /// If the dataset is empty, records that fact for the offset `ahead` bytes past the end of the log.
    fn note_empty(&self, ahead: u64) {
        let newest = self.lineage().terms.pop();
        let changes = self.data.changes();
        if let Some(term) = newest.filter(|_| !self.has_data()) {
            self.recorder.notes.lock().empty =
                Some((LineageTerm::new(term.replid, term.end + ahead), changes));
        }
    }

    /// Settles this master's term once it has its own writes, which would be lost if a replica took over.
    pub(crate) fn settle_if_due(&self) {
        let history = self.data.history();
        if self.is_replica() || history.is_settled() {
            return;
        }
        let has_written = self.has_written();
        let now_ms = clock::steady_ms();
        if !history.is_provisional() {
            if has_written || self.acked_by(0) > 0 {
                self.save_restored();
                history.settle();
            }
            return;
        }
        // Skip the objection period if this master already waited for its replicas or Sentinels before its first write.
        let has_waited = self.settings().cluster_enabled
            || self.recorder.last.rules.is_some() && self.recorder.is_complete();
        let objection_ms = if has_waited { 0 } else { OBJECTION_MS };
        let mut notes = self.recorder.notes.lock();
        // Do not settle while writes are paused for the Sentinels' confirmation, because this node's role is still
        // undecided.
        if has_written
            && !self.data.holds().has(PauseOwner::Sentinels)
            && now_ms - *notes.first_write_ms.get_or_insert(now_ms) >= objection_ms
            && notes.objected_ms.is_none_or(|objected_ms| now_ms - objected_ms > objection_ms)
        {
            history.settle();
        }
    }

    /// Schedules a save of a restored dataset under its new replication ID, so that the backup is not mistaken for an
    /// outdated file after a crash.
    fn save_restored(&self) {
        let settings = self.settings();
        if settings.appendonly || !self.keeps_record() {
            return;
        }
        if !settings.save.is_empty() {
            self.disk.saves().schedule();
        } else if self.data.history().is_restored() {
            self.replace_dump_soon();
        }
    }

    /// Schedules a save if an RDB file exists. There may be one even without save points, left by a full sync.
    pub fn replace_dump_soon(&self) {
        if Path::new(&self.settings().dbfilename).exists() {
            self.disk.saves().schedule();
        }
    }

    /// Whether this node keeps a record.
    pub(crate) fn keeps_record(&self) -> bool {
        self.settings().cluster_enabled || self.restart_rules().is_some()
    }

    /// Runs the `record` thread.
    pub fn run_recorder(&self) {
        loop {
            self.update_record();
            self.disk.expire_old_files();
            let is_idle = !self.keeps_record() && self.data.history().is_settled();
            self.recorder.bell.wait(if is_idle { IDLE_PERIOD } else { PERIOD });
        }
    }

    fn update_record(&self) {
        // Block changes to the role and the replication history.
        let no_exclusive = self.gate.enter_background();
        // Leave the record unchanged until loading has succeeded, because the files still contain the old dataset.
        if self.data.is_incomplete() {
            return;
        }
        self.settle_if_due();
        let mut record = self.keeps_record().then(|| {
            self.observe();
            self.record()
        });
        drop(no_exclusive);
        if let Some(file) = &mut *self.recorder.file.lock() {
            let settings = self.settings();
            let mark = &self.disk.aof().mark;
            if let Some(record) = record.as_mut().filter(|record| record.is_intact) {
                record.is_intact = mark.keep(&settings).is_ok();
            }
            file.store(&settings, record);
            self.recorder.notes.lock().saved_rules = file.saved().and_then(|record| record.rules);
            let says_intact = file.saved().is_some_and(|record| record.is_intact);
            self.recorder.says_intact.store(says_intact, Ordering::Relaxed);
            if !says_intact {
                mark.release();
            }
        }
    }

    /// Samples the state that a master could not recover from its data files after a restart.
    fn observe(&self) {
        if self.is_replica() {
            self.recorder.notes.lock().empty = None;
            return;
        }
        // The dataset loaded at startup counts as complete once all replicas have accepted it, because then none of
        // them has newer writes.
        let has_all_replicas =
            self.restart_rules().is_some_and(|rules| (1..=self.acked_by(0)).contains(&rules.replicas));
        if has_all_replicas && !self.is_unconfirmed() {
            self.recorder.notes.lock().is_complete = true;
        }
        let noted = self.recorder.notes.lock().empty.as_ref().map(|(_, changes)| *changes);
        if !self.settings().appendonly && noted != Some(self.data.changes()) {
            self.note_empty(0);
        }
        let may_lack_data = self.may_lack_data();
        let mut target = self.target.lock();
        let has_lease = self.data.holds().is_deferred(PauseOwner::Lease);
        if self.data.history().is_shared() && has_lease {
            target.served_ms = Some(clock::stable_wall_ms());
            target.linked_ms = None;
        }
        if !may_lack_data && clock::steady_ms() >= target.predecessor_until_ms {
            target.source = None;
            target.promoted_at = 0;
        }
    }

    fn record(&self) -> RestartRecord {
        let mut lineage = self.lineage();
        // Include the current replication ID, even though its term does not begin until the first full sync. A data
        // file with that ID may be saved before the record is next updated.
        let history = self.data.history();
        let replid = history.ids().replid;
        if lineage.find(&replid).is_none() {
            lineage.push(LineageTerm {
                is_provisional: history.is_provisional(),
                ..LineageTerm::new(replid, 0)
            });
        }
        if let Some(term) = lineage.terms.last_mut() {
            term.end = 0;
        }
        // `has_keys` matters only in a provisional term. In other terms, keep it true, so that the record is not
        // rewritten each time the dataset becomes empty.
        lineage.has_keys |= !lineage.is_provisional();
        let target = self.target.lock();
        let source = target.source.clone();
        let promoted_at = target.promoted_at;
        let served_ms = target.served_ms;
        let was_master = target.was_master || !self.is_replica();
        let peers = target.former_peers.clone();
        let overruled = target.overruled.clone();
        drop(target);
        let notes = self.recorder.notes.lock();
        let empty_at = notes.empty.as_ref().map(|(point, _)| point.clone());
        let sync_file = notes.sync_file.clone();
        let has_persistent_peer = notes.has_persistent_peer.unwrap_or(!self.recorder.last.is_cache);
        let replicas = if self.watched.is_some() { notes.replicas.clone() } else { Vec::new() };
        drop(notes);
        RestartRecord {
            lineage,
            source,
            promoted_at,
            may_lack_data: self.may_lack_data()
                || self.is_replica() && was_master && !self.recorder.is_complete(),
            is_intact: self.in_sync.is_intact.load(Ordering::Relaxed)
                && self.syncs_without_exception()
                && self.disk.aof().durable_offset().is_some(),
            files_at: self.disk.saves().dump_point().filter(|_| !self.settings().appendonly),
            dump_digest: None,
            has_other_dump: false,
            end: ShutdownKind::Open,
            rules: self.restart_rules(),
            empty_at,
            was_master,
            has_final_replicas: false,
            is_cache: !has_persistent_peer && !self.settings().persists(),
            sync_file,
            is_unchanged: !self.settings().persists()
                && self.data.changes() == self.disk.saves().changes_at_save(),
            peers,
            overruled,
            replicas,
            shares_password: self.shares_password.load(Ordering::Relaxed),
            served_ms,
        }
    }

    /// Records a clean shutdown, and notifies the replicas. `is_saved` means that the data files contain all writes.
    pub fn note_shutdown(&self, proof: ExclusiveProof<'_>, is_saved: bool) {
        self.announce_stop(proof);
        let Some(mut file) = self.recorder.file.lock().take().filter(|_| self.keeps_record()) else { return };
        if self.data.is_incomplete() {
            return;
        }
        let settings = self.settings();
        self.settle_if_due();
        self.observe();
        let mut record = self.record();
        record.end = match (is_saved, settings.appendonly) {
            (true, _) => ShutdownKind::Saved,
            (false, false) => ShutdownKind::Unsaved,
            // The AOF may be incomplete, so make the next startup treat this shutdown as a crash.
            (false, true) => ShutdownKind::Open,
        };
        if self.watched.is_some()
            && !self.is_replica()
            && !self.is_unconfirmed()
            && !self.recorder.misses_replica()
            && self.replica_count() <= ADDRESSES_MAX
        {
            record.replicas = self.replica_addresses();
            record.has_final_replicas = true;
        }
        record.is_intact |= is_saved && self.in_sync.is_intact.load(Ordering::Relaxed);
        if is_saved && settings.appendonly {
            record.files_at = self.data.position(proof).map(|position| position.point());
        }
        if !settings.appendonly && record.files_at.as_ref().is_some_and(|point| point.end == 0) {
            record.dump_digest = RdbFingerprint::Content.read(&settings);
        }
        file.store(&settings, Some(record));
    }
}
