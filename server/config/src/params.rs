//! The table of parameters: all directives of Redis 7.2 to 8.12 and Valkey 8 to 9.2, and those of Balas.
//! Each has one row:
//!
//! ```text
//! Param::int("tcp-keepalive", 300, 0..=I32_MAX)     type, name, default and range
//!     .on_change(&[SetKeepalive]) =>                what CONFIG SET does besides storing the value
//!     tcp_keepalive_seconds: u64;                   its field of `Settings`
//! ```
//!
//! A parameter without a field has no effect here. It is accepted, stored and shown, and the log warns of any value but
//! its default, unless the row says `harmless`. Most others need no
//! [`Reaction`](super::Reaction), because their field is read at each use. The cluster gets its settings
//! after every CONFIG SET.
//!
//! Names, ranges and defaults are those of Redis, except that defragmentation has other defaults. CONFIG REWRITE
//! writes the name, not the alias, so the name is the one that most servers read. CONFIG GET with a pattern shows what
//! Redis or Valkey shows; the parameters that only Balas has are hidden.
//! `docs/reference/configuration.md` must describe each row.

use crate::custom;
use crate::events::Classes;
use crate::field::Choice;
use crate::io_threads::{self, IoThreads};
use crate::no_failover::NoFailover;
use crate::reaction::Reaction::*;
use crate::settings::table;
use crate::slot_metrics::SlotMetrics;
use crate::subnet::{self, Subnet};
use crate::tls::TlsSettings;
use crate::types::*;
use crate::value::{Layout, Param};
use keyspace::evict::Policy;
use keyspace::types::bloom;
use persistence::Dialect;
use std::path::PathBuf;
use transport::{CertificateName, ClientAuth};

const I32_MIN: i64 = i32::MIN as i64;
const I32_MAX: i64 = i32::MAX as i64;
const U32_MAX: i64 = u32::MAX as i64;

const SYSLOG_FACILITIES: &[&str] =
    &["user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"];
const BUFFER_LIMITS: &str = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60";

table! {
    shared {
        tls: TlsSettings,
        limits: keyspace::types::Limits,
        /// The memory that all clients together may use; 0 for no limit.
        client_memory_limit_bytes: u64,
        /// The same for the scripts that EVAL has cached.
        script_memory_limit_bytes: u64,
        /// A command whose request and reply are smaller together belongs in no log of large commands.
        large_command_bytes: usize,
        /// The same, but 0 if each command must be counted for its slot.
        recorded_from_bytes: usize,
    }

    Param::bool("rdbchecksum", true).immutable() => rdb_checksum: bool;
    Param::choice("rdb-dialect", <Option<Dialect>>::NAMES, "auto").hidden() => rdb_dialect: Option<Dialect>;
    Param::choice("rdb-version-check", VersionCheck::NAMES, "strict") => rdb_version_check: VersionCheck;
    Param::bool("daemonize", false).immutable() => daemonize: bool;
    Param::bool("io-threads-do-reads", false).immutable().harmless();
    Param::bool("always-show-logo", false).immutable() => always_show_logo: bool;
    Param::bool("protected-mode", true) => protected_mode: bool;
    Param::bool("rdbcompression", true).or_one_of(&["lzf", "lz4", "zstd"]) => rdb_compression: bool;
    Param::bool("rdb-del-sync-files", false) =>
        /// Whether the RDB file of a full synchronization is deleted.
        rdb_del_sync_files: bool;
    Param::bool("activerehashing", true).harmless();
    Param::bool("stop-writes-on-bgsave-error", true) => stop_writes_on_bgsave_error: bool;
    Param::bool("set-proc-title", true).immutable() => set_proc_title: bool;
    Param::bool("dynamic-hz", true).harmless();
    Param::bool("lazyfree-lazy-eviction", false).in_valkey("yes") => lazyfree_eviction: bool;
    Param::bool("lazyfree-lazy-expire", false).in_valkey("yes") => lazyfree_expire: bool;
    Param::bool("lazyfree-lazy-server-del", false).in_valkey("yes") => lazyfree_server_del: bool;
    Param::bool("lazyfree-lazy-user-del", false).in_valkey("yes") => lazyfree_user_del: bool;
    Param::bool("lazyfree-lazy-user-flush", false).in_valkey("yes").harmless();
    Param::bool("repl-disable-tcp-nodelay", false);
    Param::bool("repl-diskless-sync", true) => repl_diskless_sync: bool;
    Param::bool("aof-rewrite-incremental-fsync", true) => aof_rewrite_incremental_fsync: bool;
    Param::bool("aof-strict-everysec", false).hidden() =>
        /// With `appendfsync everysec`, replies to writes wait while the disk is two seconds behind.
        aof_strict_everysec: bool;
    Param::bool("no-appendfsync-on-rewrite", false) => no_appendfsync_on_rewrite: bool;
    Param::bool("cluster-require-full-coverage", true) => cluster_require_full_coverage: bool;
    Param::bool("rdb-save-incremental-fsync", true) => rdb_save_incremental_fsync: bool;
    Param::bool("aof-load-truncated", true) => aof_load_truncated: bool;
    Param::bool("aof-use-rdb-preamble", true) => aof_use_rdb_preamble: bool;
    Param::bool("aof-timestamp-enabled", false) =>
        /// Whether timestamps are written to the AOF.
        aof_timestamp_enabled: bool;
    Param::bool("cluster-replica-no-failover", false).alias("cluster-slave-no-failover").or_one_of(&["if-empty"]) =>
        cluster_replica_no_failover: NoFailover;
    Param::int("cluster-replica-priority", 0, 0..=U32_MAX) => cluster_replica_priority: u32;
    Param::bool("replica-lazy-flush", false).alias("slave-lazy-flush").in_valkey("yes").harmless();
    Param::bool("replica-serve-stale-data", true).alias("slave-serve-stale-data") =>
        replica_serve_stale_data: bool;
    Param::bool("replica-read-only", true).alias("slave-read-only") => replica_read_only: bool;
    Param::bool("replica-ignore-maxmemory", true).alias("slave-ignore-maxmemory") =>
        replica_ignore_maxmemory: bool;
    Param::bool("jemalloc-bg-thread", true).harmless();
    Param::bool("activedefrag", true) => activedefrag: bool;
    Param::bool("active-defrag-always", false).hidden() => defrag_always: bool;
    Param::bool("syslog-enabled", false).immutable() => syslog_enabled: bool;
    Param::bool("cluster-enabled", false).immutable() => cluster_enabled: bool;
    Param::bool("appendonly", false).not_while_loading().on_change(&[SwitchAof]) => appendonly: bool;
    Param::bool("cluster-allow-reads-when-down", false) => cluster_allow_reads_when_down: bool;
    Param::bool("cluster-allow-pubsubshard-when-down", true) => cluster_allow_pubsubshard_when_down: bool;
    Param::bool("crash-log-enabled", true);
    Param::bool("crash-memcheck-enabled", true).harmless();
    Param::bool("use-exit-on-panic", false).hidden() => use_exit_on_panic: bool;
    Param::bool("disable-thp", true).immutable() => disable_thp: bool;
    Param::bool("cluster-allow-replica-migration", true) => cluster_allow_replica_migration: bool;
    Param::bool("replica-announced", true) => replica_announced: bool;
    Param::bool("latency-tracking", true).on_change(&[TrackLatency]) => latency_tracking: bool;
    Param::bool("aof-disable-auto-gc", false).hidden();
    Param::bool("replica-ignore-disk-write-errors", false);
    Param::text("aclfile", "").immutable() => aclfile: String;
    Param::text("unixsocket", "").immutable() => unixsocket: String;
    Param::text("pidfile", "").immutable() => pidfile: String;
    Param::text("replica-announce-ip", "").alias("slave-announce-ip") => replica_announce_ip: String;
    Param::text("masteruser", "").alias("primaryuser").sensitive() => masteruser: String;
    Param::text("cluster-announce-ip", "") => cluster_announce_ip: String;
    Param::custom("cluster-seeds", "", custom::seeds).multi().hidden() => cluster_seeds: String;
    Param::text("cluster-config-file", "nodes.conf").immutable() => cluster_config_file: String;
    Param::custom("cluster-announce-hostname", "", custom::hostname) => cluster_announce_hostname: String;
    Param::custom("cluster-announce-human-nodename", "", custom::nodename) =>
        cluster_announce_human_nodename: String;
    Param::text("syslog-ident", "redis").in_valkey("valkey").immutable() => syslog_ident: String;
    Param::custom("dbfilename", "dump.rdb", custom::dbfilename).protected() => dbfilename: String;
    Param::custom("appendfilename", "appendonly.aof", custom::appendfilename).immutable() =>
        appendfilename: String;
    Param::custom("appenddirname", "appendonlydir", custom::appenddirname).immutable() =>
        appenddirname: String;
    Param::text("server_cpulist", "").alias("server-cpulist").constant();
    Param::text("bio_cpulist", "").alias("bio-cpulist").constant();
    Param::text("aof_rewrite_cpulist", "").alias("aof-rewrite-cpulist").constant();
    Param::text("bgsave_cpulist", "").alias("bgsave-cpulist").constant();
    Param::text("ignore-warnings", "");
    Param::custom("proc-title-template", "{title} {listen-addr} {server-mode}", custom::proc_title_template)
        .on_change(&[SetTitle]) =>
        proc_title_template: String;
    Param::text("bind-source-addr", "") =>
        /// The local address of connections to other nodes; if empty, the system chooses.
        bind_source_addr: String;
    Param::text("logfile", "").immutable() => logfile: String;
    Param::text("audit-log-file", "").protected().hidden().on_change(&[OpenAuditLog]) =>
        audit_log_file: String;
    Param::text("locale-collate", "");
    Param::text("masterauth", "").alias("primaryauth").sensitive() => masterauth: String;
    Param::text("requirepass", "").sensitive().on_change(&[SetDefaultPassword]) => requirepass: String;
    Param::text("requirepass-extra", "").immutable().hidden().sensitive() =>
        /// A second password with which the user `default` starts.
        requirepass_extra: String;
    Param::choice("supervised", &["upstart", "systemd", "auto", "no"], "no").immutable() =>
        supervised: String;
    Param::choice("syslog-facility", SYSLOG_FACILITIES, "local0").immutable() => syslog_facility: String;
    Param::choice("repl-diskless-load", DisklessLoad::NAMES, "disabled").not_while_loading() =>
        repl_diskless_load: DisklessLoad;
    Param::choice("loglevel", &["debug", "verbose", "notice", "warning", "nothing"], "notice")
        .on_change(&[ConfigureLog]) =>
        loglevel: String;
    Param::choice("maxmemory-policy", Policy::NAMES, "noeviction") => maxmemory_policy: Policy;
    Param::choice("appendfsync", AppendFsync::NAMES, "everysec").on_change(&[ChangeFsync, ReviewCommits]) =>
        appendfsync: AppendFsync;
    Param::choice("oom-score-adj", OomScore::NAMES, "no").on_change(&[AdjustOomScore]) =>
        oom_score_adj: OomScore;
    Param::choice("acl-pubsub-default", PubsubDefault::NAMES, "resetchannels") =>
        acl_pubsub_default: PubsubDefault;
    Param::choice("sanitize-dump-payload", Sanitize::NAMES, "no") => sanitize_dump_payload: Sanitize;
    Param::choice("enable-protected-configs", Access::NAMES, "no").immutable() =>
        enable_protected_configs: Access;
    Param::choice("enable-debug-command", Access::NAMES, "no").immutable() => enable_debug: Access;
    Param::choice("enable-module-command", Access::NAMES, "no").immutable() => enable_module_command: Access;
    Param::choice("cluster-preferred-endpoint-type", Endpoint::NAMES, "ip") =>
        cluster_preferred_endpoint: Endpoint;
    Param::choice("propagation-error-behavior", OnPropagationError::NAMES, "ignore") =>
        on_propagation_error: OnPropagationError;
    Param::custom("shutdown-on-sigint", "default", custom::shutdown_flags).multi() =>
        shutdown_on_sigint: String;
    Param::custom("shutdown-on-sigterm", "default", custom::shutdown_flags).multi() =>
        shutdown_on_sigterm: String;
    Param::int("databases", 16, 1..=I32_MAX).immutable() => databases: usize;
    Param::int("port", 6379, 0..=65535).on_change(&[Listen]) => port: u16;
    Param::custom("io-threads", "1", io_threads::parse) => io_threads: IoThreads;
    Param::int("auto-aof-rewrite-percentage", 100, 0..=I32_MAX) => aof_rewrite_percentage: u64;
    Param::int("cluster-replica-validity-factor", 10, 0..=I32_MAX).alias("cluster-slave-validity-factor") =>
        cluster_replica_validity_factor: u64;
    Param::int("list-max-listpack-size", -2, I32_MIN..=I32_MAX).alias("list-max-ziplist-size") =>
        .limits.list_max_listpack_size;
    Param::int("tcp-keepalive", 300, 0..=I32_MAX).on_change(&[SetKeepalive]) => tcp_keepalive_seconds: u64;
    Param::int("cluster-migration-barrier", 1, 0..=I32_MAX) => cluster_migration_barrier: usize;
    Param::int("active-defrag-cycle-min", 5, 1..=99) => defrag_cpu_min_percent: u32;
    Param::int("active-defrag-cycle-max", 10, 1..=99) => defrag_cpu_max_percent: u32;
    Param::int("active-defrag-threshold-lower", 10, 0..=1000) => defrag_lower_percent: u32;
    Param::int("active-defrag-threshold-upper", 100, 0..=1000) => defrag_upper_percent: u32;
    Param::int("lfu-log-factor", 10, 0..=I32_MAX) => lfu_log_factor: u32;
    Param::int("lfu-decay-time", 1, 0..=I32_MAX) => lfu_decay_minutes: u32;
    Param::int("replica-priority", 100, 0..=I32_MAX).alias("slave-priority") => replica_priority: i64;
    Param::int("repl-diskless-sync-delay", 5, 0..=I32_MAX) => repl_diskless_sync_delay_seconds: u64;
    Param::int("maxmemory-samples", 5, 1..=I32_MAX) => maxmemory_samples: usize;
    Param::int("maxmemory-eviction-tenacity", 10, 0..=100) => maxmemory_eviction_tenacity: u32;
    Param::int("timeout", 0, 0..=I32_MAX) => timeout_seconds: u64;
    Param::int("replica-announce-port", 0, 0..=65535).alias("slave-announce-port") =>
        replica_announce_port: u16;
    Param::int("tcp-backlog", 511, 0..=I32_MAX).immutable() => tcp_backlog: i32;
    Param::int("cluster-port", 0, 0..=65535).immutable() => cluster_port: u16;
    Param::int("cluster-announce-bus-port", 0, 0..=65535) => cluster_announce_bus_port: u16;
    Param::int("cluster-announce-port", 0, 0..=65535) => cluster_announce_port: u16;
    Param::custom("cluster-announce-client-ipv4", "", custom::ipv4) => cluster_announce_client_ipv4: String;
    Param::custom("cluster-announce-client-ipv6", "", custom::ipv6) => cluster_announce_client_ipv6: String;
    Param::int("cluster-announce-client-port", 0, 0..=65535) => cluster_announce_client_port: u16;
    Param::int("cluster-announce-client-tls-port", 0, 0..=65535) => cluster_announce_client_tls_port: u16;
    Param::text("availability-zone", "") => availability_zone: String;
    Param::int("cluster-databases", 1, 1..=I32_MAX).constant() =>
        /// In a cluster, `databases` has this value.
        cluster_databases: usize;
    Param::int("cluster-blacklist-ttl", 60, 0..=i64::MAX) => cluster_blacklist_ttl_seconds: i64;
    Param::int("cluster-manual-failover-timeout", 5000, 1..=I32_MAX) => cluster_manual_failover_timeout_ms: i64;
    Param::choice("cluster-config-save-behavior", &["sync", "best-effort"], "sync");
    Param::custom("cluster-slot-stats-enabled", "no", SlotMetrics::parse).multi() => slot_metrics: SlotMetrics;
    Param::bool("import-mode", false) =>
        /// Keys neither expire nor are evicted, because a tool copies them from another server.
        import_mode: bool;
    Param::text("cluster-secret", "").hidden().sensitive() =>
        /// Nodes with the same secret accept each other's links.
        cluster_secret: String;
    Param::text("cluster-old-secret", "").hidden().sensitive() => cluster_old_secret: String;
    Param::choice("server-identity", Identity::NAMES, "redis").hidden().on_change(&[SetIdentity]) =>
        identity: Identity;
    Param::bool("extended-redis-compatibility", false).on_change(&[SetIdentity]) =>
        /// Under the identity of Valkey, replies name Redis.
        extended_redis_compatibility: bool;
    Param::choice("log-format", LogFormat::NAMES, "legacy").on_change(&[ConfigureLog]) =>
        log_format: LogFormat;
    Param::choice("log-timestamp-format", LogTimestamps::NAMES, "legacy").on_change(&[ConfigureLog]) =>
        log_timestamps: LogTimestamps;
    Param::bool("hide-user-data-from-log", false).in_valkey("yes").on_change(&[ConfigureLog]) =>
        hide_user_data_from_log: bool;
    Param::text("unixsocketgroup", "").constant() => unixsocketgroup: String;
    Param::text("hash-seed", "").constant().sensitive() =>
        /// If it is empty, the seed is random.
        hash_seed: String;
    Param::memory("aof-load-corrupt-tail-max-size", 0, 0..=i64::MAX) => aof_corrupt_tail_max_bytes: u64;

    // Directives of Redis 7.4 to 8.8 without effect.
    Param::int("array-slice-size", 4096, 256..=65536);
    Param::int("array-sparse-kmax", 10, 0..=256);
    Param::int("array-sparse-kmin", 5, 0..=256);
    Param::bool("vset-force-single-threaded-execution", false);
    Param::int("cluster-compatibility-sample-ratio", 0, 0..=100);
    Param::memory("cluster-slot-migration-handoff-max-lag-bytes", 1048576, 0..=i64::MAX);
    Param::int("cluster-slot-migration-write-pause-timeout", 10000, 0..=i64::MAX);
    Param::int("cluster-slot-migration-max-archived-tasks", 32, 0..=I32_MAX).hidden();
    Param::int("cluster-slot-migration-sync-buffer-drain-timeout", 60000, 0..=i64::MAX).hidden();
    Param::bool("key-memory-histograms", false);
    Param::int("lookahead", 16, 1..=I32_MAX).harmless();
    Param::bytes("replica-full-sync-buffer-limit", 0);
    Param::bool("repl-rdb-channel", true).hidden();
    Param::bool("lazyexpire-nested-arbitrary-keys", true).hidden();
    Param::bool("lua-enable-deprecated-api", false).alias("lua-enable-insecure-api").hidden();

    // Directives of Valkey 8 to 9.1 without effect.
    Param::int("active-defrag-cycle-us", 500, 0..=100_000) => defrag_cycle_micros: u64;
    Param::int("cluster-message-gossip-perc", 10, 1..=100).hidden();
    Param::int("cluster-slot-migration-log-max-len", 1000, 0..=i64::MAX) => slot_migration_log_max_len: usize;
    Param::custom("slot-migration-max-failover-repl-bytes", "0", custom::memory_or_unlimited);
    Param::bool("dual-channel-replication-enabled", false);
    Param::int("prefetch-batch-max-size", 16, 0..=128).harmless();
    Param::int("events-per-io-thread", 2, 0..=I32_MAX).hidden().harmless();
    Param::bool("io-threads-always-active", false).hidden().harmless();
    Param::int("min-io-threads-avoid-copy-reply", 7, 0..=I32_MAX).hidden().harmless();
    Param::memory("min-string-size-avoid-copy-reply", 16384, 0..=I32_MAX).hidden().harmless();
    Param::memory("min-string-size-avoid-copy-reply-threaded", 65536, 0..=I32_MAX).hidden().harmless();
    Param::bool("mptcp", false).constant();
    Param::bool("repl-mptcp", false).constant();
    Param::custom("rdma-bind", "", custom::bind).multi();
    Param::int("rdma-port", 0, 0..=65535);
    Param::int("rdma-rx-size", 1048576, 65536..=16_777_216).constant();
    Param::int("rdma-completion-vector", -1, -1..=1024).constant();
    Param::bool("enable-debug-assert", false).immutable().hidden().harmless();
    Param::text("debug-context", "").hidden().harmless();

    // Directives of Redis 8.10 and 8.12 without effect.
    Param::int("hash-min-template-entries", 0, 0..=i64::MAX);
    Param::int("hash-max-template-entries", 0, 0..=i64::MAX);
    Param::int("hash-rdb-load-min-template-entries", 0, 0..=i64::MAX);
    Param::int("hash-rdb-load-max-template-entries", 0, 0..=i64::MAX);
    Param::int("hash-rdb-load-template-disassembly-threshold", 0, 0..=i64::MAX);
    Param::text("backupdirname", "backupdir");
    Param::int("backup-sealed-ttl", 0, 0..=i64::MAX);
    Param::custom("repl-compression", "0", custom::repl_compression).in_valkey("no");
    Param::int("repl-compression-max-latency", 100, 0..=i64::MAX).harmless();
    Param::bool("bitmap-default-roaring", false);
    Param::bool("stream-stats", false);
    Param::bool("off-cpu-tracking", true).harmless();
    Param::text("json-legacy-rdb-depth-limit", "no");
    Param::bool("json-auto-create-deep-paths", false)
        .only_default("JSON.SET does not create the parents of a path in Balas, so such writes would be lost");
    Param::text("preload-file", "")
        .only_default("Balas loads only dbfilename and appenddirname: copy the files there, and remove preload-file");

    // Directives of Valkey 9.2 without effect.
    Param::bool("forkless-infrastructure-enabled", false).harmless();
    Param::text("forkless-policy", "require-fork").harmless();
    Param::bool("repl-throttling-enabled", false);
    Param::int("priority-preemptive-poll-interval-us", 2000, 0..=i64::MAX).harmless();
    Param::int("hotkeys-top-k", 0, 0..=I32_MAX);
    Param::int("hotkeys-sampling-percentage", 1, 0..=100);
    Param::int("hotkeys-window-seconds", 1, 0..=I32_MAX);

    Param::bool("cluster-bus-port-protected-mode", false) => cluster_bus_needs_tls: bool;
    Param::choice("cluster-auth", ClusterAuth::NAMES, "auto").hidden() => cluster_auth: ClusterAuth;
    Param::int("cluster-announce-tls-port", 0, 0..=65535) => cluster_announce_tls_port: u16;
    Param::int("repl-timeout", 60, 1..=I32_MAX) => repl_timeout_seconds: u64;
    Param::int("repl-ping-replica-period", 10, 1..=I32_MAX).alias("repl-ping-slave-period") =>
        repl_ping_period_seconds: u64;
    Param::int("list-compress-depth", 0, 0..=I32_MAX) => .limits.list_compress_depth;
    Param::int("rdb-key-save-delay", 0, I32_MIN..=I32_MAX).hidden() =>
        /// The pause after each saved key, in microseconds. If negative, after this many keys.
        rdb_key_save_delay_micros: i64;
    Param::int("key-load-delay", 0, I32_MIN..=I32_MAX).hidden() =>
        /// The pause after each loaded key, in microseconds. If negative, after this many keys.
        key_load_delay_micros: i64;
    Param::int("active-expire-effort", 1, 1..=10) => active_expire_effort: usize;
    Param::int("hz", 10, 0..=I32_MAX).clamped(1..=500) => hz: u64;
    Param::int("min-replicas-to-write", 0, 0..=I32_MAX)
        .alias("min-slaves-to-write")
        .on_change(&[CountGoodReplicas]) =>
        min_replicas_to_write: usize;
    Param::int("min-replicas-max-lag", 10, 0..=I32_MAX)
        .alias("min-slaves-max-lag")
        .on_change(&[CountGoodReplicas]) =>
        min_replicas_max_lag_seconds: u64;
    Param::int("watchdog-period", 0, 0..=I32_MAX).hidden();
    Param::int("shutdown-timeout", 10, 0..=I32_MAX) => shutdown_timeout_seconds: u64;
    Param::int("repl-diskless-sync-max-replicas", 0, 0..=I32_MAX) =>
        /// A diskless synchronization starts early when this many replicas are waiting; 0 for never.
        repl_diskless_sync_max_replicas: usize;
    Param::int("maxclients", 10000, 1..=U32_MAX).on_change(&[RaiseOpenFiles]) => maxclients: usize;
    Param::int("max-new-connections-per-cycle", 10, 1..=1000) =>
        max_new_connections_per_cycle: usize;
    Param::int("max-new-tls-connections-per-cycle", 1, 1..=1000) =>
        max_new_tls_connections_per_cycle: usize;
    Param::int("maxclients-per-address", 0, 0..=U32_MAX).hidden() =>
        /// 0 for no limit.
        maxclients_per_address: usize;
    Param::int("maxclients-reserved", 0, 0..=U32_MAX) =>
        /// The part of `maxclients` that is kept for `priority_subnets`. Without these, see `connections_max`.
        maxclients_reserved: usize;
    Param::custom("priority-subnets", "", subnet::parse_list) => priority_subnets: Vec<Subnet>;
    Param::int("auth-delay-max", 5000, 0..=60_000).hidden() =>
        /// The maximum delay of the reply to a wrong password.
        auth_delay_max_ms: u64;
    Param::octal("unixsocketperm", 0, 0..=0o777).immutable() => unixsocketperm: u32;
    Param::int("socket-mark-id", 0, 0..=U32_MAX).immutable();
    Param::int("client-default-resp", 2, 2..=3).immutable().hidden();
    Param::int("active-defrag-max-scan-fields", 1000, 1..=i64::MAX) => defrag_step_blocks: usize;
    Param::int("slowlog-max-len", 128, 0..=i64::MAX).alias("commandlog-slow-execution-max-len") =>
        slowlog_max_len: usize;
    Param::int("slowlog-entry-max-argc", 32, 2..=I32_MAX) => slowlog_entry_max_args: usize;
    Param::int("slowlog-entry-max-string-len", 128, 1..=i64::MAX) => slowlog_entry_max_arg_bytes: usize;
    Param::int("commandlog-request-larger-than", 1048576, -1..=i64::MAX) =>
        /// Negative for no limit.
        large_request_bytes: i64;
    Param::int("commandlog-large-request-max-len", 128, 0..=i64::MAX) => large_request_log_max_len: usize;
    Param::int("commandlog-reply-larger-than", 1048576, -1..=i64::MAX) =>
        /// Negative for no limit.
        large_reply_bytes: i64;
    Param::int("commandlog-large-reply-max-len", 128, 0..=i64::MAX) => large_reply_log_max_len: usize;
    Param::int("acllog-max-len", 128, 0..=i64::MAX) => acllog_max_len: usize;
    Param::int("busy-reply-threshold", 5000, 0..=i64::MAX).alias("lua-time-limit") =>
        /// Scripts that run longer are slow; 0 for none.
        busy_reply_threshold_ms: u64;
    Param::int("cluster-node-timeout", 15000, 0..=i64::MAX) => cluster_node_timeout_ms: u64;
    Param::int("cluster-ping-interval", 0, 0..=i64::MAX).hidden() => cluster_ping_interval_ms: u64;
    Param::int("slowlog-log-slower-than", 10000, -1..=i64::MAX).alias("commandlog-execution-slower-than") =>
        slowlog_slower_than_micros: i64;
    Param::int("latency-monitor-threshold", 0, 0..=i64::MAX) => latency_monitor_threshold_ms: u64;
    Param::memory("proto-max-bulk-len", 536870912, 1048576..=i64::MAX) => proto_max_bulk_len: i64;
    Param::int("stream-node-max-entries", 100, 0..=i64::MAX) => .limits.stream_node_max_entries;
    Param::memory("repl-backlog-size", 1048576, 1..=i64::MAX)
        .in_valkey("10mb")
        .clamped(16384..=i64::MAX)
        .on_change(&[ResizeBacklog]) =>
        repl_backlog_bytes: u64;
    Param::bytes_or_share("maxmemory", 0).on_change(&[CheckMemory]) => maxmemory_bytes: u64;
    Param::choice("replication-mode", ReplicationMode::NAMES, "async").on_change(&[ReviewCommits]) =>
        replication_mode: ReplicationMode;
    Param::int("min-sync-replicas", 0, 0..=I32_MAX).on_change(&[ReviewCommits]) => min_sync_replicas: usize;
    Param::memory("uncommitted-buffer-limit", 16 << 20, 1..=i64::MAX) => uncommitted_limit_bytes: u64;
    Param::memory("snapshot-buffer-limit", 0, 0..=i64::MAX) => snapshot_buffer_limit_bytes: u64;
    Param::memory("cluster-link-sendbuf-limit", 0, 0..=i64::MAX) => cluster_link_sendbuf_limit_bytes: usize;
    Param::int("hash-max-listpack-entries", 512, 0..=i64::MAX).alias("hash-max-ziplist-entries") =>
        .limits.hash_max_listpack_entries;
    Param::int("set-max-intset-entries", 512, 0..=i64::MAX) => .limits.set_max_intset_entries;
    Param::int("set-max-listpack-entries", 128, 0..=i64::MAX) => .limits.set_max_listpack_entries;
    Param::int("set-max-listpack-value", 64, 0..=i64::MAX) => .limits.set_max_listpack_value_bytes;
    Param::int("zset-max-listpack-entries", 128, 0..=i64::MAX).alias("zset-max-ziplist-entries") =>
        .limits.zset_max_listpack_entries;
    Param::memory("active-defrag-ignore-bytes", 4 << 20, 1..=i64::MAX) => defrag_ignored_bytes: u64;
    Param::memory("hash-max-listpack-value", 64, 0..=i64::MAX).alias("hash-max-ziplist-value") =>
        .limits.hash_max_listpack_value_bytes;
    Param::int("stream-idmp-duration", 100, 1..=86400) => .limits.stream_idmp_duration_seconds;
    Param::int("stream-idmp-maxsize", 100, 1..=10000) => .limits.stream_idmp_max_size;
    Param::memory("stream-node-max-bytes", 4096, 0..=i64::MAX) => .limits.stream_node_max_bytes;
    Param::memory("zset-max-listpack-value", 64, 0..=i64::MAX).alias("zset-max-ziplist-value") =>
        .limits.zset_max_listpack_value_bytes;
    Param::memory("hll-sparse-max-bytes", 3000, 0..=i64::MAX) => .limits.hll_sparse_max_bytes;
    Param::int("bf-initial-size", 100, 1..=bloom::CAPACITY_MAX).alias("bf.bloom-capacity") => bloom_capacity: u64;
    Param::custom("bf-error-rate", "0.01", custom::error_rate).alias("bf.bloom-fp-rate") => bloom_error_rate: f64;
    Param::int("bf-expansion-factor", 2, 0..=bloom::EXPANSION_MAX).alias("bf.bloom-expansion") => bloom_expansion: u32;
    Param::memory("search-max-memory", 0, 0..=i64::MAX) => search_max_memory_bytes: u64;
    Param::int("search-timeout", 10000, 0..=I32_MAX) => search_timeout_ms: u64;
    Param::int("search-default-dialect", 1, 1..=4) => search_default_dialect: u32;
    Param::int("search-cursor-max-idle", 300000, 1..=i64::MAX) => search_cursor_max_idle_ms: u64;
    Param::int("search-index-cursor-limit", 128, 0..=i64::MAX) => search_index_cursor_limit: usize;
    Param::choice("search-on-timeout", &["return", "fail", "return-strict"], "fail");
    Param::int("search-max-search-results", 1000000, -1..=i64::MAX) => search_max_search_results: i64;
    Param::int("search-max-aggregate-results", 1 << 31, -1..=i64::MAX) => search_max_aggregate_results: i64;
    Param::int("search-max-prefix-expansions", 1000000, 1..=i64::MAX) => search_max_prefix_expansions: usize;
    Param::int("search-min-prefix", 2, 1..=i64::MAX) => search_min_prefix_bytes: usize;
    Param::int("search-min-stem-len", 4, 2..=i64::MAX);
    Param::int("search-min-phonetic-term-len", 3, 1..=i64::MAX);
    Param::int("search-workers", 0, 0..=i64::MAX).harmless();
    Param::int("search-max-doctablesize", 1000000, 1..=i64::MAX).constant().harmless();
    Param::int("search-fork-gc-run-interval", 30, 0..=i64::MAX).harmless();
    Param::int("search-fork-gc-clean-threshold", 100, 0..=i64::MAX).harmless();
    Param::bool("search-enable-unstable-features", false).harmless();
    Param::int("tracking-table-max-keys", 1000000, 0..=i64::MAX) => tracking_table_max_keys: usize;
    Param::memory("client-query-buffer-limit", 1073741824, 1048576..=i64::MAX) =>
        query_buffer_limit_bytes: usize;
    Param::memory_or_percent("maxmemory-clients", 0, -100..=i64::MAX) =>
        /// Bytes, or a percentage if negative. See `client_memory_limit_bytes`.
        maxmemory_clients: i64;
    Param::memory_or_percent("maxmemory-scripts", 0, -100..=i64::MAX) => maxmemory_scripts: i64;
    Param::int("repl-backlog-ttl", 3600, 0..=i64::MAX) => repl_backlog_ttl_seconds: u64;
    Param::memory("auto-aof-rewrite-min-size", 67108864, 0..=i64::MAX) => aof_rewrite_min_bytes: u64;
    Param::int("loading-process-events-interval-bytes", 2097152, 1024..=I32_MAX).hidden() =>
        /// A dataset from the master that is not larger than this is loaded before anything else is done.
        loading_interval_bytes: u64;
    Param::int("http-port", 0, 0..=65535).hidden().on_change(&[ListenHttp]) =>
        /// The port for metrics, health probes and the dashboard; 0 for none.
        http_port: u16;
    Param::bool("http-metrics-login", false).hidden() => http_metrics_login: bool;
    Param::choice("http-tls", <Option<bool>>::NAMES, "auto").hidden().on_change(&[ReloadTls]) => .tls.http;
    Param::choice("http-tls-auth-clients", <Option<ClientAuth>>::NAMES, "auto").hidden().on_change(&[ReloadTls]) =>
        .tls.options.http_client_auth;
    Param::custom("http-dashboard-hosts", "", custom::host_names).multi().hidden() => http_dashboard_hosts: Vec<String>;
    Param::int("tls-port", 0, 0..=65535).on_change(&[ReloadTls, Listen]) => .tls.port;
    Param::int("tls-session-cache-size", 20480, 0..=I32_MAX);
    Param::int("tls-session-cache-timeout", 300, 0..=I32_MAX).on_change(&[ReloadTls]) =>
        .tls.options.session_timeout_seconds;
    Param::bool("tls-cluster", false).on_change(&[ReloadTls]) => .tls.cluster;
    Param::bool("tls-replication", false).on_change(&[ReloadTls]) => .tls.replication;
    Param::choice("tls-auth-clients", ClientAuth::NAMES, "yes").on_change(&[ReloadTls]) =>
        .tls.options.client_auth;
    Param::choice("tls-auth-clients-user", Option::<CertificateName>::NAMES, "off").on_change(&[ReloadTls]) =>
        .tls.user_name;
    Param::int("tls-auto-reload-interval", 10, 0..=I32_MAX).on_change(&[ReloadTls]) =>
        .tls.reload_seconds;
    Param::bool("tls-prefer-server-ciphers", false).on_change(&[ReloadTls]) =>
        .tls.options.prefers_own_ciphers;
    Param::bool("tls-session-caching", true).on_change(&[ReloadTls]) => .tls.options.resumes_sessions;
    Param::text("tls-cert-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.cert_file;
    Param::text("tls-key-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.key_file;
    Param::text("tls-key-file-pass", "").sensitive().on_change(&[ReloadTls]) => .tls.options.key_password;
    Param::text("tls-client-cert-file", "").rereads_files().on_change(&[ReloadTls]) =>
        .tls.options.client_cert_file;
    Param::text("tls-client-key-file", "").rereads_files().on_change(&[ReloadTls]) =>
        .tls.options.client_key_file;
    Param::text("tls-client-key-file-pass", "").sensitive().on_change(&[ReloadTls]) =>
        .tls.options.client_key_password;
    Param::text("tls-alt-cert-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.alt_cert_file;
    Param::text("tls-alt-key-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.alt_key_file;
    Param::text("tls-alt-key-file-pass", "").sensitive().on_change(&[ReloadTls]) => .tls.options.alt_key_password;
    Param::custom("tls-expected-peer-name", "", custom::peer_names).on_change(&[ReloadTls]) => .tls.options.peer_names;
    Param::text("tls-groups", "").on_change(&[ReloadTls]) => .tls.options.groups;
    Param::text("tls-dh-params-file", "");
    Param::text("tls-ca-cert-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.ca_file;
    Param::text("tls-ca-cert-dir", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.ca_folder;
    Param::text("tls-protocols", "").on_change(&[ReloadTls]) => .tls.options.protocols;
    Param::text("tls-ciphers", "").on_change(&[ReloadTls]) => .tls.options.ciphers;
    Param::text("tls-ciphersuites", "").on_change(&[ReloadTls]) => .tls.options.ciphersuites;
    Param::custom("dir", ".", custom::dir)
        .protected()
        .not_while_loading()
        .rereads_files()
        .on_change(&[ChangeDirectory, SwitchAof]) =>
        dir: PathBuf;
    Param::custom("save", "3600 1 300 100 60 10000", custom::save).multi().layout(Layout::SavePoints) =>
        save: Vec<Save>;
    Param::custom("client-output-buffer-limit", BUFFER_LIMITS, custom::client_output_buffer_limit)
        .multi()
        .layout(Layout::WordsPerLine(4)) =>
        buffer_limits: BufferLimits;
    Param::custom("oom-score-adj-values", "0 200 800", custom::oom_score_adj_values)
        .multi()
        .on_change(&[AdjustOomScore]) =>
        /// For a master, for a replica, and for a child process, which does not exist here.
        oom_score_adj_values: [i32; 3];
    Param::custom("notify-keyspace-events", "", custom::notify_keyspace_events).layout(Layout::Quoted) =>
        notify: Classes;
    Param::custom("bind", "* -::*", custom::bind).multi().on_change(&[Listen, ListenHttp]) => bind: Vec<String>;
    Param::custom("replicaof", "", custom::replicaof)
        .immutable()
        .multi()
        .alias("slaveof")
        .layout(Layout::Master) =>
        replicaof: Option<(String, u16)>;
    Param::custom("latency-tracking-info-percentiles", "50 99 99.9", custom::percentiles).multi() =>
        latency_percentiles: Vec<f64>;
}
