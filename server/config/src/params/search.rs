//! The directives for search.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// The combined memory limit for all running searches. 0 selects [an automatic limit](search.md#memory).
        Param::memory("search-max-memory", 0, 0..=i64::MAX).only_in_balas() => search_max_memory_bytes: u64;
        /// The timeout in milliseconds for searches that do not specify TIMEOUT. 0 means no limit. In a transaction or a script, such
        /// a search gets at most 500 ms.
        Param::int("search-timeout", 10000, 0..=I32_MAX).differs() => search_timeout_ms: u64;
        /// The dialect for queries that do not specify DIALECT.
        Param::int("search-default-dialect", 1, 1..=4) => search_default_dialect: u32;
        /// The idle time in milliseconds after which an aggregation cursor expires. MAXIDLE can only shorten this time.
        Param::int("search-cursor-max-idle", 300000, 1..=i64::MAX) => search_cursor_max_idle_ms: u64;
        /// The maximum number of cursors per user and index.
        Param::int("search-index-cursor-limit", 128, 0..=i64::MAX).differs() => search_index_cursor_limit: usize;
        /// A [search](search.md#settings) that times out always fails, and all nodes index words the same way.
        Param::choice("search-on-timeout", &["return", "fail", "return-strict"], "fail");
        /// The maximum LIMIT offset or count in FT.SEARCH. -1 means no limit.
        Param::int("search-max-search-results", 1000000, -1..=i64::MAX) => search_max_search_results: i64;
        /// The maximum LIMIT offset or count in FT.AGGREGATE. -1 means no limit.
        Param::int("search-max-aggregate-results", 1 << 31, -1..=i64::MAX) => search_max_aggregate_results: i64;
        /// The maximum number of words that a pattern in a query matches on each shard.
        Param::int("search-max-prefix-expansions", 1000000, 1..=i64::MAX) => search_max_prefix_expansions: usize;
        /// A prefix, suffix or infix in a query matches nothing if it has fewer bytes than this.
        Param::int("search-min-prefix", 2, 1..=i64::MAX) => search_min_prefix_bytes: usize;
        /// A [search](search.md#settings) that times out always fails, and all nodes index words the same way.
        Param::int("search-min-stem-len", 4, 2..=i64::MAX);
        /// A [search](search.md#settings) that times out always fails, and all nodes index words the same way.
        Param::int("search-min-phonetic-term-len", 3, 1..=i64::MAX);
        /// This tunes the Redis search module.
        Param::int("search-workers", 0, 0..=i64::MAX).harmless();
        /// This tunes the Redis search module.
        Param::int("search-max-doctablesize", 1000000, 1..=i64::MAX).constant().harmless();
        /// This tunes the Redis search module.
        Param::int("search-fork-gc-run-interval", 30, 0..=i64::MAX).harmless();
        /// This tunes the Redis search module.
        Param::int("search-fork-gc-clean-threshold", 100, 0..=i64::MAX).harmless();
        /// This tunes the Redis search module.
        Param::bool("search-enable-unstable-features", false).harmless();
    } };
}
pub(super) use rows;
