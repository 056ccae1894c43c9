//! The end of a server process: what SHUTDOWN and signals save, refuse and remove.

use balas_tests::operate::{FULL_DISK, fill, fill_with, shut_down, temporary_files, wait_for};
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, now, wait_until};
use std::fs;
use std::time::Duration;

/// Writes enough data for a slow load. Stock Redis checks for a shutdown only after every 2 MB.
fn fill_for_loading(server: &Server, keys: usize) {
    fill_with(server, keys, &"x".repeat(100_000));
}

#[test]
fn shutdown_is_refused_only_while_the_first_aof_rewrite_runs() {
    for kind in both() {
        let mut server = Server::start(kind, &["rdb-key-save-delay 10000000"]);
        fill(&server, 100);
        server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
        wait_for(&server, "aof_rewrite_in_progress", "1");
        assert_eq!(server.ask(&["SHUTDOWN"]), "-ERR Errors trying to SHUTDOWN. Check logs.");
        assert_eq!(server.ask(&["SHUTDOWN", "NOSAVE"]), "-ERR Errors trying to SHUTDOWN. Check logs.");
        // Switching the AOF off cancels the rewrite. Switching it on again starts a new one.
        server.ok(&["CONFIG", "SET", "appendonly", "no"]);
        let dirs = [server.dir.to_owned(), server.dir.join("appendonlydir")];
        let is_base = |name: &String| name.contains("base") || name.contains("rewriteaof");
        wait_until("the rewrite has ended", SOON, || {
            !dirs.iter().any(|dir| temporary_files(dir).iter().any(is_base))
        });
        assert_eq!(server.info("aof_last_bgrewrite_status"), "ok");
        server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
        server.ok(&["SET", "a", "1"]);
        server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
        server.ok(&["SET", "b", "1"]);
        wait_for(&server, "aof_rewrite_in_progress", "0");
        shut_down(&mut server, &["SHUTDOWN"]);
        assert_eq!(temporary_files(&server.dir.join("appendonlydir")), Vec::<String>::new());
        server.restart_with(&["appendonly yes"]);
        assert_eq!(server.ask(&["DBSIZE"]), "102", "{kind:?}");
    }
}

#[test]
fn on_a_full_disk_a_shutdown_saves_the_rdb_file_instead_of_the_aof() {
    let start = || Server::start_after(FULL_DISK, Kind::Balas, &["appendonly yes"]);
    for by_signal in [false, true] {
        let mut server = start();
        let value = "x".repeat(10_000);
        wait_until("writes are refused", SOON, || server.call(&["APPEND", "key", &value]).is_error());
        assert_eq!(
            server.ask(&["SET", "key", "1"]),
            "-MISCONF Errors writing to the AOF file: File too large"
        );
        assert_eq!(server.ask(&["SHUTDOWN", "NOSAVE"]), "-ERR Errors trying to SHUTDOWN. Check logs.");
        let length = server.ask_line("STRLEN key");
        if by_signal {
            assert_eq!(server.sigterm(), Some(0));
        } else {
            shut_down(&mut server, &["SHUTDOWN"]);
        }
        server.restart();
        assert_eq!(server.ask_line("STRLEN key"), length);
    }
    // Writes are accepted again when the AOF is switched off.
    let server = start();
    let value = "x".repeat(10_000);
    wait_until("writes are refused", SOON, || server.ask(&["SET", "key", &value]) != "OK");
    server.ok(&["CONFIG", "SET", "appendonly", "no"]);
    server.ok(&["SET", "key", "small"]);
}

#[test]
fn only_a_forced_shutdown_succeeds_after_a_failed_first_aof_rewrite() {
    let mut server = Server::start_after(FULL_DISK, Kind::Balas, &["rdbcompression no"]);
    fill_with(&server, 10, &"x".repeat(100_000));
    server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
    wait_for(&server, "aof_last_bgrewrite_status", "err");
    server.ok(&["SET", "a", "1"]);
    server.ok(&["FLUSHALL"]);
    // The server retries the rewrite, which succeeds without the data.
    wait_for(&server, "aof_last_bgrewrite_status", "ok");
    server.ok(&["SET", "b", "1"]);
    server.ok(&["CONFIG", "SET", "appendonly", "no"]);
    fill_with(&server, 10, &"x".repeat(100_000));
    server.ok(&["CONFIG", "SET", "appendonly", "yes"]);
    wait_for(&server, "aof_last_bgrewrite_status", "err");
    assert_eq!(server.ask(&["SHUTDOWN"]), "-ERR Errors trying to SHUTDOWN. Check logs.");
    assert!(server.try_call(&["SHUTDOWN", "FORCE"]).is_err());
    assert_eq!(server.wait_for_exit(), Some(1));
    assert_eq!(temporary_files(&server.dir.join("appendonlydir")), Vec::<String>::new());
    // The AOF before the failed rewrite is still valid.
    server.restart_with(&["appendonly yes"]);
    assert_eq!(server.ask(&["KEYS", "*"]), "b");
}

#[test]
fn a_loading_server_shuts_down_at_once_without_saving() {
    const KEYS: usize = 300;
    /// Loading takes at least twelve seconds.
    const LOADS_SLOWLY: [&str; 2] = ["key-load-delay 40000", "save 900 1"];
    for kind in both() {
        for aof in ["no", "yes"] {
            let mut server = Server::start(kind, &[&format!("appendonly {aof}"), "rdbcompression no"]);
            fill_for_loading(&server, KEYS);
            if aof == "yes" {
                server.ask(&["BGREWRITEAOF"]);
                wait_for(&server, "aof_rewrite_in_progress", "0");
            } else {
                server.ask(&["SAVE"]);
            }
            shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
            let dump = fs::read(server.dir.join("dump.rdb")).ok();
            for by_signal in [true, false] {
                server.launch_with(&LOADS_SLOWLY);
                wait_until("the server is loading", SOON, || {
                    server.try_call(&["PING"]).is_ok_and(|reply| reply.to_string().starts_with("-LOADING"))
                });
                let begun = now();
                if by_signal {
                    assert_eq!(server.sigterm(), Some(0));
                } else {
                    shut_down(&mut server, &["SHUTDOWN", "SAVE"]);
                }
                assert!(begun.elapsed() < Duration::from_secs(8), "{kind:?}");
                assert!(dump == fs::read(server.dir.join("dump.rdb")).ok(), "dump.rdb has changed");
            }
            server.restart();
            assert_eq!(server.ask(&["DBSIZE"]), KEYS.to_string());
        }
    }
}

#[test]
fn a_replica_that_loads_its_masters_dataset_shuts_down_at_once() {
    for kind in both() {
        let directives = ["repl-diskless-sync-delay 0", "rdbcompression no"];
        let master = Server::start(kind, &directives);
        fill_for_loading(&master, 300);
        for diskless in ["disabled", "swapdb"] {
            let mut replica = Server::start(kind, &[]);
            fs::write(replica.dir.join("dump.rdb"), "a file to be replaced").expect("a file");
            let port = master.port.to_string();
            let settings = [("key-load-delay", "40000"), ("repl-diskless-load", diskless), ("save", "900 1")];
            for (name, value) in settings {
                replica.ok(&["CONFIG", "SET", name, value]);
            }
            replica.ok(&["REPLICAOF", "127.0.0.1", &port]);
            wait_until("the replica is loading", SOON, || {
                replica.info("loading") == "1" || replica.info("async_loading") == "1"
            });
            let begun = now();
            assert_eq!(replica.sigterm(), Some(0));
            assert!(begun.elapsed() < Duration::from_secs(8), "{kind:?} {diskless}");
        }
    }
}

#[test]
fn shutdown_removes_temporary_files() {
    const NONE: Vec<String> = Vec::new();
    for kind in both() {
        let mut server = Server::start(kind, &["rdb-key-save-delay 10000000"]);
        fill(&server, 100);
        assert_eq!(server.ask(&["BGSAVE"]), "Background saving started");
        wait_until("a file is being written", SOON, || !temporary_files(&server.dir).is_empty());
        shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
        assert_eq!(temporary_files(&server.dir), NONE, "{kind:?}");

        server.restart_with(&["appendonly yes"]);
        let dir = server.dir.join("appendonlydir");
        fill(&server, 100);
        let started = "Background append only file rewriting started";
        assert_eq!(server.ask(&["BGREWRITEAOF"]), started);
        let is_writing = || !temporary_files(&server.dir).is_empty() || !temporary_files(&dir).is_empty();
        wait_until("a file is being written", SOON, is_writing);
        shut_down(&mut server, &["SHUTDOWN"]);
        assert_eq!([temporary_files(&server.dir), temporary_files(&dir)], [NONE, NONE]);
        server.restart_with(&["appendonly yes"]);
        assert_eq!(server.ask(&["DBSIZE"]), "100");
    }
}

#[test]
fn a_server_with_a_small_stack_saves_and_shuts_down() {
    for kind in both() {
        let mut server = Server::start_after("ulimit -s 32", kind, &["save 900 1"]);
        fill(&server, 100);
        assert_eq!(server.sigterm(), Some(0), "{kind:?}:\n{}", server.log());
        assert!(server.dir.join("dump.rdb").exists());
    }
}

#[test]
fn sigterm_and_shutdown_exit_with_0() {
    let mut server = Server::start(Kind::Balas, &[]);
    let _idle = server.client();
    assert_eq!(server.sigterm(), Some(0));
    let mut server = Server::start(Kind::Balas, &[]);
    shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
    assert!(server.log().contains("is now ready to exit, bye bye..."), "{}", server.log());
}

#[test]
fn a_crash_is_reported_and_ends_the_process() {
    let mut server = Server::start(Kind::Balas, &["enable-debug-command yes", "use-exit-on-panic yes"]);
    let mut client = server.client();
    client.send(&["DEBUG", "PANIC"]);
    assert_eq!(server.wait_for_exit(), Some(1));
    let log = server.log();
    assert!(log.contains("BUG REPORT START") && log.contains("DEBUG PANIC"), "{log}");
}

#[test]
fn a_write_that_runs_during_a_shutdown_gets_its_reply() {
    const SLOW_WRITE: &str = "redis.log(redis.LOG_WARNING, 'in script') \
                              local at = os.clock() while os.clock() < at + 0.3 do end \
                              return redis.call('set', KEYS[1], 'value')";
    for directive in ["appendonly no", "appendonly yes", "appendfsync always"] {
        let directives = ["busy-reply-threshold 3600000", "appendonly yes", directive];
        let [mut master, replica] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &directives));
        replica.replicate(master.port);
        wait_until("writes wait for the replica", SOON, || master.log().contains("writes wait for it"));
        replica.wait_until_in_sync(&master);
        let mut client = master.client();
        client.send(&["EVAL", SLOW_WRITE, "1", "key"]);
        wait_until("the script runs", SOON, || master.log().contains("in script"));
        assert_eq!(master.sigterm(), Some(0));
        assert_eq!(client.receive().to_string(), "OK", "{directive}");
        assert_eq!(replica.ask(&["GET", "key"]), "value");
    }
}
