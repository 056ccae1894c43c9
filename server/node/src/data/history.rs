//! The replication IDs of the dataset, and the role of this node.

use crate::os::log;
use crate::threads::write_log::WriteLog;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The replication IDs. A replica continues with a partial resync if it knows one of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicationIds {
    pub replid: String,
    /// The previous ID, valid up to `second_offset`.
    pub replid2: String,
    pub second_offset: i64,
}

pub struct History {
    ids: Mutex<ReplicationIds>,
    /// Incremented whenever the IDs may have changed.
    id_version: AtomicU64,
    is_replica: AtomicBool,
    /// Another node knows the replication ID.
    is_shared: AtomicBool,
    /// The dataset belongs to no known history, so a partial resync is not possible.
    pub is_unknown: AtomicBool,
    /// The database that is selected in the master's stream.
    pub stream_db: AtomicUsize,
}

impl History {
    pub fn new(replid: &str) -> History {
        History {
            ids: Mutex::new(ReplicationIds::first(replid.to_owned())),
            id_version: AtomicU64::new(0),
            is_replica: AtomicBool::new(false),
            is_shared: AtomicBool::new(false),
            is_unknown: AtomicBool::new(false),
            stream_db: AtomicUsize::new(0),
        }
    }

    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Relaxed)
    }

    /// Requires: exclusive access.
    pub fn set_replica(&self, is_replica: bool) {
        self.is_replica.store(is_replica, Relaxed);
    }

    pub fn ids(&self) -> ReplicationIds {
        self.ids.lock().clone()
    }

    fn change_ids(&self) -> MutexGuard<'_, ReplicationIds> {
        let ids = self.ids.lock();
        self.id_version.fetch_add(1, Relaxed);
        ids
    }

    /// Returns a number that changes with the replication ID, if the dataset has an offset that other nodes can use.
    #[inline]
    pub fn shared_id_version(&self) -> Option<u64> {
        (self.is_shared.load(Relaxed) && !self.is_unknown.load(Relaxed))
            .then(|| self.id_version.load(Relaxed))
    }

    /// Records that another node knows the replication ID: the master or a replica.
    pub fn share(&self) {
        self.is_shared.store(true, Relaxed);
    }

    /// Returns to the previous replication ID if nothing was written under the current one, and no other node knows it.
    /// This is the case if a master restarts, and then learns that it has been replaced.
    ///
    /// Requires: exclusive access, and no write that is not in the log yet.
    pub fn drop_unused_id(&self, log: &WriteLog) {
        let ids = self.ids();
        if self.is_unused(&ids, log) {
            self.begin(ids.replid2);
            self.share();
        }
    }

    fn is_unused(&self, ids: &ReplicationIds, log: &WriteLog) -> bool {
        // An inactive log does not count writes.
        !self.is_shared.load(Relaxed) && log.is_active() && ids.second_offset == log.end() as i64 + 1
    }

    /// Begins a new history, without a previous ID.
    pub fn begin(&self, replid: String) {
        *self.change_ids() = ReplicationIds::first(replid);
    }

    /// Continues the history in which the dataset was saved, at `offset`. A former master gets an ID of its
    /// own, and the old one stays valid up to `offset`.
    pub fn resume(&self, replid: &str, offset: u64) {
        let mut ids = self.change_ids();
        self.is_unknown.store(false, Relaxed);
        if self.is_replica() {
            ids.replid = replid.to_owned();
            self.share();
        } else {
            ids.replid2 = replid.to_owned();
            ids.second_offset = offset as i64 + 1;
        }
    }

    /// Replaces the replication ID. The old one stays valid up to the end of the log. Returns the IDs.
    pub fn rename(&self, replid: String, log: &WriteLog) -> ReplicationIds {
        let mut ids = self.change_ids();
        ids.replid2 = std::mem::replace(&mut ids.replid, replid);
        ids.second_offset = log.end() as i64 + 1;
        ids.clone()
    }

    /// Begins a new replication ID, because this node's own writes are the replication stream from now on.
    pub fn become_master(&self, log: &WriteLog) {
        if self.is_unknown.swap(false, Relaxed) {
            // No replica may continue from the old ID.
            self.begin(crate::os::random::hex(40));
        }
        self.is_shared.store(false, Relaxed);
        let ids = self.rename(crate::os::random::hex(40), log);
        log::notice(&format!(
            "Setting secondary replication ID to {}, valid up to offset: {}. New replication ID is {}",
            ids.replid2, ids.second_offset, ids.replid
        ));
    }

    /// Returns the current position of the dataset, if it is known.
    ///
    /// Requires: exclusive access, and no write that is not in the log yet.
    pub fn position(&self, log: &WriteLog) -> Option<Position> {
        let ids = self.ids();
        let replid = if self.is_unused(&ids, log) { ids.replid2 } else { ids.replid };
        let position = Position { replid, offset: log.end(), stream_db: self.stream_db.load(Relaxed) };
        (!self.is_unknown.load(Relaxed)).then_some(position)
    }
}

impl ReplicationIds {
    fn first(replid: String) -> ReplicationIds {
        ReplicationIds { replid, replid2: "0".repeat(40), second_offset: -1 }
    }
}

/// A position in a replication history.
pub struct Position {
    pub replid: String,
    pub offset: u64,
    pub stream_db: usize,
}
