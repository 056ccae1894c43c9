//! The Memory section of INFO.

use super::MetricsContext;
use super::values::{Decimal, HumanBytes, Percent};
use config::container::{self, ProcessCgroups};
use keyspace::compression::{CompressionMode, CompressionTotals};
use node::Server;
use os::memory;
use os::work_memory::{LUA, SNAPSHOT};
use scripting::ScriptingState;
use std::sync::atomic::Ordering::Relaxed;
use store::lazyfree;

/// The reported allocator. Claiming `jemalloc` would make tools expect jemalloc-specific features.
const ALLOCATOR: &str = "mimalloc-3";

metrics! {
    pub struct Memory(source: &MetricsContext<'_>) with {
        let MetricsContext { server, settings, .. } = source;
        let usage = MemoryBreakdown::of(server, source.used_bytes);
        let scripts = &server.scripts;
        let libraries = scripts.libraries.current();
        let compressed = CompressionTotals::now();
    } {
        /// Allocated memory, which maxmemory limits.
        used_memory: u64 = usage.used => gauge("redis_memory_used_bytes");
        used_memory_human: HumanBytes = HumanBytes(used_memory);
        /// The resident set size (RSS) of the process.
        used_memory_rss: u64 = usage.resident => gauge("redis_memory_used_rss_bytes");
        used_memory_rss_human: HumanBytes = HumanBytes(used_memory_rss);
        /// Peak allocated memory.
        used_memory_peak: u64 = usage.peak => gauge("redis_memory_used_peak_bytes");
        used_memory_peak_human: HumanBytes = HumanBytes(used_memory_peak);
        /// The Unix time of the peak.
        used_memory_peak_time: i64 = usage.peak_ms / 1000 => gauge("balas_memory_used_peak_timestamp_seconds");
        used_memory_peak_perc: Percent = Percent(usage.peak_percent());
        /// Allocated memory outside of the dataset.
        used_memory_overhead: u64 = usage.overhead => gauge("redis_memory_used_overhead_bytes");
        /// Memory allocated at startup.
        used_memory_startup: u64 = usage.startup => gauge("redis_memory_used_startup_bytes");
        /// Memory used by keys and values.
        used_memory_dataset: u64 = usage.dataset() => gauge("redis_memory_used_dataset_bytes");
        used_memory_dataset_perc: Percent = Percent(usage.dataset_percent());
        /// Memory handed out by the allocator.
        allocator_allocated: u64 = usage.used => gauge("redis_allocator_allocated_bytes");
        /// Memory in allocator pages that are in use or were recently in use.
        allocator_active: u64 = usage.allocator_resident => gauge("redis_allocator_active_bytes");
        /// The resident memory of the allocator.
        allocator_resident: u64 = usage.allocator_resident => gauge("redis_allocator_resident_bytes");
        /// Total system memory.
        total_system_memory: u64 = container::system_memory_bytes() => gauge("redis_total_system_memory_bytes");
        total_system_memory_human: HumanBytes = HumanBytes(total_system_memory);
        /// The container's memory limit, or 0 if there is none.
        container_memory_limit: u64 = ProcessCgroups::own().last_limit_bytes().unwrap_or(0)
            => gauge("balas_container_memory_limit_bytes");
        /// The eviction threshold derived from the container's memory limit, or 0 if maxmemory is low enough.
        container_maxmemory: u64 = server.data.limits().ceiling_bytes().unwrap_or(0)
            => gauge("balas_container_maxmemory_bytes");
        /// Memory used by Lua states.
        used_memory_lua: u64 = LUA.bytes() => gauge("redis_memory_used_lua_bytes");
        /// Memory used by Lua states, which scripts and functions share.
        used_memory_vm_eval: u64 = used_memory_lua => gauge("redis_memory_used_vm_eval_bytes");
        used_memory_lua_human: HumanBytes = HumanBytes(used_memory_lua);
        /// Memory used by cached scripts.
        used_memory_scripts_eval: u64 = scripts.cache.bytes() => gauge("redis_memory_used_scripts_eval_bytes");
        /// Cached scripts.
        number_of_cached_scripts: usize = scripts.cache.len() => gauge("redis_number_of_cached_scripts");
        /// Functions in all libraries.
        number_of_functions: usize = libraries.function_count() => gauge("redis_number_of_functions");
        /// Function libraries.
        number_of_libraries: usize = libraries.iter().len() => gauge("redis_number_of_libraries");
        /// Always 0, because functions have no Lua states of their own.
        used_memory_vm_functions: u64 = 0 => gauge("redis_memory_used_vm_functions_bytes");
        /// Memory used by all Lua states, in bytes.
        used_memory_vm_total: u64 = used_memory_lua => gauge("redis_memory_used_vm_total");
        used_memory_vm_total_human: HumanBytes = HumanBytes(used_memory_vm_total);
        /// Memory used by function libraries.
        used_memory_functions: u64 = functions_bytes(scripts) => gauge("redis_memory_used_functions_bytes");
        /// Memory used by cached scripts and function libraries.
        used_memory_scripts: u64 = used_memory_scripts_eval + used_memory_functions
            => gauge("redis_memory_used_scripts_bytes");
        used_memory_scripts_human: HumanBytes = HumanBytes(used_memory_scripts);
        /// The limit on allocated memory, or 0 if there is none.
        maxmemory: u64 = settings.maxmemory_bytes => gauge("redis_memory_max_bytes");
        maxmemory_human: HumanBytes = HumanBytes(maxmemory);
        maxmemory_policy: &'static str = settings.maxmemory_policy.name();
        /// The ratio of active allocator pages to allocated memory.
        allocator_frag_ratio: Decimal<2> = Decimal(usage.allocator_fragmentation_ratio())
            => gauge("redis_allocator_frag_ratio");
        /// Free memory within active allocator pages.
        allocator_frag_bytes: i64 = usage.allocator_fragmentation_bytes() => gauge("redis_allocator_frag_bytes");
        /// The ratio of the allocator's resident memory to its active pages.
        allocator_rss_ratio: Decimal<2> = Decimal(1.0) => gauge("redis_allocator_rss_ratio");
        /// The allocator's resident memory outside its active pages.
        allocator_rss_bytes: i64 = 0 => gauge("redis_allocator_rss_bytes");
        rss_overhead_ratio: Decimal<2> = Decimal(usage.resident_overhead_ratio());
        rss_overhead_bytes: i64 = usage.resident_overhead_bytes();
        /// The ratio of resident memory to allocated memory.
        mem_fragmentation_ratio: Decimal<2> = Decimal(usage.fragmentation_ratio())
            => gauge("redis_mem_fragmentation_ratio");
        /// Resident memory minus allocated memory.
        mem_fragmentation_bytes: i64 = usage.fragmentation_bytes() => gauge("redis_mem_fragmentation_bytes");
        /// Allocated memory that does not count toward maxmemory.
        mem_not_counted_for_evict: u64 = server.data.work_bytes()
            => gauge("redis_mem_not_counted_for_eviction_bytes");
        /// Memory held only for the current snapshot, mostly for keys modified since it started.
        mem_snapshot_buffer: u64 = usage.snapshot => gauge("balas_mem_snapshot_buffer_bytes");
        /// The snapshot buffer size above which writes wait, or 0 if there is no limit.
        snapshot_buffer_limit: u64 = server.data.limits().snapshot_bytes().unwrap_or(0)
            => gauge("balas_snapshot_buffer_limit_bytes");
        /// Memory used by the replication backlog.
        mem_replication_backlog: u64 = usage.log - usage.log_for_readers => gauge("redis_mem_replication_backlog_bytes");
        /// Memory used by the write log, including the backlog.
        mem_total_replication_buffers: u64 = usage.log => gauge("redis_mem_total_replication_buffers_bytes");
        /// Write log bytes retained for lagging replicas, beyond the backlog.
        mem_clients_slaves: u64 = usage.replicas => gauge("redis_mem_clients_slaves");
        /// Memory used by client connections, in bytes.
        mem_clients_normal: u64 = usage.clients => gauge("redis_mem_clients_normal");
        /// Memory used by cluster bus links.
        mem_cluster_links: u64 = usage.links => gauge("redis_mem_cluster_links_bytes");
        /// Data waiting to be written to the AOF.
        mem_aof_buffer: u64 = server.data.aof_behind_bytes() => gauge("redis_mem_aof_buffer_bytes");
        mem_allocator: &'static str = ALLOCATOR;
        /// The percentage of a core that defragmentation may currently use, or 0 if it is not running.
        active_defrag_running: u64 = server.data.defrag().cpu_percent().into() => gauge("redis_active_defrag_running");
        /// Values waiting to be freed in the background.
        lazyfree_pending_objects: usize = lazyfree::pending_objects() => gauge("redis_lazyfree_pending_objects");
        /// Values that were freed in the background.
        lazyfreed_objects: u64 = lazyfree::freed_objects() => gauge("redis_lazyfreed_objects");
        /// 1 if value-compression is on.
        compression_enabled: bool = settings.value_compression != CompressionMode::Off => gauge("balas_compression_enabled");
        compression_mode: &'static str = settings.value_compression.name();
        /// Hashes that are stored compressed.
        compression_hashes: u64 = compressed.hashes => gauge("balas_compression_hashes");
        /// Stream nodes that are stored compressed.
        compression_stream_nodes: u64 = compressed.stream_nodes => gauge("balas_compression_stream_nodes");
        /// Strings that are stored compressed.
        compression_strings: u64 = compressed.strings => gauge("balas_compression_strings");
        /// The original size of all values that value-compression has compressed.
        compression_plain_bytes: u64 = compressed.plain_bytes => gauge("balas_compression_plain_bytes");
        /// The stored size of those values.
        compression_stored_bytes: u64 = compressed.stored_bytes => gauge("balas_compression_stored_bytes");
        /// The additional memory that the dataset would need without compression.
        compression_saved_bytes: u64 = compressed.saved_bytes => gauge("balas_compression_saved_bytes");
        /// The part of the saved memory that strings account for.
        compression_saved_string_bytes: u64 = compressed.saved_string_bytes => gauge("balas_compression_saved_string_bytes");
        /// The part of the saved memory that list-compress-depth accounts for.
        compression_saved_list_bytes: u64 = compressed.saved_list_bytes => gauge("balas_compression_saved_list_bytes");
        /// Compression dictionaries in memory.
        compression_dictionaries: u64 = compressed.dictionaries => gauge("balas_compression_dictionaries");
        /// Compression dictionaries adopted since startup.
        compression_trainings: u64 = server.data.compression().trainings() => counter("balas_compression_trainings_total");
        /// 1 while stored values are being recompressed with the current dictionary.
        compression_converting: bool = server.data.compression().is_converting() => gauge("balas_compression_converting");
    }
}

/// The memory metrics shared by INFO and MEMORY STATS.
pub(crate) struct MemoryBreakdown {
    pub used: u64,
    pub peak: u64,
    /// The Unix time of `peak`.
    pub peak_ms: i64,
    pub resident: u64,
    /// Resident memory, excluding the executable and shared libraries.
    pub allocator_resident: u64,
    pub startup: u64,
    /// Memory outside the dataset: the startup baseline, the write log, connections, the cluster bus, the HTTP
    /// port and any snapshot.
    pub overhead: u64,
    /// Total memory used by the write log, the in-memory buffer that feeds the AOF and replicas.
    pub log: u64,
    /// The part of `log` retained for readers that have fallen behind.
    pub log_for_readers: u64,
    /// The part of the write log that is kept for replicas, beyond the backlog.
    pub replicas: u64,
    /// Memory retained only for the running snapshot.
    pub snapshot: u64,
    pub clients: u64,
    /// Memory used by cluster bus links.
    pub links: u64,
}

impl MemoryBreakdown {
    pub(crate) fn now(server: &Server) -> MemoryBreakdown {
        MemoryBreakdown::of(server, memory::used_bytes())
    }

    fn of(server: &Server, used: u64) -> MemoryBreakdown {
        let stats = &server.stats;
        let (peak, peak_ms) = stats.note_memory(used);
        let startup = stats.startup_memory_bytes.load(Relaxed).min(used);
        let (log, log_for_readers) = server.data.log().memory_bytes();
        let clients = server.client_memory.total();
        let links = server.cluster.as_ref().map_or(0, |cluster| cluster.links_bytes());
        let snapshot = SNAPSHOT.bytes();
        let overhead = (startup + log + clients + links + snapshot + memory::http_bytes()).min(used);
        let memory::ResidentMemory { total_bytes: resident, anonymous_bytes: allocator_resident } =
            memory::resident();
        MemoryBreakdown {
            used,
            peak,
            peak_ms,
            resident,
            allocator_resident,
            startup,
            overhead,
            log,
            log_for_readers,
            replicas: if server.replication.has_replicas() { log_for_readers } else { 0 },
            snapshot,
            clients,
            links,
        }
    }

    pub(crate) fn dataset(&self) -> u64 {
        self.used - self.overhead
    }

    /// Returns the dataset's size as a percentage of the memory in use above the startup baseline.
    pub(crate) fn dataset_percent(&self) -> f64 {
        percent(self.dataset(), self.used - self.startup)
    }

    pub(crate) fn peak_percent(&self) -> f64 {
        percent(self.used, self.peak)
    }

    pub(crate) fn fragmentation_ratio(&self) -> f64 {
        self.resident as f64 / self.used.max(1) as f64
    }

    pub(crate) fn fragmentation_bytes(&self) -> i64 {
        self.resident as i64 - self.used as i64
    }

    /// Returns the allocator's resident memory minus the allocated memory, clamped at 0. The difference can be
    /// negative, because allocated pages are not resident until they are written.
    pub(crate) fn allocator_fragmentation_bytes(&self) -> i64 {
        self.allocator_resident.saturating_sub(self.used) as i64
    }

    pub(crate) fn allocator_fragmentation_ratio(&self) -> f64 {
        1.0 + self.allocator_fragmentation_bytes() as f64 / self.used.max(1) as f64
    }

    pub(crate) fn resident_overhead_bytes(&self) -> i64 {
        (self.resident - self.allocator_resident) as i64
    }

    pub(crate) fn resident_overhead_ratio(&self) -> f64 {
        1.0 + self.resident_overhead_bytes() as f64 / self.allocator_resident.max(1) as f64
    }
}

fn percent(part: u64, whole: u64) -> f64 {
    part as f64 * 100.0 / whole.max(1) as f64
}

/// Returns the memory used by function libraries, in bytes.
pub(crate) fn functions_bytes(scripts: &ScriptingState) -> u64 {
    scripts.libraries.current().iter().map(|library| library.memory_bytes() as u64).sum()
}
