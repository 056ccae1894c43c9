//! Detects when a master may be missing keys held by another node in its shard, for example after restarting without
//! its data files.
//!
//! Waiting until the master is available is not enough. With asynchronous replication, it resumes serving after the
//! node timeout, but until its first write, a returning replica can still take over with the missing keys.

use crate::cluster::{ConnectedCluster, view_of};
use crate::observed::{ClusterMember, ObservedCluster};
use client::topology::{ClusterNode, TopologyView};
use client::{Client, ConnectConfig, InfoReply, Refusal};
use common::Error;
use protocol::SLOT_COUNT;
use std::collections::HashMap;
use survey::{InSyncStatus, SyncReplicationInfo};

/// What a master and the other nodes of its shard have answered.
struct ShardFacts<'a> {
    info: &'a InfoReply,
    view: &'a TopologyView,
    /// Whether the master reports that the cluster is down.
    is_down: bool,
    /// The INFO of the other nodes that have answered, by ID.
    others: HashMap<&'a str, &'a InfoReply>,
}

impl<'a> ShardFacts<'a> {
    fn of<C>(cluster: &'a ObservedCluster<C>, master: &'a ClusterMember<C>) -> ShardFacts<'a> {
        let others =
            cluster.members.iter().map(|other| (other.node.id.as_str(), &other.facts.info)).collect();
        ShardFacts {
            info: &master.facts.info,
            view: &master.view,
            is_down: !master.facts.is_cluster_ok(),
            others,
        }
    }

    /// Returns the reason, if any, why the master may lack keys.
    fn doubt(&self) -> Option<String> {
        waiting(SyncReplicationInfo::of(self.info)).or_else(|| self.awaited().first().copied().map(advice))
    }

    /// Returns the nodes that may have keys missing from the master. Empty unless it is a Balas node with slots.
    fn awaited(&self) -> Vec<&'a ClusterNode> {
        let ShardFacts { info, view, .. } = *self;
        let myself = view.myself().filter(|node| info.is_balas() && !node.slots.is_empty());
        let Some(myself) = myself else { return Vec::new() };
        // After a failover, the old master is listed as a master without slots until it returns. Any unreachable master
        // without slots may therefore be this shard's previous master, and still have its keys.
        let may_be_former =
            |node: &ClusterNode| node.is_master() && node.slots.is_empty() && is_unreached(node);
        let lacks_replica =
            info.number("connected_slaves") < Some(view.replicas_of(&myself.id).count() as u64);
        // The master is deliberately not serving if it reports the cluster as down although every slot has a reachable
        // owner.
        let holds_back = self.is_down
            && view.covered() == SLOT_COUNT
            && view.members().all(|node| node.slots.is_empty() || !node.is_suspected());
        // Detect whether any replica has connected since startup. Replicas always try a partial sync first, so use those
        // counters; `sync_full` also counts backups.
        let has_had_replica =
            ["sync_partial_ok", "sync_partial_err"].iter().any(|name| info.text(name) != "0");
        let may_lack_data = info.number("may_lack_data") != Some(0);
        let is_doubtful = holds_back || may_lack_data && !has_had_replica;
        let may_have_more = |replica: &&ClusterNode| match self.others.get(replica.id.as_str()) {
            Some(own) if own.refuses_master() => true,
            Some(own) if own.is_linked() => false,
            Some(own) => is_doubtful && (own.keys() > 0 || own.is_loading()),
            None => is_doubtful,
        };
        let replicas = view.replicas_of(&myself.id).filter(|_| lacks_replica).filter(may_have_more);
        replicas.chain(view.members().filter(|node| holds_back && may_be_former(node))).collect()
    }
}

fn is_unreached(node: &ClusterNode) -> bool {
    node.is_suspected() || !node.is_connected
}

fn advice(ClusterNode { address, id, .. }: &ClusterNode) -> String {
    format!(
        "may have restarted without keys that {address} has. Let that node take over. To accept their loss, send the \
         master CLUSTER FORGET {id}"
    )
}

/// Returns an explanation if a synchronous master is in the `Waiting` state, in which it serves no keys.
pub fn waiting(in_sync: SyncReplicationInfo) -> Option<String> {
    let reason = in_sync.warning.map(|warning| format!(": {warning}")).unwrap_or_default();
    (in_sync.status == InSyncStatus::Waiting).then(|| format!("serves no keys{reason}"))
}

/// Reads `members` again, and fails if any may be missing keys. If such a master gave away slots or received new keys,
/// the missing keys would be lost for good.
pub fn require_complete_members(cluster: &mut ConnectedCluster, members: &[usize]) -> Result<(), Error> {
    for &member in members {
        cluster.members[member].reread()?;
        let master = &cluster.members[member];
        if !cluster.is_disposable
            && !master.node.slots.is_empty()
            && let Some(reason) = ShardFacts::of(cluster, master).doubt()
        {
            return Err(Error::not_ready(&master.node.address, reason));
        }
    }
    Ok(())
}

/// Like [`require_complete_members`], for a tool that has not read the whole cluster. It needs fewer permissions, and
/// asks the replicas only if one is not connected.
pub fn require_complete(master: &mut Client, info: &InfoReply, auth: &ConnectConfig) -> Result<(), Error> {
    let is_member = info.is_balas() && info.is_in_cluster();
    let view = &if is_member { view_of(master)? } else { TopologyView::default() };
    let replicas = Vec::from_iter(view.myself().into_iter().flat_map(|myself| view.replicas_of(&myself.id)));
    let lacks_replica = info.number("connected_slaves") < Some(replicas.len() as u64);
    let has_empty_master = view.members().any(|node| node.is_master() && node.slots.is_empty());
    // The ACL user for backups may not be allowed to run CLUSTER INFO.
    let is_down = is_member
        && (lacks_replica || has_empty_master)
        && Refusal::split(master.cluster_info())?.is_ok_and(|state| !state.is_cluster_ok());
    let ask =
        |node: &ClusterNode| Client::open(&node.address, auth).and_then(|mut client| client.info()).ok();
    let asked = replicas.into_iter().filter(|node| lacks_replica && !is_unreached(node));
    let infos = Vec::from_iter(asked.filter_map(|node| Some((node.id.as_str(), ask(node)?))));
    let others = infos.iter().map(|(id, info)| (*id, info)).collect();
    let reason = ShardFacts { info, view, is_down, others }.doubt();
    reason.map_or(Ok(()), |reason| Err(Error::not_ready(master.address(), reason)))
}

/// Fails if a master may be waiting for node `id` to return with data that the master lacks. Forgetting that node could
/// lose acknowledged writes.
pub fn require_not_awaited<C>(cluster: &ObservedCluster<C>, id: &str) -> Result<(), Error> {
    // A node that is not a replica may be the former master of any shard.
    let own_master = cluster.nodes().find(|node| node.id == id).and_then(|node| node.master.as_ref());
    let may_wait = |node: &ClusterNode| node.slot_count() > 0 && own_master.is_none_or(|own| *own == node.id);
    let mut unread = cluster.absent.iter().filter(|absent| absent.node.id != id && may_wait(&absent.node));
    if let Some(master) =
        unread.find(|absent| absent.has_refused() || cluster.is_reached_by_members(&absent.node.id))
    {
        let reason =
            format!("is running, but has not told whether it needs the keys of {id} ({})", master.error);
        return Err(Error::not_ready(&master.node.address, reason));
    }
    for master in cluster.members.iter().filter(|member| member.node.slot_count() > 0) {
        let in_sync = master.facts.in_sync();
        // The node may have the missing writes if it is in the master's in-sync set (its synchronous replicas). A
        // restarted master reports no set until it has stored a new one, so treat all of its replicas as possible
        // members.
        let is_replica = master.view.replicas_of(&master.node.id).any(|replica| replica.id == id);
        let may_be_member = is_replica || in_sync.set.iter().any(|member| member == id);
        if in_sync.status == InSyncStatus::Waiting && may_be_member {
            let reason = format!(
                "serves no keys, and may be missing acknowledged writes that only this node has. To accept their \
                 loss, send it CLUSTER FORGET {id}"
            );
            return Err(Error::not_ready(&master.node.address, reason));
        }
        if let Some(node) = ShardFacts::of(cluster, master).awaited().into_iter().find(|node| node.id == id) {
            return Err(Error::not_ready(&master.node.address, advice(node)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::example;

    #[test]
    fn a_replica_is_forgotten_only_if_its_master_does_not_need_it() {
        const RESTARTED: &str = "connected_slaves:0 may_lack_data:1";
        for (master, replica, problem) in [
            ("connected_slaves:0 may_lack_data:0", "failed", ""),
            (RESTARTED, "failed", "may have restarted"),
            (RESTARTED, "refused", "may have restarted"),
            (RESTARTED, "master_link_status:down db0:keys=1", "may have restarted"),
            (RESTARTED, "master_link_status:down", ""),
            (
                "connected_slaves:0 may_lack_data:0",
                "master_link_status:down master_lost_data:1",
                "may have restarted",
            ),
            ("connected_slaves:0 may_lack_data:0 cluster_state:fail", "failed", "may have restarted"),
            ("connected_slaves:0", "failed", "may have restarted"),
            ("connected_slaves:0 db0:keys=1", "failed", "may have restarted"),
            ("in_sync_status:waiting", "failed", "serves no keys"),
            ("silent", "failed", "has not told"),
            ("refused", "failed", "has not told"),
            ("failed", "failed", ""),
        ] {
            let found = require_not_awaited(&example::cluster([master, replica, ""]), "b").err();
            let found = found.map(|error| error.to_string()).unwrap_or_default();
            assert!(
                found.contains(problem) && found.is_empty() == problem.is_empty(),
                "{master}, {replica}: {found}"
            );
        }
    }
}
