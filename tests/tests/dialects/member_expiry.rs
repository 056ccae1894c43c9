//! The expiry of set members, as in Redis 8.12.

use super::admission::SILENT;
use super::assert_events;
use super::dirs::rewrite_aof;
use super::sample::run;
use super::values::expect;
use balas_tests::cluster::Cluster;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const WRITES: &[(&str, &str)] = &[
    ("SADD a 1 2 3 4", "4"),
    ("SPEXPIREAT a T MEMBERS 4 1 2 3 9", "1 1 1 -2"),
    ("SEXPIREAT a 6000000000 LT MEMBERS 1 1", "0"),
    ("SADD a 1", "0"),
    ("SPERSIST a MEMBERS 3 3 4 9", "1 -1 -2"),
    ("SADDEX b EXAT 6000000000 MEMBERS 4 1 3 x y", "1"),
    ("SADDEX b MNX MEMBERS 2 x z", "0"),
    ("SADDEX b KEEPTTL MEMBERS 1 1", "0"),
    ("SADDEX b MXX MEMBERS 1 x", "1"),
    ("SADDEX b EX 0 MEMBERS 2 y z", "1"),
    ("SUNIONSTORE union a b", "5"),
    ("SEXPIRETIME union MEMBERS 5 1 2 3 4 x", "6000000000 5000000000 6000000000 -1 -1"),
    ("SINTERSTORE common a b", "2"),
    ("SEXPIRETIME common MEMBERS 2 1 3", "5000000000 6000000000"),
    ("SDIFFSTORE a a b", "2"),
    ("SMOVE a b 2", "1"),
    ("SPEXPIRETIME b MEMBERS 1 2", "T"),
    ("SADD p 1 x", "2"),
    ("SMOVE p b 1", "1"),
    ("SMOVE common p 3", "1"),
    ("SMOVE p union 3", "1"),
    ("SPEXPIREAT p T MEMBERS 1 x", "1"),
    ("SMOVE p b x", "1"),
    ("SPEXPIRETIME b MEMBERS 2 1 x", "-1 T"),
    ("SMOVE b common 3", "1"),
    ("SEXPIRE b 9 XX GT MEMBERS 1 x", "-ERR Multiple condition flags specified"),
    ("SEXPIRE a 0 MEMBERS 1 4", "2"),
    ("COPY b a", "1"),
    ("ZUNION 1 a", "-ERR operation not supported on a set with member expirations"),
    ("STTL a MEMBERS 1 1 2", "-ERR unknown argument: 2"),
];

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, &[directives, &["enable-debug-command yes"]].concat())
}

fn replica_of(master: &Server, kind: Kind) -> Server {
    let replica =
        Server::start_for_replication(kind, &Vec::from_iter((kind != Kind::Balas).then_some(SILENT)));
    replica.replicate(master.port);
    replica.wait_until_in_sync(master);
    replica
}

/// Returns the digest of all members, and the expiries that [`WRITES`] can set.
fn state(server: &Server) -> (String, [String; 4]) {
    let times = |key| server.ask_line(&format!("SPEXPIRETIME {key} MEMBERS 5 1 2 3 4 x"));
    (server.ask_line("DEBUG DIGEST"), ["a", "b", "union", "common"].map(times))
}

#[test]
fn expiries_reach_replicas_and_files() {
    for directives in
        [["rdb-dialect valkey-9", "appendonly yes"], ["set-max-listpack-entries 0", "appendonly yes"]]
    {
        let mut master = start(&directives);
        let early = replica_of(&master, Kind::Balas);
        expect(&mut master.client(), WRITES);
        let expected = state(&master);
        master.ok(&[&b"RESTORE"[..], b"a", b"0", master.call(&["DUMP", "a"]).bytes().unwrap(), b"REPLACE"]);
        for replica in [early, replica_of(&master, Kind::Balas)] {
            replica.wait_until_in_sync(&master);
            assert_eq!(state(&replica), expected);
        }
        for preamble in [None, Some("yes"), Some("no")] {
            if let Some(preamble) = preamble {
                master.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", preamble]);
                rewrite_aof(&master);
            }
            master.terminate();
            master.restart();
            assert_eq!(state(&master), expected, "{preamble:?}");
        }
    }
}

#[test]
fn only_changes_of_members_publish_events() {
    assert_events(&[
        ("SADDEX s EXAT 6000000000 MEMBERS 3 a b c", "1", "new s, sadd s, sexpire s"),
        ("SADDEX s EXAT 6000000000 MEMBERS 1 a", "0", ""),
        ("SMOVE s t a", "1", "srem s, new t, sadd t, sexpire t"),
        ("SADD t b", "1", "sadd t"),
        ("SMOVE s t b", "1", "srem s, sexpire t"),
        ("SADD s a", "1", "sadd s"),
        ("SMOVE s t a", "1", "srem s, spersist t"),
        ("SADD s a", "1", "sadd s"),
        ("SMOVE s t a", "1", "srem s"),
        ("CONFIG SET notify-keyspace-events sT", "OK", ""),
        ("SADDEX s EXAT 6000000000 MEMBERS 2 c d", "1", "sadd 1:s|1:d, sexpire 1:s|1:d"),
        ("SPERSIST s MEMBERS 2 c x", "1 -2", "spersist 1:s|1:c"),
        ("SADDEX s EXAT 1 MEMBERS 2 c x", "1", "srem 1:s|1:c"),
    ]);
}

#[test]
fn a_logged_move_has_the_meaning_of_its_writer() {
    // Without a preamble, the AOF does not name Balas as its writer.
    for (preamble, name, expected) in
        [("yes", "SMOVE", "-1"), ("yes", "sMoVe", "6000000000"), ("no", "SMOVE", "6000000000")]
    {
        let mut server = start(&["appendonly yes", &format!("aof-use-rdb-preamble {preamble}")]);
        run(&server, &["SADDEX from EXAT 6000000000 MEMBERS 1 m", "SADD to m"]);
        server.kill();
        let path = server.dir.join("appendonlydir/appendonly.aof.1.incr.aof");
        let mut log = std::fs::read(&path).unwrap();
        balas_tests::resp::encode(&[name, "from", "to", "m"], &mut log);
        std::fs::write(&path, log).unwrap();
        server.restart();
        assert_eq!(server.ask_line("SEXPIRETIME to MEMBERS 1 m"), expected, "{preamble} {name}");
        assert_eq!(server.ask_line("EXISTS from"), "0");
    }
}

#[test]
fn servers_of_unknown_version_get_the_members_or_are_told_the_key() {
    let mut master = start(&[]);
    let replicas = [Kind::Stock, Kind::Redis8, Kind::Balas].map(|kind| replica_of(&master, kind));
    expect(&mut master.client(), WRITES);
    for replica in &replicas {
        replica.wait_until_in_sync(&master);
        assert_eq!(state(replica).0, state(&master).0, "{:?}", replica.kind);
        assert!(!replica.log().contains("CRITICAL"), "{:?}", replica.kind);
    }
    assert_eq!(state(&replicas[2]), state(&master));
    run(&master, &["DEL a b union", "HSETEX {common} EX 9999 FIELDS 1 f v"]);
    const REASON: &str = "set 'common' has members that expire";
    for said in
        [["version", "9.2.0"], ["listening-port", "1"], ["capa", "balas"], ["capa", "rdb-channel-repl"]]
    {
        let mut replica = master.client();
        replica.call(&["REPLCONF", said[0], said[1]]);
        assert!(replica.psync("?", "-1").contains(REASON), "{said:?}");
    }
    run(&master, &["CONFIG SET rdb-dialect redis-8.12"]);
    let mut newest = master.client();
    newest.ok(&["REPLCONF", "capa", "rdb-channel-repl"]);
    assert!(newest.psync("?", "-1").contains("FULLRESYNC"));
    drop(newest);
    wait_until("the snapshot has ended", SOON, || master.info("rdb_bgsave_in_progress") == "0");
    run(&replicas[1], &["REPLICAOF NO ONE", "FLUSHALL"]);
    let migrate = |key| master.ask_line(&format!("MIGRATE 127.0.0.1 {} {key} 0 60000", replicas[1].port));
    assert!(migrate("common").contains(REASON));
    assert_eq!(migrate("{common}"), "OK");
    drop(replicas);
    run(&master, &["SPERSIST common MEMBERS 2 1 3", "CONFIG SET rdb-dialect redis-7.0", "SAVE"]);
    master.restart_as(Kind::Stock);
    assert_eq!(master.ask_line("SCARD common"), "2");
}

#[test]
fn commands_hide_expired_members_and_remove_only_those_that_they_write() {
    let reads = &[
        ("SCARD s", "1"),
        ("SMEMBERS s", "stays"),
        ("SMISMEMBER s 1 stays", "0 1"),
        ("SISMEMBER gone 1 XX", "-1"),
        ("SSCAN s 0 COUNT 9999", "0 stays"),
        ("SRANDMEMBER s -2", "stays stays"),
        ("SRANDMEMBER s 5", "stays"),
        ("STTL s MEMBERS 2 1 stays", "-2 -1"),
        ("SINTER s plain", ""),
        ("SDIFF plain s", "1"),
        ("SUNION s gone", "stays"),
        ("SUNIONCARD 2 s plain LIMIT 9", "2"),
        ("ZUNION 2 gone plain", "1"),
        ("SORT_RO s ALPHA", "stays"),
    ];
    let writes = &[
        ("SDIFFSTORE stored plain s", "1"),
        ("SMOVE plain s 1", "1"),
        ("SMOVE s plain 2", "0"),
        ("SADD s 3", "1"),
        ("SREM s 4", "0"),
        ("SADDEX s MNX MEMBERS 1 5", "1"),
        ("SPERSIST s MEMBERS 1 6", "-2"),
        ("SEXPIRE s 99 MEMBERS 1 7", "-2"),
        ("STTL s MEMBERS 3 1 3 5", "-1 -1 -1"),
        ("COPY s copy", "1"),
        ("EVAL return#redis.call('SPOP','s',2)+#{redis.call('SPOP','s')}+#redis.call('SPOP','s',2) 1 s", "4"),
    ];
    // A small set, and a table.
    for count in [100, 1000] {
        let master = start(&[]);
        let replica = replica_of(&master, Kind::Balas);
        let members = Vec::from_iter((1..=count).map(|n| n.to_string())).join(" ");
        let add = |key| format!("SADDEX {key} PX 1 MEMBERS {count} {members}");
        run(&master, &["DEBUG SET-ACTIVE-EXPIRE 0", "SADD s stays", "SADD plain 1", &add("s"), &add("gone")]);
        replica.wait_until_in_sync(&master);
        for server in [&master, &replica] {
            wait_until("the members have expired", SOON, || server.ask_line("EXISTS gone") == "0");
            expect(&mut server.client(), reads);
        }
        expect(&mut master.client(), writes);
        assert_eq!(master.info_number("expired_subkeys"), 7);
        expect(
            &mut master.client(),
            &[("SORT copy ALPHA STORE list", "4"), ("DEBUG SET-ACTIVE-EXPIRE 1", "OK")],
        );
        wait_until("the cycle has removed the rest", SOON, || !master.info("db0").contains("subexpiry"));
        wait_until("the replica has the same data", SOON, || state(&replica) == state(&master));
        assert_eq!(master.syncs().0, 1);
    }
}

#[test]
fn subscribers_hear_of_expiries() {
    let server = start(&["notify-keyspace-events Ksg"]);
    let mut subscriber = server.client();
    subscriber.call_line("SUBSCRIBE __keyspace@0__:s");
    run(
        &server,
        &[
            "SADDEX s EX 9999 MEMBERS 2 a b",
            "SPERSIST s MEMBERS 1 a",
            "SEXPIRE s 0 MEMBERS 1 a",
            "SPEXPIRE s 1 MEMBERS 1 b",
        ],
    );
    for event in ["sadd", "sexpire", "spersist", "srem", "sexpire", "sexpired", "del"] {
        assert_eq!(subscriber.receive().texts()[2], event);
    }
}

#[test]
fn expiries_move_with_their_slot() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let (nodes, owner) = (Vec::from_iter(cluster.running()), cluster.owner_of("s"));
    let (source, target, slot) = (nodes[owner], nodes[1 - owner], nodes[0].ask_line("CLUSTER KEYSLOT s"));
    let members = Vec::from_iter((0..20_000).map(|n| format!("{n:064}"))).join(" ");
    run(source, &[&format!("SADD {{s}}large {members}")]);
    let keys = ["s", "{s}large"];
    for key in keys {
        expect(&mut source.client(), &[(&format!("SADDEX {key} PXAT T MEMBERS 1 a"), "1")]);
    }
    run(source, &[&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", target.id())]);
    wait_until("the slot has moved", SOON, || target.ask_line("EXISTS s") == "1");
    for key in keys {
        expect(&mut target.client(), &[(&format!("SPEXPIRETIME {key} MEMBERS 1 a"), "T")]);
    }
}
