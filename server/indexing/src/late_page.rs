//! Deep pagination in a cluster. With a large offset, each shard would send the content of every hit up to the end of
//! the page.
//!
//! To avoid that, a first search finds only the page's keys. A second search, restricted to those keys, loads their
//! content.

use crate::local::MAX_RETRIES;
use crate::shard_request::{PreparedQuery, ShardScope};
use crate::{Result, SearchService};
use search::{Hit, SearchHits};

impl PreparedQuery {
    /// Returns a copy of this query with extra options, which override the existing ones.
    fn with(&self, options: &[&[u8]], patterns: Option<Vec<Box<[u8]>>>) -> Result<PreparedQuery> {
        Ok(PreparedQuery {
            patterns,
            ..self.other(self.args.as_argv().iter().chain(options.iter().copied()).collect())?
        })
    }
}

impl SearchService {
    /// Runs FT.SEARCH and returns the requested page of hits.
    pub fn search(&self, query: &PreparedQuery, place: ShardScope) -> Result<SearchHits> {
        if let ShardScope::Here(access) = place {
            return self.search_here(query, None, access);
        }
        let gather = |query: &PreparedQuery| self.ask(query, place).map(|parts| query.request.page(parts));
        if !query.request.wants_content() || !query.request.is_deep_page() {
            return gather(query);
        }
        let for_keys = query.with(&[b"NOCONTENT"], query.patterns.clone())?;
        let mut repetitions = 0..MAX_RETRIES;
        loop {
            let page = gather(&for_keys)?;
            if page.hits.is_empty() {
                return Ok(page);
            }
            let keys = page.hits.iter().map(Hit::key);
            let len = page.hits.len().to_string();
            let options = [&b"LIMIT"[..], b"0", len.as_bytes(), b"INKEYS", len.as_bytes()];
            let mut loaded = gather(&query.with(&Vec::from_iter(options.into_iter().chain(keys)), None)?)?;
            // Keep the first search's scores. A normalized score depends on all matches, and the second search saw only
            // the page's keys.
            loaded.take_scores(&page);
            let mut hits = loaded.hits;
            query.request.sort(&mut hits);
            let gone = (page.hits.len() - hits.len()) as u64;
            if gone == 0 || repetitions.next().is_none() {
                return Ok(SearchHits { total: page.total.saturating_sub(gone), hits, ..page });
            }
        }
    }
}
