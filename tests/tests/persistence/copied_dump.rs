//! An RDB file that is copied beside an AOF is reported and preserved under `appendonly yes`. The server's own RDB file is
//! not.

use balas_tests::operate::{fill, shut_down, wait_for};
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use std::fs::{self, File};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

const DIRECTIVES: [&str; 2] = ["appendonly yes", "save 900 1"];
const REPORT: &str = "dump.rdb was not saved together with the AOF";
const MARKER: &str = "this-backup-is-right";

/// Returns a running server with one key, and a backup with ten keys that it has saved earlier.
fn after_accident(kind: Kind, directives: &[&str]) -> (Server, Vec<u8>) {
    let server = Server::start(kind, directives);
    fill(&server, 10);
    server.ok(&["SAVE"]);
    let backup = fs::read(server.dir.join("dump.rdb")).expect("a dump");
    server.ok(&["FLUSHALL"]);
    server.ok(&["SET", "after", "the accident"]);
    server.ok(&["SAVE"]);
    (server, backup)
}

/// Copies the backup as `cp -p` does.
fn put_dump(server: &Server, backup: &[u8]) {
    let path = server.dir.join("dump.rdb");
    fs::write(&path, backup).expect("a dump");
    File::open(path).and_then(|file| file.set_modified(UNIX_EPOCH + Duration::from_secs(1))).expect("a time");
}

fn check_config(server: &Server) -> (Option<i32>, String) {
    let mut command = Command::new(Kind::Balas.program());
    text(command.arg("check-config").arg(server.dir.join("redis.conf")).output().expect("balas runs"))
}

/// Starts a stopped server as Balas with the marker, which makes any report a refusal.
#[track_caller]
fn assert_no_report(server: &mut Server, keys: &str) {
    let (code, output) = check_config(server);
    assert!(code == Some(0) && !output.contains(REPORT), "{output}");
    fs::write(server.dir.join(MARKER), "").expect("the marker");
    server.restart_as(Kind::Balas);
    assert_eq!(server.ask_line("DBSIZE"), keys);
}

#[test]
fn a_copied_dump_is_reported_and_preserved_once() {
    for is_killed in [false, true] {
        let (mut server, backup) = after_accident(Kind::Balas, &DIRECTIVES);
        for _ in 0..2 {
            if is_killed {
                server.kill();
            } else {
                server.terminate();
            }
            put_dump(&server, &backup);
            assert_output(check_config(&server), 0, REPORT);
            server.restart();
            server.ok(&["SAVE"]);
            assert_eq!([server.ask_line("DBSIZE"), server.info("preserved_unique_sets")], ["1", "1"]);
        }
        assert!(
            server.log().contains("To restore dump.rdb, move appendonlydir elsewhere"),
            "{}",
            server.log()
        );
        fs::write(server.dir.join("replaced-data-dump.rdb").join(MARKER), "").expect("the marker");
        server.restart();
        assert_eq!(server.ask_line("DBSIZE"), "10");
    }
}

#[test]
fn with_the_marker_a_copied_dump_is_refused_until_one_dataset_is_moved_away() {
    let (_source, backup) = after_accident(Kind::Balas, &DIRECTIVES);
    for (moved, keys) in [("appendonlydir", "10"), ("dump.rdb", "1")] {
        // This server has never had an RDB file.
        let mut server = Server::start(Kind::Balas, &["appendonly yes"]);
        server.ok(&["SET", "own", "1"]);
        server.terminate();
        put_dump(&server, &backup);
        fs::write(server.dir.join(MARKER), "").expect("the marker");
        assert_output(check_config(&server), 1, &format!("move {moved} elsewhere"));
        server.launch();
        assert_eq!(server.wait_for_exit(), Some(1));
        assert!(server.log().contains(&format!("move {moved} elsewhere")), "{}", server.log());
        fs::rename(server.dir.join(moved), server.dir.join("elsewhere")).expect("a dataset");
        assert_no_report(&mut server, keys);
    }
}

#[test]
fn the_own_dump_is_not_reported() {
    let (mut server, _) = after_accident(Kind::Balas, &DIRECTIVES);
    for commands in [
        &["BGSAVE"][..],
        &["SAVE", "BGREWRITEAOF"],
        &["CONFIG SET appendonly no", "SAVE", "CONFIG SET appendonly yes"],
    ] {
        server.ok(&["SET", "after", &commands.join(" ")]);
        for command in commands {
            assert!(!server.ask_line(command).starts_with('-'), "{command}");
            for field in ["rdb_bgsave_in_progress", "aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
                wait_for(&server, field, "0");
            }
        }
        server.kill();
        assert_no_report(&mut server, "1");
    }
    server.terminate();
    assert_no_report(&mut server, "1");

    let master = Server::start(Kind::Balas, &["repl-diskless-sync-delay 0"]);
    fill(&master, 3);
    server.ok(&["REPLICAOF", "127.0.0.1", &master.port.to_string()]);
    server.wait_until_in_sync(&master);
    for field in ["aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
        wait_for(&server, field, "0");
    }
    shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
    assert_no_report(&mut server, "3");
}

#[test]
fn files_that_are_copied_together_are_not_reported() {
    let (mut original, _) = after_accident(Kind::Balas, &DIRECTIVES);
    original.terminate();
    let mut copy = Server::new(Kind::Balas, &DIRECTIVES);
    let mut command = Command::new("cp");
    command.args(["-R", "appendonlydir", "dump.rdb", "appendonly.aof.current"]).arg(copy.dir.as_os_str());
    assert!(command.current_dir(&original.dir).status().expect("cp runs").success());
    assert_no_report(&mut copy, "1");
}

#[test]
fn the_dump_of_redis_is_kept_for_a_while_without_a_warning() {
    let (mut server, _) = after_accident(Kind::Stock, &DIRECTIVES);
    server.restart_as(Kind::Balas);
    server.restart();
    assert_eq!(["preserved_sets", "preserved_unique_sets"].map(|field| server.info(field)), ["1", "0"]);
    assert!(!server.log().contains(REPORT), "{}", server.log());
}
