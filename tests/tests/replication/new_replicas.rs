//! New replicas: how far they may lag, and what they answer before their first dataset.

use balas_tests::cluster::Cluster;
use balas_tests::operate::wait_for;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const LIMIT: &str = "client-output-buffer-limit replica 1mb 64kb 0";
const MB: usize = 1 << 20;

fn write(master: &Server, bytes: usize) {
    let (mut client, value) = (master.client(), "x".repeat(MB / 8));
    (0..bytes / value.len()).for_each(|_| client.ok(&["SET", "busy", &value]));
}

fn disconnections(master: &Server) -> i64 {
    master.info_number("client_output_buffer_limit_disconnections")
}

/// Returns a master and a replica whose full sync hangs until `delay` is set to 0 on both.
fn in_full_sync(delay: &str, directives: &[&str]) -> [Server; 2] {
    let slow = format!("{delay} 100000");
    let common = [LIMIT, "repl-backlog-size 16kb", &slow];
    let nodes = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &[&common, directives].concat()));
    let [master, replica] = &nodes;
    master.ok(&["DEBUG", "POPULATE", "5000"]);
    replica.replicate(master.port);
    wait_until("the delay is in effect", SOON, || match delay {
        "key-load-delay" => replica.info("loading") == "1",
        _ => replica.info("master_sync_in_progress") == "1",
    });
    nodes
}

#[test]
fn a_slow_transfer_or_load_may_lag_beyond_the_buffer_limits_until_it_has_caught_up() {
    for delay in ["rdb-key-save-delay", "key-load-delay"] {
        let [master, replica] = in_full_sync(delay, &[]);
        write(&master, 7 * MB / 4);
        [&master, &replica].iter().for_each(|node| node.ok(&["CONFIG", "SET", delay, "0"]));
        replica.wait_until_in_sync(&master);
        assert_eq!(replica.ask(&["DEBUG", "DIGEST"]), master.ask(&["DEBUG", "DIGEST"]));
        assert_eq!((master.syncs().0, disconnections(&master)), (1, 0), "{delay}");
        // This write never reaches the socket, because the limits are checked first.
        master.ok(&["SET", "busy", &"x".repeat(5 * MB / 4)]);
        wait_until("the usual limit applies", SOON, || disconnections(&master) > 0);
    }
}

#[test]
fn the_lag_in_a_full_sync_is_limited() {
    for (directive, bytes) in [("0", 13 * MB / 4), ("1", 5 * MB / 4)] {
        let directive = format!("replica-full-sync-buffer-limit {directive}");
        let [master, _replica] = in_full_sync("rdb-key-save-delay", &[&directive]);
        master.ok(&["SET", "busy", &"x".repeat(bytes)]);
        wait_until("the replica is disconnected", SOON, || disconnections(&master) > 0);
        assert!(master.log().contains("replica-full-sync-buffer-limit)"), "{}", master.log());
    }
}

#[test]
fn a_replica_without_a_dataset_does_not_report_keys_as_missing() {
    let mut master = Server::start(Kind::Balas, &["repl-diskless-sync-delay 600"]);
    let configured = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
    let told = Server::start(Kind::Balas, &[]);
    let mut transaction = told.client();
    transaction.ok(&["MULTI"]);
    transaction.call(&["GET", "k"]);
    told.replicate(master.port);
    assert!(transaction.ask(&["EXEC"]).contains("LOADING"));
    let script = ["EVAL", "return redis.call('GET', KEYS[1])", "1", "k"];
    for replica in [&configured, &told] {
        for read in [&["GET", "k"][..], &["EXISTS", "k"], &["SCAN", "0"], &script] {
            let reply = replica.ask(read);
            assert!(
                reply.starts_with("-LOADING Redis is loading the dataset in memory"),
                "{read:?}: {reply}"
            );
        }
        assert_eq!(
            [replica.ask(&["PING"]), replica.ask(&["DBSIZE"]), replica.info("loading")],
            ["PONG", "0", "0"]
        );
    }
    told.ok(&["REPLICAOF", "NO", "ONE"]);
    assert_eq!(told.ask(&["EXISTS", "k"]), "0");

    // An empty dataset is a dataset, even once it is stale.
    master.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    configured.wait_until_linked();
    master.kill();
    wait_for(&configured, "master_link_status", "down");
    assert_eq!(configured.ask(&["EXISTS", "k"]), "0");
}

#[test]
fn a_cluster_replica_redirects_reads_until_it_has_the_keys_of_its_shard() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-allow-replica-migration no"]);
    cluster.form(2);
    let [first, second, replica] = &cluster.nodes[..] else { unreachable!() };
    first.ok(&["SET", "b", "1"]);
    second.ok(&["SET", "a", "2"]);
    replica.wait_until_in_sync(first);
    let mut reader = replica.client();
    reader.ok(&["READONLY"]);
    assert_eq!(reader.ask(&["GET", "b"]), "1");
    second.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "600"]);
    replica.ok(&["CLUSTER", "REPLICATE", &second.id()]);
    let ask = format!("-ASK 15495 127.0.0.1:{}", second.port);
    wait_until("the read is redirected", SOON, || {
        let reply = reader.ask(&["GET", "a"]);
        assert!(["-ASK", "-MOVED", "-CLUSTERDOWN"].iter().any(|code| reply.starts_with(code)), "{reply}");
        reply == ask
    });
    assert!(reader.ask(&["SET", "a", "3"]).starts_with("-MOVED"));
    assert!(replica.ask_line("GET a").starts_with("-MOVED"));
    second.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    wait_until("the replica has the key", SOON, || reader.ask(&["GET", "a"]) == "2");
}

#[test]
fn a_replica_without_a_dataset_replays_the_scripts_in_its_aof() {
    let mut replica = Server::new(Kind::Balas, &["appendonly yes", "replicaof 127.0.0.1 0"]);
    let script = "redis.call('set', 'k', '1')";
    let command = format!("*3\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n0\r\n", script.len());
    std::fs::write(replica.dir.join("appendonly.aof"), command).expect("an AOF");
    replica.restart();
    assert_eq!(replica.ask_line("GET k"), "1");
}
