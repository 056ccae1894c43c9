//! Finishes a migration: waits until slot ownership is decided, then deletes the keys in slots that this node does not
//! own.

use crate::JobContext;
use crate::backpressure::{Backoff, LogAppendThrottle};
use crate::job::{MigrationDirection, MigrationError, MigrationState};
use cluster_bus::{ReplicaSoftware, TransferStage};
use store::{SlotDeletionCursor, encode_syncslots};

/// The number of keys deleted per step.
const STEP_KEYS: usize = 1000;

impl JobContext<'_> {
    /// Aborts the migration, unless it is too late to abort.
    pub(crate) fn give_up(&self, failure: MigrationError) {
        self.job.fail(failure);
        self.cluster.with(|machine, cx| machine.give_up_transfer(cx, &self.job.name));
    }

    pub(crate) fn conclude(&self) {
        let job = self.job;
        let mut backoff = Backoff::default();
        while let Some((stage, is_known)) = self.stage() {
            // Wait until the replicas know the outcome and the routing table reflects it.
            match stage {
                _ if !is_known || !self.cluster.is_settled() => backoff.sleep(),
                TransferStage::Left | TransferStage::Abandoned => {
                    job.set_state(MigrationState::CleaningUp);
                    self.delete_keys();
                    break;
                }
                TransferStage::Withdrawn | TransferStage::Taken => break,
                _ => backoff.sleep(),
            }
        }
        let has_moved = self.cluster.view(|machine| machine.shard_owns(&job.target, &job.slots));
        if job.operation == MigrationDirection::Import {
            self.announce_end(has_moved);
        }
        self.cluster.with(|machine, cx| machine.end_transfer(cx, &job.name));
        self.end(has_moved);
    }

    /// Fails a job that was never registered with the cluster state machine.
    pub(crate) fn fail(&self, failure: MigrationError) {
        self.job.fail(failure);
        self.end(false);
    }

    fn end(&self, has_moved: bool) {
        match has_moved {
            true => self.migrations.totals.lock().succeeded += 1,
            false => self.migrations.totals.lock().failed += 1,
        }
        self.job.end(has_moved);
    }

    /// Whether at least one replica runs Valkey, and all replicas can apply CLUSTER SYNCSLOTS.
    fn has_valkey_replicas(&self) -> bool {
        self.cluster.view(|machine| machine.replica_kinds()).0 == ReplicaSoftware::WithValkey
    }

    /// Announces an import to any Valkey replicas, so that they hide the imported keys until the import ends.
    pub(crate) fn announce_import(&self) {
        if !self.has_valkey_replicas() {
            return;
        }
        let job = self.job;
        let name = job.name.as_bytes();
        let mut words: Vec<&[u8]> =
            vec![b"ESTABLISH", b"SOURCE", job.source.as_bytes(), b"NAME", name, b"SLOTSRANGE"];
        words.extend(job.ranges.split([' ', '-']).map(str::as_bytes));
        let ranges =
            job.slots.ranges().into_iter().map(|range| ((*range.start()).into(), (*range.end()).into()));
        self.tell_replicas(&words, || self.data.imports().begin(name, ranges.collect()));
    }

    /// Tells the replicas that a previously announced import has ended, even if the set of replicas has changed since.
    /// Without this message, a Valkey replica would hide the imported keys forever.
    fn announce_end(&self, has_moved: bool) {
        let imports = self.data.imports();
        let name = self.job.name.as_bytes();
        // After a restart or a full sync, this node does not know which imports were announced. If it took over an
        // unfinished import after a restart or failover, assume that the import was announced.
        let is_inherited = matches!(self.job.failure(), Some(MigrationError::Inherited));
        if imports.contains(name) || is_inherited && self.has_valkey_replicas() {
            let state: &[u8] = if has_moved { b"SUCCESS" } else { b"FAILED" };
            self.tell_replicas(&[b"FINISH", b"STATE", state, b"NAME", name], || imports.end(name));
        }
    }

    /// Appends CLUSTER SYNCSLOTS to the write log and calls `record`, unless this node has become a replica.
    fn tell_replicas(&self, words: &[&[u8]], record: impl FnOnce()) {
        let mut backoff = Backoff::default();
        while !self.data.is_replica() {
            // Retry while writes are paused. For example, a master that just got its first slots must wait for its
            // lease (the cluster's time-limited permission to accept writes).
            let Some(step) = self.enter() else {
                backoff.sleep();
                continue;
            };
            self.data.log().append_transient(&encode_syncslots(words));
            record();
            return self.leave(step);
        }
    }

    /// Deletes the keys in the job's slots that this node does not own. Returns early if this node becomes a replica.
    pub(crate) fn delete_keys(&self) {
        let _eviction_pause = self.data.eviction().eviction_pause();
        let mut pace = LogAppendThrottle::default();
        let mut backoff = Backoff::default();
        let mut deletions = self.job.slots.iter().map(SlotDeletionCursor::new).peekable();
        while deletions.peek().is_some() && self.stage().is_some() {
            let Some(step) = (!pace.must_wait(self)).then(|| self.enter()).flatten() else {
                backoff.sleep();
                continue;
            };
            let routing = self.cluster.routing();
            let mut garbage = Vec::new();
            while garbage.len() < STEP_KEYS
                && let Some(deletion) = deletions.peek_mut()
            {
                if routing.is_mine(deletion.slot()) || self.data.delete_some(deletion, &mut garbage) {
                    deletions.next();
                }
            }
            self.stats.changes.add(garbage.len() as u64);
            self.leave(step);
            self.data.help_indexes(&self.data.indexes().lagging());
        }
    }
}
