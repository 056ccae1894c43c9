//! Derives node states, metrics and problems from the deployment's layout and each node's latest replies.

use super::diagnosis::Fault;
use super::in_sync::{InSyncStatus, ReplicationMode, SyncReplicationInfo};
use super::layout::sentinel::SentinelGroup;
use super::layout::{DeploymentLayout, DiscoveredNode};
use super::overview::{
    DeploymentKind, DeploymentOverview, MetricTotals, NodeMetrics, NodeOverview, NodeRole, NodeState,
    ShardOverview,
};
use super::probe::SAME_POLL_MS;
use super::protection::FailoverProtection;
use super::rates::hit_rate;
use super::sample::NodeSample;
use super::target::PollTargetsByAddress;
use super::{migrations, rules};
use client::{Address, InfoReply};
use common::table;

/// Builds the overview, except for its timestamp, events and optional details.
pub(crate) fn overview(
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
    sentinels: Option<SentinelGroup>,
    now_ms: u64,
) -> DeploymentOverview {
    let diagnosis = &layout.diagnose(targets, now_ms);
    let node = |member: &DiscoveredNode| node(member, diagnosis.fault(&member.id), targets, now_ms);
    let shard = |(at, found): (usize, &ShardOverview<DiscoveredNode>)| ShardOverview {
        number: at + 1,
        name: found.name.clone(),
        slots: found.slots.clone(),
        nodes: shard_nodes(&found.nodes, node, targets),
        can_fail_over: diagnosis.can_fail_over(at),
    };
    let mut overview = DeploymentOverview {
        kind: layout.kind,
        shards: layout.shards.iter().enumerate().map(shard).collect(),
        sentinels: layout.sentinels.iter().map(node).collect(),
        migrations: migrations::running(layout, targets),
        ..DeploymentOverview::default()
    };
    overview.totals = totals(&overview);
    overview.problems = rules::problems(&overview, diagnosis, layout, targets, sentinels);
    overview
}

fn shard_nodes(
    members: &[DiscoveredNode],
    node: impl Fn(&DiscoveredNode) -> NodeOverview,
    targets: &PollTargetsByAddress,
) -> Vec<NodeOverview> {
    let master = members.first().and_then(|master| master.sample(targets));
    let with_lag = |member: &DiscoveredNode| {
        let mut node = node(member);
        if let Some((replica, master)) = member.sample(targets).zip(master)
            && member.role == NodeRole::Replica
            && replica.info.text("master_replid") == master.info.text("master_replid")
        {
            node.metrics.lag_bytes = lag_bytes(replica, master);
        }
        node
    };
    let mut nodes: Vec<NodeOverview> = members.iter().map(with_lag).collect();
    mark_members(&mut nodes);
    nodes
}

/// Marks each replica as inside or outside its master's in-sync set (the replicas that must acknowledge each write).
/// This uses the master's report, because only Balas replicas in cluster mode know their own status.
fn mark_members(nodes: &mut [NodeOverview]) {
    let [NodeOverview { role: NodeRole::Master, in_sync: Some(master), .. }, replicas @ ..] = nodes else {
        return;
    };
    if master.status == InSyncStatus::Off {
        return;
    }
    // Mark unlisted replicas as `Outside` only if every entry in the set matches a known replica. Without cluster mode
    // the entries are addresses, so an unmatched entry could be another address of a replica that appears to be
    // unlisted.
    let knows_all = master.set.iter().all(|id| replicas.iter().any(|replica| replica.id == *id));
    for replica in replicas {
        let is_listed = master.set.contains(&replica.id);
        let has_status = replica.in_sync.as_ref().is_some_and(|own| own.status != InSyncStatus::Off);
        let own =
            SyncReplicationInfo { mode: replica.replication_mode.unwrap_or_default(), ..Default::default() };
        if is_listed && !has_status {
            replica.in_sync.get_or_insert(own).status = InSyncStatus::Member;
        } else if !is_listed && knows_all {
            replica.in_sync.get_or_insert(own).status = InSyncStatus::Outside;
        }
    }
}

/// Returns a replica's lag, but only if both samples come from the same poll.
fn lag_bytes(replica: &NodeSample, master: &NodeSample) -> Option<u64> {
    table::lag_bytes(&replica.info, &master.info)
        .filter(|_| replica.at_ms.abs_diff(master.at_ms) <= SAME_POLL_MS)
}

fn node(
    member: &DiscoveredNode,
    fault: Option<Fault>,
    targets: &PollTargetsByAddress,
    now_ms: u64,
) -> NodeOverview {
    let (target, sample) = (member.target(targets), member.sample(targets));
    let (state, reason) = member.own_state(targets, now_ms);
    let (state, reason) = match fault {
        Some(Fault::Partitioned) => (NodeState::Partitioned, None),
        Some(Fault::Returning) => {
            (NodeState::Failed, Some("it responds but is still marked as failed".to_owned()))
        }
        Some(Fault::Stopped | Fault::Silent) if member.has_failed => (NodeState::Failed, reason),
        _ => (state, reason),
    };
    let reported = NodeMetrics {
        lag_bytes: member.report.and_then(|report| report.lag_bytes),
        ..NodeMetrics::default()
    };
    NodeOverview {
        id: member.id.clone(),
        address: member.address.to_string(),
        target: member.target.clone().filter(|_| member.absence.is_none()),
        role: member.role,
        state,
        reason,
        is_up_for_others: fault == Some(Fault::Hidden),
        version: target.and_then(|target| target.last()?.info.program()),
        dashboard: sample.and_then(|sample| dashboard_url(&member.address, &sample.dashboard)),
        metrics: sample.map_or(reported, |sample| sample.metrics.clone()),
        in_sync: sample
            .map(|sample| SyncReplicationInfo::of(&sample.info))
            .filter(SyncReplicationInfo::is_used),
        replication_mode: sample
            .filter(|sample| member.role != NodeRole::Sentinel && sample.metrics.keys.is_some())
            .map(|sample| ReplicationMode::of(&sample.info)),
        protection: sample.and_then(|sample| FailoverProtection::of(&sample.info)),
    }
}

/// Returns a node's dashboard URL, or `None` if it has no HTTP port or its host contains unexpected characters.
fn dashboard_url(address: &Address, section: &InfoReply) -> Option<String> {
    let port = section.text("http_port").parse::<u16>().ok().filter(|port| *port != 0)?;
    let scheme = if section.text("http_tls") == "1" { "https" } else { "http" };
    let host = &address.host;
    let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c));
    is_plain.then(|| format!("{scheme}://{authority}/"))
}

fn totals(overview: &DeploymentOverview) -> MetricTotals {
    let all = || overview.servers().map(|node| &node.metrics);
    let masters =
        || overview.servers().filter(|node| node.role == NodeRole::Master).map(|node| &node.metrics);
    let replicas = overview.servers().filter(|node| node.role == NodeRole::Replica);
    let rate = |of: fn(&NodeMetrics) -> Option<f64>| all().filter_map(of).fold(0.0, |sum, rate| sum + rate);
    let has_data =
        |shard: &&ShardOverview| overview.kind != DeploymentKind::Cluster || !shard.slots.is_empty();
    let lacks_keys =
        |shard: &ShardOverview| shard.nodes.first().is_some_and(|master| master.metrics.keys.is_none());
    MetricTotals {
        is_partial: overview.shards.iter().filter(has_data).any(lacks_keys),
        keys: masters().filter_map(|metrics| metrics.keys).fold(0, u64::saturating_add),
        memory_bytes: masters().filter_map(|metrics| metrics.memory_bytes).fold(0, u64::saturating_add),
        clients: all().filter_map(|metrics| metrics.clients).fold(0, u64::saturating_add),
        ops_per_s: rate(|metrics| metrics.ops_per_s),
        replica_ops_per_s: replicas.filter_map(|node| node.metrics.ops_per_s).reduce(|sum, rate| sum + rate),
        hit_rate: hit_rate(rate(|metrics| metrics.hits_per_s), rate(|metrics| metrics.misses_per_s)),
        net_in_bytes_per_s: rate(|metrics| metrics.net_in_bytes_per_s),
        net_out_bytes_per_s: rate(|metrics| metrics.net_out_bytes_per_s),
        errors_per_s: rate(|metrics| metrics.errors_per_s),
        evictions_per_s: rate(|metrics| metrics.evictions_per_s),
        memory_share: masters().filter_map(NodeMetrics::memory_share).reduce(f64::max),
        cpu: all().filter_map(|metrics| metrics.cpu).reduce(f64::max),
        lag_bytes: all().filter_map(|metrics| metrics.lag_bytes).max(),
        p99_us: all().filter_map(|metrics| metrics.p99_us).max(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_link_to_a_dashboard_leads_to_its_node() {
        let url = |host, section| dashboard_url(&Address::new(host, 1), &InfoReply::parse(section));
        assert_eq!(url("node-1", "http_port:80\nhttp_tls:0").as_deref(), Some("http://node-1:80/"));
        assert_eq!(url("::1", "http_port:80\nhttp_tls:1").as_deref(), Some("https://[::1]:80/"));
        assert_eq!([url("a", "http_port:0"), url("a", ""), url("a@b/c", "http_port:80")], [None, None, None]);
    }

    #[test]
    fn replicated_writes_do_not_count_toward_the_masters() {
        let node = |role, ops| NodeOverview {
            role,
            metrics: NodeMetrics { ops_per_s: Some(ops), ..NodeMetrics::default() },
            ..NodeOverview::default()
        };
        let shard = ShardOverview {
            nodes: vec![node(NodeRole::Master, 30.0), node(NodeRole::Replica, 10.0)],
            ..ShardOverview::default()
        };
        let totals = totals(&DeploymentOverview { shards: vec![shard], ..DeploymentOverview::default() });
        assert_eq!(
            (totals.ops_per_s, totals.master_ops_per_s(), totals.replica_ops_per_s),
            (40.0, 30.0, Some(10.0))
        );
    }
}
