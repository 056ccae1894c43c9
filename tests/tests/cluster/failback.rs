//! A restarted master takes its role back if that spreads the masters over the machines.

use balas_tests::cluster::Cluster;
use balas_tests::server::Server;
use balas_tests::wait::{SOON, wait_until};
use std::fs;

const TAKES_BACK: &str = "Taking the master role back";

/// Returns a cluster whose nodes have the names `pod/MACHINE`, with the letters of `machines`. The key `b` is on node 0.
fn cluster_on(machines: &str) -> Cluster {
    let cluster = Cluster::of_six(&["appendonly yes"]);
    for (node, machine) in cluster.nodes.iter().zip(machines.chars()) {
        node.ok(&["CONFIG", "SET", "cluster-announce-human-nodename", &format!("pod/{machine}")]);
        node.ok(&["CONFIG", "REWRITE"]);
    }
    write_replicated(&cluster.nodes[0], "b");
    cluster
}

fn write_replicated(master: &Server, key: &str) {
    let mut client = master.client();
    client.ok(&["SET", key, "value"]);
    assert_eq!(client.ask(&["WAIT", "1", "30000"]), "1");
}

fn is_marked(node: &Server) -> bool {
    fs::read_to_string(node.dir.join("nodes.conf")).unwrap().contains("formerMaster 1")
}

/// Starts a former master, and waits until it has decided to remain a replica.
fn restart_as_replica(node: &mut Server, directives: &[&str]) {
    assert!(is_marked(node));
    node.restart_with(directives);
    wait_until("the node has decided", SOON, || !is_marked(node));
    assert!(!node.is_master() && !node.log().contains(TAKES_BACK));
}

#[test]
fn a_master_returns_to_its_machine_after_a_handover_or_a_crash() {
    let mut cluster = cluster_on("xyzyzx");
    for is_crash in [false, true] {
        if is_crash {
            cluster.kill_in_view_of_all(0);
        } else {
            cluster.nodes[0].sigterm();
        }
        cluster.wait_promoted(3, SOON);
        cluster.nodes[0].restart();
        wait_until("the role has returned", SOON, || !cluster.nodes[3].is_master());
        cluster.wait_ok();
        assert_eq!(cluster.nodes[0].ask(&["GET", "b"]), "value");
        write_replicated(&cluster.nodes[0], "{b}later");
    }
}

#[test]
fn a_role_stays_if_its_return_would_not_spread_the_masters() {
    for machines in ["xxxxxx", "uvwxyz"] {
        let mut cluster = cluster_on(machines);
        cluster.nodes[0].sigterm();
        restart_as_replica(&mut cluster.nodes[0], &[]);
    }
}

#[test]
fn a_node_that_may_not_fail_over_remains_a_replica() {
    let mut cluster = cluster_on("xyzyzx");
    cluster.nodes[0].sigterm();
    restart_as_replica(&mut cluster.nodes[0], &["cluster-replica-no-failover yes"]);
}

/// `balas cluster restart` relies on this, because it moves the role back itself.
#[test]
fn a_master_that_an_operator_has_replaced_is_not_marked() {
    let mut cluster = cluster_on("xyzyzx");
    cluster.nodes[3].ok(&["CLUSTER", "FAILOVER"]);
    wait_until("the old master is a replica", SOON, || !cluster.nodes[0].is_master());
    cluster.nodes[0].sigterm();
    assert!(!is_marked(&cluster.nodes[0]) && !cluster.nodes[0].log().contains(TAKES_BACK));
}
