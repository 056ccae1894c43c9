//! The implied AOF, and the choice between the AOF and the RDB file after crashes, stops and changes of the settings.

use balas_tests::dir::TempDir;
use balas_tests::operate::{fill, fill_with, preload, shut_down, wait_for};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::{Read, Write};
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
}

fn start(lines: &str) -> Server {
    let mut server = Server::new(Kind::Balas, &[]);
    choose(&server, lines);
    server.restart();
    server
}

fn keys_after_crash(server: &mut Server) -> String {
    server.kill();
    server.restart();
    server.ask_line("DBSIZE")
}

#[test]
fn the_aof_is_on_unless_the_configuration_chooses_and_a_rewrite_keeps_the_choice() {
    for (lines, arguments, change, expected) in [
        ("", "", "", "1"),
        ("save 3600 1 300 100 60 10000", "", "", "0"),
        ("save \"\"", "", "", "0"),
        ("appendonly no", "", "", "0"),
        ("", "appendonly no", "", "0"),
        ("", "", "appendonly no", "0"),
        ("", "", "save 900", "1"),
        ("", "", "appendonly yes", "1"),
    ] {
        let mut server = Server::new(Kind::Balas, &[]);
        choose(&server, lines);
        server.restart_with(&Vec::from_iter(Some(arguments).filter(|line| !line.is_empty())));
        if let Some((name, value)) = change.split_once(' ') {
            server.ok(&["CONFIG", "SET", name, &value.replace("900", "900 1")]);
        }
        assert_eq!(server.info("aof_enabled"), expected, "{lines} {arguments} {change}");
        server.ok(&["CONFIG", "REWRITE"]);
        let conf = fs::read_to_string(server.dir.join("redis.conf")).expect("redis.conf");
        assert_eq!(conf.contains("appendonly yes"), expected == "1" && !change.is_empty(), "{conf}");
        server.restart();
        assert_eq!(server.info("aof_enabled"), expected, "{conf}");
    }
}

#[test]
fn an_unconfigured_server_survives_a_crash_and_restores_a_copied_dump() {
    let mut server = start("");
    let dump = server.dir.join("dump.rdb");
    fill(&server, 10);
    server.ok(&["SAVE"]);
    let backup = fs::read(&dump).expect("a dump");
    for is_killed in [true, false] {
        fill_with(&server, 50, "later");
        assert_eq!(keys_after_crash(&mut server), "50");
        if is_killed {
            server.kill();
        } else {
            server.terminate();
        }
        fs::write(&dump, &backup).expect("a dump");
        server.restart();
        assert_eq!(keys_after_crash(&mut server), "10");
        assert!(is_in_a_file(&server.dir.join(format!("replaced-data-{}", server.port)), "later"));
    }
    server.terminate();
    fs::remove_file(&dump).expect("a dump");
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "0");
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
fn unconfigured_servers_in_one_directory_keep_their_own_data() {
    for names in [["dump.rdb", "dump.rdb"], ["dump.rdb", "other.rdb"]] {
        let shared = TempDir::new();
        let mut servers = names.map(|name| start(&format!("dir {}\ndbfilename {name}", shared.display())));
        fill(&servers[0], 1);
        fill(&servers[1], 2);
        servers.iter_mut().for_each(Server::kill);
        servers.iter_mut().rev().for_each(Server::restart);
        assert_eq!(servers.each_ref().map(|server| server.ask_line("DBSIZE")), ["1", "2"], "{names:?}");
    }
}

/// Starts a second run of `first`, as another container on its volume would be: with the same port at another address.
fn start_twin(first: &Server) -> Server {
    let (port, dir) = (first.port, first.dir.display());
    let mut twin = Server::new(Kind::Balas, &[]);
    choose(&twin, &format!("dir {dir}\nport {port}\nbind 127.0.0.2"));
    twin.launch();
    wait_until("the twin is ready", SOON, || twin.log().contains("Ready to accept"));
    twin
}

#[test]
fn a_second_run_on_the_same_volume_does_not_roll_the_first_back() {
    balas_tests::missing::needs_linux("a second loopback address");
    for is_killed in [false, true] {
        let mut server = start("bind 127.0.0.1");
        fill(&server, 1);
        start_twin(&server).sigterm();
        fill(&server, 10);
        if is_killed {
            server.kill();
        }
        server.restart();
        assert_eq!(server.ask_line("DBSIZE"), "10");
    }
}

#[test]
fn a_second_run_without_writes_never_replaces_the_first() {
    balas_tests::missing::needs_linux("a second loopback address");
    for first_does in ["PING", "SAVE", "BGREWRITEAOF"] {
        let mut server = start("bind 127.0.0.1");
        fill(&server, 1);
        server.ok(&["SAVE"]);
        fill(&server, 10);
        server.ask_line(first_does);
        wait_until_idle(&server);
        for stop in [Server::kill, |twin: &mut Server| _ = twin.terminate(), Server::kill] {
            stop(&mut start_twin(&server));
            assert_eq!(keys_after_crash(&mut server), "10", "{first_does}");
        }
    }
}

/// Runs a command with the reply OK on the twin of `first`, and waits until its file record shows a write.
fn write_to_twin(first: &Server, line: &str) {
    let mut client = std::net::TcpStream::connect(("127.0.0.2", first.port)).unwrap();
    write!(client, "{line}\r\n").unwrap();
    client.read_exact(&mut [0; 5]).unwrap();
    wait_until("the twin has noted the write", SOON, || {
        !fs::read_to_string(first.dir.join("appendonly-2.aof.current")).unwrap().contains("idle")
    });
}

#[test]
fn a_second_run_with_the_last_write_replaces_the_first() {
    balas_tests::missing::needs_linux("a second loopback address");
    let mut server = start("bind 127.0.0.1");
    fill(&server, 10);
    let mut twin = start_twin(&server);
    server.kill();
    write_to_twin(&server, "SET later 1");
    twin.kill();
    for _ in 0..2 {
        assert_eq!(keys_after_crash(&mut server), "1");
    }
}

#[test]
fn a_second_run_does_not_become_newer_by_stopping_last() {
    balas_tests::missing::needs_linux("a second loopback address");
    let mut server = start("bind 127.0.0.1");
    let mut twin = start_twin(&server);
    write_to_twin(&server, "SET stray 1");
    fill(&server, 10);
    server.terminate();
    twin.terminate();
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "10");
}

#[test]
fn a_second_run_does_not_become_newer_by_expiring_a_key() {
    balas_tests::missing::needs_linux("a second loopback address");
    let mut server = start("bind 127.0.0.1");
    server.ok(&["SET", "short", "1", "PX", "3000"]);
    server.ok(&["SAVE"]);
    let mut twin = start_twin(&server);
    server.ok(&["SET", "later", "1"]);
    server.kill();
    let mut client = std::net::TcpStream::connect(("127.0.0.2", server.port)).unwrap();
    wait_until("the key has expired", SOON, || {
        let mut reply = [0; 4];
        client.write_all(b"EXISTS short\r\n").unwrap();
        client.read_exact(&mut reply).unwrap();
        reply == *b":0\r\n"
    });
    twin.kill();
    server.restart();
    assert_eq!(server.ask_line("GET later"), "1");
}

#[test]
fn a_rolling_update_on_one_volume_loads_the_last_dump() {
    balas_tests::missing::needs_linux("a second loopback address");
    let mut server = start("bind 127.0.0.1");
    let _twin = start_twin(&server);
    server.terminate();
    let mut twin = std::net::TcpStream::connect(("127.0.0.2", server.port)).unwrap();
    twin.write_all(b"SET later 1\r\nSAVE\r\n").unwrap();
    twin.read_exact(&mut [0; 10]).unwrap();
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "1");
}

#[test]
fn no_server_takes_over_the_aof_or_the_dump_of_its_neighbor() {
    let shared = TempDir::new();
    let dir = format!("dir {}", shared.display());
    let mut first = start(&dir);
    fill(&first, 3);
    let explicit = start(&format!("{dir}\nappendonly yes\ndbfilename other.rdb"));
    assert_eq!(explicit.ask_line("DBSIZE"), "0");
    let moved = start("enable-protected-configs yes");
    fill(&moved, 1);
    moved.ok(&["CONFIG", "SET", "dir", &shared.display().to_string()]);
    wait_until_idle(&moved);
    moved.ok(&["SAVE"]);
    assert_eq!(keys_after_crash(&mut first), "3");
}

#[test]
fn after_a_clean_stop_an_unconfigured_server_loads_its_dump() {
    let mut server = start("enable-debug-command yes");
    fill(&server, 5);
    server.ok(&["DEBUG", "POPULATE", "20", "unlogged"]);
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "25");
    server.terminate();
    fs::remove_file(server.dir.join("appendonlydir/appendonly.aof.manifest")).expect("a manifest");
    server.restart();
    assert_eq!(keys_after_crash(&mut server), "25");
}

#[test]
fn an_aof_that_a_new_configuration_passes_over_is_named() {
    let mut server = start("");
    fill(&server, 5);
    server.kill();
    server.restart_with(&["dbfilename renamed.rdb"]);
    assert!(
        server.log().contains("start with 'appendonly yes' and 'appendfilename appendonly.aof'"),
        "{}",
        server.log()
    );
    server.restart_with(&["dbfilename renamed.rdb", "appendonly yes", "appendfilename appendonly.aof"]);
    assert_eq!(server.ask_line("DBSIZE"), "5");
}

#[test]
fn the_implied_aof_leaves_the_aof_of_an_earlier_configuration_alone() {
    let mut server = Server::start(Kind::Stock, &["appendonly yes"]);
    fill_with(&server, 1, "old");
    server.ok(&["CONFIG", "SET", "appendonly", "no"]);
    fill(&server, 5);
    shut_down(&mut server, &["SHUTDOWN", "SAVE"]);
    choose(&server, "");
    server.restart_as(Kind::Balas);
    server.ok(&["SET", "new", "1"]);
    assert_eq!(keys_after_crash(&mut server), "6");
    assert!(is_in_a_file(&server.dir.join("appendonlydir"), "old"));
    server.kill();
    server.launch_with(&["appendonly yes"]);
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("There are two AOFs"), "{}", server.log());
}

#[test]
fn an_implied_aof_that_cannot_be_written_does_not_prevent_the_start() {
    let mut server = start("save 3600 1");
    fill(&server, 5);
    server.terminate();
    fs::write(server.dir.join("appendonlydir"), "").expect("a file");
    choose(&server, "");
    server.restart();
    assert_eq!([server.ask_line("DBSIZE"), server.info("aof_enabled")], ["5", "0"]);
    assert!(server.log().contains("The AOF stays off"), "{}", server.log());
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
        let mut master = Server::start(kind, &["save 3600 1", "repl-diskless-sync-delay 0"]);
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
fn the_last_dump_is_loaded_if_it_is_put_back_with_its_time() {
    let mut server = start("");
    fill(&server, 10);
    server.ok(&["SAVE"]);
    server.ok(&["MSET", "by", "1", "mistake", "1"]);
    shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
    // File times have the resolution of the kernel's tick.
    for (files, keys) in [("dump.rdb appendonlydir", "12"), ("dump.rdb", "10")] {
        let script =
            format!("sleep 0.05; for file in {files}; do cp -a $file copy; rm -r $file; mv copy $file; done");
        assert!(
            Command::new("sh").args(["-ec", &script]).current_dir(&server.dir).status().unwrap().success()
        );
        server.restart();
        assert_eq!(server.ask_line("DBSIZE"), keys);
        server.kill();
    }
    assert!(is_in_a_file(&server.dir.join(format!("replaced-data-{}", server.port)), "mistake"));
}
