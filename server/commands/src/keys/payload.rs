//! Decodes RESTORE payloads from any Redis or Valkey version, and propagates them in a format that all replicas can
//! read.

use crate::common::memory_check::MemoryCheck;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use config::VersionCheck;
use keyspace::{with_type, with_value};
use persistence::DialectFeature;
use persistence::rdb::{self, DecodedValue, RdbError, RestoreError};
use std::sync::atomic::Ordering;

pub(crate) fn decode(cx: &Cx<'_>, key: &[u8], payload: &[u8]) -> Result<DecodedValue, ReplyError> {
    MemoryCheck::of(cx).check(rdb::expanded_bytes(payload))?;
    let unverified = cx.server.config.switches.skip_checksums.load(Ordering::Relaxed);
    let restore = if unverified { rdb::restore_unverified } else { rdb::restore };
    let is_relaxed = cx.settings.rdb_version_check == VersionCheck::Relaxed;
    let known = is_relaxed.then(|| rdb::with_known_version(payload)).flatten();
    restore(known.as_deref().unwrap_or(payload), &cx.settings.limits).map_err(|error| refusal(key, error))
}

pub(super) fn refusal(key: &[u8], error: RestoreError) -> ReplyError {
    match error {
        RestoreError::Footer => ReplyError::fixed("ERR DUMP payload version or checksum are wrong"),
        RestoreError::Value(RdbError::Unsupported { what, .. }) if what.is_known_type() => {
            ReplyError::new(format!("ERR Bad data format: key '{}': {what}", key.escape_ascii()))
        }
        RestoreError::Value(error) => {
            os::log::warning(&format!("Bad payload of RESTORE for the key '{}': {error}", os::log::key(key)));
            ReplyError::fixed("ERR Bad data format")
        }
    }
}

/// Makes a deep copy for COPY. `copy` initially shares its value with the source key (copy-on-write). After a restart,
/// the two keys would be loaded as separate values, so both should count toward `maxmemory` now.
///
/// Returns `None` if the value stays shared, because a deep copy is unnecessary, does not fit in memory, or would
/// change the encoding.
pub(super) fn separate(cx: &Cx<'_>, key: &[u8], copy: &Entry) -> Option<Entry> {
    let shared = copy.object_arc().filter(|_| cx.settings.maxmemory_bytes > 0)?;
    // Ignore the OOM error: a client's COPY passed the usual `maxmemory` check before it ran, and like any other write
    // it may then overshoot the limit.
    match MemoryCheck::of(cx).for_copies(2 * copy.memory_bytes() as u64) {
        Ok(true) => {}
        Err(error) if error == ReplyError::OOM => {}
        Ok(false) | Err(_) => return None,
    }
    let mut limits = cx.settings.limits;
    if let Object::List(list) = &**shared {
        limits.list_compress_depth = list.compress_depth();
    }
    let value = rdb::restore_unverified(&rdb::dump(copy.value(), false), &limits).ok()?;
    let mut entry = value.into_entry(key, copy.expire_at_ms());
    entry.set_blessed(copy.is_blessed());
    // Discard the deep copy if its encoding differs from the source's. The dump and restore above can convert a
    // collection that has shrunk to the compact encoding.
    let encoding = entry.value().object().map_or("raw", |object| object.encoding_name());
    (encoding == shared.encoding_name()).then_some(entry)
}

/// A RESTORE payload that both Redis and Valkey can read, if they have the type.
pub(super) struct PortablePayload {
    payload: Vec<u8>,
    of: Type,
}

impl PortablePayload {
    /// Re-encodes the value restored from `payload`. Returns `None` if Redis and Valkey can both read the original.
    pub(super) fn of(payload: &[u8], entry: &Entry, compress: bool) -> Option<PortablePayload> {
        let value = entry.value();
        if DialectFeature::of(&value).is_none()
            && rdb::version_of(payload).is_some_and(|dialect| dialect.fork().is_none())
            && rdb::backlens_in_payload(payload).is_none()
            && value.object().is_none_or(|object| object.repair_note().is_none())
        {
            return None;
        }
        let own =
            value.object().and_then(|object| with_value!(object, value => value.portable_payload(compress)));
        let payload = own.unwrap_or_else(|| rdb::dump(value, compress));
        Some(PortablePayload { payload, of: entry.type_of() })
    }

    pub(super) fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Propagates extra commands to the AOF and replicas, to recreate state that the portable payload cannot hold.
    pub(super) fn log_rest(&self, cx: &mut Cx<'_>, key: &[u8]) {
        with_type!(self.of, T => T::log_restored(cx, key));
    }
}
