//! Distances, and the recall of HNSW.

use crate::support::{Shard, Stored, blob, keys_of};
use balas_search::{Document, SourceValue};
use fastrand::Rng;
use keyspace::types::EncodingLimits;

const DIMENSIONS: usize = 8;
const COUNT: usize = 1500;

fn graph() -> Shard {
    Shard::new(&format!(
        "SCHEMA n NUMERIC v VECTOR HNSW 10 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2 M 6 EF_CONSTRUCTION 30"
    ))
}

fn random_vector(rng: &mut Rng) -> Vec<u8> {
    blob(&[(); DIMENSIONS].map(|()| rng.f32()))
}

fn put(shard: &mut Shard, key: usize, vector: Vec<u8>) {
    shard.hash(&key.to_string(), &[("n", (key % 100).to_string().into_bytes()), ("v", vector)]);
}

fn recall(shard: &Shard, filter: &str) -> f64 {
    let mut rng = Rng::with_seed(99);
    let found = (0..60).map(|_| {
        let vector = random_vector(&mut rng);
        let [exact, found] = ["HYBRID_POLICY ADHOC_BF", "EF_RUNTIME 30"]
            .map(|option| keys_of(&shard.page(&format!("({filter})=>[KNN 10 @v $v {option}]"), "", &vector)));
        assert_eq!(found.len(), 10);
        exact.iter().filter(|key| found.contains(key)).count()
    });
    found.sum::<usize>() as f64 / 600.0
}

#[test]
fn recall_and_memory_stay_when_all_vectors_are_replaced() {
    let (mut shard, mut rng) = (graph(), Rng::with_seed(1));
    (0..COUNT).for_each(|key| put(&mut shard, key, random_vector(&mut rng)));
    let (fresh, memory) = (recall(&shard, "*"), shard.index.memory_bytes());
    for key in 0..2 * COUNT {
        shard.remove(&key.to_string());
        put(&mut shard, key + COUNT, random_vector(&mut rng));
    }
    let churned = recall(&shard, "*");
    assert!(fresh > 0.95 && churned > fresh - 0.01, "{fresh} {churned}");
    assert!(shard.index.memory_bytes() < memory * 5 / 4, "{memory} {}", shard.index.memory_bytes());
    for filter in ["@n:[0 0]", "@n:[0 59]", "-@n:[1 99]"] {
        assert!(recall(&shard, filter) > 0.95, "{filter}");
    }
    let vector = random_vector(&mut rng);
    let [graph, all] = [0.5, 1e9].map(|radius| {
        let query = format!("@v:[VECTOR_RANGE 0.5 $v]=>{{$EPSILON: {radius}}}");
        shard.page(&query, "", &vector).total
    });
    assert!(all > 10 && graph == all, "{graph} {all}");
    (2 * COUNT..3 * COUNT).filter(|key| key % 4 > 0).for_each(|key| shard.remove(&key.to_string()));
    // Searches are right while the removed vectors are in the graph, and afterwards.
    assert!(shard.index.orphan_bytes() > 0 && recall(&shard, "*") > 0.95);
    while shard.index.update_graph() {}
    assert!(shard.index.orphan_bytes() == 0 && recall(&shard, "*") > 0.95);
    assert!(shard.index.memory_bytes() < memory * 2 / 5, "{memory} {}", shard.index.memory_bytes());
}

#[test]
fn vectors_have_most_of_their_memory_before_they_are_in_the_graph() {
    let mut shard = Shard::new(&format!(
        "ON JSON SCHEMA $ AS v VECTOR HNSW 8 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2 EF_CONSTRUCTION 30"
    ));
    let mut rng = Rng::with_seed(3);
    for key in 0..COUNT {
        let text = format!("{:?}", [(); DIMENSIONS].map(|()| rng.f32()));
        let value = json::Value::parse(text.as_bytes()).expect("JSON");
        shard.index.put(&key.to_le_bytes(), Document::extract(&shard.definition, SourceValue::Json(&value)));
    }
    assert_eq!(shard.index.unlinked_vectors(), COUNT);
    let before = shard.index.memory_bytes();
    while shard.index.update_graph() {}
    assert!(shard.index.memory_bytes() < before * 11 / 10, "{before} {}", shard.index.memory_bytes());
}

#[test]
fn many_equal_vectors_hide_no_others() {
    let (mut shard, mut rng) = (graph(), Rng::with_seed(2));
    let common = random_vector(&mut rng);
    for key in 0..COUNT {
        put(&mut shard, key, if key % 2 == 0 { common.clone() } else { random_vector(&mut rng) });
    }
    assert!(recall(&shard, "*") > 0.95);
    assert_eq!(shard.page("@v:[VECTOR_RANGE 0 $v]", "", &common).total as usize, COUNT / 2);
}

#[test]
fn each_type_and_metric_gives_its_distance() {
    // 35 components fill a block of the vectorized loop, and leave a rest.
    let [a, b] = [[3.0, 4.0], [4.0, -0.5]].map(|[first, last]| [&[first][..], &[0.0; 33], &[last]].concat());
    for (metric, distance) in [("L2", 21.25), ("IP", -9.0), ("COSINE", 1.0 - 2.0 / 16.25_f64.sqrt())] {
        for element in ["FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16"] {
            let mut shard = Shard::new(&format!(
                "ON JSON SCHEMA $ AS v VECTOR FLAT 6 TYPE {element} DIM 35 DISTANCE_METRIC {metric}"
            ));
            shard.json("key", &format!("{a:?}"));
            let bytes = b.iter().flat_map(|&x: &f64| match element {
                "FLOAT32" => (x as f32).to_le_bytes().to_vec(),
                "FLOAT64" => x.to_le_bytes().to_vec(),
                "FLOAT16" => half::f16::from_f64(x).to_le_bytes().to_vec(),
                _ => half::bf16::from_f64(x).to_le_bytes().to_vec(),
            });
            let reply = shard.reply("*=>[KNN 1 @v $v AS d]", "RETURN 1 d", &bytes.collect::<Vec<_>>(), false);
            let got: f64 = reply["[:1 key [d ".len()..reply.len() - 2].parse().expect("a number");
            assert!((got - distance).abs() < 1e-6, "{metric} {element}: {reply}");
        }
    }
}

#[test]
fn a_vector_is_shared_with_its_hash_until_that_changes() {
    let mut shard = Shard::new("SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 4096 DISTANCE_METRIC L2");
    let vector = blob(&[1.0; 4096]);
    shard.hash("key", &[("v", &vector)]);
    assert!(shard.index.memory_bytes() < vector.len() / 4);
    let Some(Stored::Hash(hash)) = shard.keys.get_mut(&b"key"[..]) else { panic!("a hash") };
    let shared = hash.stored().share(b"v").expect("a value");
    assert_eq!(shared.as_ptr(), hash.get(b"v").expect("a value").to_text().as_ptr());
    hash.set(b"v", &blob(&[2.0; 4096]), &EncodingLimits::default());
    assert_eq!(shard.page("@v:[VECTOR_RANGE 0 $v]", "", &vector).total, 1);
}

#[test]
fn the_cosine_does_not_depend_on_the_length() {
    let mut shard = Shard::new("SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE");
    for length in [1e-30, 1.0, 1e30] {
        shard.hash(&length.to_string(), &[("v", blob(&[length, length]))]);
    }
    assert_eq!(shard.page("@v:[VECTOR_RANGE 1e-6 $v]", "", &blob(&[1e25, 1e25])).total, 3);
}

#[test]
fn a_document_with_several_vectors_counts_once_with_its_nearest() {
    for algorithm in ["FLAT 6", "HNSW 8 M 4"] {
        let mut shard = Shard::new(&format!(
            "ON JSON SCHEMA $[*] AS v VECTOR {algorithm} TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
        ));
        for key in (0..100).chain(0..3) {
            let chunks = Vec::from_iter((0..21).map(|chunk| [key * 100 + chunk % 20, 0]));
            shard.json(&key.to_string(), &format!("{chunks:?}"));
        }
        (50..100).chain([1]).for_each(|key| shard.remove(&key.to_string()));
        for query in ["*=>[KNN 2 @v $v AS d]", "@v:[VECTOR_RANGE 20000 $v]=>{$YIELD_DISTANCE_AS: d}"] {
            let reply = shard.reply(query, "SORTBY d RETURN 1 d", &blob(&[119.0, 0.0]), false);
            assert_eq!(reply, "[:2 2 [d 6561] 0 [d 10000]]", "{algorithm}: {query}");
        }
    }
}

#[test]
fn a_saved_graph_serves_the_vectors_that_are_left_unless_it_is_damaged_or_old() {
    let (mut shard, mut rng) = (graph(), Rng::with_seed(4));
    (0..COUNT).for_each(|key| put(&mut shard, key, random_vector(&mut rng)));
    while shard.index.update_graph() {}
    let parts = Vec::from_iter(shard.index.save_graphs());
    let mut damaged = parts.clone();
    damaged[0][100] ^= 1;
    for (parts, gone, is_used) in
        [(&parts, 0, true), (&parts, 300, true), (&parts, 700, false), (&damaged, 0, false)]
    {
        shard.index = graph().index;
        let document = |stored: &Stored| Document::extract(&shard.definition, stored.source());
        shard.keys.iter().skip(gone).for_each(|(key, stored)| shard.index.put(key, document(stored)));
        let complete = shard.index.restore_graphs(parts);
        // Meanwhile, one vector is removed and another one takes its number.
        let last = Vec::from_iter(shard.keys.iter().rev().take(2));
        last.iter().for_each(|(key, _)| shard.index.remove(key));
        shard.index.put(last[0].0, document(last[0].1));
        complete(&mut shard.index);
        assert_eq!(shard.index.unlinked_vectors(), if is_used { 1 } else { COUNT - gone - 1 });
        while is_used && shard.index.update_graph() {}
        assert!(recall(&shard, "*") > 0.95, "{gone}");
    }
}
