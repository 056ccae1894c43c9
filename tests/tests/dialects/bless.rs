//! BLESS. The expected replies are those of Redis 8.12.

use super::dirs::rewrite_aof;
use super::sample::run;
use super::values::expect;
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server, run_ours};
use balas_tests::wait::{SOON, wait_until};

const WRITES: &[(&str, &str)] = &[
    ("BLESS SET set NO-EVICT", "0"),
    ("BLESS SET set OTHER", "-ERR syntax error"),
    ("BLESS CLEAR missing NO-EVICT", "-ERR no such key"),
    ("BLESS GET missing", "-ERR no such key"),
    ("BLESS SCAN 0 NO-EVICT COUNT 1 COUNT 2", "-ERR syntax error"),
    ("BLESS CLEAR cleared NO-EVICT", "1"),
    ("BLESS CLEAR cleared NO-EVICT", "0"),
    ("BLESS GET cleared", ""),
    ("SET set text EX 9999", "OK"),
    ("BLESS GET set", "NO-EVICT"),
    ("COPY set copy", "1"),
    ("RENAME renamed new", "OK"),
    ("COPY plain replaced REPLACE", "1"),
    ("DEL deleted", "1"),
    ("SET deleted 1", "OK"),
    ("SADDEX timed EX 9999 MEMBERS 1 a", "1"),
    ("SUNIONSTORE stored timed", "1"),
];
const BLESSED: [&str; 6] = ["copy", "large", "new", "restored", "set", "stored"];

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, directives)
}

fn replica_of(master: &Server, kind: Kind) -> Server {
    let replica = Server::start_for_replication(kind, &[]);
    replica.replicate(master.port);
    replica.wait_until_in_sync(master);
    replica
}

fn fill(server: &Server) {
    run(server, &["MSET set 1 renamed 1 restored 1 deleted 1 replaced 1 cleared 1 stored 1 plain 1"]);
    run(server, &["SETRANGE large 1100000 x"]);
    for key in ["set", "renamed", "restored", "deleted", "replaced", "cleared", "stored", "large"] {
        assert_eq!(server.ask(&["BLESS", "SET", key, "NO-EVICT"]), "1");
    }
    expect(&mut server.client(), WRITES);
    let payload = server.call(&["DUMP", "plain"]);
    server.ok(&[&b"RESTORE"[..], b"restored", b"0", payload.bytes().unwrap(), b"REPLACE"]);
}

fn blessed(server: &Server) -> Vec<String> {
    let mut keys = server.call(&["BLESS", "SCAN", "0", "NO-EVICT"]).items()[1].texts();
    keys.sort();
    assert_eq!(server.info_number("blessed_keys"), keys.len() as i64);
    keys
}

#[test]
fn the_flag_reaches_replicas_and_files() {
    let mut master = start(&["appendonly yes"]);
    let early = replica_of(&master, Kind::Balas);
    fill(&master);
    for replica in [early, replica_of(&master, Kind::Balas)] {
        replica.wait_until_in_sync(&master);
        assert_eq!(blessed(&replica), BLESSED);
    }
    for preamble in [None, Some("yes"), Some("no")] {
        if let Some(preamble) = preamble {
            master.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", preamble]);
            rewrite_aof(&master);
        }
        master.terminate();
        master.restart();
        assert_eq!(blessed(&master), BLESSED, "{preamble:?}");
    }
    run(&master, &["MOVE new 1", "SWAPDB 0 1"]);
    assert_eq!(master.ask_line("BLESS SCAN 0 NO-EVICT"), "0\nnew");
    run(&master, &["PEXPIRE new 1"]);
    wait_until("the key has expired", SOON, || master.info_number("blessed_keys") == 5);
}

#[test]
fn a_full_node_evicts_only_other_keys() {
    let server = start(&["maxmemory-policy allkeys-lru", "maxmemory-eviction-tenacity 100"]);
    fill(&server);
    run(&server, &["CONFIG SET maxmemory 1"]);
    assert!(server.ask_line("SET more 1").starts_with("-OOM"));
    assert_eq!(server.ask_line("DBSIZE"), "6");
    assert_eq!(server.ask_line("BLESS CLEAR large NO-EVICT"), "1");
    assert!(server.ask_line("SET more 1").starts_with("-OOM"));
    assert_eq!(server.ask_line("DBSIZE"), "5");
}

#[test]
fn a_user_sees_and_changes_only_own_keys() {
    let server = start(&["user reader on >x %R~s* +@all"]);
    fill(&server);
    let mut reader = server.client();
    reader.ok(&["AUTH", "reader", "x"]);
    assert_eq!(reader.call_line("BLESS SCAN 0 NO-EVICT").items()[1].items().len(), 2);
    assert!(reader.call_line("BLESS CLEAR set NO-EVICT").to_string().starts_with("-NOPERM"));
}

#[test]
fn older_replicas_never_lose_the_flag() {
    const LAST_RELEASE: &str = "REPLCONF listening-port 1 capa psync2 capa balas capa balas-rdb-17";
    let master = start(&[]);
    run(&master, &["SET k v"]);
    let is_refused =
        || master.ask_line("BLESS SET k NO-EVICT").contains("runs a release without flags of BLESS");
    let detach = || {
        run(&master, &["CLIENT KILL TYPE replica"]);
        wait_until("no replica is left", SOON, || master.info("connected_slaves") == "0");
    };
    let stock = replica_of(&master, Kind::Stock);
    assert!(is_refused());
    drop(stock);
    detach();
    let sync = |replid: &str, offset: i64| {
        let mut replica = master.client();
        replica.call_line(LAST_RELEASE);
        (replica.psync(replid, &offset.to_string()), replica)
    };
    let (replid, offset) = (master.info("master_replid"), master.info_number("master_repl_offset") + 1);
    let (reply, _replica) = sync(&replid, offset);
    assert!(reply.contains("CONTINUE") && is_refused(), "{reply}");
    assert!(master.info("types_missing_on_replicas").contains("extended-key"));
    detach();
    assert_eq!(master.ask_line("BLESS SET k NO-EVICT"), "1");
    assert!(sync(&replid, offset).0.contains("key 'k' has flags of BLESS"));
}

#[test]
fn migrate_keeps_the_flag_or_warns() {
    let (source, target, stock) = (start(&[]), start(&[]), Server::start(Kind::Stock, &[]));
    let replica = replica_of(&target, Kind::Balas);
    fill(&source);
    let migrate = |to: &Server| format!("MIGRATE 127.0.0.1 {}  0 60000 COPY KEYS plain set large", to.port);
    for to in [&target, &stock] {
        source.ok(&Vec::from_iter(migrate(to).split(' ')));
        assert_eq!(to.ask_line("DBSIZE"), "3");
        assert_eq!(source.log().contains("cannot send the flags of BLESS"), to.kind == Kind::Stock);
    }
    replica.wait_until_in_sync(&target);
    assert_eq!([&target, &replica].map(blessed), [["large", "set"]; 2]);
}

#[test]
fn the_flag_moves_with_its_slot() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let (nodes, owner) = (Vec::from_iter(cluster.running()), cluster.owner_of("s"));
    let (source, target, slot) = (nodes[owner], nodes[1 - owner], nodes[0].ask_line("CLUSTER KEYSLOT s"));
    run(source, &["MSET s 1 {s}plain a {s}text a", "HSET {s}hash f v", "SETRANGE {s}large 2000000 x"]);
    let keys = ["s", "{s}hash", "{s}large", "{s}text"];
    keys.iter().for_each(|key| run(source, &[&format!("BLESS SET {key} NO-EVICT")]));
    run(source, &[&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", target.id())]);
    wait_until("the slot has moved", SOON, || target.ask_line("EXISTS s") == "1");
    assert_eq!(blessed(target), keys);
    wait_until("the source has no blessed keys", SOON, || source.info_number("blessed_keys") == 0);
}

/// Moves all slots of a master with a blessed key to the other. Returns the tool's output, and the target's flags of that key.
fn rebalance(kinds: [Kind; 2]) -> (String, String) {
    let cluster = Cluster::start(&kinds, &[]);
    cluster.form(2);
    let (nodes, key) = (Vec::from_iter(cluster.running()), "b");
    assert_eq!(cluster.owner_of(key), 0);
    run(nodes[0], &["MSET b 1 {b}plain 2", "BLESS SET b NO-EVICT"]);
    let weight = format!("{}=0", nodes[0].id());
    let (status, output) =
        text(run_ours(&["cluster", "rebalance", &nodes[0].address(), "--weight", &weight, "--yes"]));
    assert_eq!(status, Some(0), "{output}");
    assert_eq!(nodes[1].ask_line("DBSIZE"), "2");
    (output, nodes[1].ask_line("BLESS SCAN 0 NO-EVICT"))
}

#[test]
fn rebalance_warns_if_the_target_lacks_the_flag() {
    assert!(rebalance([Kind::Balas, Kind::Stock]).0.contains("lose their protection from eviction"));
}

#[test]
fn newest_cluster_of_redis_8_12_keeps_the_flag_in_a_rebalance() {
    for kinds in [[Kind::Redis812, Kind::Balas], [Kind::Balas, Kind::Redis812]] {
        assert_eq!(rebalance(kinds).1, "0\nb");
    }
}

#[test]
fn backups_keep_the_flag_and_diff_compares_it() {
    let (source, target, dir) = (start(&[]), start(&[]), TempDir::new());
    let (from, to) = (source.address(), target.address());
    let tool = |args: &[&str]| text(run_ours(args));
    fill(&source);
    run(&source, &["DEL timed", "SET stored 1"]);
    for (name, options) in [("synced", &[][..]), ("scanned", &["--scan"])] {
        let backup = dir.file(name);
        assert_output(tool(&[&["backup", &from, &backup], options].concat()), 0, "");
        assert_output(tool(&["restore", &backup, &to, "--replace", "--yes"]), 0, "");
        assert_eq!(blessed(&target), BLESSED);
        assert_output(tool(&["diff", &backup, &to]), 0, "");
    }
    run(&target, &["BLESS CLEAR new NO-EVICT"]);
    assert_output(tool(&["diff", &from, &to]), 1, "it is blessed only in A");
    let stock = Server::start(Kind::Stock, &[]);
    let restored = tool(&["restore", &dir.file("synced"), &stock.address(), "--yes"]);
    assert_output(restored, 0, "6 keys will lose the protection");
}
