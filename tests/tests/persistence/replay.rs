//! A command of the AOF or of the master either runs, or stops the replay.

use balas_tests::calls::{Stage, sections};
use balas_tests::resp::{encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::PathBuf;

fn increment(server: &Server) -> PathBuf {
    server.dir.join("appendonlydir/appendonly.aof.1.incr.aof")
}

/// Encodes commands that are separated by `; `.
fn encoded(lines: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.split("; ").for_each(|line| encode(&split_line(line), &mut bytes));
    bytes
}

#[test]
fn a_command_that_cannot_run_stops_the_start_with_a_remedy() {
    let mut server = Server::start(Kind::Balas, &["appendonly yes", "databases 2"]);
    server.terminate();
    for (lines, directive, command, remedy) in [
        ("SELECT 5; FLUSHDB", "databases 2", "select", "'databases'"),
        ("SELECT 1; FLUSHDB", "cluster-enabled yes", "select", "'cluster-databases'"),
        ("MULTI; MOVE a 5; EXEC", "databases 2", "move", "'databases'"),
        ("COPY a b DB 5", "databases 2", "copy", "'databases'"),
        ("SWAPDB 0 5", "databases 2", "swapdb", "'databases'"),
        ("EVAL redis.pcall('select',5) 0", "databases 2", "select", "'databases'"),
        ("EVAL redis.call('unknown') 0", "databases 2", "eval", "BGREWRITEAOF"),
        ("MULTI; INCR a b; EXEC", "databases 2", "incr", "BGREWRITEAOF"),
    ] {
        let file = encoded(&format!("SET a 1; {lines}"));
        fs::write(increment(&server), &file).unwrap();
        server.launch_with(&[directive]);
        assert_eq!(server.wait_for_exit(), Some(1), "{lines}");
        let log = server.log();
        let (_, reason) = log.rsplit_once("Nothing was changed").expect("a reason");
        assert!(reason.contains(&format!("'{command}'")) && reason.contains(remedy), "{lines}: {reason}");
        assert_eq!(fs::read(increment(&server)).unwrap(), file);
    }
}

#[test]
fn commands_that_do_not_fit_the_data_are_skipped_as_in_stock() {
    let file = encoded(
        "SET s text; INCR s; LPUSH s 1; RENAME missing other; XADD x 2 a b; XADD x 1 a b; XCLAIM x g c 0 2; \
         FUNCTION DELETE missing; EXEC; INCRBY n 2",
    );
    for kind in balas_tests::server::both() {
        let mut server = Server::start(kind, &["appendonly yes"]);
        server.terminate();
        fs::write(increment(&server), &file).unwrap();
        server.restart();
        assert_eq!(server.ask_line("GET n"), "2");
        assert!(server.log().contains("no such key' after processing the command 'rename'"));
    }
}

/// Redis before 7.0 logs such scripts.
#[test]
fn a_script_may_fail_after_it_has_written() {
    let mut server = Server::start(Kind::Balas, &["appendonly yes"]);
    server.terminate();
    fs::write(
        increment(&server),
        encoded("EVAL redis.call('incr','n');redis.call('incrby','n','x') 0; INCR n"),
    )
    .unwrap();
    server.restart();
    assert_eq!(server.ask_line("GET n"), "2");
}

#[test]
fn each_write_stops_the_replay_with_an_unknown_option_but_not_with_other_data() {
    let mut stage = Stage::standalone(&[]);
    let loader =
        Server::start(Kind::Balas, &["appendonly yes", "appendfsync no", "enable-debug-command yes"]);
    // The deletion of an expired key would be logged into the file that the test is writing.
    loader.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
    let loads = |before: &[u8], commands: &[&[Vec<u8>]]| {
        let mut file = [&encoded("FLUSHALL"), before].concat();
        commands.iter().for_each(|command| encode(command, &mut file));
        fs::write(increment(&loader), file).unwrap();
        !loader.call(&["DEBUG", "LOADAOF"]).is_error()
    };
    let dataset = encoded(&stage.dataset.join("; "));
    let keys = stage.admin.call_line("KEYS *").texts();
    let strings = encoded(&Vec::from_iter(keys.iter().map(|key| format!("SET {key} text"))).join("; "));
    let (writes, mut wrong) = (stage.admin.call_line("ACL CAT write").texts(), Vec::new());
    for call in sections(&["keys"]) {
        // These two are logged as other commands, because they depend on a connection.
        if !writes.iter().any(|name| call.is_of(name)) || call.is_of("migrate") || call.is_of("himport") {
            continue;
        }
        let mut words = stage.arguments(call.line);
        if ![&[][..], &strings, &dataset].iter().all(|data| loads(data, &[&words, &words])) {
            wrong.push(call.line.to_owned());
        }
        words.push(b"NOSUCHOPTION".into());
        // The files of other servers load without the index commands that Balas cannot run. No key depends on them.
        let is_of_index =
            words[0].starts_with(b"FT.DROP") || words[0].ends_with(b"IFX") || words[0].ends_with(b"IFNX");
        if !is_of_index && stage.prepare(&call).call(&words).is_error() && loads(&dataset, &[&words]) {
            wrong.push(format!("{} NOSUCHOPTION", call.line));
        }
        stage.reset_if_changed();
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_replica_without_a_database_neither_confirms_nor_changes_another() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = Server::start_for_replication(
        Kind::Balas,
        &["databases 2", "replica-read-only no", "repl-diskless-load swapdb"],
    );
    replica.replicate(master.port);
    let mut client = master.client();
    client.ok(&["SET", "k", "first"]);
    replica.wait_until_in_sync(&master);
    for line in ["MULTI", "SELECT 5", "SET k fifth", "SET other 1", "EXEC"] {
        client.call_line(line);
    }
    wait_until("the replica gives up", SOON, || replica.log().contains("cannot apply the stream"));
    assert_eq!(client.ask(&["WAIT", "1", "50"]), "0");
    wait_until("the old value", SOON, || replica.ask_line("GET k") == "first");
}

#[test]
fn own_writes_of_a_replica_survive_its_promotion_or_shutdown() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    for is_promoted in [false, true] {
        let mut replica =
            Server::start_for_replication(Kind::Balas, &["appendonly yes", "replica-read-only no"]);
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        wait_until("the first base", SOON, || replica.info_number("aof_rewrites") == 1);
        replica.ok(&["SET", "own", "kept"]);
        if is_promoted {
            replica.ok(&["REPLICAOF", "NO", "ONE"]);
            let mut client = replica.client();
            client.ok(&["SET", "later", "1"]);
            assert_eq!(client.call_line("WAITAOF 1 0 0").texts(), ["1", "0"]);
            replica.kill();
        }
        replica.restart();
        assert_eq!(replica.ask_line("GET own"), "kept");
    }
}

#[test]
fn a_read_only_replica_has_no_writes_of_its_own_to_store() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let mut replica = Server::start_for_replication(Kind::Balas, &["appendonly yes"]);
    replica.replicate(master.port);
    wait_until("the first base", SOON, || replica.info_number("aof_rewrites") == 1);
    master.call(&["PFADD", "visitors", "ada"]);
    replica.wait_until_in_sync(&master);
    assert_eq!(replica.ask_line("PFCOUNT visitors"), "1");
    replica.terminate();
    assert!(!replica.log().contains("Rewriting the AOF before shutting down"));
}
