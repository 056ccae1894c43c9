//! CLUSTER subcommands that change cluster membership, node roles and epochs.

use super::arguments::at_most;
use super::machine::{reply_ok, require_cluster, settled_for_change, step};
use crate::common::prelude::*;
use cluster_bus::{BumpEpochOutcome, Epoch, FailoverMode, NodeId};
use protocol::number::parse_i64;

pub(super) fn meet(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = require_cluster(cx)?;
    at_most(cx, args, 3)?;
    let ip = String::from_utf8_lossy(args.bytes()?).into_owned();
    let port = args.bytes()?;
    let port = parse_i64(port).ok_or_else(|| {
        ReplyError::new(format!("ERR Invalid base port specified: {}", String::from_utf8_lossy(port)))
    })?;
    let bus_port = match args.next_opt() {
        None => port.saturating_add(10_000),
        Some(text) => parse_i64(text).ok_or_else(|| {
            ReplyError::new(format!("ERR Invalid bus port specified: {}", String::from_utf8_lossy(text)))
        })?,
    };
    let result = cluster.with(|machine, bus| machine.meet(bus, &ip, port, bus_port));
    reply_ok(cx, result)
}

pub(super) fn replicate(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    if args.left() > 1 {
        if !(args.flag("NO") && args.flag("ONE") && args.is_empty()) {
            return Err(ReplyError::subcommand_syntax(cx.argv.name(), cx.argv.get(1)));
        }
        step(cx, cluster, |machine, bus| machine.replicate_no_one(bus));
        return reply_ok(cx, Ok(()));
    }
    let id = args.bytes()?;
    let empty = cx.server.data.keyspace().is_empty();
    let result = step(cx, cluster, |machine, bus| machine.replicate(bus, id, empty));
    if result.is_ok() {
        cx.server.replication.accept_master();
    }
    reply_ok(cx, result)
}

pub(super) fn forget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let id = args.bytes()?;
    if let Some(id) = NodeId::parse(id) {
        cluster.forget_identity(&id);
    }
    let result = step(cx, cluster, |machine, bus| machine.forget(bus, id));
    reply_ok(cx, result)
}

pub(super) fn reset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    at_most(cx, args, 1)?;
    let hard = if args.is_empty() || args.flag("SOFT") {
        false
    } else if args.flag("HARD") {
        true
    } else {
        return Err(ReplyError::SYNTAX);
    };
    let empty = cx.server.data.keyspace().is_empty();
    let has_catalog = !cx.server.data.indexes().current().catalog.is_empty();
    let result = step(cx, cluster, |machine, bus| machine.reset(bus, hard, empty));
    if result.is_ok() {
        crate::admin::restore_state::abandon(cx);
    }
    if result.is_ok() && has_catalog {
        cx.server.searches.replace_catalog(&cx.proof().into(), Default::default());
        cx.server.replication.replace_dump_soon();
    }
    reply_ok(cx, result)
}

pub(super) fn failover(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.session.must_obey() {
        return follow_failover(cx, args);
    }
    let cluster = settled_for_change(cx)?;
    at_most(cx, args, 1)?;
    if args.flag("RECOVER") {
        let result = step(cx, cluster, |machine, bus| machine.recover(bus));
        if result.is_ok() {
            cx.server.replication.choose_dataset(cx.proof());
        }
        return reply_ok(cx, result);
    }
    let mode = if args.is_empty() {
        FailoverMode::Graceful
    } else if args.flag("FORCE") {
        FailoverMode::Force
    } else if args.flag("TAKEOVER") {
        FailoverMode::Takeover
    } else {
        return Err(ReplyError::SYNTAX);
    };
    let result = step(cx, cluster, |machine, bus| machine.failover(bus, mode));
    if result.is_ok() && mode != FailoverMode::Graceful {
        cx.server.replication.note(cx.proof(), recovery::Event::Forced);
    }
    reply_ok(cx, result)
}

/// Handles CLUSTER FAILOVER FORCE REPLICAID, which a Valkey master sends to all replicas when shutting down. Only the
/// named replica starts a failover. The command is ignored during AOF replay.
fn follow_failover(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let named = (args.flag("FORCE") && args.flag("REPLICAID")).then(|| args.next_opt()).flatten();
    if cx.session.is(SessionFlags::MASTER)
        && let Ok(cluster) = require_cluster(cx)
        && named.and_then(NodeId::parse) == Some(cluster.view(|machine| machine.my_id()))
    {
        // Ignore a failure to start the failover. It does not affect the replicated data, and an automatic failover
        // will follow once the master has exited.
        let _ = cluster.with(|machine, bus| machine.failover(bus, FailoverMode::Force));
    }
    cx.reply.ok();
    Ok(())
}

pub(super) fn bumpepoch(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let outcome = step(cx, cluster, |machine, bus| machine.bump_epoch(bus));
    let (word, epoch) = match outcome {
        BumpEpochOutcome::Bumped(epoch) => ("BUMPED", epoch),
        BumpEpochOutcome::Still(epoch) => ("STILL", epoch),
    };
    cx.reply.simple(&format!("{word} {}", epoch.0));
    Ok(())
}

pub(super) fn set_config_epoch(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let epoch = args.i64()?;
    let Ok(epoch) = u64::try_from(epoch) else {
        return Err(ReplyError::new(format!("ERR Invalid config epoch specified: {epoch}")));
    };
    let result = step(cx, cluster, |machine, bus| machine.set_config_epoch(bus, Epoch(epoch)));
    reply_ok(cx, result)
}

pub(super) fn saveconfig(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let cluster = require_cluster(cx)?;
    cluster
        .save()
        .map_err(|error| ReplyError::new(format!("ERR error saving the cluster node config: {error}")))?;
    cx.reply.ok();
    Ok(())
}
