//! Published messages reach replicas through the write log, but they are no data: no file has them, and no restart repeats them.

use balas_tests::operate::{fill, wait_for};
use balas_tests::replication::assert_replicates;
use balas_tests::resp::{Client, encode};
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// Returns a master and its replica, both with an AOF.
fn pair(master: Kind, replica: Kind) -> (Server, Server) {
    let master = Server::start_for_replication(master, &["appendonly yes", "repl-backlog-size 1mb"]);
    let line = format!("replicaof 127.0.0.1 {}", master.port);
    let replica = Server::start_for_replication(replica, &["appendonly yes", &line]);
    replica.wait_until_linked();
    wait_for(&replica, "aof_rewrite_scheduled", "0");
    wait_for(&replica, "aof_rewrite_in_progress", "0");
    (master, replica)
}

fn subscribe(server: &Server) -> Client {
    let mut client = server.client();
    client.call_line("SUBSCRIBE news");
    client
}

/// Publishes one more message, and returns those that arrive before it.
fn received(subscriber: &mut Client, master: &Server) -> Vec<String> {
    master.ask_line("PUBLISH news last");
    std::iter::repeat_with(|| subscriber.receive().texts().remove(2))
        .take_while(|text| text != "last")
        .collect()
}

fn aof_text(server: &Server) -> String {
    let files = fs::read_dir(server.dir.join("appendonlydir")).unwrap();
    files
        .map(|file| String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap()).to_uppercase())
        .collect()
}

#[test]
fn no_aof_has_messages_and_waitaof_does_not_wait_for_them() {
    let (mut master, mut replica) = pair(Kind::Balas, Kind::Balas);
    let (mut subscriber, mut client) = (subscribe(&replica), master.client());
    let large = "x".repeat(100_000);
    let lines = format!(
        "MULTI;INCR n;PUBLISH news 1;INCR n;EXEC;SELECT 3;PUBLISH news 2;SPUBLISH other x;MULTI;PUBLISH news 3;\
         PUBLISH news 4;EXEC;EVAL redis.call('publish','news',5) 0;PUBLISH other {large};WAITAOF 1 1 0;PUBLISH news 6"
    );
    lines.split(';').for_each(|line| assert!(!client.call(&line.split(' ').collect::<Vec<_>>()).is_error()));
    assert_eq!(client.call_line("WAITAOF 1 1 0").texts(), ["1", "1"]);
    assert_eq!(received(&mut subscriber, &master), ["1", "2", "3", "4", "5", "6"]);
    for text in [aof_text(&master), aof_text(&replica)] {
        assert_eq!(
            ["PUBLISH", "MULTI", "SELECT"].map(|name| text.matches(name).count()),
            [0, 1, 1],
            "{text}"
        );
    }
    client.ok(&["SET", "k", "1"]);
    for server in [&mut replica, &mut master] {
        server.restart();
    }
    assert_eq!((master.ask_line("GET n"), master.ask_line("DBSIZE")), ("2".into(), "1".into()));
    assert_replicates(&master, &replica);
}

#[test]
fn a_partial_resync_brings_the_messages_that_a_replica_has_missed() {
    for kind in both() {
        let (master, replica) = pair(kind, Kind::Balas);
        let mut subscriber = subscribe(&replica);
        replica.pause();
        master.ask_line("CLIENT KILL TYPE replica");
        wait_for(&master, "connected_slaves", "0");
        master.ask_line("PUBLISH news missed");
        replica.resume();
        assert_eq!(received(&mut subscriber, &master), ["missed"], "{kind:?}");
    }
}

#[test]
fn a_replica_that_has_crashed_continues_without_repeating_messages() {
    for kind in both() {
        let (master, mut replica) = pair(kind, Kind::Balas);
        fill(&master, 3);
        // More than the backlog holds.
        for _ in 0..300 {
            master.call(&["PUBLISH", "news", &"x".repeat(10_000)]);
        }
        replica.wait_until_in_sync(&master);
        replica.kill();
        master.ask_line("PUBLISH news late");
        master.pause();
        replica.restart();
        let mut subscriber = subscribe(&replica);
        master.resume();
        assert_replicates(&master, &replica);
        assert_eq!((received(&mut subscriber, &master).len(), master.syncs()), (0, (1, 1)), "{kind:?}");
    }
}

#[test]
fn a_master_that_crashes_after_many_messages_has_lost_nothing() {
    let (mut master, replica) = pair(Kind::Balas, Kind::Balas);
    fill(&master, 3);
    for _ in 0..300 {
        master.call(&["PUBLISH", "news", &"x".repeat(10_000)]);
    }
    replica.wait_until_in_sync(&master);
    master.kill();
    master.restart();
    wait_until("the replica is back", SOON, || master.syncs() != (0, 0));
    assert_eq!(master.syncs(), (0, 1));
    assert!(master.info_number("aof_current_size") < 2000);
}

#[test]
fn the_messages_in_the_aof_of_an_earlier_release_are_not_sent() {
    let mut server = Server::new(Kind::Balas, &["appendonly yes", "enable-debug-command yes"]);
    let mut aof = Vec::new();
    for line in ["PUBLISH news 1", "MULTI", "SET k 1", "PUBLISH news 2", "EXEC"] {
        encode(&line.split(' ').collect::<Vec<_>>(), &mut aof);
    }
    fs::write(server.dir.join("appendonly.aof"), aof).unwrap();
    server.restart();
    let mut subscriber = subscribe(&server);
    server.ok(&["DEBUG", "LOADAOF"]);
    assert_eq!((received(&mut subscriber, &server).len(), server.ask_line("GET k")), (0, "1".into()));
}
