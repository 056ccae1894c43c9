//! The directives for replication.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// The [semantics](types.md#replaying-json-writes-from-other-servers) of JSON writes from a Redis or Valkey master, and of those that
        /// another server has appended to the AOF. `auto` follows the server that logged them.
        Param::choice("json-log-rules", <Option<JsonSemantics>>::NAMES, "auto").hidden().only_in_balas() =>
            json_log_rules: Option<JsonSemantics>;
        /// Replication always uses `TCP_NODELAY`.
        Param::bool("repl-disable-tcp-nodelay", false);
        /// Whether a master streams the snapshot for a full sync directly, without writing it to disk first.
        Param::bool("repl-diskless-sync", true) => repl_diskless_sync: bool;
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("replica-lazy-flush", false).alias("slave-lazy-flush").in_valkey("yes").harmless();
        /// Whether a replica serves reads while disconnected from its master.
        Param::bool("replica-serve-stale-data", true).alias("slave-serve-stale-data") =>
            replica_serve_stale_data: bool;
        /// Whether a replica rejects writes from clients.
        Param::bool("replica-read-only", true).alias("slave-read-only") => replica_read_only: bool;
        /// Whether a replica leaves eviction to its master.
        Param::bool("replica-ignore-maxmemory", true).alias("slave-ignore-maxmemory") =>
            replica_ignore_maxmemory: bool;
        /// Whether Sentinels report this replica to clients.
        Param::bool("replica-announced", true) => replica_announced: bool;
        /// A replica always applies its master's writes, even if its own disk fails.
        Param::bool("replica-ignore-disk-write-errors", false);
        /// The address that this replica advertises to its master. If it is empty, the connection's source address is used.
        Param::text("replica-announce-ip", "").alias("slave-announce-ip") => replica_announce_ip: String;
        /// The username for authenticating to the master and other nodes. It has no effect without `masterauth`.
        Param::text("masteruser", "").alias("primaryuser").sensitive() => masteruser: String;
        /// The password for authenticating to the master and other nodes.
        Param::text("masterauth", "").alias("primaryauth").sensitive() => masterauth: String;
        /// Whether a replica loads a full sync directly from the socket instead of from a file. `on-empty-db` does so only if it has
        /// no keys. `swapdb` keeps the old data until the new data is complete. `flushdb` drops the old data when the snapshot begins
        /// to arrive, so a later failure leaves the replica empty.
        Param::choice("repl-diskless-load", DisklessLoad::NAMES, "disabled").not_while_loading().differs() =>
            repl_diskless_load: DisklessLoad;
        /// What a read-only replica does if it cannot apply a write from its master. With `ignore`, it requests a full sync. With the
        /// other values, it exits. A writable replica never exits for this reason, and ignores errors that its own writes may have
        /// caused.
        Param::choice("propagation-error-behavior", OnPropagationError::NAMES, "ignore").differs() =>
            on_propagation_error: OnPropagationError;
        /// Among replicas with the same data, Sentinels promote the one with the lowest value. They never promote one with 0.
        Param::int("replica-priority", 100, 0..=I32_MAX).alias("slave-priority") => replica_priority: i64;
        /// How many seconds a master waits for more replicas before starting a diskless sync.
        Param::int("repl-diskless-sync-delay", 5, 0..=I32_MAX) => repl_diskless_sync_delay_seconds: u64;
        /// The port that this replica advertises to its master. 0 uses the listening port.
        Param::int("replica-announce-port", 0, 0..=65535).alias("slave-announce-port") =>
            replica_announce_port: u16;
        /// Replication uses one connection.
        Param::bool("repl-rdb-channel", true).hidden();
        /// Replication uses one connection.
        Param::bool("dual-channel-replication-enabled", false);
        /// Balas does not support this feature.
        Param::bool("repl-mptcp", false).constant();
        /// Balas does not support this feature.
        Param::custom("repl-compression", "0", custom::repl_compression).in_valkey("no");
        /// Balas handles this automatically, or has no equivalent component.
        Param::int("repl-compression-max-latency", 100, 0..=i64::MAX).harmless();
        /// Balas does not support this feature.
        Param::bool("repl-throttling-enabled", false);
        /// The inactivity timeout for replication links, in seconds. It also applies to atomic slot migrations.
        Param::int("repl-timeout", 60, 1..=I32_MAX) => repl_timeout_seconds: u64;
        /// The interval in seconds at which a master pings its replicas.
        Param::int("repl-ping-replica-period", 10, 1..=I32_MAX).alias("repl-ping-slave-period") =>
            repl_ping_period_seconds: u64;
        /// A master rejects writes while fewer replicas than this are within `min-replicas-max-lag`.
        Param::int("min-replicas-to-write", 0, 0..=I32_MAX)
            .alias("min-slaves-to-write")
            .on_change(&[CountGoodReplicas]) =>
            min_replicas_to_write: usize;
        /// The maximum time in seconds since a replica's last acknowledgment for it to count toward `min-replicas-to-write`. 0
        /// disables that check.
        Param::int("min-replicas-max-lag", 10, 0..=I32_MAX)
            .alias("min-slaves-max-lag")
            .on_change(&[CountGoodReplicas]) =>
            min_replicas_max_lag_seconds: u64;
        /// Starts a diskless sync as soon as this many replicas are waiting. With 0, the full delay always applies.
        Param::int("repl-diskless-sync-max-replicas", 0, 0..=I32_MAX) => repl_diskless_sync_max_replicas: usize;
        /// How far a replica may lag [during a full sync](../tasks/memory.md#during-a-full-sync), in addition to its
        /// `client-output-buffer-limit`. 0 means twice the hard limit. Unlike in Redis, the master keeps these writes, so its value applies.
        Param::bytes("replica-full-sync-buffer-limit", 0).differs() => full_sync_buffer_bytes: u64;
        /// How much recent replication data a master keeps, so that a replica can reconnect without a full sync.
        Param::memory("repl-backlog-size", 1048576, 1..=i64::MAX)
            .in_valkey("10mb")
            .clamped(16384..=i64::MAX)
            .on_change(&[ResizeBacklog]) =>
            repl_backlog_bytes: u64;
        /// With [`auto`](../concepts/durability.md#failover-protection), a master acknowledges a write once its nearby replicas have it. With
        /// `async`, it never waits, as in Redis. [`sync`](../tasks/sync-replication.md) also holds reads, and elects only in-sync replicas.
        Param::choice("replication-mode", ReplicationMode::NAMES, "auto").on_change(&[ReviewCommits]).only_in_balas() =>
            replication_mode: ReplicationMode;
        /// With `replication-mode sync`, a master rejects writes while it has fewer
        /// [in-sync replicas](../tasks/sync-replication.md#in-sync-replicas) than this.
        Param::int("min-sync-replicas", 0, 0..=I32_MAX).on_change(&[ReviewCommits]).only_in_balas() =>
            min_sync_replicas: usize;
        /// Writers wait while the replicas that must acknowledge their writes are this far behind.
        Param::memory("uncommitted-buffer-limit", 16 << 20, 1..=i64::MAX).only_in_balas() =>
            uncommitted_limit_bytes: u64;
        /// How many seconds a master keeps its backlog after the last replica disconnects. 0 keeps it indefinitely.
        Param::int("repl-backlog-ttl", 3600, 0..=i64::MAX) => repl_backlog_ttl_seconds: u64;
        /// The host and port of the master to replicate. At runtime, use the REPLICAOF command.
        Param::custom("replicaof", "", custom::replicaof)
            .immutable()
            .multi()
            .alias("slaveof")
            .layout(RewriteFormat::Master) =>
            replicaof: Option<(String, u16)>;
        /// The name of this server's [group](../tasks/group.md), by which clients ask for the master.
        Param::text("group-name", "").immutable().hidden().only_in_balas() => group_name: String;
        /// The three or five members of the group, each as `HOST:PORT`.
        Param::custom("group-members", "", custom::words).immutable().multi().hidden().only_in_balas() =>
            group_members: String;
        /// How many milliseconds a master may be unreachable before the group replaces it. A crash is noticed sooner.
        Param::int("group-timeout", 5000, 500..=I32_MAX).immutable().hidden().only_in_balas() => group_timeout_ms: i64;
        /// The member that only votes, and stores no data.
        Param::text("group-witness", "").immutable().hidden().only_in_balas() => group_witness: String;
    } };
}
pub(super) use rows;
