//! MULTI, EXEC, DISCARD, WATCH and UNWATCH.

mod conditions;

use crate::common::prelude::*;
use crate::exec::usage::{self, CommandSizes};
use crate::exec::{call, discarded_because, needs_exclusive, permissions};
use acl::AclLogContext;
use command_table::{Flags, collect_slots};
use os::clock;
use protocol::Argv;
use session::{MultiState, QueuedCommand};

fn multi(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    if cx.session.multi().is_some() {
        return Err(refuse_in_transaction(cx, ReplyError::NESTED_MULTI));
    }
    cx.session.begin_multi();
    cx.reply.ok();
    Ok(())
}

/// Returns the error for MULTI or WATCH inside a transaction. When emulating Valkey, also aborts the transaction; Redis
/// lets it continue.
fn refuse_in_transaction(cx: &mut Cx<'_>, of_redis: ReplyError) -> ReplyError {
    if !cx.checks_like_valkey() {
        return of_redis;
    }
    cx.session.abort_multi();
    crate::exec::checks::not_in_transaction(Identity::Valkey, cx.command)
}

fn discard(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let Some(multi) = cx.session.take_multi() else { return Err(ReplyError::DISCARD_WITHOUT_MULTI) };
    multi.end();
    cx.server.data.unwatch(cx.session);
    cx.reply.ok();
    Ok(())
}

fn exec(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let argv = args.argv();
    if cx.settings.identity == Identity::Redis && !conditions::are_valid(argv) {
        // In Redis, EXEC has no arguments, so this error comes before all others.
        if let Some(multi) = cx.session.take_multi() {
            multi.end();
            cx.server.data.unwatch(cx.session);
        }
        return Err(discarded_because(&ReplyError::arity(cx.name())));
    }
    let Some(mut multi) = cx.session.take_multi() else { return Err(ReplyError::EXEC_WITHOUT_MULTI) };
    let shows_data = argv.len() > 1
        || !cx.session.watched().is_empty()
        || multi.queue().iter().any(|queued| crate::exec::shows_data(queued.command));
    cx.keys.effects().begin_transaction(shows_data);
    let done = run(cx, &mut multi, argv);
    if needs_exclusive(&done) {
        cx.session.retry_multi(multi);
    } else {
        multi.end();
    }
    done
}

/// Runs the queued commands with the slots of all their keys locked, and propagates their writes to the AOF and
/// replicas as a single transaction. `exec_argv` is EXEC with its conditions.
fn run(cx: &mut Cx<'_>, multi: &mut MultiState, exec_argv: Argv<'_>) -> HandlerResult {
    if multi.aborted() {
        cx.server.data.unwatch(cx.session);
        return Err(ReplyError::EXEC_ABORT);
    }
    let has_conditions = exec_argv.len() > 1;
    if cx.exclusive.is_none() {
        let places = multi.places(cx.session.db(), cx.session.watched());
        if has_conditions {
            collect_slots(cx.command, exec_argv, cx.session.db(), places);
        }
        if cx.keys.lock_many(places).is_err() {
            if cx.session.is(SessionFlags::MASTER) {
                // A script has locked one of the slots. The master's transaction must not fail, so retry it after the
                // script ends.
                return Err(ReplyError::NEEDS_EXCLUSIVE);
            }
            cx.server.data.unwatch(cx.session);
            return Err(cx.server.data.busy().refusal());
        }
        let calls = || multi.queue().iter().map(|queued| (queued.command, queued.argv));
        if crate::types::reaches_other_locks(cx, calls) {
            return Err(ReplyError::NEEDS_EXCLUSIVE);
        }
        if clock::has_waited() {
            if !cx.batch.writes_paused && cx.server.data.are_writes_paused() {
                // Writes were paused while EXEC waited for the slot locks, for example because this master's lease (its
                // time-limited permission to accept writes) expired. This error makes the executor retry EXEC from the
                // pre-execution checks, which enforce the pause.
                return Err(ReplyError::NEEDS_EXCLUSIVE);
            }
            cx.read_clock();
        }
    }
    let has_changed = cx.session.is_watch_broken() || watched_key_expired(cx);
    forget_watched(cx);
    if has_changed
        || has_conditions && !conditions::hold(cx, exec_argv).map_err(|error| discarded_because(&error))?
    {
        cx.reply.null_array();
        return Ok(());
    }
    cx.in_transaction = true;
    if multi.flags().contains(Flags::WRITE) {
        cx.keys.effects().note_nested_write();
    }
    // To send large strings without copying them, a command leaves a `DeferredConnAction` in the session, which the IO thread
    // handles after EXEC returns. The session has room for only one request. Commands like AUTH, and writes that wait
    // for search indexes, may need to leave their own, so a transaction that contains either kind copies its strings
    // into the reply.
    let may_await_indexes = multi.flags().contains(Flags::WRITE) && cx.server.data.indexes().is_any();
    cx.transaction_takes_strings =
        !may_await_indexes && !multi.flags().intersects(Flags::NOSCRIPT | Flags::ADMIN);
    cx.keys.effects().share_large_arguments(Some(multi.queue().large_arguments()));
    cx.reply.array(multi.queue().len());
    let outer = cx.command;
    cx.timer.restart();
    for QueuedCommand { command, argv, target } in multi.queue().iter() {
        // Check permissions again: they may have changed since the command was queued.
        if let Err((denied, _)) =
            permissions::check_permission(cx.server, cx.session, command, argv, AclLogContext::Multi)
        {
            let error = acl::no_longer_permitted(denied);
            cx.server.stats.count_error(error.code());
            cx.stats.error_replies.add(1);
            cx.reply.error(&error);
            continue;
        }
        if command.has(Flags::EXCLUSIVE) && cx.exclusive.is_some() {
            // Release the slot locks: the command may take them itself, for example to unblock a client.
            cx.keys.unlock();
        }
        cx.command = command;
        cx.keys.focus(target.slot());
        let start = cx.reply.out.len();
        call(cx, command, argv);
        if command.has(Flags::EXCLUSIVE) {
            cx.follow_settings();
        }
        if cx.session.failures().last().is_some_and(|failure| failure.error.kind() != ErrorKind::State) {
            // A command from the master or the AOF has failed, so skip the rest. After a failed SELECT, for example,
            // the remaining commands would change the wrong database.
            break;
        }
        let reply = cx.reply.out.len().saturating_sub(start) + cx.session.string_bytes_after(start);
        if reply >= cx.settings.large_command_bytes {
            // Check only the reply size: the request size was checked when the command was queued.
            usage::log_if_large(cx.server, cx.session, (command, argv), CommandSizes { request: 0, reply });
        }
    }
    if cx.settings.counts_slots() {
        cx.keys.effects().note_slot(
            multi.queue().iter().find_map(|queued| usage::first_slot(queued.command, queued.argv)),
        );
    }
    cx.keys.focus(None);
    cx.keys.effects().share_large_arguments(None);
    cx.command = outer;
    // Each queued command has already recorded its own writes for the AOF and replicas, so do not propagate this EXEC
    // call as another write.
    cx.keys.effects().keep_out_of_log();
    cx.in_transaction = false;
    Ok(())
}

fn watched_key_expired(cx: &mut Cx<'_>) -> bool {
    cx.session.watched().iter().any(|(db, key)| cx.keys.is_expired_in(*db, key))
}

/// Removes the client from the watcher lists of the keys it watches. Requires: their slots are locked.
fn forget_watched(cx: &mut Cx<'_>) {
    let id = cx.session.id();
    for (db, key) in cx.server.data.watches().forget(cx.session) {
        cx.keys.unwatch_in(db, &key, id);
    }
}

fn watch(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.session.multi().is_some() {
        return Err(refuse_in_transaction(cx, ReplyError::WATCH_INSIDE_MULTI));
    }
    let db = cx.session.db();
    let id = cx.session.id();
    cx.server.data.watches().register(cx.session);
    for key in args.rest() {
        cx.keys.focus_on(key);
        let is_new = cx.keys.watch(key, id);
        // The key may still list this client from an earlier WATCH, because `unwatch` skips slots that a script has
        // locked. So check the session's own list too.
        if is_new || !cx.session.watched().iter().any(|(other_db, other)| *other_db == db && **other == *key)
        {
            cx.session.watch(key);
        }
    }
    cx.keys.focus(None);
    cx.reply.ok();
    Ok(())
}

fn unwatch_command(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    // There is nothing to do inside a transaction: EXEC unwatches all keys before running the queued commands.
    if !cx.in_transaction {
        cx.server.data.unwatch(cx.session);
    }
    cx.reply.ok();
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::transactions(
        "multi",
        1,
        flags!(NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY | NOT_QUEUED | LOGGED_WITHOUT_DATA),
        multi,
    )
    .since("1.2.0")
    .summary("Starts a transaction.")
    .complexity("O(1)"),
    row::transactions(
        "exec",
        -1,
        flags!(
            NOSCRIPT
                | LOADING
                | STALE
                | SKIP_SLOWLOG
                | NO_MANDATORY_KEYS
                | NOT_QUEUED
                | RUNS_QUEUE
                | LOGGED_WITHOUT_DATA
        ),
        exec,
    )
    .keys(&[KeySpec::unknown().flags(key!(RO | ACCESS))])
    .finder_of_all(conditions::find_keys)
    .since("1.2.0")
    .summary("Runs the queued commands of a transaction, if its conditions hold.")
    .complexity("The sum of the queued commands, plus O(B) to compare B bytes.")
    .syntax(
        "[condition(IFEQ=ifeq{key:key value}|IFNE=ifne{key:key value}|NX=missing-key:key|\
         XX=existing-key:key)...@9.2.0]",
    ),
    row::transactions(
        "discard",
        1,
        flags!(NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY | NOT_QUEUED),
        discard,
    )
    .since("2.0.0")
    .summary("Discards the queued commands of a transaction.")
    .complexity("O(N) for N queued commands."),
    row::transactions(
        "watch",
        -2,
        flags!(NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY | NOT_QUEUED),
        watch,
    )
    .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO))])
    .since("2.2.0")
    .summary("Makes the next transaction fail if one of the keys changes first.")
    .complexity("O(K) for K keys.")
    .syntax("key:key..."),
    row::transactions("unwatch", 1, flags!(NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY), unwatch_command)
        .since("2.2.0")
        .summary("Stops watching all keys.")
        .complexity("O(K) for K watched keys."),
];
