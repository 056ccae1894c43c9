//! COMMANDLOG and SLOWLOG. The slow log is one of the three logs of COMMANDLOG.

use crate::common::help::help;
use crate::common::prelude::*;
use stats::CommandLogKind;

/// The number of entries that SLOWLOG GET returns by default.
const COUNT_DEFAULT: usize = 10;

/// Parses the number of entries. -1 means all.
fn parse_count(args: &mut Args<'_>) -> Result<usize, ReplyError> {
    let count = args.i64().ok().filter(|&count| count >= -1);
    let count = count.ok_or(ReplyError::fixed("ERR count should be greater than or equal to -1"))?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

fn parse_kind(args: &mut Args<'_>) -> Result<CommandLogKind, ReplyError> {
    let kinds = [
        ("SLOW", CommandLogKind::Slow),
        ("LARGE-REQUEST", CommandLogKind::LargeRequest),
        ("LARGE-REPLY", CommandLogKind::LargeReply),
    ];
    let named = kinds.into_iter().find(|(name, _)| args.flag(name)).map(|(_, kind)| kind);
    named
        .ok_or(ReplyError::fixed("ERR type should be one of the following: slow, large-request, large-reply"))
}

fn reply_entries(cx: &mut Cx<'_>, kind: CommandLogKind, count: usize) -> HandlerResult {
    let reply = &mut cx.reply;
    cx.server.stats.commandlog.read(kind, |entries| {
        reply.array(count.min(entries.len()));
        for entry in entries.iter().take(count) {
            reply.array(6);
            reply.integer(entry.id);
            reply.integer(entry.unix_seconds);
            reply.integer(entry.amount as i64);
            reply.array(entry.args.len());
            entry.args.iter().for_each(|arg| reply.bulk(arg));
            reply.text(&entry.peer);
            reply.text(&entry.name);
        }
    });
    Ok(())
}

fn reply_len(cx: &mut Cx<'_>, kind: CommandLogKind) -> HandlerResult {
    cx.reply.integer(cx.server.stats.commandlog.read(kind, |entries| entries.len()) as i64);
    Ok(())
}

fn reset(cx: &mut Cx<'_>, kind: CommandLogKind) -> HandlerResult {
    cx.server.stats.commandlog.reset(kind);
    cx.reply.ok();
    Ok(())
}

fn commandlog_get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let count = parse_count(args)?;
    reply_entries(cx, parse_kind(args)?, count)
}

fn commandlog_len(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_len(cx, parse_kind(args)?)
}

fn commandlog_reset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reset(cx, parse_kind(args)?)
}

fn commandlog_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    Returns the latest entries, or all with -1: ID, time, microseconds or bytes, arguments,",
            "    and the address and name of the client.",
            "LEN (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    Returns the number of entries in a log.",
            "RESET (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    Clears a log.",
        ],
    )
}

fn slowlog_get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    match args.left() {
        0 => reply_entries(cx, CommandLogKind::Slow, COUNT_DEFAULT),
        1 => reply_entries(cx, CommandLogKind::Slow, parse_count(args)?),
        _ => Err(ReplyError::subcommand_syntax(cx.argv.get(0), cx.argv.get(1))),
    }
}

fn slowlog_len(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    reply_len(cx, CommandLogKind::Slow)
}

fn slowlog_reset(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    reset(cx, CommandLogKind::Slow)
}

fn slowlog_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "GET [<count>]",
            "    Returns the latest entries (10 by default, all with -1): ID, time, microseconds, arguments,",
            "    and the address and name of the client.",
            "LEN",
            "    Returns the length of the slow log.",
            "RESET",
            "    Clears the slow log.",
        ],
    )
}

const COMMANDLOG: &[CommandSpec] = &[
    row::server("get", 4, flags!(ADMIN | LOADING | STALE | CHANGES_NOTHING), commandlog_get)
        .since("8.1.0")
        .summary("Returns the latest entries of a log.")
        .complexity("O(N) for N returned entries.")
        .syntax("count:integer type(SLOW|LARGE-REQUEST|LARGE-REPLY)")
        .tips(&[CommandTip::ToAllNodes, CommandTip::NondeterministicOutput]),
    row::server("len", 3, flags!(ADMIN | LOADING | STALE | CHANGES_NOTHING), commandlog_len)
        .since("8.1.0")
        .summary("Returns the number of entries in a log.")
        .complexity("O(1)")
        .syntax("type(SLOW|LARGE-REQUEST|LARGE-REPLY)")
        .tips(&[CommandTip::ToAllNodes, CommandTip::SumOfReplies, CommandTip::NondeterministicOutput]),
    row::server("reset", 3, flags!(ADMIN | LOADING | STALE), commandlog_reset)
        .since("8.1.0")
        .summary("Clears a log.")
        .complexity("O(N) for N entries.")
        .syntax("type(SLOW|LARGE-REQUEST|LARGE-REPLY)")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::server("help", 2, flags!(LOADING | STALE), commandlog_help)
        .since("8.1.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

const SLOWLOG: &[CommandSpec] = &[
    row::server("get", -2, flags!(ADMIN | LOADING | STALE | CHANGES_NOTHING), slowlog_get)
        .since("2.2.12")
        .summary("Returns the latest slow commands.")
        .complexity("O(N) for N returned entries.")
        .syntax("[count:integer]")
        .tips(&[CommandTip::ToAllNodes, CommandTip::NondeterministicOutput]),
    row::server("len", 2, flags!(ADMIN | LOADING | STALE | CHANGES_NOTHING), slowlog_len)
        .since("2.2.12")
        .summary("Returns the length of the slow log.")
        .complexity("O(1)")
        .tips(&[CommandTip::ToAllNodes, CommandTip::SumOfReplies, CommandTip::NondeterministicOutput]),
    row::server("reset", 2, flags!(ADMIN | LOADING | STALE), slowlog_reset)
        .since("2.2.12")
        .summary("Clears the slow log.")
        .complexity("O(N) for N entries.")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::server("help", 2, flags!(LOADING | STALE), slowlog_help)
        .since("6.2.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::container("commandlog", flags!(), COMMANDLOG)
        .since("8.1.0")
        .summary("Reads the logs of slow commands, large requests and large replies."),
    row::container("slowlog", flags!(), SLOWLOG).since("2.2.12").summary("Reads the log of slow commands."),
];
