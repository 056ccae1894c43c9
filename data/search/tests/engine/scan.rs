//! Compares random queries on three shards with a scan of all documents, while they change.

use crate::support::{Shard, blob, keys_of};
use fastrand::Rng;
use keyspace::types::geo::Point;
use std::collections::BTreeMap;

const WORDS: [&str; 8] = ["red", "reed", "green", "blue", "glue", "fox", "box", "redox"];
const SCHEMA: &str = "SCHEMA a TEXT NOSTEM b TEXT NOSTEM t TAG n NUMERIC INDEXMISSING g GEO rank NUMERIC \
                      v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";

struct Doc {
    texts: [Vec<&'static str>; 2],
    tags: Vec<&'static str>,
    number: Option<i32>,
    place: Point,
    /// Unique.
    rank: u32,
    /// The first component of the vector. Several documents have the same.
    x: Option<u8>,
}

fn some_words(rng: &mut Rng, most: usize) -> Vec<&'static str> {
    (0..rng.usize(..=most)).map(|_| WORDS[rng.usize(..WORDS.len())]).collect()
}

fn place(rng: &mut Rng) -> Point {
    // Both sides of the date line, far in the north.
    let longitude = (170.0 + 20.0 * rng.f64() + 180.0) % 360.0 - 180.0;
    Point::from_score(Point { longitude, latitude: 68.0 + 10.0 * rng.f64() }.score())
}

impl Doc {
    fn random(rng: &mut Rng, step: u32) -> Doc {
        Doc {
            texts: [some_words(rng, 5), some_words(rng, 2)],
            tags: some_words(rng, 2),
            number: (rng.u8(..5) > 0).then(|| rng.i32(-20..20)),
            place: place(rng),
            rank: rng.u32(..1000) * 10_000 + step,
            x: (rng.u8(..5) > 0).then(|| rng.u8(..100)),
        }
    }

    fn fields(&self) -> Vec<(&'static str, Vec<u8>)> {
        let mut fields = vec![
            ("a", self.texts[0].join(" ").into()),
            ("b", self.texts[1].join(", ").into()),
            ("t", self.tags.join(",").into()),
            ("g", format!("{},{}", self.place.longitude, self.place.latitude).into()),
            ("rank", self.rank.to_string().into()),
        ];
        fields.extend(self.number.map(|number| ("n", number.to_string().into())));
        fields.extend(self.x.map(|x| ("v", blob(&[x.into(), 0.0]))));
        fields
    }
}

type Test = Box<dyn Fn(&Doc) -> bool>;

fn condition(rng: &mut Rng, depth: u8) -> (String, Test) {
    let [word, other] = [(); 2].map(|()| WORDS[rng.usize(..WORDS.len())]);
    let any_word = |test: Box<dyn Fn(&str) -> bool>| -> Test {
        Box::new(move |doc| doc.texts.iter().flatten().any(|word| test(word)))
    };
    match rng.u8(..if depth == 0 { 12 } else { 26 }) {
        0 => (word.into(), any_word(Box::new(move |own| own == word))),
        1 => (format!("{}*", &word[..2]), any_word(Box::new(move |own| own.starts_with(&word[..2])))),
        2 => (format!("*{}", &word[1..]), any_word(Box::new(move |own| own.ends_with(&word[1..])))),
        3 => (format!("@b:{word}"), Box::new(move |doc| doc.texts[1].contains(&word))),
        4 => (
            format!("\"{word} {other}\""),
            Box::new(move |doc| {
                doc.texts.iter().any(|text| text.windows(2).any(|pair| pair == [word, other]))
            }),
        ),
        5 => (
            format!("@t:{{{word}|{other}*}}"),
            Box::new(move |doc| doc.tags.iter().any(|&tag| tag == word || tag.starts_with(other))),
        ),
        6 => {
            let (min, max) = (rng.i32(-25..10), rng.i32(-10..25));
            (
                format!("@n:[({min} {max}]"),
                Box::new(move |doc| doc.number.is_some_and(|n| min < n && n <= max)),
            )
        }
        7 => ("ismissing(@n)".into(), Box::new(|doc| doc.number.is_none())),
        8 => {
            let (center, km) = (place(rng), f64::from(rng.u32(1..700)));
            let query = format!("@g:[{} {} {km} km]", center.longitude, center.latitude);
            (query, Box::new(move |doc| center.distance(&doc.place) <= km * 1000.0))
        }
        9 => {
            let most = rng.u8(..100);
            let query = format!("@v:[VECTOR_RANGE {} $v]", u32::from(most).pow(2));
            (query, Box::new(move |doc| doc.x.is_some_and(|x| x <= most)))
        }
        10 => {
            let fits = move |own: &str| own[1..].starts_with(&word[1..2]) && own[2..].ends_with(&other[2..]);
            let pattern = format!("w'?{}*{}'", &word[1..2], &other[2..]);
            let test = move |doc: &Doc| doc.texts[1].iter().chain(&doc.tags).any(|own| fits(own));
            (format!("(@b:{pattern} | @t:{{{pattern}}})"), Box::new(test))
        }
        11 => near(rng, word, &other[..2]),
        12..=14 => {
            let (query, test) = condition(rng, depth - 1);
            (format!("-{query}"), Box::new(move |doc| !test(doc)))
        }
        24.. => {
            let (queries, tests): (Vec<_>, Vec<_>) = (0..9).map(|_| narrow_condition(rng)).unzip();
            (format!("({})", queries.join(" | ")), Box::new(move |doc| tests.iter().any(|test| test(doc))))
        }
        kind => {
            let [(left, a), (right, b)] = [(); 2].map(|()| condition(rng, depth - 1));
            if kind % 2 == 0 {
                (format!("({left} {right})"), Box::new(move |doc| a(doc) && b(doc)))
            } else {
                (format!("({left} | {right})"), Box::new(move |doc| a(doc) || b(doc)))
            }
        }
    }
}

fn near(rng: &mut Rng, word: &'static str, prefix: &'static str) -> (String, Test) {
    let (slop, is_in_order) = (rng.usize(..3), rng.bool());
    let test = move |doc: &Doc| {
        let text = &doc.texts[0];
        let mut pairs = (0..text.len()).flat_map(|a| (0..text.len()).map(move |b| (a, b)));
        pairs.any(|(a, b)| {
            text[a] == word
                && text[b].starts_with(prefix)
                && a.abs_diff(b) <= slop + 1
                && if is_in_order { a <= b } else { a != b }
        })
    };
    (format!("@a:({word} {prefix}*)=>{{$slop: {slop}; $inorder: {is_in_order}}}"), Box::new(test))
}

/// Returns options that restrict a query, and removes the documents that they leave out.
fn restrict(rng: &mut Rng, docs: &mut Vec<(&String, &Doc)>) -> String {
    let mut options = String::new();
    if rng.u8(..6) == 0 {
        let min = rng.i32(-25..10);
        docs.retain(|(_, doc)| doc.number.is_some_and(|n| min < n));
        options += &format!(" FILTER n ({min} +inf");
    }
    if rng.u8(..6) == 0 {
        let center = place(rng);
        docs.retain(|(_, doc)| center.distance(&doc.place) <= 400_000.0);
        options += &format!(" GEOFILTER g {} {} 400 km", center.longitude, center.latitude);
    }
    if rng.u8(..6) == 0 {
        let keys = [(); 30].map(|()| rng.usize(..100).to_string());
        docs.retain(|(key, _)| keys.contains(key));
        options += &format!(" INKEYS 30 {}", keys.join(" "));
    }
    options
}

/// A part of a long OR, which would match all documents if its parts were wide.
fn narrow_condition(rng: &mut Rng) -> (String, Test) {
    let (queries, tests): (Vec<_>, Vec<_>) = (0..3).map(|_| condition(rng, 0)).unzip();
    (format!("({})", queries.join(" ")), Box::new(move |doc| tests.iter().all(|test| test(doc))))
}

fn compare(shards: &[Shard], docs: &BTreeMap<String, Doc>, rng: &mut Rng) {
    let (mut query, test) = condition(rng, 3);
    let hides = rng.bool();
    let is_visible = |key: &[u8]| !(hides && key.ends_with(b"7"));
    let mut expected: Vec<_> =
        docs.iter().filter(|(key, doc)| test(doc) && is_visible(key.as_bytes())).collect();
    let filters = restrict(rng, &mut expected);
    if rng.u8(..3) == 0 {
        // k ends between two distances, so that ties do not matter.
        let most = rng.u8(..100);
        expected.retain(|(_, doc)| doc.x.is_some_and(|x| x <= most));
        query = format!("({query})=>[KNN {} @v $v]", expected.len());
    }
    expected.sort_by_key(|(_, doc)| std::cmp::Reverse(doc.rank));
    let (offset, limit) = (rng.usize(..5), rng.usize(1..40));
    let options = format!("SORTBY rank DESC LIMIT {offset} {limit}{filters}");
    let request = shards[0].request(&query, &options, &blob(&[0.0, 0.0])).expect(&query);
    let search =
        |shard: &Shard| shard.index.search(&request, hides.then_some(&is_visible), &|_| None, &|| false);
    let page = request.page(shards.iter().map(|shard| search(shard).expect("hits")).collect());
    let keys: Vec<_> = expected.iter().skip(offset).take(limit).map(|(key, _)| key.to_string()).collect();
    assert_eq!((page.total as usize, keys_of(&page)), (expected.len(), keys), "{query} {options}");
}

#[test]
fn random_queries_find_what_a_scan_finds() {
    for seed in 0..3 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let mut shards = [(); 3].map(|()| Shard::new(SCHEMA));
        let mut docs = BTreeMap::new();
        for step in 0..1500 {
            let number = rng.usize(..[8, 100, 400][seed as usize]);
            let (key, shard) = (number.to_string(), &mut shards[number % 3]);
            if rng.u8(..4) == 0 {
                shard.remove(&key);
                docs.remove(&key);
            } else {
                let doc = Doc::random(&mut rng, step);
                shard.hash(&key, &doc.fields());
                docs.insert(key, doc);
            }
            if step % 3 == 0 {
                compare(&shards, &docs, &mut rng);
            }
        }
    }
}

#[test]
fn nothing_is_left_of_removed_documents() {
    let mut rng = Rng::with_seed(1);
    let mut shard = Shard::new(&SCHEMA.replace("NOSTEM", ""));
    shard.hash("stays", &[("a", "running")]);
    let mut rounds = Vec::new();
    for round in 0..6 {
        for key in 0..100 {
            let mut fields = Doc::random(&mut rng, key).fields();
            fields[0].1.extend(format!(" word{round}x{key}walking").bytes());
            shard.hash(&key.to_string(), &fields);
        }
        (0..100).for_each(|key| shard.remove(&key.to_string()));
        let stats = shard.index.stats();
        assert_eq!((stats.documents, stats.words, stats.records), (1, 1, 1));
        rounds.push(shard.index.memory_bytes());
    }
    assert!(rounds[5] < rounds[1] * 5 / 4, "{rounds:?}");
}

#[test]
fn an_index_that_has_lost_most_documents_is_like_a_new_one() {
    let mut rng = Rng::with_seed(1);
    let [mut shrunk, mut new] = [(); 2].map(|()| Shard::new(&SCHEMA.replace("NOSTEM", "")));
    for key in 0..1000 {
        let mut fields = Doc::random(&mut rng, key).fields();
        fields[0].1.extend(format!(" word{key}walking").bytes());
        shrunk.hash(&key.to_string(), &fields);
        if key % 10 == 9 {
            new.hash(&key.to_string(), &fields);
        }
    }
    (0..1000).filter(|key| key % 10 != 9).for_each(|key| shrunk.remove(&key.to_string()));
    let bytes = [&shrunk, &new].map(|shard| shard.index.memory_bytes());
    // Its pages are less full, and an eighth of its segments may be dead.
    assert!(bytes[0] < bytes[1] * 3 / 2, "{bytes:?}");
    assert_eq!(shrunk.find("word999walked", ""), "999");
    assert_eq!(shrunk.find("word*", "LIMIT 0 100"), new.find("word*", "LIMIT 0 100"));
}
