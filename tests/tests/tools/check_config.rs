//! `balas check-config` and `check-aof` agree with the start, and change nothing.

use balas_tests::cluster::Cluster;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::{encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const INCREMENT: &str = "appendonlydir/appendonly.aof.1.incr.aof";

fn run(server: &Server, args: &str) -> (Option<i32>, String) {
    let mut command = Command::new(Kind::Balas.program());
    text(command.args(args.split_whitespace()).current_dir(&server.dir).output().unwrap())
}

/// Returns the inode, the time of the last change and the contents of everything in a directory.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, (u64, i64, i64, Vec<u8>)> {
    let found = dir.metadata().unwrap();
    let contents = fs::read(dir).unwrap_or_default();
    let mut files =
        BTreeMap::from([(dir.into(), (found.ino(), found.ctime(), found.ctime_nsec(), contents))]);
    fs::read_dir(dir).into_iter().flatten().for_each(|entry| files.extend(files_in(&entry.unwrap().path())));
    files
}

/// Runs a check, and asserts that it changes no file.
#[track_caller]
fn check(server: &Server, args: &str) -> (Option<i32>, String) {
    let before = files_in(&server.dir);
    let output = run(server, args);
    assert!(before == files_in(&server.dir), "{args} has changed a file: {output:?}");
    output
}

fn append(server: &Server, file: &str, lines: &str, tail: &str) {
    let mut bytes = Vec::new();
    lines.split_terminator("; ").for_each(|line| encode(&split_line(line), &mut bytes));
    let mut file = fs::File::options().append(true).create(true).open(server.dir.join(file)).unwrap();
    file.write_all(&[&bytes, tail.as_bytes()].concat()).unwrap();
}

#[test]
fn what_stops_the_start_fails_the_check_with_the_same_error() {
    for (directives, error) in [
        ("no-such-directive 1", "Bad directive"),
        ("logfile missing/log", "Can't open the log file"),
        ("audit-log-file missing/audit", "Can't open the audit log file"),
        ("aclfile missing.acl", "ACL errors"),
        ("aclfile redis.conf\nuser a on", "both 'aclfile' and 'user'"),
        ("tls-port 1\ntls-cert-file missing.crt\ntls-key-file missing.key", "Failed to configure TLS"),
        ("bind 192.0.2.1", "Failed listening on port"),
        ("unixsocket redis.conf", "Failed opening Unix socket"),
        ("unixsocket missing/socket", "Failed opening Unix socket"),
        ("cluster-enabled yes\ncluster-config-file redis.conf", "corrupted cluster config file"),
        ("dbfilename redis.conf", "Fatal error loading the DB"),
    ] {
        let mut server = Server::new(Kind::Balas, &[directives]);
        assert_output(check(&server, "check-config redis.conf --load-data"), 1, error);
        server.launch();
        assert_eq!(server.wait_for_exit(), Some(1), "{directives}");
        assert!(server.log().contains(error), "{directives}");
    }
}

#[test]
fn a_valid_configuration_creates_nothing() {
    let files = "logfile own.log\npidfile pid\naudit-log-file audit\nunixsocket socket\ndaemonize yes";
    let server = Server::new(Kind::Balas, &[files, "appendonly yes", "cluster-enabled yes"]);
    assert_output(check(&server, "check-config redis.conf"), 0, "The data was not checked");
    assert_output(check(&server, "check-config --load-data redis.conf"), 0, "Balas would start empty");
    let twice = format!("check-config redis.conf --http-port {}", server.port);
    assert_output(check(&server, &twice), 1, "(http), aborting");
    assert_output(check(&server, "check-config --load-data"), 2, "Usage");

    let sentinel = Server::new(Kind::Balas, &["sentinel monitor main 127.0.0.1 1 2"]);
    assert_output(check(&sentinel, "check-config redis.conf --sentinel"), 0, "valid");
    assert_output(check(&sentinel, "check-config redis.conf"), 1, "not in sentinel mode");
}

#[test]
fn the_repairs_of_a_start_are_only_rehearsed() {
    let mut server = Server::new(Kind::Balas, &["appendonly yes", "save 1 1"]);
    let load =
        |server: &Server, more: &str| check(server, &format!("check-config redis.conf --load-data {more}"));
    // An AOF of Redis 6, with a torn end.
    append(&server, "appendonly.aof", "SET a 1; FLUSHALL; SET b 1; SET c 1", "*2\r\n$3\r\nDEL");
    assert_output(load(&server, ""), 0, "2 keys from the AOF");
    assert_output(load(&server, "--aof-load-truncated no"), 1, "Unexpected end of file");

    server.restart();
    server.terminate();
    fs::write(server.dir.join("appendonlydir/temp-appendonly.aof.incr"), "leftover").unwrap();
    fs::write(server.dir.join(format!("replication-{}.synced", server.port)), "mark").unwrap();
    append(&server, INCREMENT, "", "garbage\r\n");
    assert_output(load(&server, ""), 1, "Bad file format");
    assert_output(load(&server, "--aof-load-corrupt-tail-max-size 100"), 0, "2 keys from the AOF");
    assert_output(load(&server, "--appenddirname other --replicaof 127.0.0.1 1"), 0, "2 keys from dump.rdb");
    assert_output(load(&server, "--appendonly no"), 0, "has an AOF that may be newer than dump.rdb");
    assert_output(load(&server, "--appenddirname other --maxmemory 1"), 0, "exceeds maxmemory");

    let set = format!("replaced-data-{}", server.port);
    fs::create_dir(server.dir.join(&set)).unwrap();
    append(&server, &format!("{set}/appendonly.aof"), "SET old 1", "");
    append(&server, &format!("{set}/this-backup-is-right"), "", "");
    assert_output(load(&server, ""), 0, "1 keys from the AOF");
    append(&server, &format!("{set}/appendonly.aof"), "CONFIG REWRITE", "");
    assert_output(load(&server, ""), 2, "a check must not run");
}

#[test]
fn a_command_that_the_start_rejects_fails_both_checks() {
    for (lines, error) in
        [("BF.LOAD trial; DEL trial", "key 'trial'"), ("SET a 1 NOSUCHOPTION", "Can't apply a command")]
    {
        let mut server = Server::start(Kind::Stock, &["appendonly yes"]);
        server.ask_line("SET a 1");
        server.terminate();
        fs::copy(server.dir.join(MANIFEST), server.dir.join("appendonlydir/copy")).unwrap();
        let of_aof = [MANIFEST, INCREMENT, "appendonlydir/copy"].map(|file| format!("check-aof {file}"));
        of_aof.iter().for_each(|args| assert_output(check(&server, args), 0, "[move] Balas: yes"));
        append(&server, INCREMENT, lines, "");
        for args in of_aof.iter().map(String::as_str).chain(["check-config redis.conf --load-data"]) {
            assert_output(check(&server, args), 1, error);
            assert_output(check(&server, args), 1, "Nothing was changed");
        }
    }
}

#[test]
fn check_aof_accepts_an_intact_file_that_needs_the_settings_of_its_server() {
    for (directive, lines, error) in [
        ("rename-command FLUSHDB wipe", "wipe", "Unknown command 'wipe'"),
        ("databases 5000", "SELECT 4999; SET a 1", "out of range"),
    ] {
        let server = Server::new(Kind::Balas, &["appendonly yes"]);
        append(&server, "appendonly.aof", lines, "");
        assert_output(check(&server, "check-config redis.conf --load-data"), 1, error);
        assert_output(
            check(&server, &format!("check-config redis.conf --load-data --{directive}")),
            0,
            "The data loads",
        );
        assert_output(check(&server, "check-aof appendonly.aof"), 0, "[move] Balas: unknown");
    }
}

#[test]
fn the_old_server_can_append_and_rewrite_meanwhile() {
    let server = Server::start(Kind::Stock, &["appendonly yes", "aof-load-truncated no", "appendfsync no"]);
    let (is_done, value) = (AtomicBool::new(false), "x".repeat(200_000));
    let outputs = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = server.client();
            while !is_done.load(Ordering::Relaxed) {
                client.ok(&["SET", "key", &value]);
                client.call_line("BGREWRITEAOF");
            }
        });
        let outputs = [(); 10].map(|()| run(&server, "check-config redis.conf --load-data"));
        is_done.store(true, Ordering::Relaxed);
        outputs
    });
    outputs.into_iter().for_each(|output| assert_output(output, 0, "keys from the AOF"));
}

#[test]
fn a_command_that_is_being_written_is_no_damage() {
    let server = Server::new(Kind::Balas, &["appendonly yes", "aof-load-truncated no"]);
    append(&server, "appendonly.aof", "SET a 1", "*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$100000000\r\n");
    let is_done = AtomicBool::new(false);
    let outputs = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                append(&server, "appendonly.aof", "", "x");
                std::thread::yield_now();
            }
        });
        let outputs = ["check-config redis.conf --load-data", "check-aof appendonly.aof"]
            .map(|args| run(&server, args));
        is_done.store(true, Ordering::Relaxed);
        outputs
    });
    let [of_config, of_aof] = outputs;
    assert_output(of_config, 0, "1 keys from the AOF");
    assert_output(of_aof, 0, "is being written");
}

#[test]
fn a_cluster_node_names_the_keys_that_it_cannot_serve() {
    let mut cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let single = Server::start(Kind::Stock, &[]);
    let seed = |lines: &[&str], node: &Server| {
        let mut client = single.client();
        lines.iter().for_each(|line| client.ok(&split_line(line)));
        fs::copy(single.dir.join("dump.rdb"), node.dir.join("dump.rdb")).unwrap();
        // The node is running, and has locked nodes.conf.
        run(node, "check-config redis.conf --load-data")
    };
    let node = &mut cluster.nodes[0];
    assert_output(seed(&["SELECT 1", "SET c 1", "SAVE"], node), 1, "in a cluster 'cluster-databases'");
    let warning = "1 of the loaded keys are in 1 slots that other masters own";
    assert_output(seed(&["FLUSHALL", "MSET a 1 b 1", "SAVE"], node), 0, warning);

    node.kill();
    assert_output(check(node, "check-config redis.conf --load-data"), 0, "2 keys from dump.rdb");
    node.restart();
    assert!(node.log().contains(warning));
    wait_until("the foreign key is deleted", SOON, || node.ask_line("DBSIZE") == "1");
}

#[test]
fn the_log_and_the_check_name_settings_without_effect() {
    let ignored = [
        "json.max-document-size 1000",
        "json.max-path-limit 5",
        "bf.bloom-memory-usage-limit 1000",
        "search-max-knn-results 5",
        "lua-enable-deprecated-api no",
        "tls-session-cache-size 5",
    ];
    let others = [
        "loadmodule redisbloom.so CF_MAX_EXPANSIONS 2 INITIAL_SIZE 7",
        "loadmodule redisearch.so OSS_GLOBAL_PASSWORD hunter2 TIMEOUT soon",
        "bf.bloom-expansion 4",
    ];
    let server = Server::start(Kind::Balas, &[&ignored[..], &others].concat());
    let (code, output) = run(&server, "check-config redis.conf");
    assert_eq!(code, Some(0), "{output}");
    let names = ignored.map(|line| line.split_once(' ').unwrap().0);
    for report in [server.log(), output] {
        for name in names.iter().chain(&["OSS_GLOBAL_PASSWORD", "TIMEOUT soon"]) {
            assert!(report.contains(name), "{name}: {report}");
        }
        for word in ["hunter2", "CF_MAX_EXPANSIONS", "INITIAL_SIZE", "bloom-expansion"] {
            assert!(!report.contains(word), "{word}: {report}");
        }
    }
}
