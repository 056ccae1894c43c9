//! Results do not depend on how the documents are spread over segments, and a snapshot does not change.

use crate::support::{Shard, Stored, blob, keys_of, words};
use balas_search::{Document, Index, MergeScheduler, SearchHits, SearchRequest};
use fastrand::Rng;
use std::cell::Cell;
use std::sync::Arc;

const SCHEMA: &str =
    "ON JSON SCHEMA $.a AS a TEXT WEIGHT 2 $.b AS b TEXT $.t AS t TAG SORTABLE $.n AS n NUMERIC";
const QUERIES: [&str; 12] = [
    "*",
    "w0ings",
    "w1 w40",
    "w0 | w9 | w70",
    "@a:w2 | (w3 w4)",
    "\"w0 w1\"",
    "w1*",
    "w5 -w0 ~w2",
    "(w1 w2)=>{$slop: 1}",
    "@t:{w0 | w30}",
    "@n:[20 70]",
    "@n:[7 7] @t:{w3} w0",
];

/// Low numbers are frequent, so the lists have all densities.
fn word(rng: &mut Rng) -> String {
    format!("w{}", 100_f64.powf(rng.f64()) as u32 - 1)
}

fn random(rng: &mut Rng) -> Stored {
    let [a, b] = [3, 9].map(|most| {
        Vec::from_iter((0..rng.u8(..most)).map(|_| word(rng) + ["", "", "ing", "ings"][rng.usize(..4)]))
            .join(" ")
    });
    let text = format!(r#"{{"a":"{a}","b":"{b}","t":"{}","n":{}}}"#, word(rng), rng.u8(..100));
    Stored::Json(json::Value::parse(text.as_bytes()).expect("JSON"))
}

fn search(index: &Index, request: &SearchRequest) -> SearchHits {
    index.search(request, None, &|_| None, &|| false).expect("hits")
}

#[test]
fn an_index_with_unfinished_merges_is_like_a_new_one() {
    let ([mut changed, mut new], mut rng) = ([(); 2].map(|()| Shard::new(SCHEMA)), Rng::with_seed(1));
    let requests = QUERIES.map(|query| new.request(query, "LIMIT 0 300", b"").expect("a request"));
    let results = |index: &Index| requests.each_ref().map(|request| search(index, request));
    let (mut merges, mut snapshots) = (MergeScheduler::default(), Vec::new());
    for step in 0..8000 {
        let (key, stored) =
            (format!("{:04}", if step < 5000 { step } else { rng.usize(..5000) }), random(&mut rng));
        let index = &mut changed.index;
        index.apply(
            key.as_bytes(),
            index.analyze(key.as_bytes(), Document::extract(&new.definition, stored.source())),
        );
        changed.keys.insert(key.into(), stored);
        let mut budget = 1000;
        while merges.begin(index, usize::MAX, usize::MAX)
            && let Some(complete) = merges.advance(&mut budget)
        {
            complete(index);
        }
        if step % 4000 == 3000 {
            snapshots.push((index.clone(), results(index)));
        }
    }
    changed.keys.into_iter().for_each(|(key, stored)| new.put(&String::from_utf8_lossy(&key), stored));
    assert!(changed.index.dead_bytes() > 0);
    assert_eq!(results(&changed.index), results(&new.index));
    assert_eq!(changed.index.stats().records, new.index.stats().records);
    assert!(snapshots.iter().all(|(index, before)| results(index) == *before));
}

#[test]
fn a_first_page_is_the_start_of_all_results() {
    let (mut shard, mut rng) = (Shard::new(SCHEMA), Rng::with_seed(2));
    (0..600).for_each(|_| shard.put(&rng.u32(..400).to_string(), random(&mut rng)));
    for further in ["{}", r#"{"n":[99,50,-1]}"#] {
        shard.json("further", further);
        for query in QUERIES {
            for order in
                ["", "SORTBY n", "SORTBY n DESC WITHSCORES", "SORTBY t DESC", "SORTBY b", "SORTBY b DESC"]
            {
                let mut all = shard.page(query, &format!("{order} LIMIT 0 1000"), b"");
                all.hits.truncate(10);
                assert_eq!(shard.page(query, order, b""), all, "{query} {order}");
            }
        }
    }
}

#[test]
fn a_first_page_does_not_look_at_all_matches() {
    let mut shard = Shard::new("SCHEMA t TAG name TEXT SORTABLE n NUMERIC");
    for n in 0..10_000 {
        shard.hash(&n.to_string(), &[("t", "all"), ("name", &format!("n{}", n % 7)), ("n", &n.to_string())]);
    }
    for (query, order, first) in [
        ("*", "", "0"),
        ("*", "SORTBY n DESC", "9999"),
        ("*", "SORTBY name DESC", "9995"),
        ("@n:[0 9000]", "SORTBY n DESC", "9000"),
        ("@t:{all}", "SORTBY n", "0"),
    ] {
        let (request, polls) = (shard.request(query, order, b"").expect("a request"), Cell::new(0));
        let hits = shard.index.search(&request, None, &|_| None, &|| polls.replace(polls.get() + 1) > 1);
        assert_eq!(keys_of(&hits.expect(query))[0], first, "{query} {order}");
    }
}

#[test]
fn texts_that_are_not_sortable_are_compared_beyond_their_start() {
    let mut shard = Shard::new("SCHEMA name TEXT");
    for (key, name) in
        [("b", "product b"), ("c", "product c"), ("z", "z"), ("a", "product a"), ("p", "product")]
    {
        shard.hash(key, &[("name", name)]);
    }
    assert_eq!(shard.find("*", "SORTBY name LIMIT 0 2"), "p a");
    assert_eq!(shard.find("*", "SORTBY name DESC LIMIT 0 2"), "z c");
}

#[test]
fn other_fields_and_further_fields_leave_texts_and_graphs_as_they_are() {
    let mut shard =
        Shard::new("SCHEMA body TEXT n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2");
    let put = |shard: &mut Shard, key: u8, n: &[u8]| {
        shard.hash(
            &key.to_string(),
            &[("body", &b"rain"[..]), ("title", b"sun"), ("n", n), ("v", &blob(&[key.into(), 0.0]))],
        );
    };
    (0..100).for_each(|key| put(&mut shard, key, b"1"));
    while shard.index.update_graph() {}
    shard.definition =
        Arc::new(shard.definition.altered(&words("SCHEMA ADD title TEXT")).expect("a definition"));
    shard.index.alter(shard.definition.clone());
    put(&mut shard, 7, b"2");
    assert_eq!((shard.index.dead_bytes(), shard.index.update_graph()), (0, false));
    assert_eq!(shard.find("rain sun @n:[2 2]", ""), "7");
    for (query, options, is_old) in
        [("@body:rain -@n:[1 1]", "SORTBY n", true), ("rain", "", false), ("*", "SORTBY title", false)]
    {
        let request = shard.request(query, options, b"").expect("a request");
        assert_eq!(request.needs_only(&shard.definition, 3), is_old, "{query}");
    }
}
