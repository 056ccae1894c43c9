//! An administrator who starts atomic slot migrations, and never repairs one.

use crate::clients::TAGS;
use crate::resharding::contains;
use crate::run::Run;
use crate::servers::{Servers, fail};
use std::io;

/// Moves the slot of a key to the shard of a server. All servers are told, and only its owner must obey.
pub(crate) fn start(servers: &Servers, key: &str, to: usize) {
    let (Ok(slot), Ok(target)) = (slot_of(servers, to, key), master_of(servers, to)) else { return };
    let words = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &slot, &slot, "NODE", &target[0]];
    std::thread::scope(|scope| {
        for node in servers.all() {
            scope.spawn(move || servers.tell(node, &words));
        }
    });
}

/// Succeeds if no migration runs, and no server has keys in the slots of another shard.
pub(crate) fn check_ended(Run { servers, plan, .. }: &Run) -> io::Result<()> {
    if !TAGS.iter().any(|tag| plan.migrates(tag)) {
        return Ok(());
    }
    for node in servers.all() {
        if servers.info(node, "migration")?.text("slot_migrations_running").parse().unwrap_or(0) > 0 {
            return fail(format!("a migration of server {node} does not end"));
        }
        let master = master_of(servers, node)?;
        for tag in TAGS {
            let slot = slot_of(servers, node, tag)?;
            let has_keys = servers.call(node, &["CLUSTER", "COUNTKEYSINSLOT", &slot])?.as_i64() != Some(0);
            if has_keys && !master[8..].iter().any(|range| contains(range, &slot)) {
                return fail(format!("server {node} has keys in slot {slot} of another shard"));
            }
        }
    }
    Ok(())
}

fn slot_of(servers: &Servers, node: usize, key: &str) -> io::Result<String> {
    Ok(servers.call(node, &["CLUSTER", "KEYSLOT", key])?.to_string())
}

/// Returns what CLUSTER NODES of a server says about its master, or about itself if it is one.
fn master_of(servers: &Servers, node: usize) -> io::Result<Vec<String>> {
    let reply = servers.call(node, &["CLUSTER", "NODES"])?.to_string();
    let lines: Vec<Vec<&str>> = reply
        .lines()
        .map(|line| line.split(' ').collect())
        .filter(|words: &Vec<_>| words.len() >= 8)
        .collect();
    let me = lines.iter().find(|words| words[2].contains("myself"));
    match me.and_then(|me| lines.iter().find(|words| words[0] == if me[3] == "-" { me[0] } else { me[3] })) {
        Some(words) => Ok(words.iter().map(|&word| word.to_owned()).collect()),
        None => fail(format!("server {node} says: {reply}")),
    }
}
