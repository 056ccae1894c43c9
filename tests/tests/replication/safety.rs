//! A replica drops no write, gives its data only to the right master, and finishes its syncs.

use balas_tests::cluster::Cluster;
use balas_tests::replication::assert_replicates;
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};
use std::io::Read;
use std::net::TcpListener;
use std::path::PathBuf;

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, directives)
}

fn replica_of(master: &Server, directives: &[&str]) -> Server {
    let replica = start(directives);
    replica.replicate(master.port);
    replica.wait_until_in_sync(master);
    replica
}

fn wait_for_log(node: &Server, text: &str) {
    wait_until(text, SOON, || node.log().contains(text));
}

/// Returns a master with the key `old` and its replica. The other masters are paused, so no election can succeed.
fn shard(kind: Kind) -> (Server, Server, Vec<Server>) {
    shard_with(kind, "appendonly no")
}

fn shard_with(kind: Kind, directive: &str) -> (Server, Server, Vec<Server>) {
    form_shard(start_nodes(kind, directive))
}

fn start_nodes(kind: Kind, directive: &str) -> Cluster {
    let directives = ["cluster-node-timeout 60000", "enable-debug-command yes", directive];
    Cluster::start(&[kind, Kind::Balas, Kind::Balas, Kind::Balas], &directives)
}

fn form_shard(mut cluster: Cluster) -> (Server, Server, Vec<Server>) {
    cluster.form(3);
    let (replica, master) = (cluster.nodes.remove(3), cluster.nodes.remove(0));
    master.ok(&["SET", "{b}old", "1"]);
    replica.wait_until_in_sync(&master);
    let source = format!("source {}", master.id());
    wait_until("both have saved their roles", SOON, || {
        (master.kind == Kind::Stock || record_file(&master).exists())
            && std::fs::read_to_string(record_file(&replica)).is_ok_and(|record| record.contains(&source))
    });
    cluster.nodes.iter().for_each(Server::pause);
    (master, replica, cluster.nodes)
}

fn record_file(node: &Server) -> PathBuf {
    node.dir.join(format!("replication-{}.state", node.port))
}

fn wait_until_refused(replica: &Server) {
    wait_until("the replica refuses its master", SOON, || replica.info("master_lost_data") == "1");
}

#[test]
fn a_replica_keeps_its_keys_if_its_master_restarts_empty_until_an_operator_accepts_it() {
    for kind in both() {
        let (mut master, mut replica, _paused) = shard(kind);
        master.kill();
        master.restart();
        wait_until_refused(&replica);
        assert_eq!(replica.log().matches("has restarted without its data").count(), 1);
        replica.ok(&["SAVE"]);
        replica.kill();
        replica.restart();
        wait_until_refused(&replica);
        assert_eq!((replica.ask(&["DBSIZE"]), master.syncs()), ("1".into(), (0, 0)));
        replica.ok(&["CLUSTER", "REPLICATE", &master.id()]);
        replica.wait_until_linked();
        assert_eq!((replica.ask(&["DBSIZE"]), replica.info("master_lost_data")), ("0".into(), "".into()));
    }
}

#[test]
fn a_replica_keeps_writes_that_a_crash_has_lost_but_follows_a_restored_backup() {
    for (is_crash, is_restored) in [(true, false), (false, false), (false, true)] {
        let (mut master, replica, _paused) = shard(Kind::Balas);
        let (backup, dump) = (master.dir.join("backup"), master.dir.join("dump.rdb"));
        master.ok(&["SAVE"]);
        std::fs::copy(&dump, &backup).unwrap();
        master.ok(&["SET", "{b}old", "2"]);
        master.ok(&["SAVE"]);
        master.ok(&["SET", "{b}new", "1"]);
        replica.wait_until_in_sync(&master);
        if is_crash {
            master.kill();
        }
        if is_restored {
            std::fs::rename(&backup, &dump).unwrap();
        }
        master.restart();
        if is_restored {
            wait_until("the replica has the backup", SOON, || replica.ask(&["DBSIZE"]) == "1");
        } else {
            wait_until_refused(&replica);
            assert_eq!(replica.ask(&["DBSIZE"]), "2");
        }
    }
}

#[test]
fn a_replica_keeps_writes_if_its_master_crashes_before_it_has_recorded_the_first_sync() {
    let cluster = start_nodes(Kind::Balas, "appendonly no");
    let path = record_file(&cluster.nodes[0]);
    wait_until("the master has a record", SOON, || path.exists());
    let first_record = std::fs::read(&path).expect("the record");
    let (mut master, replica, _paused) = form_shard(cluster);
    master.ok(&["SAVE"]);
    master.ok(&["SET", "{b}new", "1"]);
    replica.wait_until_in_sync(&master);
    master.kill();
    std::fs::write(&path, first_record).expect("the record");
    master.restart();
    wait_until_refused(&replica);
    assert_eq!(replica.ask(&["DBSIZE"]), "2");
}

#[test]
fn a_replica_keeps_a_write_that_a_power_failure_has_cut_from_the_aof_of_its_master() {
    let (mut master, replica, _paused) = shard_with(Kind::Balas, "appendonly yes");
    master.ok(&["SET", "{b}new", "value"]);
    replica.wait_until_in_sync(&master);
    master.kill();
    let path = increment(&master);
    let text = std::fs::read_to_string(&path).expect("the file");
    std::fs::write(&path, &text[..text.find("value").expect("the last write")]).expect("the file");
    master.restart();
    wait_until_refused(&replica);
    assert_eq!(replica.ask(&["DBSIZE"]), "2");
}

#[test]
fn a_replica_that_is_ahead_by_messages_only_continues_after_its_master_has_crashed() {
    let (mut master, replica, _paused) = shard(Kind::Balas);
    master.ok(&["SAVE"]);
    master.ok(&["CONFIG", "SET", "repl-ping-replica-period", "1"]);
    let saved = master.info_number("master_repl_offset");
    wait_until("a ping has arrived", SOON, || replica.info_number("slave_repl_offset") > saved);
    master.kill();
    master.restart();
    replica.wait_until_in_sync(&master);
    assert_eq!(master.syncs(), (0, 1));
}

#[test]
fn a_new_replication_id_or_flushall_is_no_loss_of_data() {
    for kind in both() {
        let (master, replica, _paused) = shard(kind);
        for (syncs, node) in [(2, &replica), (3, &master)] {
            node.ok(&["DEBUG", "CHANGE-REPL-ID"]);
            master.call(&["CLIENT", "KILL", "TYPE", "replica"]);
            wait_until("there is another full sync", SOON, || master.syncs().0 == syncs);
            replica.wait_until_in_sync(&master);
        }
        let mut client = master.client();
        for line in ["MULTI", "CLIENT KILL TYPE replica", "FLUSHALL", "DEBUG CHANGE-REPL-ID", "EXEC"] {
            client.call_line(line);
        }
        wait_until("the replica is empty", SOON, || replica.ask(&["DBSIZE"]) == "0");
    }
}

#[test]
fn a_replica_does_not_copy_a_stranger_at_the_address_of_its_master() {
    for kind in both() {
        let (mut master, replica, _paused) = shard(Kind::Balas);
        master.kill();
        master.kind = kind;
        master.restart_with(&["cluster-config-file other.conf"]);
        wait_for_log(&replica, &format!("is node {}, but the master of this replica is", master.id()));
        master.restart_with(&["cluster-enabled no"]);
        wait_for_log(&replica, "is not a cluster node");
        assert_eq!((replica.ask(&["DBSIZE"]), master.syncs()), ("1".into(), (0, 0)));
    }
}

#[test]
fn a_replica_that_cannot_apply_a_write_confirms_nothing_until_a_full_sync() {
    let master = start(&["rename-command APPEND NEWER"]);
    let mut replica = replica_of(&master, &["appendonly yes"]);
    wait_until("the AOF has its base", SOON, || replica.info("aof_rewrites") == "1");
    master.ok(&["SET", "before", "1"]);
    master.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "1000"]);
    let mut client = master.client();
    client.call_line("NEWER key value");
    client.call_line("SET after 1");
    wait_until("the replica reports it", SOON, || replica.info("slave_priority") == "0");
    assert_eq!(client.ask(&["WAIT", "1", "50"]), "0");
    assert!(replica.info("master_link_down_reason").contains("unknown command 'NEWER'"));
    assert_eq!((replica.is_linked(), replica.ask(&["DBSIZE"])), (false, "1".into()));
    master.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    assert_replicates(&master, &replica);
    assert_eq!(replica.info("slave_priority"), "100");
    replica.restart();
}

#[test]
fn an_error_inside_a_transaction_causes_a_full_sync_unless_the_replica_is_writable() {
    let master = start(&[]);
    let replica = replica_of(&master, &["replica-read-only no"]);
    replica.ok(&["SET", "count", "text"]);
    let transaction = || {
        let mut client = master.client();
        ["MULTI", "INCR other", "INCR count", "EXEC"].iter().for_each(|line| drop(client.call_line(line)));
        replica.wait_until_in_sync(&master);
        (replica.ask(&["GET", "count"]), master.syncs().0)
    };
    assert_eq!(transaction(), ("text".into(), 1));
    replica.ok(&["CONFIG", "SET", "replica-read-only", "yes"]);
    assert_eq!(transaction(), ("2".into(), 2));
}

#[test]
fn a_replica_keeps_its_data_if_it_cannot_load_the_snapshot() {
    let master = Server::start_for_replication(Kind::Stock, &[]);
    write_to_db_3(&master, "value");
    for load in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let replica = start(&["databases 2", load]);
        replica.ok(&["SET", "own", "1"]);
        replica.replicate(master.port);
        wait_until("the replica reports it", SOON, || replica.info("slave_priority") == "0");
        assert_eq!(replica.ask(&["GET", "own"]), "1");
    }
}

#[test]
fn a_replica_that_loads_for_longer_than_the_timeout_needs_one_full_sync() {
    let master = start(&["repl-timeout 2", "repl-ping-replica-period 1", "repl-diskless-sync no"]);
    master.ok(&["DEBUG", "POPULATE", "40"]);
    let replicas = ["disabled", "swapdb"].map(|load| {
        let replica = start(&["key-load-delay 100000", &format!("repl-diskless-load {load}")]);
        replica.replicate(master.port);
        replica
    });
    replicas.iter().for_each(|replica| assert_replicates(&master, replica));
    assert_eq!(master.syncs(), (2, 0));
}

#[test]
fn a_killed_replica_starts_with_the_snapshot_that_it_has_received() {
    let master = start(&["rdbcompression no"]);
    master.ok(&["SET", "in-snapshot", &"x".repeat(100_000)]);
    let mut replica = replica_of(&master, &[]);
    master.ok(&["SET", "in-stream", &"x".repeat(100_000)]);
    replica.wait_until_in_sync(&master);
    for (node, field) in [(&replica, "total_net_repl_input_bytes"), (&master, "total_net_repl_output_bytes")]
    {
        assert!((200_000..201_000).contains(&node.info_number(field)), "{field}: {}", node.info(field));
    }
    replica.kill();
    replica.restart();
    assert_eq!(replica.call(&["KEYS", "*"]).texts(), ["in-snapshot"]);
    assert!(!replica_of(&master, &["rdb-del-sync-files yes"]).dir.join("dump.rdb").exists());
}

#[test]
fn a_replica_uses_sync_if_its_master_has_no_psync() {
    for kind in both() {
        let master = Server::start_for_replication(kind, &["rename-command PSYNC hidden"]);
        master.ok(&["SET", "before", "1"]);
        let replica = start(&[]);
        replica.replicate(master.port);
        replica.wait_until_linked();
        master.ok(&["SET", "after", "1"]);
        wait_until("the replica has both keys", SOON, || replica.ask(&["DBSIZE"]) == "2");
    }
}

#[test]
fn replicas_get_the_writes_of_a_transaction_that_changes_the_role() {
    let (master, other) = (start(&[]), start(&[]));
    let replica = replica_of(&master, &[]);
    let (mut client, follow) = (master.client(), format!("REPLICAOF 127.0.0.1 {}", other.port));
    for line in ["MULTI", "INCR n", &follow, "INCR n", "REPLICAOF NO ONE", "INCR n", "EXEC"] {
        client.call_line(line);
    }
    assert_replicates(&master, &replica);
    assert_eq!(replica.ask(&["GET", "n"]), "3");
}

#[test]
fn replicaof_ends_an_attempt_that_waits_for_a_silent_server() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (master, replica) = (start(&[]), start(&["repl-timeout 600"]));
    replica.replicate(silent.local_addr().expect("its address").port());
    let (mut accepted, _) = silent.accept().expect("the replica connects");
    replica.ok(&["REPLICAOF", "localhost", &master.port.to_string()]);
    replica.wait_until_linked();
    accepted.read_to_end(&mut Vec::new()).expect("the replica closes the connection");
}

#[test]
fn a_link_that_a_transaction_kills_is_down_for_its_next_command() {
    let master = start(&[]);
    let replica = replica_of(&master, &[]);
    for (node, kind, expected) in
        [(&replica, "master", "master_link_status:down"), (&master, "replica", "connected_slaves:0")]
    {
        replica.wait_until_in_sync(&master);
        let mut client = node.client();
        for line in ["MULTI", &format!("CLIENT KILL TYPE {kind}"), "INFO replication"] {
            client.call_line(line);
        }
        assert!(client.ask(&["EXEC"]).contains(expected), "{expected}");
    }
}

#[test]
fn commands_that_the_server_logs_are_understood_after_rename_command() {
    let renames = ["DEL", "SELECT", "MULTI", "PEXPIREAT"].map(|name| format!("rename-command {name} \"\""));
    let mut directives: Vec<&str> = renames.iter().map(String::as_str).collect();
    directives.push("appendonly yes");
    let mut master = start(&directives);
    let replica = replica_of(&master, &directives);
    master.ok(&["EVAL", "redis.call('SET', 'kept', 1) return redis.call('SET', 'short', 1)", "0"]);
    master.call(&["PEXPIRE", "short", "1"]);
    wait_until("the key expires", SOON, || master.ask(&["DBSIZE"]) == "1");
    replica.wait_until_in_sync(&master);
    assert_eq!((replica.ask(&["DBSIZE"]), master.syncs()), ("1".into(), (1, 0)));
    master.restart();
    assert_eq!(master.call(&["KEYS", "*"]).texts(), ["kept"]);
    assert!(master.call(&["DEL", "kept"]).is_error());
}

/// Returns a master and its replica, both with an AOF that has been rewritten, and with writes to database 3.
fn pair_with_aof() -> (Server, Server) {
    let master = start(&["appendonly yes", "aof-use-rdb-preamble no", "repl-ping-replica-period 1"]);
    let replica = start(&["appendonly yes", &format!("replicaof 127.0.0.1 {}", master.port)]);
    replica.wait_until_linked();
    master.call(&["BGREWRITEAOF"]);
    wait_until("both have a new base", SOON, || {
        [&master, &replica].map(|node| node.info("aof_rewrites")) == ["1"; 2]
    });
    write_to_db_3(&master, "first");
    wait_until("the first write has a seal of its own", SOON, || {
        std::fs::read_to_string(increment(&replica)).is_ok_and(|text| text.contains("first"))
    });
    write_to_db_3(&master, "value");
    wait_until("the replica has written everything", SOON, || {
        std::fs::read_to_string(increment(&replica)).is_ok_and(|text| text.contains("value"))
    });
    assert_eq!(master.ask(&["PUBLISH", "channel", "not in the AOF"]), "0");
    replica.wait_until_in_sync(&master);
    (master, replica)
}

fn write_to_db_3(master: &Server, text: &str) {
    let mut client = master.client();
    client.ok(&["SELECT", "3"]);
    client.call(&["APPEND", "key", text]);
    client.call(&["WAIT", "1", "1"]);
}

fn increment(node: &Server) -> PathBuf {
    let files = std::fs::read_dir(node.dir.join("appendonlydir")).expect("the AOF").flatten();
    files
        .map(|file| file.path())
        .filter(|path| path.to_string_lossy().ends_with("incr.aof"))
        .max()
        .expect("a file")
}

#[test]
fn a_killed_node_with_an_aof_continues_with_a_partial_resync() {
    let (mut master, mut replica) = pair_with_aof();
    replica.kill();
    write_to_db_3(&master, "more");
    replica.restart();
    assert_replicates(&master, &replica);
    assert_eq!(master.syncs(), (1, 1));

    master.kill();
    master.restart();
    write_to_db_3(&master, "more");
    assert_replicates(&master, &replica);
    assert_eq!(master.syncs(), (0, 1));

    // Writes before the replica's return get their seal later. This one has it before its reply.
    write_to_db_3(&master, "more");
    assert_replicates(&master, &replica);

    // The old master starts as a master, and then follows its successor.
    master.kill();
    replica.ok(&["REPLICAOF", "NO", "ONE"]);
    write_to_db_3(&replica, "more");
    master.restart();
    master.replicate(replica.port);
    assert_replicates(&replica, &master);
    assert_eq!(replica.syncs(), (0, 1));

    if Kind::Stock.is_installed() {
        master.kill();
        master.restart_as(Kind::Stock);
        assert_eq!(master.ask(&["DEBUG", "DIGEST"]), replica.ask(&["DEBUG", "DIGEST"]));
    }
}

#[test]
fn an_aof_that_was_changed_causes_no_wrong_partial_resync() {
    type Change = fn(String) -> String;
    let changes: [(Change, i64); 4] = [
        (|text| text.replace("value", "other"), 2),
        (|text| text + "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n", 2),
        (|text| text[..text.find("value").expect("the last write") + 7].to_owned(), 2),
        (|text| text[..text.find("value").expect("the last write")].to_owned() + &"\0".repeat(4096), 1),
    ];
    for (index, (change, full_syncs)) in changes.into_iter().enumerate() {
        let (master, mut replica) = pair_with_aof();
        if index == 0 {
            replica.terminate();
        }
        replica.kill();
        let path = increment(&replica);
        std::fs::write(&path, change(std::fs::read_to_string(&path).expect("the file"))).expect("the file");
        replica.restart();
        assert_replicates(&master, &replica);
        assert_eq!(master.syncs().0, full_syncs, "change {index}");
    }
}

#[test]
fn an_old_master_continues_if_it_has_only_sent_messages_since_the_failover() {
    let master = start(&[]);
    let (successor, other) = (replica_of(&master, &[]), replica_of(&master, &[]));
    write_to_db_3(&master, "value");
    successor.wait_until_in_sync(&master);
    successor.ok(&["REPLICAOF", "NO", "ONE"]);
    master.call(&["PUBLISH", "channel", "message"]);
    other.wait_until_in_sync(&master);
    write_to_db_3(&successor, "more");
    master.replicate(successor.port);
    assert_replicates(&successor, &master);
    assert_replicates(&successor, &other);
    assert_eq!((successor.syncs(), master.syncs().0), ((0, 1), 2));
}

#[test]
fn a_master_that_restarts_from_an_rdb_file_follows_its_successor_in_the_selected_database() {
    let mut master = start(&[]);
    let successor = replica_of(&master, &[]);
    write_to_db_3(&master, "saved");
    master.ok(&["SAVE"]);
    write_to_db_3(&master, "lost");
    successor.wait_until_in_sync(&master);
    master.kill();
    successor.ok(&["REPLICAOF", "NO", "ONE"]);
    master.restart();
    master.replicate(successor.port);
    assert_replicates(&successor, &master);
    assert_eq!(successor.syncs(), (0, 1));
}

#[test]
fn a_save_beyond_the_limit_of_the_file_size_fails_without_ending_the_server() {
    let server = Server::start_after("ulimit -f 200", Kind::Balas, &["enable-debug-command yes"]);
    server.ok(&["DEBUG", "POPULATE", "50000"]);
    server.call(&["BGSAVE"]);
    wait_until("the save fails", SOON, || server.info("rdb_last_bgsave_status") == "err");
}

#[test]
fn clients_wait_for_a_small_dataset_that_loads_slowly() {
    let mut server = start(&["key-load-delay 50000"]);
    server.ok(&["DEBUG", "POPULATE", "10"]);
    server.ok(&["SAVE"]);
    server.kill();
    server.launch();
    let mut reply = None;
    wait_until("the port is open", SOON, || {
        reply = server.try_call(&["DBSIZE"]).ok();
        reply.is_some()
    });
    assert_eq!(reply.and_then(|reply| reply.as_i64()), Some(10));
}
