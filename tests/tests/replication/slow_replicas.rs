//! A slow replica neither delays its master's writers for long, nor loses the writes that it has reported as received.

use super::waiting::{has_output, sending, wait_for};
use balas_tests::cluster::{Cluster, NO_TIMEOUT};
use balas_tests::operate::shut_down;
use balas_tests::proxy::Proxy;
use balas_tests::replication::{EMPTY_DUMP, assert_replicates};
use balas_tests::resp::{Client, encode};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const PAUSE: [&str; 4] = ["CLIENT", "PAUSE", "600000", "WRITE"];
const DROPPED: &str = "Dropping replica";
/// The number of elements that [`push_all`] writes.
const PUSHED: &str = "30";

/// Returns a master and its replica. Their Sentinel is paused, so the master cannot drop the replica, and confirms only
/// the writes that the replica has.
fn inseparable_pair(directives: &[&str]) -> Group {
    let directives = [&["enable-debug-command yes"], directives].concat();
    let group = Group::start_with(
        &[Kind::Balas; 2],
        &directives,
        &[Kind::Balas],
        &["down-after-milliseconds 600000"],
    );
    wait_for(&group.servers[0], "failover_protection", "full");
    group.sentinels[0].pause();
    group
}

/// Returns a master without Sentinels, and its awaited replica.
fn pair(directives: &[&str]) -> [Server; 2] {
    let [master, replica] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, directives));
    replica.replicate(master.port);
    wait_until_awaited(&master);
    [master, replica]
}

fn wait_until_awaited(master: &Server) {
    wait_for(master, "protection_cause", "no-voters");
}

/// Writes more than the IO thread of a paused replica would read by itself.
fn push_all(master: &Server) {
    let (mut client, element) = (master.client(), "x".repeat(100_000));
    while client.ask(&["RPUSH", "{b}list", &element]) != PUSHED {}
}

fn pushed(server: &Server) -> String {
    server.ask_line("LLEN {b}list")
}

#[test]
fn a_slow_read_on_any_thread_of_the_replica_does_not_delay_writes() {
    for (threads, thread) in [("io-threads 1", 0), ("io-threads 2", 0), ("io-threads 2", 1)] {
        let group = inseparable_pair(&[threads, "busy-reply-threshold 100"]);
        let [master, replica] = &group.servers[..] else { unreachable!() };
        let mut readers = [replica.accepted_client(), replica.accepted_client()];
        readers[thread].send(&[
            "EVAL_RO",
            "redis.log(redis.LOG_WARNING, 'reading') while true do end",
            "1",
            "{b}list",
        ]);
        wait_until("the script runs", SOON, || replica.log().contains("# reading"));
        push_all(master);
        wait_until("the script is killed", SOON, || replica.ask_line("SCRIPT KILL") == "OK");
        assert_replicates(master, replica);
    }
}

#[test]
fn only_the_default_mode_is_content_with_received_writes() {
    let group = inseparable_pair(&[]);
    let [master, replica] = &group.servers[..] else { unreachable!() };
    replica.ok(&PAUSE);
    let mut writer = master.client();
    writer.ok(&["SET", "k", "1"]);
    assert_eq!([writer.ask(&["WAIT", "1", "100"]), replica.ask_line("EXISTS k")], ["0", "0"]);

    master.ok(&["CONFIG", "SET", "replication-mode", "sync"]);
    let received = replica.info_number("slave_read_repl_offset");
    let mut writer = sending(master, &["SET k 2"]);
    wait_until("the write has arrived", SOON, || replica.info_number("slave_read_repl_offset") > received);
    wait_for(master, "protection_cause", "unconfirmed");
    assert!(!has_output(&mut writer));
    replica.ok(&["CLIENT", "UNPAUSE"]);
    assert_eq!([writer.receive().to_string(), replica.ask_line("GET k")], ["OK", "2"]);
}

#[test]
fn a_slow_disk_of_the_replica_delays_wait_but_not_writes() {
    let group = inseparable_pair(&["appendonly yes", "appendfsync always"]);
    let [master, replica] = &group.servers[..] else { unreachable!() };
    let mut writer = master.client();
    writer.ok(&["SET", "k", "1"]);
    assert_eq!(writer.call_line("WAITAOF 0 1 0").items()[1].as_i64(), Some(1));
    replica.ok(&["DEBUG", "AOF-FLUSH-SLEEP", "600000000"]);
    push_all(master);
    writer.ok(&["SET", "k", "2"]);
    assert_eq!(writer.ask(&["WAIT", "1", "100"]), "0");
}

#[test]
fn a_paused_replica_applies_the_received_writes_before_it_changes_its_role() {
    let changes: [&[&str]; 4] = [
        &["REPLICAOF NO ONE"],
        &["MULTI", "SLAVEOF NO ONE", "CLIENT KILL TYPE normal", "EXEC"],
        &["FAILOVER RECOVER"],
        &["REPLICAOF 127.0.0.1 0"],
    ];
    for (number, lines) in changes.into_iter().enumerate() {
        let group = inseparable_pair(&["io-threads 2"]);
        let [master, replica] = &group.servers[..] else { unreachable!() };
        replica.ok(&PAUSE);
        push_all(master);
        master.pause();
        assert_eq!(pushed(replica), "0");
        let mut operators = [replica.accepted_client(), replica.accepted_client()];
        let operator = &mut operators[number % 2];
        assert!(lines.iter().all(|line| !operator.call_line(line).is_error()), "{lines:?}");
        assert_eq!(pushed(replica), PUSHED, "{lines:?}");
    }
}

#[test]
fn a_paused_replica_applies_the_received_writes_before_its_link_ends() {
    let endings: [fn(&mut Server, &Server); 3] = [
        |master, _| master.kill(),
        |_, replica| assert_eq!(replica.ask_line("CLIENT KILL TYPE master"), "1"),
        |_, replica| replica.ok(&["CONFIG", "SET", "repl-timeout", "1"]),
    ];
    for end_link in endings {
        let mut group = inseparable_pair(&[]);
        let [master, replica] = &mut group.servers[..] else { unreachable!() };
        replica.ok(&PAUSE);
        push_all(master);
        master.pause();
        end_link(master, replica);
        wait_for(replica, "master_link_status", "down");
        assert_eq!(pushed(replica), PUSHED);
    }
}

#[test]
fn a_paused_replica_applies_the_received_writes_before_it_shuts_down() {
    let mut group = inseparable_pair(&[]);
    let [master, replica] = &mut group.servers[..] else { unreachable!() };
    replica.ok(&PAUSE);
    push_all(master);
    master.pause();
    shut_down(replica, &["SHUTDOWN", "SAVE"]);
    replica.restart();
    assert_eq!(pushed(replica), PUSHED);
}

#[test]
fn sentinels_see_the_received_offset_and_other_clients_the_applied_one() {
    let group = inseparable_pair(&[]);
    let [master, replica] = &group.servers[..] else { unreachable!() };
    replica.ok(&PAUSE);
    master.ok(&["SET", "k", "1"]);
    let written = master.info_number("master_repl_offset") as u64;
    master.ok(&["SET", "k", "2"]);
    let mut sentinel = replica.client();
    assert!(sentinel.info_number("slave_repl_offset") < written);
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-0123abcd-cmd"]);
    assert!(sentinel.info_number("slave_repl_offset") > written);
}

#[test]
fn a_paused_cluster_replica_takes_over_with_the_received_writes() {
    for is_elected in [true, false] {
        let timeout: &[&str] = if is_elected { &["cluster-node-timeout 5000"] } else { &NO_TIMEOUT };
        let cluster = Cluster::start(&[Kind::Balas; 4], timeout);
        cluster.form(3);
        let (master, replica) = (&cluster.nodes[0], &cluster.nodes[3]);
        wait_for(master, "failover_protection", "full");
        replica.ok(&PAUSE);
        push_all(master);
        // A busy host can make the master drop the replica for a moment.
        wait_for(master, "failover_protection", "full");
        master.pause();
        if !is_elected {
            replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        }
        wait_for(replica, "role", "master");
        wait_until("the replica serves", SOON, || !pushed(replica).starts_with('-'));
        assert_eq!(pushed(replica), PUSHED);
    }
}

#[test]
fn a_replica_with_a_full_buffer_is_dropped_and_catches_up() {
    let [master, replica] = pair(&[]);
    replica.ok(&PAUSE);
    let (mut writer, value) = (master.client(), "x".repeat(1 << 20));
    (0..70).for_each(|_| writer.ok(&["SET", "k", &value]));
    assert!(master.log().contains(DROPPED));
    let unapplied = replica.info_number("slave_read_repl_offset") - replica.info_number("slave_repl_offset");
    assert!(unapplied < 67 << 20, "{unapplied}");
    replica.ok(&["CLIENT", "UNPAUSE"]);
    assert_replicates(&master, &replica);
    assert_eq!(master.syncs(), (1, 0));
}

#[test]
fn a_replica_that_applies_nothing_for_the_failover_timeout_is_dropped() {
    let cluster = Cluster::start(&[Kind::Balas; 4], &["cluster-node-timeout 3000"]);
    cluster.form(3);
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[3]);
    wait_for(master, "failover_protection", "full");
    replica.ok(&PAUSE);
    wait_until("the replica is dropped", SOON, || {
        master.ask_line("INCR {b}counter");
        master.info("protection_cause") == "catching-up"
    });
    replica.ok(&["CLIENT", "UNPAUSE"]);
    wait_for(master, "failover_protection", "full");
}

#[test]
fn a_replica_stays_awaited_while_it_runs_a_slow_write() {
    // In this mode, received writes do not count, as if the replica's buffer were full.
    let [master, replica] = pair(&["replication-mode sync", "slowlog-log-slower-than 1500000"]);
    let scores: String = (0..5000).map(|n| format!(" {n} {n}")).collect();
    master.ask_line(&format!("ZADD z{scores}"));
    let mut copies = 100;
    while replica.ask_line("SLOWLOG LEN") == "0" {
        copies *= 2;
        assert_eq!(master.ask_line(&format!("ZUNIONSTORE sum {copies}{}", " z".repeat(copies))), "5000");
    }
    assert!(!master.log().contains("does not acknowledge the writes in time"));
}

#[test]
fn a_replica_that_becomes_distant_is_dropped_until_it_is_nearby_again() {
    let [master, replica] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &[]));
    let proxy = Proxy::to(master.port);
    replica.replicate(proxy.port);
    wait_until_awaited(&master);
    proxy.delay(30);
    let mut writer = master.client();
    let mut write_until = |cause: &str| {
        wait_until(cause, SOON, || {
            (0..10).for_each(|_| writer.ok(&["SET", "k", "1"]));
            master.info("protection_cause") == cause
        })
    };
    write_until("distant");
    assert!(master.log().contains("keeps delaying the writes"));
    proxy.delay(0);
    write_until("no-voters");
}

#[test]
fn a_master_without_the_capability_gets_only_acknowledgments() {
    let replica = Server::start_for_replication(Kind::Balas, &[]);
    let mut link = replica.replicate_test(EMPTY_DUMP, b"");
    replica.wait_until_linked();
    replica.ok(&PAUSE);
    let mut stream = Vec::new();
    encode(&["SET", "k", &"x".repeat(2 << 20)], &mut stream);
    encode(&["SET", "k", "1"], &mut stream);
    link.send_bytes(&stream);
    wait_for(&replica, "slave_read_repl_offset", &stream.len().to_string());
    replica.ok(&["CLIENT", "UNPAUSE"]);
    while acknowledged(&mut link) < stream.len() {}
}

fn acknowledged(link: &mut Client) -> usize {
    let words = link.receive().texts();
    assert_eq!(words[1], "ACK");
    words[2].parse().expect("an offset")
}
