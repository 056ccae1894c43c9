//! The directives for memory limits, eviction, expiry and compression.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("activerehashing", true).harmless();
        /// Whether the large values of evicted keys are freed in the background.
        Param::bool("lazyfree-lazy-eviction", false).in_valkey("yes") => lazyfree_eviction: bool;
        /// Whether the large values of expired keys are freed in the background.
        Param::bool("lazyfree-lazy-expire", false).in_valkey("yes") => lazyfree_expire: bool;
        /// Whether replicas and the AOF get UNLINK instead of DEL when SPOP or RESTORE deletes a key. Large values that a command
        /// replaces, as RENAME can, are always freed in the background.
        Param::bool("lazyfree-lazy-server-del", false).in_valkey("yes").differs() => lazyfree_server_del: bool;
        /// Whether DEL frees large values in the background, as UNLINK does.
        Param::bool("lazyfree-lazy-user-del", false).in_valkey("yes") => lazyfree_user_del: bool;
        /// FLUSHDB and FLUSHALL free a large database in the background, unless you specify SYNC.
        Param::bool("lazyfree-lazy-user-flush", false).in_valkey("yes").harmless();
        /// Balas handles this automatically, or has no equivalent component.
        Param::bool("jemalloc-bg-thread", true).harmless();
        /// Whether the server [defragments its memory](../tasks/memory.md#defragmentation) in the background. The Redis default is `no`.
        Param::bool("activedefrag", true).differs() => activedefrag: bool;
        /// For tests: with `activedefrag yes`, defragmentation runs and moves values even if no memory is wasted.
        Param::bool("active-defrag-always", false).hidden().only_in_balas() => defrag_always: bool;
        /// Whether to disable transparent huge pages for the process. Values of 64 MB or more still use them.
        Param::bool("disable-thp", true).immutable().differs() => disable_thp: bool;
        /// Which keys are evicted at `maxmemory`. With `noeviction`, writes that need memory fail instead.
        Param::choice("maxmemory-policy", EvictionPolicy::NAMES, "noeviction") => maxmemory_policy: EvictionPolicy;
        /// Whether `oom-score-adj-values` are ignored (`no`), are added to the initial score of the process (`yes`,
        /// `relative`), or replace it (`absolute`).
        Param::choice("oom-score-adj", OomScore::NAMES, "no").on_change(&[AdjustOomScore]) =>
            oom_score_adj: OomScore;
        /// The percentage of CPU time for defragmentation at the lower threshold. The Redis default is 1.
        Param::int("active-defrag-cycle-min", 5, 1..=99).differs() => defrag_cpu_min_percent: u32;
        /// The percentage of CPU time for defragmentation at the upper threshold. Near a memory limit, it uses more. The Redis
        /// default is 25.
        Param::int("active-defrag-cycle-max", 10, 1..=99).differs() => defrag_cpu_max_percent: u32;
        /// The percentage of wasted memory at which defragmentation begins. Near a memory limit, it can begin sooner.
        Param::int("active-defrag-threshold-lower", 10, 0..=1000).differs() => defrag_lower_percent: u32;
        /// The percentage of wasted memory at which defragmentation runs at maximum effort.
        Param::int("active-defrag-threshold-upper", 100, 0..=1000) => defrag_upper_percent: u32;
        /// How slowly a key's LFU counter grows. Higher values require more accesses per increment.
        Param::int("lfu-log-factor", 10, 0..=I32_MAX) => lfu_log_factor: u32;
        /// The idle time in minutes after which a key's LFU counter is decremented. 0 disables decay.
        Param::int("lfu-decay-time", 1, 0..=I32_MAX) => lfu_decay_minutes: u32;
        /// The number of keys sampled for eviction. Higher values are more accurate but use more CPU time.
        Param::int("maxmemory-samples", 5, 1..=I32_MAX) => maxmemory_samples: usize;
        /// How aggressively to evict keys. Higher values let eviction delay a command for longer, and 100 removes the time limit.
        Param::int("maxmemory-eviction-tenacity", 10, 0..=100) => maxmemory_eviction_tenacity: u32;
        /// Balas does not support this feature.
        Param::bool("key-memory-histograms", false);
        /// This is always on, or automatic.
        Param::bool("lazyexpire-nested-arbitrary-keys", true).hidden();
        /// The duration of one defragmentation step, in microseconds. Values above 10000 are treated as 10000.
        Param::int("active-defrag-cycle-us", 500, 0..=100_000).differs() => defrag_cycle_micros: u64;
        /// How much effort goes into deleting expired keys in the background. Higher values use more CPU time.
        Param::int("active-expire-effort", 1, 1..=10) => active_expire_effort: usize;
        /// Limits the number of allocations that defragmentation examines in one step. Values above 32, including the default, are
        /// treated as 32.
        Param::int("active-defrag-max-scan-fields", 1000, 1..=i64::MAX).differs() => defrag_step_blocks: usize;
        /// The memory limit at which `maxmemory-policy` applies. With 0, a container's memory limit still applies. Unlike in Redis,
        /// it can be [a percentage](../tasks/memory.md#container-memory-limits-and-eviction).
        Param::bytes_or_share("maxmemory", 0).on_change(&[CheckMemory]).differs() => maxmemory_bytes: u64;
        /// [Compresses values](../tasks/compression.md) in memory. `yes` compresses strings of 100 bytes to 64 KB, and `all` also
        /// small hashes and streams. Turning it off leaves the stored values as they are.
        Param::choice("value-compression", CompressionMode::NAMES, "no").on_change(&[SwitchCompression]).only_in_balas() =>
            value_compression: CompressionMode;
        /// The minimum amount of wasted memory that triggers defragmentation, unless memory is about to run out. The Redis default is
        /// `100mb`.
        Param::memory("active-defrag-ignore-bytes", 4 << 20, 1..=i64::MAX).differs() => defrag_ignored_bytes: u64;
        /// The combined memory limit for all clients, above which the largest are disconnected. 0 means no limit. Other values below
        /// 128 KB are treated as 128 KB.
        Param::memory_or_percent("maxmemory-clients", 0, -100..=i64::MAX) =>
            /// Bytes, or a percentage if negative. See `client_memory_limit_bytes`.
            maxmemory_clients: i64;
        /// The memory limit for scripts cached by EVAL. 0 means no limit. Unlike in Valkey, a lower value applies only when the next
        /// script is cached. A limit below 128 KB is treated as 128 KB.
        Param::memory_or_percent("maxmemory-scripts", 0, -100..=i64::MAX).differs() => maxmemory_scripts: i64;
        /// Three scores from -2000 to 2000 for the kernel's OOM killer: for a master, for a replica, and for a child
        /// process, which Balas does not have.
        Param::custom("oom-score-adj-values", "0 200 800", custom::oom_score_adj_values)
            .multi()
            .on_change(&[AdjustOomScore])
            .differs() =>
            oom_score_adj_values: [i32; 3];
    } };
}
pub(super) use rows;
