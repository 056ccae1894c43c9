//! The Search section of INFO.

use super::MetricsContext;

metrics! {
    pub struct Search(source: &MetricsContext<'_>) with {
        let indexes = source.server.data.indexes().current();
    } {
        /// Search indexes.
        search_number_of_indexes: usize = indexes.iter().count() => gauge("redis_search_number_of_indexes");
        /// Documents on this node, summed over all indexes.
        search_documents: usize = indexes.iter().map(|index| index.documents()).sum() => gauge("balas_search_documents");
        /// The estimated memory usage of the indexes.
        search_used_memory_indexes: usize = indexes.iter().map(|index| index.memory_bytes()).sum()
            => gauge("redis_search_used_memory_indexes_bytes");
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

impl Search {
    /// Returns the Search section, or `None` if this node has no search indexes.
    pub fn of(source: &MetricsContext<'_>) -> Option<Search> {
        source.server.data.indexes().is_any().then(|| Search::read(source))
    }
}
