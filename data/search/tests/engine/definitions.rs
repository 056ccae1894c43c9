//! FT.CREATE, FT.ALTER and FT.INFO, and values that do not fit.

use crate::support::{Shard, Stored, blob, show, words};
use balas_search::{Error, Index, IndexDefinition, IndexStats, SearchHits, SearchRequest, info};
use keyspace::types::EncodingLimits;
use keyspace::types::hash::HashValue;

#[test]
fn wrong_definitions_are_refused() {
    let vector = "SCHEMA v VECTOR HNSW 6 TYPE";
    for (arguments, error) in [
        ("ON HASH", "No schema found"),
        ("SCHEMA", "Fields arguments are missing"),
        ("SCHEMA a", "Field `a` does not have a type"),
        ("SCHEMA a WORD", "Invalid field type for field `a`"),
        ("SCHEMA a TAG b AS a TEXT", "Duplicate field in schema - a"),
        ("PREFIX 9 a SCHEMA a TAG", "Bad arguments for PREFIX: Expected an argument, but none provided"),
        ("FILTER $x SCHEMA a TAG", "No such parameter `x`"),
        ("LANGUAGE chinese SCHEMA a TEXT", "ERR LANGUAGE chinese is not supported"),
        ("SCHEMA a TEXT PHONETIC dm:de", "ERR PHONETIC dm:de is not supported"),
        ("ON JSON SCHEMA $[ TAG", "Invalid JSONPath '$['"),
        (&format!("{vector} INT4 DIM 2 DISTANCE_METRIC L2"), "ERR TYPE INT4 is not supported"),
        (
            &format!("{vector} FLOAT32 DIM 32769 M 2"),
            "Bad arguments for DIM: Value is outside acceptable bounds",
        ),
    ] {
        let parsed = IndexDefinition::parse(&words(&format!("idx {arguments}")));
        assert_eq!(parsed.expect_err(arguments).to_string(), error);
    }
    let texts: String = (0..129).map(|number| format!(" f{number} TEXT")).collect();
    assert!(matches!(
        IndexDefinition::parse(&words(&format!("idx SCHEMA{texts}"))),
        Err(Error::Limit { .. })
    ));
}

#[test]
fn an_altered_definition_is_parsed_from_its_arguments() {
    let old = Shard::new("PREFIX 2 a: b: SCHEMA t TAG");
    let new = old.definition.altered(&words("SCHEMA ADD n NUMERIC SORTABLE")).expect("a definition");
    let arguments = new.arguments();
    assert_eq!(
        IndexDefinition::parse(&arguments.iter().map(Vec::as_slice).collect::<Vec<_>>()),
        Ok(new.clone())
    );
    assert!(new.covers(b"b:1") && !new.covers(b"c:1"));
    assert!(matches!(new.altered(&words("SCHEMA ADD t TEXT")), Err(Error::DuplicateField(_))));
    assert!(matches!(new.altered(&words("SCHEMA ADD noindex TEXT")), Err(Error::AmbiguousField(_))));
    for query in ["@n:[1,2]", "* SORTBY n"] {
        let request = SearchRequest::parse(&new, &words(query)).expect("a request");
        assert_eq!(old.index.search(&request, None, &|_| None, &|| false), Err(Error::Altered));
    }
}

#[test]
fn a_document_with_a_value_that_does_not_fit_is_left_out_and_counted() {
    let mut shard =
        Shard::new("SCHEMA n NUMERIC g GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2");
    let misfits =
        [("n", b"one".to_vec()), ("g", b"0,89".to_vec()), ("v", blob(&[1.0])), ("v", blob(&[1.0, f32::NAN]))];
    for misfit in misfits {
        shard.hash("key", &[("n", "1")]);
        assert_eq!(shard.index.len(), 1);
        shard.hash("key", &[misfit]);
        assert_eq!(shard.index.len(), 0);
    }
    let mut stats = IndexStats::decode(&shard.index.stats().encode()).expect("figures");
    stats.add(&shard.index.stats());
    assert_eq!(stats.failures, 8);
    assert_eq!(
        stats.last_failure,
        Some((b"Invalid vector: a component is not finite".into(), b"key".into()))
    );
}

#[test]
fn an_expired_field_is_missing() {
    let mut shard = Shard::new("SCHEMA t TAG INDEXMISSING");
    for (key, at_ms) in [("expired", 999), ("alive", 1000)] {
        let mut hash = HashValue::new();
        hash.set_expiring(b"t", &[b'x'; 100], at_ms, &EncodingLimits::default());
        shard.put(key, Stored::Hash(hash));
    }
    assert_eq!(
        (shard.find("ismissing(@t)", ""), shard.find("@t:{xx*}", "")),
        ("expired".into(), "alive".into())
    );
}

#[test]
fn info_has_the_flags_of_a_field_in_both_protocols() {
    let shard = Shard::new("ON JSON STOPWORDS 1 Der SCHEMA $.t AS t TEXT WEIGHT 2 SORTABLE NOSTEM");
    let [resp2, resp3] = [false, true].map(|resp3| {
        let mut out = Vec::new();
        info(&shard.definition, &shard.index.stats(), 0.5, &mut out, resp3);
        show(&out)
    });
    assert!(
        resp2.contains("[[identifier $.t attribute t type TEXT WEIGHT 2 SORTABLE UNF NOSTEM]]"),
        "{resp2}"
    );
    assert!(resp3.contains("type TEXT WEIGHT ,2 flags [SORTABLE UNF NOSTEM]}]"), "{resp3}");
    assert!(
        resp2.contains("indexing :1 percent_indexed 0.5 ") && resp2.contains("stopwords_list [der]"),
        "{resp2}"
    );
}

#[test]
fn threads_can_share_the_types() {
    fn size_of_shared<T: Send + Sync>() -> usize {
        size_of::<T>()
    }
    assert!(
        size_of_shared::<(IndexDefinition, Index, SearchRequest, SearchHits, balas_search::Document, Error)>(
        ) > 0
    );
}

#[test]
fn a_filter_decides_after_each_change() {
    let mut shard = Shard::new("FILTER @age>9&&@kind=='cat'&&@__key!='no' SCHEMA years AS age NUMERIC");
    for (years, kind, found) in [("10", "cat", "k"), ("10", "dog", ""), ("11", "cat", "k"), ("9", "cat", "")]
    {
        ["k", "no"].into_iter().for_each(|key| shard.hash(key, &[("years", years), ("kind", kind)]));
        assert_eq!(shard.find("*", ""), found);
    }
    assert_eq!(shard.index.stats().failures, 0);
    let mut shard = Shard::new("ON JSON FILTER @n>1 SCHEMA $.a.n AS n NUMERIC");
    for (key, text) in [("1", r#"{"a":{"n":1}}"#), ("2", r#"{"a":{"n":2}}"#), ("3", "{}")] {
        shard.json(key, text);
    }
    assert_eq!(shard.find("*", ""), "2");
}

#[test]
fn a_document_is_stemmed_in_its_language() {
    let mut shard = Shard::new("LANGUAGE German LANGUAGE_FIELD l SCHEMA t TEXT");
    for (language, found) in [("english", ""), ("german", "k"), ("greek", ""), ("none", "k")] {
        shard.hash("k", &[("t", "Kinder"), ("l", language)]);
        assert_eq!(shard.find("Kindern", ""), found, "{language}");
    }
    assert_eq!(shard.find("Kindern", "LANGUAGE english"), "");
}

#[test]
fn vectors_of_bytes_have_a_sign_or_none() {
    for (algorithm, element, distance) in [("FLAT", "INT8", 8), ("SVS-VAMANA", "UINT8", 254 * 254 + 4)] {
        let mut shard =
            Shard::new(&format!("SCHEMA v VECTOR {algorithm} 6 TYPE {element} DIM 2 DISTANCE_METRIC L2"));
        shard.hash("k", &[("v", [255, 3])]);
        let reply = shard.reply("*=>[KNN 1 @v $v AS d]", "RETURN 1 d", &[1, 1], false);
        assert_eq!(reply, format!("[:1 k [d {distance}]]"));
    }
}

#[test]
fn a_phonetic_field_has_the_sounds_of_its_words() {
    let mut shard = Shard::new("SCHEMA name TEXT PHONETIC dm:en other TEXT");
    for (key, field, text) in [("1", "name", "John"), ("2", "name", "Jon"), ("3", "other", "John")] {
        shard.hash(key, &[(field, text)]);
    }
    assert_eq!([shard.find("jon", ""), shard.find("jon=>{$phonetic: false}", "")], ["2 1", "2"]);
}
