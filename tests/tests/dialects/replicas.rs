//! Replication between Balas and each stock server, in both directions.

use super::admission::SILENT;
use super::sample::{Contents, NEWER, assert_follows, fill_all, run};
use balas_tests::dir::TempDir;
use balas_tests::server::{Kind, Server};
use balas_tests::unsupported_type::load_module;
use balas_tests::wait::{SOON, wait_until};

/// Writes that both forks have, and that Redis 7.4 lacks or logs differently.
const WRITES_OF_BOTH: &[&str] = &[
    "HSETEX h PXAT LATER FIELDS 2 a 1 b 2",
    "HSETEX h FNX FIELDS 2 c 3 d 4",
    "HINCRBYFLOAT h a 1.5",
    "HINCRBY h b 2",
    "HGETEX h PERSIST FIELDS 1 b",
    "HGETEX h EX 100000 FIELDS 1 c",
    "HGETDEL h FIELDS 1 d",
    "MSETEX 2 m1 a m2 b EX 100000",
    "SET m1 c IFEQ a",
    "XADD s MAXLEN 5 * a 1",
    "XADD s * b 2",
    "XGROUP CREATE s g 0",
    "XREADGROUP GROUP g c STREAMS s >",
];

const WRITES_OF_REDIS: &[&str] = &[
    "SET m1 d IFNE x",
    "BITOP DIFF bits m1 m2",
    "DELEX m2",
    "INCREX counter EX 100000",
    "ZADD z 1 a",
    "ZUNIONSTORE zz 2 z z AGGREGATE COUNT",
    "XADD x 1-1 a 1",
    "XADD x 2-1 a 2",
    "XADD x KEEPREF 3-1 a 3",
    "XCFGSET x IDMP-DURATION 5000",
    "XADD x IDMP producer message * a 4",
    "XGROUP CREATE x g 0",
    "XREADGROUP GROUP g c STREAMS x >",
    "XACKDEL x g IDS 1 1-1",
    "XDELEX x DELREF IDS 1 2-1",
    "XTRIM x MAXLEN 1 DELREF",
];

const WRITES_OF_VALKEY: &[&str] = &[
    "DELIFEQ m2 b",
    "HSETEX new NX FIELDS 1 a 1",
    "GEOADD places 1 1 in 9 9 out",
    "GEOSEARCHSTORE found places BYPOLYGON 3 0 0 0 4 4 0",
];

fn writes_of(kind: Kind) -> Vec<&'static str> {
    match kind {
        Kind::Redis8 | Kind::Redis810 | Kind::Redis812 => [WRITES_OF_BOTH, WRITES_OF_REDIS].concat(),
        Kind::Valkey9 | Kind::Valkey92 => [WRITES_OF_BOTH, WRITES_OF_VALKEY].concat(),
        Kind::Balas => [WRITES_OF_BOTH, WRITES_OF_REDIS, &WRITES_OF_VALKEY[1..]].concat(),
        _ => vec!["HSET h a 1", "HEXPIRE h 100000 FIELDS 1 a", "HINCRBYFLOAT h a 1.5"],
    }
}

fn replica_of(master: &Server, kind: Kind, directives: &[&str]) -> Server {
    let replica = Server::start_for_replication(kind, directives);
    replica.replicate(master.port);
    replica
}

#[test]
fn balas_follows_each_master() {
    for kind in NEWER.into_iter().filter(|kind| kind.is_installed()) {
        let master = Server::start_for_replication(kind, &[]);
        fill_all(&master);
        let mut replica = replica_of(&master, Kind::Balas, &["appendonly yes"]);
        wait_until("the AOF is written", SOON, || {
            replica.is_linked() && replica.info("aof_rewrite_in_progress") == "0"
        });
        run(&master, &writes_of(kind));
        assert_follows(&master, &replica);
        assert_eq!(master.syncs().0, 1);
        replica.restart();
        Contents::of(&master).assert_same("the AOF of the replica", &Contents::of(&replica));
    }
}

#[test]
fn replicas_of_all_dialects_follow_at_once() {
    for directives in
        [["repl-diskless-sync yes", "rdb-dialect valkey-9"], ["repl-diskless-sync no", "save 3600 1"]]
    {
        let master = Server::start_for_replication(Kind::Balas, &directives);
        fill_all(&master);
        run(&master, &["XADD once IDMP producer message * a 1"]);
        let kinds = NEWER.into_iter().filter(|kind| kind.is_installed()).chain([Kind::Balas]);
        let replicas: Vec<Server> = kinds.map(|kind| replica_of(&master, kind, &[])).collect();
        replicas.iter().for_each(Server::wait_until_linked);
        run(&master, &writes_of(Kind::Balas));
        replicas.iter().for_each(|replica| assert_follows(&master, replica));
        assert_eq!(master.syncs().0, replicas.len() as i64);
        for replica in replicas.iter().filter(|replica| matches!(replica.kind, Kind::Redis8 | Kind::Balas)) {
            run(replica, &["REPLICAOF NO ONE", "XADD once IDMP producer message * a 1"]);
            assert_eq!(replica.ask_line("XLEN once"), "1", "{:?} knows the message", replica.kind);
        }
    }
}

#[test]
fn a_replica_of_unknown_version_gets_the_writes_around_a_field_expiry() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = replica_of(&master, Kind::Stock, &[SILENT]);
    replica.wait_until_linked();
    run(&master, &writes_of(Kind::Balas));
    run(
        &master,
        &["MULTI", "HSET t a 1", "HEXPIRE t 1000 FIELDS 1 a", "HPERSIST t FIELDS 1 a", "SET u 1", "EXEC"],
    );
    replica.wait_until_in_sync(&master);
    let keys = |server| Contents::of(server).keys;
    balas_tests::dataset::assert_same("the old replica", &keys(&master), &keys(&replica));
    assert!(!replica.log().contains("CRITICAL"), "a command has failed");
}

#[test]
fn field_expiry_is_a_script_only_while_an_old_replica_can_continue() {
    let master = Server::start_for_replication(Kind::Balas, &["appendonly yes", "repl-backlog-size 16kb"]);
    let is_script = || {
        run(&master, &["HSET h f v", "HEXPIRE h 1000 FIELDS 1 f", "DEL h"]);
        let aof = std::fs::read(master.dir.join("appendonlydir/appendonly.aof.1.incr.aof")).unwrap();
        let aof = String::from_utf8_lossy(&aof).into_owned();
        aof[aof.rfind("HSET").unwrap()..].contains("EVAL")
    };
    let wait_for_cron = || {
        let uptime = master.info_number("uptime_in_seconds");
        wait_until("two seconds have passed", SOON, || master.info_number("uptime_in_seconds") > uptime + 1);
    };
    let fill = |server: &Server| server.ok(&["SET", "filler", &"x".repeat(10_000)]);
    assert!(!is_script());
    let replica = replica_of(&master, Kind::Stock, &[SILENT]);
    replica.wait_until_linked();
    assert!(is_script());
    replica.wait_until_in_sync(&master);
    run(&replica, &["REPLICAOF 127.0.0.1 1"]);
    wait_for_cron();
    assert!(is_script());
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    assert_eq!(master.syncs().0, 1);
    drop(replica);
    // While another node is the master, the old replica may follow that one.
    let other = replica_of(&master, Kind::Balas, &[]);
    other.wait_until_in_sync(&master);
    run(&master, &[&format!("FAILOVER TO 127.0.0.1 {}", other.port)]);
    wait_until("the roles are exchanged", SOON, || other.is_master() && master.is_linked());
    (0..10).for_each(|_| fill(&other));
    master.wait_until_in_sync(&other);
    wait_for_cron();
    run(&master, &["REPLICAOF NO ONE"]);
    wait_for_cron();
    assert!(is_script());
    wait_until("the backlog has passed the replica", SOON, || {
        fill(&master);
        !is_script()
    });
}

#[test]
fn a_replica_that_cannot_read_a_value_is_told_its_key() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    run(&master, &["HSETEX timed PXAT LATER FIELDS 1 a 1"]);
    let mut valkey_8 = master.client();
    valkey_8.ok(&["REPLCONF", "version", "8.1.0"]);
    let refusal = valkey_8.psync("?", "-1");
    assert!(refusal.starts_with("-NOMASTERLINK") && refusal.contains("'timed'"), "{refusal}");
    assert_eq!(master.syncs().0, 0);
    // This one does not tell its version.
    let replica = replica_of(&master, Kind::Stock, &[SILENT]);
    wait_until("the replica must pause", SOON, || {
        replica.log().contains("the hash 'timed' has fields that expire")
    });
    run(&master, &["HPERSIST timed FIELDS 1 a"]);
    assert_follows_at_last(&master, &replica);
}

/// Like [`assert_follows`], for a replica that needs several attempts.
fn assert_follows_at_last(master: &Server, replica: &Server) {
    replica.wait_until_in_sync(master);
    Contents::of(master).assert_same("the replica", &Contents::of(replica));
}

#[test]
fn an_unsupported_type_stops_a_replica_and_changes_nothing() {
    let dir = TempDir::new();
    let master = Server::start_for_replication(Kind::Redis8, &[&load_module(&dir)]);
    run(&master, &["SET kept 1"]);
    let replica = replica_of(&master, Kind::Balas, &[]);
    replica.wait_until_in_sync(&master);
    run(&master, &["BF.LOAD odd", "SET kept 2"]);
    wait_until("the full sync has failed", SOON, || {
        let reason = replica.info("master_link_down_reason");
        reason.contains("key 'odd'") && reason.contains("'bloomfltr'")
    });
    assert_eq!(replica.ask_line("GET kept"), "1");
    run(&master, &["DEL odd"]);
    assert_follows_at_last(&master, &replica);
}

#[test]
fn a_chain_carries_data_between_the_forks() {
    for (first, last) in [(Kind::Redis8, Kind::Valkey9), (Kind::Valkey9, Kind::Redis8)] {
        let master = Server::start_for_replication(first, &[]);
        fill_all(&master);
        let middle = replica_of(&master, Kind::Balas, &[]);
        middle.wait_until_linked();
        let end = replica_of(&middle, last, &[]);
        end.wait_until_linked();
        run(&master, WRITES_OF_BOTH);
        assert_follows(&master, &end);
        assert_eq!(middle.syncs().0, 1);
        run(&master, &writes_of(first)[WRITES_OF_BOTH.len()..]);
        assert_follows(&master, &end);
        assert!(middle.log().contains("needs a full sync"));
    }
}

#[test]
fn all_replicas_get_writes_with_unusual_numbers() {
    const WRITES: &str = "ZADD z CH 0x10 0x10 1 a 2 b -1 c 0 d; ZINCRBY z 0X1.8p1 a; ZUNIONSTORE union 1 z WEIGHTS 0x2; \
        ZINTERSTORE inter 1 z WEIGHTS -0x2; ZRANGESTORE range z (0x2 \t20 BYSCORE; ZREMRANGEBYSCORE z ( 0x2; \
        GEOADD g NX 0x1 0x2 0x3 1.1 2 b; GEOSEARCHSTORE near g FROMLONLAT 0x1 2 BYRADIUS 0x20 km; \
        GEORADIUS g 1 2 0x2 km STORE nearer; RPUSH l 0x10 '' \t3 2; SORT l STORE sorted; SET w2 0x1; SORT l BY w* STORE by";
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replicas =
        [Kind::Stock, Kind::Redis8, Kind::Valkey9].map(|kind| Server::start_for_replication(kind, &[]));
    replicas.iter().for_each(|replica| replica.replicate(master.port));
    replicas.iter().for_each(Server::wait_until_linked);
    WRITES.split("; ").for_each(|line| assert!(!master.client().call_line(line).is_error(), "{line}"));
    replicas.iter().for_each(|replica| assert_follows(&master, replica));
}
