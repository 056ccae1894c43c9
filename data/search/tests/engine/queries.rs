//! The query language, its errors and its limits.

use crate::support::Shard;
use balas_search::{Error, limits};
use std::cell::Cell;

fn library() -> Shard {
    let mut shard = Shard::new(
        "SCHEMA title TEXT body TEXT NOSTEM INDEXEMPTY tags TAG INDEXEMPTY year NUMERIC INDEXMISSING place GEO \
         v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    );
    let a = [
        ("title", "Running in the Rain"),
        ("body", "wet dogs"),
        ("tags", "Sport, New York"),
        ("year", "1990"),
    ];
    shard.hash("a", &a);
    let b =
        [("title", "He runs"), ("body", r"rain ÄRGER a\-b"), ("tags", "a-b,sport"), ("place", "13.40,52.52")];
    shard.hash("b", &b);
    shard
        .hash("c", &[("title", "Dogs"), ("body", ""), ("tags", ""), ("year", "-5"), ("place", "2.35 48.86")]);
    shard
}

#[test]
fn each_construct_finds_its_documents() {
    let shard = library();
    for (query, keys) in [
        ("*", "a b c"),
        ("run", "a b"),
        ("\"runs\"", "b"),
        ("dog", "c"),
        ("the", ""),
        ("the rain", "a b"),
        ("\"running in the rain\"", "a"),
        ("\"rain running\"", ""),
        ("\"rain wet\"", ""),
        ("ärger", "b"),
        (r"a\-b", "b"),
        ("ru* *ain *unni*", "a"),
        ("r*", ""),
        ("w'r*n?'", "a b"),
        ("w'?RGER' @tags:{w'?-*'}", "b"),
        (r"w'r\*'", ""),
        ("%rein%", "a b"),
        ("@title:rain", "a"),
        ("@title|body:rain", "a b"),
        ("@title:running wet", "a"),
        ("@title:(running wet)", ""),
        ("@body:\"\"", "c"),
        ("-rain dogs", "c"),
        ("wet rain | he", "a b"),
        ("dogs ~wet", "a c"),
        ("@tags:{ new york | a\\-b }", "a b"),
        ("@tags:{\"a-b\"}", "b"),
        ("@tags:{*ORK}", "a"),
        ("@tags:{\"\"}", "c"),
        ("@year:[(-5 +inf]", "a"),
        ("@year:[-5]", "c"),
        ("@year<=1990 @year!=-5", "a"),
        ("@year:[5 1]", ""),
        ("@year:[3 4] | @year:[0 2000] | @year:[-4 -1] | @year:[-9 -6]", "a"),
        ("ismissing(@year)", "b"),
        ("@place:[13 52 100 km]", "b"),
        ("@place:[13 52 1000 mi]", "b c"),
    ] {
        let found = shard.find(query, "");
        let mut found: Vec<_> = found.split(' ').collect();
        found.sort_unstable();
        assert_eq!(found.join(" "), keys, "{query}");
    }
    assert_eq!(shard.find("@year:[-$n $n] @tags:{$t}", "PARAMS 4 n 2000 t SPORT"), "a");
    for (query, options, keys) in [
        ("run", "VERBATIM", ""),
        ("rain", "INFIELDS 2 body nope", "b"),
        ("rain run", "SLOP 0 INFIELDS 1 title", "a"),
        ("rain run", "INORDER", ""),
        ("run dogs", "SLOP 1", ""),
        ("run dogs @tags:{sport}", "SLOP 9 INORDER", "a"),
    ] {
        assert_eq!(shard.find(query, options), keys, "{query} {options}");
    }
}

#[test]
fn dialect_1_has_its_own_meaning() {
    let shard = library();
    assert_eq!(shard.find("@title:running wet", "DIALECT 1"), "");
    assert_eq!(shard.find("(@tags:{sport}) -(@year:[0 inf])", "DIALECT 1"), "b");
    assert_eq!(shard.find("(@unknown:{x})| (@year:[-5 -5])", "DIALECT 1"), "c");
    for query in ["(@title:'rain run')", "(@title:'rai*') (@body:'wet')"] {
        assert_eq!(shard.find(query, "DIALECT 1"), "a");
    }
}

/// Except for the last, these are the trees that RediSearch 1.2 shows.
#[test]
fn dialect_1_has_its_own_precedences() {
    let shard = Shard::new("SCHEMA t TEXT u TEXT g TAG n NUMERIC");
    for (old, new) in [
        ("x y | z w", "(x y) | (z w)"),
        ("x y | \"z v\" w", "((x y) | \"z v\") w"),
        ("x y* | z", "x (y* | z)"),
        ("x y z*", "x y z*"),
        ("-x y* (z)", "-(x y* z)"),
        ("-x -y ~z", "(-x) (-y) (~z)"),
        ("-x \"y z\"", "(-x) \"y z\""),
        ("x | -y | z", "x | -(y | z)"),
        ("-@g:{x} @n:[1 2]", "-(@g:{x} @n:[1 2])"),
        ("~x -y ~z", "~(x -y) ~z"),
        ("@t:x y | z w*", "@t:((x y) | z) w*"),
        ("@t:(x) y", "(@t:x) y"),
        ("x y=>{$weight: 2}", "(x y)=>{$weight: 2}"),
        ("@t:x | @u:y z", "(@t:x) | @u:(y z)"),
    ] {
        assert_eq!(shard.explain(old, "DIALECT 1"), shard.explain(new, ""), "{old}");
    }
}

#[test]
fn explain_shows_the_tree_of_the_query() {
    let tree = library().explain("@title:runs -@tags:{x|yy*} | @year:[(0 10]=>{$weight: 2}", "");
    let expected = "\
UNION {
  INTERSECT {
    @title:UNION {
      @title:runs
      @title:+run(expanded)
      @title:run(expanded)
    }
    NOT{
      TAG:@tags {
        x
        PREFIX{yy*}
      }
    }
  }
  NUMERIC {0.000000 < @year <= 10.000000} => { $weight: 2; }
}
";
    assert_eq!(tree, expected);
}

#[test]
fn errors_name_their_cause() {
    let shard = library();
    for (query, options, error) in [
        ("rain (wet", "", "Syntax error at offset 9 near wet"),
        ("@year:[1 x]", "", "Syntax error at offset 9 near x"),
        ("dog's cat's", "", "Syntax error at offset 3 near dog"),
        ("@tags:{}", "", "Syntax error at offset 7 near tags"),
        ("a @nope:{x}", "", "Unknown field at offset 2 near nope"),
        ("@year:{x}", "", "Expected a TAG field at offset 0 near year"),
        ("$p", "", "No such parameter `p`"),
        ("ismissing(@tags)", "", "'ismissing' requires field 'tags' to be defined with 'INDEXMISSING'"),
        ("(x y)=>{$inorder: maybe}", "", "Invalid value (maybe) for `inorder`"),
        ("rain=>{$phonetic: true}", "", "field does not support phonetics"),
        ("*=>[KNN 1 @v $v AS year]", "", "Property `year` already exists in schema"),
        ("*=>[KNN -1 @v $v]", "", "Invalid value (-1) for `K`"),
        ("*", "HIGHLIGHT FIELDS 1 nope", "Property `nope` not loaded nor in schema"),
        ("*", "FILTER tags 1 2", "Expected a NUMERIC field at offset 0 near tags"),
        ("*", "SCORER mine", "No such scorer mine"),
        ("*", "FORMAT EXPAND", "ERR FORMAT EXPAND is not supported"),
        ("*", "SORTBY nope", "Property `nope` not loaded nor in schema"),
        ("*", "LIMIT 0 1000001", "LIMIT exceeds maximum of 1000000"),
    ] {
        assert_eq!(shard.error(query, options), error);
    }
    assert_eq!(shard.request("*=>[KNN 1 @v $v]", "", b"abc").expect_err("3 bytes"), Error::VectorSize(3, 8));
    assert_eq!(Error::UnknownArgument("a\r\nb".into()).to_string(), "Unknown argument `a  b`");
}

#[test]
fn nesting_and_clauses_are_limited() {
    let shard = library();
    let nested = |depth| format!("{}wet{}", "(rain ".repeat(depth), ")".repeat(depth));
    assert_eq!(shard.find(&nested(limits::NESTING - 1), ""), "a");
    assert!(shard.explain(&nested(limits::NESTING - 1), "DIALECT 1").contains("wet"));
    for query in
        [nested(limits::NESTING), "-".repeat(1 << 20), "@title:(".repeat(1 << 16), "a ".repeat(100_001)]
    {
        assert!(matches!(shard.request(&query, "", b""), Err(Error::Limit { .. })));
    }
}

#[test]
fn the_work_depends_on_the_result_and_can_be_interrupted() {
    let mut shard = Shard::new("SCHEMA t TAG n NUMERIC");
    for n in 0..10_000 {
        shard.hash(&n.to_string(), &[("t", format!("all,t{}", n / 10)), ("n", n.to_string())]);
    }
    // The deadline is polled once for about a thousand steps.
    let polls = |query| {
        let (request, polls) = (shard.request(query, "", b"").expect("a request"), Cell::new(0));
        let hits =
            shard.index.search(&request, None, &|_| None, &|| polls.replace(polls.get() + 1) == usize::MAX);
        (hits.expect("hits").total, polls.get())
    };
    for query in ["@t:{t7}", "@n:[70 79]", "@n:[-inf inf] @t:{t7}", "@t:{all} @n:[70 79] -@t:{t8}"] {
        assert_eq!(polls(query), (10, 1), "{query}");
    }
    assert!(polls("-@n:[1 9000]").1 > 5);
    let (request, polls) = (shard.request("*", "LIMIT 0 10000", b"").expect("a request"), Cell::new(0));
    assert_eq!(
        shard.index.search(&request, None, &|_| None, &|| polls.replace(polls.get() + 1) > 3),
        Err(Error::Timeout)
    );
}

#[test]
fn a_text_is_found_when_other_fields_change_and_when_it_moves_to_another_field() {
    let mut shard = Shard::new("SCHEMA one TEXT two TEXT n NUMERIC");
    for (field, other, n) in [("one", "two", "1"), ("one", "two", "2"), ("two", "one", "2")] {
        shard.hash("key", &[(field, "rain"), ("n", n)]);
        assert_eq!(shard.find(&format!("@{field}:rain -@{other}:rain @n:[{n}]"), ""), "key");
    }
}
