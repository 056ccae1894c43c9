//! A six-node cluster through resharding, a crash and a restart. Nothing here has to be fast to pass.

use balas_tests::cluster::{Cluster, NO_TIMEOUT};
use balas_tests::load::{Acknowledged, Load};
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::process::Command;

#[test]
fn resharding_under_load_and_a_crash_of_all_nodes_lose_no_write() {
    let mut cluster =
        Cluster::of_six(&[NO_TIMEOUT[0], NO_TIMEOUT[1], "appendonly yes", "appendfsync always"]);
    let load = Load::start(cluster.ports(), "key", Acknowledged::ByReply);
    load.wait_for_more(100);
    let source = &cluster.nodes[0];
    let mut reshard = Command::new(Kind::Balas.program());
    reshard
        .args(["cli", "--cluster", "reshard", &source.address(), "--cluster-slots", "50", "--cluster-yes"])
        .args(["--cluster-from", &source.id(), "--cluster-to", &cluster.nodes[1].id()]);
    // The hash tag `{06S}` maps to slot 0.
    source.ok(&["SET", "{06S}moved", "1"]);
    assert_output(text(reshard.output().expect("balas runs")), 0, "Moving slot 49");
    load.wait_for_more(100);
    let report = load.stop();
    report.assert_no_failure();
    cluster.wait_ok();

    cluster.nodes.iter_mut().rev().for_each(Server::kill);
    cluster.nodes.iter_mut().for_each(Server::restart);
    cluster.wait_ok();
    report.assert_nothing_lost(&cluster);
    let owner = cluster.owner_of("{06S}");
    assert!([1, 4].contains(&owner), "node {owner} is not in the target's shard");
    assert_eq!(cluster.nodes[owner].ask(&["GET", "{06S}moved"]), "1");
}

#[test]
fn a_replica_replaces_its_crashed_master_which_returns_as_a_replica() {
    // If the machine stalls the replica, fast failover does not apply, and the node timeout does.
    let mut cluster = Cluster::of_six(&["cluster-node-timeout 5000", "cluster-ping-interval 200"]);
    let load = Load::start(cluster.ports(), "key", Acknowledged::ByReplica);
    load.wait_for_more(100);
    cluster.nodes[0].kill();
    cluster.wait_promoted(3, SOON);
    cluster.nodes[0].restart();
    wait_until("the old master is a replica", SOON, || !cluster.nodes[0].is_master());
    cluster.wait_ok();
    load.wait_for_more(100);
    load.stop().assert_nothing_lost(&cluster);
    cluster.nodes[0].wait_until_in_sync(&cluster.nodes[3]);
    assert_eq!(cluster.nodes[0].ask(&["DBSIZE"]), cluster.nodes[3].ask(&["DBSIZE"]));
}
