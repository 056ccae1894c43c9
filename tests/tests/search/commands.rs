//! The FT commands on one node.

use super::{CREATE, found, metric, run, start};
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

#[test]
fn an_index_is_created_altered_named_and_dropped() {
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    run(client, "HSET doc:1 tag a n 1 title running\n HSET doc:2 n x\n HSET other tag a\n SET doc:3 a");
    let count_in = |section| {
        server
            .ask(&["INFO", section])
            .lines()
            .find_map(|line| Some(line.strip_prefix("search_number_of_indexes:")?.to_owned()))
    };
    assert_eq!(["default", "all", "module_list"].map(count_in), [None, None, None]);
    assert_eq!(["search", "modules", "everything"].map(count_in), ["0"; 3].map(|count| Some(count.into())));
    run(client, CREATE);
    assert_eq!(server.ask_line(CREATE), "-Index already exists");
    assert_eq!(found(client, "idx", "*"), "1 doc:1");
    assert_eq!(metric(client, "idx", "hash_indexing_failures"), "1");
    assert_eq!(["default", "modules"].map(count_in), ["1"; 2].map(|count| Some(count.into())));
    for field in
        ["documents", "total_num_docs_in_indexes", "errors_indexing_failures", "total_query_commands"]
    {
        assert_eq!(server.info(&format!("search_{field}")), "1", "{field}");
    }
    assert!(server.info_number("search_smallest_memory_index") > 0);

    run(client, "FT.ALTER idx SCHEMA ADD title TEXT\n FT.ALIASADD name idx");
    assert_eq!(server.ask_line("FT.SEARCH name runs RETURN 1 n"), "1\ndoc:1\nn\n1");
    assert_eq!(server.ask_line("FT.ALIASADD name idx"), "-Alias already exists");
    run(client, "FT.CREATE new SKIPINITIALSCAN SCHEMA tag TAG\n FT.ALIASUPDATE name new\n HSET late tag a");
    assert_eq!(found(client, "name", "*"), "1 late");
    assert_eq!(server.ask_line("FT._LIST"), "idx\nnew");

    run(client, "FT.DROPINDEX new\n FT.DROPINDEX idx DD");
    assert_eq!(server.ask_line("FT.ALIASDEL name"), "-Alias does not exist");
    assert!(found(client, "idx", "*").contains("no such index"));
    assert_eq!(server.ask_line("EXISTS doc:1"), "0");
    assert_eq!(server.ask_line("DBSIZE"), "4");
    assert!(server.ask_line("FT.SYNADD idx a").contains("does not support this search command"));
}

#[test]
fn an_index_follows_every_kind_of_change() {
    let (_server, mut client) = start(&["enable-debug-command yes"]);
    run(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0");
    for (lines, expected) in [
        ("HSET doc:1 tag a n 1", "1 doc:1"),
        ("COPY doc:1 doc:2", "2 doc:1 doc:2"),
        ("RENAME doc:2 outside", "1 doc:1"),
        ("RENAME outside doc:3", "2 doc:1 doc:3"),
        ("HDEL doc:3 tag", "1 doc:1"),
        ("SWAPDB 0 1", "0"),
        ("SWAPDB 0 1", "1 doc:1"),
        ("MOVE doc:1 1", "0"),
        ("SELECT 1\n HSET doc:9 tag a\n MOVE doc:1 0\n FLUSHDB\n SELECT 0", "1 doc:1"),
        ("DEBUG RELOAD", "1 doc:1"),
        ("SET doc:1 text", "0"),
        ("HSET doc:3 tag a\n HSET doc:4 tag a", "2 doc:3 doc:4"),
        ("PEXPIRE doc:4 1\n DEBUG SLEEP 0.005", "1 doc:3"),
        ("HPEXPIRE doc:3 1 FIELDS 1 tag\n DEBUG SLEEP 0.005", "0"),
    ] {
        run(&mut client, lines);
        assert_eq!(found(&mut client, "idx", "@tag:{a}"), expected, "{lines}");
    }
    run(&mut client, "FLUSHALL");
    assert_eq!(client.ask(&["FT._LIST"]), "");
}

#[test]
fn json_documents_are_indexed_by_paths() {
    let (_server, mut client) = start(&[]);
    run(&mut client, r#"JSON.SET doc:1 $ {"tags":["a","b"],"n":1}"#);
    run(&mut client, "FT.CREATE json ON JSON SCHEMA $.tags[*] AS tag TAG $.n AS n NUMERIC\n HSET doc:2 n 1");
    for (line, query, expected) in [
        ("PING", "@tag:{b}", "1 doc:1"),
        ("JSON.ARRPOP doc:1 $.tags", "@tag:{b}", "0"),
        ("JSON.NUMINCRBY doc:1 $.n 1", "@n:[2 2]", "1 doc:1"),
        (r#"JSON.MSET doc:3 $ {"n":2} doc:1 $.n 5"#, "@n:[2 2]", "1 doc:3"),
        ("JSON.DEL doc:3", "*", "1 doc:1"),
    ] {
        run(&mut client, line);
        assert_eq!(found(&mut client, "json", query), expected, "{line}");
    }
    assert_eq!(client.ask(&["FT.SEARCH", "json", "*"]), "1\ndoc:1\n$\n{\"tags\":[\"a\"],\"n\":5}");
    assert_eq!(found(&mut client, "idx", "*"), "1 doc:2");
}

#[test]
fn pipelines_transactions_and_scripts_find_their_writes() {
    for threads in ["io-threads 1", "io-threads 2"] {
        let (_server, mut client) = start(&[threads]);
        let search = ["FT.SEARCH", "idx", "*", "RETURN", "1", "n"];
        client.send_all(&[&["HSET", "doc:1", "n", "1"][..], &search, &["DEL", "doc:1"], &search]);
        assert_eq!([(); 4].map(|()| client.receive().to_string()), ["1", "1\ndoc:1\nn\n1", "1", "0"]);
        run(&mut client, "MULTI\n HSET doc:1 n 2\n FT.SEARCH idx * RETURN 1 n\n DEL doc:1");
        assert_eq!(client.ask(&["EXEC"]), "1\n1\ndoc:1\nn\n2\n1");
        run(&mut client, "HSET doc:1 n 3");
        let script = "return redis.call('FT.SEARCH','idx','@n:[3 3]')";
        assert_eq!(client.ask(&["EVAL", script, "0"]), "1\ndoc:1\nn\n3");
        let script = "redis.call('HINCRBY',KEYS[1],'n',1) return redis.call('ft.search','idx','*')";
        assert_eq!(client.ask(&["EVAL", script, "1", "doc:1"]), "1\ndoc:1\nn\n4");
        run(&mut client, "HELLO 3");
        assert_eq!(client.call(&search).kind(), '%');
    }
}

#[test]
fn vectors_are_found_before_and_after_they_are_in_the_graph() {
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    let vector = |n: u16| [f32::from(n).to_le_bytes(); 32].concat();
    for n in 0..300 {
        client.call(&[b"HSET", n.to_string().as_bytes(), b"v", &vector(n)]);
    }
    run(
        client,
        "FT.CREATE idx SCHEMA v VECTOR HNSW 10 TYPE FLOAT32 DIM 32 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 20",
    );
    let query = vector(1000);
    let nearest =
        [&b"FT.SEARCH"[..], b"idx", b"*=>[KNN 2 @v $q]", b"PARAMS", b"2", b"q", &query, b"NOCONTENT"];
    let nearest = [&nearest[..], &[b"DIALECT", b"2"]].concat();
    assert_eq!(client.ask(&nearest), "2\n299\n298");
    wait_until("the graph is complete", SOON, || server.info("search_unlinked_vectors") == "0");
    run(client, "DEL 299");
    assert_eq!(client.ask(&nearest), "2\n298\n297");
}

#[test]
fn a_key_is_in_each_index_with_one_of_its_prefixes() {
    let (server, mut client) = start(&[]);
    run(&mut client, "FT.CREATE all SCHEMA n NUMERIC\n FT.CREATE nested PREFIX 3 d doc:1 x SCHEMA n NUMERIC");
    assert_eq!(server.info("search_scanning_indexes"), "0", "there are no keys to scan");
    run(&mut client, "HSET doc:1 n 1\n HSET d n 1\n HSET e n 1");
    let results = ["idx", "nested", "all"].map(|index| found(&mut client, index, "*"));
    assert_eq!(results, ["1 doc:1", "2 d doc:1", "3 d doc:1 e"]);
}

#[test]
fn a_user_finds_and_deletes_only_its_keys() {
    let (_server, mut client) = start(&["user ann on nopass ~doc:a* %W~doc:b* (~* +get) +@search"]);
    run(&mut client, "HSET doc:a1 n 1\n HSET doc:b1 n 2\n HSET doc:c1 n 3\n AUTH ann x");
    assert_eq!(found(&mut client, "idx", "*"), "1 doc:a1");
    assert_eq!(client.call_line("FT.SEARCH idx * LIMIT 0 0").to_string(), "1");
    for line in ["FT.DROPINDEX idx DD", "FT._PURGE idx", "FT._MERGE x"] {
        assert!(client.call_line(line).to_string().starts_with("-NOPERM"), "{line}");
    }
    run(&mut client, "FT.CREATE own PREFIX 1 doc:a SCHEMA n NUMERIC\n FT.DROPINDEX own DD\n AUTH default x");
    assert_eq!(found(&mut client, "idx", "*"), "2 doc:b1 doc:c1");
}

#[test]
fn a_user_who_reads_and_writes_can_search_but_not_manage_indexes() {
    let (_server, mut client) = start(&["user ann on nopass ~* +@read +@write -@dangerous"]);
    run(&mut client, "AUTH ann x\n HSET doc:1 n 1");
    assert_eq!(found(&mut client, "idx", "*"), "1 doc:1");
    for line in ["FT.INFO idx", "FT._LIST", "FT.CREATE own SCHEMA n NUMERIC", "FT.DROPINDEX idx"] {
        assert!(client.call_line(line).to_string().starts_with("-NOPERM"), "{line}");
    }
}

#[test]
fn a_user_who_only_reads_cannot_delete_keys_with_a_temporary_index() {
    let (_server, mut client) = start(&["user ann on nopass ~* +@all -@write +ft.create"]);
    let create = "FT.CREATE temporary TEMPORARY 1 SCHEMA n NUMERIC";
    run(&mut client, "AUTH ann x\n FT.CREATE lasting SCHEMA n NUMERIC");
    for rule in ["+xadd", "(~tmp:* +@all)", "(db=1 ~* +@all)", "(%R~* +@all)"] {
        assert_eq!(client.ask(&["ACL", "SETUSER", "ann", rule]), "OK");
        assert!(client.call_line(create).to_string().starts_with("-NOPERM"), "{rule}");
    }
    run(&mut client, &format!("ACL SETUSER ann +del\n {create}"));
}

#[test]
fn an_indexing_error_shows_no_value_to_a_user_who_only_writes() {
    let (server, mut client) = start(&["user ann on nopass ~* +@all -@read"]);
    run(&mut client, "AUTH ann x\n FT.CREATE tokens SCHEMA token NUMERIC\n HSET key token secret");
    wait_until("the error is shown", SOON, || server.ask_line("FT.INFO tokens").contains("secret"));
    let info = client.ask(&["FT.INFO", "tokens"]);
    assert!(info.contains("last indexing error") && !info.contains("secret"), "{info}");
}

/// Creates the index `words`, and returns a query that compares each of its 20,000 words so many times.
fn slow_query(client: &mut Client, times: usize) -> String {
    run(client, "FT.CREATE words PREFIX 1 text SCHEMA text TEXT NOSTEM");
    client.call(&[
        "HSET",
        "text",
        "text",
        &Vec::from_iter((0..20_000).map(|n| format!("word{n:09}"))).join(" "),
    ]);
    vec!["%%%word00000xxxx%%%"; times].join("|")
}

#[test]
fn slow_searches_do_not_take_the_threads_of_other_indexes() {
    let (server, mut client) = start(&[]);
    let query = slow_query(&mut client, 50_000);
    let count = std::thread::available_parallelism().unwrap().get() + 2;
    let mut slow = Vec::from_iter((0..count).map(|_| server.client()));
    slow.iter_mut().for_each(|client| client.send(&["FT.SEARCH", "words", &query, "TIMEOUT", "0"]));
    wait_until("the searches have begun", SOON, || {
        server.ask_line("CLIENT LIST").matches("cmd=ft.search").count() == count
    });
    assert_eq!(found(&mut client, "idx", "*"), "0");
}

#[test]
fn a_slow_search_delays_neither_writes_nor_searches_of_its_index() {
    let (server, mut client) = start(&[]);
    let (query, mut slow) = (slow_query(&mut client, 50_000), server.client());
    slow.send(&["FT.SEARCH", "words", &query, "TIMEOUT", "0"]);
    wait_until("the search has begun", SOON, || server.ask_line("CLIENT LIST").contains("cmd=ft.search"));
    for n in 0..50 {
        run(&mut client, &format!("HSET text{n} text new{n}"));
        assert_eq!(found(&mut client, "words", &format!("new{n}")), format!("1 text{n}"));
    }
}

#[test]
fn a_client_that_stops_sending_gets_its_quick_searches_and_ends_a_slow_one() {
    use std::io::{Read, Write};
    let (server, mut client) = start(&[]);
    let pipe = |commands: &str| {
        let (mut socket, mut replies) =
            (std::net::TcpStream::connect(("127.0.0.1", server.port)).unwrap(), String::new());
        socket.write_all(commands.as_bytes()).unwrap();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
        _ = socket.read_to_string(&mut replies);
        replies
    };
    wait_until("the searches are quick", SOON, || {
        pipe(&"FT.SEARCH idx *\r\n".repeat(20)) == "*1\r\n:0\r\n".repeat(20)
    });
    let query = slow_query(&mut client, 50_000);
    run(&mut client, "CLIENT SETNAME searcher");
    client.send(&["FT.SEARCH", "words", &query, "TIMEOUT", "0"]);
    drop(client);
    wait_until("the client is gone", SOON, || !server.ask_line("CLIENT LIST").contains("searcher"));
}

#[test]
fn the_cpu_limit_of_a_user_includes_its_searches() {
    let (server, mut client) = start(&["user ann on nopass ~* +@all limit:cpu=2%", "search-timeout 0"]);
    let query = slow_query(&mut client, 10);
    run(&mut client, "AUTH ann x");
    assert_eq!(found(&mut client, "words", &query), "0");
    // The delay is 50 times as long as a search, so these replies are not awaited.
    (0..10).for_each(|_| client.send(&["FT.SEARCH", "words", &query]));
    wait_until("the user is delayed", SOON, || !server.info("user_ann").contains("delays=0"));
}

#[test]
fn other_users_do_not_queue_behind_the_searches_of_a_limited_one() {
    let (server, mut client) = start(&["user ann on nopass ~* +@all limit:cpu=1000%", "search-timeout 0"]);
    let (query, count) =
        (slow_query(&mut client, 10_000), std::thread::available_parallelism().unwrap().get() + 20);
    assert_eq!(found(&mut client, "words", "*"), "1 text");
    let mut slow = Vec::from_iter((0..count).map(|_| server.client()));
    slow.iter_mut().for_each(|client| run(client, "AUTH ann x"));
    slow.iter_mut().for_each(|client| client.send(&["FT.SEARCH", "words", &query]));
    wait_until("the searches have begun", SOON, || {
        server.ask_line("CLIENT LIST").matches("cmd=ft.search").count() > count
    });
    assert_eq!(found(&mut client, "words", "*"), "1 text");
}

#[test]
fn libraries_recognize_a_missing_index_and_the_positions_in_its_figures() {
    let (server, _) = start(&[]);
    let error = server.ask_line("FT.INFO other");
    assert!(["Unknown index name", "no such index", "not found"].iter().all(|text| error.contains(text)));
    assert_eq!(server.ask_line("FT.DROPINDEX other"), "-Unknown Index name");
    let info = server.call(&["FT.INFO", "idx"]);
    let names = [8, 40, 44, 46].map(|at| info.items()[at].to_string());
    assert_eq!(names, ["num_docs", "indexing", "gc_stats", "cursor_stats"]);
}

#[test]
fn queries_use_synonyms_and_dictionaries() {
    let (server, mut client) = start(&[]);
    run(
        &mut client,
        "FT.ALTER idx SCHEMA ADD t TEXT\n HSET doc:1 t car\n FT.SYNUPDATE idx g Auto car\n FT.DICTADD d cab",
    );
    for (line, reply) in [
        ("FT.SEARCH idx auto HIGHLIGHT", "1 doc:1 t <b>car</b>"),
        ("FT.SEARCH idx auto VERBATIM", "0"),
        ("FT.SPELLCHECK idx cat|cab TERMS INCLUDE d TERMS EXCLUDE d", "TERM cat 1 car 0 cab"),
        ("FT.SPELLCHECK idx cat TERMS INCLUDE none", "-Dict does not exist: none"),
    ] {
        assert_eq!(server.ask_line(line).replace('\n', " "), reply);
    }
}

#[test]
fn a_word_on_which_its_stemmer_panics_is_found_as_it_is() {
    let (_server, mut client) = start(&[]);
    run(&mut client, "FT.CREATE greek LANGUAGE greek SCHEMA t TEXT\n HSET key t αντιθετε");
    assert_eq!(found(&mut client, "greek", "αντιθετε"), "1 key");
}

#[test]
fn a_dictionary_is_shown_only_to_readers_of_its_prefix() {
    let (_server, mut client) = start(&["user ann on nopass %R~ann:* +@all"]);
    run(&mut client, "FT.DICTADD ann:words cab\n FT.DICTADD bob:words car\n AUTH ann x");
    for command in ["FT.DICTDUMP", "FT.SPELLCHECK idx cat TERMS INCLUDE"] {
        assert!(client.call_line(&format!("{command} ann:words")).to_string().contains("cab"));
        assert!(client.call_line(&format!("{command} bob:words")).to_string().contains("NOPERM"));
    }
}

#[test]
fn indexing_counts_for_the_writer() {
    let (server, mut client) = start(&["user ann on nopass ~* +@all limit:cpu=100%"]);
    let used_seconds = || -> f64 {
        ["used_cpu_user", "used_cpu_sys"].iter().map(|name| server.info(name).parse::<f64>().unwrap()).sum()
    };
    let (tags, before) = (Vec::from_iter((0..20_000).map(|tag| tag.to_string())).join(","), used_seconds());
    run(&mut client, "AUTH ann x");
    (0..10).for_each(|n| drop(client.call(&["HSET", &format!("doc:{n}"), "tag", &tags])));
    let (used, users) = (used_seconds() - before, server.ask_line("INFO users"));
    let ann = users.lines().find(|line| line.starts_with("user_ann")).unwrap();
    let micros: f64 =
        ann.split(',').find_map(|field| field.strip_prefix("cpu_usec=")).unwrap().parse().unwrap();
    assert!(micros / 1e6 > used / 3.0, "{ann} of {used} s");
}
