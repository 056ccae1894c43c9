//! Migrations and replicas never wait for an index, and searches still find all keys.

use super::{CREATE, found, run};
use balas_tests::cluster::Cluster;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const KEYS: i64 = 300;
/// A queue is full with about 24 changes of [`fill`].
const PENDING_MAX: i64 = 50;

/// Writes keys of slot 0, which take far longer to index than to send.
fn fill(server: &Server) {
    fill_some(server, KEYS);
}

fn fill_some(server: &Server, keys: i64) {
    let tags = |n| Vec::from_iter((0..200).map(|tag| format!("{n:03}{tag:03}"))).join(",");
    let command = |n| ["HSET".to_owned(), format!("doc:{{06S}}{n}"), "tag".to_owned(), tags(n)];
    let mut client = server.client();
    client.send_all(&Vec::from_iter((0..keys).map(command)));
    assert!((0..keys).all(|_| !client.receive().is_error()));
}

fn two_masters(directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[&["cluster-node-timeout 60000"], directives].concat());
    cluster.form(2);
    cluster
}

#[test]
fn a_target_takes_the_slots_when_it_has_indexed_their_keys() {
    let cluster = two_masters(&[]);
    let [source, target] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut source.client(), CREATE);
    fill(source);
    source.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &target.id()]);
    wait_until("the slot has moved", SOON, || target.ask_line("EXISTS doc:{06S}0") == "1");
    assert!(target.info_number("search_pending_changes") < PENDING_MAX);
    assert_eq!(source.ask_line("FT.SEARCH idx * LIMIT 0 0 TIMEOUT 0"), KEYS.to_string());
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
fn a_replica_applies_its_stream_ahead_of_the_index_and_searches_the_latest_values() {
    let (master, replica) =
        (Server::start_for_replication(Kind::Balas, &[]), Server::start(Kind::Balas, &[]));
    run(&mut master.client(), CREATE);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    replica.pause();
    fill(&master);
    run(&mut master.client(), "DEL doc:{06S}0 doc:{06S}298\n HSET doc:{06S}1 tag new\n SET last 1");
    replica.resume();
    let client = &mut replica.client();
    let mut info = String::new();
    wait_until("the stream is applied", SOON, || {
        run(client, "MULTI\n EXISTS last\n INFO search");
        info = client.ask(&["EXEC"]);
        info.starts_with('1')
    });
    let pending = info.split_once("search_pending_changes:").and_then(|(_, rest)| rest.lines().next());
    assert!(pending.unwrap().trim().parse::<i64>().unwrap() > 2 * PENDING_MAX, "{info}");
    assert_eq!(
        client.ask(&["FT.SEARCH", "idx", "*", "LIMIT", "0", "0", "TIMEOUT", "0"]),
        (KEYS - 2).to_string()
    );
    assert_eq!(found(client, "idx", "@tag:{000000|001000|298000|299000|new}"), "2 doc:{06S}1 doc:{06S}299");
    assert_eq!(found(client, "idx", "@tag:{001000}"), "0");
    assert_eq!(["sync_full", "total_error_replies"].map(|name| master.info_number(name)), [1, 0]);
}

/// Returns a master with an index, and a replica whose backlog stays until a search needs it.
fn master_and_replica_without_indexer() -> (Server, Server) {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    // The cron starts the indexer when it sees the first index.
    replica.ok(&["DEBUG", "PAUSE-CRON", "1"]);
    run(&mut master.client(), CREATE);
    (master, replica)
}

fn await_replica(master: &Server) {
    run(&mut master.client(), "SET last 1\n WAIT 1 0");
}

#[test]
fn transactions_and_scripts_wait_for_a_backlog_before_they_stop_replication() {
    const SEARCH: &str = "return(redis.call('FT.SEARCH','idx','*','LIMIT',0,0))";
    const STALE: i64 = 80;
    let (master, replica) = master_and_replica_without_indexer();
    let spec = format!("{{function_name='f', flags={{'no-writes'}}, callback=function() {SEARCH} end}}");
    master.call(&["FUNCTION", "LOAD", &format!("#!lua name=l\nredis.register_function{spec}")]);
    run(&mut master.client(), "FT.CREATE other PREFIX 1 other: SCHEMA n NUMERIC");
    let client = &mut replica.client();
    let calls = [
        "MULTI\nFT.SEARCH idx * LIMIT 0 0\nEXEC".to_owned(),
        format!("MULTI\nEVAL {SEARCH} 0\nEXEC"),
        format!("EVAL {SEARCH} 0"),
        format!("EVALSHA_RO {} 0", client.ask(&["SCRIPT", "LOAD", SEARCH])),
        "FCALL f 0".to_owned(),
        "EVAL return(redis.call(unpack(ARGV))) 0 ft.aggregate idx * LIMIT 0 0".to_owned(),
    ];
    for (call, keys) in calls.iter().zip(STALE..) {
        fill_some(&master, keys);
        await_replica(&master);
        // These neither wait, nor index the backlog with exclusive access.
        let hidden = client.ask(&["EVAL", "return redis.call('F'..'T.SEARCH','idx','*') -- left.", "0"]);
        assert!(hidden.starts_with("-TRYAGAIN"), "{hidden}");
        run(client, "MULTI\n FT.SEARCH other *\n FT.INFO idx\n EXEC");
        assert_eq!(replica.info_number("search_pending_changes"), keys);

        let lines = Vec::from_iter(call.lines().chain(["PING"]).map(|line| Vec::from_iter(line.split(' '))));
        client.send_all(&lines);
        let replies = Vec::from_iter(lines.iter().map(|_| client.receive().to_string()));
        assert_eq!(replies[lines.len() - 2..], [&keys.to_string(), "PONG"], "{call}");
    }
}

#[test]
fn a_transaction_returns_no_key_that_has_stopped_matching_while_it_waited() {
    let (master, replica) = master_and_replica_without_indexer();
    let (writer, client) = (&mut master.client(), &mut replica.client());
    run(writer, "HSET doc:a tag old\n HSET doc:b tag old");
    fill(&master);
    await_replica(&master);
    run(client, "MULTI\n HGET doc:a tag\n FT.SEARCH idx @tag:{old}\n FT.AGGREGATE idx @tag:{old} LOAD *");
    client.send(&["EXEC"]);
    wait_until("the indexing has begun", SOON, || replica.info_number("search_pending_changes") < KEYS);
    run(writer, "HSET doc:a tag new");
    let reply = client.receive().to_string().replace('\n', " ");
    let if_write_is_late = "old 2 doc:a tag old doc:b tag old 2 tag old tag old";
    assert!(reply == "new 1 doc:b tag old 1 tag old" || reply == if_write_is_late, "{reply}");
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
