//! Replicas that change their master while they are busy. Only the current master may change their data.
//!
//! Some tests pause a server's process while they send it commands on several connections. When it continues, it
//! reads all of them at once, in the order in which they were sent.

use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::time::Duration;

/// Without pings, offsets change only with writes.
const NO_PINGS: &str = "repl-ping-replica-period 3600";

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, &[&[NO_PINGS], directives].concat())
}

fn replica_of(master: &Server, directives: &[&str]) -> Server {
    let replicaof = format!("replicaof 127.0.0.1 {}", master.port);
    let replica = start(&[&[&*replicaof], directives].concat());
    replica.wait_until_linked();
    replica
}

/// Waits until all nodes are at the same offset, and asserts that they have the same data.
#[track_caller]
fn assert_equal(nodes: &[&Server]) {
    let first = nodes[0];
    let offset = |node: &Server| node.info_number("master_repl_offset");
    wait_until("the offsets are equal", SOON, || nodes.iter().all(|node| offset(node) == offset(first)));
    let digest = first.ask(&["DEBUG", "DIGEST"]);
    for node in nodes {
        assert_eq!(node.ask(&["DEBUG", "DIGEST"]), digest, "the node on port {}", node.port);
    }
}

#[test]
fn a_busy_replica_that_changes_its_master_applies_no_write_twice() {
    for threads in ["io-threads 1", "io-threads 4"] {
        let master = start(&[]);
        let (other, replica) = (replica_of(&master, &[]), replica_of(&master, &[threads]));
        master.ok(&["SET", "other", "data"]);
        assert_equal(&[&master, &other, &replica]);
        for (round, next) in [&other, &master, &other, &master].into_iter().enumerate() {
            let (mut operator, mut sleeper) = (replica.accepted_client(), replica.accepted_client());
            replica.pause();
            operator.send(&["REPLICAOF", "127.0.0.1", &next.port.to_string()]);
            // The new link is established while the thread with the old link sleeps.
            sleeper.send(&["DEBUG", "SLEEP", "0.2"]);
            for _ in 0..10 {
                master.call(&["INCR", "n"]);
            }
            // If a replica starts reading at a wrong offset, it finds commands in this value.
            master.ok(&["SET", "text", &"\r\nDEL other\r\nSET injected yes\r\n".repeat(40)]);
            replica.resume();
            operator.receive();
            sleeper.receive();
            replica.wait_until_linked();
            assert_equal(&[&master, &other, &replica]);
            assert_eq!(replica.ask(&["GET", "n"]), (10 * (round + 1)).to_string());
        }
        assert_eq!((master.syncs().0, other.syncs().0), (2, 0), "each replica needs only one full sync");
    }
}

#[test]
fn after_a_promotion_writes_of_the_old_master_are_not_applied() {
    let master = Server::start_for_replication(Kind::Stock, &[NO_PINGS]);
    let replica = replica_of(&master, &[]);
    master.ok(&["SET", "k", "first"]);
    assert_equal(&[&master, &replica]);
    let (mut operator, mut client) = (replica.accepted_client(), replica.accepted_client());
    replica.pause();
    operator.send(&["REPLICAOF", "NO", "ONE"]);
    client.send(&["SET", "k", "new"]);
    master.ok(&["SET", "k", "the old master's"]);
    replica.resume();
    assert_eq!(operator.receive().to_string(), "OK");
    assert_eq!(client.receive().to_string(), "OK");
    wait_until("the old link is closed", SOON, || master.info_number("connected_slaves") == 0);
    assert_eq!(replica.ask(&["GET", "k"]), "new");
}

/// With several IO threads, the link to the master may be served while a script has locked a key.
#[test]
fn a_replica_applies_all_writes_while_it_runs_a_slow_script() {
    let master = start(&[]);
    let replica = replica_of(&master, &["io-threads 4", "busy-reply-threshold 50"]);
    // The first run of a script stops all threads, later ones lock only its keys.
    const SCRIPT: &str = "redis.call('GET', KEYS[1]) while ARGV[1] == 'slow' do end";
    replica.call(&["EVAL_RO", SCRIPT, "1", "k", "quick"]);
    // The four connections are served by different threads.
    for (round, script) in [(); 4].map(|()| replica.accepted_client()).iter_mut().enumerate() {
        master.ok(&["SET", "k", "old"]);
        assert_equal(&[&master, &replica]);
        script.send(&["EVAL_RO", SCRIPT, "1", "k", "slow"]);
        std::thread::sleep(std::time::Duration::from_millis(200));
        master.ok(&["SET", "k", "new"]);
        let mut client = master.client();
        client.send_all(&[&["MULTI"][..], &["SET", "k", "newer"], &["EXEC"]]);
        (0..3).for_each(|_| drop(client.receive()));
        if round % 2 == 1 {
            master.ok(&["FLUSHALL"]);
        }
        std::thread::sleep(std::time::Duration::from_millis(200));
        replica.ok(&["SCRIPT", "KILL"]);
        assert!(script.receive().is_error());
        assert_equal(&[&master, &replica]);
    }
}

#[test]
fn a_replica_of_a_replica_continues_after_the_promotion_of_its_master() {
    let master = start(&[]);
    let middle = replica_of(&master, &[]);
    let last = replica_of(&middle, &[]);
    master.ok(&["SET", "k", "1"]);
    assert_equal(&[&master, &middle, &last]);
    // The server handles the promotion and the first write with the new replication ID together.
    let mut client = middle.accepted_client();
    client.send_all(&[&["REPLICAOF", "NO", "ONE"][..], &["SET", "only-here", "1"]]);
    assert_eq!([client.receive().to_string(), client.receive().to_string()], ["OK", "OK"]);
    wait_until("the last replica has the new replication ID", SOON, || {
        last.info("master_replid") == middle.info("master_replid")
    });
    last.wait_until_linked();
    assert_equal(&[&middle, &last]);
    assert_eq!(middle.syncs(), (1, 1), "the replica continues with a partial sync");
}

#[test]
fn a_write_is_visible_on_the_replica_when_the_client_gets_the_reply() {
    let master = start(&[]);
    let replica = replica_of(&master, &[]);
    let (mut writer, mut reader) = (master.client(), replica.client());
    writer.ok(&["SET", "k", "first"]);
    // The master has learned that the full sync is complete.
    assert_eq!(writer.ask(&["WAIT", "1", "30000"]), "1");
    for i in 0..300 {
        let value = i.to_string();
        writer.ok(&["SET", "k", &value]);
        assert_eq!(reader.ask(&["GET", "k"]), value);
    }
}

#[test]
fn a_full_sync_aborts_transactions_that_watch_a_replaced_key() {
    for load in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let (one, other) = (start(&[load]), start(&[]));
        one.ok(&["SET", "k", "1"]);
        other.ok(&["SET", "k", "500"]);
        let mut client = one.client();
        client.call(&["WATCH", "k"]);
        one.replicate(other.port);
        one.wait_until_linked();
        one.ok(&["REPLICAOF", "NO", "ONE"]);
        client.call(&["MULTI"]);
        client.call(&["SET", "k", "2"]);
        assert_eq!(client.ask(&["EXEC"]), "-1", "{load}");
        assert_eq!(one.ask(&["GET", "k"]), "500");
    }
}

#[test]
fn tracking_clients_are_notified_of_keys_that_expire_on_a_writable_replica() {
    let master = start(&[]);
    let replica = Server::start_with_test_clock(&["replica-read-only no"]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    let mut client = replica.client();
    client.call(&["HELLO", "3"]);
    client.ok(&["CLIENT", "TRACKING", "ON"]);
    replica.ok(&["SET", "own", "v", "EX", "3600"]);
    assert_eq!(client.ask(&["GET", "own"]), "v");
    replica.advance_time(Duration::from_secs(3600));
    assert_eq!(client.receive().to_string(), "invalidate\nown");
}

#[test]
fn only_the_json_logs_have_the_fields_of_events() {
    let master = Server::start_for_replication(Kind::Balas, &[NO_PINGS]);
    let by_directive = Server::start(Kind::Balas, &["log-format json"]);
    let by_variable = Server::start_after("export BALAS_LOG_FORMAT=json", Kind::Balas, &[]);
    for replica in [by_directive, by_variable] {
        replica.replicate(master.port);
        replica.wait_until_linked();
        master.ok(&["SET", "key", "value"]);
        replica.wait_until_in_sync(&master);
        replica.ok(&["REPLICAOF", "NO", "ONE"]);
        replica.ok(&["SAVE"]);
        let log = replica.log();
        let lines: Vec<serde_json::Value> = log.lines().flat_map(serde_json::from_str).collect();
        let event = |name: &str| lines.iter().find(|line| line["event"] == name).expect(&log);
        assert_eq!(event("full_sync_succeeded")["master"], master.address());
        assert_eq!(event("promoted")["old_master"], master.address());
        assert_eq!(event("promoted")["offset"], replica.info_number("master_repl_offset"));
        assert_eq!(event("save_succeeded")["message"], "DB saved on disk");
        let line = format!(" * Synchronization with replica {} succeeded\n", replica.address());
        wait_until("the master logs the plain text", SOON, || master.log().contains(&line));
    }
}
