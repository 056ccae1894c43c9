//! The memory of indexes, and `maxmemory`.

use super::{CREATE, found, metric, run, start};
use balas_tests::cluster::Cluster;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Writes hashes of 1 KB to slot 0 in one pipeline. Each takes about 2 KB in the index. Returns how many were accepted.
fn write_unique_tags(client: &mut Client, count: usize) -> usize {
    let tags = |n| Vec::from_iter((0..100).map(|tag| format!("{n:06}{tag:02}"))).join(",");
    let command = |n| ["HSET".to_owned(), format!("doc:{{06S}}{n}"), "tag".to_owned(), tags(n)];
    client.send_all(&Vec::from_iter((0..count).map(command)));
    (0..count).filter(|_| !client.receive().is_error()).count()
}

#[test]
fn writes_that_are_faster_than_the_index_stop_near_maxmemory() {
    let (server, mut client) = start(&["maxmemory 10mb"]);
    let accepted = write_unique_tags(&mut client, 8000);
    assert!(accepted > 2000, "{accepted}");
    assert!(found(&mut client, "idx", "*").starts_with(&format!("{accepted} ")));
    let used_bytes = server.info_number("used_memory");
    assert!(used_bytes < 16 << 20, "{used_bytes}");
}

#[test]
fn large_documents_stop_near_maxmemory_also_if_they_replace_others() {
    let tags = |n, step| Vec::from_iter((0..7000).map(|tag| format!("{n:03}{:022}", tag * step))).join(",");
    for old_keys in [0, 70] {
        let (server, mut client) = start(&["maxmemory 20mb"]);
        for (keys, step) in [(old_keys, 0), (70, 1)] {
            let command = |n| ["HSET".to_owned(), format!("doc:{n}"), "tag".to_owned(), tags(n, step)];
            client.send_all(&Vec::from_iter((0..keys).map(command)));
            let accepted = (0..keys).filter(|_| !client.receive().is_error()).count();
            assert!(found(&mut client, "idx", "*").starts_with(&accepted.max(old_keys).to_string()));
        }
        let used_bytes = server.info_number("used_memory");
        assert!((18 << 20..32 << 20).contains(&used_bytes), "{used_bytes}");
    }
}

#[test]
fn many_indexes_together_stay_near_maxmemory() {
    let server = Server::start(Kind::Balas, &["maxmemory 10mb"]);
    let client = &mut server.client();
    (0..20).for_each(|n| run(client, &format!("FT.CREATE idx{n} SCHEMA tag TAG")));
    let accepted = write_unique_tags(client, 800);
    for n in 0..20 {
        assert!(found(client, &format!("idx{n}"), "*").starts_with(&format!("{accepted} ")));
    }
    let used_bytes = server.info_number("used_memory");
    assert!(accepted > 15 && used_bytes < 16 << 20, "{accepted} {used_bytes}");
}

#[test]
fn a_migration_fails_if_the_target_has_room_for_the_keys_but_not_for_their_index() {
    let cluster =
        Cluster::start(&[Kind::Balas; 2], &["maxmemory-policy volatile-lru", "cluster-node-timeout 10000"]);
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    run(&mut target.client(), &format!("{CREATE}\n SET a own"));
    assert_eq!(write_unique_tags(&mut source.client(), 1200), 1200);
    for (room_bytes, state) in [(3 << 20, "failed"), (20 << 20, "success")] {
        let limit = target.info_number("used_memory") + room_bytes;
        target.ok(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
        source.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &target.id()]);
        let has_state =
            |node: &Server| node.ask_line("CLUSTER GETSLOTMIGRATIONS").contains(&format!("state\n{state}"));
        wait_until(state, SOON, || has_state(source) && has_state(target));
        assert!(found(&mut target.client(), "idx", "*").starts_with("1200 "));
        target.ok(&["SET", "a", "own"]);
        assert_eq!(target.info_number("evicted_keys"), 0);
    }
}

#[test]
fn a_new_index_waits_for_memory_if_no_key_may_be_evicted() {
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    let value = "x".repeat(2000);
    for n in 0..2000 {
        client.call(&["HSET", &format!("doc:{n}"), "tag", &format!("{n}{value}")]);
    }
    let limit = server.info_number("used_memory") + 1_000_000;
    run(client, &format!("CONFIG SET maxmemory {limit}\n {CREATE}"));
    assert!(found(client, "idx", "*").starts_with("-OOM The index is not complete"));
    assert!(server.info_number("search_documents") < 1500);
    run(client, "CONFIG SET maxmemory 0");
    assert!(found(client, "idx", "*").starts_with("2000 "));
}

#[test]
fn the_old_fields_are_searched_while_a_new_one_is_incomplete() {
    let (server, mut client) = start(&[]);
    let value = "x".repeat(2000);
    (0..2000).for_each(|n| run(&mut client, &format!("HSET doc:{n} n {n} more {n}{value}")));
    assert_eq!(found(&mut client, "idx", "@n:[7 7]"), "1 doc:7");
    let limit = server.info_number("used_memory") + 1_000_000;
    run(&mut client, &format!("CONFIG SET maxmemory {limit}\n FT.ALTER idx SCHEMA ADD more TAG\n DEL doc:8"));
    assert!(found(&mut client, "idx", "@more:{7x*}").starts_with("-OOM The index is not complete"));
    assert_eq!(found(&mut client, "idx", "@n:[7 8]"), "1 doc:7");
    run(&mut client, "CONFIG SET maxmemory 0");
    assert_eq!(found(&mut client, "idx", "@more:{7x*}"), "1 doc:7");
}

#[test]
fn a_full_cache_evicts_no_keys_for_deleted_documents_and_merges() {
    let (server, mut client) = start(&["maxmemory-policy allkeys-random"]);
    write_unique_tags(&mut client, 1000);
    assert!(found(&mut client, "idx", "*").starts_with("1000 "));
    run(&mut client, &format!("CONFIG SET maxmemory {}", server.info_number("used_memory")));
    write_unique_tags(&mut client, 2500);
    let documents: usize = found(&mut client, "idx", "*").split(' ').next().unwrap().parse().unwrap();
    assert!((700..2200).contains(&documents), "{documents}");
}

#[test]
fn an_index_returns_the_memory_of_deleted_keys() {
    let (server, mut client) = start(&[]);
    (0..2000).for_each(|n| run(&mut client, &format!("HSET doc:{n} tag t{n} n {n}")));
    assert!(found(&mut client, "idx", "*").starts_with("2000 "));
    let index_bytes = || server.info_number("search_used_memory_indexes");
    let full_bytes = index_bytes();
    (0..999).chain(1000..2000).for_each(|n| run(&mut client, &format!("DEL doc:{n}")));
    wait_until("the index has shrunk", SOON, || index_bytes() < full_bytes / 50);
    assert_eq!(found(&mut client, "idx", "@tag:{t999} @n:[999 999]"), "1 doc:999");
}

#[test]
fn an_index_counts_for_maxmemory_and_loses_evicted_keys() {
    let (server, mut client) = start(&["maxmemory-policy allkeys-random"]);
    for n in 0..1000 {
        client.call(&["HSET", &format!("doc:{n}"), "tag", &format!("{n:0>1000}")]);
    }
    assert_eq!(metric(&mut client, "idx", "index_name"), "idx");
    assert!(found(&mut client, "idx", "*").starts_with("1000 "));
    assert!(server.info_number("search_used_memory_indexes") > 1_000_000);
    let limit = server.info_number("used_memory") - 1_000_000;
    client.ok(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
    wait_until("keys are evicted", SOON, || server.info_number("evicted_keys") > 200);
    client.ok(&["CONFIG", "SET", "maxmemory", "0"]);
    let mut keys = client.call(&["KEYS", "*"]).texts();
    keys.sort();
    assert!(!keys.is_empty());
    assert_eq!(found(&mut client, "idx", "*"), format!("{} {}", keys.len(), keys.join(" ")));
}

#[test]
fn a_search_above_its_memory_limit_fails_and_leaves_nothing() {
    let (server, mut client) = start(&["search-max-memory 2mb"]);
    let body = "x".repeat(10_000);
    (0..1000).for_each(|n| run(&mut client, &format!("HSET doc:{n} n {n} body {body}")));
    let page = |len| server.ask(&["FT.SEARCH", "idx", "*", "LIMIT", "0", len]);
    assert!(page("1000").contains("OOM The search needs more memory"));
    let aliases: String = (0..500).map(|n| format!(" body AS b{n}")).collect();
    assert!(server.ask_line(&format!("FT.SEARCH idx * LIMIT 0 1 RETURN 1500{aliases}")).contains("OOM"));
    assert!(page("10").starts_with("1000"));
    server.ok(&["CONFIG", "SET", "search-max-memory", "0"]);
    assert!(page("1000").len() > 10_000_000);
    wait_until("its memory is free", SOON, || server.info_number("mem_not_counted_for_evict") < 1 << 20);
}

#[test]
fn a_fast_writer_waits_for_the_index_and_loses_nothing_when_it_stops_sending() {
    use std::io::{Read, Write};
    let (server, mut client) = start(&[]);
    let tags = |n| Vec::from_iter((0..200).map(|tag| format!("{n:06}{tag:03}"))).join(",");
    let commands: String = (0..1000).map(|n| format!("HSET doc:{n} tag {}\r\n", tags(n))).collect();
    let (mut socket, mut replies) =
        (std::net::TcpStream::connect(("127.0.0.1", server.port)).unwrap(), String::new());
    socket.write_all(commands.as_bytes()).unwrap();
    socket.shutdown(std::net::Shutdown::Write).unwrap();
    socket.read_to_string(&mut replies).unwrap();
    assert!(server.info_number("search_documents") > 850);
    assert_eq!(replies, ":1\r\n".repeat(1000));
    assert!(found(&mut client, "idx", "*").starts_with("1000 "));
}

#[test]
fn the_queued_removals_of_small_keys_cause_no_further_eviction() {
    const FILL: &str = "for n = 1, 20000 do redis.call('HSET', 'doc:' .. n, 'n', n) end";
    let server =
        Server::start(Kind::Balas, &["maxmemory-policy allkeys-random", "maxmemory-eviction-tenacity 100"]);
    let client = &mut server.client();
    client.call(&["EVAL", FILL, "0"]);
    for name in ["a", "b"] {
        run(client, &format!("FT.CREATE {name} SCHEMA n NUMERIC\n FT.SEARCH {name} * TIMEOUT 0"));
    }
    let info = client.ask(&["INFO", "memory"]);
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap();
    let limit_bytes = used.parse::<u64>().unwrap() / 4 * 3;
    run(client, &format!("CONFIG SET maxmemory {limit_bytes}\n SET other 1"));
    let keys: u64 = client.ask(&["DBSIZE"]).parse().unwrap();
    assert!((10_000..20_000).contains(&keys), "{keys}");
}

#[test]
fn the_vectors_of_small_hashes_are_not_copied() {
    let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    let client = &mut server.client();
    let write = |client: &mut Client, n| run(client, &format!("HSET {n} v {n:0960}"));
    (0..100).for_each(|n| write(client, n));
    (0..50).for_each(|n| run(client, &format!("HEXPIRE {n} 9999 FIELDS 1 v")));
    run(client, "FT.CREATE idx SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 240 DISTANCE_METRIC L2");
    assert!(found(client, "idx", "*").starts_with("100 "));
    (100..200).for_each(|n| write(client, n));
    for line in ["PING", "DEBUG RELOAD"] {
        run(client, line);
        assert!(found(client, "idx", "*").starts_with("200 "));
        let index_bytes = server.info_number("search_used_memory_indexes");
        assert!((1..50 * 960).contains(&index_bytes), "{index_bytes} after {line}");
    }
}

#[test]
fn no_write_to_a_hash_leaves_a_second_copy_of_its_vector() {
    const KEYS: i64 = 500;
    const VECTOR_BYTES: i64 = 800;
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    run(client, "FT.CREATE idx SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 200 DISTANCE_METRIC L2");
    let mut used_bytes_after = |command: &str| {
        for n in 0..KEYS {
            client.call_line(&command.replace("KEY", &n.to_string()).replace("VECTOR", &format!("{n:0800}")));
        }
        assert!(found(client, "idx", "*").starts_with("500 "));
        server.info_number("used_memory")
    };
    let before = used_bytes_after("HSET KEY v VECTOR kind faq count 1");
    // Many of these commands change nothing, and some fail.
    let commands = [
        "HEXPIRE KEY 9999 FIELDS 1 missing",
        "HEXPIRE KEY 9999 XX FIELDS 1 kind",
        "HGETEX KEY EX 9999 FIELDS 1 missing",
        "HSETEX KEY FXX EX 9999 FIELDS 1 missing 1",
        "HPERSIST KEY FIELDS 2 v missing",
        "HDEL KEY missing",
        "HSETNX KEY kind other",
        "HINCRBY KEY kind 1",
        "HINCRBY KEY count 0",
        "HSET KEY kind a",
        "HSET KEY v VECTOR",
        "HDEL KEY count",
        "HEXPIRE KEY 9999 FIELDS 1 kind",
        "HEXPIRE KEY 9999 FIELDS 1 missing",
        "HEXPIREAT KEY 9999999999 FIELDS 1 v",
        "HEXPIREAT KEY 9999999999 FIELDS 1 v",
        "HGETEX KEY EXAT 9999999999 FIELDS 1 v",
        "HGETEX KEY PERSIST FIELDS 2 v kind",
        "HGETDEL KEY FIELDS 1 kind",
        "EXPIRE KEY 9999",
    ];
    for command in commands {
        used_bytes_after(command);
        // The tables for field expiries take about half as much as a vector.
        let limit = before + KEYS * VECTOR_BYTES * 9 / 10;
        wait_until(&format!("{command} leaves one copy"), SOON, || used_bytes_after("EXISTS KEY") < limit);
    }
}
