//! A key-by-key migration survives syncs, restarts and failovers between Balas and Valkey.

use balas_tests::cluster::{Cluster, redis_cli, start_migration};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// The slot of the key `b`. It belongs to the first of two masters.
const SLOT: u16 = 3300;
const FIELD: &str = "cluster-slot-states";

/// Returns two masters and their replicas. The first master migrates [`SLOT`] to the second, which has one of its keys.
fn migrating(kinds: &[Kind], directives: &[&str]) -> Vec<Server> {
    let always = ["cluster-ping-interval 100", "repl-diskless-sync-delay 0"];
    let cluster = Cluster::start(kinds, &[&always, directives].concat());
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    source.ok(&["MSET", "{b}moved", "1", "{b}left", "1"]);
    start_migration(SLOT, source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "{b}moved", "0", "5000"]);
    cluster.nodes
}

fn open_slots(node: &Server) -> Vec<String> {
    node.myself().slots.into_iter().filter(|slot| slot.starts_with('[')).collect()
}

/// Promotes `replica`, and waits until `master` follows it.
fn switch_over(replica: &Server, master: &Server, voter: &Server) {
    let is_replica =
        |node: &Server| node.view().iter().any(|line| line.id == replica.id() && line.has("slave"));
    wait_until("the masters know the replica", SOON, || is_replica(master) && is_replica(voter));
    replica.wait_until_in_sync(master);
    replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    wait_until("the former master follows", SOON, || !master.is_master() && master.is_linked());
    master.wait_until_in_sync(replica);
}

/// Asserts that a promoted node continues its side of the migration: `->-` or `-<-`.
#[track_caller]
fn assert_continues(node: &Server, arrow: &str) {
    let open = open_slots(node);
    assert!(open.len() == 1 && open[0].starts_with(&format!("[{SLOT}{arrow}")), "{open:?}\n{}", node.log());
    assert_eq!(node.ask(&["CLUSTER", "COUNTKEYSINSLOT", &SLOT.to_string()]), "1");
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

#[test]
fn open_slots_are_in_the_snapshot_of_a_sync_and_in_no_data_file() {
    for kind in [Kind::Valkey9, Kind::Balas] {
        let nodes = migrating(&[kind; 2], &["rdbcompression no", "appendonly yes"]);
        for (node, arrow, other) in [(&nodes[0], '>', &nodes[1]), (&nodes[1], '<', &nodes[0])] {
            for diskless in ["yes", "no"] {
                node.ok(&["CONFIG", "SET", "repl-diskless-sync", diskless]);
                let copy = node.dir.join("copy.rdb");
                redis_cli(&["-p", &node.port.to_string(), "--rdb", &copy.display().to_string()]);
                // The value follows its length, which is 46.
                let field = format!("{FIELD}\x2e{SLOT}{arrow}{},", other.id());
                assert!(contains(&fs::read(copy).expect("a snapshot"), &field), "{kind:?} {diskless}");
            }
            wait_until("it saves", SOON, || node.ask_line("SAVE") == "OK");
            assert!(!contains(&fs::read(node.dir.join("dump.rdb")).expect("a dump"), FIELD), "{kind:?}");
        }
    }
}

#[test]
fn a_replica_learns_open_slots_in_a_full_sync_and_hands_them_back() {
    for (master, replica, load) in [
        (Kind::Balas, Kind::Valkey9, "disabled"),
        (Kind::Valkey9, Kind::Balas, "disabled"),
        (Kind::Valkey9, Kind::Balas, "swapdb"),
    ] {
        let nodes = migrating(&[master, master, replica, replica], &[&format!("repl-diskless-load {load}")]);
        let [source, target, of_target, of_source] = &nodes[..] else { unreachable!() };
        for (replica, master) in [(of_source, source), (of_target, target)] {
            replica.ok(&["CLUSTER", "REPLICATE", &master.id()]);
            wait_until("it has synced with the other master", SOON, || {
                replica.info("master_replid") == master.info("master_replid") && replica.is_linked()
            });
        }
        for (replica, master, voter, arrow) in
            [(of_source, source, target, "->-"), (of_target, target, source, "-<-")]
        {
            switch_over(replica, master, voter);
            assert_continues(replica, arrow);
            switch_over(master, replica, voter);
            assert_continues(master, arrow);
        }
    }
}

#[test]
fn a_replica_keeps_open_slots_through_a_restart_as_either_program() {
    for (master, before, after) in [
        (Kind::Valkey9, Kind::Balas, Kind::Balas),
        (Kind::Valkey9, Kind::Valkey9, Kind::Balas),
        (Kind::Valkey9, Kind::Balas, Kind::Valkey9),
        (Kind::Balas, Kind::Balas, Kind::Valkey9),
    ] {
        let mut nodes = migrating(&[master, master, before, before], &["save 3600 1"]);
        for (at, arrow) in [(0, "->-"), (1, "-<-")] {
            nodes[at + 2].wait_until_in_sync(&nodes[at]);
            nodes[at + 2].restart_as(after);
            let (master, replica) = (&nodes[at], &nodes[at + 2]);
            replica.wait_until_in_sync(master);
            assert_eq!(master.syncs(), (1, 1), "no snapshot has listed the slot");
            if after == Kind::Valkey9 {
                wait_until("it knows the slot", SOON, || !open_slots(replica).is_empty());
            }
            switch_over(replica, master, &nodes[1 - at]);
            assert_continues(replica, arrow);
        }
    }
}

#[test]
fn a_full_sync_closes_the_slots_that_its_snapshot_does_not_list() {
    let mut nodes = migrating(&[Kind::Valkey9, Kind::Valkey9, Kind::Balas], &[]);
    nodes[2].wait_until_in_sync(&nodes[0]);
    nodes[2].terminate();
    assert!(fs::read_to_string(nodes[2].dir.join("nodes.conf")).expect("nodes.conf").contains("[3300->-"));
    wait_until("the replica is gone", SOON, || nodes[0].info("connected_slaves") == "0");
    nodes[0].ok(&["CLUSTER", "SETSLOT", "3300", "STABLE"]);
    fs::remove_file(nodes[2].dir.join("dump.rdb")).expect("the file of the first sync");
    nodes[2].restart();
    switch_over(&nodes[2], &nodes[0], &nodes[1]);
    assert_eq!(open_slots(&nodes[2]), [""; 0]);
}

#[test]
fn the_file_of_a_sync_does_not_reopen_a_slot() {
    let mut nodes = migrating(&[Kind::Balas; 2], &["save 3600 1", "repl-diskless-sync no"]);
    let copy = nodes[1].dir.join("copy.rdb");
    redis_cli(&["-p", &nodes[1].port.to_string(), "--rdb", &copy.display().to_string()]);
    nodes.iter().for_each(|node| node.ok(&["CLUSTER", "SETSLOT", "3300", "STABLE"]));
    let target = &mut nodes[1];
    for kind in [Kind::Balas, Kind::Valkey9] {
        target.kill();
        fs::copy(&copy, target.dir.join("dump.rdb")).expect("a dump");
        target.restart_as(kind);
        assert_eq!(open_slots(target), [""; 0], "{kind:?}");
    }
}

#[test]
fn a_valkey_replica_learns_changes_beside_a_redis_replica_and_during_a_pause() {
    let nodes = migrating(&[Kind::Balas, Kind::Balas, Kind::Valkey9, Kind::Balas, Kind::Redis8], &[]);
    let (source, valkey, redis) = (&nodes[0], &nodes[2], &nodes[4]);
    wait_until("the slot is open", SOON, || open_slots(valkey) == open_slots(source));
    source.ok(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    source.ok(&["CLUSTER", "SETSLOT", "7", "MIGRATING", &nodes[1].id()]);
    source.ok(&["CLUSTER", "SETSLOT", "3300", "STABLE"]);
    source.ok(&["CLIENT", "UNPAUSE"]);
    wait_until("both changes arrive", SOON, || open_slots(valkey) == [format!("[7->-{}]", nodes[1].id())]);
    redis.wait_until_in_sync(source);
    assert_eq!(redis.ask_line("DBSIZE"), "1");
}
