//! The Cluster and Bus sections of INFO, and the CLUSTER INFO metrics.

use super::values::{HealthStatus, NamedCounters};
use super::{MetricsContext, RequesterKind};
use cluster::Cluster as NodeCluster;
use cluster_bus::{ClusterSummary, LinkView};

metrics! {
    pub struct Cluster(source: &MetricsContext<'_>) with {
        let cluster = source.server.cluster.as_ref().filter(|_| source.reader == RequesterKind::Http);
    } {
        /// Whether the node is in cluster mode.
        cluster_enabled: bool = source.settings.cluster_enabled => gauge("redis_cluster_enabled");
        #[serde(flatten)]
        state: Option<State> = cluster.map(|cluster| State::read(cluster, cluster.view(|machine| machine.summary())))
            => plain().not_in_info();
    }

    /// The cluster as this node sees it.
    pub struct State(cluster: &NodeCluster, summary: ClusterSummary) with {
        let routing = cluster.routing();
    } {
        /// 1 if the node accepts commands for keys, 0 if the cluster is down.
        cluster_state: HealthStatus = HealthStatus::new(summary.is_ok, "ok", "fail") => gauge("redis_cluster_state");
        /// Slots that have a master.
        cluster_slots_assigned: u64 = summary.slots_assigned => gauge("redis_cluster_slots_assigned");
        /// Slots whose master is reachable.
        cluster_slots_ok: u64 = summary.slots_ok() => gauge("redis_cluster_slots_ok");
        /// Slots whose master is unreachable from this node.
        cluster_slots_pfail: u64 = summary.slots_pfail => gauge("redis_cluster_slots_pfail");
        /// Slots whose master has failed.
        cluster_slots_fail: u64 = summary.slots_fail => gauge("redis_cluster_slots_fail");
        /// Known nodes, including this one.
        cluster_known_nodes: u64 = summary.known_nodes => gauge("redis_cluster_known_nodes");
        /// Masters with slots.
        cluster_size: u64 = summary.size => gauge("redis_cluster_size");
        /// The highest epoch in the cluster.
        cluster_current_epoch: u64 = summary.current_epoch.0 => gauge("redis_cluster_current_epoch");
        /// The configuration epoch of this node, or of its master.
        cluster_my_epoch: u64 = summary.my_epoch.0 => gauge("redis_cluster_my_epoch");
        /// Messages sent on the cluster bus.
        cluster_stats_messages_sent: u64 = summary.sent.iter().map(|(_, count)| count).sum()
            => gauge("redis_cluster_messages_sent_total");
        /// Messages received on the cluster bus.
        cluster_stats_messages_received: u64 = summary.received.iter().map(|(_, count)| count).sum()
            => gauge("redis_cluster_messages_received_total");
        /// Messages of one type on the cluster bus. The name ends with the type and direction, as in ping_sent.
        cluster_stats_messages: NamedCounters = messages_by_type(&summary) => gauge("redis_cluster_stats_messages_");
        /// Links that were closed because of cluster-link-sendbuf-limit.
        total_cluster_links_buffer_limit_exceeded: u64 = summary.links_buffer_limit_exceeded
            => counter("balas_bus_links_over_limit_total");
        /// Slots owned by this node. Always 0 on a replica.
        slots_owned: u64 = summary.slots_owned => gauge("balas_cluster_slots_owned");
        /// Slots that this node is migrating to others.
        slots_migrating: usize = routing.migrating.len() => gauge("balas_cluster_slots_migrating");
        /// Slots that this node is importing.
        slots_importing: usize = routing.importing.len() => gauge("balas_cluster_slots_importing");
        /// Nodes that are marked as failed.
        nodes_failed: usize = routing.nodes.iter().filter(|node| node.failed).count()
            => gauge("balas_cluster_nodes_failed");
    }

    /// The links to other nodes, and how they are protected.
    pub struct Bus(source: &MetricsContext<'_>) with {
        let all = source.server.cluster.as_deref().map(Link::all);
    } {
        /// Open cluster bus links.
        bus_links: usize = all.as_ref().map_or(0, Vec::len) => gauge("balas_bus_links");
        /// Cluster bus links whose peer has not authenticated.
        bus_links_unauthenticated: Option<usize> =
            all.as_ref().map(|links| links.iter().filter(|link| !link.authenticated).count())
            => gauge("balas_bus_links_unauthenticated");
        /// Whether the node refuses cluster bus links without authentication.
        bus_auth_required: Option<bool> = source.server.cluster.as_deref().map(NodeCluster::requires_auth)
            => gauge("balas_bus_auth_required");
        links: Vec<Link> = all.unwrap_or_default();
    }

    pub struct Link(cluster: &NodeCluster, index: usize, view: &LinkView) with {
        let (proof, is_outdated) = cluster.security_of(view.link);
    } {
        #[serde(skip)]
        number: usize = index => plain().names_line("bus_link");
        node: String = view.node.to_string();
        direction: &'static str = if view.link.is_incoming() { "from" } else { "to" };
        authenticated: bool = proof.secret.is_some();
        tls: bool = proof.has_tls;
        outdated: bool = is_outdated;
    }
}

impl Link {
    fn all(cluster: &NodeCluster) -> Vec<Link> {
        let views = cluster.view(|machine| machine.links());
        views.iter().enumerate().map(|(index, view)| Link::read(cluster, index, view)).collect()
    }
}

/// Returns the cluster bus message counts by type and direction, with names such as `auth_req_sent`.
fn messages_by_type(summary: &ClusterSummary) -> NamedCounters {
    let ways = [("sent", &summary.sent), ("received", &summary.received)];
    let counts = ways.into_iter().flat_map(|(way, counts)| {
        counts.iter().map(move |(kind, count)| (format!("{kind}_{way}").replace('-', "_"), *count))
    });
    NamedCounters(counts.collect())
}
