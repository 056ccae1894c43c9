//! Search queries: a query is refused with an error of one line, or it finds no more than the index has.

use keyspace::types::hash::HashValue;
use search::{Document, Index, IndexDefinition, SearchHits, SearchRequest, SourceValue};
use std::sync::{Arc, LazyLock};

const SCHEMA: &str = "i SCHEMA title TEXT INDEXEMPTY body TEXT NOSTEM tags TAG n NUMERIC INDEXMISSING place GEO \
                      v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC COSINE";

static INDEX: LazyLock<(Arc<IndexDefinition>, Index)> = LazyLock::new(|| {
    let definition = Arc::new(IndexDefinition::parse(&words(SCHEMA.as_bytes())).expect("a definition"));
    let mut index = Index::new(definition.clone(), 1);
    let fields = [
        ("title", "running dogs"),
        ("body", "red fox"),
        ("tags", "red,new york"),
        ("v", "abcd"),
        ("place", "13,52"),
        ("n", "5"),
    ];
    for len in 1..=fields.len() {
        let mut hash = HashValue::new();
        hash.set_all(&fields[..len], &Default::default());
        index.put(&[len as u8], Document::extract(&definition, SourceValue::Hash { hash: &hash, now_ms: 0 }));
        index.update_graph();
    }
    (definition, index)
});

fn words(text: &[u8]) -> Vec<&[u8]> {
    text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect()
}

pub fn check(input: &[u8]) {
    matches(input);
}

/// Returns the number of matches, if the input is valid. Its first line is the query, and the rest are options.
pub fn matches(input: &[u8]) -> Option<u64> {
    let (definition, index) = &*INDEX;
    let (query, options) =
        input.split_at(input.iter().position(|&byte| byte == b'\n').unwrap_or(input.len()));
    let args = [vec![query], words(b"PARAMS 6 v abce n 2 word red"), words(options)].concat();
    let request = SearchRequest::parse(definition, &args)
        .inspect_err(|error| assert!(!error.to_string().contains(['\r', '\n'])))
        .ok()?;
    let hits = index.search(&request, None, &|_| None, &|| false).expect("hits");
    assert!(hits.hits.len() as u64 <= hits.total && hits.total <= index.len() as u64);
    assert_eq!(SearchHits::decode(&hits.encode()).as_ref(), Some(&hits));
    request.explain(definition, &|| false).expect("no timeout");
    let page = request.page(vec![hits]);
    request.reply(&page, &mut Vec::new(), input.len().is_multiple_of(2));
    Some(page.total)
}
