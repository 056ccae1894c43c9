//! The directives for the process, its log and its statistics.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// Whether the server detaches from the terminal and runs in the background. Ignored if `supervised` detects a service
        /// manager.
        Param::bool("daemonize", false).immutable() => daemonize: bool;
        /// Whether the log begins with the logo even if it does not go to a terminal. Only `log-format legacy` has a logo.
        Param::bool("always-show-logo", false).immutable() => always_show_logo: bool;
        /// Whether `ps` shows `proc-title-template` instead of the command line.
        Param::bool("set-proc-title", true).immutable() => set_proc_title: bool;
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("dynamic-hz", true).harmless();
        /// Whether the log also goes to syslog.
        Param::bool("syslog-enabled", false).immutable() => syslog_enabled: bool;
        /// This is always on, or automatic.
        Param::bool("crash-log-enabled", true);
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("crash-memcheck-enabled", true).harmless();
        /// Whether an internal error terminates the process with exit code 1 instead of SIGABRT.
        Param::bool("use-exit-on-panic", false).hidden() => use_exit_on_panic: bool;
        /// Whether to record per-command latency for LATENCY HISTOGRAM, INFO and metrics.
        Param::bool("latency-tracking", true).on_change(&[TrackLatency]) => latency_tracking: bool;
        /// The file to which the server writes its process ID. If it is empty, `daemonize yes` uses `/var/run/redis.pid`, or
        /// `valkey.pid` with `server-identity valkey`.
        Param::text("pidfile", "").immutable() => pidfile: String;
        /// The program name in syslog.
        Param::text("syslog-ident", "redis").in_valkey("valkey").immutable() => syslog_ident: String;
        /// Balas does not support this feature.
        Param::text("server_cpulist", "").alias("server-cpulist").constant();
        /// Balas does not support this feature.
        Param::text("bio_cpulist", "").alias("bio-cpulist").constant();
        /// Balas does not support this feature.
        Param::text("aof_rewrite_cpulist", "").alias("aof-rewrite-cpulist").constant();
        /// Balas does not support this feature.
        Param::text("bgsave_cpulist", "").alias("bgsave-cpulist").constant();
        /// Balas does not support this feature.
        Param::text("ignore-warnings", "");
        /// The title that `ps` shows. It can contain `{title}`, `{listen-addr}`, `{server-mode}`, `{port}`, `{tls-port}`,
        /// `{unixsocket}` and `{config-file}`.
        Param::custom("proc-title-template", "{title} {listen-addr} {server-mode}", custom::proc_title_template)
            .on_change(&[SetTitle]) =>
            proc_title_template: String;
        /// The path of the log file. If it is empty, the log goes to standard output.
        Param::text("logfile", "").immutable() => logfile: String;
        /// Balas does not support this feature.
        Param::text("locale-collate", "");
        /// The service manager to notify when the server is ready. `auto` detects it from the environment.
        Param::choice("supervised", &["upstart", "systemd", "auto", "no"], "no").immutable() =>
            supervised: String;
        /// The syslog facility.
        Param::choice("syslog-facility", SYSLOG_FACILITIES, "local0").immutable() => syslog_facility: String;
        /// The minimum severity of logged messages.
        Param::choice("loglevel", &["debug", "verbose", "notice", "warning", "nothing"], "notice")
            .on_change(&[ConfigureLog]) =>
            loglevel: String;
        /// Like `shutdown-on-sigterm`, for SIGINT.
        Param::custom("shutdown-on-sigint", "default", custom::shutdown_flags).multi().differs() =>
            shutdown_on_sigint: String;
        /// The SHUTDOWN options to use on SIGTERM: any of `save`, `nosave`, `now`, `force`, `safe` and `failover`. With `failover`, a
        /// master [hands over its role first](../tasks/restarts.md#restart-a-node). The word `default` means no option, as in Redis and
        /// Valkey, so a master keeps its role.
        Param::custom("shutdown-on-sigterm", "failover", custom::shutdown_flags).multi().differs() =>
            shutdown_on_sigterm: String;
        /// The number of databases outside a cluster.
        Param::int("databases", 16, 1..=I32_MAX).immutable() => databases: usize;
        /// Whether Balas presents itself as [Redis or Valkey](configuration.md#redis-or-valkey), and which one it follows
        /// where they disagree.
        Param::choice("server-identity", Identity::NAMES, "redis").hidden().on_change(&[SetIdentity]).only_in_balas() =>
            identity: Identity;
        /// Whether a server with `server-identity valkey` reports its name as Redis, for clients that require it.
        Param::bool("extended-redis-compatibility", false).on_change(&[SetIdentity]) =>
            extended_redis_compatibility: bool;
        /// The format of log lines. `legacy` is the Redis format.
        Param::choice("log-format", LogFormat::NAMES, "legacy").on_change(&[ConfigureLog]) =>
            log_format: LogFormat;
        /// The format of log timestamps. `milliseconds` is Unix time.
        Param::choice("log-timestamp-format", LogTimestamps::NAMES, "legacy").on_change(&[ConfigureLog]) =>
            log_timestamps: LogTimestamps;
        /// A string that seeds the key hash function, which determines SCAN order. If it is empty, the seed is random.
        Param::text("hash-seed", "").constant().sensitive() => hash_seed: String;
        /// Scripts always have `getfenv` and `setfenv`, and never `newproxy`. Setting `no` also logs a warning.
        Param::bool("lua-enable-deprecated-api", false).alias("lua-enable-insecure-api").hidden().warns_of_default();
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("enable-debug-assert", false).immutable().hidden().harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::text("debug-context", "").hidden().harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("off-cpu-tracking", true).harmless();
        /// Balas does not support this feature.
        Param::int("hotkeys-top-k", 0, 0..=I32_MAX);
        /// Balas does not support this feature.
        Param::int("hotkeys-sampling-percentage", 1, 0..=100);
        /// Balas does not support this feature.
        Param::int("hotkeys-window-seconds", 1, 0..=I32_MAX);
        /// How many times per second the server runs its periodic tasks.
        Param::int("hz", 10, 0..=I32_MAX).clamped(1..=500) => hz: u64;
        /// This is a debugging option for Redis.
        Param::int("watchdog-period", 0, 0..=I32_MAX).hidden();
        /// How many seconds a master waits for its replicas to catch up before shutting down.
        Param::int("shutdown-timeout", 10, 0..=I32_MAX) => shutdown_timeout_seconds: u64;
        /// The number of entries that the slow log keeps.
        Param::int("slowlog-max-len", 128, 0..=i64::MAX).alias("commandlog-slow-execution-max-len") =>
            slowlog_max_len: usize;
        /// The maximum number of arguments stored per slow log entry.
        Param::int("slowlog-entry-max-argc", 32, 2..=I32_MAX) => slowlog_entry_max_args: usize;
        /// The maximum number of bytes stored per argument in the slow log.
        Param::int("slowlog-entry-max-string-len", 128, 1..=i64::MAX) => slowlog_entry_max_arg_bytes: usize;
        /// The size threshold in bytes for recording a request in COMMANDLOG. -1 disables this log.
        Param::memory("commandlog-request-larger-than", 1048576, -1..=i64::MAX) => large_request_bytes: i64;
        /// The number of large requests that COMMANDLOG keeps.
        Param::int("commandlog-large-request-max-len", 128, 0..=i64::MAX) => large_request_log_max_len: usize;
        /// The size threshold in bytes for recording a reply in COMMANDLOG. -1 disables this log.
        Param::memory("commandlog-reply-larger-than", 1048576, -1..=i64::MAX) => large_reply_bytes: i64;
        /// The number of large replies that COMMANDLOG keeps.
        Param::int("commandlog-large-reply-max-len", 128, 0..=i64::MAX) => large_reply_log_max_len: usize;
        /// CONFIG REWRITE works the same way with either value.
        Param::bool("config-rewrite-source-aware", false).constant().hidden();
        /// How many milliseconds a script can run before other clients get `BUSY` and can kill it. 0 means no limit.
        Param::int("busy-reply-threshold", 5000, 0..=i64::MAX).alias("lua-time-limit") =>
            busy_reply_threshold_ms: u64;
        /// The execution time threshold for the slow log, in microseconds. -1 disables the slow log.
        Param::int("slowlog-log-slower-than", 10000, -1..=i64::MAX).alias("commandlog-execution-slower-than") =>
            slowlog_slower_than_micros: i64;
        /// The threshold in milliseconds for recording a LATENCY event. 0 disables the latency monitor.
        Param::int("latency-monitor-threshold", 0, 0..=i64::MAX) => latency_monitor_threshold_ms: u64;
        /// The data directory, which holds the RDB file, the AOF and `cluster-config-file`.
        Param::custom("dir", ".", custom::dir)
            .protected()
            .not_while_loading()
            .rereads_files()
            .on_change(&[ChangeDirectory, SwitchAof]) =>
            dir: PathBuf;
        /// The latency percentiles reported in INFO and metrics, each from 0 to 100.
        Param::custom("latency-tracking-info-percentiles", "50 99 99.9", custom::percentiles).multi() =>
            latency_percentiles: Vec<f64>;
    } };
}
pub(super) use rows;
