//! MOVE-CHECK, with which `balas check-move --to` asks what keeps Redis or Valkey from replacing this node.

mod configuration;
mod dataset;
mod target;
mod users;

pub(super) use configuration::fixed_place_of;
pub(super) use target::is_in_all_servers;

use crate::common::help::help;
use crate::common::prelude::*;
use crate::common::{reply_cursor, scan_cursor};
use command_table::{Command, CommandGroup, Flags};
use keyspace::table::TableItem;
use node::Server;
use protocol::{ReplyWriter, RespVersion, Slot};
use std::collections::BTreeSet;
use target::Target;

/// The keys that one call examines. Other clients wait meanwhile.
const KEYS_PER_CALL: usize = 2000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Blocker,
    Unknown,
    Note,
}

/// An obstacle with its remedy.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Finding(Severity, String);

impl Finding {
    fn blocker(text: String) -> Finding {
        Finding(Severity::Blocker, text)
    }

    /// Writes two elements of an array.
    fn write(&self, reply: &mut ReplyWriter<'_>) {
        reply.text(match self.0 {
            Severity::Blocker => "blocker",
            Severity::Unknown => "unknown",
            Severity::Note => "note",
        });
        reply.text(&self.1);
    }
}

fn node(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let target = Target::parse(args)?;
    let mut found = BTreeSet::from_iter(configuration::findings(cx.server, &target));
    found.extend(lacking_commands(cx.server, &target).filter_map(|command| in_use(command, &target)));
    if !cx.server.config.is_sentinel {
        found.extend(dataset::findings(cx.server, &target));
    }
    cx.reply.array(found.len());
    for finding in found {
        cx.reply.array(2);
        finding.write(&mut cx.reply);
    }
    Ok(())
}

/// Returns the commands that the target lacks, and that have succeeded since the statistics were reset.
fn lacking_commands<'a>(
    server: &'a Server,
    target: &'a Target,
) -> impl Iterator<Item = &'static Command> + 'a {
    server.stats.used_commands().filter(|command| {
        let [calls, _, _, failed] = server.stats.command(command.id);
        calls > failed && !target.has_command(command)
    })
}

fn in_use(command: &Command, target: &Target) -> Option<Finding> {
    use CommandGroup::{Cluster, Connection, Sentinel, Server};
    let name = command.full_name.to_ascii_uppercase().replace('|', " ");
    // Our own tools send CLUSTER subcommands and listings without arguments, such as FT._LIST, so these prove no use.
    if command.spec.group == Cluster || command.spec.arity == 1 {
        return None;
    }
    // Tools and client libraries try these, and expect that some servers lack them.
    if matches!(command.spec.group, Connection | Sentinel | Server) {
        let text = format!("a client or tool has sent {name}, which {target} lacks");
        return Target::any_has_command(command).then_some(Finding(Severity::Note, text));
    }
    let is_internal = command.docs.is_internal || command.has(Flags::ADMIN);
    let remedy =
        target.remedy(command.spec.group.module(), "stop using it, and run CONFIG RESETSTAT on each node");
    (!is_internal).then(|| Finding::blocker(format!("{name} is in use, which {target} lacks: {remedy}")))
}

fn keys(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cursor = scan_cursor(args)?;
    let target = Target::parse(args)?;
    cx.keys.unlock();
    let judge = dataset::KeyJudge::new(cx.server, &target, cx.keys.db() != 0);
    let db = cx.server.data.keyspace().db(cx.keys.db()).ok_or(ReplyError::INVALID_DB)?;
    let (mut found, mut count, now_ms) = (Vec::new(), 0, cx.keys.rules().now_ms);
    let next = db.scan(cursor, &(Slot::FIRST..=Slot::LAST), KEYS_PER_CALL, |entry| {
        for finding in judge.findings(entry).into_iter().filter(|_| !entry.is_expired(now_ms)) {
            let reply = &mut ReplyWriter::new(&mut found, RespVersion::V2);
            reply.array(3);
            finding.write(reply);
            reply.bulk(entry.key());
            count += 1;
        }
    });
    reply_cursor(&mut cx.reply, next, count, &found);
    Ok(())
}

fn move_check_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "NODE <server> [<module> ...]",
            "    Lists the settings, users, functions, files and used commands that such a server would not accept.",
            "KEYS <cursor> <server> [<module> ...]",
            "    Scans the selected database for the keys that it would not accept.",
        ],
    )
}

const SUBCOMMANDS: &[CommandSpec] = &[
    row::server("node", -3, flags!(ADMIN | NOSCRIPT | STALE | SENTINEL | CHANGES_NOTHING), node)
        .since("8.2.0")
        .summary("Lists what keeps Redis or Valkey from replacing this node, apart from keys.")
        .complexity("O(N) for N lines of configuration files and libraries.")
        .syntax("server [module...]"),
    row::server("keys", -4, flags!(ADMIN | NOSCRIPT | STALE | WALKS | CHANGES_NOTHING), keys)
        .all_keys(key!(ACCESS))
        .since("8.2.0")
        .summary("Scans for the keys that keep Redis or Valkey from replacing this node.")
        .complexity("O(1) per call.")
        .syntax("cursor:integer server [module...]"),
    row::server("help", 2, flags!(LOADING | STALE | SENTINEL), move_check_help)
        .since("8.2.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[row::container("move-check", flags!(SENTINEL), SUBCOMMANDS)
    .since("8.2.0")
    .summary("Checks a rollback to Redis or Valkey (internal).")];
