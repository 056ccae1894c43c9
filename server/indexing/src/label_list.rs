//! TS.QUERYLABELS. Its result names no keys, so each shard applies the user's key patterns itself.

use crate::series_lookup::SeriesLookup;
use crate::shard_request::{KeyScope, ShardQuery, ShardScope};
use crate::shards::retry_unsettled;
use crate::{Deadline, Result, SearchService, patterns};
use keyspace::types::time_series::TimeSeriesValue;
use os::data_clock;
use series::{LabelList, LabelListing, SyntaxError};
use store::IndexerLockMode;

pub struct LabelListQuery {
    listing: LabelListing,
    db: usize,
    /// The user's key patterns, unless it may read all keys.
    readable: Option<Vec<Box<[u8]>>>,
    /// The command's arguments.
    words: Vec<Vec<u8>>,
    deadline: Deadline,
}

impl LabelListQuery {
    /// The FT._SHARD subcommand.
    pub const NAME: &str = "LABELS";

    pub fn parse(
        db: usize,
        words: &[&[u8]],
        deadline: Deadline,
        readable: Option<Vec<Box<[u8]>>>,
    ) -> std::result::Result<LabelListQuery, SyntaxError> {
        let listing = LabelListing::parse(words)?;
        Ok(LabelListQuery {
            listing,
            db,
            readable,
            words: words.iter().map(|word| word.to_vec()).collect(),
            deadline,
        })
    }
}

impl ShardQuery for LabelListQuery {
    type Part = LabelList;

    fn deadline(&self) -> &Deadline {
        &self.deadline
    }

    fn answer_in(&self, searches: &SearchService, scope: &KeyScope<'_>) -> Result<LabelList> {
        searches.labels_here(self, Some(scope), IndexerLockMode::Background)
    }

    fn words(&self) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
        let mut tail = patterns::words(self.readable.as_deref());
        tail.extend_from_slice(&self.words);
        (vec![LabelListQuery::NAME.into(), self.db.to_string().into()], tail)
    }

    fn encode(&self, list: &LabelList) -> Vec<u8> {
        list.encode()
    }

    fn decode(&self, bytes: &[u8]) -> Option<LabelList> {
        LabelList::decode(bytes)
    }
}

impl SearchService {
    pub fn list_labels(&self, query: &LabelListQuery, place: ShardScope) -> Result<LabelList> {
        match place {
            ShardScope::Here(access) => self.labels_here(query, None, access),
            ShardScope::AllShards { reads_here } => {
                let parts = retry_unsettled(&query.deadline, || self.gather_once(query, reads_here))?;
                Ok(LabelList(parts.into_iter().flat_map(|part| part.0).collect()))
            }
        }
    }

    fn labels_here(
        &self,
        query: &LabelListQuery,
        scope: Option<&KeyScope<'_>>,
        access: IndexerLockMode,
    ) -> Result<LabelList> {
        let lookup = SeriesLookup { data: &self.data, db: query.db, access, deadline: &query.deadline };
        let (listing, is_readable) = (&query.listing, query.readable.as_deref().map(patterns::matcher));
        let (mut list, now_ms) = (LabelList::default(), data_clock::now_ms());
        lookup.each_candidate(listing.filter.as_ref(), |key| {
            if is_readable.as_ref().is_some_and(|is_readable| !is_readable(key)) {
                return Ok(());
            }
            let labels = lookup.with_slot(key, |slot| {
                let entry = slot.get(key).filter(|entry| !entry.is_expired(now_ms))?;
                entry.collection::<TimeSeriesValue>().map(|series| series.labels.clone())
            })?;
            if let Some(labels) = labels
                && listing.matches(&labels)
                && scope.is_none_or(|scope| scope.accept(key))
            {
                listing.add(&labels, &mut list);
            }
            Ok(())
        })?;
        Ok(list)
    }
}
