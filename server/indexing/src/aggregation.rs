//! Runs FT.AGGREGATE and the searches of FT.HYBRID.

use crate::shard_request::{KeyScope, PreparedQuery, ShardRequest, ShardScope, pattern_options};
use crate::{Result, SearchService};
use config::Settings;
use os::random;
use search::{
    AggregationPlan, Args, HybridSearch, IndexDefinition, NodeOptions, ResultTable, RoundPlan, RowQueue,
    SearchHits, SourceValue,
};
use std::cell::Cell;
use store::IndexerLockMode;

impl ShardRequest for AggregationPlan {
    const NAME: &str = "AGGREGATE";
    const HAS_DIALECT: bool = true;
    type Part = RowQueue;

    fn parse(
        definition: &IndexDefinition,
        args: Args<'_>,
    ) -> std::result::Result<AggregationPlan, search::Error> {
        AggregationPlan::parse(definition, args)
    }

    fn node_options(settings: &Settings) -> NodeOptions {
        // Treat values that overflow `i32`, including the default of 2^31, as no limit.
        let max = i32::try_from(settings.search_max_aggregate_results).ok();
        NodeOptions { max_results: max.and_then(|max| max.try_into().ok()), ..pattern_options(settings) }
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.request().timeout_ms()
    }

    fn needs_only(&self, _: &IndexDefinition, count: usize) -> bool {
        self.needs_only(count)
    }

    fn answer(
        searches: &SearchService,
        query: &PreparedQuery<Self>,
        scope: Option<&KeyScope<'_>>,
        access: IndexerLockMode,
    ) -> Result<RowQueue> {
        let live = &query.index;
        let written = query.index.journal().follow();
        let lacks_keys = Cell::new(false);
        let read_key = |key: &[u8], read: &mut dyn FnMut(SourceValue<'_>, bool)| {
            let has_changed = || written.may_contain(key) || access.has_skipped(live, key);
            if searches.read_key(query, key, access, |source| read(source, has_changed()))?.is_none() {
                lacks_keys.set(true);
                // The key is gone, and may have migrated. The migration target is queried after this node, and skips
                // the keys in `counted`. Remove the key from that set, so that the target can include it.
                if let Some(scope) = scope {
                    scope.counted.borrow_mut().remove(key);
                }
            }
            Ok(())
        };
        let rows = searches.read_index(query, scope, access, |index, is_visible, is_timed_out| {
            query.request.scan((&live.definition, index), is_visible, &read_key, random::seed(), is_timed_out)
        })?;
        if lacks_keys.get() && searches.is_gone(live) { Err(search::Error::Altered.into()) } else { Ok(rows) }
    }

    fn encode(&self, rows: &RowQueue) -> Vec<u8> {
        rows.encode()
    }

    fn decode(&self, bytes: &[u8]) -> Option<RowQueue> {
        RowQueue::decode(bytes)
    }
}

impl SearchService {
    pub fn aggregate(
        &self,
        query: &PreparedQuery<AggregationPlan>,
        place: ShardScope,
    ) -> Result<ResultTable> {
        // If concurrent writes have invalidated the two rounds, a single round is still correct.
        if let Some(rounds) = query.request.rounds
            && let Some(table) = self.aggregate_in(rounds, query, place)?
        {
            return Ok(table);
        }
        Ok(query.request.finish(self.ask(query, place)?, random::seed(), &|| query.deadline.has_passed())?)
    }

    fn aggregate_in(
        &self,
        rounds: RoundPlan,
        query: &PreparedQuery<AggregationPlan>,
        place: ShardScope,
    ) -> Result<Option<ResultTable>> {
        let is_timed_out = &|| query.deadline.has_passed();
        let selected = self.aggregate(&query.other(rounds.select_args(&query.args))?, place)?;
        let references = selected.clone().take_keys(usize::MAX, is_timed_out)?;
        let loaded = self.aggregate(&query.other(rounds.load_args(&query.args, &references))?, place)?;
        Ok(query.request.finish_rounds(rounds, [selected, loaded], random::seed(), is_timed_out)?)
    }

    /// Runs the SEARCH and VSIM clauses of FT.HYBRID, and returns their hits in that order.
    pub fn search_both(
        &self,
        query: &PreparedQuery<HybridSearch>,
        place: ShardScope,
    ) -> Result<[SearchHits; 2]> {
        let [text, vector] = query.request.searches.clone();
        Ok([self.search(&query.other(text)?, place)?, self.search(&query.other(vector)?, place)?])
    }

    pub fn hybrid(&self, query: &PreparedQuery<HybridSearch>, place: ShardScope) -> Result<ResultTable> {
        let args = query.request.fuse(&self.search_both(query, place)?, &|| query.deadline.has_passed())?;
        self.aggregate(&query.other(args)?, place)
    }
}
