//! The per-shard side of FT.TAGVALS and FT.SPELLCHECK.

use crate::shard_request::{KeyScope, PreparedQuery, ShardRequest};
use crate::{Result, SearchService};
use search::{Args, IndexDefinition, SpellCheckRequest, TagValsRequest, TermCounts};
use store::IndexerLockMode;

/// Implements [`ShardRequest`] for a type whose method `count` returns [`TermCounts`].
macro_rules! counts_terms {
    ($request:ty, name: $name:literal, has_dialect: $has_dialect:literal) => {
        impl ShardRequest for $request {
            const NAME: &str = $name;
            const HAS_DIALECT: bool = $has_dialect;
            type Part = TermCounts;

            fn parse(
                definition: &IndexDefinition,
                args: Args<'_>,
            ) -> std::result::Result<Self, search::Error> {
                <$request>::parse(definition, args)
            }

            fn answer(
                searches: &SearchService,
                query: &PreparedQuery<Self>,
                scope: Option<&KeyScope<'_>>,
                access: IndexerLockMode,
            ) -> Result<TermCounts> {
                searches.read_index(query, scope, access, |index, is_visible, is_timed_out| {
                    query.request.count(index, is_visible, is_timed_out)
                })
            }

            fn encode(&self, counts: &TermCounts) -> Vec<u8> {
                counts.encode()
            }

            fn decode(&self, bytes: &[u8]) -> Option<TermCounts> {
                TermCounts::decode(bytes)
            }
        }
    };
}

counts_terms!(TagValsRequest, name: "TAGVALS", has_dialect: false);
counts_terms!(SpellCheckRequest, name: "SPELLCHECK", has_dialect: true);
