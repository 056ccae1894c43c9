//! The extensions of Count-Min sketches. The expected replies are those of Redis 8.12.

use super::dirs::rewrite_aof;
use super::sample::run;
use super::values::expect;
use balas_tests::mutate::with_footer_of;
use balas_tests::resp::{Client, encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::net::TcpListener;

const WRITES: &[(&str, &str)] = &[
    ("CMS.INITBYDIM 1 2 2 CELL_SIZE 1", "OK"),
    ("CMS.INITBYPROB 2 0.2 0.25 CELL_SIZE 2", "OK"),
    ("CMS.INITBYDIM 4 2 2 CELL_SIZE 4", "OK"),
    ("CMS.INITBYDIM 8 100 1 CELL_SIZE 8", "OK"),
    ("CMS.INITBYDIM 3 2 2 CELL_SIZE 3", "-CMS: CELL_SIZE must be 1, 2, 4 or 8"),
    ("CMS.INITBYDIM 3 2 2 SIZE 1", "-CMS: unknown argument"),
    // In one row, b and c share the counter of a.
    ("CMS.INCRBY 1 a 255 b 1 c 1", "255 -CMS: INCRBY overflow -CMS: INCRBY overflow"),
    ("CMS.INCRBY 1 b -1 c -1 a -5", "-CMS: INCRBY underflow -CMS: INCRBY underflow 250"),
    ("CMS.INCRBY 1 a -9223372036854775808", "-CMS: invalid increment"),
    ("CMS.INCRBY 2 a 30000", "30000"),
    ("CMS.MERGE 2 1 2 WEIGHTS 2", "OK"),
    ("CMS.MERGE 2 1 2 WEIGHTS 2", "-CMS: MERGE overflow"),
    ("CMS.MERGE 4 1 1", "-CMS: cell size is not equal"),
    ("CMS.INCRBY 4 a 4294967290 a 6 a -1", "4294967290 -CMS: INCRBY overflow 4294967289"),
    ("CMS.INCRBY 4 a 7", "-CMS: INCRBY overflow"),
    ("CMS.INCRBY 8 a 9223372036854775807 b 1", "9223372036854775807 -CMS: INCRBY overflow"),
];
const READS: &[(&str, &str)] = &[
    ("CMS.QUERY 1 a b c", "250 0 0"),
    ("CMS.INFO 1", "width 2 depth 2 count 250 cell_size 1"),
    ("CMS.QUERY 2 a", "60000"),
    ("CMS.INFO 4", "width 2 depth 2 count 4294967289 cell_size 4"),
    ("CMS.QUERY 4 a", "4294967289"),
    ("CMS.QUERY 8 a b", "9223372036854775807 0"),
];

fn replica_of(master: &Server) -> Server {
    let replica = Server::start_for_replication(Kind::Balas, &[]);
    replica.replicate(master.port);
    replica.wait_until_in_sync(master);
    replica
}

#[test]
fn all_cell_sizes_reach_replicas_and_files() {
    let mut master = Server::start_for_replication(Kind::Balas, &["appendonly yes"]);
    let early = replica_of(&master);
    expect(&mut master.client(), WRITES);
    for replica in [early, replica_of(&master)] {
        replica.wait_until_in_sync(&master);
        expect(&mut replica.client(), READS);
    }
    for preamble in [None, Some("yes"), Some("no")] {
        if let Some(preamble) = preamble {
            master.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", preamble]);
            rewrite_aof(&master);
        }
        master.terminate();
        master.restart();
        expect(&mut master.client(), READS);
    }
}

#[test]
fn version_1_is_read_but_written_only_for_other_cell_sizes() {
    const HEAD: &[u8] = b"\x07\x81\x08\xc4\xa4\xf96\x0f\x10";
    let server = Server::start(Kind::Balas, &[]);
    let restored = |rest: &[u8]| {
        let payload = with_footer_of(17, [HEAD, rest].concat());
        let reply = server.call(&[&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"]);
        (!reply.is_error()).then(|| server.call(&["DUMP", "k"]).bytes().unwrap().to_vec())
    };
    let small = b"\x01\x02\x02\x02\x02\x02@\xff\x02\x01\x05\x04\xff\x00\xff\x00\x00";
    assert_eq!(restored(small), Some(with_footer_of(17, [HEAD, small].concat())));
    assert_eq!(
        restored(b"\x01\x02\x01\x02\x01\x02\x09\x02\x04\x05\x04\x09\0\0\0\0"),
        Some(with_footer_of(10, [HEAD, b"\x00\x02\x01\x02\x01\x02\x09\x05\x04\x09\0\0\0\0"].concat()))
    );
    assert_eq!(restored(b"\x01\x02\x01\x02\x01\x02\x09\x02\x03\x05\x03\x09\0\0\0"), None);
    assert_eq!(restored(b"\x01\x02\x01\x02\x01\x02\x09\x02\x08\x05\x04\x09\0\0\0\0"), None);
}

/// Makes `server` a replica of the test, which poses as a version of Redis and sends `lines`.
fn follow(server: &Server, version: &str, lines: &[&str]) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    server.replicate(listener.local_addr().unwrap().port());
    let mut link = Client::over(listener.accept().unwrap().0).unwrap();
    loop {
        match &*link.receive().texts()[0] {
            "PING" => link.send_bytes(b"+PONG\r\n"),
            "HELLO" => link.send(&["server", "redis", "version", version]),
            "PSYNC" => break,
            _ => link.send_bytes(b"-ERR unknown\r\n"),
        }
    }
    let mut stream = format!("+FULLRESYNC {} 0\r\n$18\r\nREDIS0011", "a".repeat(40)).into_bytes();
    stream.extend(b"\xff\0\0\0\0\0\0\0\0");
    link.send_bytes(&stream);
    server.wait_until_linked();
    wait_until("the AOF is on", SOON, || server.info("aof_rewrite_in_progress") == "0");
    stream.clear();
    lines.iter().for_each(|line| encode(&split_line(line), &mut stream));
    link.send_bytes(&stream);
    link
}

#[test]
fn an_overflow_has_the_result_that_it_had_on_the_master() {
    for (version, count) in [("8.8.0", "4294967295"), ("8.12.2", "4294967290")] {
        let mut replica = Server::start_for_replication(Kind::Balas, &["appendonly yes"]);
        let mut link = follow(&replica, version, &["CMS.INITBYDIM k 9 2", "CMS.INCRBY k a 4294967290"]);
        let chained = replica_of(&replica);
        link.send_all(&["MULTI", "CMS.INCRBY k a 9", "SET done 1", "EXEC"].map(split_line));
        wait_until("the writes have arrived", SOON, || chained.ask_line("EXISTS done") == "1");
        assert_eq!([&replica, &chained].map(|server| server.ask_line("CMS.QUERY k a")), [count; 2]);
        drop(chained);
        run(&replica, &["REPLICAOF NO ONE"]);
        replica.terminate();
        replica.restart();
        assert_eq!(replica.ask_line("CMS.QUERY k a"), count);
    }
}

#[test]
fn the_last_release_gets_only_what_it_applies_in_the_same_way() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let sync = |replid: &str, offset: &str| {
        let mut replica = master.client();
        replica
            .call_line("REPLCONF listening-port 1 capa psync2 capa balas capa balas-rdb-17 capa balas-cms");
        (replica.psync(replid, offset), replica)
    };
    let position =
        || [master.info("master_replid"), (master.info_number("master_repl_offset") + 1).to_string()];
    let _current = replica_of(&master);
    let [replid, offset] = position();
    let (_, mut old) = sync(&replid, &offset);
    run(&master, &["CMS.INITBYDIM k 9 2 CELL_SIZE 4", "CMS.INCRBY k a 5000000000 a 7"]);
    let mut writes =
        std::iter::repeat_with(|| old.receive().texts().join(" ")).filter(|line| line.starts_with("CMS"));
    assert_eq!([writes.next().unwrap(), writes.next().unwrap()], ["CMS.INITBYDIM k 9 2", "CMS.INCRBY k a 7"]);
    for line in ["CMS.INCRBY k a -1", "CMS.INITBYDIM small 9 2 CELL_SIZE 1"] {
        assert!(master.ask_line(line).contains("runs a release without counters with CELL_SIZE"), "{line}");
    }
    let [replid, offset] = position();
    drop(old);
    wait_until("the old replica is gone", SOON, || master.info("connected_slaves") == "1");
    assert_eq!(master.ask_line("CMS.INCRBY k a -1"), "6");
    assert!(sync(&replid, &offset).0.contains("FULLRESYNC"));
    wait_until("the old replica is gone", SOON, || master.info("connected_slaves") == "1");
    run(&master, &["CMS.INITBYDIM small 9 2 CELL_SIZE 1"]);
    assert!(sync("?", "-1").0.contains("'small' has counters with CELL_SIZE"));
}
