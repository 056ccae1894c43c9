//! Encoding of expiring fields, shared by the hash and set codecs.

use super::prelude::*;
use crate::aof::commands::command;
use crate::rdb::EncodeOptions;
use crate::rdb::dump::append_footer;
use crate::rdb::encode::put_len;
use keyspace::types::hash::{HashField, HashValue};

/// Exclusive upper bound on a field's expire time, which Redis' encodings limit to 48 bits.
pub(super) const EXPIRY_LIMIT_MS: u64 = 1 << 48;

/// Appends fields in Redis' format: the earliest expiry, a count, then each field's expiry followed by the output of
/// `append`. A field's expiry is stored as `expiry - earliest + 1`, or 0 if the field does not expire.
pub(super) fn encode(
    out: &mut StreamingBuffer<'_, '_>,
    fields: &HashValue,
    append: impl Fn(&mut Vec<u8>, HashField<'_>),
) {
    // Clamp the expire times, because Valkey allows values that this format cannot represent.
    let fitted = |at_ms: i64| at_ms.clamp(1, EXPIRY_LIMIT_MS as i64 - 1);
    let first_ms = fitted(fields.first_expiry_ms().unwrap_or(0));
    out.extend_from_slice(&first_ms.to_le_bytes());
    put_len(out, fields.len() as u64);
    for field in fields.fields() {
        put_len(out, field.expires_at_ms.map_or(0, |at_ms| (fitted(at_ms) - first_ms) as u64 + 1));
        append(out, field);
        out.flush_if_full();
    }
}

/// Appends one command per expiring field: `HPEXPIREAT … FIELDS` for a hash, or `SPEXPIREAT … MEMBERS` for a set.
pub(super) fn rebuild(
    out: &mut StreamingBuffer<'_, '_>,
    [name, key, keyword]: [&[u8]; 3],
    fields: Option<&HashValue>,
) {
    for field in fields.into_iter().flat_map(HashValue::fields) {
        if let Some(at_ms) = field.expires_at_ms {
            command(out, &[name, key, at_ms.to_string().as_bytes(), keyword, b"1", &field.name.to_text()]);
            out.flush_if_full();
        }
    }
}

/// Returns a DUMP payload that every server can restore. `append` adds the value without its expire times.
pub(super) fn plain_payload(
    kind: u8,
    compress: bool,
    append: impl FnOnce(&Encoder, &mut StreamingBuffer<'_, '_>),
) -> Vec<u8> {
    let dialect = Dialect::Redis70;
    let mut payload = vec![kind];
    let encoder = Encoder::new(EncodeOptions { dialect, compress, ..EncodeOptions::default() });
    append(&encoder, &mut StreamingBuffer::whole(&mut payload));
    append_footer(&mut payload, dialect);
    payload
}
