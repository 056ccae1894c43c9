//! SCORER, EXPLAINSCORE and payloads.

use crate::support::{Shard, show};
use balas_search::SearchHits;

/// The scores of one word are those that the tests of redis-py expect of Redis.
#[test]
fn each_scorer_has_its_formula() {
    let mut shard = Shard::new("SCHEMA t TEXT");
    shard.hash("1", &[("t", "quick a1 a2 fox a3 a4 a5")]);
    shard.hash("2", &[("t", "quick quick b1 b2 b3 b4 b5 b6 b7 b8 b9 b10 b11 b12")]);
    for (query, scorer, best) in [
        ("quick", "TFIDF", ":2 1 1"),
        ("quick", "TFIDF.DOCNORM", ":2 1 0.14285714285714285"),
        ("quick", "BM25", ":2 2 0.22471909420069797"),
        ("quick", "DISMAX", ":2 2 2"),
        ("quick", "DOCSCORE", ":2 1 1"),
        ("quick", "HAMMING", ":2 1 0"),
        ("quick", "BM25STD.NORM", ":2 2 1"),
        ("quick a1", "TFIDF", ":1 1 3"),
        ("quick fox", "TFIDF", ":1 1 1"),
        ("a1 | fox", "DISMAX", ":1 1 1"),
    ] {
        let options = format!("SCORER {scorer} WITHSCORES NOCONTENT LIMIT 0 1");
        assert_eq!(shard.reply(query, &options, b"", false), format!("[{best}]"), "{query} {scorer}");
    }
}

#[test]
fn a_document_has_its_own_score_and_payload() {
    let mut shard = Shard::new("SCORE 0.5 SCORE_FIELD s PAYLOAD_FIELD p SCHEMA t TEXT");
    shard.hash("1", &[("t", "x"), ("p", "aaaabbbb")]);
    shard.hash("2", &[("t", "x"), ("p", "aaaacccc"), ("s", "0.25")]);
    shard.hash("2", &[("t", "x"), ("p", "aaaacccc"), ("s", "0.75")]);
    let reply = |options| shard.reply("x", &format!("WITHSCORES {options}"), b"", false);
    assert_eq!(reply("SCORER DOCSCORE WITHPAYLOADS NOCONTENT"), "[:2 2 0.75 aaaacccc 1 0.5 aaaabbbb]");
    assert_eq!(reply("SCORER HAMMING PAYLOAD aaaabbbc"), "[:2 1 0.5 [t x] 2 0.25 [t x s 0.75]]");
    assert_eq!(shard.find("x", "LIMIT 0 1"), "2");
}

#[test]
fn the_best_match_of_all_shards_normalizes_the_scores() {
    let shards = ["0.5", "1"].map(|score| {
        let mut shard = Shard::new("SCORE_FIELD s SCHEMA t TEXT s NUMERIC");
        shard.hash(score, &[("t", "x"), ("s", score)]);
        shard
    });
    let request = shards[0].request("x", "SCORER BM25STD.NORM WITHSCORES NOCONTENT SORTBY s LIMIT 0 1", b"");
    let (request, mut out) = (request.expect("a request"), Vec::new());
    let parts = shards.iter().filter_map(|shard| SearchHits::decode(&shard.search(&request).encode()));
    request.reply(&request.page(parts.collect()), &mut out, false);
    assert_eq!(show(&out), "[:2 0.5 0.5]");
}

#[test]
fn an_explanation_has_the_parts_that_have_scored() {
    let mut shard = Shard::new("SCHEMA t TEXT");
    shard.hash("1", &[("t", "x x y")]);
    assert_eq!(
        shard.reply(
            "x y=>{$weight: 3} ~(x z)",
            "SCORER DISMAX WITHSCORES EXPLAINSCORE NOCONTENT",
            b"",
            false
        ),
        "[:1 1 [5 [Final DISMAX: document score 1.00, length 3, average length 3.00 \
         [5.00 INTERSECT   2.00 TEXT x   3.00 WEIGHT 3     1.00 TEXT y]]]]"
    );
}
