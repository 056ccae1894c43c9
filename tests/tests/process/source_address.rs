//! `bind-source-addr`, for each kind of outgoing connection.

use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// An address of the other family, and one that is reserved for documentation, which this machine does not have.
const UNUSABLE: [&str; 2] = ["::1", "192.0.2.1"];

#[test]
fn replicas_and_migrate_connect_without_a_source_that_cannot_be_used() {
    let target = Server::start(Kind::Balas, &["repl-diskless-sync-delay 0"]);
    let port = target.port.to_string();
    for source in UNUSABLE {
        let node = Server::start(Kind::Balas, &[&format!("bind-source-addr {source}")]);
        node.ok(&["SET", source, "value"]);
        node.ok(&["MIGRATE", "127.0.0.1", &port, source, "0", "30000"]);
        node.ok(&["REPLICAOF", "127.0.0.1", &port]);
        wait_until(source, SOON, || node.ask(&["GET", source]) == "value");
    }
}

#[test]
fn the_bus_connects_without_a_source_that_cannot_be_used() {
    let start =
        |source| Server::start(Kind::Balas, &["cluster-enabled yes", &format!("bind-source-addr {source}")]);
    let nodes = UNUSABLE.map(start);
    nodes[0].ok(&["CLUSTER", "MEET", "127.0.0.1", &nodes[1].port.to_string()]);
    for (node, other) in [(&nodes[0], nodes[1].id()), (&nodes[1], nodes[0].id())] {
        wait_until("the nodes meet", SOON, || node.view().iter().any(|line| line.id == other));
    }
}

#[test]
fn sentinels_connect_without_a_source_that_cannot_be_used() {
    let master = Server::start(Kind::Balas, &[]);
    let monitor = format!("sentinel monitor m 127.0.0.1 {} 1", master.port);
    for source in UNUSABLE {
        let mut sentinel = Server::new(Kind::Balas, &[&monitor, &format!("bind-source-addr {source}")]);
        sentinel.restart_with(&["sentinel"]);
        let run_id = master.info("run_id");
        wait_until(source, SOON, || sentinel.ask(&["SENTINEL", "MASTER", "m"]).contains(&run_id));
    }
}
