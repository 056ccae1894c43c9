//! The directives for snapshots and the AOF.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// Whether to write a checksum to RDB files and verify it on load.
        Param::bool("rdbchecksum", true).immutable() => rdb_checksum: bool;
        /// The server for which [files are written](../tasks/migrating.md#rollback-to-redis-or-valkey). `auto` keeps the dialect of the
        /// data directory.
        Param::choice("rdb-dialect", <Option<Dialect>>::NAMES, "auto").hidden().only_in_balas() =>
            rdb_dialect: Option<Dialect>;
        /// `strict` rejects an RDB file or RESTORE payload with an unknown version. `relaxed` loads it if it contains only known
        /// types.
        Param::choice("rdb-version-check", VersionCheck::NAMES, "strict") => rdb_version_check: VersionCheck;
        /// Whether strings in RDB files are compressed. `lzf`, `lz4` and `zstd` mean `yes`: Balas always writes LZF, which
        /// every server reads.
        Param::bool("rdbcompression", true).or_one_of(&["lzf", "lz4", "zstd"]).differs() => rdb_compression: bool;
        /// Whether to delete the RDB file after a full sync. A replica deletes it only if persistence is disabled. A master without
        /// `save` rules never keeps it.
        Param::bool("rdb-del-sync-files", false).differs() => rdb_del_sync_files: bool;
        /// Whether a server with `save` rules rejects writes after a failed save, until a save succeeds.
        Param::bool("stop-writes-on-bgsave-error", true) => stop_writes_on_bgsave_error: bool;
        /// Whether an AOF rewrite calls fsync incrementally instead of only at the end.
        Param::bool("aof-rewrite-incremental-fsync", true) => aof_rewrite_incremental_fsync: bool;
        /// With `appendfsync everysec`, whether replies to writes wait while the disk is two seconds behind. This
        /// [limits data loss](../concepts/durability.md) on a slow disk.
        Param::bool("aof-strict-everysec", false).hidden().only_in_balas() => aof_strict_everysec: bool;
        /// Whether to skip AOF fsync calls while any snapshot is in progress.
        Param::bool("no-appendfsync-on-rewrite", false).differs() => no_appendfsync_on_rewrite: bool;
        /// Whether an RDB save calls fsync incrementally instead of only at the end.
        Param::bool("rdb-save-incremental-fsync", true) => rdb_save_incremental_fsync: bool;
        /// Whether to load an AOF that ends with an incomplete command. That command is removed from the file.
        Param::bool("aof-load-truncated", true) => aof_load_truncated: bool;
        /// Whether an AOF rewrite stores the base file in RDB format instead of as commands.
        Param::bool("aof-use-rdb-preamble", true) => aof_use_rdb_preamble: bool;
        /// Whether to write timestamps to the AOF for point-in-time recovery.
        Param::bool("aof-timestamp-enabled", false) => aof_timestamp_enabled: bool;
        /// Whether writes are recorded in the append-only file (AOF). If the configuration names neither this directive nor `save`,
        /// the server keeps a [journal](../concepts/durability.md#which-file-is-loaded) instead.
        Param::bool("appendonly", false).not_while_loading().on_change(&[SwitchAof]) => aof_enabled: bool;
        /// This is a debugging option for Redis.
        Param::bool("aof-disable-auto-gc", false).hidden();
        /// The name of the RDB file in `dir`.
        Param::custom("dbfilename", "dump.rdb", custom::dbfilename).protected() => dbfilename: String;
        /// The prefix for AOF file names.
        Param::custom("appendfilename", "appendonly.aof", custom::appendfilename).immutable() =>
            appendfilename: String;
        /// The subdirectory of `dir` that holds the AOF files.
        Param::custom("appenddirname", "appendonlydir", custom::appenddirname).immutable() =>
            appenddirname: String;
        /// When the AOF is synced to disk: every second, before each reply to a write, or when the operating system chooses. See
        /// [durability](../concepts/durability.md).
        Param::choice("appendfsync", AppendFsync::NAMES, "everysec").on_change(&[ChangeFsync, ReviewCommits]) =>
            appendfsync: AppendFsync;
        /// Balas always validates RESTORE payloads. With `no`, INFO does not count these checks.
        Param::choice("sanitize-dump-payload", Sanitize::NAMES, "no").differs() =>
            sanitize_dump_payload: Sanitize;
        /// The AOF is rewritten when it has grown by this percentage since the last rewrite. 0 disables automatic rewrites.
        Param::int("auto-aof-rewrite-percentage", 100, 0..=I32_MAX) => aof_rewrite_percentage: u64;
        /// The maximum amount of corrupt data to truncate from the end of the AOF at startup. 0 disables this repair.
        Param::memory("aof-load-corrupt-tail-max-size", 0, 0..=i64::MAX) => aof_corrupt_tail_max_bytes: u64;
        /// Balas does not support this feature.
        Param::text("backupdirname", "backupdir");
        /// Balas does not support this feature.
        Param::int("backup-sealed-ttl", 0, 0..=i64::MAX);
        /// Balas does not support this feature.
        Param::text("json-legacy-rdb-depth-limit", "no");
        /// [Put the files in place](../tasks/restore.md#restore-by-replacing-files).
        Param::text("preload-file", "")
            .only_default("Balas loads only dbfilename and appenddirname: copy the files there, and remove preload-file");
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("forkless-infrastructure-enabled", false).harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::text("forkless-policy", "require-fork").harmless();
        /// For tests: the pause after each saved key, in microseconds. A negative value pauses once in that many keys.
        Param::int("rdb-key-save-delay", 0, I32_MIN..=I32_MAX).hidden() => rdb_key_save_delay_micros: i64;
        /// For tests: the pause after each loaded key, in microseconds. A negative value pauses once in that many keys.
        Param::int("key-load-delay", 0, I32_MIN..=I32_MAX).hidden() => key_load_delay_micros: i64;
        /// Writes wait while [a snapshot's memory](../tasks/memory.md#during-a-snapshot) is above this size. With 0, only the free memory
        /// limits it. The snapshot is aborted if writes wait too long. On a replica, it is aborted immediately.
        Param::memory("snapshot-buffer-limit", 0, 0..=i64::MAX).only_in_balas() =>
            snapshot_buffer_limit_bytes: u64;
        /// An AOF below this size is not rewritten automatically. For the journal, this is at most 8 MB.
        Param::memory("auto-aof-rewrite-min-size", 67108864, 0..=i64::MAX) => aof_rewrite_min_bytes: u64;
        /// Files of up to this many bytes are loaded at startup before clients are served. A replica with little data loads a full
        /// sync file in the same way. Unlike in Redis, this is not an interval.
        Param::int("loading-process-events-interval-bytes", 2097152, 1024..=I32_MAX).hidden().differs() =>
            loading_interval_bytes: u64;
        /// Snapshot rules, as `seconds changes` pairs. The RDB file is saved when both thresholds of any pair have been reached since
        /// the last save. `""` disables automatic saves.
        Param::custom("save", "3600 1 300 100 60 10000", custom::save).multi().layout(RewriteFormat::SavePoints) =>
            save: Vec<SavePoint>;
    } };
}
pub(super) use rows;
