//! The dataset's replication IDs and [lineage](protocol::lineage), and this node's role.
//!
//! The *lineage* is the sequence of *terms* that the dataset has gone through. Each term has a replication ID and an
//! end offset. A term that began with a restart is *provisional* at first, because a replica may have newer data.
//! *Settling* the term makes it final.

use crate::Dataset;
use os::{log, random};
use parking_lot::{Mutex, MutexGuard};
use protocol::lineage::{FileOrigin, Lineage, LineageTerm};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use threads::ExclusiveProof;
use write_log::{BacklogState, WriteLog};

/// The current and previous replication IDs. A replica must present one of them to get a partial resync.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicationIds {
    pub replid: String,
    /// The previous ID, valid up to `second_offset`.
    pub replid2: String,
    pub second_offset: i64,
}

#[derive(Default)]
pub struct ReplicationHistory {
    ids: Mutex<ReplicationIds>,
    /// The terms that precede the current replication ID. `has_keys` reflects the state at startup.
    past: Mutex<Lineage>,
    /// The current term is provisional: it began with a restart.
    is_provisional: AtomicBool,
    /// Incremented whenever the IDs may have changed.
    id_version: AtomicU64,
    is_replica: AtomicBool,
    /// Another node knows the replication ID.
    is_shared: AtomicBool,
    is_unknown: AtomicBool,
    /// The dataset was emptied for a full sync that has not succeeded yet. See [`Dataset::is_incomplete`].
    is_given_up: AtomicBool,
    stream_db: AtomicUsize,
}

impl ReplicationHistory {
    pub fn new(replid: &str) -> ReplicationHistory {
        ReplicationHistory {
            ids: Mutex::new(ReplicationIds::first(replid.to_owned())),
            ..ReplicationHistory::default()
        }
    }

    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Relaxed)
    }

    pub fn set_replica(&self, _: ExclusiveProof<'_>, is_replica: bool) {
        self.is_replica.store(is_replica, Relaxed);
    }

    /// Whether the dataset belongs to no known history, so that a partial resync is not possible.
    pub fn is_unknown(&self) -> bool {
        self.is_unknown.load(Relaxed)
    }

    pub fn set_unknown(&self, is_unknown: bool) {
        self.is_unknown.store(is_unknown, Relaxed);
    }

    /// Returns the database currently selected in the replication stream from the master.
    pub fn stream_db(&self) -> usize {
        self.stream_db.load(Relaxed)
    }

    pub fn set_stream_db(&self, db: usize) {
        self.stream_db.store(db, Relaxed);
    }

    pub fn ids(&self) -> ReplicationIds {
        self.ids.lock().clone()
    }

    fn change_ids(&self) -> MutexGuard<'_, ReplicationIds> {
        let ids = self.ids.lock();
        self.id_version.fetch_add(1, Relaxed);
        ids
    }

    /// Returns a version number that changes whenever the replication ID does. Returns `None` if the offsets mean
    /// nothing to other nodes, because no other node knows the ID or the dataset belongs to no known history.
    #[inline]
    pub fn shared_id_version(&self) -> Option<u64> {
        (self.is_shared.load(Relaxed) && !self.is_unknown.load(Relaxed))
            .then(|| self.id_version.load(Relaxed))
    }

    fn is_unused(&self, ids: &ReplicationIds, log: &WriteLog) -> bool {
        // An unchanged offset proves that nothing was written only if the log is active, because an inactive log does
        // not count writes.
        !self.is_shared.load(Relaxed) && log.is_active() && ids.second_offset == log.end() as i64 + 1
    }

    pub fn is_shared(&self) -> bool {
        self.is_shared.load(Relaxed)
    }

    /// Begins a new history, without a previous ID.
    pub fn begin(&self, replid: String) {
        *self.change_ids() = ReplicationIds::first(replid);
        *self.past.lock() = Lineage::default();
        self.is_provisional.store(false, Relaxed);
    }

    pub fn is_provisional(&self) -> bool {
        self.is_provisional.load(Relaxed)
    }

    /// Whether the current term is settled, and the data counts as this node's own rather than as a backup or
    /// externally replaced files. If so, how the node started no longer matters when nodes decide which of them has the
    /// newest data.
    pub fn is_settled(&self) -> bool {
        !self.is_provisional() && self.past.lock().start == FileOrigin::Own
    }

    pub fn is_restored(&self) -> bool {
        self.past.lock().start == FileOrigin::Restored
    }

    pub fn settle(&self) {
        let mut past = self.past.lock();
        past.settle();
        past.start = FileOrigin::Own;
        self.is_provisional.store(false, Relaxed);
    }

    /// Settles all provisional terms, and marks the dataset as restored, meaning that an operator has declared it
    /// authoritative. The mark lasts until the next [`ReplicationHistory::settle`].
    pub fn mark_restored(&self) {
        self.settle();
        self.past.lock().start = FileOrigin::Restored;
    }

    /// Removes the mark set by [`ReplicationHistory::mark_restored`], so that this dataset no longer overrides other nodes' data.
    /// Its files are still preserved before a sync replaces them. Returns whether the mark was set.
    pub fn unmark_restored(&self) -> bool {
        let mut past = self.past.lock();
        let was_restored = past.start == FileOrigin::Restored;
        if was_restored {
            past.start = FileOrigin::Replaced;
        }
        was_restored
    }

    /// Makes the current term provisional, as if this master had just started. `has_keys` is whether it currently has
    /// keys.
    pub fn mark_provisional(&self, has_keys: bool) {
        self.past.lock().has_keys = has_keys;
        self.is_provisional.store(true, Relaxed);
    }

    /// Adopts the master's earlier terms after a sync, if the master sent any.
    pub fn adopt(&self, master: &Lineage) {
        if !master.terms.is_empty() {
            let count = master.find(&self.ids().replid).unwrap_or(master.terms.len());
            self.past.lock().terms = master.terms[..count].to_vec();
        }
        self.settle();
    }

    /// Returns the replication ID and offset to record for a dataset saved while the log was inactive.
    pub fn uncounted_point(&self) -> LineageTerm {
        let past = self.past.lock();
        LineageTerm::new(past.terms.last().map_or("-", |term| &term.replid), 0)
    }
}

/// History changes that affect both the replication IDs and the write log.
impl Dataset {
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.history.is_replica()
    }

    /// Records that another node, either the master or a replica, knows the replication ID.
    pub fn share_history(&self) {
        self.history.is_shared.store(true, Relaxed);
        self.log.set_backlog(BacklogState::InUse);
    }

    /// Records that a backup contains the replication ID, so a replica could be seeded from that backup.
    pub fn offer_history(&self) {
        self.history.is_shared.store(true, Relaxed);
        self.log.offer_backlog();
    }

    pub fn lineage(&self, has_keys: bool) -> Lineage {
        let mut lineage = self.history.past.lock().clone();
        let is_provisional = self.history.is_provisional();
        if self.log.is_active() || self.is_replica() {
            lineage.push(LineageTerm {
                is_provisional,
                ..LineageTerm::new(self.history.ids().replid, self.log.end())
            });
        }
        if !is_provisional || self.is_replica() {
            lineage.has_keys = has_keys;
        }
        lineage
    }

    /// Sets the lineage from the loaded files. `is_provisional` applies to the new term that this process begins, if
    /// any.
    pub fn begin_lineage(&self, _: ExclusiveProof<'_>, mut lineage: Lineage, is_provisional: bool) {
        let is_continued = lineage.terms.pop_if(|term| term.replid == self.history.ids().replid).is_some();
        if !self.log.is_active() && !self.is_replica() {
            // The write log is inactive, so writes do not advance the offset until the first replica connects. Add a
            // term with a random ID to stand for those writes.
            lineage.push(LineageTerm { is_provisional, ..LineageTerm::new(random::hex(40), 0) });
        }
        *self.history.past.lock() = lineage;
        self.history.is_provisional.store(!is_continued && (is_provisional || self.is_replica()), Relaxed);
    }

    /// Resumes the history in which the dataset was saved. A master keeps its new ID, and the saved ID stays valid up
    /// to `position`. `is_shared` is whether another node may know the saved ID.
    pub fn resume_history(&self, proof: ExclusiveProof<'_>, position: &ReplicationPosition, is_shared: bool) {
        assert!(self.loading.is_alone(), "commands have used the dataset");
        let ReplicationPosition { replid, offset, stream_db } = position;
        let mut ids = self.history.change_ids();
        self.history.set_unknown(false);
        if self.is_replica() {
            ids.replid.clone_from(replid);
            self.share_history();
        } else {
            ids.replid2.clone_from(replid);
            ids.second_offset = *offset as i64 + 1;
            self.log.set_backlog(if is_shared { BacklogState::Offered } else { BacklogState::Absent });
        }
        drop(ids);
        self.restart_log(proof, *offset, *stream_db);
        log::notice(&format!(
            "The dataset is at offset {offset} of {replid}: replicas and masters with that history can resume from there"
        ));
    }

    /// Adopts the master's replication history after a full sync, starting at the snapshot's `position`.
    pub fn take_over_history(&self, proof: ExclusiveProof<'_>, position: ReplicationPosition) {
        self.history.begin(position.replid);
        self.share_history();
        self.history.set_unknown(false);
        self.history.is_given_up.store(false, Relaxed);
        self.restart_log(proof, position.offset, position.stream_db);
    }

    fn restart_log(&self, proof: ExclusiveProof<'_>, offset: u64, stream_db: usize) {
        self.log.activate(proof);
        self.log.restart_at(proof, offset);
        self.history.set_stream_db(stream_db);
    }

    /// Whether the dataset is still loading, or was emptied for a full sync that then failed. In either case, save
    /// points, shutdown and automatic AOF rewrites must not overwrite the data files. After a failed sync, this stays
    /// true until a full sync succeeds or the node is promoted.
    pub fn is_incomplete(&self) -> bool {
        self.loading.is_alone() || self.history.is_given_up.load(Relaxed)
    }

    /// Discards the replication history, because the keys are about to be removed.
    pub fn forget_history(&self, proof: ExclusiveProof<'_>) {
        assert!(self.is_replica(), "a master gives up its history");
        self.history.begin(random::hex(40));
        self.history.set_unknown(true);
        self.history.is_provisional.store(true, Relaxed);
        self.history.is_given_up.store(true, Relaxed);
        self.log.restart_at(proof, 0);
    }

    /// Replaces the replication ID, and returns the updated IDs. The old ID stays valid up to the log's current end
    /// offset.
    pub fn rename_history(&self, _: ExclusiveProof<'_>, replid: String) -> ReplicationIds {
        let mut ids = self.history.change_ids();
        ids.replid2 = std::mem::replace(&mut ids.replid, replid);
        ids.second_offset = self.log.end() as i64 + 1;
        let mut past = self.history.past.lock();
        past.push(LineageTerm::new(&ids.replid2, self.log.end()));
        past.settle();
        self.history.is_provisional.store(false, Relaxed);
        ids.clone()
    }

    /// Switches to a new replication ID on promotion, because this node now produces the replication stream.
    pub fn become_master(&self, proof: ExclusiveProof<'_>) {
        assert!(!self.is_replica(), "a replica leaves the history of its master");
        if self.history.is_unknown.swap(false, Relaxed) {
            // The history is unknown, so discard the old ID to keep replicas from using it for a partial resync.
            *self.history.change_ids() = ReplicationIds::first(random::hex(40));
        }
        self.history.is_given_up.store(false, Relaxed);
        self.history.is_shared.store(false, Relaxed);
        let ids = self.rename_history(proof, random::hex(40));
        log::notice(&format!(
            "Setting secondary replication ID to {}, valid up to offset: {}. New replication ID is {}",
            ids.replid2, ids.second_offset, ids.replid
        ));
    }

    /// Reverts to the previous replication ID if the current ID has no writes and is unknown to other nodes. This
    /// happens when a master restarts and then learns that it has been replaced.
    ///
    /// Requires: all writes are in the log.
    pub fn drop_unused_id(&self, _: ExclusiveProof<'_>) {
        let ids = self.history.ids();
        if self.history.is_unused(&ids, &self.log) {
            let mut past = self.history.past.lock();
            let count = past.find(&ids.replid2).unwrap_or(0);
            past.terms.truncate(count);
            drop(past);
            *self.history.change_ids() = ReplicationIds::first(ids.replid2);
            self.history.is_provisional.store(false, Relaxed);
            self.share_history();
        }
    }

    /// Returns the dataset's current replication position, if known.
    ///
    /// Requires: all writes are in the log.
    pub fn position(&self, _: ExclusiveProof<'_>) -> Option<ReplicationPosition> {
        let ids = self.history.ids();
        let replid = if self.history.is_unused(&ids, &self.log) { ids.replid2 } else { ids.replid };
        let position =
            ReplicationPosition { replid, offset: self.log.end(), stream_db: self.history.stream_db() };
        (!self.history.is_unknown()).then_some(position)
    }
}

impl ReplicationIds {
    fn first(replid: String) -> ReplicationIds {
        ReplicationIds { replid, replid2: "0".repeat(40), second_offset: -1 }
    }
}

/// A position in a replication history.
pub struct ReplicationPosition {
    pub replid: String,
    pub offset: u64,
    pub stream_db: usize,
}

impl ReplicationPosition {
    pub fn point(&self) -> LineageTerm {
        LineageTerm::new(&self.replid, self.offset)
    }
}

/// The data files loaded at startup. `point` is a lower bound on their replication position.
#[derive(Debug)]
pub enum StartupFiles {
    Missing,
    Dump {
        point: Option<LineageTerm>,
    },
    /// If the AOF ends exactly at `point`, `quiet` is the range of offsets after its last write command.
    Aof {
        point: Option<LineageTerm>,
        quiet: Option<Range<u64>>,
        /// The AOF was edited, or is shorter than the length that the previous process synced.
        is_damaged: bool,
    },
}
