//! Queries that select time series by their labels: TS.QUERYINDEX, TS.MGET, TS.MRANGE and TS.MREVRANGE.
//!
//! A slot is locked only to take a reference to a series. A write during the evaluation then copies the series' open chunk.

use crate::memory_limit::has_room_for;
use crate::series_lookup::SeriesLookup;
use crate::shard_request::{KeyScope, ShardQuery, ShardScope};
use crate::shards::retry_unsettled;
use crate::{Deadline, Result, SearchError, SearchService, patterns};
use keyspace::SharedObject;
use keyspace::object::TypedValue;
use keyspace::types::time_series::TimeSeriesValue;
use os::data_clock;
use protocol::{ReplyError, Slot};
use series::{BucketBudget, KeyName, LabelQuery, QueryOutput, SeriesMatch, SyntaxError};
use std::cell::RefCell;
use store::{AccessClock, IndexerLockMode};

const FORBIDDEN: ReplyError = ReplyError::fixed(
    "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter",
);

pub struct SeriesQuery {
    pub request: LabelQuery,
    /// Seeds the LFU counters' randomness. `None` if the query is no use of its series, as for CLIENT NO-TOUCH.
    touch_seed: Option<u64>,
    db: usize,
    /// The command's lowercase name and its arguments.
    words: Vec<Vec<u8>>,
    deadline: Deadline,
}

impl SeriesQuery {
    /// The FT._SHARD subcommand.
    pub const NAME: &str = "SERIES";
    /// The queue of these queries in a thread pool. No index has this address.
    pub const LANE: usize = 1;

    pub fn parse(
        db: usize,
        words: &[&[u8]],
        deadline: Deadline,
        touch_seed: Option<u64>,
    ) -> std::result::Result<SeriesQuery, SyntaxError> {
        let (command, args) = words.split_first().ok_or(SyntaxError::Arity)?;
        let request = LabelQuery::parse(command, args)?;
        // Like KEYS, a list of keys uses none of them.
        let touch_seed = touch_seed.filter(|_| !matches!(request.output, QueryOutput::Keys));
        Ok(SeriesQuery {
            request,
            touch_seed,
            db,
            words: words.iter().map(|word| word.to_vec()).collect(),
            deadline,
        })
    }
}

impl ShardQuery for SeriesQuery {
    type Part = Vec<SeriesMatch>;

    fn deadline(&self) -> &Deadline {
        &self.deadline
    }

    fn answer_in(&self, searches: &SearchService, scope: &KeyScope<'_>) -> Result<Vec<SeriesMatch>> {
        searches.series_here(self, Some(scope), IndexerLockMode::Background)
    }

    fn words(&self) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
        (vec![SeriesQuery::NAME.into(), self.db.to_string().into()], self.words.clone())
    }

    fn encode(&self, matches: &Vec<SeriesMatch>) -> Vec<u8> {
        let mut bytes = Vec::new();
        matches.iter().for_each(|found| found.encode(&mut bytes));
        bytes
    }

    fn decode(&self, mut bytes: &[u8]) -> Option<Vec<SeriesMatch>> {
        let row_len = self.request.row_len();
        std::iter::from_fn(|| (!bytes.is_empty()).then(|| SeriesMatch::decode(&mut bytes, row_len))).collect()
    }
}

impl SearchService {
    /// Returns the matching series in the order of their keys. `readable` are the user's key patterns, if it has any. As in
    /// Redis, a query for values fails if a match is not readable. A list of keys omits it.
    pub fn find_series(
        &self,
        query: &SeriesQuery,
        place: ShardScope,
        readable: Option<&[Box<[u8]>]>,
    ) -> Result<Vec<SeriesMatch>> {
        let mut matches = match place {
            ShardScope::Here(access) => self.series_here(query, None, access)?,
            ShardScope::AllShards { reads_here } => {
                let parts = retry_unsettled(&query.deadline, || self.gather_once(query, reads_here))?;
                let mut matches = Vec::from_iter(parts.into_iter().flatten());
                matches.sort_by(|a, b| a.key.cmp(&b.key));
                matches
            }
        };
        let found = matches.len();
        if let Some(is_readable) = readable.map(patterns::matcher) {
            matches.retain(|found| is_readable(&found.key));
        }
        if matches.len() < found && !matches!(query.request.output, QueryOutput::Keys) {
            return Err(FORBIDDEN.into());
        }
        // This is not left to the shards, because those of Balas 0.7.0 ignore the option.
        if query.request.omits_empty {
            matches.retain(|found| !found.cells.is_empty());
        }
        Ok(matches)
    }

    fn series_here(
        &self,
        query: &SeriesQuery,
        scope: Option<&KeyScope<'_>>,
        access: IndexerLockMode,
    ) -> Result<Vec<SeriesMatch>> {
        let lookup = SeriesLookup { data: &self.data, db: query.db, access, deadline: &query.deadline };
        let request = &query.request;
        let (mut matches, now_ms) = (Vec::new(), data_clock::now_ms());
        let (clock, mut budget) =
            (AccessClock::new(&self.config.settings_shared(), now_ms), BucketBudget::default());
        let rng = RefCell::new(fastrand::Rng::with_seed(query.touch_seed.unwrap_or(0)));
        let fetch = |key: &[u8], is_used: &dyn Fn(&TimeSeriesValue) -> bool| {
            lookup.with_slot(key, |mut slot| {
                let value = slot.get(key).filter(|entry| !entry.is_expired(now_ms))?.object_arc().cloned();
                if query.touch_seed.is_some() && series_of(&value).is_some_and(is_used) {
                    slot.get_and_touch(key, |bits| clock.read(bits, &mut rng.borrow_mut()));
                }
                value
            })
        };
        let is_match = |series: &TimeSeriesValue| request.filter.matches(&series.labels);
        lookup.each_candidate(Some(&request.filter), |key| {
            let (mut value, mut source) = (fetch(key, &is_match)?, None);
            if let Some(name) = series_of(&value)
                .filter(|series| request.wants_latest() && is_match(series))
                .and_then(|series| series.source())
            {
                source = self.source_at(key, name, |name| fetch(name, &|_| true))?;
                // The bucket may have closed since the first lookup.
                value = fetch(key, &|_| false)?;
            }
            if let Some(series) = series_of(&value).filter(|series| is_match(series))
                && scope.is_none_or(|scope| scope.accept(key))
            {
                let latest = series_of(&source).and_then(|source| series.latest_from(source));
                let found = request.evaluate(series, latest, &mut budget, has_room_for);
                matches.push(found.map_err(ReplyError::from)?.ok_or(SearchError::TooLarge)?);
            }
            Ok(())
        })?;
        Ok(matches)
    }

    /// Returns the value of `source`, which feeds `key`. Fails if a migration may have put it on another node.
    fn source_at(
        &self,
        key: &[u8],
        source: &KeyName,
        fetch: impl Fn(&[u8]) -> Result<Option<SharedObject>>,
    ) -> Result<Option<SharedObject>> {
        let (Some(routing), slot) = (self.routing(), Slot::of(key)) else { return fetch(source) };
        if Slot::of(source) != slot {
            return Ok(None);
        }
        match fetch(source)? {
            None if routing.migrating_to(slot).or(routing.importing_from(slot)).is_some() => {
                Err(SearchError::Unsettled)
            }
            value => Ok(value),
        }
    }
}

fn series_of(value: &Option<SharedObject>) -> Option<&TimeSeriesValue> {
    TimeSeriesValue::from_object(value.as_ref()?)
}
