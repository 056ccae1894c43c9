//! Migrations and replicas leave no backlog for searches.

use super::{CREATE, found, run};
use balas_tests::cluster::Cluster;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const KEYS: i64 = 300;
/// An index is behind with about 24 changes of [`fill`], and a replica takes in 64 more.
const PENDING_MAX: i64 = 100;

/// Writes keys of slot 0, which take far longer to index than to send.
fn fill(server: &Server) {
    let tags = |n| Vec::from_iter((0..200).map(|tag| format!("{n:03}{tag:03}"))).join(",");
    let command = |n| ["HSET".to_owned(), format!("doc:{{06S}}{n}"), "tag".to_owned(), tags(n)];
    let mut client = server.client();
    client.send_all(&Vec::from_iter((0..KEYS).map(command)));
    assert!((0..KEYS).all(|_| !client.receive().is_error()));
}

fn assert_short_queue(server: &Server) {
    wait_until("the keys are indexed", SOON, || {
        let pending = server.info_number("search_pending_changes");
        assert!(pending < PENDING_MAX, "{pending}");
        server.info_number("search_documents") == KEYS
    });
}

fn two_masters(directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[&["cluster-node-timeout 60000"], directives].concat());
    cluster.form(2);
    cluster
}

#[test]
fn an_import_is_as_fast_as_the_index() {
    let cluster = two_masters(&[]);
    let [source, target] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut source.client(), CREATE);
    fill(source);
    source.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &target.id()]);
    assert_short_queue(target);
}

#[test]
fn a_target_that_gets_the_definition_late_takes_the_slots_after_its_scan() {
    let cluster = two_masters(&["user default on nopass ~* &* +@all -ft._merge"]);
    let [source, target] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut source.client(), &format!("MULTI\n {CREATE}\n EXEC"));
    fill(source);
    source.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &target.id()]);
    wait_until("the keys are sent", SOON, || {
        source.ask_line("CLUSTER GETSLOTMIGRATIONS").contains("replicating")
    });
    target.ok(&["ACL", "SETUSER", "default", "+@all"]);
    wait_until("the slot has moved", SOON, || target.ask_line("EXISTS doc:{06S}0") == "1");
    assert!(target.info_number("search_documents") > KEYS - PENDING_MAX);
}

#[test]
fn a_replica_catches_up_as_fast_as_the_index() {
    let (master, replica) =
        (Server::start_for_replication(Kind::Balas, &[]), Server::start(Kind::Balas, &[]));
    run(&mut master.client(), CREATE);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    replica.pause();
    fill(&master);
    replica.resume();
    assert_short_queue(&replica);
    replica.wait_until_in_sync(&master);
    assert_eq!(found(&mut replica.client(), "idx", "@tag:{299000}"), "1 doc:{06S}299");
    assert_eq!(["sync_full", "total_error_replies"].map(|name| master.info_number(name)), [1, 0]);
}

#[test]
fn a_replica_with_a_backlog_answers_if_its_master_does_not() {
    let cluster = Cluster::start(
        &[Kind::Balas; 2],
        &["cluster-node-timeout 60000", "user default on nopass ~* &* +@all -ft._shard"],
    );
    cluster.form(1);
    let [master, replica] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut master.client(), CREATE);
    replica.wait_until_in_sync(master);
    replica.pause();
    fill(master);
    replica.resume();
    replica.wait_until_in_sync(master);
    let mut client = replica.client();
    client.ok(&["READONLY"]);
    assert_eq!(client.call_line("FT.SEARCH idx * LIMIT 0 0 TIMEOUT 0").to_string(), KEYS.to_string());
}
