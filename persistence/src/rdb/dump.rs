//! The payload of DUMP, RESTORE and MIGRATE: the type, the value, the RDB version and a checksum.

use keyspace::ValueRef;
use keyspace::types::EncodingLimits;

use super::decode::{DecodedValue, Decoder, is_value_kind};
use super::dialect::{Dialect, ServerFamily};
use super::encode::{EncodeOptions, Encoder};
use super::error::RdbError;
use super::feature::FeatureSummary;
use super::format::{FOOTER_BYTES, kind, opcode};
use super::input::ChecksumReader;
use super::supplement::{self, SUPPLEMENT};
use super::types::hash::HashTemplateTable;
use super::types::string::BITMAP_BYTES_MAX;
use super::walk::ValueWalker;
use crate::crc64::crc64;

/// Minimum initial payload capacity, enough for most inline collections.
const SMALL_BYTES: usize = 224;

/// Serializes a value in the oldest dialect (RDB format variant) that can represent it, so that old servers can restore
/// it. If Redis and Valkey encode the value differently, Redis' encoding is used.
pub fn dump(value: ValueRef<'_>, compress: bool) -> Vec<u8> {
    let dialect = Dialect::Redis70.or_newer(FeatureSummary::of(&value), ServerFamily::Redis);
    dump_as(value, dialect, compress)
}

/// Serializes a value in the given dialect.
///
/// Requires: the dialect [can represent](FeatureSummary::fit) the value.
pub fn dump_as(value: ValueRef<'_>, dialect: Dialect, compress: bool) -> Vec<u8> {
    debug_assert!(FeatureSummary::of(&value).fit(dialect), "no server could read this payload");
    let encoder = Encoder::new(EncodeOptions { dialect, compress, ..EncodeOptions::default() });
    let size_hint = match &value {
        ValueRef::Int(_) => 0,
        ValueRef::String(string) => string.len(),
        ValueRef::Object(object) => object.memory_bytes(),
    };
    let mut payload = Vec::with_capacity(size_hint.max(SMALL_BYTES) + 32);
    payload.push(encoder.kind_of(&value));
    let supplement = encoder.supplement(&value);
    encoder.value(&mut payload, value);
    if let Some(supplement) = supplement {
        payload.extend_from_slice(SUPPLEMENT);
        payload.extend_from_slice(&supplement);
    }
    append_footer(&mut payload, dialect);
    payload
}

/// For `rdb-version-check relaxed`: if a payload has a valid checksum but an unknown version, returns a copy labeled
/// with the newest known version.
pub fn with_known_version(payload: &[u8]) -> Option<Vec<u8>> {
    let (data, checksum) = payload.split_last_chunk::<8>().filter(|_| version_of(payload).is_none())?;
    let (body, version) = data.split_last_chunk().filter(|_| *checksum == crc64(0, data).to_le_bytes())?;
    let is_valkey = u16::from_le_bytes(*version) > Dialect::Valkey9.version();
    let mut known = body.to_vec();
    append_footer(
        &mut known,
        Dialect::newest_of(if is_valkey { ServerFamily::Valkey } else { ServerFamily::Redis }),
    );
    Some(known)
}

/// Returns a payload that also carries the flag of BLESS, for MIGRATE. As in a file, its opcode precedes the type byte. Only
/// Balas accepts such a payload.
pub fn with_blessing(payload: &[u8]) -> Vec<u8> {
    with_checksum([&[opcode::NO_EVICT], &payload[..payload.len() - 8]].concat())
}

/// Reverses [`with_blessing`]. Returns `None` for any other payload.
pub fn without_blessing(payload: &[u8]) -> Option<Vec<u8>> {
    let rest = payload.strip_prefix(&[opcode::NO_EVICT]).filter(|_| check_footer(payload).is_some())?;
    Some(with_checksum(rest.split_last_chunk::<8>()?.0.to_vec()))
}

fn with_checksum(mut payload: Vec<u8>) -> Vec<u8> {
    payload.extend(crc64(0, &payload).to_le_bytes());
    payload
}

/// Appends the version and the checksum.
pub(super) fn append_footer(payload: &mut Vec<u8>, dialect: Dialect) {
    payload.extend_from_slice(&dialect.version().to_le_bytes());
    let crc = crc64(0, payload);
    payload.extend_from_slice(&crc.to_le_bytes());
}

/// The reason why a payload is invalid. RESTORE has a different error reply for each.
#[derive(Debug)]
pub enum RestoreError {
    /// The payload is too short, its version is too new, or its checksum is wrong: "DUMP payload version or checksum
    /// are wrong".
    Footer,
    /// The value cannot be decoded: "Bad data format".
    Value(RdbError),
}

/// Verifies and decodes a payload.
pub fn restore(payload: &[u8], limits: &EncodingLimits) -> Result<DecodedValue, RestoreError> {
    let (body, dialect) = check_footer(payload).ok_or(RestoreError::Footer)?;
    decode(body, dialect, limits).map_err(RestoreError::Value)
}

/// Returns the decoded size of a Roaring bitmap or module value without decoding it, or 0 for any other payload.
pub fn expanded_bytes(payload: &[u8]) -> u64 {
    let [kind @ (kind::MODULE_2 | kind::BITMAP), value @ ..] = payload else { return 0 };
    let mut input = ChecksumReader::with_buffer(value, value.len());
    let mut copy = Vec::new();
    if *kind == kind::BITMAP {
        return input.len().ok().filter(|&len| len <= BITMAP_BYTES_MAX).unwrap_or(0);
    }
    let mut walk = ValueWalker::new(&mut input, &mut copy, 0);
    // The walk adds up the string sizes. Ignore its errors: decoding a corrupt value fails at the same point, so the
    // partial total still covers the strings that decoding would allocate.
    let _ = walk.value(kind::MODULE_2, Dialect::Redis70);
    walk.bytes
}

/// Like [`restore`], but ignores the checksum, for tests with modified payloads.
pub fn restore_unverified(payload: &[u8], limits: &EncodingLimits) -> Result<DecodedValue, RestoreError> {
    let (body, dialect, _) = split_footer(payload).ok_or(RestoreError::Footer)?;
    decode(body, dialect, limits).map_err(RestoreError::Value)
}

/// Returns the oldest dialect that can read the payload's RDB version, or `None` if the version is unknown.
pub fn version_of(payload: &[u8]) -> Option<Dialect> {
    split_footer(payload).map(|(_, dialect, _)| dialect)
}

/// Verifies the footer, and returns the payload's body and dialect. Returns `None` if the version or checksum is wrong.
pub(super) fn check_footer(payload: &[u8]) -> Option<(&[u8], Dialect)> {
    let (body, dialect, checksum) = split_footer(payload)?;
    // During an atomic slot migration, Redis 8 sends payloads with a zero checksum, and the target forwards them to its
    // replicas. Accept those too.
    let is_left_out = checksum == [0; 8] && dialect.fork() == Some(ServerFamily::Redis);
    (is_left_out || checksum == crc64(0, &payload[..payload.len() - 8]).to_le_bytes())
        .then_some((body, dialect))
}

/// Splits a payload into its body, dialect and checksum. Returns `None` if it is too short or the version is unknown.
fn split_footer(payload: &[u8]) -> Option<(&[u8], Dialect, &[u8])> {
    let (body, footer) = payload.split_last_chunk::<FOOTER_BYTES>()?;
    let (version, checksum) = footer.split_first_chunk::<2>()?;
    Some((body, Dialect::of_version(u16::from_le_bytes(*version).into())?, checksum))
}

/// Decodes a type byte and a value. Like Redis, ignores any trailing bytes, unless they are a *supplement*: extra state
/// that Balas appends to a value.
fn decode(body: &[u8], dialect: Dialect, limits: &EncodingLimits) -> Result<DecodedValue, RdbError> {
    let mut input = ChecksumReader::with_buffer(body, body.len());
    let kind = input.u8()?;
    if !is_value_kind(kind, dialect) {
        return Err(input.corrupt("Invalid object type"));
    }
    let value = Decoder { input: &mut input, limits, dialect, templates: &HashTemplateTable::default() }
        .value(kind)?;
    let mut value = value.ok_or_else(|| input.corrupt("Empty collection"))?;
    if body[input.offset() as usize..].starts_with(SUPPLEMENT) {
        input.bytes(SUPPLEMENT.len() as u64)?;
        supplement::apply(&mut input, &mut value, limits)?;
    }
    Ok(value)
}
