//! The replication IDs of the dataset, and the role of this node.

use crate::os::log;
use crate::threads::write_log::WriteLog;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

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

    /// Records that another node knows the replication ID: the master or a replica.
    pub fn share(&self) {
        self.is_shared.store(true, Relaxed);
    }

    /// Returns to the previous replication ID if nothing was written under the current one, and no other node knows it.
    /// This is the case if a master restarts, and then learns that it has been replaced.
    ///
    /// Requires: exclusive access, and no write that is not in the log yet.
    pub fn drop_unused_id(&self, log: &WriteLog) {
        let mut ids = self.ids.lock();
        if self.is_unused(&ids, log) {
            *ids = ReplicationIds::first(ids.replid2.clone());
            self.share();
        }
    }

    fn is_unused(&self, ids: &ReplicationIds, log: &WriteLog) -> bool {
        // An inactive log does not count writes.
        !self.is_shared.load(Relaxed) && log.is_active() && ids.second_offset == log.end() as i64 + 1
    }

    /// Begins a new history, without a previous ID.
    pub fn begin(&self, replid: String) {
        *self.ids.lock() = ReplicationIds::first(replid);
    }

    /// Continues the history in which the dataset was saved, at `offset`. A former master gets an ID of its
    /// own, and the old one stays valid up to `offset`.
    pub fn resume(&self, replid: &str, offset: u64) {
        let mut ids = self.ids.lock();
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
        let mut ids = self.ids.lock();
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

    /// Returns the current position of the dataset.
    ///
    /// Requires: exclusive access, and no write that is not in the log yet.
    pub fn position(&self, log: &WriteLog) -> Position {
        let ids = self.ids();
        let replid = if self.is_unused(&ids, log) { ids.replid2 } else { ids.replid };
        Position { replid, offset: log.end(), stream_db: self.stream_db.load(Relaxed) }
    }
}

impl ReplicationIds {
    fn first(replid: String) -> ReplicationIds {
        ReplicationIds { replid, replid2: "0".repeat(40), second_offset: -1 }
    }
}

/// A position in a replication history. An orderly shutdown writes it as the last line of the AOF, as an
/// annotation that other servers ignore. It is invalid if anything follows it.
pub struct Position {
    pub replid: String,
    pub offset: u64,
    pub stream_db: usize,
}

impl Position {
    const NAME: &str = "#balas-repl:";

    pub fn line(&self) -> String {
        format!("{}{} {} {}\r\n", Self::NAME, self.replid, self.offset, self.stream_db)
    }

    /// Parses the output of [`Position::line`].
    pub fn parse(line: &[u8]) -> Option<Position> {
        let text = std::str::from_utf8(line).ok()?.strip_prefix(Self::NAME)?;
        let mut words = text.split_ascii_whitespace();
        let (replid, offset, stream_db) = (words.next()?, words.next()?, words.next()?);
        let replid = Some(replid.to_owned()).filter(|id| id.len() == 40)?;
        Some(Position { replid, offset: offset.parse().ok()?, stream_db: stream_db.parse().ok()? })
    }
}
