//! The Clients and Hotkeys sections of INFO.

use super::MetricsContext;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

metrics! {
    pub struct Clients(source: &MetricsContext<'_>) with {
        let MetricsContext { server, settings, .. } = source;
        let count_links = |machine: &cluster_bus::BusStateMachine| 2 * machine.known_nodes().saturating_sub(1) + machine.idle_links();
        let links = server.cluster.as_ref().map_or(0, |cluster| cluster.view(count_links));
        let (input_max, output_max) = server.client_memory.recent_max();
        let waiters = server.data.waiters().summary();
        let pause = server.data.holds().summary();
        let (watchers, watched_keys) = server.data.watches().counts();
    } {
        /// Client connections, excluding replicas.
        connected_clients: i64 = server.stats.connected.load(Relaxed) - server.replication.replicas().len() as i64
            => gauge("redis_connected_clients");
        /// Cluster bus links: two per other node, whether connected or not, plus the idle links between masters.
        cluster_connections: usize = links => gauge("redis_cluster_connections");
        /// The maximum number of connections.
        maxclients: usize = settings.maxclients => gauge("redis_max_clients");
        /// The largest query buffer in the last few seconds.
        client_recent_max_input_buffer: u64 = input_max => gauge("redis_client_recent_max_input_buffer_bytes");
        /// The largest output buffer in the last few seconds.
        client_recent_max_output_buffer: u64 = output_max => gauge("redis_client_recent_max_output_buffer_bytes");
        /// Clients waiting in a blocking command.
        blocked_clients: i64 = server.stats.blocked.load(Relaxed) => gauge("redis_blocked_clients");
        /// Clients with client-side caching.
        tracking_clients: usize = server.data.tracking().summary().clients => gauge("redis_tracking_clients");
        /// Clients with subscriptions.
        pubsub_clients: usize = server.data.pubsub().clients() => gauge("redis_pubsub_clients");
        /// Clients with watched keys.
        watching_clients: usize = watchers => gauge("redis_watching_clients");
        /// Blocked clients with a timeout.
        clients_in_timeout_table: usize = waiters.with_deadline + server.stats.timed_waits.load(Relaxed)
            => gauge("redis_clients_in_timeout_table");
        /// Connections that were used within a second. It is measured once per second.
        active_clients: u64 = server.stats.io_threads().iter().take(server.gate.threads()).map(|t| t.active_clients.get()).sum()
            => gauge("balas_active_clients");
        /// Keys being watched by clients.
        total_watched_keys: usize = watched_keys => gauge("redis_total_watched_keys");
        /// Keys that clients are blocked on.
        total_blocking_keys: usize = waiters.keys => gauge("redis_total_blocking_keys");
        /// Keys whose deletion would unblock a client.
        total_blocking_keys_on_nokey: usize = waiters.keys_on_nokey => gauge("redis_total_blocking_keys_on_nokey");
        paused_reason: &'static str = pause.reason;
        paused_actions: &'static str = pause.actions;
        paused_timeout_milliseconds: i64 = pause.left_ms;
        monitoring_clients: usize = Arc::strong_count(&server.stats.monitoring_clients) - 1;
    }

    pub struct Hotkeys(is_running: bool) {
        tracking_active: bool = is_running => plain().named("hotkeys-tracking-active");
        cmd_cpu_time: u64 = 0 => plain().named("hotkeys-cmd-cpu-time");
    }
}

impl Hotkeys {
    /// Returns the Hotkeys section, or `None` before HOTKEYS START.
    pub fn of(source: &MetricsContext<'_>) -> Option<Hotkeys> {
        source
            .server
            .stats
            .hotkeys
            .recording(source.now_ms)
            .as_ref()
            .map(|recording| Hotkeys::read(recording.is_running()))
    }
}
