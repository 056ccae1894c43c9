//! Derives node states, metrics and problems from the deployment's layout and each node's latest replies.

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
use client::topology::TopologyView;
use client::{Address, InfoReply, MasterLinkStatus, printable};
use common::table;

/// Builds the overview, except for its timestamp, events and optional details.
pub(crate) fn overview(
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
    sentinels: Option<SentinelGroup>,
    now_ms: u64,
) -> DeploymentOverview {
    let mut overview = DeploymentOverview {
        kind: layout.kind,
        shards: (1..)
            .zip(&layout.shards)
            .map(|(number, found)| shard(number, found, targets, now_ms))
            .collect(),
        sentinels: layout.sentinels.iter().map(|member| node(member, targets, now_ms)).collect(),
        migrations: migrations::running(layout, targets),
        ..DeploymentOverview::default()
    };
    overview.totals = totals(&overview);
    overview.problems = rules::problems(&overview, layout, targets, sentinels);
    overview
}

fn shard(
    number: usize,
    found: &ShardOverview<DiscoveredNode>,
    targets: &PollTargetsByAddress,
    now_ms: u64,
) -> ShardOverview {
    let master = found.nodes.first().and_then(|master| master.sample(targets));
    let with_lag = |member: &DiscoveredNode| {
        let mut node = node(member, targets, now_ms);
        if let Some((replica, master)) = member.sample(targets).zip(master)
            && member.role == NodeRole::Replica
            && replica.info.text("master_replid") == master.info.text("master_replid")
        {
            node.metrics.lag_bytes = lag_bytes(replica, master);
        }
        node
    };
    let mut nodes: Vec<NodeOverview> = found.nodes.iter().map(with_lag).collect();
    mark_members(&mut nodes);
    ShardOverview { number, name: found.name.clone(), slots: found.slots.clone(), nodes }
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

fn node(member: &DiscoveredNode, targets: &PollTargetsByAddress, now_ms: u64) -> NodeOverview {
    let (target, sample) = (member.target(targets), member.sample(targets));
    let fault = member.fault.clone().map(|fault| (NodeState::Down, fault));
    let trouble = fault.or_else(|| target?.trouble(now_ms));
    let (state, reason) = match (trouble, sample) {
        (Some((NodeState::Down | NodeState::NoAnswer, reason)), _) if member.has_failed => {
            (NodeState::Failed, Some(reason))
        }
        (Some((state, reason)), _) => (state, Some(reason)),
        (None, None) => match member.report {
            Some(report) if report.is_online => (NodeState::Up, Some("as reported by its master".to_owned())),
            Some(_) => (NodeState::Syncing, None),
            None => (NodeState::Connecting, None),
        },
        (None, Some(sample)) if member.has_failed && is_partitioned(sample) => (NodeState::Partitioned, None),
        (None, Some(sample)) => state_of(&sample.info, member.has_failed),
    };
    let reported = NodeMetrics {
        lag_bytes: member.report.and_then(|report| report.lag_bytes),
        ..NodeMetrics::default()
    };
    NodeOverview {
        id: member.id.clone(),
        address: member.address.to_string(),
        target: member.target.clone().filter(|_| member.fault.is_none()),
        role: member.role,
        state,
        reason,
        is_up_for_others: member.is_up_for_others(targets),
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

/// Whether a node that is regarded as failed, but answers, has lost contact with the others rather than just returned.
/// A cluster node then suspects most of them in turn.
fn is_partitioned(sample: &NodeSample) -> bool {
    let suspects_most = |own: &TopologyView| {
        2 * own.members().filter(|node| node.is_suspected()).count() >= own.members().count()
    };
    !sample.info.is_loading() && sample.view.as_ref().is_none_or(|own| suspects_most(&own.view))
}

/// Returns the state of a node that answers.
fn state_of(info: &InfoReply, has_failed: bool) -> (NodeState, Option<String>) {
    let progress =
        |name| Some(format!("{:.0}% done", info.text(name).parse::<f64>().ok()?.clamp(0.0, 100.0)));
    if info.is_loading() {
        (NodeState::Loading, progress("loading_loaded_perc"))
    } else if info.is_syncing() {
        let bytes = info.number("master_sync_read_bytes");
        (NodeState::Syncing, bytes.map(|bytes| format!("{} received", table::bytes(bytes))))
    } else if info.link() == Some(MasterLinkStatus::Down) {
        let lost_data = info.refuses_master().then_some("the master has lost its data");
        let reason = Some(info.text("master_link_down_reason")).filter(|reason| !reason.is_empty());
        (NodeState::NoLink, lost_data.or(reason).map(printable))
    } else if has_failed {
        (NodeState::Failed, Some("it responds but is still marked as failed".to_owned()))
    } else {
        (NodeState::Up, None)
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

    #[test]
    fn loading_and_syncing_are_states() {
        let state = |info| state_of(&InfoReply::parse(info), false);
        assert_eq!(
            state("loading:1\nloading_loaded_perc:41.70"),
            (NodeState::Loading, Some("42% done".into()))
        );
        assert_eq!(state("master_link_status:down\nmaster_sync_in_progress:1").0, NodeState::Syncing);
        assert_eq!(state("master_link_status:down").0, NodeState::NoLink);
        assert_eq!(state("loading:0\nmaster_link_status:up").0, NodeState::Up);
    }
}
