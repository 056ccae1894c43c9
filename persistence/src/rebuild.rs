//! Encodes a key as the commands that create it, for the base of an AOF with `aof-use-rdb-preamble no`.

use keyspace::table::Item;
use keyspace::{Entry, Type, ValueRef, with_value};

use crate::aof::commands::command;
use crate::pieces::Pieces;
use crate::rdb::types::{Codec, string};
use crate::rdb::{RawForm, RdbError};

/// Appends the commands that create an entry.
pub fn entry(out: &mut Vec<u8>, entry: &Entry) {
    parts_in_pieces(&mut Pieces::whole(out), entry.key(), entry.expire_at_ms(), entry.value());
}

/// Appends the commands that add a part of [`RawForm::for_each_part`] to its collection. Returns its type and the
/// number of its elements that have not expired by `at_ms`, unless it is empty.
pub fn raw_part(
    out: &mut Vec<u8>,
    key: &[u8],
    form: RawForm,
    part: &[u8],
    at_ms: i64,
) -> Result<Option<(Type, usize)>, RdbError> {
    let Some(made) = form.decode(part, &[])?.map(|value| value.into_entry(key, None)) else {
        return Ok(None);
    };
    entry(out, &made);
    let expired = made.timed_fields().map_or(0, |fields| fields.overdue_len(at_ms));
    Ok(made.value().object().map(|object| (object.type_of(), object.len() - expired)))
}

/// Like [`entry`], for the parts of a large entry whose slot is no longer locked.
pub fn parts_in_pieces(out: &mut Pieces<'_, '_>, key: &[u8], expire_at_ms: Option<i64>, value: ValueRef<'_>) {
    match value {
        ValueRef::Int(n) => string::rebuild(out, key, n.to_string().as_bytes()),
        ValueRef::Bytes(bytes) => string::rebuild(out, key, bytes),
        ValueRef::Object(object) => with_value!(&*object, value => value.rebuild(out, key)),
    }
    if let Some(at_ms) = expire_at_ms {
        command(out, &[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
    }
}
