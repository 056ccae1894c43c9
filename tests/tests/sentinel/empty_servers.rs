//! A master that has lost its directory, while the only other copy of its data is down.

use balas_tests::sentinel::Group;
use balas_tests::server::Kind;
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// Charts start a server as a replica of the pod that they take for the master.
#[test]
fn an_empty_server_is_not_promoted_while_its_replica_is_down() {
    let settings = ["down-after-milliseconds 2000"];
    let mut group = Group::start_with(&[Kind::Balas; 2], &["appendonly yes"], &[Kind::Balas; 3], &settings);
    group.wait_for_fast_failover();
    for sentinel in &group.sentinels {
        // A master that runs as a replica is down after two more INFO periods.
        sentinel.ok(&["SENTINEL", "DEBUG", "info-period", "500"]);
    }
    let [master, replica] = &mut group.servers[..] else { unreachable!() };
    let mut client = master.client();
    client.ok(&["SET", "key", "value"]);
    assert_eq!(client.ask(&["WAIT", "1", "30000"]), "1");
    replica.ok(&["CONFIG", "REWRITE"]);
    replica.terminate();
    master.kill();
    for entry in fs::read_dir(&master.dir).unwrap().map(Result::unwrap) {
        if entry.file_name() != "redis.conf" {
            fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path())).unwrap();
        }
    }
    master.restart_with(&[&format!("replicaof 127.0.0.1 {}", replica.port)]);
    wait_until("a leader refuses to promote the empty server", 2 * SOON, || {
        group.sentinels.iter().any(|sentinel| sentinel.log().contains("is empty, so it is not promoted"))
    });
    assert_eq!(master.info("role"), "slave");

    replica.restart();
    let old = master.port;
    assert_eq!(group.wait_for_master_after(old), 1);
    group.servers.iter().for_each(|server| assert_eq!(server.ask(&["GET", "key"]), "value"));
}
