//! Creates a cluster from empty nodes.
//!
//! ```text
//!  assign slots and epochs ──▶ MEET ──▶ wait until all nodes know each other ──▶ REPLICATE
//! ```

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::membership;
use crate::plan::ClusterLayoutPlan;
use common::approval::PlanApproval;
use common::clock::pause;
use common::{Error, InterruptCounter, print_error};

/// How long a MEET that has been sent may take to arrive.
const MEET_ARRIVES_MS: u64 = 500;

pub fn require_empty(member: &ConnectedNode) -> Result<(), Error> {
    membership::content(member).map_or(Ok(()), |what| Err(not_empty(member, what)))
}

pub fn not_empty(member: &ConnectedNode, what: &str) -> Error {
    Error::refused(&member.node.address, format!("is not empty: it already {what}"))
}

/// Adds a node to a new cluster's members. Fails if it is already listed under another address.
pub fn enlist(members: &mut Vec<ConnectedNode>, member: ConnectedNode) -> Result<(), Error> {
    if let Some(other) = members.iter().find(|other| other.node.id == member.node.id) {
        return Err(Error::refused(
            &member.node.address,
            format!("is the same node as {}", other.node.address),
        ));
    }
    members.push(member);
    Ok(())
}

/// Assigns slots to the masters, and gives each node a distinct config epoch to avoid epoch collisions.
pub fn assign(cluster: &mut ConnectedCluster, plan: &ClusterLayoutPlan) -> Result<(), Error> {
    for master in &plan.masters {
        // Use ADDSLOTS, because Redis 6 has no ADDSLOTSRANGE.
        let slots = master.slots.slots().map(|slot| slot.to_string());
        let command: Vec<String> = ["CLUSTER".into(), "ADDSLOTS".into()].into_iter().chain(slots).collect();
        cluster.members[master.node].request(&command)?;
    }
    for (epoch, member) in (1..).zip(&mut cluster.members) {
        // Ignore a refusal: it means that the node kept an epoch from an earlier cluster, which is harmless.
        drop(member.client.ask(&["CLUSTER", "SET-CONFIG-EPOCH", &format!("{epoch}")])?);
    }
    Ok(())
}

/// Introduces the nodes to each other, and attaches each replica to its master. Calls `on_second` once per second while
/// waiting.
pub fn join(
    cluster: &mut ConnectedCluster,
    plan: &ClusterLayoutPlan,
    approval: &PlanApproval,
    interrupt: &InterruptCounter,
    on_second: &mut dyn FnMut(&ConnectedCluster, u64),
) -> Result<(), Error> {
    let all: Vec<usize> = (0..cluster.members.len()).collect();
    membership::introduce(cluster, &all, interrupt, on_second)?;
    for master in &plan.masters {
        for &replica in &master.replicas {
            membership::replicate(cluster, replica, master.node, approval)?;
        }
    }
    Ok(())
}

/// Resets the nodes after an error. A master that has received keys in the meantime rejects the reset.
///
/// A node that was reset still accepts a MEET from one that was not. The first round ends all handshakes, and the
/// second removes the nodes that their last messages have introduced.
pub fn undo(cluster: &mut ConnectedCluster) {
    let mut members = Vec::from_iter(&mut cluster.members);
    for pause_ms in [0, MEET_ARRIVES_MS] {
        let _ = pause(pause_ms, &InterruptCounter::default());
        members.retain_mut(|member| {
            let reply = member.request(&["CLUSTER", "RESET", "HARD"]);
            reply.inspect_err(|error| print_error!("balas: could not reset {error}")).is_ok()
        });
    }
}
