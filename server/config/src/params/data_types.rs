//! The directives for the encodings and defaults of the data types.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// The maximum number of elements per list node. The values -1 to -5 limit a node to 4, 8, 16, 32 or 64 KB instead.
        Param::int("list-max-listpack-size", -2, I32_MIN..=I32_MAX).alias("list-max-ziplist-size") =>
            .limits.list_max_listpack_size;
        /// The `slice-size` that ARINFO reports. Balas stores all arrays in one way.
        Param::int("array-slice-size", 4096, 256..=65536) => array_slice_size: u64;
        /// Runs every VSIM on the client's IO thread, as NOTHREAD does.
        Param::bool("vset-force-single-threaded-execution", false) => vset_single_threaded: bool;
        /// Balas stores dense and sparse arrays in the same way.
        Param::int("array-sparse-kmax", 10, 0..=256);
        /// Balas stores dense and sparse arrays in the same way.
        Param::int("array-sparse-kmin", 5, 0..=256);
        /// Balas stores plain hashes and strings, which can take more memory.
        Param::int("hash-min-template-entries", 0, 0..=i64::MAX);
        /// Balas stores plain hashes and strings, which can take more memory.
        Param::int("hash-max-template-entries", 0, 0..=i64::MAX);
        /// Balas stores plain hashes and strings, which can take more memory.
        Param::int("hash-rdb-load-min-template-entries", 0, 0..=i64::MAX);
        /// Balas stores plain hashes and strings, which can take more memory.
        Param::int("hash-rdb-load-max-template-entries", 0, 0..=i64::MAX);
        /// Balas stores plain hashes and strings, which can take more memory.
        Param::int("hash-rdb-load-template-disassembly-threshold", 0, 0..=i64::MAX);
        /// Balas stores plain hashes and strings, which can take more memory.
        Param::bool("bitmap-default-roaring", false);
        /// Balas does not support this feature.
        Param::bool("stream-stats", false);
        /// Create the parents of a path before JSON.SET.
        Param::bool("json-auto-create-deep-paths", false)
            .only_default("JSON.SET does not create the parents of a path in Balas, so such writes would be lost");
        /// The number of nodes at each end of a list that stay uncompressed. 0 disables list compression.
        Param::int("list-compress-depth", 0, 0..=I32_MAX) => .limits.list_compress_depth;
        /// The maximum number of entries per stream node. 0 means no limit.
        Param::int("stream-node-max-entries", 100, 0..=i64::MAX) => .limits.stream_node_max_entries;
        /// The maximum number of fields in a listpack-encoded hash.
        Param::int("hash-max-listpack-entries", 512, 0..=i64::MAX).alias("hash-max-ziplist-entries") =>
            .limits.hash_max_listpack_entries;
        /// The maximum number of members in an intset-encoded set.
        Param::int("set-max-intset-entries", 512, 0..=i64::MAX) => .limits.set_max_intset_entries;
        /// The maximum number of members in a listpack-encoded set.
        Param::int("set-max-listpack-entries", 128, 0..=i64::MAX) => .limits.set_max_listpack_entries;
        /// The maximum member size in a listpack-encoded set, in bytes.
        Param::int("set-max-listpack-value", 64, 0..=i64::MAX) => .limits.set_max_listpack_value_bytes;
        /// The maximum number of members in a listpack-encoded sorted set.
        Param::int("zset-max-listpack-entries", 128, 0..=i64::MAX).alias("zset-max-ziplist-entries") =>
            .limits.zset_max_listpack_entries;
        /// The maximum field or value size in a listpack-encoded hash.
        Param::memory("hash-max-listpack-value", 64, 0..=i64::MAX).alias("hash-max-ziplist-value") =>
            .limits.hash_max_listpack_value_bytes;
        /// How many seconds a stream remembers a message ID from XADD IDMP or IDMPAUTO. XCFGSET overrides this per stream.
        Param::int("stream-idmp-duration", 100, 1..=86400) => .limits.stream_idmp_duration_seconds;
        /// How many message IDs from XADD IDMP or IDMPAUTO a stream remembers per producer. XCFGSET overrides this per stream.
        Param::int("stream-idmp-maxsize", 100, 1..=10000) => .limits.stream_idmp_max_size;
        /// The maximum size of a stream node. 0 means no limit.
        Param::memory("stream-node-max-bytes", 4096, 0..=i64::MAX) => .limits.stream_node_max_bytes;
        /// The maximum member size in a listpack-encoded sorted set.
        Param::memory("zset-max-listpack-value", 64, 0..=i64::MAX).alias("zset-max-ziplist-value") =>
            .limits.zset_max_listpack_value_bytes;
        /// The size above which a HyperLogLog changes to the dense encoding.
        Param::memory("hll-sparse-max-bytes", 3000, 0..=i64::MAX) => .limits.hll_sparse_max_bytes;
        /// The default capacity of a new Bloom filter.
        Param::int("bf-initial-size", 100, 1..=bloom::CAPACITY_MAX).alias("bf.bloom-capacity") => bloom_capacity: u64;
        /// The default false positive rate of a new Bloom filter, between 0 and 1. Values above 0.25 are treated as 0.25.
        Param::custom("bf-error-rate", "0.01", custom::error_rate).alias("bf.bloom-fp-rate") => bloom_error_rate: f64;
        /// The default growth factor for each new layer of a Bloom filter. With 0, the filter does not grow.
        Param::int("bf-expansion-factor", 2, 0..=bloom::EXPANSION_MAX).alias("bf.bloom-expansion") => bloom_expansion: u32;
        /// The default capacity of a new Cuckoo filter. It counts as at least twice the bucket size.
        Param::int("cf-initial-size", 1024, 2..=cuckoo::CAPACITY_MAX) => cuckoo_capacity: u64;
        /// The default number of items in each bucket of a new Cuckoo filter. Larger buckets fill better, but cause more false positives.
        Param::int("cf-bucket-size", 2, 1..=255) => cuckoo_bucket_size: u8;
        /// The default number of items that an insertion may move before a new Cuckoo filter counts as full.
        Param::int("cf-max-iterations", 20, 1..=65535) => cuckoo_max_iterations: u16;
        /// The default growth factor for each new table of a Cuckoo filter. With 0, the filter does not grow.
        Param::int("cf-expansion-factor", 1, 0..=cuckoo::EXPANSION_MAX) => cuckoo_expansion: u16;
        /// The number of tables at which a Cuckoo filter rejects all further items.
        Param::int("cf-max-expansions", 32, 1..=65536) => cuckoo_max_tables: usize;
        /// The default retention of a new [time series](time-series.md), in milliseconds. 0 means no limit.
        Param::int("ts-retention-policy", 0, 0..=i64::MAX) => series_retention: u64;
        /// The default policy of a new time series for a sample whose timestamp exists already.
        Param::choice("ts-duplicate-policy", DuplicatePolicy::NAMES, "block") =>
            series_duplicates: DuplicatePolicy;
        /// The default for the first argument of IGNORE in a new time series.
        Param::int("ts-ignore-max-time-diff", 0, 0..=i64::MAX) => series_ignored_time: u64;
        /// The default for the second argument of IGNORE in a new time series.
        Param::custom("ts-ignore-max-val-diff", "0.000000", custom::ignored_value) => series_ignored_value: f64;
        /// The [compaction rules](time-series.md#compaction) of each series that TS.ADD, TS.INCRBY or TS.DECRBY creates.
        Param::custom("ts-compaction-policy", "", custom::compaction_policy) => series_policy: Vec<DefaultRule>;
        /// The ENCODING of the series that `ts-compaction-policy` creates.
        Param::choice("ts-encoding", SeriesEncoding::NAMES, "compressed") => series_encoding: SeriesEncoding;
        /// The default CHUNK_SIZE of a new time series. It is reported and saved for Redis, and does not affect memory.
        Param::custom("ts-chunk-size-bytes", "4096", custom::chunk_bytes) => series_chunk_bytes: ChunkBytes;
        /// Queries across shards use the threads of search.
        Param::int("ts-num-threads", 3, 1..=16).harmless();
        /// Queries across shards always use the current topology.
        Param::bool("ts-topology-events", true).harmless();
        /// Shards exchange time series in the protocol of search.
        Param::choice("ts-libmr-protocol", &["INTERNAL", "GEARS"], "INTERNAL").harmless();
    } };
}
pub(super) use rows;
