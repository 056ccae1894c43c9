//! Prevents JSON writes from reaching write log readers that would [interpret them differently](protocol::json_rules).
//!
//! Redis and Valkey give some JSON commands different semantics. A master propagates each write in a form that all its
//! readers understand. A replica cannot do so, because it forwards its master's stream and must preserve the offsets.
//! Instead, it *marks* each write with the semantics that apply (Redis or Valkey). `dialects.rs` disconnects Redis and
//! Valkey sub-replicas that would use the wrong semantics.

use crate::Replication;
use persistence::ServerFamily;
use persistence::json_writers::writer_of_redis;
use protocol::json_rules::{self, JsonSemantics, JsonWriteOrigin};
use protocol::{ArgVec, Argv};
use session::Conn;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// A guard that registers a write log reader other than a replica, such as a migration target, as possibly running
/// Valkey.
pub struct ValkeyReaderGuard(Arc<AtomicUsize>);

impl Drop for ValkeyReaderGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Replication {
    /// Whether JSON writes must be propagated in a form that Valkey replays correctly.
    #[inline]
    pub fn has_valkey_reader(&self) -> bool {
        self.dialects.valkey_readers.load(Relaxed) > 0 || self.dialects.has_fork(ServerFamily::Valkey)
    }

    pub fn add_valkey_reader(&self) -> ValkeyReaderGuard {
        self.dialects.valkey_readers.fetch_add(1, Relaxed);
        ValkeyReaderGuard(self.dialects.valkey_readers.clone())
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
}
