//! Startup: decides what the loaded files mean for this node's role and lineage. `testdata/start` has examples.

#[cfg(test)]
mod scenarios;

use crate::address::Address;
use crate::event::{Cx, Decision, Facts, Startup};
use crate::files::{Provenance, StartupFiles};
use crate::found_files::{FoundFiles, RestartAssessment};
use crate::history::Position;
use crate::lineage::{FileOrigin, LineageTerm};
use crate::record::MissingWrites;
use crate::state::{FileClaim, LoadedFiles, Master, OperatorOverride, Recovery, Replica, Role};

impl Recovery {
    /// Whether the RDB file is a leftover from a full sync that would become the shard's dataset if loaded. Such a file
    /// should be skipped, because it may be months old.
    pub fn is_leftover_dump(&self, facts: &Facts, provenance: Provenance) -> bool {
        (!self.is_replica() || self.last.was_master)
            && !facts.persists()
            && provenance == Provenance::LeftByFullSync
    }

    /// Whether an operator has copied the RDB file here since this node handed over its role and stopped. The operator may
    /// still take the node for the master, but its successor's data would replace that file.
    pub fn is_dump_after_handover(&self, provenance: Provenance) -> bool {
        self.last.has_handed_over
            && !self.last.lineage.is_blank
            && provenance == Provenance::Foreign { is_copy: true }
    }

    /// Whether an RDB file with data should replace the loaded AOF, because the shard has never had any.
    pub fn awaits_first_import(&self, facts: &Facts) -> bool {
        self.last.lineage.is_blank && self.is_blank(facts)
    }

    /// Returns the replicas whose files may have writes that this starting master lacks, or `None` if any may.
    pub fn possible_successors(&self) -> Option<Vec<Address>> {
        if self.last.is_cache || self.history.is_restored() {
            return Some(Vec::new());
        }
        (self.last.has_final_replicas && self.loaded.missing == MissingWrites::None)
            .then(|| self.last.peers.replicas.clone())
    }

    pub(crate) fn begin_loading(&mut self, is_replica: bool) {
        if is_replica {
            // The offset is unknown until it is read from the data files.
            self.history.position = Position::Unknown;
        }
        if is_replica && !self.is_replica() {
            self.role = Role::Replica(Replica::default());
        }
    }

    /// Continues the history in which the files were saved. A master keeps its new ID.
    pub(crate) fn resume(&mut self, cx: &mut Cx<'_>, point: &LineageTerm) {
        self.history.position = Position::Known;
        if self.is_replica() {
            self.history.change_ids().replid.clone_from(&point.replid);
            self.share(cx);
        } else {
            let ids = self.history.change_ids();
            ids.replid2.clone_from(&point.replid);
            ids.second_offset = point.end as i64 + 1;
        }
    }

    pub(crate) fn share(&mut self, cx: &mut Cx<'_>) {
        self.history.is_shared = true;
        cx.out.push(Decision::KeepBacklog);
    }

    pub(crate) fn finish_loading(&mut self, cx: &mut Cx<'_>, startup: &Startup) {
        let (last, facts, files) = (&self.last, cx.facts, &startup.files);
        let FoundFiles { point, is_known, is_intact, mut restart } = FoundFiles::assess(last, startup, facts);
        if startup.marker_ms.is_some() {
            restart.lineage.origin = FileOrigin::Restored;
            restart.is_provisional = false;
        } else if self.is_replica() && restart.lineage.origin != FileOrigin::Restored {
            if restart.lineage.origin == FileOrigin::Replaced && !last.lineage.is_blank {
                cx.out.push(Decision::ReplicaFilesReplaced);
            }
            // When datasets are compared, a replica's files matter only if they are restored.
            restart.lineage.origin = FileOrigin::Own;
        }
        let is_restored_master = restart.lineage.origin == FileOrigin::Restored && !self.is_replica();
        self.loaded = LoadedFiles {
            at_ms: Some(facts.now_ms),
            changes: facts.changes,
            missing: if is_intact { MissingWrites::None } else { restart.missing },
            is_intact: is_intact || is_restored_master,
            claim: FileClaim {
                as_master: facts.has_data && (!self.is_replica() || last.was_master && facts.persists()),
                are_foreign: facts.has_data && (!is_known || last.lineage.is_blank),
                are_open_ended: facts.has_data && matches!(files, StartupFiles::Aof { quiet: None, .. }),
                have_new_writes: false,
            },
        };
        // Without a record, the files are the only evidence that the dataset is not blank.
        let has_past = match files {
            StartupFiles::Missing => false,
            StartupFiles::Dump { point, .. } => point.is_some() && !last.lineage.is_blank,
            StartupFiles::Aof { .. } => startup.has_unloaded_dump,
        };
        self.blank_until.take_if(|_| facts.has_data || has_past);
        self.last_override = startup.marker_ms.map_or(OperatorOverride::None, OperatorOverride::UnusedMarker);
        if self.is_replica() {
            self.start_as_replica(facts, files, is_known);
        } else {
            self.start_as_master(cx, files, &mut restart);
        }
        self.begin_lineage(cx, restart, files);
        if self.is_replica() {
            self.yield_to_later_epoch(cx);
        }
        if let StartupFiles::Dump { .. } = files {
            cx.out.push(Decision::DumpIsAt(point.unwrap_or_else(|| self.history.uncounted_point())));
        }
    }

    fn start_as_master(&mut self, cx: &mut Cx<'_>, files: &StartupFiles, restart: &mut RestartAssessment) {
        let last = &self.last;
        // If the record says replica, this node crashed before recording its promotion. The AOF may then contain writes
        // from an unrecorded term, so add a placeholder for that term.
        let was_replica = last.source.is_some() && last.promoted_at == 0;
        if was_replica && matches!(files, StartupFiles::Aof { quiet: None, .. }) {
            restart.lineage.push(LineageTerm::new((cx.new_id)(), 0));
        }
        // The master that this node replaced may still have the lost data, unless the shard has no persistence.
        let may_lack_data = restart.is_provisional && restart.missing == MissingWrites::Any;
        let predecessor = last.source.clone().filter(|_| may_lack_data && self.is_cluster && !last.is_cache);
        cx.out.extend(predecessor.clone().map(Decision::AwaitPredecessor));
        self.role =
            Role::Master(Master { predecessor, predecessor_until_ms: 0, promoted_at: last.promoted_at });
        self.served_ms = last.served_ms;
        // If this node won an election but crashed before serving, keep it eligible for another election, in case its old
        // master has been reelected.
        let has_only_won = last.source.is_some() && last.served_ms.is_none() && !may_lack_data;
        self.linked_ms = has_only_won.then_some(cx.facts.wall_ms);
    }

    /// `is_known` means that the files belong to a recorded term.
    fn start_as_replica(&mut self, facts: &Facts, files: &StartupFiles, is_known: bool) {
        let last = &self.last;
        let is_current = facts.persists() || last.is_last_dataset(files);
        if let Role::Replica(replica) = &mut self.role
            && is_known
            && is_current
        {
            // Under Sentinel, prefer the configured master to the recorded one: a script may have updated the
            // configuration after the Sentinels chose a new master.
            replica.source = replica.master.clone().filter(|_| last.rules.is_some()).or(last.source.clone());
            self.served_ms = last.served_ms;
        }
    }

    fn begin_lineage(&mut self, cx: &mut Cx<'_>, restart: RestartAssessment, files: &StartupFiles) {
        let RestartAssessment { mut lineage, is_provisional, .. } = restart;
        let empty_at = self.last.empty_at.clone().filter(|point| lineage.terms.last() == Some(point));
        self.empty = empty_at.map(|point| (point, cx.facts.changes));
        let is_continued = lineage.terms.pop_if(|term| term.replid == self.history.ids.replid).is_some();
        if !cx.facts.is_logging && !self.is_replica() {
            // Writes do not advance the offset until the first replica connects, so add a term that stands for them.
            lineage.push(LineageTerm { is_provisional, ..LineageTerm::new((cx.new_id)(), 0) });
        }
        self.history.past = lineage;
        if let Some(point) = files.exact_point() {
            self.history.resumed.clone_from(&self.last.resumed);
            if !is_continued {
                self.history.stop_catching_up(point.end);
            }
        }
        self.history.is_provisional = !is_continued && (is_provisional || self.is_replica());
    }
}
