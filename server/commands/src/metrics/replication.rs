//! The Replication section of INFO, and this node's failover metrics.

use super::values::{Decimal, HealthStatus};
use super::{MetricsContext, RequesterKind};
use node::{InSyncReport, Server};
use os::clock;
use recovery::RestartWaitReason;
use replication::{ConnectedReplica, LinkState, ProtectionGap, ProtectionLevel, SentinelWatchHandle};
use std::sync::atomic::Ordering::Relaxed;

metrics! {
    pub struct Replication(source: &MetricsContext<'_>) with {
        let MetricsContext { server, settings, .. } = source;
        let replication = &server.replication;
        let log = server.data.log();
        let history = server.data.history().ids();
        let address = replication.master();
        let connected = Vec::from_iter(replication.replicas().into_iter().filter(|replica| !replica.snapshot_only));
        let needs_replicas = settings.required_replicas() > 0;
        let commits = server.data.commits();
        let in_sync = InSyncReport::read(server, settings);
        let gap = in_sync.gap.as_ref();
        let protection = address.is_none().then(|| gap.map_or(ProtectionLevel::Full, ProtectionGap::level));
        let was_restored = server.cluster.as_ref().filter(|_| address.is_none()).map(|cluster| cluster.routing().was_restored);
        let is_shown = |watched: &SentinelWatchHandle<'_>| source.reader == RequesterKind::Sentinel || watched.is_watched();
        let watch_state = |watched: SentinelWatchHandle<'_>| match source.reader == RequesterKind::Sentinel {
            true => watched.state(&server.acl).for_sentinel(None).to_string(),
            false => watched.state(&server.acl).text_for_clients(),
        };
    } {
        role: &'static str = if address.is_some() { "slave" } else { "master" };
        #[serde(flatten)]
        as_replica: Option<ReplicaStatus> = address.map(|address| ReplicaStatus::read(source, address));
        /// Replicas that are connected to this node.
        connected_slaves: usize = connected.len() => gauge("redis_connected_slaves");
        /// Replicas that count toward min-replicas-to-write.
        min_slaves_good_slaves: Option<usize> = needs_replicas.then(|| replication.good_replicas())
            => gauge("balas_good_replicas");
        slaves: Vec<Replica> = connected.iter().enumerate().map(|(index, replica)| Replica::read(index, replica)).collect()
            => unbounded();
        master_failover_state: &'static str = replication.failover().state_name();
        master_replid: String = history.replid;
        master_replid2: String = history.replid2;
        /// The replication offset of this node.
        master_repl_offset: u64 = log.end() => gauge("redis_master_repl_offset");
        /// The offset up to which the previous replication ID is valid, or -1.
        second_repl_offset: i64 = history.second_offset => gauge("redis_second_repl_offset");
        /// Whether the replication backlog is active.
        repl_backlog_active: bool = log.is_active() && log.has_backlog() => gauge("redis_repl_backlog_is_active");
        /// The configured size of the backlog.
        repl_backlog_size: u64 = settings.repl_backlog_bytes => gauge("redis_replication_backlog_bytes");
        /// The offset of the first byte in the backlog.
        repl_backlog_first_byte_offset: u64 = if repl_backlog_active { log.first() + 1 } else { 0 }
            => gauge("redis_repl_backlog_first_byte_offset");
        /// The amount of data in the backlog.
        repl_backlog_histlen: u64 = if repl_backlog_active { log.held_bytes() } else { 0 }
            => gauge("redis_repl_backlog_history_bytes");
        sentinel_watch: Option<String> = replication.watched().filter(is_shown).map(watch_state)
            => plain().named(::sentinel::MonitoredServerStatus::FIELD);
        group_lineage: Option<String> =
            replication.watched().filter(|_| source.reader == RequesterKind::Sentinel).and_then(|watched| watched.lineage_to_join());
        sentinel_quorum_missing: Option<String> = replication.watched().and_then(|watched| watched.missing_quorum());
        waiting_replicas: Option<String> = replication.watched().filter(is_shown).and_then(|watched| watched.waiting_replicas());
        types_missing_on_replicas: Option<String> = Some(replication.refused_types().join(" ")).filter(|names| !names.is_empty());
        may_lack_data: Option<bool> = was_restored
            .map(|was_restored| was_restored && !replication.has_written() && replication.recovery().may_lack_data());
        restart_wait: Option<&'static str> = match &server.cluster {
            Some(cluster) => cluster.routing().restart_wait,
            None => replication.watched().and_then(|watched| watched.restart_wait()),
        }.map(RestartWaitReason::name);
        replication_mode: &'static str = settings.replication_mode.name();
        failover_protection: Option<&'static str> = protection.map(<&str>::from);
        /// The failures of this master that lose no acknowledged write: 2 for any single one, 1 for a crash only, 0 for none.
        #[serde(skip)]
        protection_level: Option<u8> = protection.map(|level| level as u8) => gauge("balas_failover_protection").not_in_info();
        protection_cause: Option<&'static str> = gap.map(|gap| gap.cause.into_str());
        protection_warning: Option<String> = gap.map(|gap| gap.text.replace(char::is_control, " "));
        in_sync_status: &'static str = in_sync.status;
        /// Whether this node's shard replicates synchronously.
        #[serde(skip)]
        is_synchronous: bool = in_sync_status != "off" => gauge("balas_replication_synchronous").not_in_info();
        /// Whether this replica may be elected in its synchronous shard.
        #[serde(skip)]
        is_member: bool = in_sync_status == "member" => gauge("balas_in_sync_member").not_in_info();
        /// Replicas in the shard's in-sync set.
        in_sync_replicas: usize = in_sync.replicas.len() => gauge("balas_in_sync_replicas");
        in_sync_set: String = in_sync.replicas.join(",").replace(char::is_control, " ");
        in_sync_warning: Option<String> = in_sync.warning;
        /// Whether synchronous replication cannot provide its guarantee, or the shard is waiting for a node.
        #[serde(skip)]
        has_warning: bool = in_sync_warning.is_some() => gauge("balas_in_sync_warning").not_in_info();
        /// Bytes not yet acknowledged by the replicas that this master waits for.
        uncommitted_bytes: u64 = commits.pending_bytes(log) => gauge("balas_uncommitted_bytes");
        /// Clients whose replies or messages are waiting for replicas.
        uncommitted_clients: i64 = commits.waiting_clients() => gauge("balas_uncommitted_clients");
        /// Connections that were closed because the outcome of a write was unknown.
        uncommitted_errors: u64 = commits.errors() => counter("balas_uncommitted_errors_total");
    }

    /// The metrics that only a replica has.
    pub struct ReplicaStatus(source: &MetricsContext<'_>, address: (String, u16)) with {
        let MetricsContext { server, settings, .. } = source;
        let replication = &server.replication;
        let failure = server.replication.failure();
        let down_since_ms = replication.link_down_since_ms();
    } {
        #[serde(flatten)]
        link: Link = Link::read(source, address);
        #[serde(flatten)]
        transfer: Option<Transfer> = link.master_sync_in_progress.then(|| Transfer::read(server));
        /// The time since the master link went down, or -1 if it has never been up.
        master_link_down_since_seconds: Option<i64> =
            (!link.master_link_status.is_good).then(|| if down_since_ms > 0 { seconds_since(down_since_ms) } else { -1 })
            => gauge("balas_master_link_down_seconds");
        /// Whether the replica is refusing to sync from a master that has restarted without its data.
        #[serde(skip)]
        refuses_master: bool = replication.master_lost_data() => gauge("balas_master_lost_data").not_in_info();
        master_lost_data: Option<bool> = refuses_master.then_some(true);
        master_link_down_reason: Option<String> = failure.map(|reason| reason.replace(char::is_control, " "));
        /// Whether the replica cannot apply the replication stream.
        #[serde(skip)]
        has_failed: bool = master_link_down_reason.is_some() => gauge("balas_replica_cannot_apply").not_in_info();
        /// The replica's priority in a Sentinel failover. A replica with priority 0 is never promoted.
        slave_priority: i64 = if has_failed { 0 } else { settings.replica_priority } => gauge("redis_slave_priority");
        slave_read_only: bool = settings.replica_read_only;
        replica_announced: bool = settings.replica_announced;
    }

    /// The link to the master.
    pub struct Link(source: &MetricsContext<'_>, address: (String, u16)) with {
        let replication = &source.server.replication;
        let offset = source.server.data.log().end();
        // Sentinels promote the replica with the highest offset, so they must see the writes that a promotion would apply.
        let ranked_offset = (source.reader == super::RequesterKind::Sentinel).then(|| replication.reported_offset());
        let is_up = !replication.is_link_down();
    } {
        master_host: String = address.0 => private_label("master_host", AnonymousView::NoLabel);
        master_port: u16 = address.1 => private_label("master_port", AnonymousView::NoLabel);
        /// Whether the link to the master is up.
        master_link_status: HealthStatus = HealthStatus::new(is_up, "up", "down") => gauge("redis_master_link_up");
        /// The time since data was last received from the master, or -1 if the link is down.
        master_last_io_seconds_ago: i64 = if is_up { seconds_since(replication.master_io_ms()) } else { -1 }
            => gauge("redis_master_last_io_seconds_ago");
        /// Whether the replica is receiving a snapshot.
        master_sync_in_progress: bool = replication.link_state() == LinkState::Sync
            => gauge("redis_master_sync_in_progress");
        slave_read_repl_offset: u64 = offset + replication.unapplied_bytes();
        /// The offset up to which the replica has applied its master's writes.
        slave_repl_offset: u64 = ranked_offset.unwrap_or(offset) => gauge("redis_slave_repl_offset");
        #[serde(skip)]
        read_only: bool = source.settings.replica_read_only => label("read_only").not_in_info();
        /// Always 1 on a replica.
        #[serde(skip)]
        info: u8 = 1 => gauge("redis_slave_info").not_in_info();
    }

    /// How much of the master's snapshot has arrived.
    pub struct Transfer(server: &Server) with {
        let transfer = &server.stats.transfer;
        let total = transfer.total_bytes.load(Relaxed);
        let read = transfer.read_bytes.load(Relaxed);
        // Clamp to the snapshot size: the byte count can include the start of the replication stream that follows it.
        let read = if total > 0 { read.min(total) } else { read };
    } {
        /// The size of the snapshot that the replica is receiving, or 0 if the master has not announced it.
        master_sync_total_bytes: u64 = total => gauge("balas_sync_size_bytes");
        /// Snapshot bytes that the replica has received so far.
        master_sync_read_bytes: u64 = read => gauge("balas_sync_received_bytes");
        /// As in Redis, this is negative if the size is unknown.
        master_sync_left_bytes: i128 = i128::from(total) - i128::from(read);
        master_sync_perc: Decimal<2> = Decimal(if total > 0 { read as f64 * 100.0 / total as f64 } else { 0.0 });
        master_sync_last_io_seconds_ago: i64 = seconds_since(transfer.last_read_ms.load(Relaxed));
    }

    /// A replica of this node.
    pub struct Replica(index: usize, replica: &ConnectedReplica) {
        #[serde(skip)]
        number: usize = index => plain().names_line("slave");
        ip: String = replica.ip.replace([',', '='], "_") => private_label("slave_ip", AnonymousView::NoSeries);
        port: u16 = replica.port => private_label("slave_port", AnonymousView::NoSeries);
        state: &'static str = replica.state.into_str() => label("slave_state");
        /// The offset that a replica has acknowledged.
        offset: u64 = replica.acked_offset => gauge("redis_connected_slave_offset_bytes");
        /// The time since a replica's last acknowledgment.
        lag: i64 = if replica.is_online() { seconds_since(replica.acked_ms) } else { 0 }
            => gauge("redis_connected_slave_lag_seconds");
    }

    /// The failovers in which this node has replaced its master.
    pub struct Failovers(source: &MetricsContext<'_>) with {
        let all = match &source.server.cluster {
            Some(cluster) => cluster.view(|machine| machine.failovers()),
            None => source.server.replication.failovers(),
        };
    } {
        /// Failovers in which this node has replaced its master.
        count: u64 = all.count => counter("balas_failovers_total");
        /// The total duration of failovers in which this node replaced its master.
        total_ms: i64 = all.total_ms => counter("balas_failover_duration_seconds_total").divided_by(1e3);
        /// The duration of the last failover, from the master's failure or the failover command until promotion.
        last_ms: Option<i64> = all.last.map(|last| last.took_ms)
            => gauge("balas_last_failover_duration_seconds").divided_by(1e3);
        /// The Unix time at which the last failover ended.
        last_time_ms: Option<i64> = all.last.map(|last| last.ended_unix_ms)
            => gauge("balas_last_failover_timestamp_seconds").divided_by(1e3);
    }
}

fn seconds_since(steady_ms: i64) -> i64 {
    (clock::steady_ms() - steady_ms) / 1000
}
