//! RESTORE-PARTS, with which slot migrations and `balas restore` finish a large module value.

use super::payload;
use crate::common::memory_check::MemoryCheck;
use crate::common::optional_types;
use crate::common::prelude::*;
use keyspace::ValueType;
use keyspace::object::TypedValue;
use keyspace::types::EncodingLimits;
use keyspace::types::list::{ListEnd, ListValue};
use persistence::rdb;
use session::{Decoding, IoThreadMessage, SessionFlags, WaitCondition};

fn restore_parts(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (room, must_obey) = (MemoryCheck::of(cx), cx.session.must_obey());
    let decoded = cx.session.decoding.take().map(|decoding| decoding.finish());
    let Some(parts) = cx.keys.find_typed::<ListValue>(key)? else {
        cx.reply.integer(0);
        return Ok(());
    };
    if !must_obey {
        room.check(
            rdb::expanded_bytes_of_parts(&mut *parts.texts()).saturating_sub(parts.memory_bytes() as u64),
        )?;
    }
    drop(parts);
    if cx.session.is(SessionFlags::MASTER) && !cx.in_transaction && decoded.is_none() {
        cx.session.decoding = decode_elsewhere(cx, key).map(Box::new);
        if cx.session.decoding.is_some() {
            cx.wait = Some(WaitCondition::Decoding);
            return Ok(());
        }
    }
    let parts = cx.keys.typed_mut::<ListValue>(key)?.map(|mut parts| std::mem::take(&mut *parts));
    cx.keys.effects().note_copy();
    cx.keys.remove(key);
    let value = decoded.unwrap_or_else(|| decode(key, parts.unwrap_or_default(), &cx.settings.limits));
    let value = value.and_then(|value| optional_types::admit_value(cx, key, &value).map(|()| value));
    let value = value.inspect_err(|_| {
        cx.keys.rewrite(&[b"DEL", key]);
        cx.keys.changed(key, EventClasses::GENERIC, "del");
    })?;
    let (db, of) = (cx.session.db(), value.type_of());
    let entry = Entry::new(key, NewValue::Object(value), None);
    disk::log_caveats(&entry, cx.settings.cluster_enabled);
    if cx.keys.is_logged() && !cx.server.replication.replicas_restore_parts() {
        let payload = rdb::dump(entry.value(), cx.settings.rdb_compression);
        cx.keys.rewrite(&[b"RESTORE", key, b"0", &payload, b"REPLACE"]);
    }
    cx.keys.insert_entry(db, entry);
    cx.keys.changed(key, EventClasses::GENERIC, "restore");
    cx.keys.replaced(db, key, Some(Type::List), of);
    cx.reply.integer(1);
    Ok(())
}

/// Decodes the parts, and frees each one once it is read.
fn decode(key: &[u8], mut parts: ListValue, limits: &EncodingLimits) -> Result<Object, ReplyError> {
    let parts = &mut std::iter::from_fn(|| parts.pop(ListEnd::Head, limits));
    rdb::restore_parts(parts, limits).map_err(|error| payload::refusal(key, error))
}

/// Starts to decode the parts on another thread, so that a replica keeps serving its clients. The list stays whole until
/// the command runs again, because a snapshot may begin or the link may break before then.
fn decode_elsewhere(cx: &Cx<'_>, key: &[u8]) -> Option<Decoding> {
    let list = cx.keys.held(key)?.object_arc()?.clone();
    let (key, limits, mailboxes) = (key.to_vec(), cx.settings.limits, cx.server.mailboxes.clone());
    let decode = move || {
        let parts = ListValue::from_object(&list).ok_or(ReplyError::WRONG_TYPE)?;
        rdb::restore_parts(&mut *parts.texts(), &limits).map_err(|error| payload::refusal(&key, error))
    };
    Decoding::start(decode, move || mailboxes.post(0, IoThreadMessage::Wake)).ok()
}

pub(crate) const COMMANDS: &[CommandSpec] = &[row::server("restore-parts", 2, flags!(WRITE), restore_parts)
    .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
    .acl(acl!(KEYSPACE | DANGEROUS))
    .since("8.2.0")
    .internal()
    .summary("Replaces a list with the module value whose serialized parts it holds.")
    .complexity("O(B) to check and load B bytes.")
    .syntax("key:key")];
