//! `/healthz` and `/readyz`.

use super::start;
use balas_tests::cluster::Cluster;
use balas_tests::http::{connect, get, open_port};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

#[track_caller]
fn wait_for_readyz(port: u16, expected: &str) {
    wait_until(expected, SOON, || {
        let response = get(port, "/readyz");
        response.brief() == (if expected == "ok" { 200 } else { 503 }, expected)
    });
    assert_eq!(get(port, "/healthz").brief(), (200, "ok"));
}

#[test]
fn a_node_that_loads_is_healthy_but_not_ready() {
    let (mut server, port) = start(&["enable-debug-command yes"]);
    server.ok(&["DEBUG", "POPULATE", "1000"]);
    server.ok(&["SAVE"]);
    server.kill();
    server.launch_with(&["key-load-delay 100000"]);
    wait_until("the port is open", SOON, || TcpStream::connect(("127.0.0.1", port)).is_ok());
    wait_for_readyz(port, "the dataset is being loaded");
    assert_eq!(get(port, "/primary").brief(), (503, "the dataset is being loaded"));
    let metrics = get(port, "/metrics").metrics();
    assert_eq!(metrics["redis_loading_dump_file"], 1.0);
    assert!(metrics["balas_loading_loaded_bytes"] < metrics["balas_loading_size_bytes"]);
}

#[test]
fn a_node_is_ready_when_all_indexes_have_read_the_loaded_keys() {
    let (mut server, port) = start(&[]);
    let script =
        "for n = 1, 30000 do redis.call('HSET', n % 3 .. ':' .. n, 'text', ('w' .. n .. ' '):rep(20)) end";
    server.call(&["EVAL", script, "0"]);
    (0..3).for_each(|n| {
        assert_eq!(server.ask_line(&format!("FT.CREATE i{n} PREFIX 1 {n}: SCHEMA text TEXT")), "OK")
    });
    server.ok(&["SAVE"]);
    server.kill();
    server.restart();
    wait_until("the node is ready", SOON, || get(port, "/readyz").status == 200);
    assert_eq!(server.info("search_scanning_indexes"), "0");
    for index in ["i0", "i1", "i2"] {
        assert_eq!(server.ask(&["FT.SEARCH", index, "*", "LIMIT", "0", "0"]), "10000");
    }
}

#[test]
fn a_node_with_a_busy_script_is_healthy_but_not_ready() {
    let (server, port) = start(&["busy-reply-threshold 10"]);
    let mut client = server.client();
    client.send(&["EVAL", "while true do end", "0"]);
    wait_for_readyz(port, "a script is busy");
    assert_eq!(get(port, "/metrics").metrics()["balas_script_busy"], 1.0);
    server.ok(&["SCRIPT", "KILL"]);
    wait_for_readyz(port, "ok");
}

#[test]
fn a_replica_that_nobody_would_promote_is_ready_only_with_its_master() {
    let mut master = Server::start(Kind::Balas, &["repl-diskless-sync-delay 1000"]);
    let (replica, port) = start(&[&format!("replicaof 127.0.0.1 {}", master.port)]);
    wait_until("the replica waits for a snapshot", SOON, || master.info("connected_slaves") == "1");
    assert_eq!(get(port, "/readyz").status, 503);
    master.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    wait_for_readyz(port, "ok");
    master.kill();
    wait_for_readyz(port, "the replica is not connected to its master");
    replica.ok(&["REPLICAOF", "NO", "ONE"]);
    wait_for_readyz(port, "ok");
    let metrics = get(port, "/metrics").metrics();
    assert_eq!(metrics["balas_failovers_total"], 1.0);
    assert!((0.0..60.0).contains(&metrics["balas_last_failover_duration_seconds"]));
}

#[test]
fn a_replica_in_a_cluster_stays_ready_while_it_waits_for_a_failover() {
    // A single master cannot be replaced, so the wait lasts.
    let mut cluster = Cluster::start(&[Kind::Balas; 2], &["cluster-node-timeout 60000"]);
    let ports: Vec<u16> = cluster.nodes.iter().map(open_port).collect();
    wait_for_readyz(ports[0], "the cluster is down: no slots are assigned yet");
    assert_eq!(get(ports[0], "/readyz?exclude=cluster").brief(), (200, "ok"));
    cluster.form(1);
    ports.iter().for_each(|&port| wait_for_readyz(port, "ok"));

    cluster.nodes[0].kill();
    let replica = &cluster.nodes[1];
    wait_until("the link is down", SOON, || replica.info("master_link_status") == "down");
    assert_eq!(get(ports[1], "/readyz").brief(), (200, "ok"));
    replica.ok(&["CONFIG", "SET", "replica-serve-stale-data", "no"]);
    assert_eq!(get(ports[1], "/readyz").brief(), (503, "the replica is not connected to its master"));
}

#[test]
fn a_replica_stays_ready_while_stock_sentinels_wait_for_its_master() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Stock], &["down-after-milliseconds 100000"]);
    let port = open_port(&group.servers[1]);
    wait_until("the Sentinel has subscribed", SOON, || group.servers[1].info("pubsub_clients") == "1");
    group.servers[0].kill();
    wait_until("the link is down", SOON, || group.servers[1].info("master_link_status") == "down");
    assert_eq!(get(port, "/readyz").brief(), (200, "ok"));
    group.sentinels[0].kill();
    wait_for_readyz(port, "the replica is not connected to its master");
}

#[test]
fn probes_are_answered_while_metrics_wait_for_the_cluster() {
    let (server, port) = start(&["cluster-enabled yes", "enable-debug-command yes"]);
    let mut client = server.client();
    client.send(&["DEBUG", "SLEEP", "100"]);
    wait_until("a request for metrics waits", SOON, || {
        let mut stream = connect(port);
        stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        stream.read(&mut [0]).is_err()
    });
    assert_ne!(get(port, "/healthz").status, 0);
}
