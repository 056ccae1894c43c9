//! The data of Redis 8.10, Redis 8.12 and Valkey 9.2. The files are built from descriptions of their formats: the bitmaps in
//! them by CRoaring, and the frames by the programs `lz4` and `zstd`.

use super::dirs::{check, fail_to_start};
use super::values::expect;
use balas_tests::mutate::corpus_dir;
use balas_tests::resp::{encode, split_line};
use balas_tests::server::{Kind, Server, run_ours};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::PathBuf;

type Replies = &'static [(&'static str, &'static str)];

const PERSON: &str = "id 1 name ada";
const TIMES: &str = "4102444800000 4102444800005 -1";
const OF_VALKEY: Replies = &[
    ("STRLEN long", "1200000"),
    ("GETRANGE long -3 -1", "bab"),
    ("HPEXPIRETIME h FIELDS 1 f", "4102444800000"),
];
const FILES: &[(&str, Replies)] = &[
    (
        "redis-8.10",
        &[("HGETALL a", PERSON), ("HGETALL b", PERSON), ("HGETALL c", PERSON), ("HGETALL d", PERSON)],
    ),
    (
        "redis-8.12",
        &[
            ("GET text", "ab"),
            ("STRLEN zeros", "11"),
            ("STRLEN mixed", "30000"),
            ("BITCOUNT mixed", "9462"),
            ("BITFIELD_RO mixed GET u8 0 GET u8 65536 GET u8 69996 GET u8 131072", "4 31 240 170"),
        ],
    ),
    (
        "redis-8.12-sets",
        &[("SPEXPIRETIME small MEMBERS 3 a 7 c", TIMES), ("SPEXPIRETIME large MEMBERS 3 a 7 c", TIMES)],
    ),
    ("valkey-9.2-lz4", OF_VALKEY),
    ("valkey-9.2-zstd", OF_VALKEY),
];

fn path(name: &str) -> PathBuf {
    corpus_dir().join(format!("../../fuzz/seeds/rdb/{name}.rdb"))
}

/// Returns a server that is not running, and has this dump.
fn with_dump(dump: &[u8]) -> Server {
    let server = Server::new(Kind::Balas, &[]);
    fs::write(server.dir.join("dump.rdb"), dump).unwrap();
    server
}

/// Adds the version 17 and no checksum, as in the replication stream of Redis.
fn payload(value: &[u8]) -> Vec<u8> {
    [value, &[17], &[0; 9]].concat()
}

/// Returns writes as Redis 8.12 logs them, and their results.
fn writes() -> (Vec<u8>, Replies) {
    let mut log = Vec::new();
    encode(&[&b"RESTORE"[..], b"imported", b"0", &payload(b"\x1f\x01\x01\x01f\x01v")], &mut log);
    for line in ["BITCONVERT none", "SET bits a", "BITCONVERT bits", "BITROAROP OR last bits none"] {
        encode(&split_line(line), &mut log);
    }
    (log, &[("HGETALL imported", "f v"), ("EXISTS none", "1"), ("GET last", "a")])
}

#[test]
fn dumps_are_loaded_and_saved_again() {
    for (name, contents) in FILES {
        let mut server = with_dump(&fs::read(path(name)).unwrap());
        assert!(check(&server, "check-rdb", "dump.rdb").0, "{name}");
        for _ in 0..2 {
            server.restart();
            expect(&mut server.client(), contents);
            server.ok(&["SAVE"]);
            server.kill();
        }
    }
}

#[test]
fn dumps_are_restored_into_a_running_server() {
    for (name, contents) in FILES {
        let server = Server::start(Kind::Balas, &[]);
        let output = run_ours(&["restore", path(name).to_str().unwrap(), &server.address()]);
        assert!(output.status.success(), "{name}: {output:?}");
        expect(&mut server.client(), contents);
    }
}

#[test]
fn a_restore_deletes_nothing_in_a_balas_that_lacks_the_expiry_of_members() {
    let server = Server::start(Kind::Balas, &["rename-command SPEXPIREAT ''"]);
    server.ok(&["SET", "old", "1"]);
    let file = path("redis-8.12-sets");
    let output = run_ours(&["restore", "--replace", file.to_str().unwrap(), &server.address()]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("requires a newer release"), "{output:?}");
    assert_eq!(server.ask(&["KEYS", "*"]), "old");
}

#[test]
fn an_aof_is_loaded() {
    let (log, results) = writes();
    for (name, contents) in FILES {
        let mut server = Server::new(Kind::Balas, &["appendonly yes"]);
        fs::write(server.dir.join("appendonly.aof"), [&fs::read(path(name)).unwrap()[..], &log].concat())
            .unwrap();
        assert!(check(&server, "check-aof", "appendonly.aof").0, "{name}");
        server.restart();
        expect(&mut server.client(), &[*contents, results].concat());
    }
}

#[test]
fn a_replica_follows_the_snapshot_and_the_stream_of_redis() {
    let (log, results) = writes();
    for (name, contents) in FILES.iter().filter(|(name, _)| name.starts_with("redis")) {
        let replica = Server::start(Kind::Balas, &[]);
        let _link = replica.replicate_test(&fs::read(path(name)).unwrap(), &log);
        wait_until("the last write has arrived", SOON, || replica.ask_line("EXISTS last") == "1");
        expect(&mut replica.client(), &[*contents, results].concat());
    }
}

#[test]
fn what_cannot_be_loaded_is_named() {
    let files: [(&[u8], &[&str]); 6] = [
        (b"REDIS0017\x24\x01k\x05", &["key 'k'", "gcra"]),
        (b"REDIS0017\x21\x01k\x80\x20\0\0\x01\x08\0\0\0\0\0\0\0\0", &["key 'k'", "512 MB"]),
        (b"REDIS0015\x20\x01k\x07\x01v", &["Unknown hash template"]),
        (b"VALKEY081\x17\x01k\x01\x01p\x00", &["Path without fields"]),
        (b"VALKEY081\xf2", &["forkless"]),
        (b"VCS\x01\x03\x00\x01", &["compressed"]),
    ];
    for (start, words) in files {
        let mut server = with_dump(&[start, &[255], &[0; 8]].concat());
        let (is_valid, report) = check(&server, "check-rdb", "dump.rdb");
        for text in [report, fail_to_start(&mut server)] {
            assert!(!is_valid && words.iter().all(|word| text.contains(word)), "{text}");
        }
    }
}

#[test]
fn the_checksum_of_a_compressed_dump_is_verified() {
    for name in ["valkey-9.2-lz4", "valkey-9.2-zstd"] {
        let mut dump = fs::read(path(name)).unwrap();
        *dump.last_mut().unwrap() ^= 1;
        let log = fail_to_start(&mut with_dump(&dump));
        assert!(log.to_lowercase().contains("checksum"), "{log}");
    }
}

#[test]
fn a_payload_is_refused_if_it_is_damaged_or_too_large() {
    let server = Server::start(Kind::Balas, &["maxmemory 100mb"]);
    let values: [(&[u8], &str); 4] = [
        (b"\x21\x80\x20\0\0\0\x08\0\0\0\0\0\0\0\0", "OOM"),
        // The bit 8 of one byte.
        (b"\x21\x01\x1e\x01\0\0\0\0\0\0\0\0\0\0\0:0\0\0\x01\0\0\0\0\0\0\0\x10\0\0\0\x08\0", "Bad data"),
        (b"\x1f\x01\x02\x01f\x01f\x01v\x01v", "Bad data"),
        (b"\x1f\x01\x81\x7f\0\0\0\0\0\0\0\x01f", "Bad data"),
    ];
    for (value, error) in values {
        let reply = server.ask(&[&b"RESTORE"[..], b"k", b"0", &payload(value)]);
        assert!(reply.contains(error), "{reply}");
    }
}

#[test]
fn listpacks_with_either_form_of_a_backlen_are_read() {
    let balas = Server::start(Kind::Balas, &[]);
    for stock in
        Server::start_all(&[Kind::Stock, Kind::Redis8, Kind::Valkey9], &["hash-max-listpack-value 3mb"])
    {
        // With their heads, these elements have 2^14 - 1 and 2^21 - 1 bytes.
        let [long, longer] = [16_378, 2_097_146].map(|len| "x".repeat(len));
        stock.call(&["XADD", "x", "1", "a", &long, "b", &longer]);
        stock.call(&["HSET", "h", "a", &long, "b", &longer]);
        stock.call(&["RPUSH", "l", &long, &longer]);
        for (key, read) in [("x", "XREVRANGE x + -"), ("h", "HMGET h a b"), ("l", "LRANGE l 0 -1")] {
            balas.ok(&[
                b"RESTORE",
                key.as_bytes(),
                b"0",
                stock.call(&["DUMP", key]).bytes().unwrap(),
                b"REPLACE",
            ]);
            assert!(balas.ask_line(read) == stock.ask_line(read), "{:?}: {read}", stock.kind);
        }
    }
}

#[test]
fn all_servers_read_list_elements_whose_backlens_would_differ() {
    let balas = Server::start(Kind::Balas, &["list-compress-depth 1"]);
    let [long, longer] = [16_378, 2_097_146].map(|len| "x".repeat(len));
    balas.call(&["RPUSH", "many", "a", &long, &longer, "b", &long]);
    balas.call(&["RPUSH", "one", &long]);
    for stock in Server::start_all(&[Kind::Stock, Kind::Redis8, Kind::Valkey9], &[]) {
        for key in ["many", "one"] {
            stock.ok(&[b"RESTORE", key.as_bytes(), b"0", balas.call(&["DUMP", key]).bytes().unwrap()]);
            let read = ["LRANGE", key, "0", "-1"];
            assert!(balas.ask(&read) == stock.ask(&read), "{:?}: {key}", stock.kind);
        }
    }
}
