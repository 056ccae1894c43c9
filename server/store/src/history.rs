//! This node's role, and a copy of the dataset's replication [`History`] for the crates below `replication`, which owns it.

use crate::Dataset;
use parking_lot::Mutex;
use recovery::{History, LineageTerm, ReplicationIds};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use threads::ExclusiveProof;

#[derive(Default)]
pub struct ReplicationHistory {
    current: Mutex<History>,
    /// These two can be read for each write. The version is 0 if there is none.
    shared_id_version: AtomicU64,
    is_shared: AtomicBool,
    is_replica: AtomicBool,
    stream_db: AtomicUsize,
}

impl ReplicationHistory {
    pub fn new(replid: &str) -> ReplicationHistory {
        ReplicationHistory { current: Mutex::new(History::new(replid.to_owned())), ..Default::default() }
    }

    pub fn get(&self) -> History {
        self.current.lock().clone()
    }

    pub fn publish(&self, history: &History) {
        let mut current = self.current.lock();
        if *current != *history {
            current.clone_from(history);
            let has_offsets = history.is_shared && !history.is_unknown();
            self.shared_id_version.store(if has_offsets { history.id_version } else { 0 }, Relaxed);
            self.is_shared.store(history.is_shared, Relaxed);
        }
    }

    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Relaxed)
    }

    pub fn set_replica(&self, _: ExclusiveProof<'_>, is_replica: bool) {
        self.is_replica.store(is_replica, Relaxed);
    }

    /// See [`History::is_unknown`].
    pub fn is_unknown(&self) -> bool {
        self.current.lock().is_unknown()
    }

    /// Returns the database currently selected in the replication stream from the master.
    pub fn stream_db(&self) -> usize {
        self.stream_db.load(Relaxed)
    }

    pub fn set_stream_db(&self, db: usize) {
        self.stream_db.store(db, Relaxed);
    }

    pub fn ids(&self) -> ReplicationIds {
        self.current.lock().ids.clone()
    }

    /// Returns a version number that changes whenever the replication ID does. Returns `None` if the offsets mean
    /// nothing to other nodes, because no other node knows the ID or the dataset belongs to no known history.
    #[inline]
    pub fn shared_id_version(&self) -> Option<u64> {
        Some(self.shared_id_version.load(Relaxed)).filter(|version| *version != 0)
    }

    pub fn is_shared(&self) -> bool {
        self.is_shared.load(Relaxed)
    }
}

impl Dataset {
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.history.is_replica()
    }

    /// Continues the write log at `position`, where the loaded files or snapshot end.
    pub fn restart_log(&self, proof: ExclusiveProof<'_>, position: &ReplicationPosition) {
        self.log.activate(proof);
        self.log.restart_at(proof, position.offset);
        self.history.set_stream_db(position.stream_db);
    }

    /// Whether the dataset is still loading, or was emptied for a full sync that then failed. In either case, save
    /// points, shutdown and automatic AOF rewrites must not overwrite the data files.
    pub fn is_incomplete(&self) -> bool {
        self.loading.is_alone() || self.history.current.lock().is_discarded()
    }

    /// Returns the dataset's current replication position, if known.
    ///
    /// Requires: all writes are in the log.
    pub fn position(&self, _: ExclusiveProof<'_>) -> Option<ReplicationPosition> {
        let point = self.history.get().point(self.log.end(), self.log.is_active())?;
        Some(ReplicationPosition {
            replid: point.replid,
            offset: point.end,
            stream_db: self.history.stream_db(),
        })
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
