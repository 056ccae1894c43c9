//! Prevents JSON writes from reaching write log readers that would [interpret them differently](protocol::json_rules).
//!
//! Redis and Valkey give some JSON commands different semantics. A master propagates each write in a form that all its
//! readers understand. A replica cannot do so, because it forwards its master's stream and must preserve the offsets.
//! Instead, it *marks* each write with the semantics that apply (Redis or Valkey), and disconnects sub-replicas that
//! would use the wrong semantics. `dialects.rs` handles Redis and Valkey sub-replicas. This file handles Balas releases
//! that do not support marks.

use crate::Replication;
use os::log;
use persistence::ServerFamily;
use persistence::json_writers::writer_of_redis;
use protocol::json_rules::{self, JsonSemantics, JsonWriteOrigin, SemanticsMark};
use protocol::{ArgVec, Argv};
use session::{Conn, ReplicaHandshake};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// The capability that a replica announces if it supports marks.
pub const READS_JSON_MARKS: &str = "balas-json-marks";

#[derive(Default)]
pub(crate) struct ValkeyReaderTracker {
    /// The number of live [`ValkeyReaderGuard`] handles.
    of_valkey: Arc<AtomicUsize>,
    /// One more than the offset of the last write that requires Valkey semantics, or 0 if there is none.
    valkey_only_end: AtomicU64,
}

/// A guard that registers a write log reader other than a replica, such as a migration target, as possibly running
/// Valkey.
pub struct ValkeyReaderGuard(Arc<AtomicUsize>);

impl Drop for ValkeyReaderGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl ValkeyReaderTracker {
    /// Whether a write at or after `offset` requires Valkey semantics.
    pub(crate) fn has_valkey_only_from(&self, offset: u64) -> bool {
        offset < self.valkey_only_end.load(Relaxed)
    }

    pub(crate) fn forget_history(&self) {
        self.valkey_only_end.store(0, Relaxed);
    }
}

/// Whether a replica runs an older Balas that applies Redis semantics to all JSON writes.
pub(crate) fn ignores_marks(said: &ReplicaHandshake) -> bool {
    said.is_balas && !said.reads_json_marks && said.listening_port != 0
}

impl Replication {
    /// Whether JSON writes must be propagated in a form that Valkey replays correctly.
    #[inline]
    pub fn has_valkey_reader(&self) -> bool {
        self.dialects.json.of_valkey.load(Relaxed) > 0 || self.dialects.has_fork(ServerFamily::Valkey)
    }

    pub fn add_valkey_reader(&self) -> ValkeyReaderGuard {
        self.dialects.json.of_valkey.fetch_add(1, Relaxed);
        ValkeyReaderGuard(self.dialects.json.of_valkey.clone())
    }

    /// Returns which server's JSON semantics to assume for the stream of a Redis or Valkey master or migration source.
    pub fn stock_writer(&self, is_valkey: bool) -> JsonWriteOrigin {
        match (self.settings().json_log_rules, is_valkey) {
            (Some(JsonSemantics::Valkey), _) | (None, true) => JsonWriteOrigin::Valkey,
            (Some(JsonSemantics::Redis), _) => JsonWriteOrigin::Redis,
            (None, false) => writer_of_redis(self.disk.saves().dialect().last_producer()),
        }
    }

    /// Marks the JSON writes that have just run. In a transaction, the buffered commands are marked in place. If `argv`
    /// is itself a JSON write that needs a mark, returns its marked name and bytes.
    ///
    /// Requires: the transaction is complete, and not in the log yet.
    #[cold]
    pub(crate) fn mark_json(
        &self,
        conn: &mut Conn,
        argv: Argv<'_>,
        bytes: &[u8],
    ) -> Option<(ArgVec, Vec<u8>)> {
        let marks = conn.session_mut().take_json_marks();
        if marks.contains(&Some(SemanticsMark { rules: JsonSemantics::Valkey, is_portable: false })) {
            self.stop_replicas_that_ignore_marks();
        }
        if !json_rules::is_write(argv.name()) {
            conn.master_link()?.0.mark_held(&marks);
            return None;
        }
        let mark = (*marks.first()?)?;
        let mut bytes = bytes.to_vec();
        let name = json_rules::name_offset(&bytes)?;
        mark.put(&mut bytes[name..]);
        Some(([&mark.on(argv.name())[..]].into_iter().collect(), bytes))
    }

    fn stop_replicas_that_ignore_marks(&self) {
        self.dialects.json.valkey_only_end.store(self.data.log().end() + 1, Relaxed);
        let replicas = self.replicas.lock();
        for feed in self.feeds.load().iter() {
            if let Some(replica) = replicas.get(&feed.client()).filter(|replica| replica.ignores_json_marks)
                && feed.close_if_begun()
            {
                log::warning(&format!(
                    "Replica {} needs a full sync: its Balas version cannot replay a Valkey JSON write. Upgrade it.",
                    replica.address()
                ));
            }
        }
    }
}
