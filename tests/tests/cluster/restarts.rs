//! Cluster nodes that crash, restart, lose their files or move. The simulator of the bus has many more variants.

use balas_tests::cluster::{Cluster, NO_TIMEOUT, start_migration};
use balas_tests::load::{Acknowledged, Load, Router};
use balas_tests::server::{BUS_PORT_OFFSET, Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::{ErrorKind, Read};
use std::net::TcpListener;

/// The slot of the hash tag `{b}`, which belongs to the first of three masters.
const SLOT: u16 = 3300;

/// Three masters. Node 3 is the replica of node 0, and node 4, if there is one, that of node 1.
fn cluster(nodes: usize, directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&vec![Kind::Balas; nodes], &[&NO_TIMEOUT, directives].concat());
    cluster.form(3);
    cluster
}

/// Writes keys of [`SLOT`], and waits until the replica has them.
fn fill(cluster: &Cluster, count: usize) {
    (0..count).for_each(|n| cluster.nodes[0].ok(&["SET", &format!("{{b}}{n}"), "value"]));
    wait_until("the replica has the keys", SOON, || cluster.nodes[3].ask(&["DBSIZE"]) == count.to_string());
}

fn assert_never_down(node: &Server) {
    assert!(!node.log().contains("Cluster state changed: fail"), "{}", node.log());
}

#[test]
fn a_killed_master_is_replaced_before_the_node_timeout_and_no_shard_stops() {
    let mut cluster = cluster(4, &[]);
    fill(&cluster, 10);
    cluster.kill_in_view_of_all(0);
    cluster.wait_promoted(3, SOON);
    cluster.nodes[3].ok(&["SET", "{b}after", "1"]);
    cluster.running().for_each(assert_never_down);
    wait_until("the old master is listed in its shard", SOON, || {
        cluster.nodes[1].call(&["CLUSTER", "SHARDS"]).items().len() == 3
    });
}

#[test]
fn an_asynchronous_master_accepts_writes_while_all_other_nodes_are_stopped_or_dead() {
    let mut cluster = cluster(4, &["replication-mode async"]);
    cluster.nodes[0].ok(&["SET", "{b}before", "1"]);
    cluster.nodes[1].kill();
    cluster.nodes[2..].iter().for_each(Server::pause);
    let began = cluster.nodes[0].info_number("uptime_in_seconds");
    wait_until("four seconds have passed", SOON, || {
        cluster.nodes[0].ok(&["SET", "{b}meanwhile", "1"]);
        cluster.nodes[0].info_number("uptime_in_seconds") > began + 4
    });
    assert_never_down(&cluster.nodes[0]);
}

/// Other nodes take an orderly close for the end of the process.
#[test]
fn a_running_node_resets_the_links_that_it_closes() {
    let node = Server::start(Kind::Balas, &["cluster-enabled yes", "cluster-node-timeout 1000"]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    node.ok(&["CLUSTER", "MEET", "127.0.0.1", "1", &listener.local_addr().unwrap().port().to_string()]);
    let (mut link, _) = listener.accept().unwrap();
    link.set_read_timeout(Some(SOON)).unwrap();
    // The handshake times out.
    assert_eq!(
        link.read_to_end(&mut Vec::new()).map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}

#[test]
fn a_replica_that_lagged_waits_for_its_master() {
    let mut cluster = cluster(4, &["appendonly yes", "appendfsync always"]);
    cluster.nodes[3].pause();
    let value = "x".repeat(1 << 20);
    (0..30).for_each(|n| cluster.nodes[0].ok(&["SET", &format!("{{b}}{n}"), &value]));
    let began = cluster.nodes[0].info_number("uptime_in_seconds");
    wait_until("a second has passed", SOON, || cluster.nodes[0].info_number("uptime_in_seconds") > began + 1);
    cluster.nodes[0].kill();
    cluster.nodes[3].resume();
    let began = cluster.nodes[3].info_number("uptime_in_seconds");
    wait_until("two seconds have passed", SOON, || {
        cluster.nodes[3].info_number("uptime_in_seconds") > began + 2
    });
    cluster.nodes[0].restart();
    cluster.wait_ok();
    assert!(cluster.nodes[0].is_master());
    assert_eq!(cluster.nodes[0].ask(&["DBSIZE"]), "30");
}

/// The replica is away during the restart, so only the loss of data makes it take over.
#[test]
fn a_replica_takes_over_from_a_master_that_has_lost_its_data() {
    let mut cluster = cluster(4, &[]);
    fill(&cluster, 10);
    cluster.nodes[3].pause();
    cluster.nodes[0].kill();
    let _ = fs::remove_file(cluster.nodes[0].dir.join("dump.rdb"));
    cluster.nodes[0].restart();
    assert!(cluster.nodes[0].ask(&["GET", "{b}1"]).starts_with("-CLUSTERDOWN"));
    // Writes without keys are accepted meanwhile, and do not count against the replica.
    let library = "#!lua name=early\nredis.register_function('f', function() end)";
    assert_eq!(cluster.nodes[0].ask(&["FUNCTION", "LOAD", library]), "early");
    assert!(!cluster.nodes[1].ask_line("FT.CREATE idx SCHEMA n NUMERIC").starts_with('-'));
    cluster.nodes[3].resume();
    cluster.wait_promoted(3, SOON);
    cluster.wait_ok();
    assert_eq!([0, 3].map(|n| cluster.nodes[n].ask(&["DBSIZE"])), ["10", "10"]);
}

#[test]
fn a_replica_that_returns_late_does_not_undo_the_writes_of_an_empty_master() {
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &[]);
    cluster.form(3);
    fill(&cluster, 10);
    cluster.nodes[3].pause();
    cluster.nodes[0].kill();
    cluster.nodes[0].restart();
    wait_until("the master serves", SOON, || cluster.nodes[0].ask(&["SET", "{b}new", "1"]) == "OK");
    cluster.nodes[3].resume();
    wait_until("the replica has its data", SOON, || cluster.nodes[3].ask(&["DBSIZE"]) == "1");
    assert!(cluster.nodes[0].is_master());
}

#[test]
fn a_master_that_returns_with_a_new_id_fails_and_is_replaced() {
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &[]);
    cluster.form(3);
    fill(&cluster, 10);
    let old_id = cluster.nodes[0].id();
    cluster.nodes[3].pause();
    cluster.nodes[0].kill();
    for file in ["nodes.conf", "dump.rdb"] {
        let _ = fs::remove_file(cluster.nodes[0].dir.join(file));
    }
    cluster.nodes[0].restart();
    wait_until("the old ID fails", SOON, || {
        cluster.nodes[1].view().iter().any(|line| line.id == old_id && line.has("fail") && line.has("noaddr"))
    });
    cluster.nodes[3].resume();
    cluster.wait_promoted(3, SOON);
    assert_eq!(cluster.nodes[3].ask(&["DBSIZE"]), "10");
}

#[test]
fn a_master_hands_over_before_it_shuts_down_and_no_write_is_lost() {
    let mut cluster = cluster(4, &["appendonly yes"]);
    let load = Load::start(cluster.ports(), "load", Acknowledged::ByReply);
    load.wait_for_more(200);
    assert_eq!(cluster.nodes[0].sigterm(), Some(0));
    assert!(cluster.nodes[3].is_master(), "the replica has taken over before the end");
    cluster.nodes[0].restart();
    cluster.wait_ok();
    assert_eq!(cluster.nodes[3].info("sync_full"), "0");
    assert!(cluster.nodes[3].try_call(&["SHUTDOWN", "FAILOVER"]).is_err());
    assert_eq!(cluster.nodes[3].wait_for_exit(), Some(0));
    assert!(cluster.nodes[0].is_master());
    load.wait_for_more(200);
    load.stop().assert_nothing_lost(&cluster);
    // Without a replica, there is nothing to wait for.
    assert_eq!(cluster.nodes[0].sigterm(), Some(0));
}

#[test]
fn a_master_does_not_hand_over_to_a_replica_that_cannot_store_its_data() {
    for has_failed_disk in [false, true] {
        let mut cluster = cluster(4, &["save 3600 1"]);
        let replica = &cluster.nodes[3];
        if has_failed_disk {
            let dump = replica.dir.join("dump.rdb");
            wait_until("the dump is a folder", SOON, || {
                _ = fs::remove_file(&dump);
                fs::create_dir(&dump).is_ok()
            });
            wait_until("a save fails", SOON, || {
                _ = replica.ask_line("BGSAVE");
                replica.info("rdb_last_bgsave_status") == "err"
            });
        } else {
            replica.ok(&["CONFIG", "SET", "save", ""]);
        }
        // The replica reports its state in each acknowledgment.
        let mut client = cluster.nodes[0].client();
        client.ok(&["SET", "{b}key", "value"]);
        assert_eq!(client.call_line("WAIT 1 30000").as_i64(), Some(1));
        assert_eq!(cluster.nodes[0].sigterm(), Some(0));
        assert!(!cluster.nodes[0].log().contains("Asking the replicas to take over"));
    }
}

#[test]
fn shutdown_failover_needs_cluster_mode() {
    let server = Server::start(Kind::Balas, &[]);
    assert_eq!(
        server.ask_line("SHUTDOWN FAILOVER"),
        "-ERR SHUTDOWN FAILOVER is only supported in cluster mode."
    );
}

#[test]
fn a_migration_survives_failovers_on_both_sides() {
    let mut cluster = cluster(5, &[]);
    fill(&cluster, 10);
    start_migration(SLOT, &cluster.nodes[0], &cluster.nodes[1]);
    let target = cluster.nodes[1].port.to_string();
    cluster.nodes[0].ok(&["MIGRATE", "127.0.0.1", &target, "", "0", "5000", "KEYS", "{b}0", "{b}1"]);
    wait_until("the replicas have the move", SOON, || {
        [3, 4].map(|n| cluster.nodes[n].ask(&["DBSIZE"])) == ["8", "2"]
    });
    for (master, replica) in [(0, 3), (1, 4)] {
        cluster.kill_in_view_of_all(master);
        cluster.wait_promoted(replica, SOON);
    }
    let open =
        [format!("[{SLOT}->-{}]", cluster.nodes[4].id()), format!("[{SLOT}-<-{}]", cluster.nodes[3].id())];
    wait_until("both successors continue", SOON, || {
        [3, 4].iter().zip(&open).all(|(n, open)| cluster.nodes[*n].myself().slots.contains(open))
    });
    let mut router = Router::new(vec![cluster.nodes[3].port]);
    for key in (0..10).map(|n| format!("{{b}}{n}")) {
        assert_eq!(router.call(&key, &["GET", &key]).to_string(), "value", "{key}");
    }
}

/// Restarts all nodes with files that name an address at which nobody answers.
fn assert_heals_after_all_have_moved(mut cluster: Cluster) {
    cluster.nodes.iter_mut().for_each(Server::kill);
    for node in &mut cluster.nodes {
        let path = node.dir.join("nodes.conf");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("127.0.0.1:", "127.0.0.9:")).unwrap();
        node.restart();
    }
    cluster.wait_ok();
    wait_until("the old address is forgotten", SOON, || {
        cluster.nodes.iter().all(|node| !node.ask(&["CLUSTER", "NODES"]).contains("127.0.0.9"))
    });
}

#[test]
fn nodes_find_each_other_by_host_names() {
    let cluster = cluster(4, &["cluster-announce-hostname localhost"]);
    wait_until("the names are saved", SOON, || {
        cluster.nodes.iter().all(|node| {
            fs::read_to_string(node.dir.join("nodes.conf")).unwrap().matches("localhost").count() == 4
        })
    });
    assert_heals_after_all_have_moved(cluster);
}

#[test]
fn nodes_find_each_other_by_seeds_and_add_no_stranger() {
    let (cluster, stranger) = (cluster(4, &[]), Server::start(Kind::Balas, &["cluster-enabled yes"]));
    let seeds =
        format!("localhost:{} 127.0.0.1:1@{}", stranger.port, cluster.nodes[1].port + BUS_PORT_OFFSET);
    for node in &cluster.nodes {
        node.ok(&["CONFIG", "SET", "cluster-seeds", &seeds]);
        node.ok(&["CONFIG", "REWRITE"]);
        node.ok(&["CLUSTER", "SAVECONFIG"]);
    }
    assert!(stranger.ask(&["CONFIG", "SET", "cluster-seeds", "a:b"]).contains("each seed must be"));
    assert_heals_after_all_have_moved(cluster);
    assert_eq!(stranger.view().len(), 1);
}

#[test]
fn the_announced_ip_can_be_a_host_name() {
    let cluster = cluster(4, &["cluster-announce-ip localhost", "enable-debug-command yes"]);
    wait_until("all nodes use the name", SOON, || {
        cluster.nodes[3].ask(&["CLUSTER", "NODES"]).matches(" localhost:").count() == 4
    });
    cluster.nodes[3].ok(&["DEBUG", "CLUSTERLINK", "KILL", "ALL", &cluster.nodes[0].id()]);
    cluster.wait_ok();
}

#[test]
fn links_of_the_bus_come_from_the_source_address() {
    let node = Server::start(Kind::Balas, &["cluster-enabled yes", "bind-source-addr 127.0.0.7"]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    node.ok(&["CLUSTER", "MEET", "127.0.0.1", "1", &listener.local_addr().unwrap().port().to_string()]);
    assert_eq!(listener.accept().unwrap().1.ip().to_string(), "127.0.0.7");
}

#[test]
fn a_master_that_loses_a_slot_while_it_loads_deletes_its_keys_and_does_not_import_it() {
    let mut cluster = cluster(3, &["save 3600 1", "rdbcompression no"]);
    let value = "x".repeat(10_000);
    (0..300).for_each(|n| cluster.nodes[0].ok(&["SET", &format!("{{b}}{n}"), &value]));
    cluster.nodes[0].ok(&["SAVE"]);
    cluster.nodes[0].kill();
    let (slot, owner) = (SLOT.to_string(), cluster.nodes[1].id());
    cluster.nodes[1].ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &owner]);
    cluster.nodes[1].ask(&["CLUSTER", "BUMPEPOCH"]);

    cluster.nodes[0].launch_with(&["key-load-delay 1000000"]);
    let node = &cluster.nodes[0];
    wait_until("the node has heard of the new owner", SOON, || {
        let conf = fs::read_to_string(node.dir.join("nodes.conf")).expect("nodes.conf");
        conf.lines().any(|line| line.starts_with(&owner) && line.contains(&format!(" {SLOT} ")))
    });
    wait_until("the node answers", SOON, || node.try_call(&["PING"]).is_ok());
    assert_eq!(node.info("loading"), "1");
    node.ok(&["CONFIG", "SET", "key-load-delay", "0"]);
    wait_until("the keys are deleted", SOON, || node.ask(&["DBSIZE"]) == "0");
    let nodes = node.ask(&["CLUSTER", "NODES"]);
    assert!(!nodes.contains("-<-"), "{nodes}");
}

#[test]
fn nodes_conf_has_each_change_when_it_is_confirmed() {
    for mode in ["replication-mode async", "replication-mode sync"] {
        let cluster = cluster(4, &[mode]);
        let (node, other, replica) = (&cluster.nodes[0], cluster.nodes[1].id(), cluster.nodes[3].id());
        let mut client = node.client();
        for (line, text, is_there) in [
            (format!("SETSLOT 7 MIGRATING {other}"), "[7->-", true),
            ("SETSLOT 7 STABLE".to_owned(), "[7->-", false),
            (format!("SETSLOT 6000 IMPORTING {other}"), "[6000-<-", true),
            ("DELSLOTSRANGE 0 99".to_owned(), " 100-", true),
            ("ADDSLOTS 50".to_owned(), " 50 100-", true),
            (format!("FORGET {replica}"), "slave", false),
            ("RESET HARD".to_owned(), &other, false),
            ("SET-CONFIG-EPOCH 77".to_owned(), " 77 connected", true),
        ] {
            client.send_bytes(format!("CLUSTER {line}\r\nRESET\r\n").as_bytes());
            assert_eq!([(); 2].map(|()| client.receive().to_string()), ["OK", "RESET"], "{line}");
            let file = fs::read_to_string(node.dir.join("nodes.conf")).unwrap();
            assert_eq!(file.contains(text), is_there, "{mode}: {line}: {file}");
        }
    }
}

#[test]
fn a_replica_that_was_reset_does_not_get_its_keys_back_in_a_restart() {
    for directive in ["appendonly yes", "appendonly no"] {
        let mut cluster = cluster(4, &[directive]);
        fill(&cluster, 10);
        let node = &mut cluster.nodes[3];
        wait_until("it has saved", SOON, || node.ask_line("SAVE") == "OK");
        let size = |node: &Server| fs::metadata(node.dir.join("dump.rdb")).unwrap().len();
        let full_size = size(node);
        node.ok(&["CLUSTER", "RESET"]);
        wait_until("it has saved again", SOON, || size(node) < full_size);
        node.restart();
        assert_eq!((node.ask_line("DBSIZE"), node.info_number("cluster_slots_assigned")), ("0".into(), 0));
    }
}
