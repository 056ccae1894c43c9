//! The payload of RESTORE: decodes it in any dialect, and logs it in one that all replicas can read.

use crate::common::prelude::*;
use crate::types::hash_expire::log_times;
use keyspace::{Entry, Object};
use node::config::VersionCheck;
use persistence::Dialect;
use persistence::rdb::{self, RdbError, RestoreError, Unsupported, Value};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

pub(super) fn decode(cx: &Cx<'_>, key: &[u8], payload: &[u8]) -> Result<Value, ReplyError> {
    let unverified = cx.server.config.switches.skip_checksums.load(Ordering::Relaxed);
    let restore = if unverified { rdb::restore_unverified } else { rdb::restore };
    let is_relaxed = cx.settings.rdb_version_check == VersionCheck::Relaxed;
    let known = is_relaxed.then(|| rdb::with_known_version(payload)).flatten();
    restore(known.as_deref().unwrap_or(payload), &cx.settings.limits).map_err(|error| match error {
        RestoreError::Footer => ReplyError::fixed("ERR DUMP payload version or checksum are wrong"),
        RestoreError::Value(RdbError::Unsupported {
            what: what @ (Unsupported::Array | Unsupported::VectorSet),
            ..
        }) => ReplyError::new(format!("ERR Bad data format: key '{}': {what}", key.escape_ascii())),
        RestoreError::Value(error) => {
            node::os::log::warning(&format!("Bad payload of RESTORE: {error}"));
            ReplyError::fixed("ERR Bad data format")
        }
    })
}

/// A value in a form that both forks can read.
pub(super) struct Portable {
    payload: Vec<u8>,
    /// The fields of a hash that expire, by their times. The forks have different types for them, but the same command.
    field_expiry: BTreeMap<i64, Vec<Vec<u8>>>,
}

impl Portable {
    /// Encodes the value that was restored from `payload`. Returns `None` if both forks can read that payload.
    pub fn of(payload: &[u8], entry: &Entry, compress: bool) -> Option<Portable> {
        let has_stream_state = rdb::Features::of(&entry.value()).stream_state;
        if !has_stream_state && rdb::version_of(payload).is_some_and(|dialect| dialect.fork().is_none()) {
            return None;
        }
        let (value, mut field_expiry) = (entry.value(), BTreeMap::<_, Vec<_>>::new());
        let payload = match value.object() {
            Some(Object::Hash(hash)) if hash.expires() => {
                for field in hash.fields() {
                    if let Some(at_ms) = field.expires_at_ms {
                        field_expiry.entry(at_ms).or_default().push(field.name.to_vec());
                    }
                }
                rdb::dump_fields(hash, compress)
            }
            _ => rdb::dump_as(entry.value(), Dialect::Redis70, compress),
        };
        Some(Portable { payload, field_expiry })
    }

    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Logs what the payload lacks.
    pub fn log_rest(&self, cx: &mut Cx<'_>, key: &[u8]) {
        for (&at_ms, fields) in &self.field_expiry {
            log_times(cx, key, at_ms, fields.len(), |at| &fields[at]);
        }
        crate::types::stream::log_restored_state(cx, key);
    }
}
