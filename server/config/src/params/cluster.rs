//! The directives for the cluster.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// Whether this node stops serving keys while any slot of the cluster has no working master.
        Param::bool("cluster-require-full-coverage", true) => cluster_require_full_coverage: bool;
        /// Disables automatic failover to this replica. With `if-empty`, this applies only until the replica has received data.
        Param::bool("cluster-replica-no-failover", false).alias("cluster-slave-no-failover").or_one_of(&["if-empty"]) =>
            cluster_replica_no_failover: NoFailoverMode;
        /// Among replicas with the same data, the one with the lowest value requests votes first. A master that shuts down hands
        /// over to the Balas replica with the lowest value.
        Param::int("cluster-replica-priority", 0, 0..=U32_MAX) => cluster_replica_priority: u32;
        /// Whether the server runs in cluster mode.
        Param::bool("cluster-enabled", false).immutable() => cluster_enabled: bool;
        /// Whether a node serves reads of its own slots while the cluster is down.
        Param::bool("cluster-allow-reads-when-down", false) => cluster_allow_reads_when_down: bool;
        /// Whether a node serves the shard channels of its own slots while the cluster is down.
        Param::bool("cluster-allow-pubsubshard-when-down", true) => cluster_allow_pubsubshard_when_down: bool;
        /// Whether a node may automatically become a replica of a master that has none, or of the master that took over its shard's
        /// last slot.
        Param::bool("cluster-allow-replica-migration", true) => cluster_allow_replica_migration: bool;
        /// The IP address that this node advertises, for example behind NAT. If it is empty, the address is detected automatically.
        Param::text("cluster-announce-ip", "") => cluster_announce_ip: String;
        /// Hosts through which this node finds the others at [new addresses](../tasks/cluster.md#nat-hostnames-and-changing-ip-addresses). Each is
        /// `HOST`, `HOST:PORT` or `HOST:PORT@BUS-PORT`.
        Param::custom("cluster-seeds", "", custom::seeds).multi().hidden().only_in_balas() =>
            cluster_seeds: String;
        /// The file in which a node keeps its ID and its view of the cluster.
        Param::text("cluster-config-file", "nodes.conf").immutable() => cluster_config_file: String;
        /// The hostname that this node advertises to clients. See `cluster-preferred-endpoint-type`.
        Param::custom("cluster-announce-hostname", "", custom::hostname) => cluster_announce_hostname: String;
        /// A name shown next to this node's ID in logs. In `POD/MACHINE`, the last part names the machine.
        Param::custom("cluster-announce-human-nodename", "", custom::nodename) =>
            cluster_announce_human_nodename: String;
        /// How redirects and CLUSTER SLOTS identify a node. With `unknown-endpoint`, they include only its port.
        Param::choice("cluster-preferred-endpoint-type", Endpoint::NAMES, "ip") =>
            cluster_preferred_endpoint: Endpoint;
        /// A replica does not replace its master if their link was down for longer than about this many node timeouts. 0 means no
        /// limit. The limit does not apply if the master has lost its data or is permanently gone.
        Param::int("cluster-replica-validity-factor", 10, 0..=I32_MAX).alias("cluster-slave-validity-factor").differs() =>
            cluster_replica_validity_factor: u64;
        /// The number of working replicas that a master must keep when one moves to a master without replicas.
        Param::int("cluster-migration-barrier", 1, 0..=I32_MAX) => cluster_migration_barrier: usize;
        /// The cluster bus port. 0 uses the client port plus 10000.
        Param::int("cluster-port", 0, 0..=65535).immutable() => cluster_port: u16;
        /// The cluster bus port that this node advertises. 0 uses the listening port.
        Param::int("cluster-announce-bus-port", 0, 0..=65535) => cluster_announce_bus_port: u16;
        /// The port that this node advertises to clients and replicas. 0 uses the listening port.
        Param::int("cluster-announce-port", 0, 0..=65535) => cluster_announce_port: u16;
        /// The address advertised to IPv4 clients, if it differs from the one that other nodes use.
        Param::custom("cluster-announce-client-ipv4", "", custom::ipv4) => cluster_announce_client_ipv4: String;
        /// The address advertised to IPv6 clients, if it differs from the one that other nodes use.
        Param::custom("cluster-announce-client-ipv6", "", custom::ipv6) => cluster_announce_client_ipv6: String;
        /// The port advertised to clients. 0 uses the port advertised to other nodes.
        Param::int("cluster-announce-client-port", 0, 0..=65535) => cluster_announce_client_port: u16;
        /// Like `cluster-announce-client-port`, for TLS.
        Param::int("cluster-announce-client-tls-port", 0, 0..=65535) => cluster_announce_client_tls_port: u16;
        /// This node's availability zone, which clients can use to choose a nearby replica.
        Param::text("availability-zone", "") => availability_zone: String;
        /// The number of databases in a cluster.
        Param::int("cluster-databases", 1, 1..=I32_MAX).constant() => cluster_databases: usize;
        /// How many seconds gossip is prevented from adding a node back after CLUSTER FORGET.
        Param::int("cluster-blacklist-ttl", 60, 0..=i64::MAX) => cluster_blacklist_ttl_seconds: i64;
        /// The CLUSTER FAILOVER timeout in milliseconds. It also limits the handover of an atomic slot migration.
        Param::int("cluster-manual-failover-timeout", 5000, 1..=I32_MAX) => cluster_manual_failover_timeout_ms: i64;
        /// A node that cannot save `cluster-config-file` keeps running, and tries again.
        Param::choice("cluster-config-save-behavior", &["sync", "best-effort"], "sync");
        /// What CLUSTER SLOT-STATS shows besides the number of keys: `no`, `yes` for everything, or any of `cpu`, `net` and `mem`.
        /// With `server-identity valkey`, `mem` is not shown.
        Param::custom("cluster-slot-stats-enabled", "no", SlotMetrics::parse).multi() => slot_metrics: SlotMetrics;
        /// Suspends expiry and eviction on a master while a tool copies keys from another server. At `maxmemory`, writes that need
        /// memory fail.
        Param::bool("import-mode", false) => import_mode: bool;
        /// The shared secret that nodes use to authenticate each other, instead of the password, on [the cluster bus](../tasks/security.md#secure-the-cluster-bus).
        Param::text("cluster-secret", "").hidden().sensitive().only_in_balas() => cluster_secret: String;
        /// A second secret that is accepted while you change `cluster-secret`.
        Param::text("cluster-old-secret", "").hidden().sensitive().only_in_balas() => cluster_old_secret: String;
        /// Balas does not support this feature.
        Param::int("cluster-compatibility-sample-ratio", 0, 0..=100);
        /// Slots are handed over when the target has caught up.
        Param::memory("cluster-slot-migration-handoff-max-lag-bytes", 1048576, 0..=i64::MAX);
        /// `cluster-manual-failover-timeout` limits the pause while slots are handed over.
        Param::int("cluster-slot-migration-write-pause-timeout", 10000, 0..=i64::MAX);
        /// `cluster-slot-migration-log-max-len` limits the migration history.
        Param::int("cluster-slot-migration-max-archived-tasks", 32, 0..=I32_MAX).hidden();
        /// Slots are handed over when the target has caught up.
        Param::int("cluster-slot-migration-sync-buffer-drain-timeout", 60000, 0..=i64::MAX).hidden();
        /// This tunes internals that Balas does not have.
        Param::int("cluster-message-gossip-perc", 10, 1..=100).hidden();
        /// The number of atomic slot migrations kept in a node's history. Running migrations count toward the limit but are never
        /// removed.
        Param::int("cluster-slot-migration-log-max-len", 1000, 0..=i64::MAX) => slot_migration_log_max_len: usize;
        /// Slots are handed over when the target has caught up.
        Param::custom("slot-migration-max-failover-repl-bytes", "0", custom::memory_or_unlimited);
        /// Whether a cluster node requires `tls-cluster yes`. The default in Redis 8.12 is `yes`.
        Param::bool("cluster-bus-port-protected-mode", false).differs() => cluster_bus_needs_tls: bool;
        /// Whether other nodes must authenticate on the bus. `auto` means `required` if there is a `cluster-secret`, and
        /// otherwise `optional`.
        Param::choice("cluster-auth", ClusterAuth::NAMES, "auto").hidden().only_in_balas() =>
            cluster_auth: ClusterAuth;
        /// Like `cluster-announce-port`, for TLS.
        Param::int("cluster-announce-tls-port", 0, 0..=65535) => cluster_announce_tls_port: u16;
        /// How many milliseconds a node can be unresponsive before other nodes suspect that it has failed.
        Param::int("cluster-node-timeout", 15000, 0..=i64::MAX) => cluster_node_timeout_ms: u64;
        /// The interval between pings to each node, in milliseconds. 0 uses half of `cluster-node-timeout`.
        Param::int("cluster-ping-interval", 0, 0..=i64::MAX).hidden() => cluster_ping_interval_ms: u64;
        /// A cluster bus link is closed if its send buffer exceeds this size. With 0, the buffer is limited by free memory and by
        /// `maxmemory`, if set. For this purpose, a `maxmemory` below 256 MB is treated as 256 MB.
        Param::bytes("cluster-link-sendbuf-limit", 0).differs() => cluster_link_sendbuf_limit_bytes: usize;
    } };
}
pub(super) use rows;
