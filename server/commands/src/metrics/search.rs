//! The Search section of INFO.

use super::MetricsContext;
use command_table::table;
use store::LiveIndex;

/// The commands that run a query or continue one.
const QUERY_COMMANDS: [&str; 5] = ["ft.search", "ft.aggregate", "ft.hybrid", "ft.profile", "ft.cursor|read"];

metrics! {
    pub struct Search(source: &MetricsContext<'_>) with {
        let indexes = source.server.data.indexes().current();
        let count = |is_counted: fn(&LiveIndex) -> bool| indexes.iter().filter(|index| is_counted(index)).count();
        let sizes = || indexes.iter().map(|index| index.memory_bytes());
        let queries = QUERY_COMMANDS.iter().filter_map(|name| table().find_full(name.as_bytes()));
    } {
        /// Search indexes.
        search_number_of_indexes: usize = indexes.iter().count() => gauge("redis_search_number_of_indexes");
        /// Indexes that are running a query or indexing.
        search_number_of_active_indexes: usize = count(|index| is_queried(index) || is_indexing(index))
            => gauge("redis_search_number_of_active_indexes");
        /// Indexes that are running a query.
        search_number_of_active_indexes_running_queries: usize = count(is_queried)
            => gauge("redis_search_number_of_active_indexes_running_queries");
        /// Indexes that have keys to scan, changes to apply or vectors to link.
        search_number_of_active_indexes_indexing: usize = count(is_indexing)
            => gauge("redis_search_number_of_active_indexes_indexing");
        /// Documents on this node, summed over all indexes.
        search_documents: usize = indexes.iter().map(|index| index.documents()).sum() => gauge("balas_search_documents");
        /// The same number of documents, under the name that Redis uses.
        search_total_num_docs_in_indexes: usize = search_documents => gauge("redis_search_total_num_docs_in_indexes");
        /// The estimated memory usage of the indexes.
        search_used_memory_indexes: usize = sizes().sum() => gauge("redis_search_used_memory_indexes_bytes");
        /// The estimated memory usage of the smallest index.
        search_smallest_memory_index: usize = sizes().min().unwrap_or(0) => gauge("redis_search_smallest_memory_index_bytes");
        /// The estimated memory usage of the largest index.
        search_largest_memory_index: usize = sizes().max().unwrap_or(0) => gauge("redis_search_largest_memory_index_bytes");
        /// The estimated memory usage of all vector fields.
        search_used_memory_vector_index: usize = indexes.iter().map(|index| index.vector_bytes()).sum()
            => gauge("redis_search_used_memory_vector_index_bytes");
        /// Cursors that are waiting for FT.CURSOR READ.
        search_global_idle_user: usize = source.server.searches.idle_cursors() => gauge("redis_search_global_idle_user");
        /// Calls of FT.SEARCH, FT.AGGREGATE, FT.HYBRID, FT.PROFILE and FT.CURSOR READ.
        search_total_query_commands: u64 = queries.map(|command| source.server.stats.command(command.id)[0]).sum()
            => counter("redis_search_query_commands_total");
        /// Documents that the existing indexes have rejected because of an invalid value.
        search_errors_indexing_failures: u64 = indexes.iter().map(|index| index.failures()).sum()
            => gauge("redis_search_errors_indexing_failures");
        /// Indexes that are still scanning existing keys.
        search_scanning_indexes: usize = indexes.iter().filter(|index| index.scanned() < 1.0).count()
            => gauge("balas_search_scanning_indexes");
        /// Key changes waiting to be indexed.
        search_pending_changes: usize = indexes.iter().map(|index| index.pending_changes()).sum()
            => gauge("balas_search_pending_changes");
        /// Vectors not yet linked into their graph, which every search must compare individually.
        search_unlinked_vectors: usize = indexes.iter().map(|index| index.unlinked_vectors()).sum()
            => gauge("balas_search_unlinked_vectors");
    }
}

fn is_queried(index: &LiveIndex) -> bool {
    index.running_searches() > 0
}

fn is_indexing(index: &LiveIndex) -> bool {
    index.scanned() < 1.0 || index.pending_changes() > 0 || index.unlinked_vectors() > 0
}
