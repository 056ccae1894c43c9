//! The settings of the cluster bus.
//!
//! Several timings concern *leases*. A lease is a time-limited promise from a *voter* (a master with slots) to another
//! master not to vote for that master's replicas.

use super::SeedHost;
use crate::for_clients::ClientFacingInfo;
use crate::id::NodeIp;

/// The settings of the cluster bus. All can be changed at runtime with
/// [`BusStateMachine::reconfigure`](super::BusStateMachine::reconfigure).
#[derive(Clone, Debug, PartialEq)]
pub struct BusConfig {
    /// `cluster-node-timeout`: a node that does not reply within this time is marked as PFAIL.
    pub node_timeout_ms: i64,
    /// `cluster-ping-interval`, which Redis does not document. 0 means half the node timeout.
    pub ping_interval_ms: i64,
    /// `cluster-replica-validity-factor`. 0 means that the age of a replica's data does not matter.
    pub replica_validity_factor: i64,
    /// `repl-ping-replica-period`. Added to the maximum data age at which a replica may still fail over.
    pub repl_ping_period_ms: i64,
    /// `cluster-migration-barrier`: a replica migrates only if its master is left with at least this many replicas.
    pub migration_barrier: usize,
    /// `cluster-allow-replica-migration`.
    pub allow_replica_migration: bool,
    /// `cluster-require-full-coverage`.
    pub require_full_coverage: bool,
    /// `cluster-replica-no-failover`.
    pub replica_no_failover: bool,
    /// `cluster-replica-no-failover if-empty`.
    pub no_failover_if_empty: bool,
    /// `cluster-replica-priority`.
    pub replica_priority: u32,
    /// `replication-mode sync`.
    pub is_synchronous: bool,
    /// `min-sync-replicas`.
    pub min_sync_replicas: usize,
    /// `cluster-announce-ip`. With `None`, other nodes use the address of the connection.
    pub announce_ip: Option<NodeIp>,
    /// The announced client port for plain TCP (`cluster-announce-port` or `port`), or 0 if there is none.
    pub tcp_port: u16,
    /// The announced client port for TLS (`cluster-announce-tls-port` or `tls-port`), or 0 if there is none.
    pub tls_port: u16,
    /// The announced bus port (`cluster-announce-bus-port`, `cluster-port`, or the client port + 10000).
    pub bus_port: u16,
    /// `tls-cluster`: the bus uses TLS, so messages and nodes.conf contain the TLS client port first.
    pub tls_cluster: bool,
    /// `tls-replication`: replicas connect to the TLS port of their master.
    pub tls_replication: bool,
    /// `cluster-announce-hostname`, empty if none.
    pub hostname: String,
    /// `cluster-announce-human-nodename`, empty if none.
    pub human_nodename: String,
    pub for_clients: ClientFacingInfo,
    /// `cluster-blacklist-ttl`: how long after CLUSTER FORGET gossip is prevented from re-adding the node.
    pub blacklist_ttl_ms: i64,
    /// `cluster-manual-failover-timeout`. The master pauses writes for at most twice as long.
    pub manual_failover_timeout_ms: i64,
    /// If set, a replica shows its master's migrating and importing slots as its own, and redirects reads like its
    /// master, as in Valkey.
    pub shows_open_slots_of_master: bool,
    /// `cluster-seeds`.
    pub seeds: Vec<SeedHost>,
    /// Disables all Balas extensions to the bus protocol: leases, short messages and additional fields. The simulator
    /// uses this to model mixed clusters.
    pub speaks_like_redis: bool,
}

/// The minimum node timeout for leases. With a shorter one, which only tests use, leases would expire between ticks.
const MIN_TIMEOUT_FOR_LEASES_MS: i64 = 500;
/// The safety margin for leases. A voter's promise lasts at most the node timeout plus the renewal interval plus this
/// margin.
const LEASE_MARGIN_MS: i64 = 350;

impl Default for BusConfig {
    fn default() -> BusConfig {
        BusConfig {
            node_timeout_ms: 15_000,
            ping_interval_ms: 0,
            replica_validity_factor: 10,
            repl_ping_period_ms: 10_000,
            migration_barrier: 1,
            allow_replica_migration: true,
            require_full_coverage: true,
            replica_no_failover: false,
            no_failover_if_empty: false,
            replica_priority: 0,
            is_synchronous: false,
            min_sync_replicas: 0,
            announce_ip: None,
            tcp_port: 6379,
            tls_port: 0,
            bus_port: 16379,
            tls_cluster: false,
            tls_replication: false,
            hostname: String::new(),
            human_nodename: String::new(),
            for_clients: ClientFacingInfo::default(),
            blacklist_ttl_ms: 60_000,
            manual_failover_timeout_ms: 5000,
            shows_open_slots_of_master: false,
            seeds: Vec::new(),
            speaks_like_redis: false,
        }
    }
}

impl BusConfig {
    /// Returns the default settings for a node timeout.
    pub fn for_node_timeout(node_timeout_ms: i64) -> BusConfig {
        BusConfig { node_timeout_ms, ..BusConfig::default() }
    }

    pub(crate) fn ping_interval_ms(&self) -> i64 {
        if self.ping_interval_ms > 0 { self.ping_interval_ms } else { self.node_timeout_ms / 2 }
    }

    pub(crate) fn grants_leases(&self) -> bool {
        !self.speaks_like_redis && self.node_timeout_ms >= MIN_TIMEOUT_FOR_LEASES_MS
    }

    /// The maximum interval between lease requests. Small clusters renew more often.
    pub(crate) fn lease_interval_ms(&self) -> i64 {
        (self.node_timeout_ms / 10).clamp(100, 1100)
    }

    /// The amount by which `promise_ms` exceeds the node timeout.
    pub(crate) fn promise_margin_ms(&self) -> i64 {
        self.lease_interval_ms() + LEASE_MARGIN_MS
    }

    /// The maximum time for which a voter, after granting a master a lease, promises not to vote for that master's
    /// replicas. Applies to the leases that this node grants and to those that it receives.
    pub(crate) fn promise_ms(&self) -> i64 {
        if !self.grants_leases() {
            return 0;
        }
        self.node_timeout_ms.min(i64::from(u32::MAX)) + self.promise_margin_ms()
    }

    /// The timeout after which a node with an incomplete handshake is removed.
    pub(crate) fn handshake_timeout_ms(&self) -> i64 {
        self.node_timeout_ms.max(1000)
    }

    /// The election timeout.
    pub(crate) fn auth_timeout_ms(&self) -> i64 {
        (self.node_timeout_ms * 2).max(2000)
    }
}
