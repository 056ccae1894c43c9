//! FT.AGGREGATE, FT.CURSOR and FT.HYBRID.

use super::{run, start};
use balas_tests::cluster::Cluster;
use balas_tests::languages::{Language, run_script};
use balas_tests::load::Router;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const CREATE: &str = "FT.CREATE idx SCHEMA text TEXT tag TAG SORTABLE n NUMERIC \
                      v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
/// One key for each of three shards. The vectors are about 12, 48 and 193.
const KEYS: [&str; 3] = [
    "HSET b text dogs,dogs tag Red,Big n 1 v AAAA",
    "HSET c text cats tag Red n 2 v AAAB other x",
    "HSET a text cats,dog tag Blue n 4 v AAAC",
];

/// Calls with their replies, on one node and in a cluster.
const CALLS: &str = "
    FT.AGGREGATE idx * LIMIT 0 0 -> 3
    FT.AGGREGATE idx * SORTBY 2 @tag DESC LIMIT 1 1 -> 3 tag red
    FT.AGGREGATE idx * LOAD 3 @tag AS t LIMIT 0 1 SORTBY 1 @t -> 3 t Blue
    FT.AGGREGATE idx * LOAD * FILTER exists(@other) APPLY @n*$k AS n PARAMS 2 k 5 -> 1 other x n 10 text cats tag Red v AAAB
    FT.AGGREGATE idx * APPLY split(@tag) AS t GROUPBY 1 @t REDUCE SUM 1 n SORTBY 2 @t DESC MAX 1 -> 3 t red __generated_aliassumn 3
    FT.AGGREGATE idx * GROUPBY 0 REDUCE COUNT_DISTINCTISH 1 @n AS d REDUCE FIRST_VALUE 4 @tag BY @n DESC AS f -> 1 d 3 f blue
    FT.AGGREGATE idx * GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 2 AS s GROUPBY 1 @s LIMIT 0 0 -> 2
    FT.AGGREGATE idx * GROUPBY 0 REDUCE COLLECT 10 FIELDS 1 @__key SORTBY 2 @n DESC LIMIT 1 2 AS c -> 1 c __key c __key b
    FT.AGGREGATE idx * APPLY @n>1 AS x GROUPBY 0 REDUCE COLLECT 7 FIELDS 1 @x DISTINCT SORTBY 1 @n AS c -> 1 c x 0 x 1
    FT.AGGREGATE idx dog|cats APPLY matched_terms() AS m FILTER @n==4 -> 1 m dog cats n 4
    FT.AGGREGATE idx dog ADDSCORES SCORER DOCSCORE GROUPBY 0 REDUCE SUM 1 @__score AS s -> 1 s 2
    FT.AGGREGATE idx * GROUPBY 1 @tag SORTBY 1 @n -> -Property `n` not loaded nor in schema
    FT.AGGREGATE idx * SORTBY 1 @tag MAX 1 LOAD 1 @tag -> 3 tag Blue
    FT.HYBRID idx SEARCH none VSIM @v AAAA LOAD 1 @n LIMIT 0 1 SORTBY 2 @n DESC -> total_results 3 results n 4
    FT.AGGREGATE idx * APPLY @n*2 AS n SORTBY 1 @n FILTER @n>2 LIMIT 1 1 LOAD 1 text -> 2 n 8 text cats,dog
    FT.AGGREGATE idx dog ADDSCORES SCORER DOCSCORE SORTBY 2 @n DESC LOAD 1 tag WITHCURSOR -> 2 __score 1 n 4 tag Blue __score 1 n 1 tag Red,Big 0
    FT.AGGREGATE idx * SORTBY 1 @n LOAD 1 tag FILTER @n>2 WITHCURSOR -> 1 n 4 tag Blue 0
    FT.AGGREGATE idx * GROUPBY 0 LOAD 1 @n -> -LOAD cannot be applied after projectors or reducers
    FT.AGGREGATE idx * GROUPBY 0 REDUCE MEDIAN 1 @n -> -No such reducer: MEDIAN
    FT.HYBRID idx SEARCH @tag:{blue} VSIM @v $v COMBINE RRF 2 CONSTANT 1 LIMIT 0 2 PARAMS 2 v AAAA -> total_results 3 results __key a __score 0.75 __key b __score 0.5
    FT.HYBRID idx SEARCH none VSIM @v AAAA KNN 2 K 1 FILTER cats LOAD 1 @tag -> total_results 1 results tag Red
    FT.HYBRID idx SEARCH none VSIM @v AAAB RANGE 2 RADIUS 1 YIELD_SCORE_AS s COMBINE LINEAR 2 BETA 3 -> total_results 1 results __key c __score 3 s 1
    FT.HYBRID idx SEARCH @tag:{blue} VSIM @v AAAC KNN 2 K 1 COMBINE LINEAR 0 -> total_results 1 results __key a __score 0.7
    FT.HYBRID idx SEARCH cats VSIM @v AAAB KNN 2 K 1 GROUPBY 0 REDUCE SUM 1 @n AS s -> total_results 1 results s 6";

/// One key for each shard, with numbers that have the same nearest double.
const IDS: [&str; 3] = [
    "JSON.SET {b} $ [1900000000000000002]",
    "JSON.SET {c} $ [1900000000000000000]",
    "JSON.SET {a} $ [1899999999999999999]",
];
const INTEGERS: &str = "
    FT.CREATE ids ON JSON SCHEMA $[0] AS id NUMERIC SORTABLE UNF -> OK
    FT.AGGREGATE ids * SORTBY 1 @id -> 3 id 1899999999999999999 id 1900000000000000000 id 1900000000000000002
    FT.AGGREGATE ids * LOAD 3 $[0] AS x GROUPBY 1 @x FILTER @x==1900000000000000002 -> 1 x 1900000000000000002
    FT.AGGREGATE ids * GROUPBY 0 REDUCE MIN 1 id AS a REDUCE MAX 1 id AS z -> 1 a 1899999999999999999 z 1900000000000000002
    FT.CREATE one ON JSON FILTER @id==1900000000000000002 SCHEMA $[0] AS id NUMERIC -> OK
    FT.SEARCH one * NOCONTENT -> 1 {b}
    HSET c n 9007199254740992 -> 0
    FT.AGGREGATE idx * SORTBY 2 @n DESC MAX 1 -> 3 n 9007199254740992
    HSET c n 9007199254740993 -> 0
    FT.AGGREGATE idx * SORTBY 2 @n DESC MAX 1 -> 3 n 9007199254740993
    HSET c n 2 -> 0";

/// The settings of the node that is asked hold for all shards.
const SETTINGS: &str = "
    FT.SEARCH idx d* LIMIT 0 0 -> 0
    FT.CONFIG SET MINPREFIX 1 -> OK
    FT.SEARCH idx d* LIMIT 0 0 -> 2
    FT.SEARCH idx c* INKEYS 1 a RETURN 1 text HIGHLIGHT -> 1 a text <b>cats</b>,dog
    FT.AGGREGATE idx @tag:{r*} LIMIT 0 0 -> 2
    FT.HYBRID idx SEARCH d* VSIM @v AAAB KNN 2 K 1 GROUPBY 0 REDUCE SUM 1 @n AS s -> total_results 1 results s 7
    FT.CONFIG SET MINPREFIX 4 -> OK
    FT.SEARCH idx dog* LIMIT 0 0 -> 0
    FT.CONFIG SET MAXSEARCHRESULTS 5 -> OK
    FT.SEARCH idx * LIMIT 0 6 -> -LIMIT exceeds maximum of 5
    FT.CONFIG SET MAXSEARCHRESULTS -1 -> OK
    FT.SEARCH idx * NOCONTENT SORTBY n LIMIT 0 9223372036854775807 -> 3 b c a
    FT.CONFIG SET MAXAGGREGATERESULTS 4 -> OK
    FT.AGGREGATE idx * LIMIT 5 1 -> -OFFSET exceeds maximum of 4";

/// Returns a reply in one line, without the end of that of FT.HYBRID.
fn ask(client: &mut Client, line: &str) -> String {
    let reply = client.call_line(line).to_string();
    reply.split_whitespace().take_while(|&word| word != "warnings").collect::<Vec<_>>().join(" ")
}

/// Runs the lines of a table like [`CALLS`].
fn check(client: &mut Client, calls: &str) {
    for (call, reply) in calls.lines().filter_map(|line| line.trim().split_once(" -> ")) {
        assert_eq!(ask(client, call), reply, "{call}");
    }
}

/// Returns a page and the ID of its cursor.
fn page(client: &mut Client, line: &str) -> (String, String) {
    let reply = ask(client, line);
    reply.rsplit_once(' ').map(|(page, id)| (page.into(), id.into())).expect(&reply)
}

fn node_and_cluster() -> (Server, Cluster) {
    let directives = ["user ann on nopass ~a ~c +@all"];
    let cluster = Cluster::start(&[Kind::Balas; 3], &directives);
    cluster.form(3);
    (Server::start(Kind::Balas, &directives), cluster)
}

#[test]
fn random_aggregations_agree_with_sqlite() {
    let (server, cluster) = node_and_cluster();
    run_script(Language::Python, "aggregations.py", &[vec![server.port], cluster.ports()].concat());
}

#[test]
fn a_node_and_a_cluster_give_the_same_rows() {
    let (server, cluster) = node_and_cluster();
    for (line, shard) in KEYS.into_iter().chain(IDS).zip(cluster.nodes.iter().cycle()) {
        [&server, shard].iter().for_each(|node| run(&mut node.client(), line));
    }
    for client in [&mut server.client(), &mut cluster.nodes[1].client()] {
        run(client, CREATE);
        check(client, CALLS);
        check(client, INTEGERS);
        check(client, SETTINGS);
        let sum = "GROUPBY 0 REDUCE SUM 1 @n AS s PARAMS 2 v AAAA DIALECT 2".split(' ');
        let nearest = Vec::from_iter(["FT.AGGREGATE", "idx", "*=>[KNN 2 @v $v]"].into_iter().chain(sum));
        assert_eq!(client.ask(&nearest), "1\ns\n3");
        run(client, "AUTH ann x");
        assert_eq!(client.ask(&nearest), "1\ns\n6");
        assert_eq!(ask(client, "FT.AGGREGATE idx dog LOAD 1 text"), "1 text cats,dog");
        assert_eq!(
            ask(client, "FT.HYBRID idx SEARCH dog VSIM @v AAAA LOAD 1 n"),
            "total_results 2 results n 4 n 2"
        );
    }
}

#[test]
fn shards_send_only_groups() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &[]);
    cluster.form(3);
    let (client, mut router, tag) =
        (&mut cluster.nodes[0].client(), Router::new(cluster.ports()), "x".repeat(10_000));
    run(client, CREATE);
    (0..50).for_each(|n| drop(router.call("c", &["HSET", &format!("{{c}}{n}"), "tag", &tag])));
    let before = cluster.nodes[1].info_number("total_net_output_bytes");
    assert!(ask(client, "FT.AGGREGATE idx * GROUPBY 1 @tag REDUCE COUNT 0 AS c").ends_with(" c 50"));
    assert!(cluster.nodes[1].info_number("total_net_output_bytes") - before < 200_000);
}

#[test]
fn json_has_numbers_and_in_dialect_3_arrays() {
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    run(client, "FT.CREATE idx ON JSON SCHEMA $[*] AS n NUMERIC\n JSON.SET a $ [1,2]");
    assert_eq!(ask(client, "FT.AGGREGATE idx * LOAD 3 $[1] AS m APPLY @m+@n AS s"), "1 m 2 n 1 s 3");
    assert_eq!(ask(client, "FT.AGGREGATE idx * LOAD 1 n APPLY @n+1 AS s DIALECT 3"), "1 n [1,2] s 2");
    run(client, "HELLO 3\n MULTI\n FT.AGGREGATE idx * LOAD *");
    assert!(ask(client, "EXEC").contains("results extra_attributes $ [1,2] values"));
}

#[test]
fn a_cursor_belongs_to_its_user_and_ends_with_its_rights() {
    let (server, mut other) = start(&["user ann on nopass ~doc:* +@all"]);
    let client = &mut server.client();
    run(client, "AUTH ann x\n HSET doc:1 n 1\n HSET doc:2 n 2\n HSET doc:3 n 3");
    let open = "FT.AGGREGATE idx * SORTBY 1 @n WITHCURSOR COUNT 1";
    let (first, id) = page(client, open);
    assert_eq!(first, "3 n 1");
    assert!(ask(&mut other, &format!("FT.CURSOR READ idx {id}")).starts_with("-Cursor not found"));
    assert_eq!(ask(&mut other, &format!("FT.CURSOR DEL idx {id}")), "-Cursor does not exist");
    assert_eq!(ask(client, &format!("FT.CURSOR READ idx {id}")), format!("1 n 2 {id}"));
    assert_eq!(ask(client, &format!("FT.CURSOR READ idx {id} COUNT 5")), "1 n 3 0");
    let (_, id) = page(client, open);
    run(&mut other, "ACL SETUSER ann resetkeys ~doc:1");
    assert!(ask(client, &format!("FT.CURSOR READ idx {id}")).starts_with("-Cursor not found"));
}

#[test]
fn a_sorted_cursor_keeps_its_order_and_loads_other_fields_with_their_page() {
    let (server, cluster) = node_and_cluster();
    for ports in [vec![server.port], cluster.ports()] {
        let (client, mut router) = (&mut Client::connect(ports[0]).unwrap(), Router::new(ports));
        run(client, CREATE);
        let mut write =
            |line: &str| router.call(line.split(' ').nth(1).unwrap(), &Vec::from_iter(line.split(' ')));
        (0..100).for_each(|n| _ = write(&format!("HSET doc:{n} n {n} other a")));
        let open =
            "FT.AGGREGATE idx * LOAD 1 other APPLY upper(@other) AS other SORTBY 1 @n WITHCURSOR COUNT 96";
        let (_, id) = page(client, open);
        for line in ["HSET doc:96 n 500 other z", "DEL doc:97", "HSET doc:99 n 0"] {
            write(line);
        }
        let rest = ask(client, &format!("FT.CURSOR READ idx {id} COUNT 5"));
        assert_eq!(rest, "3 other Z n 96 other A n 98 other A n 99 0");
    }
}

#[test]
fn a_sorted_cursor_keeps_rows_whose_fields_are_deleted_or_changed() {
    const PIPELINES: [(&str, &str); 4] = [
        ("LOAD 2 x y FILTER @x>0 SORTBY 1 @n", "3 x 1 n 40 x 1 y z n 41 x 1 y 2 n 42 0"),
        (
            "LOAD 2 x y SORTBY 1 @n APPLY @n+1 AS m FILTER @x>0",
            "3 x 1 n 40 m 41 x 1 y z n 41 m 42 x 1 y 2 n 42 m 43 0",
        ),
        ("LOAD 1 y APPLY @y*2 AS d APPLY @d+1 AS e SORTBY 1 @n", "3 n 40 y z n 41 y 2 d 4 e 5 n 42 0"),
        ("LOAD 1 y APPLY @n*2 AS d APPLY @n+1 AS n SORTBY 1 @n", "3 n 41 y z n 42 d 82 y 2 n 43 d 84 0"),
    ];
    let (server, cluster) = node_and_cluster();
    for ports in [vec![server.port], cluster.ports()] {
        let (client, mut router) = (&mut Client::connect(ports[0]).unwrap(), Router::new(ports));
        run(client, CREATE);
        let mut write =
            |line: &str| router.call(line.split(' ').nth(1).unwrap(), &Vec::from_iter(line.split(' ')));
        (0..43).for_each(|n| _ = write(&format!("HSET doc:{n} n {n} x 1 y 2 other a")));
        let open = |steps| format!("FT.AGGREGATE idx * {steps} WITHCURSOR COUNT 40");
        let ids = PIPELINES.map(|(steps, _)| page(client, &open(steps)).1);
        write("HDEL doc:40 n x y");
        write("HSET doc:41 x 0 y z");
        for (id, (steps, rest)) in ids.into_iter().zip(PIPELINES) {
            assert_eq!(ask(client, &format!("FT.CURSOR READ idx {id}")), rest, "{steps}");
        }
        assert!(ask(client, &open("LOAD 1 typo APPLY upper(@typo) AS t SORTBY 1 @n")).starts_with('-'));
    }
}

#[test]
fn cursors_have_a_limit_and_expire() {
    let (_server, mut client) = start(&["search-index-cursor-limit 1"]);
    let (client, open) = (&mut client, "FT.AGGREGATE idx * WITHCURSOR COUNT 1");
    run(client, "HSET doc:1 n 1");
    let (_, id) = page(client, open);
    assert!(ask(client, open).starts_with("-INDEX_CURSOR_LIMIT of 1"));
    run(client, &format!("FT.CURSOR DEL idx {id}\n {open} MAXIDLE 1"));
    wait_until("the cursor has expired", SOON, || !client.call_line(open).is_error());
}

#[test]
fn cursors_evict_nothing_and_load_only_their_pages() {
    let (server, mut client) = start(&["maxmemory 16mb", "maxmemory-policy allkeys-lru"]);
    let (client, body) = (&mut client, "x".repeat(20_000));
    (0..100).for_each(|n| run(client, &format!("HSET doc:{n} n {n} body {body}")));
    for order in ["", "SORTBY 1 @n "] {
        (0..10).for_each(|_| run(client, &format!("FT.AGGREGATE idx * LOAD * {order}WITHCURSOR COUNT 1")));
    }
    assert!((0..20).any(|_| {
        ask(client, "FT.AGGREGATE idx * LOAD * LIMIT 0 100 WITHCURSOR COUNT 1").starts_with("-OOM")
    }));
    run(client, "SET a b");
    assert_eq!(server.info_number("evicted_keys"), 0);
}

#[test]
fn the_cursors_of_a_user_stay_within_its_limit_of_memory() {
    let (server, mut other) = start(&["user ann on nopass ~* +@all limit:memory=1mb"]);
    let (client, open) = (&mut server.client(), "FT.AGGREGATE idx * LOAD * SORTBY 1 @n WITHCURSOR COUNT 1");
    (0..20).for_each(|n| run(client, &format!("HSET doc:{n} n {n} body {}", "x".repeat(10_000))));
    (0..10).for_each(|_| run(&mut other, open));
    run(client, &format!("AUTH ann x\n {open}"));
    assert!((0..10).any(|_| ask(client, open).starts_with("-OOM")));
    run(&mut other, open);
}

#[test]
fn a_cursor_keeps_its_index_when_the_alias_moves() {
    let (_server, mut client) = start(&[]);
    run(&mut client, "HSET doc:1 n 1\n HSET doc:2 n 1\n FT.ALIASADD live idx\n FT.CREATE new SCHEMA t TEXT");
    let (_, id) = page(&mut client, "FT.AGGREGATE live * LOAD 1 @n WITHCURSOR COUNT 1");
    run(&mut client, "FT.ALIASUPDATE live new");
    assert_eq!(ask(&mut client, &format!("FT.CURSOR READ live {id} COUNT 5")), "1 n 1 0");
}

#[test]
fn a_setting_works_or_is_refused() {
    let (server, mut client) = start(&["search-max-prefix-expansions 2"]);
    (1..=40).for_each(|n| run(&mut client, &format!("HSET doc:{n} n {n} tag ab{n:02}")));
    run(&mut client, "FT.SEARCH idx *\n DEL doc:1\n FT.CONFIG SET ON_TIMEOUT FAIL");
    check(&mut client, "FT.SEARCH idx @tag:{ab*} NOCONTENT SORTBY n -> 2 doc:2 doc:3");
    for setting in ["ON_TIMEOUT RETURN", "MINSTEMLEN 3", "MIN_PHONETIC_TERM_LEN 2"] {
        run(&mut client, &format!("FT.CONFIG SET {setting}"));
    }
    assert_eq!(server.log().matches("have no effect in Balas: search-").count(), 3);
}

#[test]
fn the_slow_log_has_a_search_once_with_its_whole_time() {
    let (_server, mut client) = start(&["slowlog-log-slower-than 0"]);
    run(&mut client, &format!("HSET doc:1 tag {}\n CLIENT SETNAME me\n SLOWLOG RESET", "x,".repeat(2000)));
    // Its billions of rows last until the timeout.
    let endless =
        "FT.AGGREGATE idx * APPLY split(@tag) AS a APPLY @a AS b APPLY @a AS c GROUPBY 3 a b c TIMEOUT 100";
    assert_eq!(ask(&mut client, endless), "-Timeout limit was reached");
    let log = client.call_line("SLOWLOG GET");
    let [search, _reset] = log.items() else { panic!("{log}") };
    let [_, _, micros, args, _, name, ..] = search.items() else { panic!("{log}") };
    assert_eq!((args.texts().join(" "), name.to_string()), (endless.into(), "me".into()));
    assert!(micros.to_string().parse::<u64>().unwrap() >= 50_000, "{log}");
}
