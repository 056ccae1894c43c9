//! Decodes hashes.

use super::{EXPIRY_LIMIT_MS, TEMPLATE_KINDS, template};
use crate::rdb::types::prelude::*;
use crate::rdb::ziplist;
use keyspace::types::hash::HashValue;

const HASH_LISTPACK: &str = "Hash listpack integrity check failed.";
const HASH_ZIPLIST: &str = "Hash ziplist integrity check failed.";

pub(super) fn hash(decoder: &mut Decoder<'_>, kind: u8) -> Result<Option<HashValue>, RdbError> {
    match kind {
        kind::HASH_ZIPMAP => hash_of_zipmap(decoder).map(Some),
        kind::HASH_LISTPACK => hash_of(decoder, kind, HASH_LISTPACK),
        kind::HASH_ZIPLIST => hash_of(decoder, kind, HASH_ZIPLIST),
        kind::HASH_2 if decoder.dialect.reads(Dialect::Valkey9) => timed_fields_of_valkey(decoder),
        kind::HASH_METADATA | kind::HASH_METADATA_PRE_GA => timed_fields(decoder, kind),
        kind::HASH_LISTPACK_EX | kind::HASH_LISTPACK_EX_PRE_GA => timed_listpack(decoder, kind).map(Some),
        _ if TEMPLATE_KINDS.contains(&kind) => template::hash(decoder, kind).map(Some),
        _ => decode_fields(decoder),
    }
}

/// Decodes fields and values without expire times. Returns `None` if there are none.
pub(crate) fn decode_fields(decoder: &mut Decoder<'_>) -> Result<Option<HashValue>, RdbError> {
    let count = decoder.input.len()?;
    let mut hash = HashValue::for_loading(usize::try_from(count).unwrap_or(usize::MAX), decoder.limits);
    for _ in 0..count {
        let (field, value) = (decoder.input.string()?, decoder.input.string()?);
        if !hash.set(&field, &value, decoder.limits) {
            return decoder.corrupt("Duplicate hash fields detected");
        }
    }
    Ok((count > 0).then_some(hash))
}

/// Decodes a hash with expiring fields, in Redis' format. The earliest expire time comes first. Each field then stores
/// `expire_time - earliest + 1`, or 0 if it does not expire. The pre-release format omits the earliest time and stores
/// absolute times.
fn timed_fields(decoder: &mut Decoder<'_>, kind: u8) -> Result<Option<HashValue>, RdbError> {
    let is_final = kind == kind::HASH_METADATA;
    let base = if is_final { u64::from_le_bytes(decoder.input.array()?).checked_sub(1) } else { Some(0) };
    let count = decoder.input.len()?;
    let mut hash = HashValue::for_loading(usize::try_from(count).unwrap_or(usize::MAX), decoder.limits);
    for _ in 0..count {
        let distance = decoder.input.len()?;
        let (field, value) = (decoder.input.string()?, decoder.input.string()?);
        let at_ms = base.and_then(|base| base.checked_add(distance));
        timed_field(decoder, &mut hash, &field, &value, if distance == 0 { Some(0) } else { at_ms })?;
    }
    Ok((count > 0).then_some(hash))
}

/// Decodes a hash in which each value is followed by its expire time, or by -1 if the field does not expire.
fn timed_fields_of_valkey(decoder: &mut Decoder<'_>) -> Result<Option<HashValue>, RdbError> {
    let count = decoder.input.len()?;
    let mut hash = HashValue::for_loading(usize::try_from(count).unwrap_or(usize::MAX), decoder.limits);
    for _ in 0..count {
        let (field, value) = (decoder.input.string()?, decoder.input.string()?);
        let is_new = match decoder.input.milliseconds()? {
            -1 => hash.set(&field, &value, decoder.limits),
            at_ms @ 0.. => hash.set_expiring(&field, &value, at_ms, decoder.limits),
            _ => return decoder.corrupt("Hash field with an invalid expiry time"),
        };
        if !is_new {
            return decoder.corrupt("Duplicate hash fields detected");
        }
    }
    Ok((count > 0).then_some(hash))
}

/// Decodes a listpack of (field, value, expiry) triples. The expiry is 0 if the field does not expire.
fn timed_listpack(decoder: &mut Decoder<'_>, kind: u8) -> Result<HashValue, RdbError> {
    if kind == kind::HASH_LISTPACK_EX {
        decoder.input.array::<8>()?;
    }
    let pack = decoder.listpack(HASH_LISTPACK)?;
    if pack.is_empty() || !pack.len().is_multiple_of(3) {
        return decoder.corrupt(HASH_LISTPACK);
    }
    let mut hash = HashValue::for_loading(pack.len() / 3, decoder.limits);
    let mut elements = pack.iter();
    while let (Some(field), Some(value), Some(time)) = (elements.next(), elements.next(), elements.next()) {
        let at_ms = time.as_i64().and_then(|at_ms| u64::try_from(at_ms).ok());
        timed_field(decoder, &mut hash, &field.to_text(), &value.to_text(), at_ms)?;
    }
    Ok(hash)
}

fn timed_field(
    decoder: &Decoder<'_>,
    hash: &mut HashValue,
    field: &[u8],
    value: &[u8],
    at_ms: Option<u64>,
) -> Result<(), RdbError> {
    let Some(at_ms) = at_ms.filter(|at_ms| *at_ms < EXPIRY_LIMIT_MS) else {
        return decoder.corrupt("Hash field with an invalid expiry time");
    };
    let is_new = match at_ms {
        0 => hash.set(field, value, decoder.limits),
        _ => hash.set_expiring(field, value, at_ms as i64, decoder.limits),
    };
    if is_new { Ok(()) } else { decoder.corrupt("Duplicate hash fields detected") }
}

fn hash_of_zipmap(decoder: &mut Decoder<'_>) -> Result<HashValue, RdbError> {
    let bytes = decoder.input.string()?;
    let Some(pairs) = ziplist::zipmap_pairs(&bytes) else {
        return decoder.corrupt("Zipmap integrity check failed.");
    };
    let mut hash = HashValue::for_loading(pairs.len(), decoder.limits);
    for (field, value) in pairs {
        if !hash.set(field, value, decoder.limits) {
            return decoder.corrupt("Hash zipmap with dup elements, or big length");
        }
    }
    Ok(hash)
}

/// Decodes a hash stored as a single listpack or ziplist. `what` is the error message to use if the data is corrupt.
fn hash_of(decoder: &mut Decoder<'_>, kind: u8, what: &'static str) -> Result<Option<HashValue>, RdbError> {
    let pack = if kind == kind::HASH_ZIPLIST { decoder.ziplist(what)? } else { decoder.listpack(what)? };
    if pack.is_empty() {
        return Ok(None);
    }
    HashValue::from_listpack(pack, decoder.limits).map(Some).or_else(|_| decoder.corrupt(what))
}
