//! Drives the [`Recovery`] state machine: collects its facts, sends it events, and carries out its decisions.

use crate::Replication;
use cluster_bus::{NodeId, ReplicationStatus};
use config::NoFailoverMode;
use disk::RestoreMarker;
use os::{clock, log, random};
use recovery::{Decision, Event, Facts, Lineage, Provenance, Recovery, Run, Startup, StartupFiles};
use session::PauseOwner;
use std::ops::Deref;
use std::path::Path;
use std::sync::atomic::Ordering;
use store::ReplicationPosition;
use threads::ExclusiveProof;
use write_log::BacklogState;

impl Replication {
    /// Locks the state machine for reading. No other lock may be taken meanwhile.
    pub fn recovery(&self) -> impl Deref<Target = Recovery> + '_ {
        self.recovery.lock()
    }

    /// Asks the state machine a question that depends on the current facts.
    pub(crate) fn ask<R>(&self, question: impl FnOnce(&Recovery, &Facts) -> R) -> R {
        let facts = self.facts();
        question(&self.recovery.lock(), &facts)
    }

    /// Sends an event that must not overlap with commands.
    pub fn note(&self, _: ExclusiveProof<'_>, event: Event<'_>) {
        self.step(event);
    }

    /// Sends an event. Returns the decisions, of which the caller must carry out those about the link.
    pub(crate) fn step(&self, event: Event<'_>) -> Vec<Decision> {
        let facts = self.facts();
        let has_keys = facts.has_data && !self.data.keyspace().is_empty();
        let mut recovery = self.recovery.lock();
        let decisions = recovery.step(&facts, event, &mut || random::hex(40));
        self.data.history().publish(recovery.history());
        self.lacks_dataset.store(recovery.lacks_dataset(has_keys), Ordering::Relaxed);
        drop(recovery);
        decisions.iter().for_each(|decision| self.carry_out(decision));
        decisions
    }

    /// Identifies this process.
    pub fn run(&self) -> Run {
        Run::of(&self.run_id).unwrap_or_default()
    }

    fn facts(&self) -> Facts {
        let settings = self.config.settings();
        let holds = self.data.holds();
        let has_lease = holds.is_deferred(PauseOwner::Lease);
        Facts {
            run: self.run(),
            now_ms: clock::steady_ms(),
            wall_ms: clock::stable_wall_ms(),
            offset: self.data.log().end(),
            is_logging: self.data.log().is_active(),
            changes: self.data.changes(),
            // Read after the offset, so that a dataset does not count as empty at an offset with later keys.
            has_data: self.has_data(),
            has_aof: settings.appendonly,
            has_save_points: !settings.save.is_empty(),
            never_fails_over: settings.cluster_replica_no_failover == NoFailoverMode::Yes,
            synced_replicas: self.acked_by(0),
            rules: self.restart_rules(),
            is_confirmed: match settings.cluster_enabled {
                true => has_lease && holds.is_deferred(PauseOwner::Members),
                false => !self.is_unconfirmed(),
            },
            has_waited: self.watched.as_ref().is_none_or(|watch| watch.lock().has_waited()),
            has_lease,
        }
    }

    fn carry_out(&self, decision: &Decision) {
        match decision {
            Decision::Refuse { .. } | Decision::Reconnect => {}
            Decision::AwaitPredecessor(id) => log::warning(&format!(
                "This master has lost data shortly after it replaced {id}, so it waits for that node. To serve without \
                 its data, run 'balas cluster recover' with --data-from and the address of this node"
            )),
            Decision::MarkerUsed => {
                log::notice("This node is confirmed as the master with the restored dataset")
            }
            Decision::RestoreOverruled => log::warning(
                "The earlier restore or recovery of this node no longer overrides the data of its master",
            ),
            Decision::ReplicaFilesReplaced => log::warning(&format!(
                "WARNING: The data files were replaced, but this node is a replica, so its master's data overrides them. \
                 To restore them in the whole shard, stop this node, put them back, and create the file {}.",
                disk::BACKUP_MARK
            )),
            Decision::Violation(number) => log::warning(&format!(
                "Invariant {number} of the restart rules does not hold. Please report this bug"
            )),
            Decision::KeepBacklog => self.data.log().set_backlog(BacklogState::InUse),
            Decision::DumpIsAt(point) => self.disk.saves().set_dump_point(point.clone()),
            Decision::Save => self.disk.saves().schedule(),
            Decision::ReplaceDump => self.replace_dump_soon(),
        }
    }

    /// Whether there are keys, search indexes or functions.
    pub fn has_data(&self) -> bool {
        !self.data.keyspace().is_empty()
            || self.data.indexes().is_any()
            || self.disk.scripts().libraries.current().function_count() > 0
    }

    /// Schedules a save if an RDB file exists. There may be one even without save points, left by a full sync.
    pub fn replace_dump_soon(&self) {
        if Path::new(&self.settings().dbfilename).exists() {
            self.disk.saves().schedule();
        }
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.ask(Recovery::lineage)
    }

    /// Whether clients have written since startup.
    pub fn has_written(&self) -> bool {
        let changes = self.data.changes();
        self.recovery().has_written(changes)
    }

    /// Returns the part of the cluster bus's input that describes the dataset's origin. This does not collect the
    /// [`Facts`], which can wait for a slow command.
    pub fn recovery_status(&self) -> ReplicationStatus {
        let changes = self.data.changes();
        let status = ReplicationStatus::of(&self.recovery(), clock::steady_ms(), changes);
        status.with_replicas(|id| self.replica_ids().contains(&id))
    }

    /// Returns the node IDs that the connected replicas have named.
    pub fn replica_ids(&self) -> Vec<NodeId> {
        self.replicas.lock().values().filter_map(|replica| NodeId::parse(replica.name.as_bytes())).collect()
    }

    /// See [`Recovery::is_leftover_dump`].
    pub fn is_leftover_dump(&self, provenance: Provenance) -> bool {
        self.ask(|recovery, facts| recovery.is_leftover_dump(facts, provenance))
    }

    /// Whether the RDB file should be imported: it contains data, and this node's shard has never had any. Requires:
    /// only the AOF is loaded.
    pub fn is_first_import(&self) -> bool {
        self.ask(Recovery::awaits_first_import) && disk::has_data(&self.settings().dbfilename)
    }

    /// Sets the role in which the files are loaded.
    pub fn note_loading(&self, proof: ExclusiveProof<'_>, is_replica: bool) {
        self.data.history().set_replica(proof, is_replica);
        self.step(Event::Loading { is_replica });
    }

    /// Resumes the history in which the loaded files were saved. `is_shared` is whether another node may know its ID.
    pub fn resume_history(&self, proof: ExclusiveProof<'_>, position: &ReplicationPosition, is_shared: bool) {
        assert!(self.data.loading().is_alone(), "commands have used the dataset");
        self.data.log().set_backlog(if is_shared { BacklogState::Offered } else { BacklogState::Absent });
        self.step(Event::Resumed(&position.point()));
        self.data.restart_log(proof, position);
        log::notice(&format!(
            "The dataset is at offset {} of {}: replicas and masters with that history can resume from there",
            position.offset, position.replid
        ));
    }

    /// Reports the loaded files. `is_other_shard` means that this master has loaded only keys of other shards.
    ///
    /// Requires: the dataset is loaded, and no command has used it.
    pub fn note_start(
        &self,
        proof: ExclusiveProof<'_>,
        files: &StartupFiles,
        marker: Option<RestoreMarker>,
        is_other_shard: bool,
    ) {
        let settings = self.settings();
        if let StartupFiles::Aof { quiet, .. } = files {
            self.quiet.lock().clone_from(quiet);
        }
        let startup = Startup {
            files: files.clone(),
            marker_ms: marker.as_ref().map(|marker| marker.created_ms),
            is_other_shard,
            has_unloaded_dump: settings.appendonly
                && !self.has_data()
                && disk::has_data(&settings.dbfilename),
        };
        self.begin_role(proof, Event::Loaded(&startup));
    }

    /// Uses up the restore marker once this node is confirmed as the master.
    pub fn expire_marker_if_confirmed(&self) {
        if self.recovery().has_unused_marker() {
            // Prevents a change of role.
            let _no_exclusive = self.gate.enter_background();
            self.step(Event::ConfirmationChecked);
        }
    }

    /// Records a FLUSHALL. Requires: the command is not in the log yet.
    pub fn all_flushed(&self, has_deleted: bool) {
        self.full_syncs.cancel();
        self.step(Event::Flushed { has_deleted });
        if self.ask(recovery::Recovery::is_member) {
            self.recorder.notify();
        }
    }

    /// Marks this master's dataset as authoritative at an operator's request.
    pub fn choose_dataset(&self, proof: ExclusiveProof<'_>) {
        log::warning(
            "An operator has chosen the dataset of this node. It replaces the data on the other nodes in the shard",
        );
        self.note(proof, Event::Recovered { replicas: &self.replica_addresses() });
        self.recorder.notify();
    }
}
