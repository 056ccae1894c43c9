//! Blocking a client until a key is ready.

use super::Cx;
use command_table::collect_slots;
use keyspace::side::ClientId;
use protocol::ArgVec;
use session::{BlockedCommand, BlockedOn, WaitCondition};
use std::sync::Arc;

/// Blocks the client until one of `keys` is ready, at which point `argv` is run. If that retry calls this function
/// again, the client stays blocked and keeps its place among the clients waiting for each key.
pub(crate) fn wait(
    cx: &mut Cx<'_>,
    awaits: BlockedOn,
    keys: &[&[u8]],
    deadline_ms: Option<i64>,
    argv: ArgVec,
) {
    cx.wait = Some(WaitCondition::Keys);
    if cx.is_retry {
        return;
    }
    let db = cx.session.db();
    let client = cx.session.id();
    let mut awaited: Vec<Box<[u8]>> = Vec::with_capacity(keys.len());
    for &key in keys {
        if cx.keys.block(key, client) {
            awaited.push(key.into());
        }
    }
    let mut places = Vec::with_capacity(keys.len());
    collect_slots(cx.command, argv.as_argv(), db, &mut places);
    places.iter_mut().for_each(|(_, slot)| *slot = cx.server.data.keyspace().partitions().first_slot(*slot));
    places.sort_unstable();
    places.dedup();
    let session = cx.session.copy_for_commands();
    let command = cx.command;
    let waiter = Arc::new(BlockedCommand {
        session,
        command,
        argv,
        awaits,
        keys: awaited,
        places,
        deadline_ms,
        is_overdue: false.into(),
        has_seen_key: false.into(),
    });
    cx.server.data.waiters().add(&cx.server.stats, waiter.clone());
    cx.session.block(waiter);
}

/// Whether a blocking command must block even though `key` has an element, because other clients were waiting first. A
/// write normally serves the blocked clients before it unlocks the slot. But it may have to unlock briefly to acquire
/// other slots, and a new command must not take the element during that gap.
pub(crate) fn must_queue(cx: &mut Cx<'_>, awaits: BlockedOn, key: &[u8]) -> bool {
    if cx.is_retry || !cx.may_wait() {
        return false;
    }
    let db = cx.session.db();
    let server = cx.server;
    let is_waiting =
        |&client: &ClientId| server.data.waiters().get(client).is_some_and(|other| other.awaits == awaits);
    let queues = cx.keys.waiting_for(db, key).iter().any(is_waiting);
    if queues {
        cx.keys.wake(key);
    }
    queues
}
