//! Defragmentation, and `maxmemory` as a percentage.

use balas_tests::operate::wait_for;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

const ALWAYS: [&str; 2] = ["active-defrag-always yes", "active-defrag-cycle-max 99"];

/// Writes about 25 MB in keys and elements of all types, and then removes three of four.
const FRAGMENT: &str = "
    local short, long = string.rep('s', 900), string.rep('l', 3000)
    for i = 1, 2400 do
        redis.call('SET', 'short' .. i, short)
        redis.call('SET', 'long' .. i, long)
        redis.call('HSET', 'hash', i, short .. short)
        redis.call('SADD', 'set', short .. i)
        redis.call('ZADD', 'zset' .. i, 1, short)
        redis.call('RPUSH', 'list' .. i, short, short)
        redis.call('XADD', 'stream' .. i, '1', 'field', short)
    end
    for i = 1, 2400 do
        if i % 4 > 0 then
            redis.call('DEL', 'short' .. i, 'long' .. i, 'zset' .. i, 'list' .. i, 'stream' .. i)
            redis.call('HDEL', 'hash', i)
            redis.call('SREM', 'set', short .. i)
        end
    end";

fn fragmented(directives: &[&str]) -> Server {
    let server = Server::start(Kind::Balas, &[directives, &["enable-debug-command yes"]].concat());
    assert!(!server.call(&["EVAL", FRAGMENT, "0"]).is_error());
    server
}

#[test]
fn the_pages_of_removed_values_are_returned_by_default() {
    balas_tests::missing::needs_linux_build("allocator RSS");
    let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    // No pass starts for less. What an empty process has beyond its allocations grows with the size of the binary.
    let ignored_bytes: i64 = server.client().config("active-defrag-ignore-bytes").parse().expect("a number");
    let tolerated_bytes = server.info_number("allocator_frag_bytes") + ignored_bytes;
    assert!(!server.call(&["EVAL", FRAGMENT, "0"]).is_error());
    let digest = server.ask(&["DEBUG", "DIGEST"]);
    wait_until("a pass has freed pages", SOON, || {
        server.info_number("active_defrag_key_hits") > 2000
            && server.info_number("allocator_frag_bytes") <= tolerated_bytes
    });
    assert_eq!(server.ask(&["DEBUG", "DIGEST"]), digest);
    wait_for(&server, "active_defrag_running", "0");
    assert!(server.info_number("total_active_defrag_time") > 0);
    server.ok(&["CONFIG", "SET", "activedefrag", "no"]);
    wait_until("the figures are reset", SOON, || {
        server.ok(&["CONFIG", "RESETSTAT"]);
        server.info("active_defrag_hits") == "0" && server.info("total_active_defrag_time") == "0"
    });
}

#[test]
fn the_directives_can_prevent_it() {
    let directives =
        ["activedefrag no", "active-defrag-ignore-bytes 100mb", "active-defrag-threshold-lower 1000"];
    let prevented = directives.map(|directive| fragmented(&[directive]));
    // This server begins later, so the others have had enough time when it is done.
    let usual = fragmented(&[]);
    wait_until("a pass has run", SOON, || usual.info_number("active_defrag_key_hits") > 2000);
    for (server, directive) in prevented.iter().zip(directives) {
        assert_eq!(server.info("active_defrag_hits"), "0", "{directive}");
        assert!(server.info_number("allocator_frag_bytes") > 12 << 20, "{directive}");
    }
    prevented[0].ok(&["CONFIG", "SET", "activedefrag", "yes"]);
    wait_until("it begins", SOON, || prevented[0].info("active_defrag_hits") != "0");
}

#[test]
fn a_snapshot_beside_it_has_the_dataset_of_its_beginning() {
    let mut server = fragmented(&[&ALWAYS[..], &["rdb-key-save-delay 100000"]].concat());
    let digest = server.ask(&["DEBUG", "DIGEST"]);
    server.call(&["BGSAVE"]);
    for round in 0..3 {
        let hits = server.info_number("active_defrag_key_hits");
        server.ask_line(&format!("HSET hash {round} changed"));
        server.ask_line(&format!("APPEND long4 {round}"));
        wait_until("each key has moved", SOON, || server.info_number("active_defrag_key_hits") > hits + 3000);
    }
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    wait_for(&server, "rdb_bgsave_in_progress", "0");
    server.restart();
    assert_eq!(server.ask(&["DEBUG", "DIGEST"]), digest);
}

#[test]
fn it_does_not_keep_eviction_from_the_keys_of_one_hash_tag() {
    let limit = ["maxmemory 8mb", "maxmemory-policy allkeys-lru"];
    let server = Server::start(Kind::Balas, &[&ALWAYS[..], &limit].concat());
    let (mut client, value, mut keys) = (server.client(), "v".repeat(500), 0..);
    wait_until("keys were evicted beside many passes", SOON, || {
        let batch =
            keys.by_ref().take(1000).map(|key| ["SET".to_owned(), format!("{{tag}}{key}"), value.clone()]);
        client.send_all(&Vec::from_iter(batch));
        (0..1000).for_each(|_| assert_eq!(client.receive().to_string(), "OK"));
        server.info_number("evicted_keys") > 10_000 && server.info_number("active_defrag_key_hits") > 100_000
    });
}

#[test]
fn maxmemory_as_a_percentage_is_shown_in_bytes_and_saved_as_it_was_given() {
    let mut server = Server::start(Kind::Balas, &["maxmemory 75%"]);
    let whole = match server.info_number("container_memory_limit") {
        0 => server.info_number("total_system_memory"),
        limit => limit,
    };
    let assert_share = |server: &Server, percent: i64| {
        assert_eq!(server.client().config("maxmemory"), (whole * percent / 100).to_string());
        assert_eq!(server.info_number("maxmemory"), whole * percent / 100);
    };
    let saved = |server: &Server| {
        server.ok(&["CONFIG", "REWRITE"]);
        fs::read_to_string(server.dir.join("redis.conf")).expect("the file")
    };
    assert_share(&server, 75);
    server.ok(&["CONFIG", "SET", "maxmemory", "50%"]);
    for wrong in ["101%", "-5%", "+5%", "%", "1.5%", "5 %", "5mb%", "5%%", "99999999999999999999%"] {
        assert!(server.call(&["CONFIG", "SET", "maxmemory", wrong]).is_error(), "{wrong}");
    }
    assert!(saved(&server).starts_with("maxmemory 50%\n"));
    server.restart();
    assert_share(&server, 50);
    server.ok(&["CONFIG", "SET", "maxmemory", "100mb"]);
    assert!(saved(&server).starts_with("maxmemory 104857600\n"));
}
