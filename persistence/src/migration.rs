//! Encodes keys as commands for an atomic slot migration to Balas or Valkey 9. Large values are split, so each command
//! runs quickly.

use keyspace::table::TableItem;
use keyspace::{Entry, Type, ValueRef, with_type, with_value};
use protocol::reply::command_len;

use crate::aof::commands::command;
use crate::rdb::types::ValueCodec;
use crate::rdb::{Dialect, FeatureSummary, ServerFamily, depends_on_reader, dump_as, rebuild_in_parts};
use crate::rebuild;
use crate::streaming_buffer::StreamingBuffer;

/// The maximum number of string bytes per command. Longer strings are split across several SETRANGE commands.
const STRING_PIECE_BYTES: usize = 256 * 1024;

/// Appends the commands that recreate `entries`, which must have small values and belong to one slot. Inline strings
/// without an expiry are combined into one MSET.
pub fn entries<'e>(out: &mut Vec<u8>, entries: impl Iterator<Item = &'e Entry>) {
    let mut mset: Vec<&[u8]> = Vec::with_capacity(1 + 2 * entries.size_hint().1.unwrap_or(0));
    mset.push(b"MSET");
    for one in entries {
        let shared = match one.value() {
            ValueRef::String(string)
                if !one.has_expiry() && one.object_arc().is_none() && !one.is_blessed() =>
            {
                string.as_plain()
            }
            _ => None,
        };
        match shared {
            Some(bytes) => mset.extend([one.key(), bytes]),
            None => entry(out, one),
        }
    }
    if mset.len() > 1 {
        out.reserve(command_len(mset.iter().copied()));
        command(out, &mset);
    }
}

fn entry(out: &mut Vec<u8>, entry: &Entry) {
    let (key, value) = (entry.key(), entry.value());
    // SET PXAT and RESTORE ABSTTL both need a positive timestamp.
    let at_ms = entry.expire_at_ms().map(|at_ms| at_ms.max(1).to_string());
    let mut set = |bytes: &[u8]| match &at_ms {
        Some(at_ms) => command(out, &[b"SET", key, bytes, b"PXAT", at_ms.as_bytes()]),
        None => command(out, &[b"SET", key, bytes]),
    };
    match &value {
        ValueRef::Int(n) => set(n.to_string().as_bytes()),
        ValueRef::String(string) => set(&string.to_bytes()),
        _ if depends_on_reader(&value) => {
            command(out, &[b"DEL", key]);
            return rebuild::entry(out, entry);
        }
        _ => {
            let dialect = Dialect::Redis72.or_newer(FeatureSummary::of(&value), ServerFamily::Valkey);
            let payload = dump_as(value, dialect, false);
            command(
                out,
                &[
                    b"RESTORE",
                    key,
                    at_ms.as_deref().unwrap_or("0").as_bytes(),
                    &payload,
                    b"REPLACE",
                    b"ABSTTL",
                ],
            );
        }
    }
    if entry.is_blessed() {
        command(out, &rebuild::blessing(key));
    }
}

/// Appends the commands that recreate one large value piece by piece. Takes the key, expiry and value instead of a
/// borrowed `Entry`, so that it can run after the lock on the key's slot has been released. `restores_parts` says whether the
/// target has RESTORE-PARTS.
pub fn parts_in_pieces(
    out: &mut StreamingBuffer<'_, '_>,
    key: &[u8],
    expire_at_ms: Option<i64>,
    value: ValueRef<'_>,
    restores_parts: bool,
) {
    let is_staged = |of: Type| {
        restores_parts
            && of.data_type().info().module.is_some()
            && !with_type!(of, T => T::HAS_CHUNK_COMMANDS)
    };
    match value {
        ValueRef::String(string) if string.len() > STRING_PIECE_BYTES => {
            // Send the last piece first, so that the target allocates the full string only once.
            for (index, piece) in string.to_bytes().chunks(STRING_PIECE_BYTES).enumerate().rev() {
                command(out, &[b"SETRANGE", key, (index * STRING_PIECE_BYTES).to_string().as_bytes(), piece]);
                out.flush_if_full();
            }
        }
        ValueRef::Object(object) if is_staged(object.type_of()) => {
            with_value!(&*object, value => rebuild_in_parts(out, key, value))
        }
        _ => return rebuild::parts_in_pieces(out, key, expire_at_ms, value),
    }
    if let Some(at_ms) = expire_at_ms {
        command(out, &[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
    }
}
