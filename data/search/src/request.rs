//! A parsed FT.SEARCH request, and how it merges, pages and loads hits.

use crate::arguments::{ArgCursor, Args};
use crate::deadline::TimeoutChecker;
use crate::definition::{FieldPath, IndexDefinition, KeyType};
use crate::document::SourceValue;
use crate::error::Error;
use crate::highlight::{HighlightOptions, QueryTerms};
use crate::hits::{Hit, HitOrder, SearchHits};
use crate::node_options::NodeOptions;
use crate::options::{ParsedSearchOptions, ReturnField};
use crate::query::{self, FieldSet, Query, TextFieldMask};
use crate::scoring::Scorer;
use crate::words::Language;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SortKey {
    /// The nth field of the schema.
    Field(usize),
    /// The distance from the query's nth vector clause.
    Distance(usize),
}

/// The fields to return for each hit. They appear in the reply in the order of this struct's members.
#[derive(Clone, Default, Debug)]
pub(crate) struct ReplyFields {
    /// Each distance's name, and the index of its vector clause.
    pub distances: Vec<(Vec<u8>, usize)>,
    stored: Vec<(Vec<u8>, FieldPath)>,
    /// Whether to also return all fields of a hash, or the whole JSON document.
    has_all: bool,
}

#[derive(Clone, Debug)]
pub struct SearchRequest {
    pub(crate) query: Query,
    pub(crate) sort_key: Option<SortKey>,
    pub(crate) order: HitOrder,
    offset: usize,
    limit: usize,
    /// The fields to return, or `None` with NOCONTENT or `RETURN 0`.
    pub(crate) content: Option<ReplyFields>,
    pub(crate) scorer: Scorer,
    pub(crate) with_scores: bool,
    pub(crate) explains_score: bool,
    pub(crate) with_payloads: bool,
    payload: Option<FieldPath>,
    markup: Option<HighlightOptions>,
    pub(crate) language: Language,
    pub(crate) with_sort_keys: bool,
    /// Whether WITHSORTKEYS returns a numeric sort key as the string stored in the hash. Redis does this if the field
    /// is not SORTABLE and all hash fields are returned.
    pub(crate) shows_stored_sort_key: bool,
    /// Whether a JSON path returns an array of all its matches, as it does with `DIALECT 3` and later.
    pub(crate) returns_arrays: bool,
    pub(crate) node: NodeOptions,
    timeout_ms: Option<u64>,
}

/// Returns the index of the vector clause whose distance is called `name`.
fn distance_named(query: &Query, name: &[u8]) -> Option<usize> {
    query.similarities().position(|to| to.alias.as_deref() == Some(name))
}

fn check_aliases(definition: &IndexDefinition, query: &Query) -> Result<(), Error> {
    for (place, to) in query.similarities().enumerate() {
        let Some(alias) = &to.alias else { continue };
        if definition.field(alias).is_some() {
            return Err(Error::PropertyExists(alias.into()));
        }
        if distance_named(query, alias) != Some(place) {
            return Err(Error::DuplicateProperty(alias.into()));
        }
    }
    Ok(())
}

impl ReplyFields {
    /// Maps each field name in the reply to the schema's TEXT fields that index its value.
    fn text_fields<'a>(&'a self, definition: &'a IndexDefinition) -> BTreeMap<&'a Vec<u8>, TextFieldMask> {
        let all = definition.fields.iter().map(|field| (&field.location.identifier, &field.location));
        let named =
            all.filter(|_| self.has_all).chain(self.stored.iter().map(|(name, location)| (name, location)));
        named
            .map(|(name, location)| (name, definition.text_fields(|field| field.location == *location)))
            .collect()
    }

    fn everything(definition: &IndexDefinition, query: &Query, sort_key: Option<SortKey>) -> ReplyFields {
        let aliases =
            query.similarities().enumerate().filter_map(|(place, to)| Some((to.alias.clone()?, place)));
        let mut content = ReplyFields { distances: aliases.collect(), stored: Vec::new(), has_all: true };
        if let Some(SortKey::Field(place)) = sort_key {
            let field = &definition.fields[place];
            content.stored.push((field.name.clone(), field.location.clone()));
        }
        content
    }

    fn listed(definition: &IndexDefinition, query: &Query, returned: &[ReturnField<'_>]) -> ReplyFields {
        let mut content = ReplyFields::default();
        let mut names = BTreeSet::new();
        for &(identifier, name) in returned.iter().filter(|(_, name)| names.insert(*name)) {
            if let Some(place) = distance_named(query, identifier) {
                content.distances.push((name.to_vec(), place));
            } else if let Some((_, field)) = definition.field(identifier) {
                content.stored.push((name.to_vec(), field.location.clone()));
            } else if definition.key_type() == KeyType::Hash || identifier.starts_with(b"$") {
                // An invalid path yields no value, like a missing field.
                let location = FieldPath::parse(identifier, definition.key_type());
                content.stored.extend(location.map(|location| (name.to_vec(), location)));
            }
        }
        content
    }
}

impl SearchRequest {
    /// Parses the arguments after `FT.SEARCH name`.
    pub fn parse(definition: &IndexDefinition, args: Args<'_>) -> Result<SearchRequest, Error> {
        let mut cursor = ArgCursor(args);
        let text = cursor.value("the query")?;
        let mut options = ParsedSearchOptions::parse(definition, cursor.0)?;
        let mut query = query::parse(text, definition, &options.context)?;
        query.restrict(std::mem::take(&mut options.conditions));
        check_aliases(definition, &query)?;
        let sort_key = options.sort_by.map(|(name, _)| {
            let field = || definition.field(name).map(|(place, _)| SortKey::Field(place));
            let key = distance_named(&query, name).map(SortKey::Distance).or_else(field);
            key.ok_or_else(|| Error::UnknownProperty(name.into()))
        });
        let sort_key = sort_key.transpose()?;
        let content = match options.returned.as_deref() {
            _ if options.no_content => None,
            Some([]) => None,
            Some(returned) => Some(ReplyFields::listed(definition, &query, returned)),
            None => Some(ReplyFields::everything(definition, &query, sort_key)),
        };
        let shows_stored_sort_key = definition.key_type() == KeyType::Hash
            && content.as_ref().is_some_and(|content| content.has_all)
            && matches!(sort_key, Some(SortKey::Field(place)) if !definition.fields[place].is_sortable);
        let returns_arrays = options.dialect >= Some(3);
        if returns_arrays && options.markup.is_some() && definition.key_type() == KeyType::Json {
            return Err(Error::Unsupported("HIGHLIGHT or SUMMARIZE of JSON in this dialect".into()));
        }
        let (offset, limit) = options.limit.unwrap_or((0, 10));
        Ok(SearchRequest {
            query,
            sort_key,
            order: options.sort_by.map_or(HitOrder::Score, |(_, order)| order),
            offset,
            limit,
            content,
            scorer: options.scorer()?,
            with_scores: options.with_scores,
            explains_score: options.explains_score,
            with_payloads: options.with_payloads,
            payload: definition.rules.payload.map(|place| definition.rules.inputs[place].location.clone()),
            markup: options.markup,
            language: options.context.language.unwrap_or(definition.language),
            with_sort_keys: options.with_sort_keys,
            shows_stored_sort_key,
            returns_arrays,
            node: options.context.node,
            timeout_ms: options.timeout_ms,
        })
    }

    /// Returns the TIMEOUT argument, if given. Redis treats 0 as no limit.
    pub fn timeout_ms(&self) -> Option<u64> {
        self.timeout_ms
    }

    /// Whether the reply includes document fields or payloads. If so, each hit needs [`SearchRequest::load`].
    pub fn wants_content(&self) -> bool {
        self.with_payloads
            || self.content.as_ref().is_some_and(|content| content.has_all || !content.stored.is_empty())
    }

    /// Whether matching and sorting use only the first `count` schema fields. If so, the request need not wait for
    /// fields appended by FT.ALTER to be indexed.
    pub fn needs_only(&self, definition: &IndexDefinition, count: usize) -> bool {
        self.fields(definition).last().is_none_or(|&last| last < count)
    }

    /// Returns the fields used for matching and sorting. Fields that only affect scores are excluded.
    pub(crate) fn fields(&self, definition: &IndexDefinition) -> FieldSet {
        let mut fields = FieldSet::from_iter(self.query.similarities().map(|to| to.field));
        let mut texts = 0;
        self.query.filter.add_fields(&mut fields, &mut texts);
        fields.extend(
            (0..definition.fields.len()).filter(|&place| definition.fields[place].text_bit() & texts != 0),
        );
        if let Some(SortKey::Field(field)) = self.sort_key {
            fields.insert(field);
        }
        fields
    }

    /// Whether the LIMIT offset is larger than the page size. Most hits are then skipped, so the caller first asks the
    /// shards for keys only, without their fields.
    pub fn is_deep_page(&self) -> bool {
        self.offset > self.limit
    }

    /// Returns the number of top hits needed to produce the page.
    pub(crate) fn page_end(&self) -> usize {
        self.offset + self.limit
    }

    /// Copies the requested fields from the key's value into `hit`. Stops early if `is_timed_out` returns true.
    pub fn load(&self, hit: &mut Hit, source: SourceValue<'_>, is_timed_out: &dyn Fn() -> bool) {
        let value_at = |location: &FieldPath| match source {
            SourceValue::Hash { hash, now_ms } => {
                Some(Some(hash.live(now_ms).get(&location.identifier)?.to_vec()))
            }
            SourceValue::Json(document) => self.json_value(&location.select(document)),
        };
        hit.payload = self.payload.as_ref().filter(|_| self.with_payloads).and_then(value_at).flatten();
        let Some(content) = &self.content else { return };
        let stored = content.stored.iter().take_while(|_| !is_timed_out());
        hit.fields =
            stored.filter_map(|(name, location)| Some((name.clone(), value_at(location)?))).collect();
        match source {
            _ if !content.has_all || is_timed_out() => {}
            SourceValue::Hash { hash, now_ms } => {
                let is_taken = |name: &Vec<u8>| {
                    content.stored.iter().any(|(taken, _)| taken == name)
                        || self.payload.as_ref().is_some_and(|payload| payload.identifier == *name)
                        || content.distances.iter().any(|(taken, _)| taken == name)
                };
                let all = hash.live(now_ms).iter().map(|(name, value)| (name.to_vec(), Some(value.to_vec())));
                hit.fields.extend(all.filter(|(name, _)| !is_taken(name)));
            }
            SourceValue::Json(document) => {
                hit.fields.extend(self.json_value(&[document.view()]).map(|text| (b"$".to_vec(), text)));
            }
        }
    }

    /// Formats a JSON path's matches for the reply. Returns `None` if there are none, and `Some(None)` for null.
    pub(crate) fn json_value(&self, matches: &[json::JsonValueView<'_>]) -> Option<Option<Vec<u8>>> {
        let first = *matches.first()?;
        let mut text = Vec::new();
        if self.returns_arrays {
            for (at, value) in matches.iter().enumerate() {
                text.push(if at == 0 { b'[' } else { b',' });
                value.write(&mut text);
            }
            text.push(b']');
        } else if first.is_null() {
            return Some(None);
        } else if let Some(string) = first.as_str() {
            text.extend_from_slice(string.as_bytes());
        } else if let Some(flag) = first.as_bool() {
            text.push(if flag { b'1' } else { b'0' });
        } else {
            first.write(&mut text);
            if text.ends_with(b".0") {
                text.truncate(text.len() - 2);
            }
        }
        Some(Some(text))
    }

    /// Merges the shards' hits into the requested page. A key returned by several shards counts once.
    pub fn page(&self, shards: Vec<SearchHits>) -> SearchHits {
        let mut total = shards.iter().fold(0, |total: u64, shard| total.saturating_add(shard.total));
        let max_score = shards.iter().fold(0.0, |max, shard| shard.max_score.max(max));
        let may_have_duplicates = shards.len() > 1;
        let mut hits: Vec<Hit> = shards.into_iter().flat_map(|shard| shard.hits).collect();
        if may_have_duplicates {
            let len = hits.len();
            hits.sort_by(|a, b| a.key.cmp(&b.key).then_with(|| self.order.compare(&a.rank(), &b.rank())));
            hits.dedup_by(|a, b| a.key == b.key);
            total = total.saturating_sub((len - hits.len()) as u64);
        }
        if let Some(knn) = &self.query.knn {
            hits.sort_by(|a, b| HitOrder::Distance.compare(&a.rank(), &b.rank()));
            hits.truncate(knn.k);
            total = total.min(knn.k as u64);
        }
        self.sort(&mut hits);
        hits.truncate(self.page_end());
        hits.drain(..self.offset.min(hits.len()));
        if self.scorer == Scorer::Bm25Norm && max_score > 0.0 {
            hits.iter_mut().for_each(|hit| hit.score = (hit.score / max_score).min(1.0));
        }
        SearchHits { total, hits, max_score: 0.0 }
    }

    /// Applies HIGHLIGHT and SUMMARIZE to the TEXT fields of a loaded page.
    pub fn mark_up(
        &self,
        definition: &IndexDefinition,
        page: &mut SearchHits,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        let (Some(markup), Some(content)) = (&self.markup, &self.content) else { return Ok(()) };
        let texts = content.text_fields(definition);
        let query_terms = QueryTerms::new(&self.query.filter, self.language);
        let deadline = TimeoutChecker::new(is_timed_out);
        for (name, value) in page.hits.iter_mut().flat_map(|hit| &mut hit.fields) {
            if let (Some(&field), Some(text)) = (texts.get(name), value) {
                markup.apply(field, text, &query_terms, &deadline)?;
            }
        }
        Ok(())
    }

    /// Formats the query for FT.EXPLAIN.
    pub fn explain(
        &self,
        definition: &IndexDefinition,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<String, Error> {
        self.query.explain(definition, &TimeoutChecker::new(is_timed_out))
    }

    pub fn sort(&self, hits: &mut [Hit]) {
        hits.sort_by(|a, b| self.order.compare(&a.rank(), &b.rank()));
    }
}
