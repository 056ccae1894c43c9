//! A TEMPORARY index keeps the keys that it has skipped, however they get into it later.

use super::{found, run};
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Its key is in slot 0.
const SKIP: &str = "HSET {06S}old n 1\n FT.CREATE brief TEMPORARY 9999 SKIPINITIALSCAN SCHEMA n NUMERIC";

#[track_caller]
fn assert_keeps_old_key(server: &Server) {
    let client = &mut server.client();
    run(client, "HSET {06S}new n 1");
    wait_until("the index has both keys", SOON, || found(client, "brief", "*") == "2 {06S}new {06S}old");
    run(client, "FT.DROPINDEX brief");
    assert_eq!(server.ask_line("KEYS *"), "{06S}old");
    wait_until("it is logged", SOON, || {
        server.log().contains("index 'brief' has deleted 1 of this node's keys")
    });
}

#[test]
fn after_a_restart_or_a_change_of_the_schema() {
    let mut server = Server::start(Kind::Balas, &["appendonly yes", "appendfsync always"]);
    run(&mut server.client(), SKIP);
    server.restart();
    assert_keeps_old_key(&server);
    for create in [SKIP, "FT.CREATE brief TEMPORARY 9999 FILTER @m==1 SCHEMA t TAG"] {
        run(&mut server.client(), &format!("{create}\n FT.ALTER brief SCHEMA ADD n AS m NUMERIC"));
        assert_keeps_old_key(&server);
    }
}

#[test]
fn after_the_restore_of_a_value_in_pieces() {
    let server = Server::start(Kind::Balas, &[]);
    run(&mut server.client(), &format!("{SKIP}\n RESTORE-STATE CLAIM run 0\n HSET {{06S}}old n 2"));
    assert_keeps_old_key(&server);
}

#[test]
fn after_a_full_sync() {
    let (master, replica) =
        (Server::start_for_replication(Kind::Balas, &[]), Server::start(Kind::Balas, &[]));
    run(&mut master.client(), SKIP);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    replica.ok(&["REPLICAOF", "NO", "ONE"]);
    assert_keeps_old_key(&replica);
}

#[test]
fn after_each_kind_of_migration() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &["cluster-node-timeout 60000"]);
    cluster.form(2);
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut first.client(), SKIP);
    first.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &second.id()]);
    wait_until("the slot has moved", SOON, || {
        cluster.nodes.iter().all(|node| node.ask_line("CLUSTER GETSLOTMIGRATIONS").contains("success"))
    });
    assert_keeps_old_key(second);

    // MIGRATE sends RESTORE, as the restore of a backup does.
    run(&mut second.client(), SKIP);
    start_migration(0, second, first);
    second.ok(&["MIGRATE", "127.0.0.1", &first.port.to_string(), "{06S}old", "0", "60000"]);
    cluster.nodes.iter().for_each(|node| node.ok(&["CLUSTER", "SETSLOT", "0", "NODE", &first.id()]));
    assert_keeps_old_key(first);
}

#[test]
fn when_it_expires() {
    let server = Server::start(Kind::Balas, &[]);
    let create = SKIP.replace("9999", "1");
    run(
        &mut server.client(),
        &format!("MULTI\n {create}\n HSET new n 1\n FT.ALTER brief SCHEMA ADD t TAG\n EXEC"),
    );
    wait_until("the index is gone", SOON, || {
        server.ask_line("FT._LIST").is_empty() && server.log().contains("'brief' is TEMPORARY, and expires")
    });
    assert_eq!(server.ask_line("KEYS *"), "{06S}old");
}
