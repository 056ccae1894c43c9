//! INFO keysizes.

use crate::cluster::migration::{assert_ends, start_moving};
use balas_tests::cluster::Cluster;
use balas_tests::generate::Generator;
use balas_tests::http;
use balas_tests::resp::{Client, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::collections::BTreeMap;
use std::time::Duration;

const DEBUG: &str = "enable-debug-command yes";

fn reported(client: &mut Client) -> Vec<String> {
    client.ask(&["INFO", "keysizes"]).lines().skip(1).map(str::to_owned).collect()
}

/// Returns the lines that INFO keysizes should have, from the length of each key.
fn measured(server: &Server) -> Vec<String> {
    const TYPES: [(&str, &str, &str); 5] = [
        ("string", "STRLEN", "strings_sizes"),
        ("list", "LLEN", "lists_items"),
        ("set", "SCARD", "sets_items"),
        ("zset", "ZCARD", "zsets_items"),
        ("hash", "HLEN", "hashes_items"),
    ];
    let mut client = server.client();
    let mut lines = Vec::new();
    for db in
        client.ask(&["INFO", "keyspace"]).lines().filter_map(|line| line.strip_prefix("db")?.split_once(':'))
    {
        client.ok(&["SELECT", db.0]);
        for (kind, command, name) in TYPES {
            let found = client.call(&["SCAN", "0", "TYPE", kind, "COUNT", "1000000"]);
            let mut counts = BTreeMap::<i64, usize>::new();
            for key in found.items()[1].items() {
                let len = client.call(&[command.as_bytes(), key.bytes().unwrap()]).as_i64().unwrap();
                *counts.entry(len.checked_ilog2().map_or(0, |power| 1 << power)).or_default() += 1;
            }
            let class = |(len, keys): (&i64, &usize)| match len {
                ..1024 => format!("{len}={keys}"),
                1024..0x10_0000 => format!("{}K={keys}", len >> 10),
                _ => format!("{}M={keys}", len >> 20),
            };
            let classes = Vec::from_iter(counts.iter().map(class)).join(",");
            lines.extend((!classes.is_empty()).then(|| format!("db{}_distrib_{name}:{classes}", db.0)));
        }
    }
    lines
}

/// Waits, because keys can be expiring or being deleted in the background.
#[track_caller]
fn assert_right(server: &Server, after: &str) {
    wait_until(&format!("the key sizes are right after {after}"), SOON, || {
        reported(&mut server.client()) == measured(server)
    });
}

/// Writes keys of each counted type and many lengths, whose names begin with `prefix`.
fn fill(client: &mut Client, prefix: &str, count: usize) {
    let mut commands = Vec::new();
    for number in 0..count {
        let (key, len) = (format!("{prefix}{number}"), 1 + number * 7 % 300);
        let elements = |pair| {
            String::from_iter((0..len).map(|n| if pair { format!(" {n} e{n}") } else { format!(" {n}") }))
        };
        commands.push(match number % 5 {
            0 => format!("SET {key} {}", "ab".repeat(len * 3)),
            1 => format!("RPUSH {key}{}", elements(false)),
            2 => format!("SADD {key}{}", elements(number % 2 == 0)),
            3 => format!("ZADD {key}{}", elements(true)),
            _ => format!("HSET {key}{}", elements(true)),
        });
    }
    client.send_all(&Vec::from_iter(commands.iter().map(|line| split_line(line))));
    commands.iter().for_each(|line| assert!(!client.receive().is_error(), "{line}"));
}

#[test]
fn the_section_is_that_of_redis_8() {
    const LINES: &str = "SET n 9; INCR n; DECRBY n 110; INCRBYFLOAT n 0.5; SETRANGE s 1022 x; APPEND s x; SETBIT s 9000000 1; \
        GETDEL s; PFADD p a; RPUSH l 1 2 3; LPUSH l 0; LMOVE l m LEFT LEFT; LTRIM l 1 0; SADD t 1 2; SADD t a b; SMOVE t u a; \
        SUNIONSTORE n t u; ZADD z 1 a 2 b; ZPOPMIN z; HSET h a 1 b 2; HEXPIRE h 1000 FIELDS 1 a; HDEL h b; XADD x * a b; \
        COPY h z REPLACE; RENAME t m; MOVE m 3; SWAPDB 0 5; SET a 1; DEBUG RELOAD; FLUSHDB; FLUSHALL";
    let servers = [Kind::Redis8, Kind::Balas].map(|kind| Server::start(kind, &[DEBUG]));
    let mut clients = servers.each_ref().map(Server::client);
    for argv in [vec!["SET", "empty", ""]].into_iter().chain(LINES.split("; ").map(split_line)) {
        let [stock, balas] = clients.each_mut().map(|client| {
            assert!(!client.call(&argv).is_error(), "{argv:?}");
            (client.ask(&["INFO", "keysizes"]), client.ask(&["INFO"]).contains("# Keysizes"))
        });
        assert_eq!(balas, stock, "{argv:?}");
    }
}

#[test]
fn random_commands_keep_the_sizes_right() {
    for (seed, compression) in [(1, "no"), (2, "yes")] {
        println!("seed {seed}");
        let server = Server::start(Kind::Balas, &[&format!("value-compression {compression}")]);
        let mut generator = Generator::new(seed).without_corruption().with_long_strings();
        for round in 0..20 {
            let mut client = server.client();
            (0..300).for_each(|_| drop(client.call(&generator.step().argv)));
            assert_right(&server, &format!("round {round}"));
        }
    }
}

#[test]
fn the_sizes_follow_expiry_eviction_and_loading() {
    let directives =
        [DEBUG, "io-threads 3", "appendonly yes", "value-compression yes", "repl-diskless-sync-delay 0"];
    let mut server = Server::start_with_test_clock(&directives);
    std::thread::scope(|scope| {
        for (writer, mut client) in [(); 3].map(|()| server.client()).into_iter().enumerate() {
            scope.spawn(move || {
                client.ok(&["SELECT", &(writer / 2).to_string()]);
                fill(&mut client, &format!("{writer}:"), 200);
                (0..50).for_each(|number| drop(client.call_line(&format!("UNLINK {}:{number}", writer ^ 1))));
            });
        }
    });
    assert_right(&server, "writes on several threads");
    server.ask_line("EXPIRE 0:60 1000");
    server.ask_line("HEXPIRE 0:129 1000 FIELDS 1 0");
    server.advance_time(Duration::from_secs(2000));
    assert_eq!(
        ["expired_keys_active", "expired_subkeys_active"].map(|field| server.info_number(field)),
        [1, 1]
    );
    assert_right(&server, "expiry");
    for line in ["SWAPDB 0 1", "DEBUG RELOAD", "DEBUG LOADAOF"] {
        server.ok(&split_line(line));
        assert_right(&server, line);
    }
    for load in ["disabled", "swapdb"] {
        let replica = Server::start(Kind::Balas, &[DEBUG, &format!("repl-diskless-load {load}")]);
        fill(&mut replica.client(), "old", 20);
        replica.replicate(server.port);
        replica.wait_until_in_sync(&server);
        assert_eq!(reported(&mut replica.client()), measured(&server), "{load}");
    }
    server.restart();
    assert_right(&server, "a restart");
    let limit = server.info_number("used_memory") - server.info_number("mem_not_counted_for_evict") - 200_000;
    server.ok(&["CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", &limit.to_string()]);
    wait_until("keys are evicted", SOON, || server.info_number("evicted_keys") > 0);
    assert_right(&server, "eviction");
    server.ok(&["CONFIG", "SET", "maxmemory", "0", "rdb-key-save-delay", "10000"]);
    server.ask_line("BGSAVE");
    server.ok(&["FLUSHDB", "ASYNC"]);
    server.ok(&["SET", "key", "value"]);
    assert_right(&server, "a flush during a snapshot");
    let metrics = http::get(http::open_port(&server), "/metrics").metrics();
    assert_eq!(metrics.get(r#"balas_db_keys_by_length{db="db0",type="string",min_length="4"}"#), Some(&1.0));
}

#[test]
fn the_sizes_move_with_their_slots() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    fill(&mut source.client(), "{06S}", 100);
    let before = measured(source);
    fill(&mut source.client(), "{b}", 10);
    start_moving(source, target);
    assert_ends(source, "success");
    assert_right(source, "an export");
    assert_eq!(reported(&mut target.client()), before);
}
