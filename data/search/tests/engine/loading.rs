//! Which keys an aggregation reads, and what it makes of those that have changed since its snapshot.

use crate::support::{Shard, show, words};
use balas_search::{AggregationPlan, Document, Index, ResultTable, SourceValue};
use protocol::ArgVec;
use std::cell::Cell;

/// A shard with 100 keys, and an earlier state of its index.
struct Fixture {
    shard: Shard,
    snapshot: Index,
    written: Vec<Vec<u8>>,
    reads: Cell<usize>,
}

impl Fixture {
    fn new() -> Fixture {
        let shard = Shard::new("SCHEMA text TEXT n NUMERIC");
        let mut fixture =
            Fixture { snapshot: shard.index.clone(), shard, written: Vec::new(), reads: Cell::new(0) };
        (0..100).for_each(|n| fixture.write(n, "dog", n));
        fixture.catch_up();
        fixture
    }

    fn write(&mut self, id: usize, text: &str, n: usize) {
        self.shard.hash(&id.to_string(), &[("text", text), ("n", &n.to_string()), ("id", &id.to_string())]);
        self.written.push(id.to_string().into());
    }

    fn catch_up(&mut self) {
        (self.snapshot, self.written) = (self.shard.index.clone(), Vec::new());
    }

    fn parse(&self, args: &ArgVec) -> AggregationPlan {
        AggregationPlan::parse(&self.shard.definition, &Vec::from_iter(args.as_argv().iter())).unwrap()
    }

    fn run(&self, args: &ArgVec) -> ResultTable {
        let read_key = |key: &[u8], read: &mut dyn FnMut(SourceValue<'_>, bool)| {
            self.reads.set(self.reads.get() + 1);
            if let Some(stored) = self.shard.keys.get(key) {
                read(stored.source(), self.written.iter().any(|written| written == key));
            }
            Ok(())
        };
        let aggregation = self.parse(args);
        let part = aggregation.scan((&self.shard.definition, &self.snapshot), None, &read_key, 1, &|| false);
        aggregation.finish(vec![part.unwrap()], 1, &|| false).unwrap()
    }

    fn reply(&self, line: &str) -> String {
        shown(self.run(&args(line)))
    }
}

fn args(line: &str) -> ArgVec {
    words(line).into_iter().collect()
}

fn shown(table: ResultTable) -> String {
    let mut out = Vec::new();
    table.reply(&mut out, false, &|| false).unwrap();
    show(&out)
}

#[test]
fn a_key_is_read_when_a_step_needs_it() {
    let fixture = Fixture::new();
    for (line, reply, reads) in [
        ("* SORTBY 2 n DESC MAX 2 LOAD 1 id", "[:100 [n 99 id 99] [n 98 id 98]]", 2),
        ("* LOAD 1 id SORTBY 1 n MAX 1 APPLY @id+5 AS id", "[:100 [id 5 n 0]]", 1),
        ("* LOAD 1 id FILTER @n==7", "[:1 [id 7 n 7]]", 1),
        ("* LOAD 1 id APPLY 1 AS id FILTER @n==7", "[:1 [id 1 n 7]]", 100),
        ("* LOAD 1 id LIMIT 0 1 WITHCOUNT", "[:100 [id 0]]", 1),
        ("* FILTER @n<5 GROUPBY 1 text", "[:1 [text dog]]", 5),
        ("* LOAD 1 text GROUPBY 0 REDUCE SUM 1 n AS s", "[:1 [s 4950]]", 0),
    ] {
        assert_eq!((&*fixture.reply(line), fixture.reads.take()), (reply, reads), "{line}");
    }
}

#[test]
fn later_rows_replace_those_that_change_before_they_are_loaded() {
    let (mut fixture, best) = (Fixture::new(), "dog SORTBY 1 n MAX 2 LOAD 1 id");
    fixture.write(0, "cat", 0);
    fixture.write(1, "dog", 500);
    fixture.write(2, "dog", 2);
    fixture.write(3, "dogs", 1);
    assert_eq!(fixture.reply(best), "[:99 [n 1 id 3] [n 2 id 2]]");
    assert_eq!(fixture.reply("dog APPLY @n*2 AS n FILTER @n<5 LOAD 1 id"), "[:1 [n 4 id 2]]");
    (2..99).for_each(|id| fixture.shard.remove(&id.to_string()));
    assert_eq!(fixture.reply(best), "[:2 [n 99 id 99] [n 500 id 1]]");
}

#[test]
fn a_late_page_is_loaded_in_a_second_round_unless_it_has_changed() {
    for (text, n, reply) in
        [("dogs", 50, Some("[:100 [text dogs n 50]]")), ("cat", 50, None), ("dog", 7, None)]
    {
        let (mut fixture, whole) = (Fixture::new(), args("dog LOAD 1 text SORTBY 1 n LIMIT 50 1"));
        let aggregation = fixture.parse(&whole);
        let rounds = aggregation.rounds.unwrap();
        let selected = fixture.run(&rounds.select_args(&whole));
        fixture.write(50, text, n);
        fixture.catch_up();
        let references = selected.clone().take_keys(usize::MAX, &|| false).unwrap();
        let loaded = fixture.run(&rounds.load_args(&whole, &references));
        let table = aggregation.finish_rounds(rounds, [selected, loaded], 1, &|| false).unwrap();
        assert_eq!((table.map(shown).as_deref(), fixture.reads.take()), (reply, 1));
    }
}

#[test]
fn a_page_of_a_cursor_does_not_run_the_query_for_unchanged_fields() {
    let (mut fixture, whole) = (Fixture::new(), args("dog LOAD 1 id WITHCURSOR"));
    let rounds = fixture.parse(&whole).plan_pages().unwrap();
    let references = fixture.run(&rounds.select_args(&whole)).take_keys(3, &|| false).unwrap();
    fixture.write(0, "dog", 500);
    fixture.write(1, "dogs", 1);
    fixture.catch_up();
    fixture.write(2, "dog", 500);
    // Each key for which this query runs is dropped.
    let page = fixture.run(&rounds.load_args(&args("cat LOAD 1 id"), &references));
    assert_eq!(shown(page), "[:2 [id 0] [id 2]]");
}

#[test]
fn a_hit_stays_exactly_if_the_later_content_matches() {
    let schema = "ON JSON SCHEMA $.a AS a TEXT $.b AS b TEXT $.c AS c TEXT $.t AS t TAG INDEXMISSING $.n AS n NUMERIC \
                  $.v AS v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    let contents = [
        "{}",
        r#"{"a":"x","c":"y","t":"x","n":1,"v":[1]}"#,
        r#"{"a":"x","b":"z z z z","c":"y","t":null,"n":[],"v":[9]}"#,
        r#"{"a":"y","t":"y","n":[2,1]}"#,
        r#"{"a":"x","t":"x","n":"no number"}"#,
    ];
    let queries = [
        "*",
        "x",
        "-@a:x",
        "(@a:x @c:y)=>{$slop:2}",
        "@t:{x}",
        "ismissing(@t)",
        "-ismissing(@t)",
        "@n:[1 1]",
        "@v:[VECTOR_RANGE 1 $v]",
    ];
    for (before, after) in contents.iter().flat_map(|before| contents.map(|after| (before, after))) {
        let mut shard = Shard::new(schema);
        for query in queries {
            shard.json("k", before);
            let (request, snapshot) = (shard.request(query, "", &[1]).unwrap(), shard.index.clone());
            let Some(mut hit) = shard.search(&request).hits.pop() else { continue };
            shard.json("k", after);
            let later = Document::extract(&shard.definition, shard.keys[hit.key()].source());
            let stays = snapshot.update_hit(&request, &mut hit, &later, &|| false).unwrap();
            assert_eq!(stays, shard.search(&request).total == 1, "{query}: {before} to {after}");
        }
    }
}
