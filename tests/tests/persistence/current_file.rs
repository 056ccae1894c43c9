//! The choice between the AOF and the RDB file after crashes, stops and changes of the settings.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::operate::{fill, fill_with, preload, wait_for};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Replaces the configuration, which then names no kind of persistence unless `lines` does.
pub(super) fn choose(server: &Server, lines: &str) {
    let (port, dir) = (server.port, server.dir.display());
    let text = format!("port {port}\ndir {dir}\nrdbcompression no\n{lines}\n");
    fs::write(server.dir.join("redis.conf"), text).expect("redis.conf is written");
}

pub(super) fn is_in_a_file(dir: &Path, text: &str) -> bool {
    let has_text = |bytes: Vec<u8>| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let mut paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|file| file.path());
    paths
        .any(|path| is_in_a_file(&path, text) || !path.ends_with("log") && fs::read(path).is_ok_and(has_text))
}

/// Sets the largest size of the server's files, which stands in for a full disk.
pub(super) fn limit_files(server: &Server, bytes: &str) {
    balas_tests::missing::needs_linux("prlimit");
    let status = Command::new("prlimit")
        .arg(format!("--pid={}", server.pid()))
        .arg(format!("--fsize={bytes}:"))
        .status();
    assert!(status.is_ok_and(|status| status.success()), "prlimit succeeds");
}

pub(super) fn wait_until_idle(server: &Server) {
    for field in ["rdb_bgsave_in_progress", "aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
        wait_for(server, field, "0");
    }
    wait_until("the journal has a base", SOON, || server.info("journal_status") != "starting");
}

pub(super) fn start(lines: &str) -> Server {
    let mut server = Server::new(Kind::Balas, &[]);
    choose(&server, lines);
    server.restart();
    server
}

pub(super) fn keys_after_crash(server: &mut Server) -> String {
    server.kill();
    server.restart();
    server.ask_line("DBSIZE")
}

#[test]
fn the_own_dump_is_recognized_after_a_crash_around_its_rename() {
    for order in [
        "raise(SIGKILL); renameat(AT_FDCWD, a, AT_FDCWD, b)",
        "renameat(AT_FDCWD, a, AT_FDCWD, b); raise(SIGKILL)",
    ] {
        let library = TempDir::new();
        let code = format!(
            "#include <fcntl.h>\n#include <signal.h>\n#include <stdio.h>\n#include <string.h>\n#include <unistd.h>\n\
             int rename(const char *a, const char *b) {{\n\
                 if (strstr(b, \"dump.rdb\") && !unlink(\"crash\")) {{ {order}; }}\n\
                 return renameat(AT_FDCWD, a, AT_FDCWD, b);\n}}"
        );
        let mut server = Server::start_after(&preload(&library, &code), Kind::Balas, &[]);
        choose(&server, "rdb-key-save-delay 2000");
        server.restart();
        server.ok(&["SAVE"]);
        fill(&server, 200);
        fs::write(server.dir.join("crash"), "").expect("a file");
        let mut client = server.client();
        client.send_all(&[vec!["BGSAVE"], vec!["SET", "later", "1"]]);
        assert!(!client.receive().is_error() && !client.receive().is_error());
        server.wait_for_exit();
        server.restart();
        assert_eq!(server.ask_line("DBSIZE"), "201", "{order}");
    }
}

#[test]
fn a_change_of_appendonly_without_a_rewrite_loses_nothing() {
    for (lines, value) in [("appendonly yes\nsave 3600 1", "no"), ("save 3600 1", "yes"), ("", "no")] {
        let mut server = start(lines);
        fill(&server, 1);
        server.ok(&["SAVE"]);
        server.ok(&["CONFIG", "SET", "appendonly", value]);
        wait_until_idle(&server);
        fill(&server, 20);
        if value == "no" {
            server.ok(&["SAVE"]);
        }
        assert_eq!([(); 2].map(|()| keys_after_crash(&mut server)), ["20", "20"], "{lines}");
    }
}

#[test]
fn a_stop_before_the_first_rewrite_saves_the_data() {
    let mut server = start("appendonly yes\nsave \"\"");
    server.ok(&["CONFIG", "SET", "appendonly", "no", "rdb-key-save-delay", "10000"]);
    fill(&server, 400);
    server.ask_line("BGSAVE");
    server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
    assert_eq!(server.terminate(), Some(0));
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "400");
}

#[test]
fn a_write_that_the_aof_cannot_take_is_not_acknowledged_and_a_forced_stop_fails() {
    let mut server = start("appendonly yes\nsave \"\"");
    fill(&server, 5);
    limit_files(&server, "2048");
    let reply = server.ask(&["SET", "large", &"x".repeat(5000)]);
    assert!(reply.starts_with("-MISCONF") && reply.ends_with("may or may not take effect."), "{reply}");
    assert!(server.ask_line("SHUTDOWN").starts_with("-ERR Errors trying to SHUTDOWN"));
    assert!(server.try_call(&["SHUTDOWN", "FORCE"]).is_err());
    assert_eq!(server.wait_for_exit(), Some(1));
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "5");
}

#[test]
fn a_stop_saves_before_it_has_waited_for_a_stalled_replica() {
    let mut master =
        start("save 3600 1\nshutdown-timeout 1000\nrepl-diskless-sync-delay 0\nreplication-mode async");
    let replica = start(&format!("replicaof 127.0.0.1 {}", master.port));
    replica.wait_until_in_sync(&master);
    replica.pause();
    fill(&master, 5);
    master.signal("TERM");
    wait_until("it has saved", SOON, || {
        is_in_a_file(&master.dir, "key:4") && master.log().contains("DB saved on disk")
    });
    assert_eq!(keys_after_crash(&mut master), "5");
}

#[test]
fn a_replica_preserves_the_writes_that_its_restarted_master_has_lost() {
    let setups = [(Kind::Balas, "save 3600 1"), (Kind::Balas, ""), (Kind::Stock, "save 3600 1")];
    for ((kind, lines), restarts) in setups.into_iter().flat_map(|setup| [(setup, false), (setup, true)]) {
        // By default, a Balas master would copy the writes back.
        let mode = if kind == Kind::Balas { "replication-mode async" } else { "" };
        let mut master = Server::start(kind, &["save 3600 1", "repl-diskless-sync-delay 0", mode]);
        let mut replica = start(&format!("{lines}\nreplicaof 127.0.0.1 {}", master.port));
        replica.wait_until_in_sync(&master);
        [&master, &replica].into_iter().for_each(wait_until_idle);
        fill(&master, 1);
        master.ok(&["SAVE"]);
        fill_with(&master, 20, "later");
        replica.wait_until_in_sync(&master);
        if restarts {
            replica.terminate();
        }
        assert_eq!(keys_after_crash(&mut master), "1");
        if restarts {
            replica.restart();
        }
        wait_until("the replica has followed", SOON, || replica.ask_line("DBSIZE") == "1");
        assert!(
            is_in_a_file(&replica.dir.join(format!("replaced-data-{}", replica.port)), "later"),
            "{kind:?}"
        );
    }
}

#[test]
fn the_dump_that_a_full_sync_leaves_is_no_restore() {
    for lines in ["", "appendonly yes"] {
        let mut master = start(&format!("{lines}\nrepl-diskless-sync no"));
        fill(&master, 1);
        let replica = start(&format!("replicaof 127.0.0.1 {}", master.port));
        replica.wait_until_in_sync(&master);
        drop(replica);
        assert!(master.dir.join("dump.rdb").exists());
        fill_with(&master, 20, "later");
        assert_eq!(keys_after_crash(&mut master), "20", "{lines}");
    }
}

/// A power failure can cut the AOF anywhere after its last sync. A final seal of the old files would look like an edit.
#[test]
fn a_rewrite_syncs_a_line_after_the_seals_of_the_old_files() {
    let master = start("appendonly yes\nrepl-diskless-sync-delay 0");
    let replica = start(&format!("replicaof 127.0.0.1 {}", master.port));
    fill(&master, 1000);
    replica.wait_until_in_sync(&master);
    wait_until_idle(&master);
    master.ok(&["CONFIG", "SET", "rdb-key-save-delay", "50000"]);
    let increment = master.dir.join("appendonlydir/appendonly.aof.2.incr.aof");
    master.call(&["BGREWRITEAOF"]);
    wait_until("the rewrite has begun", SOON, || increment.exists());
    master.ok(&["SET", "during", "1"]);
    let text = || fs::read_to_string(&increment).expect("the increment");
    wait_until("the old files are sealed", SOON, || text().contains("#balas-at:"));
    master.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    wait_until("the line is followed by a new seal", SOON, || {
        text().split_once("#balas-rewrite\r\n").is_some_and(|(_, rest)| rest.contains("#balas-at:"))
    });
}

#[test]
fn an_interrupted_load_does_not_change_the_choice() {
    let mut server = start("");
    fill(&server, 1);
    choose(&server, "appendonly no");
    server.restart();
    fill_with(&server, 100, &"x".repeat(1000));
    server.terminate();
    server.launch_with(&["key-load-delay 1000000", "loading-process-events-interval-bytes 1024"]);
    wait_until("the periodic tasks have run during the load", SOON, || {
        server.try_call(&["PING"]).is_ok() && server.info_number("uptime_in_seconds") >= 3
    });
    assert_eq!(keys_after_crash(&mut server), "100");
}

#[test]
fn enabling_the_aof_does_not_interrupt_the_protection_of_the_journal() {
    for (lines, is_rewriting) in [("", false), ("", true), ("appendonly yes", false)] {
        let mut server = start("");
        fill(&server, 100);
        server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "1000000"]);
        if is_rewriting {
            server.call(&["BGREWRITEAOF"]);
        }
        server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
        fill_with(&server, 110, "later");
        assert!(!server.dir.join("dump.rdb.journal/current").exists());
        choose(&server, lines);
        assert_eq!(keys_after_crash(&mut server), "110", "{lines} {is_rewriting}");
    }
}

/// The restart record lags behind, so it can still say that the shard has never had a key.
#[test]
fn a_dump_that_the_aof_has_superseded_is_no_first_import() {
    let mut cluster = Cluster::start(&[Kind::Balas], &["appendonly yes"]);
    cluster.form(1);
    let node = &mut cluster.nodes[0];
    let record = node.dir.join(format!("replication-{}.state", node.port));
    let mut blank = String::new();
    wait_until("the record is saved", SOON, || {
        blank = fs::read_to_string(&record).unwrap_or_default();
        blank.contains("blank") && blank.ends_with("end\n")
    });
    node.ok(&["SET", "deleted", "1"]);
    node.ok(&["SAVE"]);
    assert_eq!(node.ask_line("DEL deleted"), "1");
    node.call(&["BGREWRITEAOF"]);
    wait_until_idle(node);
    node.kill();
    fs::write(&record, blank).expect("the record is writable");
    node.restart();
    assert_eq!(node.ask_line("DBSIZE"), "0", "{}", node.log());
}
