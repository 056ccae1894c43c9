//! Per-field expiry logic shared by the hash and set commands. In this module, a *field* is either a hash field or a
//! set member.

use crate::common::expiry::{ExpiryConditions, ExpiryUnit, ExpiryUpdate};
use crate::common::optional_types;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::ExpiringFields;
use persistence::DialectFeature;
use persistence::aof::wrapped::CommandWrapper;
use protocol::Argv;
use std::collections::BTreeMap;

/// The reply for a field or a key that does not exist.
const NO_FIELD: i64 = -2;
/// The reply for a field without an expiry.
const NO_EXPIRY: i64 = -1;

/// The command to propagate and the keyspace event to publish for one kind of change.
pub(super) struct CommandAndEventNames {
    pub command: &'static [u8],
    pub event: &'static str,
}

/// The command names and keywords that a type uses for per-field expiry.
pub(super) trait FieldExpiryNames: ExpiringFields + TypeCommands {
    const FEATURE: &'static DialectFeature;
    /// The keyword that precedes the field count: FIELDS or MEMBERS.
    const KEYWORD: &'static [u8];
    const EXPIRE: CommandAndEventNames;
    const PERSIST: CommandAndEventNames;
    const REMOVE: CommandAndEventNames;
}

/// The arguments of HEXPIRE, SEXPIRE and their variants, after the key.
pub(super) struct ExpireArgs<'a> {
    pub at_ms: i64,
    pub conditions: ExpiryConditions,
    pub fields: Argv<'a>,
}

/// Whether setting this expiry removes the field immediately. Always false in import mode and for commands from the
/// master or the AOF, where deletions arrive as explicit commands.
pub(super) fn is_past(cx: &Cx<'_>, at_ms: i64) -> bool {
    at_ms <= cx.now_ms && !cx.session.must_obey() && !cx.settings.import_mode
}

/// Fails if a replica could not store this expiry of a field.
pub(super) fn admit<T: FieldExpiryNames>(cx: &Cx<'_>, key: &[u8], expiry: ExpiryUpdate) -> HandlerResult {
    match expiry {
        ExpiryUpdate::At(at_ms) if !is_past(cx, at_ms) => optional_types::admit_feature(cx, key, T::FEATURE),
        _ => Ok(()),
    }
}

/// A hash with an expiring field is stored uncompressed, so its first expiry can need several times its memory. A full
/// node refuses that in the situations in which it would refuse HSET.
pub(super) fn admit_expansion<T: FieldExpiryNames>(
    cx: &Cx<'_>,
    key: &[u8],
    fields: Argv<'_>,
    at_ms: i64,
) -> HandlerResult {
    let may_refuse =
        !cx.session.must_obey() && !cx.batch.role_is_replica && (!cx.in_transaction || cx.in_script);
    let has_field = |value: &T| fields.iter().any(|name| value.expiry_of(name).is_some());
    let expands =
        |entry: &Entry| entry.is_compressed() && entry.collection::<T>().is_some_and(|it| has_field(&it));
    let is_refused =
        cx.is_out_of_memory && may_refuse && !is_past(cx, at_ms) && cx.keys.held(key).is_some_and(expands);
    if is_refused { Err(ReplyError::OOM) } else { Ok(()) }
}

/// Whether Valkey's rules apply. Valkey supports per-field expiry only for hashes.
fn is_of_valkey<T: ExpiringFields>(cx: &Cx<'_>) -> bool {
    T::TYPE == Type::Hash && cx.settings.identity == Identity::Valkey
}

/// Counts the changes and publishes their keyspace event.
pub(super) fn publish<'f, T: FieldExpiryNames>(
    cx: &mut Cx<'_>,
    changes: usize,
    key: &[u8],
    event: &str,
    names: impl Iterator<Item = &'f [u8]>,
) {
    cx.keys.count_changes(changes as u64);
    cx.keys.subkey_event(T::EVENTS, event, key, names);
}

/// Updates the statistics and publishes the keyspace event for fields that were removed because their new expiry is in
/// the past. Removes the key if it is now empty.
pub(super) fn publish_expired<'f, T: FieldExpiryNames>(
    cx: &mut Cx<'_>,
    key: &[u8],
    changes: usize,
    names: impl Iterator<Item = &'f [u8]>,
) {
    cx.server.stats.expiry.count_fields(changes);
    publish::<T>(cx, changes, key, if is_of_valkey::<T>(cx) { "hexpired" } else { T::REMOVE.event }, names);
    cx.keys.remove_if_empty(key);
}

/// Propagates a command to the AOF and replicas. It consists of `head`, followed by `count` and that many fields.
/// `name(i)` returns field `i`.
fn log<'n, T: FieldExpiryNames>(
    cx: &mut Cx<'_>,
    head: &[&[u8]],
    count: usize,
    name: impl Fn(usize) -> &'n [u8],
) {
    if !cx.keys.is_logged() {
        return;
    }
    let db = cx.keys.db();
    let mut number = itoa::Buffer::new();
    if cx.server.replication.wraps(T::FEATURE) {
        // An older replica may not know this command, and would then discard the whole transaction that contains it.
        // Wrap it in an EVAL that ignores errors, so that only this command is skipped.
        let emit = |words: &[&[u8]]| cx.keys.effects().rewrite(db, words);
        return CommandWrapper { key: head[1], emit }.for_fields(head, &Vec::from_iter((0..count).map(name)));
    }
    let number = number.format(count).as_bytes();
    let word = |at: usize| match at.checked_sub(head.len()) {
        None => head[at],
        Some(0) => number,
        Some(at) => name(at - 1),
    };
    cx.keys.effects().rewrite_from(db, (0..head.len() + 1 + count).map(word));
}

/// Propagates the new expiry of `count` fields as an absolute time. `name(i)` returns field `i`.
pub(super) fn log_times<'n, T: FieldExpiryNames>(
    cx: &mut Cx<'_>,
    key: &[u8],
    at_ms: i64,
    count: usize,
    name: impl Fn(usize) -> &'n [u8],
) {
    log::<T>(
        cx,
        &[T::EXPIRE.command, key, itoa::Buffer::new().format(at_ms).as_bytes(), T::KEYWORD],
        count,
        name,
    );
}

/// Propagates the expiry times of all expiring fields of a key.
pub(super) fn log_all_times<T: FieldExpiryNames>(cx: &mut Cx<'_>, key: &[u8]) {
    let Some(timed) = cx.keys.held(key).and_then(Entry::timed_fields) else { return };
    let mut by_time = BTreeMap::<_, Vec<_>>::new();
    for field in timed.fields() {
        if let Some(at_ms) = field.expires_at_ms {
            by_time.entry(at_ms).or_default().push(field.name.to_vec());
        }
    }
    for (at_ms, fields) in by_time {
        log_times::<T>(cx, key, at_ms, fields.len(), |at| &fields[at]);
    }
}

/// Propagates the removal of the fields' TTLs.
pub(super) fn log_persist<T: FieldExpiryNames>(cx: &mut Cx<'_>, key: &[u8], fields: Argv<'_>) {
    log::<T>(cx, &[T::PERSIST.command, key, T::KEYWORD], fields.len(), |at| fields.get(at));
}

pub(super) fn expire<T: FieldExpiryNames>(
    cx: &mut Cx<'_>,
    key: &[u8],
    args: ExpireArgs<'_>,
) -> HandlerResult {
    let ExpireArgs { at_ms, conditions, fields } = args;
    admit::<T>(cx, key, ExpiryUpdate::At(at_ms))?;
    if conditions.allow(None, at_ms) {
        admit_expansion::<T>(cx, key, fields, at_ms)?;
    }
    let removes = is_past(cx, at_ms);
    let mut value = cx.keys.timed_mut::<T>(key, fields.iter())?;
    let mut changed = Vec::new();
    cx.reply.array(fields.len());
    for name in fields.iter() {
        let is_rejected = |value: &T| {
            conditions != ExpiryConditions::default()
                && value.expiry_of(name).is_some_and(|old_ms| !conditions.allow(old_ms, at_ms))
        };
        let code = match &mut value {
            None => None,
            Some(value) if is_rejected(value) => Some(0),
            Some(value) if removes => value.remove_field(name).then_some(2),
            Some(value) => value.set_expiry(name, Some(at_ms), &cx.settings.limits).map(|_| 1),
        };
        if matches!(code, Some(1 | 2)) {
            changed.push(name);
        }
        cx.reply.integer(code.unwrap_or(NO_FIELD));
    }
    drop(value);
    if changed.is_empty() {
        cx.keys.unchanged();
    } else if removes {
        cx.keys.rewrite(&[&[T::REMOVE.command, key], &changed[..]].concat());
        publish_expired::<T>(cx, key, changed.len(), changed.iter().copied());
    } else {
        cx.keys.note_field_expiry(key);
        log_times::<T>(cx, key, at_ms, changed.len(), |at| changed[at]);
        publish::<T>(cx, changed.len(), key, T::EXPIRE.event, changed.iter().copied());
    }
    Ok(())
}

/// Replies with the expiry of each field.
pub(super) fn reply_expiry<T: ExpiringFields>(
    cx: &mut Cx<'_>,
    key: &[u8],
    fields: Argv<'_>,
    unit: ExpiryUnit,
) -> HandlerResult {
    // Redis rounds a fraction of a second up, Valkey to the nearest second.
    let rounding_ms = if is_of_valkey::<T>(cx) { unit.ms() / 2 } else { unit.ms() - 1 };
    let base_ms = unit.base_ms(cx.now_ms);
    let now_ms = cx.keys.hides_before_ms();
    let value = cx.keys.typed::<T>(key)?;
    cx.reply.array(fields.len());
    for name in fields.iter() {
        cx.reply.integer(match value.as_ref().and_then(|value| value.expiry_of(name)) {
            Some(None) => NO_EXPIRY,
            Some(Some(at_ms)) if at_ms >= now_ms => (at_ms - base_ms).saturating_add(rounding_ms) / unit.ms(),
            _ => NO_FIELD,
        });
    }
    Ok(())
}

pub(super) fn persist<T: FieldExpiryNames>(cx: &mut Cx<'_>, key: &[u8], fields: Argv<'_>) -> HandlerResult {
    let mut persisted = cx.keys.no_changed_fields();
    let mut value = cx.keys.timed_mut::<T>(key, fields.iter())?;
    cx.reply.array(fields.len());
    for name in fields.iter() {
        let old_ms = value.as_mut().and_then(|value| value.set_expiry(name, None, &cx.settings.limits));
        cx.reply.integer(match old_ms {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(_)) => {
                persisted.add(name);
                1
            }
        });
    }
    drop(value);
    if persisted.count() == 0 {
        cx.keys.unchanged();
        return Ok(());
    }
    // Propagate a rebuilt command rather than the original. When emulating Valkey, any word is accepted in place of
    // FIELDS, but a Redis replica would reject that.
    log_persist::<T>(cx, key, fields);
    publish::<T>(cx, persisted.count(), key, T::PERSIST.event, persisted.names());
    Ok(())
}
