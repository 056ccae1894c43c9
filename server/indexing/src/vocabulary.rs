//! The parts of shards in FT.TAGVALS and FT.SPELLCHECK.

use crate::question::{Query, Question, Scope};
use crate::{Result, Searches};
use search::{Args, Definition, SpellCheck, TagValues, TermCounts};
use store::Access;

impl Question for TagValues {
    const NAME: &str = "TAGVALS";
    type Part = TermCounts;

    fn parse(definition: &Definition, args: Args<'_>) -> std::result::Result<Self, search::Error> {
        TagValues::parse(definition, args)
    }

    fn answer(
        searches: &Searches,
        query: &Query<Self>,
        scope: Option<&Scope<'_>>,
        access: Access,
    ) -> Result<TermCounts> {
        searches.read_index(query, scope, access, |index, is_visible, is_late| {
            query.request.count(index, is_visible, is_late)
        })
    }

    fn encode(&self, counts: &TermCounts) -> Vec<u8> {
        counts.encode()
    }

    fn decode(&self, bytes: &[u8]) -> Option<TermCounts> {
        TermCounts::decode(bytes)
    }
}

impl Question for SpellCheck {
    const NAME: &str = "SPELLCHECK";
    const HAS_DIALECT: bool = true;
    type Part = TermCounts;

    fn parse(definition: &Definition, args: Args<'_>) -> std::result::Result<Self, search::Error> {
        SpellCheck::parse(definition, args)
    }

    fn answer(
        searches: &Searches,
        query: &Query<Self>,
        scope: Option<&Scope<'_>>,
        access: Access,
    ) -> Result<TermCounts> {
        searches.read_index(query, scope, access, |index, is_visible, is_late| {
            query.request.count(index, is_visible, is_late)
        })
    }

    fn encode(&self, counts: &TermCounts) -> Vec<u8> {
        counts.encode()
    }

    fn decode(&self, bytes: &[u8]) -> Option<TermCounts> {
        TermCounts::decode(bytes)
    }
}
