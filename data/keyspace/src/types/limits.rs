//! The thresholds at which collections change their encoding.

/// Encoding thresholds, passed to every operation that can grow a collection. The defaults match Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EncodingLimits {
    /// Positive: the maximum number of elements per list node. Negative: the maximum size of a node, from -1
    /// for 4 KB to -5 for 64 KB.
    pub list_max_listpack_size: i32,
    /// The number of nodes to leave uncompressed at each end of a new list. 0 disables compression.
    pub list_compress_depth: usize,
    /// List elements of at least this size have a node of their own.
    pub list_plain_node_bytes: usize,
    pub hash_max_listpack_entries: usize,
    pub hash_max_listpack_value_bytes: usize,
    pub set_max_intset_entries: usize,
    pub set_max_listpack_entries: usize,
    pub set_max_listpack_value_bytes: usize,
    pub zset_max_listpack_entries: usize,
    pub zset_max_listpack_value_bytes: usize,
    /// 0 means no limit.
    pub stream_node_max_bytes: usize,
    /// 0 means no limit.
    pub stream_node_max_entries: usize,
    /// Whether the interior nodes of streams are compressed.
    pub compresses_streams: bool,
    /// The default IDMP (idempotency) limits for new streams.
    pub stream_idmp_duration_seconds: u64,
    pub stream_idmp_max_size: u64,
    /// The maximum size of a sparse HyperLogLog. Larger ones are dense.
    pub hll_sparse_max_bytes: usize,
}

impl Default for EncodingLimits {
    fn default() -> Self {
        EncodingLimits {
            list_max_listpack_size: -2,
            list_compress_depth: 0,
            list_plain_node_bytes: 1 << 30,
            hash_max_listpack_entries: 512,
            hash_max_listpack_value_bytes: 64,
            set_max_intset_entries: 512,
            set_max_listpack_entries: 128,
            set_max_listpack_value_bytes: 64,
            zset_max_listpack_entries: 128,
            zset_max_listpack_value_bytes: 64,
            stream_node_max_bytes: 4096,
            stream_node_max_entries: 100,
            compresses_streams: false,
            stream_idmp_duration_seconds: 100,
            stream_idmp_max_size: 100,
            hll_sparse_max_bytes: 3000,
        }
    }
}
