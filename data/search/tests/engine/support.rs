//! An index with its keys, as the server combines them.

use balas_search::{Document, Error, Index, IndexDefinition, SearchHits, SearchRequest, SourceValue};
use keyspace::types::EncodingLimits;
use keyspace::types::hash::HashValue;
use protocol::{Decoder, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) fn words(text: &str) -> Vec<&[u8]> {
    text.split_whitespace().map(str::as_bytes).collect()
}

pub(crate) fn blob(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|component| component.to_le_bytes()).collect()
}

pub(crate) fn keys_of(hits: &SearchHits) -> Vec<String> {
    hits.hits.iter().map(|hit| String::from_utf8_lossy(hit.key()).into_owned()).collect()
}

/// Returns a reply as one line.
pub(crate) fn show(mut bytes: &[u8]) -> String {
    fn line(value: &Value) -> String {
        let join = |items: &[Value]| items.iter().map(line).collect::<Vec<_>>().join(" ");
        match value {
            Value::Array(items) => format!("[{}]", join(items)),
            Value::Map(items) => format!("{{{}}}", join(items)),
            Value::Integer(number) => format!(":{number}"),
            Value::Double(text) => format!(",{}", text.escape_ascii()),
            Value::Null => "nil".into(),
            other => other.text(),
        }
    }
    let value = Decoder::new(protocol::DecodeLimits::CLIENT)
        .decode(&mut bytes)
        .expect("RESP")
        .expect("a whole reply");
    assert!(bytes.is_empty());
    line(&value)
}

pub(crate) enum Stored {
    Hash(HashValue),
    Json(json::Value),
}

impl Stored {
    pub(crate) fn source(&self) -> SourceValue<'_> {
        match self {
            Stored::Hash(hash) => SourceValue::Hash { hash, now_ms: 1000 },
            Stored::Json(value) => SourceValue::Json(value),
        }
    }
}

pub(crate) struct Shard {
    pub definition: Arc<IndexDefinition>,
    pub index: Index,
    pub keys: BTreeMap<Vec<u8>, Stored>,
}

impl Shard {
    pub(crate) fn new(arguments: &str) -> Shard {
        let definition =
            Arc::new(IndexDefinition::parse(&words(&format!("idx {arguments}"))).expect("a definition"));
        Shard { index: Index::new(definition.clone(), 1), definition, keys: BTreeMap::new() }
    }

    pub(crate) fn put(&mut self, key: &str, stored: Stored) {
        self.index.put(key.as_bytes(), Document::extract(&self.definition, stored.source()));
        // Some vectors are searched and removed before they are in their graph.
        if self.index.unlinked_vectors() > 8 {
            while self.index.update_graph() {}
        }
        self.keys.insert(key.into(), stored);
    }

    pub(crate) fn hash<V: AsRef<[u8]>>(&mut self, key: &str, fields: &[(&str, V)]) {
        let mut hash = HashValue::new();
        hash.set_all(fields, &EncodingLimits::default());
        self.put(key, Stored::Hash(hash));
    }

    pub(crate) fn json(&mut self, key: &str, text: &str) {
        self.put(key, Stored::Json(json::Value::parse(text.as_bytes()).expect("JSON")));
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.index.remove(key.as_bytes());
        self.keys.remove(key.as_bytes());
        self.index.merge();
    }

    /// The dialect is 2 unless the options name another. `$v` is the vector.
    pub(crate) fn request(&self, query: &str, options: &str, vector: &[u8]) -> Result<SearchRequest, Error> {
        let arguments = [&[query.as_bytes()], &words("DIALECT 2 PARAMS 2 v")[..], &[vector], &words(options)];
        SearchRequest::parse(&self.definition, &arguments.concat())
    }

    pub(crate) fn search(&self, request: &SearchRequest) -> SearchHits {
        let stored = |key: &[u8]| Some(Document::extract(&self.definition, self.keys.get(key)?.source()));
        self.index.search(request, None, &stored, &|| false).expect("hits")
    }

    pub(crate) fn page(&self, query: &str, options: &str, vector: &[u8]) -> SearchHits {
        let request = self.request(query, options, vector).unwrap_or_else(|error| panic!("{query}: {error}"));
        request.page(vec![self.search(&request)])
    }

    /// Returns the keys in their order, with spaces between them.
    pub(crate) fn find(&self, query: &str, options: &str) -> String {
        keys_of(&self.page(query, options, b"")).join(" ")
    }

    pub(crate) fn explain(&self, query: &str, options: &str) -> String {
        self.request(query, options, b"")
            .and_then(|request| request.explain(&self.definition, &|| false))
            .expect(query)
    }

    pub(crate) fn error(&self, query: &str, options: &str) -> String {
        self.request(query, options, &blob(&[0.0; 2])).expect_err(query).to_string()
    }

    pub(crate) fn reply(&self, query: &str, options: &str, vector: &[u8], resp3: bool) -> String {
        let request = self.request(query, options, vector).expect("a request");
        let mut page = request.page(vec![self.search(&request)]);
        for hit in page.hits.iter_mut().filter(|_| request.wants_content()) {
            request.load(hit, self.keys[hit.key()].source(), &|| false);
        }
        assert_eq!(SearchHits::decode(&page.encode()).as_ref(), Some(&page));
        request.mark_up(&self.definition, &mut page, &|| false).expect("no timeout");
        let mut out = Vec::new();
        request.reply(&page, &mut out, resp3);
        show(&out)
    }
}
