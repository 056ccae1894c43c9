//! Reconstructs a search index definition from an FT.INFO reply.

use client::{Value, field};
use protocol::{DecodeLimits, Decoder};
use search::{IndexDefinition, IndexStats};
use std::collections::BTreeMap;

/// Whether `info` matches the FT.INFO reply that Balas would return for `definition`.
pub fn describes(info: &Value, definition: &IndexDefinition) -> bool {
    let found = PARTS.map(|name| field(info, name).cloned());
    description(definition).is_some_and(|expected| expected == found)
}

/// Returns a fingerprint that is equal for two definitions if Balas reports them identically in FT.INFO.
pub(crate) fn fingerprint(definition: &IndexDefinition) -> Vec<u8> {
    description(definition)
        .map_or_else(|| definition.arguments().join(&0), |parts| format!("{parts:?}").into())
}

/// The fields of FT.INFO that do not depend on the documents.
const PARTS: [&str; 4] = ["index_options", "index_definition", "attributes", "stopwords_list"];

fn description(definition: &IndexDefinition) -> Option<[Option<Value>; 4]> {
    let mut bytes = Vec::new();
    search::info(definition, &IndexStats::default(), 1.0, &mut bytes, false);
    let limits =
        DecodeLimits { line_bytes: bytes.len(), bulk_bytes: bytes.len(), elements: bytes.len(), depth: 8 };
    let info = Decoder::new(limits).decode(&mut &bytes[..]).ok()??;
    Some(PARTS.map(|name| field(&info, name).cloned()))
}

/// Maps each FT.CREATE option to its names in the FT.INFO replies of Redis and Valkey.
type OptionNameTable = &'static [(&'static str, &'static [&'static str])];

const OF_INDEX: OptionNameTable = &[
    ("ON", &["key_type"]),
    ("FILTER", &["filter"]),
    ("LANGUAGE", &["default_language", "language"]),
    ("LANGUAGE_FIELD", &["language_field"]),
    ("SCORE", &["default_score"]),
    ("SCORE_FIELD", &["score_field"]),
    ("PAYLOAD_FIELD", &["payload_field"]),
];
const LISTS: OptionNameTable = &[("PREFIX", &["prefixes"]), ("STOPWORDS", &["stopwords_list", "stop_words"])];
const OF_FIELD: OptionNameTable =
    &[("WEIGHT", &["weight"]), ("SEPARATOR", &["separator"]), ("PHONETIC", &["phonetic"])];
const OF_VECTOR: OptionNameTable = &[
    ("TYPE", &["data_type"]),
    ("DIM", &["dim", "dimensions"]),
    ("DISTANCE_METRIC", &["distance_metric"]),
    ("M", &["m"]),
    ("EF_CONSTRUCTION", &["ef_construction"]),
    ("EF_RUNTIME", &["ef_runtime"]),
    ("EPSILON", &["epsilon"]),
];
const FLAGS: [&str; 8] =
    ["NOSTEM", "CASESENSITIVE", "WITHSUFFIXTRIE", "INDEXEMPTY", "INDEXMISSING", "SORTABLE", "UNF", "NOINDEX"];

fn word(value: &Value) -> Option<Vec<u8>> {
    value.bytes().map(Vec::from).or_else(|| Some(value.integer()?.to_string().into()))
}

/// The properties that FT.INFO reports for an index or for one of its fields.
#[derive(Default)]
struct FtInfoProperties<'v> {
    values: BTreeMap<String, &'v Value>,
    flags: Vec<&'static str>,
}

impl<'v> FtInfoProperties<'v> {
    fn of(description: &'v Value) -> FtInfoProperties<'v> {
        let mut all = FtInfoProperties::default();
        let mut lists = vec![description];
        while let Some(list) = lists.pop() {
            let mut items = list.items().iter().peekable();
            while let Some(name) = items.next().map(Value::text) {
                if let Some(flag) = FLAGS.into_iter().find(|flag| name.replace('_', "") == *flag) {
                    // Redis lists only the flags that are set, whereas Valkey follows each flag with 0 or 1.
                    let state = items.next_if(|next| matches!(word(next).as_deref(), Some(b"0" | b"1")));
                    all.flags.extend(state.and_then(word).is_none_or(|state| state == b"1").then_some(flag));
                } else if let Some(value) = items.next() {
                    lists.extend(
                        ["index_definition", "index", "algorithm"].contains(&&*name).then_some(value),
                    );
                    all.values.insert(name.to_ascii_lowercase(), value);
                }
            }
        }
        all
    }

    fn get(&self, names: &[&str]) -> Option<&'v Value> {
        names.iter().find_map(|name| self.values.get(*name).copied())
    }

    fn word(&self, names: &[&str]) -> Vec<u8> {
        self.get(names).and_then(word).unwrap_or_default()
    }

    fn items(&self, name: &str) -> &'v [Value] {
        self.get(&[name]).map_or(&[], Value::items)
    }

    fn options(&self, options: OptionNameTable) -> Vec<Vec<u8>> {
        let pairs = options.iter().map(|&(option, names)| [option.into(), self.word(names)]);
        pairs.filter(|[_, value]| !value.is_empty()).flatten().collect()
    }
}

/// Builds the definition of the index `name` from the options in its FT.INFO reply.
pub fn definition(name: &[u8], info: &Value) -> Result<IndexDefinition, search::Error> {
    let counted =
        |head: Vec<u8>, words: Vec<Vec<u8>>| [vec![head, words.len().to_string().into()], words].concat();
    let index = FtInfoProperties::of(info);
    let mut words = vec![name.to_vec()];
    words.extend(index.options(OF_INDEX));
    for &(option, names) in LISTS {
        if let Some(list) = index.get(names) {
            words.extend(counted(option.into(), list.items().iter().filter_map(word).collect()));
        }
    }
    words.extend(index.items("index_options").iter().filter_map(word));
    words.push("SCHEMA".into());
    for field in index.items("attributes").iter().map(FtInfoProperties::of) {
        words.extend([
            field.word(&["identifier"]),
            "AS".into(),
            field.word(&["attribute"]),
            field.word(&["type"]),
        ]);
        if field.word(&["type"]) == b"VECTOR" {
            words.extend(counted(field.word(&["name", "algorithm"]), field.options(OF_VECTOR)));
        }
        words.extend(field.options(OF_FIELD));
        words.extend(FLAGS.into_iter().filter(|flag| field.flags.contains(flag)).map(Vec::from));
    }
    IndexDefinition::parse(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
}
