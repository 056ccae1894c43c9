//! Small hashes and sets with long values, which are stored compactly but must look like a `hashtable`.

use balas_tests::compare::sorted;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use std::collections::BTreeSet;

const DEBUG: &[&str] = &["enable-debug-command yes"];

/// Returns the encoding and the contents of the key `k`, and its RDB type if it is a `hashtable`.
fn describe(client: &mut Client, is_hash: bool) -> String {
    let encoding = client.call_line("OBJECT ENCODING k").to_string();
    let rdb_type = (encoding == "hashtable").then(|| client.call_line("DUMP k").bytes().unwrap()[0]);
    let (read, width) = if is_hash { ("HRANDFIELD k 99 WITHVALUES", 2) } else { ("SRANDMEMBER k 99", 1) };
    format!("{encoding} {rdb_type:?} {:?}", sorted(client.call_line(read).items(), width))
}

/// Returns a few commands on the key `k`, separated by `;`.
fn random_step(rng: &mut fastrand::Rng, is_hash: bool) -> String {
    let name = rng.usize(..6);
    let value = "v".repeat([1, 64, 65, 300, 1000, 2100][name]);
    let numbers = String::from_iter((0..rng.usize(28..34)).map(|n| format!(" {n} {n}")));
    match (rng.u8(..14), is_hash) {
        (0, _) => "DEL k".to_owned(),
        (1, _) => "COPY k copy; RENAME copy k".to_owned(),
        (2, _) => {
            format!("CONFIG SET hash-max-listpack-value {0} set-max-listpack-value {0}", [64, 500][name / 5])
        }
        (3, true) => format!("HSET k{numbers}"),
        (4, true) => format!("HINCRBY k {name} 5000000000"),
        (5, true) => format!(
            "HSET k t {}; HEXPIRE k 9999 FIELDS 2 t none; HSET k 0 {value}; OBJECT ENCODING k; \
             HEXPIRE k 99 GT FIELDS 2 t none; HPERSIST k FIELDS 3 t 0 none; HDEL k t",
            "t".repeat(501)
        ),
        (6..10, true) => format!("HSET k {} {value}", rng.u8(..6)),
        (_, true) => format!("HDEL k {name}"),
        (3, false) => format!("SADD k{numbers}"),
        (4, false) => format!("SADD k {name}"),
        (5..9, false) => format!("SADD k {value}"),
        (_, false) => format!("SREM k {value} {name}"),
    }
}

#[test]
fn encodings_and_replies_are_those_of_redis() {
    if !Kind::Redis8.is_installed() {
        return;
    }
    let servers = Server::start_all(&[Kind::Redis8, Kind::Balas], &[]);
    let (stock, balas) = (&mut servers[0].client(), &mut servers[1].client());
    for (seed, is_hash) in [(1, true), (2, false)] {
        let mut rng = fastrand::Rng::with_seed(seed);
        for step in 0..500 {
            let lines = if step == 0 { "DEL k".to_owned() } else { random_step(&mut rng, is_hash) };
            for line in lines.split("; ") {
                assert_eq!(balas.call_line(line), stock.call_line(line), "seed {seed}: {line}");
            }
            if step % 7 == 0
                && let Some(payload) = balas.call_line("DUMP k").bytes()
            {
                let restore = [b"RESTORE", &b"k"[..], b"0", payload, b"REPLACE"];
                assert_eq!(balas.call(&restore), stock.call(&restore));
            }
            assert_eq!(
                describe(balas, is_hash),
                describe(stock, is_hash),
                "seed {seed}, step {step}: {lines}"
            );
        }
    }
}

#[test]
fn a_record_takes_the_memory_of_a_listpack_whether_written_or_loaded() {
    let server = Server::start(Kind::Balas, DEBUG);
    let client = &mut server.client();
    for (write, len) in [
        ("HSET # data", 150),
        ("HSET # data", 1500),
        ("HSETEX # EX 9999 FIELDS 1 data", 150),
        ("SADD #", 150),
    ] {
        client.ok(&["FLUSHALL"]);
        for (key, limit) in [("a", "9999"), ("b", "64")] {
            client.ok(&["CONFIG", "SET", "hash-max-listpack-value", limit, "set-max-listpack-value", limit]);
            client.call_line(&format!("{} {}", write.replace('#', key), "x".repeat(len)));
            (0..11).for_each(|n| drop(client.call_line(&format!("{} {key} field{n} {n}", &write[..4]))));
        }
        let expected = client.call_line("MEMORY USAGE a");
        assert_eq!(client.call_line("MEMORY USAGE b"), expected, "{write} {len}");
        client.ok(&["DEBUG", "RELOAD"]);
        assert_eq!(client.call_line("MEMORY USAGE b"), expected, "{write} {len}");
        assert_eq!(client.ask(&["OBJECT", "ENCODING", "b"]), "hashtable");
    }
}

#[test]
fn a_scan_misses_no_field_if_a_reload_compacts_the_hash() {
    let server = Server::start(Kind::Balas, DEBUG);
    let client = &mut server.client();
    (0..40).for_each(|n| drop(client.call(&["HSET", "k", &n.to_string(), &"x".repeat(100)])));
    let (mut seen, mut cursor) = (BTreeSet::new(), "0".to_owned());
    loop {
        let reply = client.call(&["HSCAN", "k", &cursor, "COUNT", "1"]);
        seen.extend(reply.items()[1].texts());
        cursor = reply.items()[0].to_string();
        if cursor == "0" {
            break;
        }
        (10..40).for_each(|n| drop(client.call(&["HDEL", "k", &n.to_string()])));
        client.ok(&["DEBUG", "RELOAD"]);
    }
    assert!((0..10).all(|n| seen.contains(&n.to_string())), "{seen:?}");
}

#[test]
fn a_record_that_shrinks_takes_no_more_memory_than_after_loading() {
    let server = Server::start(Kind::Balas, DEBUG);
    let client = &mut server.client();
    let extra = "x".repeat(800);
    let mut histories = Vec::new();
    for len in [300, 870, 1100] {
        let kept = "y".repeat(len);
        histories.extend([
            format!("HSET k a {kept} b {extra}; HDEL k none; HDEL k b"),
            format!("HSET k a {kept} b {extra}; HINCRBY k n 1; HSET k b 0"),
            format!("HSETEX k EX 9999 FIELDS 2 a {kept} b {extra}; HDEL k b; HPERSIST k FIELDS 1 a"),
            format!("SADD k {kept} {extra}; SREM k {extra}"),
        ]);
    }
    for (index, history) in histories.iter().enumerate() {
        client.ok(&["FLUSHALL"]);
        history.split("; ").for_each(|line| drop(client.call_line(line)));
        let written = client.call_line("MEMORY USAGE k");
        assert_eq!(client.ask(&["OBJECT", "ENCODING", "k"]), "hashtable");
        client.ok(&["DEBUG", "RELOAD"]);
        assert_eq!(client.call_line("MEMORY USAGE k"), written, "history {index}");
    }
}

#[test]
fn a_first_field_ttl_compacts_a_table_that_has_shrunk() {
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    client.call_line(&format!("HSET k a {} a 1", "x".repeat(3000)));
    client.call_line("HEXPIRE k 9999 FIELDS 1 a");
    // The next write moves it into its entry.
    client.call_line("HSET k b 1");
    let written = client.call_line("MEMORY USAGE k").as_i64().expect("a size");
    assert!(written < 64, "{written} bytes");
    assert_eq!(client.ask(&["OBJECT", "ENCODING", "k"]), "hashtable");
}
