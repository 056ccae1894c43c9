//! SAVE, BGSAVE and BGREWRITEAOF.

use crate::common::prelude::*;
use session::WaitCondition;

fn save(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    if cx.server.disk.saves().is_saving() {
        return Err(ReplyError::fixed("ERR Background save already in progress"));
    }
    // On failure, reply with a bare error: the cause has already been logged.
    cx.server.disk.save(cx.proof()).map_err(|_| ReplyError::fixed("ERR"))?;
    cx.reply.ok();
    Ok(())
}

fn bgsave(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    const UNDER_WAY: ReplyError = ReplyError::fixed("ERR Background save already in progress");
    if args.flag("CANCEL") {
        args.finish()?;
        return cancel_bgsave(cx);
    }
    let may_be_later = args.flag("SCHEDULE") || cx.in_transaction;
    args.finish()?;
    let server = cx.server;
    let is_rewriting = cx.server.disk.aof().is_rewriting();
    if server.disk.saves().is_saving() {
        return Err(UNDER_WAY);
    }
    // Redis would not be rewriting anything, so the save is queued behind a rewrite of the journal.
    let is_rewriting = is_rewriting && !cx.settings.has_journal();
    if is_rewriting && !may_be_later {
        return Err(ReplyError::fixed(
            "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE to save \
             after the AOF rewrite.",
        ));
    }
    if is_rewriting || cx.in_transaction {
        server.disk.saves().schedule();
        cx.reply.simple("Background saving scheduled");
        return Ok(());
    }
    let snapshots = server.disk.snapshots();
    let taken = snapshots.taken();
    let begins_later = snapshots.is_busy() || server.disk.aof().is_rewriting();
    if !server.disk.snapshots().start_save() {
        return Err(UNDER_WAY);
    }
    if begins_later {
        cx.reply.simple("Background saving started");
    } else {
        cx.wait = Some(WaitCondition::Snapshot { taken });
    }
    Ok(())
}

fn cancel_bgsave(cx: &mut Cx<'_>) -> HandlerResult {
    let disk = &cx.server.disk;
    if disk.snapshots().withdraw_save() {
        cx.reply.simple("Background saving cancelled");
    } else if disk.saves().unschedule() {
        cx.reply.simple("Scheduled background saving cancelled");
    } else {
        return Err(ReplyError::fixed("ERR Background saving is currently not in progress or scheduled"));
    }
    Ok(())
}

fn bgrewriteaof(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    match cx.server.disk.aof().ask_for_rewrite(cx.in_transaction) {
        disk::RewriteRequestOutcome::Started => {
            cx.reply.simple("Background append only file rewriting started")
        }
        disk::RewriteRequestOutcome::Scheduled => {
            cx.reply.simple("Background append only file rewriting scheduled")
        }
        disk::RewriteRequestOutcome::UnderWay => {
            return Err(ReplyError::fixed("ERR Background append only file rewriting already in progress"));
        }
    }
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::server("save", 1, flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT | NO_MULTI | EXCLUSIVE), save)
        .since("1.0.0")
        .summary("Saves a snapshot, and blocks until it is on disk.")
        .complexity("O(N) for a dataset of N bytes."),
    row::server("bgsave", -1, flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT), bgsave)
        .since("1.0.0")
        .summary("Saves a snapshot in the background.")
        .complexity("O(1) to start. A thread then writes the dataset, without a fork.")
        .syntax("[operation(SCHEDULE@3.2.2|CANCEL@8.1.0)]"),
    row::server("bgrewriteaof", 1, flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT), bgrewriteaof)
        .since("1.0.0")
        .summary("Rewrites the append-only file in the background.")
        .complexity("O(1) to start. A thread then writes the dataset, without a fork."),
];
