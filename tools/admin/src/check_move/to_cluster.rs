//! `--to-cluster`: what a server uses that works differently in a cluster.

use super::inspect::{Abilities, Report, Weight, used_commands};
use client::Info;
use std::collections::BTreeSet;
use survey::table::plural;

/// Commands that need several databases. SELECT is not among them, because many clients send `SELECT 0`.
const OF_DATABASES: [&str; 2] = ["move", "swapdb"];
/// Commands that see only the keys of one master.
const OF_ALL_KEYS: [&str; 6] = ["dbsize", "flushall", "flushdb", "keys", "randomkey", "scan"];

/// `info` is the reply to `INFO all`.
pub(super) fn inspect(info: &Info, abilities: Abilities, report: &mut Report) {
    for (db, keys) in info.databases().filter(|&(db, keys)| db > 0 && keys > 0) {
        let text = format!(
            "database {db} has {}, but a cluster has only database 0 unless you set cluster-databases",
            plural(keys, "key")
        );
        report.add(Weight::Blocker, text);
    }
    let used = BTreeSet::from_iter(used_commands(info));
    let mut add = |weight, is_meant: &dyn Fn(&str) -> bool, what: &str| {
        let names = used.iter().filter(|name| is_meant(name)).map(|name| name.to_ascii_uppercase());
        let names = Vec::from_iter(names).join(", ").replace('|', " ");
        if !names.is_empty() {
            report.add(weight, format!("{what}: {names}"));
        }
    };
    add(Weight::Blocker, &|name| OF_DATABASES.contains(&name), "multi-database commands are in use");
    add(
        Weight::Note,
        &abilities.needs_one_slot,
        "these commands fail with CROSSSLOT if their keys are in different slots",
    );
    add(
        Weight::Note,
        &|name| OF_ALL_KEYS.contains(&name),
        "these commands will see only the keys of one master",
    );
}
