//! Finds shards whose master is lost, and promotes a replica in each without the master's cooperation.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::observed::ObservedCluster;
use crate::plan::recovery::{self, InSyncSetView, MasterLinkState, PromotionCandidate};
use client::topology::ClusterNode;
use client::{Client, InfoReply, Value};
use common::approval::{DataLoss, PlanApproval};
use common::clock::{POLL_MS, wait_until_solved};
use common::{Error, InterruptCounter};
use std::collections::HashMap;
use survey::{InSyncStatus, SyncReplicationInfo};

/// A replica that has heard from its master within this time is considered still connected.
const HEARD_S: u64 = 2;

/// How long to wait for a manual failover, which nodes abandon after 5 seconds.
const ELECTION_MS: u64 = 6000;

/// A shard whose master does not answer.
pub struct LostShard {
    pub master: ClusterNode,
    /// The master's last replication offset known to any reachable node, or 0 if unknown.
    pub master_offset: u64,
    pub candidates: Vec<PromotionCandidate>,
    pub absent_replicas: Vec<ClusterNode>,
}

pub struct ClusterOutage {
    /// The number of masters with slots, including the lost ones.
    pub masters: usize,
    /// The number of masters that are neither lost nor partitioned.
    pub voters: usize,
    pub shards: Vec<LostShard>,
    /// The nodes that answer, but cannot reach the others. They can neither vote nor take over.
    pub partitioned: Vec<ClusterNode>,
}

impl ClusterOutage {
    pub fn of(cluster: &mut ConnectedCluster) -> Result<ClusterOutage, Error> {
        let masters = owners(cluster).len();
        let lost = lost_masters(cluster);
        let offsets = if lost.is_empty() { HashMap::new() } else { announced_offsets(cluster)? };
        let ids = survey::diagnosis::partitioned(cluster.members.iter().map(|member| &member.view));
        let nodes = cluster.members.iter().map(|member| &member.node);
        let partitioned = Vec::from_iter(nodes.filter(|node| ids.contains(&node.id)).cloned());
        let voters =
            owners(cluster).into_iter().filter(|owner| !ids.contains(&owner.id)).count() - lost.len();
        let mut shards = Vec::new();
        for master in lost {
            let replicas = cluster.replicas_of(&master.id).into_iter();
            let replicas = replicas.map(|replica| &cluster.members[replica]);
            let candidates =
                replicas.filter(|replica| !ids.contains(&replica.node.id)).map(candidate).collect();
            let absent = cluster.absent.iter().map(|absent| &absent.node).chain(&partitioned);
            shards.push(LostShard {
                master_offset: offsets.get(&master.id).copied().unwrap_or(0),
                candidates,
                absent_replicas: absent
                    .filter(|node| node.master.as_ref() == Some(&master.id))
                    .cloned()
                    .collect(),
                master,
            });
        }
        Ok(ClusterOutage { masters, voters, shards, partitioned })
    }

    pub fn can_elect(&self) -> bool {
        survey::machines::is_majority(self.voters, self.masters)
    }
}

fn owners<C>(cluster: &ObservedCluster<C>) -> Vec<&ClusterNode> {
    recovery::owners(cluster.members.iter().map(|member| &member.view))
}

fn lost_masters<C>(cluster: &ObservedCluster<C>) -> Vec<ClusterNode> {
    owners(cluster).into_iter().filter(|owner| cluster.find(&owner.id).is_none()).cloned().collect()
}

fn candidate(replica: &ConnectedNode) -> PromotionCandidate {
    let SyncReplicationInfo { status, set: ids, .. } = replica.facts.in_sync();
    let set = (status != InSyncStatus::Off)
        .then_some(InSyncSetView { is_member: status == InSyncStatus::Member, ids });
    PromotionCandidate::of(&replica.node, &replica.facts.info, set)
}

/// Returns the highest offset that any member reports for each node in CLUSTER SHARDS.
fn announced_offsets(cluster: &mut ConnectedCluster) -> Result<HashMap<String, u64>, Error> {
    let mut offsets: HashMap<String, u64> = HashMap::new();
    for member in &mut cluster.members {
        let Ok(reply) = member.client.ask(&["CLUSTER", "SHARDS"])? else { continue };
        let nodes = reply.items().iter().filter_map(|shard| client::field(shard, "nodes"));
        for node in nodes.flat_map(Value::items).map(InfoReply::from_pairs) {
            let known = offsets.entry(node.text("id").to_owned()).or_default();
            *known = node.number("replication-offset").unwrap_or(0).max(*known);
        }
    }
    Ok(offsets)
}

/// Returns a reason to believe that an unreachable master is still running, or that a replica has not reported all of
/// its data.
pub fn doubt<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    let is_replica = |owner: &&ClusterNode| {
        cluster.find(&owner.id).is_some_and(|member| !cluster.node(member).is_master())
    };
    if let Some(owner) = owners(cluster).into_iter().find(is_replica) {
        return Some(format!("not all nodes know that {} is a replica", owner.address));
    }
    lost_masters(cluster).iter().find_map(|master| sign_of_life(cluster, master))
}

fn sign_of_life<C>(cluster: &ObservedCluster<C>, master: &ClusterNode) -> Option<String> {
    let in_shard = |node: &ClusterNode| node.id == master.id || node.master.as_ref() == Some(&master.id);
    if let Some(absent) = cluster.absent.iter().find(|absent| in_shard(&absent.node) && absent.has_refused())
    {
        return Some(format!("a node is running but cannot be queried: {}", absent.error));
    }
    // A slow replica may have more data than those that have answered.
    let mut replicas = cluster.absent.iter().filter(|absent| absent.node.master.as_ref() == Some(&master.id));
    if let Some(replica) = replicas.find(|absent| cluster.is_reached_by_members(&absent.node.id)) {
        return Some(format!(
            "the other nodes still reach a replica that has not told its data: {}",
            replica.error
        ));
    }
    cluster.members.iter().find_map(|member| {
        let (address, info) = (&member.node.address, &member.facts.info);
        let has_heard =
            matches!(MasterLinkState::of(info), MasterLinkState::Silent { for_s } if for_s <= HEARD_S);
        if member.view.by_id(&master.id).is_some_and(|line| !line.is_suspected() && !line.is("noaddr")) {
            Some(format!("{address} does not report that {} has failed", master.address))
        } else if in_shard(&member.node) && info.is_loading() {
            Some(format!("{address} is loading its data"))
        } else {
            (in_shard(&member.node) && has_heard)
                .then(|| format!("{address} is still receiving data from {}", master.address))
        }
    })
}

/// The node IDs of a replica to promote and of the lost master that it replaces.
#[derive(Clone, PartialEq, Eq)]
pub struct ReplicaPromotion {
    pub replica: String,
    pub master: String,
}

/// Promotes the replicas, by election if possible, because an election guarantees a single winner.
pub fn promote(
    cluster: &mut ConnectedCluster,
    promotions: &[ReplicaPromotion],
    can_elect: bool,
    losses: &[DataLoss],
    approval: &PlanApproval,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    approval.require(losses)?;
    if can_elect {
        fail_over(cluster, promotions, "FORCE")?;
        let elected = wait_until_solved("the elections", ELECTION_MS, POLL_MS, interrupt, || {
            let is_done = pending(cluster, promotions).is_ok_and(|pending| pending.is_empty());
            if is_done { Ok(()) } else { Err(String::new()) }
        });
        // Fall back to TAKEOVER on a timeout: masters can withhold votes for a long time after voting for a replica
        // that has disappeared.
        if !matches!(elected, Err(Error::TimedOut { .. })) {
            return elected;
        }
    }
    fail_over(cluster, promotions, "TAKEOVER")
}

/// Returns the member indexes of the chosen replicas whose shards still have no new master.
fn pending(cluster: &mut ConnectedCluster, promotions: &[ReplicaPromotion]) -> Result<Vec<usize>, Error> {
    cluster.refresh()?;
    let lost = lost_masters(cluster);
    let open = promotions.iter().filter(|promotion| lost.iter().any(|master| master.id == promotion.master));
    let follows = |promotion: &ReplicaPromotion| {
        cluster
            .find(&promotion.replica)
            .filter(|&replica| cluster.node(replica).master.as_ref() == Some(&promotion.master))
    };
    Ok(open.filter_map(follows).collect())
}

/// Sends CLUSTER FAILOVER to all replicas before reading any reply. Otherwise, the first promotions could restore a
/// majority, which might elect different replicas from the chosen ones.
fn fail_over(
    cluster: &mut ConnectedCluster,
    promotions: &[ReplicaPromotion],
    option: &str,
) -> Result<(), Error> {
    let replicas = pending(cluster, promotions)?;
    let members = cluster.members.iter_mut().enumerate().filter(|(member, _)| replicas.contains(member));
    let mut members = Vec::from_iter(members.map(|(_, member)| member));
    let requests = members.iter_mut().map(|member| (&mut member.client, ["CLUSTER", "FAILOVER", option]));
    for (reply, member) in Client::request_each(requests).into_iter().zip(members) {
        // Ignore an error if the replica is now a master: it may have just won an election.
        if let Err(error) = reply
            && !member.refresh().is_ok_and(|()| member.node.is_master())
        {
            return Err(error.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::example;

    #[test]
    fn a_shard_is_lost_only_if_the_other_nodes_agree_about_each_of_its_absent_nodes() {
        for (master, replica, reason) in [
            ("failed", "failed", None),
            ("failed", "silent", Some("still reach a replica")),
            ("failed", "refused", Some("running but cannot be queried")),
            ("silent", "failed", Some("does not report that h:1 has failed")),
        ] {
            let found = doubt(&example::cluster([master, replica, ""]));
            assert_eq!(found.is_some(), reason.is_some(), "{master}, {replica}");
            assert!(found.unwrap_or_default().contains(reason.unwrap_or_default()), "{master}, {replica}");
        }
    }
}
