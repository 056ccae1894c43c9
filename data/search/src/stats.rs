//! Index statistics, and the FT.INFO reply.

use crate::definition::{FieldKind, IndexDefinition, KeyType, SchemaField};
use crate::reply::reply_to;
use crate::wire::{WireReader, WireWriter};
use crate::words::{Language, StopWords};
use keyspace::types::number::double_text;
use protocol::{ReplyWriter, RespVersion};

/// The format version, sent as the first byte. Increment it when the encoding changes.
const VERSION: u8 = 1;
const GC_STATS: &str = "bytes_collected total_ms_run total_cycles average_cycle_time_ms last_run_time_ms \
    gc_numeric_trees_missed gc_blocks_denied";

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct IndexStats {
    pub documents: u64,
    /// The number of documents ever added.
    pub additions: u64,
    /// The number of distinct words. A word counts once per shard that has it.
    pub words: u64,
    /// The number of (document, value) pairs, where a value is a word, tag or number.
    pub records: u64,
    pub document_bytes: u64,
    /// The total size of the inverted indexes for words, tags and numbers.
    pub inverted_bytes: u64,
    pub vector_bytes: u64,
    /// The number of times a document was rejected because a field had an invalid value.
    pub failures: u64,
    /// The error message and key of the most recently rejected document.
    pub last_failure: Option<(Vec<u8>, Vec<u8>)>,
}

impl IndexStats {
    fn counters(&mut self) -> [&mut u64; 8] {
        [
            &mut self.documents,
            &mut self.additions,
            &mut self.words,
            &mut self.records,
            &mut self.document_bytes,
            &mut self.inverted_bytes,
            &mut self.vector_bytes,
            &mut self.failures,
        ]
    }

    /// Adds another shard's statistics.
    pub fn add(&mut self, other: &IndexStats) {
        let mut other = other.clone();
        for (own, other) in self.counters().into_iter().zip(other.counters()) {
            *own = own.saturating_add(*other);
        }
        self.last_failure = self.last_failure.take().or(other.last_failure);
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = WireWriter(vec![VERSION]);
        self.clone().counters().into_iter().for_each(|counter| out.number(*counter));
        out.option(&self.last_failure, |out, (reason, key)| {
            out.bytes(reason);
            out.bytes(key);
        });
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Option<IndexStats> {
        let mut input = WireReader(bytes.strip_prefix(&[VERSION])?);
        let mut stats = IndexStats::default();
        for counter in stats.counters() {
            *counter = input.number()?;
        }
        stats.last_failure = input.option(|input| Some((input.bytes()?, input.bytes()?)))?;
        input.0.is_empty().then_some(stats)
    }
}

/// A value in the FT.INFO reply.
enum InfoValue<'a> {
    Text(&'a [u8]),
    Count(u64),
    Double(f64),
    List(Vec<InfoValue<'a>>),
    Map(Vec<(&'static str, InfoValue<'a>)>),
    /// A map with flags. RESP2 appends the flags to the pairs, and RESP3 lists them under a `flags` key.
    Flagged(Vec<(&'static str, InfoValue<'a>)>, Vec<&'static str>),
}

impl<'a> InfoValue<'a> {
    fn word(word: &'static str) -> InfoValue<'a> {
        InfoValue::Text(word.as_bytes())
    }

    fn texts(texts: impl IntoIterator<Item = &'a Vec<u8>>) -> InfoValue<'a> {
        InfoValue::List(texts.into_iter().map(|text| InfoValue::Text(text)).collect())
    }

    fn megabytes(bytes: &[u64]) -> InfoValue<'a> {
        InfoValue::Double(bytes.iter().map(|&bytes| bytes as f64 / f64::from(1 << 20)).sum())
    }

    fn mean(sum: u64, count: u64) -> InfoValue<'a> {
        InfoValue::Double(sum as f64 / count.max(1) as f64)
    }

    fn zeros(names: &'static str) -> InfoValue<'a> {
        InfoValue::Map(names.split(' ').map(|name| (name, InfoValue::Count(0))).collect())
    }

    fn write(&self, reply: &mut ReplyWriter<'_>) {
        let write_pairs = |pairs: &[(&str, InfoValue<'_>)], reply: &mut ReplyWriter<'_>| {
            for (name, item) in pairs {
                reply.simple(name);
                item.write(reply);
            }
        };
        match self {
            InfoValue::Text(text) => reply.bulk(text),
            InfoValue::Count(count) => reply.integer(i64::try_from(*count).unwrap_or(i64::MAX)),
            InfoValue::Double(number) => reply.double_text(&double_text(*number)),
            InfoValue::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            InfoValue::Map(pairs) => {
                reply.map(pairs.len());
                write_pairs(pairs, reply);
            }
            InfoValue::Flagged(pairs, flags) => {
                if reply.resp == RespVersion::V3 {
                    reply.map(pairs.len() + 1);
                    write_pairs(pairs, reply);
                    reply.simple("flags");
                    reply.array(flags.len());
                } else {
                    reply.array(2 * pairs.len() + flags.len());
                    write_pairs(pairs, reply);
                }
                flags.iter().for_each(|flag| reply.simple(flag));
            }
        }
    }
}

/// Appends the FT.INFO reply to `out`. Despite its name, `percent_indexed` is a fraction between 0 and 1.
///
/// The order matters, because node-redis 4 reads the fields by position. Fields that describe Redis internals are 0.
pub fn info(
    definition: &IndexDefinition,
    stats: &IndexStats,
    percent_indexed: f64,
    out: &mut Vec<u8>,
    resp3: bool,
) {
    let (reason, key) =
        stats.last_failure.as_ref().map_or((&b"N/A"[..], &b"N/A"[..]), |(reason, key)| (reason, key));
    let mut pairs = vec![
        ("index_name", InfoValue::Text(definition.name())),
        (
            "index_options",
            InfoValue::List(definition.options.iter().map(|option| InfoValue::word(option)).collect()),
        ),
        ("index_definition", describe_keys(definition)),
        ("attributes", InfoValue::List(definition.fields.iter().map(describe_field).collect())),
        ("num_docs", InfoValue::Count(stats.documents)),
        ("max_doc_id", InfoValue::Count(stats.additions)),
        ("num_terms", InfoValue::Count(stats.words)),
        ("num_records", InfoValue::Count(stats.records)),
        ("inverted_sz_mb", InfoValue::megabytes(&[stats.inverted_bytes])),
        ("vector_index_sz_mb", InfoValue::megabytes(&[stats.vector_bytes])),
        ("total_inverted_index_blocks", InfoValue::Count(0)),
        ("offset_vectors_sz_mb", InfoValue::Double(0.0)),
        ("doc_table_size_mb", InfoValue::megabytes(&[stats.document_bytes])),
        ("sortable_values_size_mb", InfoValue::Double(0.0)),
        ("key_table_size_mb", InfoValue::Double(0.0)),
        ("records_per_doc_avg", InfoValue::mean(stats.records, stats.documents)),
        ("bytes_per_record_avg", InfoValue::mean(stats.inverted_bytes, stats.records)),
        ("offsets_per_term_avg", InfoValue::Double(0.0)),
        ("offset_bits_per_record_avg", InfoValue::Double(0.0)),
        ("hash_indexing_failures", InfoValue::Count(stats.failures)),
        ("indexing", InfoValue::Count((percent_indexed < 1.0).into())),
        ("percent_indexed", InfoValue::Double(percent_indexed)),
        ("gc_stats", InfoValue::zeros(GC_STATS)),
        ("cursor_stats", InfoValue::zeros("global_idle global_total index_capacity index_total")),
    ];
    if let StopWords::Custom(words) = &definition.stop_words {
        pairs.push(("stopwords_list", InfoValue::texts(words)));
    }
    let all_bytes = [stats.inverted_bytes, stats.vector_bytes, stats.document_bytes];
    pairs.push(("total_index_memory_sz_mb", InfoValue::megabytes(&all_bytes)));
    let errors = vec![
        ("indexing failures", InfoValue::Count(stats.failures)),
        ("last indexing error", InfoValue::Text(reason)),
        ("last indexing error key", InfoValue::Text(key)),
        ("background indexing status", InfoValue::word("OK")),
    ];
    pairs.push(("Index Errors", InfoValue::Map(errors)));
    pairs.extend(["number_of_uses", "cleaning"].map(|name| (name, InfoValue::Count(0))));
    let others = ["tag_overhead_sz_mb", "text_overhead_sz_mb", "geoshapes_sz_mb", "total_indexing_time"];
    pairs.extend(others.map(|name| (name, InfoValue::Double(0.0))));
    InfoValue::Map(pairs).write(&mut reply_to(out, resp3));
}

fn describe_keys(definition: &IndexDefinition) -> InfoValue<'_> {
    let prefixes = match definition.prefixes() {
        [] => InfoValue::List(vec![InfoValue::word("")]),
        prefixes => InfoValue::texts(prefixes),
    };
    let rules = &definition.rules;
    let language = definition.language;
    let input = |place: Option<usize>| Some(InfoValue::Text(&rules.inputs[place?].name));
    let pairs = [
        (
            "key_type",
            Some(InfoValue::word(if definition.key_type() == KeyType::Hash { "HASH" } else { "JSON" })),
        ),
        ("prefixes", Some(prefixes)),
        ("filter", rules.filter.as_deref().map(InfoValue::Text)),
        ("default_language", (language != Language::default()).then(|| InfoValue::word(language.name()))),
        ("language_field", input(rules.language)),
        ("default_score", Some(InfoValue::Double(definition.score))),
        ("score_field", input(rules.score)),
        ("payload_field", input(rules.payload)),
        ("indexes_all", Some(InfoValue::word(if definition.indexes_all { "true" } else { "false" }))),
    ];
    InfoValue::Map(pairs.into_iter().filter_map(|(name, item)| Some((name, item?))).collect())
}

fn describe_field(field: &SchemaField) -> InfoValue<'_> {
    let mut pairs = vec![
        ("identifier", InfoValue::Text(&field.location.identifier)),
        ("attribute", InfoValue::Text(&field.name)),
        ("type", InfoValue::word(field.kind.name())),
    ];
    match &field.kind {
        FieldKind::Text { weight, .. } => pairs.push(("WEIGHT", InfoValue::Double(*weight))),
        FieldKind::Tag { separator, .. } => pairs.push(("SEPARATOR", InfoValue::Text(separator.as_slice()))),
        FieldKind::Numeric | FieldKind::Geo => {}
        FieldKind::Vector { space, hnsw } => {
            let graph = if field.vamana.is_some() { "SVS-VAMANA" } else { "HNSW" };
            pairs.push(("algorithm", InfoValue::word(if hnsw.is_some() { graph } else { "FLAT" })));
            pairs.push(("data_type", InfoValue::word(space.element.name())));
            pairs.push(("dim", InfoValue::Count(space.dimensions as u64)));
            pairs.push(("distance_metric", InfoValue::word(space.metric.name())));
            if let Some((hnsw, vamana)) = hnsw.zip(field.vamana) {
                pairs.push(("graph_max_degree", InfoValue::Count(vamana.max_degree as u64)));
                pairs.push(("construction_window_size", InfoValue::Count(hnsw.ef_construction as u64)));
                pairs.push(("compression", InfoValue::word(vamana.compression)));
                pairs.extend(
                    vamana.reduced_dimensions.map(|count| ("reduced_dim", InfoValue::Count(count as u64))),
                );
                pairs.extend(
                    vamana
                        .training_threshold
                        .map(|count| ("training_threshold", InfoValue::Count(count as u64))),
                );
            } else if let Some(hnsw) = hnsw {
                pairs.push(("M", InfoValue::Count(hnsw.m as u64)));
                pairs.push(("ef_construction", InfoValue::Count(hnsw.ef_construction as u64)));
            }
        }
    }
    let flags = [
        ("CASESENSITIVE", matches!(field.kind, FieldKind::Tag { is_case_sensitive: true, .. })),
        ("SORTABLE", field.is_sortable),
        ("UNF", field.is_unnormalized),
        ("NOSTEM", matches!(field.kind, FieldKind::Text { is_stemmed: false, .. })),
        ("NOINDEX", !field.is_indexed),
        ("WITHSUFFIXTRIE", field.has_suffix_trie),
        ("INDEXEMPTY", field.indexes_empty),
        ("INDEXMISSING", field.indexes_missing),
    ];
    InfoValue::Flagged(pairs, flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect())
}
