//! `--to-cluster`: finds features in use that behave differently in a cluster.

use super::inspect::{CompatibilityCallbacks, MoveCheckReport, Severity, used_commands};
use client::{Client, ClientError, InfoReply, attribute};
use common::table::plural;
use std::collections::{BTreeMap, BTreeSet};

const ONLY_DATABASE_0: &str = "a cluster has only database 0 unless you set cluster-databases";
/// Commands that need several databases. SELECT is not among them, because many clients send `SELECT 0`.
const MULTI_DB_COMMANDS: [&str; 2] = ["move", "swapdb"];
/// Commands that see only the keys of one master.
const WHOLE_KEYSPACE_COMMANDS: [&str; 6] = ["dbsize", "flushall", "flushdb", "keys", "randomkey", "scan"];
/// The approximate length of a line of CLIENT LIST.
const CLIENT_LINE_BYTES: u64 = 500;
/// Up to this estimated reply size, CLIENT LIST is sent even if the server is near `maxmemory`.
const SMALL_REPLY_BYTES: u64 = 1 << 20;

/// Reports clients that have selected a database other than 0. Key counts alone would miss a database that is usually
/// empty, such as a job queue.
pub(super) fn inspect_clients(
    client: &mut Client,
    info: &InfoReply,
    report: &mut MoveCheckReport,
) -> Result<(), ClientError> {
    let unchecked = |reason| format!("clients may use databases other than 0: CLIENT LIST {reason}");
    let reply_bytes = info.number("connected_clients").unwrap_or(0).saturating_mul(CLIENT_LINE_BYTES);
    if info.free_bytes().is_some_and(|free| reply_bytes > (free / 2).max(SMALL_REPLY_BYTES)) {
        report.add(Severity::Note, unchecked("was skipped because its reply could evict keys"));
        return Ok(());
    }
    // List only normal clients: a replication link just shows the database of its last write, and subscribers use no
    // keys.
    let list = match client.call(&["CLIENT", "LIST", "TYPE", "normal"]) {
        Err(error) if error.is_unavailable() => {
            report.add(Severity::Note, unchecked("was rejected"));
            return Ok(());
        }
        reply => reply?.text(),
    };
    let mut clients = BTreeMap::<u64, u64>::new();
    for db in list.lines().filter_map(|line| attribute(line, ' ', "db")?.parse().ok()) {
        *clients.entry(db).or_default() += 1;
    }
    for (db, &count) in clients.range(1..) {
        report.add(
            Severity::Blocker,
            format!("database {db} is selected by {}, but {ONLY_DATABASE_0}", plural(count, "client")),
        );
    }
    Ok(())
}

/// Reports the databases and commands in use that a cluster restricts. `info` is the reply to `INFO all`.
pub(super) fn inspect(info: &InfoReply, abilities: CompatibilityCallbacks, report: &mut MoveCheckReport) {
    for (db, keys) in info.databases().filter(|&(db, keys)| db > 0 && keys > 0) {
        let text = format!("database {db} has {}, but {ONLY_DATABASE_0}", plural(keys, "key"));
        report.add(Severity::Blocker, text);
    }
    let used = BTreeSet::from_iter(used_commands(info));
    let mut add = |weight, is_meant: &dyn Fn(&str) -> bool, what: &str| {
        let names = used.iter().filter(|name| is_meant(name)).map(|name| name.to_ascii_uppercase());
        let names = Vec::from_iter(names).join(", ").replace('|', " ");
        if !names.is_empty() {
            report.add(weight, format!("{what}: {names}"));
        }
    };
    add(Severity::Blocker, &|name| MULTI_DB_COMMANDS.contains(&name), "multi-database commands are in use");
    add(
        Severity::Note,
        &abilities.needs_one_slot,
        "these commands fail with CROSSSLOT if their keys are in different slots",
    );
    add(
        Severity::Note,
        &|name| WHOLE_KEYSPACE_COMMANDS.contains(&name),
        "these commands will see only the keys of one master",
    );
}
