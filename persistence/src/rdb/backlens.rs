//! Handles [ambiguous](keyspace::listpack::is_ambiguous) listpack elements, whose trailing length (backlen) is encoded
//! differently by different server versions. Redis and Valkey crash on the wrong format. Values with such elements are
//! therefore saved in an encoding without backlens, except for streams, which have no such encoding.

use std::io::Read;

use keyspace::listpack::{AMBIGUOUS_LEN_MIN, BacklenEncoding};
use keyspace::{Object, ValueRef};

use super::dialect::Dialect;
use super::error::RdbError;
use super::format::{container, kind};
use super::input::ChecksumReader;
use super::walk::{FieldEncoding, ValueWalker};

/// Returns whether the value must be encoded for a specific reader, because no single encoding works for all servers.
pub fn depends_on_reader(value: &ValueRef<'_>) -> bool {
    matches!(value.object(), Some(Object::Stream(stream)) if stream.has_ambiguous_element())
}

impl Dialect {
    /// Returns the form that Balas writes for these servers.
    ///
    /// Redis returned to the long form in 8.10.4. From that version on, it converts the short form only in the RDB versions of
    /// Redis 8.8 and 8.10. So for Redis, **the short form must always be written in [`Dialect::Redis88`]**.
    pub fn backlens(self) -> BacklenEncoding {
        use Dialect::*;
        match self {
            Redis70 | Redis72 | Redis74 | Redis812 | Valkey8 | Valkey90 | Valkey92 => BacklenEncoding::Long,
            Redis88 | Valkey9 => BacklenEncoding::Short,
        }
    }

    /// Chooses the dialect for a value's DUMP payload. Returns `reader` if that server would crash on the backlens that
    /// `self` writes for this value, and `self` otherwise.
    pub fn safe_for(self, reader: Dialect, value: &ValueRef<'_>) -> Dialect {
        if self.backlens() != reader.backlens() && depends_on_reader(value) { reader } else { self }
    }
}

/// Returns the backlen format of a DUMP payload, if it has ambiguous elements.
pub fn backlens_in_payload(payload: &[u8]) -> Option<BacklenEncoding> {
    let (&kind, value) = payload.split_first()?;
    backlens_in(kind, || ChecksumReader::with_buffer(value, value.len().min(AMBIGUOUS_LEN_MIN))).ok()?
}

/// Returns the backlen format of a serialized value of type `kind`, if it has ambiguous elements. `open` must return a
/// reader positioned after the type byte. Only listpacks long enough to contain an ambiguous element are decompressed.
pub(super) fn backlens_in<R: Read>(
    kind: u8,
    open: impl FnOnce() -> ChecksumReader<R>,
) -> Result<Option<BacklenEncoding>, RdbError> {
    let (has_nodes, before_listpack): (_, &[FieldEncoding]) = match kind {
        kind::HASH_LISTPACK | kind::SET_LISTPACK | kind::ZSET_LISTPACK => (false, &[]),
        kind::HASH_LISTPACK_EX | kind::SET_LISTPACK_EX => (false, &[FieldEncoding::Bytes(8)]),
        kind::LIST_QUICKLIST_2 => (true, &[]),
        kind::STREAM_LISTPACKS
        | kind::STREAM_LISTPACKS_2
        | kind::STREAM_LISTPACKS_3
        | kind::STREAM_LISTPACKS_4
        | kind::STREAM_LISTPACKS_5 => (true, &[FieldEncoding::String]),
        _ => return Ok(None),
    };
    let mut input = open();
    let mut stored = Vec::new();
    for _ in 0..if has_nodes { input.len()? } else { 1 } {
        let is_packed = kind != kind::LIST_QUICKLIST_2 || input.len()? == container::PACKED;
        stored.clear();
        ValueWalker::new(&mut input, &mut stored, 0).fields(before_listpack)?;
        let mut walk = ValueWalker::new(&mut input, &mut stored, if is_packed { u64::MAX } else { 0 });
        walk.fields(&[FieldEncoding::String])?;
        if is_packed
            && walk.bytes > AMBIGUOUS_LEN_MIN as u64
            && let Some(found) =
                BacklenEncoding::of(&ChecksumReader::with_buffer(&stored[..], stored.len()).string()?)
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}
