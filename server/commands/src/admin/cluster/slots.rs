//! The subcommands that assign slots and migrate them.

use super::arguments::slot;
use super::machine::{refused, reply_ok, require_cluster, settled_for_change, step};
use crate::common::prelude::*;
use cluster_bus::{CommandError, ReplicaSoftware, SetSlotAction, SlotSet};
use config::Identity;
use protocol::{Argv, SLOT_COUNT, Slot};
use session::WaitCondition;

/// Valkey's default for how long SETSLOT waits for replicas.
const CONFIRMATION_TIMEOUT_MS: i64 = 2000;

fn parse_slots(args: &mut Args<'_>) -> Result<Vec<Slot>, ReplyError> {
    args.rest().map(slot).collect()
}

/// Parses `start end` pairs and returns every slot in those inclusive ranges.
fn parse_slot_ranges(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<Vec<Slot>, ReplyError> {
    let pairs = args.pairs().ok_or_else(|| ReplyError::arity(cx.name()))?;
    let mut slots = Vec::new();
    for (start, end) in pairs {
        let (start, end) = (slot(start)?, slot(end)?);
        if start > end {
            return Err(ReplyError::new(format!(
                "ERR start slot number {start} is greater than end slot number {end}"
            )));
        }
        // A list of more than `SLOT_COUNT` slots must contain a duplicate, which all callers reject. Stop adding slots
        // at that point, to bound the allocation.
        if slots.len() <= SLOT_COUNT {
            slots.extend((start.get()..=end.get()).filter_map(Slot::new));
        }
    }
    Ok(slots)
}

/// Like [`parse_slot_ranges`], but rejects overlapping ranges.
pub(super) fn parse_distinct_ranges(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<SlotSet, ReplyError> {
    let mut slots = SlotSet::default();
    match parse_slot_ranges(cx, args)?.into_iter().find(|slot| !slots.insert(*slot)) {
        Some(twice) => Err(refused(CommandError::SlotRepeated(twice))),
        None => Ok(slots),
    }
}

pub(super) fn addslots(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let slots = parse_slots(args)?;
    let result = step(cx, cluster, |machine, bus| machine.add_slots(bus, &slots));
    reply_ok(cx, result)
}

pub(super) fn addslotsrange(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let slots = parse_slot_ranges(cx, args)?;
    let result = step(cx, cluster, |machine, bus| machine.add_slots(bus, &slots));
    reply_ok(cx, result)
}

pub(super) fn delslots(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let slots = parse_slots(args)?;
    let result = step(cx, cluster, |machine, bus| machine.del_slots(bus, &slots));
    reply_ok(cx, result)
}

pub(super) fn delslotsrange(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let slots = parse_slot_ranges(cx, args)?;
    let result = step(cx, cluster, |machine, bus| machine.del_slots(bus, &slots));
    reply_ok(cx, result)
}

pub(super) fn flushslots(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let empty = cx.server.data.keyspace().is_empty();
    let result = step(cx, cluster, |machine, bus| machine.flush_slots(bus, empty));
    reply_ok(cx, result)
}

/// The arguments of CLUSTER SETSLOT.
struct SetSlotArgs<'a> {
    slot: Slot,
    change: SetSlotAction<'a>,
    /// How long to wait for replicas to acknowledge the change. 0 means no limit.
    timeout_ms: Option<i64>,
}

impl<'a> SetSlotArgs<'a> {
    fn parse(args: &mut Args<'a>, now_ms: i64) -> Result<SetSlotArgs<'a>, ReplyError> {
        const INVALID: ReplyError =
            ReplyError::fixed("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP");
        let slot = slot(args.bytes()?)?;
        let change = if args.flag("STABLE") {
            SetSlotAction::Stable
        } else if args.flag("MIGRATING") {
            SetSlotAction::Migrating(args.next_opt().ok_or(INVALID)?)
        } else if args.flag("IMPORTING") {
            SetSlotAction::Importing(args.next_opt().ok_or(INVALID)?)
        } else if args.flag("NODE") {
            SetSlotAction::Node(args.next_opt().ok_or(INVALID)?)
        } else {
            return Err(INVALID);
        };
        let mut timeout_ms = None;
        while args.flag("TIMEOUT") {
            if args.is_empty() {
                return Err(ReplyError::fixed("ERR Missing timeout value"));
            }
            let ms = args.i64().map_err(|_| ReplyError::TIMEOUT_NOT_INTEGER)?;
            crate::common::deadline(ms, now_ms)?;
            timeout_ms = Some(ms);
        }
        args.finish().map_err(|_| INVALID)?;
        Ok(SetSlotArgs { slot, change, timeout_ms })
    }
}

pub(super) fn setslot(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.session.must_obey() {
        return follow_setslot(cx, args);
    }
    let cluster = settled_for_change(cx)?;
    let SetSlotArgs { slot, change, timeout_ms } = SetSlotArgs::parse(args, cx.now_ms)?;
    let keys = cx.server.data.keys_in_slot(slot);
    let result = step(cx, cluster, |machine, bus| match change {
        SetSlotAction::Stable => machine.set_slot_stable(bus, slot),
        SetSlotAction::Migrating(id) => machine.set_slot_migrating(bus, slot, id),
        SetSlotAction::Importing(id) => machine.set_slot_importing(bus, slot, id),
        SetSlotAction::Node(id) => machine.set_slot_node(bus, slot, id, keys),
    });
    result.map_err(refused)?;
    // When identifying as Valkey, wait for replicas even without a TIMEOUT option, as Valkey does.
    let timeout_ms =
        timeout_ms.or((cx.settings.identity == Identity::Valkey).then_some(CONFIRMATION_TIMEOUT_MS));
    let ((kinds, known), has_valkey) =
        cluster.view(|machine| (machine.replica_kinds(), machine.has_valkey_replica()));
    // A Redis replica logs an error for the command. Accept that only for the sake of a Valkey replica, which would
    // otherwise delete the imported keys after its promotion.
    let is_sent = has_valkey || kinds == ReplicaSoftware::OnlyBalas && timeout_ms.is_some() && known > 0;
    // Do not propagate the command if this node has become a replica by giving away its last slot. Do not propagate it
    // while writes are paused either, because a failover may be waiting for a replica to catch up with the current
    // replication offset.
    if is_sent && !cx.server.data.is_replica() && !cx.batch.writes_paused {
        send_to_replicas(cx, args.argv().head(if change == SetSlotAction::Stable { 4 } else { 5 }));
        cluster.note_streamed_slot(slot);
        let online = cx.server.replication.acked_by(0).min(known);
        if let Some(timeout_ms) = timeout_ms.filter(|_| online > 0 && cx.may_wait()) {
            return wait_for_confirmation(cx, online, timeout_ms);
        }
    }
    cx.reply.ok();
    Ok(())
}

fn send_to_replicas(cx: &mut Cx<'_>, argv: Argv<'_>) {
    cx.keys.effects().also_for_replicas(cx.server.data.log(), cx.session.db(), &Vec::from_iter(argv.iter()));
}

/// Delays the reply until `replicas` replicas have applied the command.
fn wait_for_confirmation(cx: &mut Cx<'_>, replicas: usize, timeout_ms: i64) -> HandlerResult {
    let log = cx.server.data.log();
    let offset = cx.keys.append_to_log().unwrap_or_else(|| log.end());
    cx.server.replication.request_acks();
    let deadline_ms = crate::common::deadline(timeout_ms, cx.now_ms)?;
    cx.wait = Some(WaitCondition::Replicas { replicas, offset, deadline_ms, disks: None, is_required: true });
    Ok(())
}

/// Handles CLUSTER SETSLOT from the master. The command is ignored outside cluster mode. It is also ignored during AOF
/// replay, because nodes.conf is newer than the AOF.
fn follow_setslot(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.session.is(SessionFlags::MASTER)
        && let Ok(cluster) = require_cluster(cx)
        && let Ok(SetSlotArgs { slot, change, .. }) = SetSlotArgs::parse(args, cx.now_ms)
    {
        // Let the `cluster` thread apply the resulting role and routing changes, because they may close this
        // connection.
        cluster.change_for(cx.session, |machine, bus| machine.follow_slot_change(bus, slot, change));
    }
    cx.reply.ok();
    Ok(())
}
