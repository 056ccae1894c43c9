//! Detects when a master may be missing keys held by another node in its shard, for example after restarting without
//! its data files.
//!
//! Waiting until the master is available is not enough. With asynchronous replication, it resumes serving after the
//! node timeout, but until its first write, a returning replica can still take over with the missing keys.

use crate::cluster::{ConnectedCluster, view_of};
use client::topology::{ClusterNode, TopologyView};
use client::{Client, ConnectConfig, InfoReply};
use protocol::SLOT_COUNT;
use survey::{Error, InSyncStatus, SyncReplicationInfo};

/// Fails if any of `members` may be missing keys. If such a master gave away slots or received new keys, the missing
/// keys would be lost for good.
pub fn require_complete_members(cluster: &mut ConnectedCluster, members: &[usize]) -> Result<(), Error> {
    for &member in members {
        let member = &mut cluster.members[member];
        if !cluster.is_disposable && !member.node.slots.is_empty() {
            let info = member.info_if_allowed()?;
            require_complete(&mut member.client, &info, &cluster.auth)?;
        }
    }
    Ok(())
}

/// Fails if a master may lack keys.
pub fn require_complete(master: &mut Client, info: &InfoReply, auth: &ConnectConfig) -> Result<(), Error> {
    let reason = match waiting(SyncReplicationInfo::of(info)) {
        None => awaited(master, info, auth)?.first().map(advice),
        reason => reason,
    };
    reason.map_or(Ok(()), |reason| Err(Error::not_ready(master.address(), reason)))
}

/// Returns an explanation if a synchronous master is in the `Waiting` state, in which it serves no keys.
pub fn waiting(in_sync: SyncReplicationInfo) -> Option<String> {
    let reason = in_sync.warning.map(|warning| format!(": {warning}")).unwrap_or_default();
    (in_sync.status == InSyncStatus::Waiting).then(|| format!("serves no keys{reason}"))
}

pub fn advice(ClusterNode { address, id, .. }: &ClusterNode) -> String {
    format!(
        "may have restarted without keys that {address} has. Let that node take over. To accept their loss, send the \
         master CLUSTER FORGET {id}"
    )
}

/// Returns the nodes that may have keys missing from `master`. Empty unless `master` is a Balas cluster node with
/// slots.
pub fn awaited(
    master: &mut Client,
    info: &InfoReply,
    auth: &ConnectConfig,
) -> Result<Vec<ClusterNode>, Error> {
    if !info.is_balas() || !info.is_in_cluster() {
        return Ok(Vec::new());
    }
    let view = view_of(master)?;
    let Some(myself) = view.myself().filter(|node| !node.slots.is_empty()) else { return Ok(Vec::new()) };
    let is_down = |node: &ClusterNode| node.is_suspected() || !node.is_connected;
    // After a failover, the old master is listed as a master without slots until it returns. Any unreachable master
    // without slots may therefore be this shard's previous master, and still have its keys.
    let may_be_former = |node: &ClusterNode| node.is_master() && node.slots.is_empty() && is_down(node);
    let lacks_replica = info.number("connected_slaves") < Some(view.replicas_of(&myself.id).count() as u64);
    let holds_back = (lacks_replica || view.members().any(may_be_former)) && holds_back(master, &view);
    // Detect whether any replica has connected since startup. Replicas always try a partial sync first, so use those
    // counters; `sync_full` also counts backups.
    let has_had_replica = ["sync_partial_ok", "sync_partial_err"].iter().any(|name| info.text(name) != "0");
    let is_empty_or_old = info.keys() == 0 || info.text("may_lack_data") == "1";
    let is_doubtful = holds_back || is_empty_or_old && !has_had_replica;
    let may_have_more = |replica: &&ClusterNode| {
        let ask = || Client::open(&replica.address, auth).and_then(|mut client| client.info()).ok();
        match (!is_down(replica)).then(ask).flatten() {
            Some(own) if own.text("master_lost_data") == "1" => true,
            Some(own) if own.is_linked() => false,
            Some(own) => is_doubtful && (own.keys() > 0 || own.is_loading()),
            None => is_doubtful,
        }
    };
    let replicas = view.replicas_of(&myself.id).filter(|_| lacks_replica).filter(may_have_more);
    let former = view.members().filter(|node| holds_back && may_be_former(node));
    Ok(replicas.chain(former).cloned().collect())
}

/// Whether the master is deliberately not serving: it reports the cluster as down even though every slot has a
/// reachable owner.
fn holds_back(master: &mut Client, view: &TopologyView) -> bool {
    view.covered() == SLOT_COUNT
        && view.members().all(|node| node.slots.is_empty() || !node.is_suspected())
        // Treat an error as false, because the ACL user for backups may not be allowed to run CLUSTER INFO.
        && master.cluster_info().is_ok_and(|info| info.text("cluster_state") != "ok")
}
