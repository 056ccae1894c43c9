//! Chooses Redis' or Valkey's [`JsonSemantics`] for each JSON command.
//!
//! The same write can produce different documents under the two semantics, so replicas and AOF replay must know which
//! was used. When a command is *logged* (propagated to the AOF and replicas), it can therefore carry a *mark*
//! ([`SemanticsMark`]). The mark is encoded in the letter case of the command name, which other servers ignore.
//!
//! | command source | semantics are chosen by |
//! |---|---|
//! | a client | `server-identity`, except that Redis-only features always use Redis' semantics |
//! | the master, the AOF, a slot migration | the command's mark or, if unmarked, the server that logged it |

use super::valkey::{self, ParseFn, ValkeyBehavior};
use crate::common::prelude::*;
use crate::exec::handlers::Handler;
use json::valkey::{Path, RedisCompatibility};
use keyspace::types::json::JsonValue;
use protocol::Argv;
use protocol::json_rules::{self, JsonSemantics, JsonWriteOrigin, SemanticsMark};

const NOT_IN_VALKEY: ReplyError =
    ReplyError::fixed("ERR this JSON write is attributed to Valkey, whose module does not support it");

fn of_clients(cx: &Cx<'_>, argv: Argv<'_>) -> JsonSemantics {
    let is_valkey = cx.settings.identity == Identity::Valkey;
    if is_valkey && !argv.iter().skip(2).any(Path::is_only_in_redis) {
        JsonSemantics::Valkey
    } else {
        JsonSemantics::Redis
    }
}

/// Runs a read-only command with the handler for the applicable semantics.
pub(super) fn read(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    in_redis: Handler,
    in_valkey: Handler,
) -> HandlerResult {
    if of_clients(cx, args.argv()) == JsonSemantics::Valkey {
        in_valkey(cx, args)
    } else {
        in_redis(cx, args)
    }
}

/// Whether the running command is replayed from an AOF.
pub(super) fn is_from_file(cx: &Cx<'_>) -> bool {
    cx.session.must_obey() && !cx.session.is_any(SessionFlags::MASTER | SessionFlags::IMPORT)
}

/// Returns a logged command's mark. A command received from Redis or Valkey has none, regardless of its letter case.
fn mark_of(cx: &Cx<'_>, name: &[u8]) -> Option<SemanticsMark> {
    let counts =
        is_from_file(cx) || cx.session.must_obey() && cx.session.json_writer() == JsonWriteOrigin::Balas;
    counts.then(|| SemanticsMark::of(name))?
}

/// Returns the kind of server that logged a command. Commands from clients count as Balas.
pub(super) fn writer(cx: &Cx<'_>, name: &[u8]) -> JsonWriteOrigin {
    if mark_of(cx, name).is_some() { JsonWriteOrigin::Balas } else { cx.session.json_writer() }
}

/// Runs a write command with the applicable semantics. `in_redis` is the handler for Redis' semantics, and `parse`
/// parses the arguments for Valkey's.
pub(super) fn write(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    in_redis: Handler,
    parse: ParseFn,
) -> HandlerResult {
    let argv = args.argv();
    let is_logged_write = cx.session.must_obey();
    let given = mark_of(cx, argv.name());
    let is_stream = cx.session.is(SessionFlags::MASTER);
    let rules = match (given, cx.session.json_writer()) {
        _ if !is_logged_write => of_clients(cx, argv),
        (Some(mark), _) => mark.rules,
        (None, JsonWriteOrigin::Valkey) => JsonSemantics::Valkey,
        (None, _) => JsonSemantics::Redis,
    };
    if rules == JsonSemantics::Valkey && given.is_none() && is_from_file(cx) {
        let verdict = valkey::compare(cx, argv, parse);
        cx.session.json_evidence.is_ambiguous |= verdict == ValkeyBehavior::Runs(RedisCompatibility::None);
        cx.session.json_evidence.contradicts_writer |= verdict == ValkeyBehavior::Refuses;
    }
    let (mark, result) = match (rules == JsonSemantics::Valkey)
        .then(|| parse(&mut Args::new(argv, 1)).transpose())
        .flatten()
    {
        Some(request) => {
            let must_compare = cx.keys.is_logged() || is_stream && given.is_none();
            let result = request.and_then(|request| valkey::write(cx, argv, &request, must_compare));
            let is_portable =
                matches!(result, Ok(RedisCompatibility::ExceptOrder | RedisCompatibility::Full));
            (Some(SemanticsMark { rules, is_portable }), result.map(drop))
        }
        None if rules == JsonSemantics::Valkey && is_logged_write => return Err(NOT_IN_VALKEY),
        None => write_as_redis(cx, args, in_redis, parse),
    };
    if is_stream && !cx.in_script && json_rules::is_write(argv.name()) {
        cx.session.note_json_mark(given.filter(|given| given.is_portable).or(mark));
    }
    result
}

/// Runs a write with Redis' semantics. Returns the mark that the logged command needs, if any, and the handler's
/// result.
fn write_as_redis(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    handler: Handler,
    parse: ParseFn,
) -> (Option<SemanticsMark>, HandlerResult) {
    let argv = args.argv();
    let changes_before = cx.keys.changes();
    let is_passed_on = cx.keys.is_logged() || cx.session.is(SessionFlags::MASTER);
    let is_for_valkey = is_passed_on && cx.server.replication.has_valkey_reader();
    let is_unknown = writer(cx, argv.name()) == JsonWriteOrigin::Unknown;
    let verdict = (is_for_valkey || is_unknown).then(|| valkey::compare(cx, argv, parse));
    let is_portable = matches!(
        verdict,
        Some(ValkeyBehavior::Runs(RedisCompatibility::ExceptOrder | RedisCompatibility::Full))
    );
    let needs_mark = is_for_valkey
        || SemanticsMark::of(argv.name()).is_some()
        || cx.settings.json_log_rules.is_some()
        || cx.server.disk.saves().dialect().needs_json_marks();
    let mark = needs_mark.then_some(SemanticsMark { rules: JsonSemantics::Redis, is_portable });
    let result = handler(cx, args);
    let has_changed = cx.keys.changes() > changes_before;
    if is_unknown && verdict == Some(ValkeyBehavior::Runs(RedisCompatibility::None)) {
        cx.session.json_evidence.is_ambiguous = true;
        // Balas logs only writes that change something, so a write without effect suggests that another server logged
        // it.
        cx.session.json_evidence.contradicts_writer |= !has_changed;
    }
    if let Some(mark) = mark.filter(|_| cx.keys.is_logged() && has_changed) {
        if is_for_valkey && !is_portable {
            let mut keys = Vec::new();
            let _ = cx.command.spec.each_key(argv, |at, _| keys.push(argv.get(at)));
            keys.sort_unstable();
            keys.dedup();
            keys.into_iter().for_each(|key| log_document(cx, JsonSemantics::Redis, key));
        } else {
            log_marked(cx, mark, argv);
        }
    }
    (mark, result)
}

/// Logs the running command with a mark.
pub(super) fn log_marked(cx: &mut Cx<'_>, mark: SemanticsMark, argv: Argv<'_>) {
    let name = mark.on(cx.name().to_ascii_uppercase().as_bytes());
    cx.keys.rewrite_with(&[&name], argv.tail(1));
}

/// Logs the key's entire document, or its deletion, in place of the running command. Redis, Valkey and Balas all replay
/// this form identically.
pub(super) fn log_document(cx: &mut Cx<'_>, rules: JsonSemantics, key: &[u8]) {
    let Some(text) = cx.keys.held_typed::<JsonValue>(key).map(|document| document.to_text()) else {
        return cx.keys.rewrite(&[b"DEL", key]);
    };
    cx.keys.rewrite(&[&SemanticsMark { rules, is_portable: true }.on(b"JSON.SET"), key, b"$", &text]);
    // Log the TTL again, because Valkey's JSON.SET removes it.
    if let Some(at_ms) = cx.keys.held(key).and_then(Entry::expire_at_ms) {
        cx.keys.rewrite(&[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
    }
}
