//! What the tools say about failover protection. `faults.rs` tests `failover-test`.

use super::command_line::Shell;
use balas_tests::dir::TempDir;
use balas_tests::missing::needs_linux_build;
use balas_tests::output::assert_output;
use balas_tests::resp::Client;
use balas_tests::server::free_ports;
use balas_tests::wait::{SOON, wait_until};
use serde_json::{Value, json};

const PROTECTED: &str = "Protected: no single failure loses an acknowledged write on";

/// Runs `up`, and returns its report with the first port.
fn up(tool: &str, options: &str) -> (Shell, Value, u16) {
    let (shell, port) = (Shell(TempDir::new()), free_ports(6));
    let report = shell.json(&format!("{tool} up --detach --port {port} {options}"));
    (shell, report, port)
}

/// Returns the level and the cause of each master in a cluster report.
fn levels(report: &Value) -> Vec<Value> {
    let masters = report["nodes"].as_array().unwrap().iter().filter(|node| node["role"] == "master");
    masters.map(|node| json!([node["protection"]["level"], node["protection"]["cause"]])).collect()
}

#[test]
fn a_new_cluster_is_protected_and_an_asynchronous_shard_fails_no_check() {
    let (shell, report, port) = up("cluster", "--shards 3");
    assert_eq!(levels(&report), vec![json!(["full", null]); 3]);
    let check = format!("cluster check {port}");
    assert_output(shell.run(&check), 0, PROTECTED);

    let mut master = Client::connect(port).unwrap();
    assert_eq!(master.ask(&["CONFIG", "SET", "replication-mode", "async"]), "OK");
    wait_until("the shard is unprotected", SOON, || {
        levels(&shell.json(&check)).contains(&json!(["none", "async"]))
    });
    let mismatch = format!("auto on 127.0.0.1:{}, but async on 127.0.0.1:{port}", port + 3);
    for expected in [&format!("Not protected: 127.0.0.1:{port}: "), PROTECTED, &mismatch] {
        assert_output(shell.run(&check), 0, expected);
    }
    let note = format!("a failover can lose acknowledged writes on 127.0.0.1:{port}");
    assert_output(shell.run(&format!("top {port} --once -i 0.5")), 0, &note);
}

#[test]
fn up_does_not_wait_for_protection_that_the_nodes_cannot_have() {
    for (options, expected) in [
        ("--shards 1", json!(["crash", "no-voters"])),
        ("--nodes 3", json!(["none", "no-replica"])),
        ("--shards 3 --set cluster-replica-no-failover=yes", json!(["none", "no-replica"])),
    ] {
        let (shell, report, _) = up("cluster", options);
        assert_eq!(levels(&report)[0], expected, "{options}");
        let again = shell.run("cluster up --detach");
        assert!(again.0 == Some(0) && !again.1.contains("failover protection"), "{again:?}");
    }
}

#[test]
fn an_unconfirmed_master_fails_the_sentinel_check() {
    needs_linux_build("partitions");
    let sentinel = free_ports(3);
    let (shell, report, port) = up("sentinel", &format!("--replicas 1 --sentinel-port {sentinel}"));
    assert_eq!(report["masters"][0]["protection"]["level"], "full");
    let check = format!("sentinel check {sentinel}");
    let healthy = shell.run(&check);
    assert!(!healthy.1.contains("min-replicas-to-write"), "{healthy:?}");
    assert_output(healthy, 0, PROTECTED);

    for node in [sentinel + 1, sentinel + 2, port + 1] {
        shell.stdout(&format!("sentinel kill {node}"));
    }
    let problem = format!("no failover is possible. Master 127.0.0.1:{port} acknowledges no writes");
    let last_resort = format!("gone for good, send CONFIG SET replication-mode async to 127.0.0.1:{port}");
    wait_until("the master is unconfirmed", SOON, || {
        let (code, output) = shell.run(&check);
        code == Some(1) && output.contains(&problem) && output.contains(&last_resort)
    });
}
