//! FT.HYBRID: runs a text search and a vector search, fuses their rankings, and aggregates the resulting keys.

use super::AggregationPlan;
use super::rows::RowQueue;
use super::syntax::{AggregateArgs, CursorOptions, bare};
use super::table::{ReplyColumn, ResultTable};
use crate::arguments::{ArgCursor, Args, keyword, unsupported};
use crate::deadline::TimeoutChecker;
use crate::definition::{FieldKind, IndexDefinition};
use crate::error::Error;
use crate::expression::Value;
use crate::hits::{Hit, SearchHits};
use crate::limits;
use crate::node_options::NodeOptions;
use crate::request::SearchRequest;
use crate::vector::DistanceMetric;
use crate::words::is_word_byte;
use protocol::ArgVec;
use std::collections::BTreeMap;

/// Indexes into the arrays of searches and scores.
const TEXT: usize = 0;
const VECTOR: usize = 1;
const COMBINED: usize = 2;

/// The COMBINE method that merges the two rankings.
enum FusionMethod {
    ReciprocalRank { constant: f64 },
    Linear { weights: [f64; 2] },
}

/// A parsed FT.HYBRID command.
pub struct HybridSearch {
    /// The SEARCH and VSIM clauses, each translated into FT.SEARCH arguments.
    pub searches: [ArgVec; 2],
    pub cursor: Option<CursorOptions>,
    pub timeout_ms: Option<u64>,
    metric: DistanceMetric,
    fusion: FusionMethod,
    /// The number of top hits to take from each search.
    window: usize,
    /// The YIELD_SCORE_AS names of the text, vector and combined scores. A name is empty if it was not specified.
    names: [Vec<u8>; 3],
    /// Everything after the COMBINE clause, translated into FT.AGGREGATE arguments.
    pipeline: ArgVec,
}

fn expect(cursor: &mut ArgCursor<'_>, word: &'static str) -> Result<(), Error> {
    if cursor.flag(word) { Ok(()) } else { Err(Error::MissingArgument(word)) }
}

impl HybridSearch {
    /// Parses the arguments after `FT.HYBRID name`.
    pub fn parse(definition: &IndexDefinition, args: Args<'_>) -> Result<HybridSearch, Error> {
        let mut hybrid = HybridSearch {
            searches: Default::default(),
            cursor: None,
            timeout_ms: None,
            metric: DistanceMetric::L2,
            fusion: FusionMethod::ReciprocalRank { constant: 60.0 },
            window: 20,
            names: Default::default(),
            pipeline: ArgVec::default(),
        };
        let cursor = &mut ArgCursor(args);
        hybrid.parse_text(cursor)?;
        hybrid.parse_vector(definition, cursor)?;
        if cursor.flag("COMBINE") {
            hybrid.parse_fusion(cursor)?;
        }
        let pipeline = [&[&b"*"[..], b"DIALECT", b"2"], cursor.0].concat();
        let syntax = AggregateArgs::parse(&pipeline)?;
        let window = hybrid.window.to_string();
        let page = [&b"NOCONTENT"[..], b"WITHSCORES", b"LIMIT", b"0", window.as_bytes()];
        for search in &mut hybrid.searches {
            page.iter().chain(&syntax.search[1..]).for_each(|word| search.push(word));
            hybrid.timeout_ms =
                SearchRequest::parse(definition, &Vec::from_iter(search.as_argv().iter()))?.timeout_ms();
        }
        (hybrid.cursor, hybrid.pipeline) = (syntax.cursor, pipeline.iter().copied().collect());
        // Parse the pipeline with an empty set of hits, so that an invalid pipeline is rejected before the searches
        // run.
        AggregationPlan::parse(
            definition,
            &Vec::from_iter(hybrid.fuse(&Default::default(), &|| false)?.as_argv().iter()),
        )?;
        Ok(hybrid)
    }

    /// Adds `options` to both searches.
    pub fn with_options(mut self, options: NodeOptions) -> HybridSearch {
        for word in options.to_args() {
            self.searches.iter_mut().for_each(|search| search.push(&word));
        }
        self
    }

    /// Parses an optional YIELD_SCORE_AS clause. Returns whether it was present.
    fn parse_name(&mut self, score: usize, cursor: &mut ArgCursor<'_>) -> Result<bool, Error> {
        let is_next = cursor.flag("YIELD_SCORE_AS");
        if is_next {
            self.names[score] = cursor.value("YIELD_SCORE_AS")?.to_vec();
        }
        Ok(is_next)
    }

    fn parse_text(&mut self, cursor: &mut ArgCursor<'_>) -> Result<(), Error> {
        expect(cursor, "SEARCH")?;
        self.searches[TEXT].push(cursor.value("SEARCH")?);
        self.searches[TEXT].push(b"_UNSCORED_TAGS");
        loop {
            if cursor.flag("SCORER") {
                self.searches[TEXT].push(b"SCORER");
                self.searches[TEXT].push(cursor.value("SCORER")?);
            } else if !self.parse_name(TEXT, cursor)? {
                return Ok(());
            }
        }
    }

    fn parse_vector(
        &mut self,
        definition: &IndexDefinition,
        cursor: &mut ArgCursor<'_>,
    ) -> Result<(), Error> {
        expect(cursor, "VSIM")?;
        let name = bare(cursor.value("VSIM")?);
        let vector = cursor.value("VSIM")?;
        let Some(FieldKind::Vector { space, .. }) = definition.field(name).map(|(_, field)| field.kind)
        else {
            return Err(Error::ExpectedField("VECTOR", 0, name.into()));
        };
        self.metric = space.metric;
        let mut similarity = VsimOptions { k: 10, radius: None, attributes: String::new(), filter: None };
        let is_range = cursor.flag("RANGE");
        if is_range || cursor.flag("KNN") {
            self.parse_similarity(&mut similarity, cursor.list("VSIM")?)?;
        }
        self.parse_name(VECTOR, cursor)?;
        if cursor.flag("FILTER") {
            // FILTER takes either an argument count followed by that many arguments, or a single expression.
            let is_counted = ArgCursor(cursor.0).count("FILTER").is_ok();
            let mut list = ArgCursor(if is_counted {
                cursor.list("FILTER")?
            } else {
                cursor.0.split_off(..1).unwrap_or_default()
            });
            similarity.filter = Some(list.value("FILTER")?).filter(|filter| filter.trim_ascii() != b"*");
            self.parse_similarity(&mut similarity, list.0)?;
        }
        while matches!(cursor.0, [option, _, ..] if ["POLICY", "BATCH_SIZE", "YIELD_SCORE_AS"].contains(&&*keyword(option)))
        {
            self.parse_similarity(&mut similarity, cursor.0.split_off(..2).unwrap_or_default())?;
        }
        if is_range != similarity.radius.is_some() {
            return Err(Error::MissingArgument(if is_range { "RADIUS" } else { "RANGE" }));
        }
        let is_parameter = matches!(vector, [b'$', name @ ..] if name.iter().all(|&byte| byte.is_ascii() && is_word_byte(byte)));
        let query = similarity.query(name, if is_parameter { vector } else { b"$__vector" });
        self.searches[VECTOR] = [&query[..], b"SORTBY", b"__distance", b"PARAMS", b"2", b"__vector", vector]
            .into_iter()
            .collect();
        Ok(())
    }

    fn parse_similarity(&mut self, similarity: &mut VsimOptions<'_>, args: Args<'_>) -> Result<(), Error> {
        let mut list = ArgCursor(args);
        let attributes = &mut similarity.attributes;
        while let Some(option) = list.next() {
            match keyword(option).as_str() {
                "K" => similarity.k = list.count_in("K", 1..=usize::MAX)?,
                "RADIUS" => similarity.radius = Some(list.number_in("RADIUS", 0.0..=f64::MAX)?),
                "EF_RUNTIME" => *attributes += &format!("$EF_RUNTIME:{};", list.count("EF_RUNTIME")?),
                "EPSILON" => {
                    *attributes += &format!("$EPSILON:{};", list.number_in("EPSILON", 0.0..=f64::MAX)?)
                }
                "POLICY" if list.flag("ADHOC") || list.flag("ADHOC_BF") => {
                    *attributes += "$HYBRID_POLICY:ADHOC_BF;"
                }
                // Accept but ignore these three hints: Balas searches the HNSW graph once rather than in batches, and
                // each shard always returns K neighbors.
                "POLICY" => list.only("POLICY", "BATCHES")?,
                "BATCH_SIZE" => _ = list.count("BATCH_SIZE")?,
                "SHARD_K_RATIO" => _ = list.number_in("SHARD_K_RATIO", 0.0..=1.0)?,
                "YIELD_SCORE_AS" => self.names[VECTOR] = list.value("YIELD_SCORE_AS")?.to_vec(),
                _ => return Err(Error::UnknownArgument(option.into())),
            }
        }
        Ok(())
    }

    fn parse_fusion(&mut self, cursor: &mut ArgCursor<'_>) -> Result<(), Error> {
        if cursor.flag("LINEAR") {
            self.fusion = FusionMethod::Linear { weights: [0.3, 0.7] };
        } else if !cursor.flag("RRF") {
            return Err(unsupported("COMBINE", cursor.value("COMBINE")?));
        }
        let is_counted = ArgCursor(cursor.0).count("COMBINE").is_ok();
        let mut list = ArgCursor(if is_counted { cursor.list("COMBINE")? } else { &[] });
        while let Some(option) = list.next() {
            match (keyword(option).as_str(), &mut self.fusion) {
                ("CONSTANT", FusionMethod::ReciprocalRank { constant }) => {
                    *constant = list.number_in("CONSTANT", 0.0..=f64::MAX)?
                }
                ("ALPHA", FusionMethod::Linear { weights }) => {
                    weights[TEXT] = list.number_in("ALPHA", f64::MIN..=f64::MAX)?
                }
                ("BETA", FusionMethod::Linear { weights }) => {
                    weights[VECTOR] = list.number_in("BETA", f64::MIN..=f64::MAX)?
                }
                ("WINDOW", _) => self.window = list.count_in("WINDOW", 1..=limits::RESULTS)?,
                ("YIELD_SCORE_AS", _) => self.names[COMBINED] = list.value("YIELD_SCORE_AS")?.to_vec(),
                _ => return Err(Error::UnknownArgument(option.into())),
            }
        }
        self.parse_name(COMBINED, cursor).map(drop)
    }

    /// Returns a hit's score. A vector distance is converted to a similarity, which is 1 for equal vectors.
    fn score(&self, search: usize, hit: &Hit) -> f64 {
        match hit.distance(0).filter(|_| search == VECTOR) {
            None => hit.score,
            Some(distance) if self.metric == DistanceMetric::L2 => 1.0 / (1.0 + distance),
            Some(distance) => 1.0 - distance / 2.0,
        }
    }

    /// Merges the hits of both searches into one ranking. Returns FT.AGGREGATE arguments that run the rest of the
    /// command on the ranked keys.
    pub fn fuse(&self, pages: &[SearchHits; 2], is_timed_out: &dyn Fn() -> bool) -> Result<ArgVec, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let mut by_key = BTreeMap::new();
        for (search, page) in pages.iter().enumerate() {
            for (hit, rank) in page.hits.iter().zip(1..) {
                deadline.spend(1)?;
                let (_, scores, combined) = by_key.entry(hit.key()).or_insert((hit, [None; 2], 0.0f64));
                let score = *scores[search].insert(self.score(search, hit));
                *combined += match self.fusion {
                    FusionMethod::ReciprocalRank { constant } => 1.0 / (constant + f64::from(rank)),
                    FusionMethod::Linear { weights } => weights[search] * score,
                };
            }
        }
        let mut ranked = Vec::from_iter(by_key.values());
        ranked.sort_by(|a, b| b.2.total_cmp(&a.2).then(a.0.sequence.cmp(&b.0.sequence)));
        let [keys, words] = [ranked.len(), 3 + 4 * ranked.len()].map(|count| count.to_string());
        let in_keys = [b"INKEYS", keys.as_bytes()].into_iter().chain(by_key.keys().copied());
        let fused = [b"_FUSED", words.as_bytes()].into_iter().chain(self.names.iter().map(Vec::as_slice));
        let mut args: ArgVec = self.pipeline.as_argv().iter().chain(in_keys).chain(fused).collect();
        for &(hit, [text, vector], combined) in ranked {
            args.push(hit.key());
            for score in [text, vector, Some(combined)] {
                args.push(score.map(f64::to_le_bytes).as_slice().as_flattened());
            }
        }
        Ok(args)
    }

    /// Builds a table of the keys and scores found by one of the two searches, to be read through a cursor.
    pub fn table(
        &self,
        search: usize,
        page: &SearchHits,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<ResultTable, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let mut rows = RowQueue::default();
        for hit in &page.hits {
            rows.push(&[Value::Text(hit.key.clone()), Value::Number(self.score(search, hit))], deadline)?;
        }
        Ok(ResultTable {
            columns: ["__key", "__score"].map(|name| ReplyColumn::Named(name.into())).into(),
            rows,
        })
    }
}

/// The options of VSIM.
struct VsimOptions<'a> {
    k: usize,
    radius: Option<f64>,
    /// Query attributes, such as `$EF_RUNTIME:10;`.
    attributes: String,
    filter: Option<&'a [u8]>,
}

impl VsimOptions<'_> {
    fn query(&self, field: &[u8], parameter: &[u8]) -> Vec<u8> {
        let escaped = |&byte: &u8| (!is_word_byte(byte)).then_some(b'\\').into_iter().chain([byte]);
        let field: Vec<u8> = field.iter().flat_map(escaped).collect();
        let end = format!("]=>{{{}$YIELD_DISTANCE_AS:__distance}} ", self.attributes);
        let filter = self.filter.map(|filter| [b"(", filter, b")"].concat());
        match self.radius {
            Some(radius) => {
                let range = format!(":[VECTOR_RANGE {radius} ");
                [b"@", &field[..], range.as_bytes(), parameter, end.as_bytes(), &filter.unwrap_or_default()]
                    .concat()
            }
            None => {
                let knn = format!("=>[KNN {} @", self.k);
                [filter.as_deref().unwrap_or(b"*"), knn.as_bytes(), &field, b" ", parameter, end.as_bytes()]
                    .concat()
            }
        }
    }
}
