//! Each stock server reads elements of all lengths at which an encoding changes, in whichever way it gets them.

use balas_tests::resp::Value;
use balas_tests::server::{Kind, Server};
use std::process::Command;

/// The last length before each change: of compression, a listpack's head or backlen, a list's node, and a length in a file.
const LIMITS: [usize; 9] = [20, 63, 125, 4095, 8178, 16_377, 16_378, 16_383, 32_768];
/// The next length with two forms of the backlen.
const LONG: usize = 2_097_146;
const COMPACT: [&str; 6] = [
    "hash-max-listpack-value 3mb",
    "zset-max-listpack-value 3mb",
    "list-max-listpack-size -5",
    "list-compress-depth 1",
    "sanitize-dump-payload yes",
    "rdbcompression no",
];
const READS: [&str; 6] = [
    "LRANGE list 0 -1",
    "LRANGE short 0 -1",
    "HGETALL hash",
    "SMEMBERS set",
    "ZREVRANGE zset 0 -1",
    "XREVRANGE stream + -",
];
const KEYS: [&str; 6] = ["list", "short", "hash", "set", "zset", "stream"];

fn readers() -> impl Iterator<Item = (Kind, &'static str)> {
    [
        (Kind::Stock, "redis-7.0"),
        (Kind::Redis74, "redis-7.4"),
        (Kind::Redis8, "redis-8.8"),
        (Kind::Valkey9, "valkey-9"),
    ]
    .into_iter()
    .filter(|(kind, _)| kind.is_installed())
}

fn start(kind: Kind) -> Server {
    Server::start_for_replication(kind, &COMPACT)
}

fn filled(kind: Kind, further: &[usize]) -> Server {
    let server = start(kind);
    let mut client = server.client();
    client.call_line("CONFIG SET set-max-listpack-value 3000000");
    client.call(&["RPUSH", "short", "a", &"x".repeat(16_378), "b"]);
    for len in LIMITS.iter().flat_map(|&len| [len, len + 1]).chain(further.iter().copied()) {
        let text = "x".repeat(len);
        client.call(&["RPUSH", "list", &text, "1"]);
        client.call(&["HSET", "hash", &len.to_string(), &text]);
        client.call(&["SADD", "set", &text]);
        client.call(&["ZADD", "zset", "1", &text]);
        client.call(&["XADD", "stream", "*", &text[..len.min(20_000)], &text]);
    }
    server
}

fn contents(server: &Server) -> [Vec<Value>; 6] {
    READS.map(|read| {
        let mut items = server.client().call_line(read).items().to_vec();
        if read.starts_with(['H', 'S']) {
            items.sort_by(|a, b| a.bytes().cmp(&b.bytes()));
        }
        items
    })
}

fn copy_payloads(from: &Server, to: &Server) {
    for key in KEYS {
        to.ok(&[b"RESTORE", key.as_bytes(), b"0", from.call(&["DUMP", key]).bytes().unwrap(), b"REPLACE"]);
    }
}

#[test]
fn migrate_and_full_syncs_use_the_version_of_the_reader() {
    let balas = filled(Kind::Balas, &[LONG]);
    let expected = contents(&balas);
    for (kind, dialect) in readers() {
        let stock = start(kind);
        let port = stock.port.to_string();
        balas.ok(&[&["MIGRATE", "127.0.0.1", &port, "", "0", "20000", "COPY", "KEYS"][..], &KEYS].concat());
        assert!(contents(&stock) == expected, "MIGRATE to {kind:?}");
        // Only this replica does not show which form it reads.
        balas.ok(&["CONFIG", "SET", "rdb-dialect", if kind == Kind::Redis8 { dialect } else { "auto" }]);
        stock.replicate(balas.port);
        stock.wait_until_linked();
        assert!(contents(&stock) == expected, "a full sync of {kind:?}");
    }
}

#[test]
fn payloads_and_files_follow_the_setting() {
    let balas = filled(Kind::Balas, &[]);
    let (expected, dump) = (contents(&balas), balas.dir.join("dump.rdb"));
    balas.ok(&["SAVE"]);
    assert!(balas.log().contains("The stream 'stream' has a field or value of 16378"));
    let report = Command::new(Kind::Balas.program()).arg("check-rdb").arg(&dump).output().unwrap().stdout;
    assert!(
        String::from_utf8_lossy(&report).contains("rdb-dialect valkey-9; it cannot read the stream 'stream'")
    );
    for (kind, dialect) in readers() {
        let mut stock = start(kind);
        balas.ok(&["CONFIG", "SET", "rdb-dialect", dialect]);
        copy_payloads(&balas, &stock);
        assert!(contents(&stock) == expected, "DUMP for {kind:?}");
        balas.ok(&["SAVE"]);
        std::fs::copy(&dump, stock.dir.join("dump.rdb")).unwrap();
        stock.restart();
        assert!(contents(&stock) == expected, "a file for {kind:?}");
    }
}

#[test]
fn redis_gets_the_short_form_only_in_the_version_that_later_releases_convert() {
    let balas = start(Kind::Balas);
    balas.call(&["XADD", "stream", "*", "f", &"x".repeat(16_378)]);
    let is_short = |bytes: &[u8]| bytes.windows(3).any(|end| end == b"x\x7f\xff");
    for (dialect, header, expected) in [
        ("redis-8.8", "REDIS0014", true),
        ("redis-8.12", "REDIS0017", false),
        ("valkey-9", "VALKEY080", true),
        ("valkey-9.2", "VALKEY081", false),
    ] {
        balas.ok(&["CONFIG", "SET", "rdb-dialect", dialect]);
        balas.ok(&["SAVE"]);
        let file = std::fs::read(balas.dir.join("dump.rdb")).unwrap();
        assert_eq!((&file[..9], is_short(&file)), (header.as_bytes(), expected), "{dialect}");
        assert_eq!(is_short(balas.call(&["DUMP", "stream"]).bytes().unwrap()), expected, "{dialect}");
    }
    balas.ok(&["CONFIG", "SET", "rdb-dialect", "redis-8.8"]);
    let replica = start(Kind::Redis8);
    replica.replicate(balas.port);
    replica.wait_until_linked();
    assert!(std::fs::read(replica.dir.join("dump.rdb")).unwrap().starts_with(b"REDIS0014"));
}

#[test]
fn a_folder_goes_back_to_its_server() {
    for (kind, _) in readers() {
        let mut server = filled(kind, &[]);
        let expected = contents(&server);
        for next in [Kind::Balas, Kind::Balas, kind] {
            server.ok(&["SAVE"]);
            server.restart_as(next);
        }
        assert!(contents(&server) == expected, "{kind:?}");
    }
}

#[test]
fn restored_payloads_reach_all_replicas() {
    let master = start(Kind::Balas);
    let replicas = Vec::from_iter(readers().map(|(kind, _)| start(kind)));
    replicas.iter().for_each(|replica| replica.replicate(master.port));
    replicas.iter().for_each(Server::wait_until_linked);
    for (kind, _) in readers() {
        let source = filled(kind, &[]);
        copy_payloads(&source, &master);
        for replica in &replicas {
            replica.wait_until_in_sync(&master);
            assert!(contents(replica) == contents(&source), "from {kind:?} to {:?}", replica.kind);
        }
    }
}

#[test]
fn a_backup_is_restored_in_the_form_of_its_target() {
    let balas = filled(Kind::Balas, &[]);
    let run = |words: &[&str]| {
        let output = Command::new(Kind::Balas.program())
            .current_dir(balas.dir.join("."))
            .args(words)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run(&["backup", &balas.address(), "saved"]);
    for (kind, _) in readers() {
        let stock = start(kind);
        run(&["restore", "saved", &stock.address(), "--yes"]);
        assert!(contents(&stock) == contents(&balas), "{kind:?}");
    }
}
