//! The content and order of replies.

use crate::support::{Shard, blob};
use balas_search::SearchHits;

#[test]
fn hashes_are_returned_in_both_protocols() {
    let mut shard = Shard::new("SCHEMA name AS n TEXT SORTABLE age NUMERIC");
    shard.hash("1", &[("age", "30"), ("name", "bob"), ("other", "x")]);
    shard.hash("2", &[("name", "Carl")]);
    let reply = |options, resp3| shard.reply("*", options, b"", resp3);
    assert_eq!(reply("", false), "[:2 1 [age 30 name bob other x] 2 [name Carl]]");
    assert_eq!(reply("SORTBY n DESC RETURN 4 n other AS o", false), "[:2 2 [n Carl] 1 [n bob o x]]");
    assert_eq!(reply("SORTBY age DESC WITHSORTKEYS RETURN 0", false), "[:2 1 #30 2 nil]");
    assert_eq!(reply("SORTBY age WITHSORTKEYS LIMIT 0 1", false), "[:2 1 $30 [age 30 name bob other x]]");
    assert_eq!(reply("LIMIT 0 0", false), "[:2]");
    assert_eq!(
        reply("LIMIT 1 1 WITHSCORES", true),
        "{attributes [] format STRING results [{id 2 score ,1 extra_attributes {name Carl} values []}] \
         total_results :2 warning []}"
    );
}

#[test]
fn sortby_compares_whole_strings() {
    for kind in ["TEXT", "TAG", "TEXT SORTABLE", "TAG SORTABLE"] {
        let mut shard = Shard::new(&format!("SCHEMA url {kind}"));
        for (key, end) in [("1", "b"), ("2", "c"), ("3", "a")] {
            shard.hash(key, &[("url", &format!("{}{end}", "path/".repeat(1000)))]);
        }
        assert_eq!(shard.find("*", "SORTBY url"), "3 1 2", "{kind}");
        assert_eq!(shard.find("*", "SORTBY url DESC LIMIT 0 1"), "2", "{kind}");
    }
}

#[test]
fn json_is_indexed_and_returned_by_path() {
    let mut shard = Shard::new(
        "ON JSON SCHEMA $.t AS t TAG $.n[*] AS n NUMERIC $.s AS s TEXT \
         $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    );
    shard.json("1", r#"{"t":["a,b",true,null],"n":[1,9.5],"s":["red fox","lazy dog"],"v":[1,2]}"#);
    shard.json("2", r#"{"t":null,"v":[0.5,0]}"#);
    shard.json("misfit", r#"{"n":["1"]}"#);
    assert_eq!(shard.find(r#"@t:{a\,b} @t:{true} @n:[9 10] "lazy dog" -"fox lazy""#, ""), "1");
    let reply = |query, options| shard.reply(query, options, &blob(&[0.0, 0.0]), false);
    assert_eq!(reply("*=>[KNN 1 @v $v]", ""), r#"[:1 2 [__v_score 0.25 $ {"t":null,"v":[0.5,0]}]]"#);
    assert_eq!(
        reply("*=>[KNN 5 @v $v AS d]", "SORTBY d DESC RETURN 3 n d $.s[0]"),
        "[:2 1 [d 5 n 1 $.s[0] red fox] 2 [d 0.25]]"
    );
    assert_eq!(
        reply("@v:[VECTOR_RANGE 1 $v]=>{$YIELD_DISTANCE_AS: d}", "RETURN 2 d t"),
        "[:1 2 [d 0.25 t nil]]"
    );
    assert_eq!(reply("fox", "RETURN 1 n DIALECT 3"), "[:1 1 [n [1,9.5]]]");
}

/// The scores are those that Redis 8.6 gives for these texts.
#[test]
fn scores_are_those_of_bm25std() {
    let mut shard = Shard::new("SCHEMA body TEXT NOSTEM");
    for (key, apples, others) in [("1", 2, 10), ("2", 1, 2), ("3", 3, 15), ("4", 1, 1), ("5", 2, 4)] {
        shard.hash(key, &[("body", "apple ".repeat(apples) + &"pear ".repeat(others))]);
    }
    let reply = shard.reply("apple", "WITHSCORES NOCONTENT", b"", false);
    let numbers =
        reply.trim_matches(['[', ':', ']']).split(' ').map(|text| text.parse::<f64>().expect("a number"));
    let expected = [5.0, 5.0, 0.1294053, 4.0, 0.1259780, 2.0, 0.1174915, 3.0, 0.1088548, 1.0, 0.1058453];
    assert_eq!(
        numbers.zip(expected).filter(|(got, expected)| (got - expected).abs() < 1e-6).count(),
        11,
        "{reply}"
    );
}

#[test]
fn a_key_in_two_shards_counts_once_and_damaged_hits_are_refused() {
    let mut shard = Shard::new("SCHEMA t TAG");
    shard.hash("1", &[("t", "x")]);
    let request = shard.request("*", "SORTBY t", b"").expect("a request");
    let hits = shard.search(&request);
    assert_eq!(request.page(vec![hits.clone(), hits.clone()]), hits);
    let bytes = hits.encode();
    assert!((0..bytes.len()).all(|len| SearchHits::decode(&bytes[..len]).is_none()));
    assert_eq!(SearchHits::decode(&[&bytes[..9], &[0xff; 64]].concat()), None);
}
