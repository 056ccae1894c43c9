//! The directives for sockets, clients and IO threads.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("io-threads-do-reads", false).immutable().harmless();
        /// IO threads serve all kinds of clients.
        Param::custom("io-threads-client-types", "all", |words, _| Ok(words.join(" "))).multi().constant().harmless();
        /// The path of a Unix socket for clients. Balas replaces an old socket, an empty file or a dangling link there,
        /// but never a file with contents.
        Param::text("unixsocket", "").immutable().differs() => unixsocket: String;
        /// The source address for connections to other nodes. If it is empty, the operating system chooses one.
        Param::text("bind-source-addr", "") => bind_source_addr: String;
        /// The TCP port for unencrypted client connections. 0 disables it.
        Param::int("port", 6379, 0..=65535).on_change(&[Listen]) => port: u16;
        /// The number of [threads that serve clients](configuration.md#io-threads), up to 128, or `auto`. Unlike in Redis,
        /// they also run commands.
        Param::custom("io-threads", "1", io_threads::parse).differs() => io_threads: IoThreadsSetting;
        /// The idle time in seconds before TCP keepalive probes are sent to a client. 0 disables them.
        Param::int("tcp-keepalive", 300, 0..=I32_MAX).on_change(&[SetKeepalive]) => tcp_keepalive_seconds: u64;
        /// The idle time in seconds after which a client is disconnected. 0 disables the timeout. Subscribers, monitors, blocked
        /// clients and replication links are exempt.
        Param::int("timeout", 0, 0..=I32_MAX) => timeout_seconds: u64;
        /// The number of new connections that the system queues until the server accepts them.
        Param::int("tcp-backlog", 511, 0..=I32_MAX).immutable() => tcp_backlog: i32;
        /// The group that owns the Unix socket.
        Param::text("unixsocketgroup", "").constant() => unixsocketgroup: String;
        /// Balas handles this automatically, or has no equivalent component.
        Param::int("lookahead", 16, 1..=I32_MAX).harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::int("prefetch-batch-max-size", 16, 0..=128).harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::int("events-per-io-thread", 2, 0..=I32_MAX).hidden().harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("io-threads-always-active", false).hidden().harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::int("min-io-threads-avoid-copy-reply", 7, 0..=I32_MAX).hidden().harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::memory("min-string-size-avoid-copy-reply", 16384, 0..=I32_MAX).hidden().harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::memory("min-string-size-avoid-copy-reply-threaded", 65536, 0..=I32_MAX).hidden().harmless();
        /// Balas does not support this feature.
        Param::bool("mptcp", false).constant();
        /// Balas does not support this feature.
        Param::custom("rdma-bind", "", custom::bind).multi();
        /// Balas does not support this feature.
        Param::int("rdma-port", 0, 0..=65535);
        /// Balas does not support this feature.
        Param::int("rdma-rx-size", 1048576, 65536..=16_777_216).constant();
        /// Balas does not support this feature.
        Param::int("rdma-completion-vector", -1, -1..=1024).constant();
        /// Balas handles this automatically, or has no equivalent component.
        Param::int("priority-preemptive-poll-interval-us", 2000, 0..=i64::MAX).harmless();
        /// The maximum number of concurrent client connections.
        Param::int("maxclients", 10000, 1..=U32_MAX).on_change(&[RaiseOpenFiles]) => maxclients: usize;
        /// The number of new connections that a thread accepts before it returns to serving existing clients.
        Param::int("max-new-connections-per-cycle", 10, 1..=1000) =>
            max_new_connections_per_cycle: usize;
        /// Like `max-new-connections-per-cycle`, for TLS.
        Param::int("max-new-tls-connections-per-cycle", 1, 1..=1000) =>
            max_new_tls_connections_per_cycle: usize;
        /// The maximum number of connections from [one address](limits.md#before-authentication). 0 means no limit.
        Param::int("maxclients-per-address", 0, 0..=U32_MAX).hidden().only_in_balas() =>
            maxclients_per_address: usize;
        /// The portion of `maxclients` that is reserved for `priority-subnets`. Without such subnets, it is the number of additional
        /// connections [for administrators](limits.md#before-authentication), up to 16.
        Param::int("maxclients-reserved", 0, 0..=U32_MAX).differs() => maxclients_reserved: usize;
        /// The addresses that may use `maxclients-reserved`, for example `"10.0.0.0/8 ::1"`. Their commands get no higher priority.
        Param::custom("priority-subnets", "", subnet::parse_list).differs() => priority_subnets: Vec<Subnet>;
        /// The file permissions of the Unix socket. With 0, the umask determines them.
        Param::octal("unixsocketperm", 0, 0..=0o777).immutable() => unixsocketperm: u32;
        /// Balas does not support this feature.
        Param::int("socket-mark-id", 0, 0..=U32_MAX).immutable();
        /// Balas does not support this feature.
        Param::int("client-default-resp", 2, 2..=3).immutable().hidden();
        /// The maximum size of a command argument or a string value.
        Param::memory("proto-max-bulk-len", 536870912, 1048576..=i64::MAX) => proto_max_bulk_len: i64;
        /// The maximum number of keys that the server remembers for CLIENT TRACKING before it invalidates some. 0 means no limit.
        Param::int("tracking-table-max-keys", 1000000, 0..=i64::MAX) => tracking_table_max_keys: usize;
        /// A client is disconnected if its unprocessed requests, including a queued transaction, are larger than this.
        Param::memory("client-query-buffer-limit", 1073741824, 1048576..=i64::MAX) =>
            query_buffer_limit_bytes: usize;
        /// Output buffer limits. Each consists of a client class (`normal`, `replica` or `pubsub`), a hard limit, a soft limit and a
        /// duration in seconds. A client is disconnected if its unsent replies exceed the hard limit, or the soft limit for that
        /// long. 0 means no limit. A replica is disconnected only when it also lags by more than `repl-backlog-size`. In a full sync,
        /// `replica-full-sync-buffer-limit` is added to its limits.
        Param::custom("client-output-buffer-limit", BUFFER_LIMITS, custom::client_output_buffer_limit)
            .multi()
            .layout(RewriteFormat::WordsPerLine(4))
            .differs() =>
            buffer_limits: BufferLimits;
        /// Letters that select which keyspace notifications are published. `K` and `E` enable the per-key and per-event channels, and
        /// `S`, `T`, `I` and `V` enable the channels that include hash fields. The events are `g` (any type), `$` (strings), `l`
        /// (lists), `s` (sets), `h` (hashes), `z` (sorted sets), `t` (streams), `p` (path hashes), `d` (module types), `x` (expiry)
        /// and `e` (eviction), or `A` for all of these. Additional events are `m` (misses), `n` (new keys), `o` (overwritten keys) and `c` (changed
        /// types).
        Param::custom("notify-keyspace-events", "", custom::notify_keyspace_events).layout(RewriteFormat::Quoted) =>
            notify: EventClasses;
        /// Up to 16 addresses on which the server listens. `*` and `::*` mean all IPv4 and all IPv6 addresses. An address prefixed
        /// with `-` is skipped if it is not available.
        Param::custom("bind", "* -::*", custom::bind).multi().on_change(&[Listen, ListenHttp]) => bind: Vec<String>;
    } };
}
pub(super) use rows;
