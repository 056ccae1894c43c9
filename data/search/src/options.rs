//! The options of FT.SEARCH.

use crate::arguments::{ArgCursor, Args, keyword};
use crate::definition::IndexDefinition;
use crate::error::Error;
use crate::highlight::HighlightOptions;
use crate::hits::HitOrder;
use crate::limits;
use crate::node_options::check_limit;
use crate::query::{self, ParseOptions, QueryNode};
use crate::scoring::Scorer;
use crate::words::Language;
use keyspace::types::number::parse_double;
use std::collections::BTreeSet;

/// An identifier in RETURN, and its name in the reply.
pub(crate) type ReturnField<'a> = (&'a [u8], &'a [u8]);

/// The parsed options, before defaults are applied and names are resolved.
#[derive(Default)]
pub(crate) struct ParsedSearchOptions<'a> {
    pub context: ParseOptions<'a>,
    pub dialect: Option<usize>,
    pub sort_by: Option<(&'a [u8], HitOrder)>,
    pub limit: Option<(usize, usize)>,
    pub returned: Option<Vec<ReturnField<'a>>>,
    pub no_content: bool,
    pub with_scores: bool,
    pub with_sort_keys: bool,
    pub with_payloads: bool,
    pub explains_score: bool,
    /// The extra conditions from the FILTER, GEOFILTER and INKEYS options.
    pub conditions: Vec<QueryNode>,
    pub markup: Option<HighlightOptions>,
    scorer: Option<&'a [u8]>,
    tanh_factor: Option<usize>,
    payload: &'a [u8],
    /// The names of the `NodeOptions` settings seen so far. The coordinating node sends these settings to the shards as
    /// extra PARAMS. Duplicates are rejected, so that a client cannot override a setting with a parameter of the same
    /// name.
    node_names: BTreeSet<&'a [u8]>,
    pub timeout_ms: Option<u64>,
}

impl<'a> ParsedSearchOptions<'a> {
    /// Parses the arguments after the query.
    pub(crate) fn parse(
        definition: &IndexDefinition,
        args: Args<'a>,
    ) -> Result<ParsedSearchOptions<'a>, Error> {
        let mut cursor = ArgCursor(args);
        let mut options = ParsedSearchOptions::default();
        while let Some(option) = cursor.next() {
            let position = args.len() - cursor.0.len();
            options.parse_one(definition, option, &mut cursor, position)?;
        }
        if options.explains_score && !options.with_scores {
            return Err(Error::ExplanationWithoutScores);
        }
        check_limit(
            options.limit.unwrap_or_default(),
            options.context.node.max_results.unwrap_or(limits::RESULTS),
        )?;
        options.context.is_dialect_1 = matches!(options.dialect, None | Some(1));
        Ok(options)
    }

    pub(crate) fn scorer(&self) -> Result<Scorer, Error> {
        let factor = self.tanh_factor.unwrap_or(4) as f64;
        self.scorer.map_or(Ok(Scorer::Bm25Std), |name| Scorer::named(name, factor, self.payload))
    }

    fn markup(&mut self, definition: &IndexDefinition) -> &mut HighlightOptions {
        self.markup.get_or_insert_with(|| HighlightOptions::new(definition))
    }

    /// Parses one option. `position` is its argument index, for error messages.
    fn parse_one(
        &mut self,
        definition: &IndexDefinition,
        option: &[u8],
        cursor: &mut ArgCursor<'a>,
        position: usize,
    ) -> Result<(), Error> {
        match keyword(option).as_str() {
            "NOCONTENT" => self.no_content = true,
            "WITHSCORES" => self.with_scores = true,
            "WITHSORTKEYS" => self.with_sort_keys = true,
            "VERBATIM" => self.context.is_verbatim = true,
            "_UNSCORED_TAGS" => self.context.has_unscored_tags = true,
            "NOSTOPWORDS" => self.context.keeps_stop_words = true,
            "WITHPAYLOADS" => self.with_payloads = true,
            "EXPLAINSCORE" => self.explains_score = true,
            // Accepted but ignored, because the total count is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            "INORDER" => self.context.proximity.is_in_order = true,
            "SLOP" if cursor.flag("-1") => self.context.proximity.slop = None,
            "SLOP" => self.context.proximity.slop = Some(cursor.count("SLOP")?),
            "INFIELDS" => self.context.fields = definition.text_fields_named(cursor.list("INFIELDS")?),
            "LANGUAGE" => self.context.language = Some(Language::named(cursor.value("LANGUAGE")?)?),
            "SCORER" => self.scorer = Some(cursor.value("SCORER")?),
            "BM25STD_TANH_FACTOR" => {
                self.tanh_factor = Some(cursor.count_in("BM25STD_TANH_FACTOR", 1..=10_000)?)
            }
            "PAYLOAD" => self.payload = cursor.value("PAYLOAD")?,
            // The name is ignored, because the built-in expanders always run together.
            "EXPANDER" => {
                _ = cursor.one_of("EXPANDER", &["DEFAULT", "SBSTEM", "SYNONYM", "PHONETIC"], |name| name)?
            }
            "FORMAT" => cursor.only("FORMAT", "STRING")?,
            "TIMEOUT" => self.timeout_ms = Some(cursor.count("TIMEOUT")? as u64),
            "DIALECT" => self.dialect = Some(cursor.count_in("DIALECT", 1..=4).map_err(|_| Error::Dialect)?),
            "LIMIT" => self.limit = Some(parse_limit(cursor)?),
            "RETURN" => self.returned = Some(parse_returned(cursor)?),
            "PARAMS" => self.parse_parameters(cursor)?,
            "SORTBY" => {
                let name = cursor.value("SORTBY")?;
                let is_descending = !cursor.flag("ASC") && cursor.flag("DESC");
                let order = if is_descending { HitOrder::Descending } else { HitOrder::Ascending };
                self.sort_by = Some((name.strip_prefix(b"@").unwrap_or(name), order));
            }
            "FILTER" => self.conditions.push(parse_filter(definition, cursor)?),
            "GEOFILTER" => self.conditions.push(parse_geo_filter(definition, cursor)?),
            "INKEYS" => {
                let keys = BTreeSet::from_iter(cursor.list("INKEYS")?);
                self.conditions.push(QueryNode::Keys(keys.into_iter().map(|key| key.to_vec()).collect()));
            }
            "HIGHLIGHT" => self.markup(definition).parse_highlight(definition, cursor)?,
            "SUMMARIZE" => self.markup(definition).parse_summarize(definition, cursor)?,
            _ => return Err(Error::UnknownOption(option.into(), position)),
        }
        Ok(())
    }

    fn parse_parameters(&mut self, cursor: &mut ArgCursor<'a>) -> Result<(), Error> {
        let (pairs, []) = cursor.list("PARAMS")?.as_chunks() else { return Err(Error::ParameterPairs) };
        for &[name, value] in pairs {
            let is_new = if self.context.node.take(name, value)? {
                self.node_names.insert(name)
            } else {
                self.context.parameters.insert(name, value).is_none()
            };
            if !is_new {
                return Err(Error::DuplicateParameter(name.into()));
            }
        }
        Ok(())
    }
}

fn parse_limit(cursor: &mut ArgCursor<'_>) -> Result<(usize, usize), Error> {
    match (cursor.count("LIMIT")?, cursor.count("LIMIT")?) {
        (1.., 0) => Err(Error::OffsetWithoutResults),
        both => Ok(both),
    }
}

fn parse_returned<'a>(cursor: &mut ArgCursor<'a>) -> Result<Vec<ReturnField<'a>>, Error> {
    let mut list = ArgCursor(cursor.list("RETURN")?);
    let mut returned = Vec::new();
    while let Some(identifier) = list.next() {
        if returned.len() == limits::RETURNED_FIELDS {
            return Err(Error::Limit { what: "fields in RETURN", limit: limits::RETURNED_FIELDS });
        }
        returned.push((identifier, if list.flag("AS") { list.value("RETURN")? } else { identifier }));
    }
    Ok(returned)
}

/// Reads the name of a field of type `kind`. Returns its schema position, or `None` for a NOINDEX field.
fn parse_field(
    definition: &IndexDefinition,
    cursor: &mut ArgCursor<'_>,
    kind: &'static str,
) -> Result<Option<usize>, Error> {
    let name = cursor.value("FILTER")?;
    match definition.field(name) {
        Some((place, field)) if field.kind.name() == kind => Ok(field.is_indexed.then_some(place)),
        Some(_) => Err(Error::ExpectedField(kind, 0, name.into())),
        None => Err(Error::UnknownField(0, name.into())),
    }
}

fn parse_filter(definition: &IndexDefinition, cursor: &mut ArgCursor<'_>) -> Result<QueryNode, Error> {
    let field = parse_field(definition, cursor, "NUMERIC")?;
    let mut bound = || {
        let text = cursor.value("FILTER")?;
        let excluded = text.strip_prefix(b"(");
        let number = parse_double(excluded.unwrap_or(text)).ok_or(Error::WrongArgument("FILTER"));
        number.map(|number| (number, excluded.is_some()))
    };
    Ok(query::numbers(field, bound()?, bound()?))
}

fn parse_geo_filter(definition: &IndexDefinition, cursor: &mut ArgCursor<'_>) -> Result<QueryNode, Error> {
    let field = parse_field(definition, cursor, "GEO")?;
    let mut number = || cursor.number_in("GEOFILTER", f64::MIN..=f64::MAX);
    query::circle(field, [number()?, number()?, number()?], cursor.value("GEOFILTER")?)
}
