//! The commands of Bloom filters, and their way into files and replicas.

use super::{assert_replies, from_hex};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::wait_until;
use std::time::Duration;

const THREE_LAYERS: &str = "
    BF.RESERVE g 0.01 2 EXPANSION 3 => +OK
    BF.MADD g a b c d e f g h i j k a => *[:1, :1, :1, :1, :1, :1, :1, :1, :1, :1, :1, :0]";

/// What Redis 8.8 replies to DUMP for that filter.
const PAYLOAD: &str = "\
    07813016e5a289bef804020b0203020502030202047b14ae47e17a743f020804e9862fb2350e2640024040020005080244208c1052092102020206\
    047b14ae47e17a643f0209044af7d49edef02840024080020005101109c046c4412d12389040dd418d018f02060212047b14ae47e17a543f020a04\
    aa677a8b87d32b40024100020005200000080002220880600082100802240080010043000c003000c00200810000200203000e000da7d04415ca0325";

/// The first chunk of BF.SCANDUMP there.
const HEADER: &str = "\
    0b000000000000000300000005000000030000000800000000000000400000000000000002000000000000007b14ae47e17a743fe9862fb2350e26\
    40080000000200000000000000001000000000000000800000000000000006000000000000007b14ae47e17a643f4af7d49edef028400900000006\
    00000000000000002000000000000000000100000000000003000000000000007b14ae47e17a543faa677a8b87d32b400a00000012000000000000\
    0000";

fn chunks(server: &Server, key: &str) -> Vec<(String, Vec<u8>)> {
    let after = |cursor: &str| {
        let reply = server.call(&["BF.SCANDUMP", key, cursor]);
        let (cursor, chunk) = (reply.items()[0].to_string(), reply.items()[1].bytes().unwrap().to_vec());
        (cursor != "0").then_some((cursor, chunk))
    };
    std::iter::successors(after("0"), |(cursor, _)| after(cursor)).collect()
}

#[test]
fn commands_reply_as_in_redis() {
    let server = Server::start(Kind::Balas, &[]);
    assert_replies(&server, THREE_LAYERS);
    assert_replies(
        &server,
        r#"
        TYPE g => +MBbloom--
        BF.INFO g => *[+Capacity, :26, +Size, :280, +Number of filters, :3, +Number of items inserted, :11, +Expansion rate, :3]
        BF.INFO g items => *[:11]
        BF.INFO g other => -Invalid information value
        BF.MEXISTS g a z => *[:1, :0]
        BF.CARD none => :0
        BF.RESERVE g 0.1 1 => -ERR item exists
        BF.RESERVE n 1 1 => -ERR error rate must be in the range (0.000000, 1.000000)
        BF.RESERVE n 0.1 2 NONSCALING EXPANSION 2 => -Nonscaling filters cannot expand
        BF.INSERT n NOCREATE ITEMS a => -ERR not found
        BF.INSERT n ERROR 0.1 CAPACITY 2 NONSCALING ITEMS a b c d => *[:1, :1, -ERR non scaling filter is full]
        BF.DEBUG n => *[$"size:2", $"bytes:8 bits:64 hashes:4 hashwidth:64 capacity:2 size:2 ratio:0.1"]
        BF.ADD n z => -ERR non scaling filter is full
        BF.LOADCHUNK none 1 header => -ERR received bad data
        BF.LOADCHUNK g 10 abc => -ERR invalid chunk - Too big for current filter
        SET s text => +OK
        BF.EXISTS s a => :0
        BF.ADD s a => -WRONGTYPE Operation against a key holding the wrong kind of value"#,
    );
    let mut client = server.client();
    client.call_line("HELLO 3");
    let kinds = ["BF.ADD g a", "BF.EXISTS g a", "BF.INFO g SIZE"].map(|line| client.call_line(line).kind());
    assert_eq!(kinds, ['#', '#', '%']);
}

#[test]
fn payloads_and_chunks_are_those_of_redis() {
    let (server, payload) = (Server::start(Kind::Balas, &["rdbcompression no"]), from_hex(PAYLOAD));
    assert_replies(&server, THREE_LAYERS);
    let without_footer = |payload: &[u8]| payload[..payload.len() - 10].to_vec();
    assert_eq!(without_footer(server.call(&["DUMP", "g"]).bytes().unwrap()), without_footer(&payload));
    let expected = chunks(&server, "g");
    assert_eq!((expected.len(), &expected[0].1), (4, &from_hex(HEADER)));

    server.ok(&[b"RESTORE", &b"restored"[..], b"0", &payload]);
    for (cursor, chunk) in &expected {
        server.ok(&[b"BF.LOADCHUNK", &b"loaded"[..], cursor.as_bytes(), chunk]);
    }
    assert_replies(&server, "COPY g copied => :1\n BF.ADD g new => :1");
    for key in ["restored", "loaded", "copied"] {
        assert_eq!(chunks(&server, key), expected, "{key}");
    }
}

#[test]
fn replicas_and_files_get_the_same_filters_whatever_their_directives() {
    const WRITES: &str = "
        BF.ADD default a => :1
        BF.INSERT full CAPACITY 1 NONSCALING ITEMS a b => *[:1, -ERR non scaling filter is full]
        BF.RESERVE large 0.01 1000000 => +OK
        BF.MADD large a b => *[:1, :1]";
    let mut master = Server::start_for_replication(
        Kind::Balas,
        &["appendonly yes", "aof-use-rdb-preamble no", "loadmodule redisbloom.so INITIAL_SIZE 7"],
    );
    let replica = Server::start(Kind::Balas, &["bf-expansion-factor 0", "bf-error-rate 0.2"]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    assert_replies(&master, &[THREE_LAYERS, WRITES, "BF.INFO default CAPACITY => *[:7]"].join("\n"));
    let all = |server: &Server| ["g", "default", "full", "large"].map(|key| chunks(server, key));
    let expected = all(&master);
    replica.wait_until_in_sync(&master);
    assert!(all(&replica) == expected);
    assert_eq!(master.syncs().0, 1);

    master.restart_with(&["bf-initial-size 500"]);
    assert!(all(&master) == expected, "the log");
    master.call(&["BGREWRITEAOF"]);
    wait_until("the rewrite", Duration::from_secs(20), || master.info("aof_rewrite_in_progress") == "0");
    master.restart();
    assert!(all(&master) == expected, "the rewritten AOF");
    let late = Server::start(Kind::Balas, &[]);
    late.replicate(master.port);
    late.wait_until_linked();
    assert!(all(&late) == expected, "a snapshot");
}

#[test]
fn a_filter_that_would_not_fit_is_refused() {
    const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";
    let server = Server::start(Kind::Balas, &[]);
    assert_replies(&server, "BF.RESERVE large 0.01 4000000 => +OK");
    let (payload, header) = (server.call(&["DUMP", "large"]), server.call(&["BF.SCANDUMP", "large", "0"]));
    let mut header = header.items()[1].bytes().unwrap().to_vec();
    let maxmemory = server.info_number("used_memory") + (3 << 20);
    server.ok(&["CONFIG", "SET", "maxmemory", &maxmemory.to_string()]);
    assert_eq!(server.ask_line("BF.RESERVE other 0.01 4000000"), OOM);
    assert_eq!(server.ask(&[b"RESTORE", &b"other"[..], b"0", payload.bytes().unwrap()]), OOM);
    assert_eq!(server.ask(&[b"BF.LOADCHUNK", &b"other"[..], b"1", &header]), OOM);
    let grown =
        server.client().call_line("BF.INSERT small CAPACITY 1 ERROR 1e-300 EXPANSION 32768 ITEMS a b");
    assert_eq!(grown.to_string(), format!("1\n{OOM}"));

    server.ok(&["CONFIG", "SET", "maxmemory", "0"]);
    header[20..36].copy_from_slice(&[1_u64 << 45, 1 << 48].map(u64::to_le_bytes).concat());
    assert!(
        server.ask(&[b"BF.LOADCHUNK", &b"other"[..], b"1", &header]).starts_with("-ERR Insufficient memory")
    );
    assert_replies(&server, "DBSIZE => :2\n BF.CARD small => :1");
}

#[test]
fn an_added_item_aborts_a_watch() {
    let server = Server::start(Kind::Balas, &[]);
    let mut watcher = server.client();
    for (line, aborts) in
        [("BF.RESERVE k 0.1 1 NONSCALING", true), ("BF.ADD k a", true), ("BF.ADD k b", false)]
    {
        watcher.ok(&["WATCH", "k"]);
        server.ask_line(line);
        watcher.ok(&["MULTI"]);
        assert_eq!(format!("{:?}", watcher.call_line("EXEC")) != "*[]", aborts, "{line}");
    }
}
