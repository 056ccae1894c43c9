//! Access to the cluster state machine from command handlers.

use crate::common::prelude::*;
use cluster::Cluster;
use cluster_bus::{BusStateMachine, CommandError, Cx as BusCx};
use threads::LoadingMode;

pub(super) fn require_cluster<'a>(cx: &Cx<'a>) -> Result<&'a Cluster, ReplyError> {
    cx.server.cluster.as_deref().ok_or(ReplyError::CLUSTER_DISABLED)
}

/// Applies the state machine's pending decisions (changes to this node's role, routing or slots), and returns the
/// cluster. Used by commands that change the state machine, which run with exclusive access.
pub(super) fn settled_for_change<'a>(cx: &mut Cx<'a>) -> Result<&'a Cluster, ReplyError> {
    let cluster = require_cluster(cx)?;
    apply_decisions(cx, cluster);
    Ok(cluster)
}

/// Returns the cluster for a read-only command, after applying any pending decisions. Without this, CLUSTER INFO could
/// report that the cluster is up while the old routing table still rejects the client's next command.
///
/// Applying decisions needs exclusive access, so this may return `NEEDS_EXCLUSIVE` to have the command rerun with it.
pub(super) fn settled_for_reading<'a>(cx: &mut Cx<'a>) -> Result<&'a Cluster, ReplyError> {
    let cluster = require_cluster(cx)?;
    if cx.exclusive.is_some() {
        apply_decisions(cx, cluster);
    } else if !cluster.is_settled() && !cx.in_transaction && cx.batch.loading == LoadingMode::No {
        return Err(ReplyError::NEEDS_EXCLUSIVE);
    }
    Ok(cluster)
}

/// Runs `f` on the cluster state machine and applies the resulting decisions, so that a role change, for example, takes
/// effect before the reply is sent.
pub(super) fn step<R>(
    cx: &mut Cx<'_>,
    cluster: &Cluster,
    f: impl FnOnce(&mut BusStateMachine, &mut BusCx<'_>) -> R,
) -> R {
    if cx.exclusive.is_some() {
        cluster::promise_to_settle(cluster);
    }
    let result = cluster.change_for(cx.session, f);
    apply_decisions(cx, cluster);
    result
}

fn apply_decisions(cx: &mut Cx<'_>, cluster: &Cluster) {
    // Without exclusive access, leave the decisions for the `cluster` thread to apply.
    let Some(exclusive) = &mut cx.exclusive else { return };
    let server = cx.server;
    let was_replica = server.data.is_replica();
    cluster::settle(cluster, &mut **exclusive, cx.in_transaction);
    if was_replica && !server.data.is_replica() {
        cx.keys.effects().follow_log(server.data.log());
    }
}

pub(super) fn refused(error: CommandError) -> ReplyError {
    ReplyError::new(format!("ERR {error}"))
}

/// Replies with OK, or with the error of the state machine.
pub(super) fn reply_ok(cx: &mut Cx<'_>, result: Result<(), CommandError>) -> HandlerResult {
    result.map_err(refused)?;
    cx.reply.ok();
    Ok(())
}
