//! With `value-compression`, reads and edits do not evict keys, and writes at the limit do not block other clients.

use super::compression::{DEBUG, ON, key, record, write};
use balas_tests::operate::wait_for;
use balas_tests::resp::split_line;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const CACHE: [&str; 4] = [ON, DEBUG, "maxmemory 10mb", "maxmemory-policy allkeys-lru"];

/// Depending on the number, the compressed string is stored in its entry or outside of it.
fn value(number: u64) -> String {
    let part = record(number, number);
    if number.is_multiple_of(2) { part[..200].repeat(100) } else { part.repeat(15) }
}

#[test]
fn unread_replies_evict_nothing_and_keep_their_values() {
    const READS: u64 = 600;
    let server = Server::start(Kind::Balas, &CACHE);
    (0..10).for_each(|number| server.ok(&["SET", &key(number), &value(number)]));
    let keys = Vec::from_iter((0..READS).map(|number| key(number % 10)));
    let each = |line: &str| Vec::from_iter(keys.iter().map(|key| line.replace("KEY", key)));
    let requests = [
        (vec![format!("MGET {}", keys.join(" "))], 0),
        ([vec!["MULTI".into()], each("GET KEY"), vec!["EXEC".into()]].concat(), 0),
        (each("GET KEY"), 0),
        (each("GETEX KEY EX 9999"), 0),
        (each("GETRANGE KEY 7 -8"), 7),
    ];
    let clients = requests.each_ref().map(|(lines, _)| {
        let mut client = server.client();
        client.send_all(&Vec::from_iter(lines.iter().map(|line| split_line(line))));
        client
    });
    wait_until("all keys are read", SOON, || {
        server.info_number("keyspace_hits") + server.info_number("keyspace_misses") >= 5 * READS as i64
    });
    assert_eq!(server.info_number("evicted_keys"), 0);
    server.call(&["SETRANGE", &key(1), "0", "changed"]);
    server.ok(&["FLUSHALL", "SYNC"]);
    let values = Vec::from_iter((0..10).map(value));
    for (mut client, (lines, cut)) in clients.into_iter().zip(&requests) {
        let replies = Vec::from_iter(lines.iter().map(|_| client.receive()));
        let strings = if lines.len() == keys.len() { &replies[..] } else { replies.last().unwrap().items() };
        assert_eq!(strings.len(), keys.len());
        for (string, value) in strings.iter().zip(values.iter().cycle()) {
            assert!(string.bytes() == Some(&value.as_bytes()[*cut..value.len() - cut]), "{}", lines[0]);
        }
    }
    wait_for(&server, "compression_strings", "0");
}

#[test]
fn long_transactions_get_the_same_replies_as_without_compression() {
    let servers = [&[ON][..], &[]].map(|directives| Server::start(Kind::Balas, directives));
    for line in [
        "APPEND k more",
        "GETDEL k",
        "GETSET k new",
        "SET k new GET IFDEQ invalid",
        "LPUSH k wrong",
        "AUTH default any",
        "EVAL return(redis.call('GET',KEYS[1])) 1 k",
    ] {
        let [ours, plain] = servers.each_ref().map(|server| {
            let mut client = server.client();
            client.ok(&["SET", "k", &value(1)]);
            ["MULTI", "MGET k k k", line, "GET k", "EXEC", "PING"].map(|line| client.call_line(line))
        });
        assert!(ours == plain, "{line}");
    }
}

#[test]
fn edits_evict_nothing() {
    const KEYS: u64 = 1000;
    let bitmaps = [
        "SETBIT KEY 1 1",
        "SETBIT KEY 99000 1",
        "SETBIT KEY 7 1",
        "APPEND KEY x",
        "SETRANGE KEY 9 x",
        "BITFIELD KEY INCRBY u8 800 1",
    ];
    for lines in [&bitmaps[..], &["PFADD KEY a", "PFADD KEY b", "PFCOUNT KEY", "PFMERGE KEY none"]] {
        let dense = "hll-sparse-max-bytes 0";
        let servers = [[&CACHE[..], &[dense]].concat(), vec![DEBUG, dense]]
            .map(|directives| Server::start(Kind::Balas, &directives));
        for mut client in servers.each_ref().map(Server::client) {
            for line in lines {
                let edits = Vec::from_iter((0..KEYS).map(|number| line.replace("KEY", &key(number))));
                client.ok(&["MULTI"]);
                client.send_all(&Vec::from_iter(edits.iter().map(|edit| split_line(edit))));
                edits.iter().for_each(|_| assert!(!client.receive().is_error()));
                assert!(!client.call(&["EXEC"]).is_error());
            }
        }
        assert_eq!(servers[0].info_number("evicted_keys"), 0);
        wait_for(&servers[0], "compression_strings", &KEYS.to_string());
        assert_eq!(servers[0].ask_line("DEBUG DIGEST"), servers[1].ask_line("DEBUG DIGEST"));
    }
}

#[test]
fn a_string_stays_plain_between_frequent_edits() {
    let server = Server::start(Kind::Balas, &CACHE);
    let mut client = server.client();
    for line in ["SETBIT k 400000 1", "MULTI", "MEMORY USAGE k", "SETBIT k 1 1", "MEMORY USAGE k"] {
        client.call_line(line);
    }
    let replies = client.call(&["EXEC"]);
    assert_eq!([0, 2].map(|at| replies.items()[at].as_i64() > Some(50_000)), [false, true]);
    wait_for(&server, "compression_strings", "1");
}

#[test]
fn a_string_that_is_edited_while_a_reply_shares_it_is_compressed_again() {
    let server = Server::start(Kind::Balas, &[ON]);
    let mut client = server.client();
    client.call_line("SETBIT k 480000 1");
    // The replies exceed the socket's buffers, so some still refer to the string during the last edit.
    let lines = [&["SETBIT k 1 1"][..], &["GET k"; 300], &["SETBIT k 2 1", "SET done 1"]].concat();
    client.send_all(&Vec::from_iter(lines.into_iter().map(split_line)));
    wait_until("the edits have run", SOON, || server.ask_line("EXISTS done") == "1");
    wait_until("the string is compressed", SOON, || {
        server.call(&["MEMORY", "USAGE", "k"]).as_i64() < Some(10_000)
    });
    assert_eq!(server.ask_line("BITCOUNT k"), "3");
}

#[test]
fn edited_strings_stay_plain_in_part_of_the_free_memory() {
    let server = Server::start(Kind::Balas, &CACHE);
    let (mut client, keys) = (server.client(), Vec::from_iter((0..100).map(key)));
    keys.iter().for_each(|key| _ = client.call(&["SETBIT", key, "480000", "1"]));
    client.ok(&["MULTI"]);
    for key in &keys {
        client.call(&["SETBIT", key, "1", "1"]);
        client.call(&["MEMORY", "USAGE", key]);
    }
    let plain = client.call(&["EXEC"]).items().iter().filter(|reply| reply.as_i64() > Some(60_000)).count();
    // A sixteenth of `maxmemory` holds 10 of them.
    assert!((20..60).contains(&plain), "{plain} strings are plain");
    wait_for(&server, "compression_strings", "100");
}

#[test]
fn a_write_at_the_limit_waits_for_compression_and_fails_only_if_that_frees_too_little() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    write(&mut client, 1, 0..2000);
    let lines =
        ["CONFIG SET maxmemory 6mb value-compression yes", "SET k v", "CONFIG SET maxmemory 1", "SET k v"];
    client.send_all(&lines.map(split_line));
    assert_eq!(server.ask(&["GET", &key(0)]), record(1, 0));
    assert_eq!(lines.map(|_| client.receive().is_error()), [false, false, false, true]);
}
