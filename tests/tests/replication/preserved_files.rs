//! The restore marker, and the sets of data files that a node preserves.

use super::shard::{NO_TIMEOUT_MS, SAVES, Shard, follow_advice, kept_keys, wait_until_writable};
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::operate::preload;
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const MARKER: &str = "this-backup-is-right";

/// A library for LD_PRELOAD: the disk has no free space, and writes to regular files fail while the file `full` exists.
const FULL_DISK: &str = r#"
    #define _GNU_SOURCE
    #include <dlfcn.h>
    #include <errno.h>
    #include <sys/stat.h>
    #include <sys/statvfs.h>
    #include <unistd.h>
    int statvfs(const char *path, struct statvfs *disk) {
        *disk = (struct statvfs){.f_frsize = 4096};
        return 0;
    }
    ssize_t write(int file, const void *bytes, size_t len) {
        ssize_t (*real)(int, const void *, size_t) = dlsym(RTLD_NEXT, "write");
        struct stat status;
        if (file <= 2 || fstat(file, &status) || !S_ISREG(status.st_mode) || access("full", F_OK)) return real(file, bytes, len);
        errno = ENOSPC;
        return -1;
    }
"#;

fn set_path(node: &Server, suffix: &str) -> PathBuf {
    node.dir.join(format!("replaced-data-{}{suffix}", node.port))
}

/// Creates a set with a file of this size. It is superseded if it has an age.
fn create_set(node: &Server, number: u32, bytes: usize, age_days: Option<u64>) -> PathBuf {
    let set = set_path(node, &format!(".{number}"));
    fs::create_dir(&set).unwrap();
    fs::write(set.join("dump.rdb"), vec![0; bytes]).unwrap();
    if let Some(days) = age_days {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        fs::write(set.join("superseded"), (now - days * 24 * 3600).to_string()).unwrap();
    }
    set
}

/// Returns a stopped node with the key `new`. Its marked set has the key `old` in database 1.
fn node_with_marked_set(directives: &[&str]) -> Server {
    let mut node = Server::start(Kind::Balas, directives);
    let master = Server::start(Kind::Balas, &["repl-diskless-sync-delay 0"]);
    master.ok(&["SET", "new", "1"]);
    node.ok(&["SET", "old", "1"]);
    node.ask_line("COPY old old DB 1");
    node.restart();
    node.ok(&["REPLICAOF", "127.0.0.1", &master.port.to_string()]);
    node.wait_until_in_sync(&master);
    wait_until("the AOF is written", SOON, || {
        node.info("aof_rewrite_scheduled") == "0" && node.info("aof_rewrite_in_progress") == "0"
    });
    assert_eq!(node.info("preserved_unique_sets"), "1");
    node.terminate();
    fs::write(set_path(&node, "").join(MARKER), "").unwrap();
    node
}

/// Checks that both `check-config` and the server fail with this error.
#[track_caller]
pub(super) fn assert_refuses_to_start(node: &mut Server, directive: &str, error: &str) {
    let args = format!("check-config redis.conf --load-data --{directive}");
    let check = Command::new(Kind::Balas.program()).args(args.split(' ')).current_dir(&node.dir).output();
    assert_output(text(check.unwrap()), 1, error);
    node.launch_with(&[directive]);
    assert_eq!(node.wait_for_exit(), Some(1));
    assert!(node.log().contains(error), "{}", node.log());
}

#[test]
fn the_marker_needs_data_and_applies_to_one_start() {
    let mut node = Server::new(Kind::Balas, &[]);
    for (dump, directive, error) in [
        (None, "appendonly no", "there is no data file"),
        (None, "appendonly yes", "there is no data file"),
        (Some(&b"REDIS0011\xff\0\0\0\0\0\0\0\0"[..]), "appendonly no", "contain no data"),
        (Some(b"REDIS0011\0\x01k"), "appendonly no", "Fatal error loading the DB"),
    ] {
        if let Some(bytes) = dump {
            fs::write(node.dir.join("dump.rdb"), bytes).unwrap();
        }
        fs::write(node.dir.join(MARKER), "").unwrap();
        assert_refuses_to_start(&mut node, directive, error);
        assert!(!node.dir.join(MARKER).exists() && !node.dir.join("appendonlydir").exists());
    }
}

#[test]
fn the_marker_does_not_outlive_a_start_that_fails_before_loading() {
    let mut node = Server::start(Kind::Balas, &[SAVES]);
    node.ok(&["SET", "key", "1"]);
    node.terminate();
    fs::write(node.dir.join(MARKER), "").unwrap();
    assert_refuses_to_start(&mut node, "aclfile missing.acl", "missing.acl");
    assert!(!node.dir.join(MARKER).exists());
}

#[test]
fn a_revert_refuses_settings_that_would_leave_out_a_file() {
    let mut node = node_with_marked_set(&[SAVES, "appendonly yes"]);
    for (directive, advice) in [
        ("appendonly no", "'appendonly yes'"),
        ("dbfilename other", "'dbfilename dump.rdb'"),
        ("appenddirname other", "'appenddirname appendonlydir'"),
        ("appendfilename other", "'appendfilename'"),
    ] {
        assert_refuses_to_start(&mut node, directive, advice);
    }
    node.restart();
    assert_eq!(node.call(&["KEYS", "*"]).texts(), ["old"]);
    assert_eq!(node.info("preserved_sets"), "1");
    assert_eq!(kept_keys(&node, "appendonly yes"), ["new"]);
}

#[test]
fn a_revert_that_fails_to_load_changes_no_files() {
    let mut node = node_with_marked_set(&[SAVES]);
    assert_refuses_to_start(&mut node, "databases 1", "more than 1 databases");
    node.restart();
    assert_eq!(node.call(&["KEYS", "*"]).texts(), ["new"]);
    assert_eq!(node.info("preserved_sets"), "1");
    fs::write(set_path(&node, "").join(MARKER), "").unwrap();
    node.restart();
    assert_eq!(node.call(&["KEYS", "*"]).texts(), ["old"]);
}

#[test]
fn the_advice_for_discarded_writes_brings_them_back() {
    for directive in [SAVES, "appendonly yes"] {
        let mut node = node_with_marked_set(&[directive]);
        fs::remove_file(set_path(&node, "").join(MARKER)).unwrap();
        assert!(node.log().contains("is discarding writes"));
        follow_advice(&node, "restart this node: ", "");
        node.restart();
        assert_eq!(node.call(&["KEYS", "*"]).texts(), ["old"]);
    }
}

#[test]
fn the_advice_for_files_of_another_server_makes_them_the_shards_data() {
    for (has_record, reason) in [(true, "were replaced"), (false, "cannot tell whether")] {
        let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
        shard.first.terminate();
        shard.second.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        super::foreign_keys::insert_dump(&shard.first, &["{b}imported"]);
        if !has_record {
            fs::remove_file(shard.first.dir.join(format!("replication-{}.state", shard.first.port))).unwrap();
        }
        shard.first.restart();
        shard.assert_keys(&["{b}old"]);
        assert!(shard.first.log().contains(reason), "{}", shard.first.log());
        follow_advice(&shard.first, "restart this node: ", "");
        shard.first.restart();
        wait_until("the other node copies it", SOON, || shard.second.is_linked());
        shard.assert_keys(&["{b}imported"]);
    }
}

#[test]
fn replacing_a_stock_replica_raises_no_alarm() {
    for (directive, sets) in [(SAVES, "0"), ("appendonly yes", "1")] {
        let mut cluster = Cluster::start(&[Kind::Stock; 2], &[directive]);
        cluster.form(1);
        let [master, replica] = &mut cluster.nodes[..] else { unreachable!() };
        master.ok(&["SET", "key", "1"]);
        replica.wait_until_in_sync(master);
        wait_until("the AOF is written", SOON, || {
            replica.info("aof_rewrite_scheduled") == "0" && replica.info("aof_rewrite_in_progress") == "0"
        });
        replica.terminate();
        replica.restart_as(Kind::Balas);
        replica.wait_until_in_sync(master);
        assert_eq!(replica.info("preserved_sets"), sets);
        let check =
            Command::new(Kind::Balas.program()).args(["cluster", "check", &master.address()]).output();
        let (_, output) = text(check.unwrap());
        assert!(!output.contains("only copy") && !replica.log().contains(MARKER), "{output}");
        if sets == "1" {
            follow_advice(replica, "delete them: ", "");
            wait_until("the set is gone", SOON, || replica.info("preserved_sets") == "0");
        }
        assert_eq!(replica.ask_line("DBSIZE"), "1");
    }
}

#[test]
fn a_replaced_master_does_not_sync_until_its_unsaved_writes_are_preserved() {
    let shard = Shard::in_cluster(NO_TIMEOUT_MS, "save 3600 1\nrepl-diskless-load swapdb");
    // The replica misses the next write.
    shard.second.ok(&["CONFIG", "SET", "masteruser", "unknown", "masterauth", "wrong"]);
    shard.second.call(&["CLIENT", "KILL", "TYPE", "master"]);
    shard.first.ok(&["SET", "{b}unsaved", "1"]);
    // A directory with this name makes saves fail.
    let dump = shard.first.dir.join("dump.rdb");
    _ = fs::remove_file(&dump);
    fs::create_dir(&dump).unwrap();
    shard.second.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    wait_until_writable(&shard.second, "{b}old");
    wait_until("it refuses", SOON, || shard.first.log().contains("until it can preserve its files"));
    assert_eq!(shard.first.ask_line("DBSIZE"), "2");
    fs::remove_dir(&dump).unwrap();
    shard.assert_keys(&["{b}old"]);
    assert_eq!(kept_keys(&shard.first, SAVES), ["{b}old", "{b}unsaved"]);
}

#[test]
fn a_node_keeps_three_unique_sets_and_one_superseded_set_for_a_week() {
    for (age_days, totals) in [(6, ["4", "3", "400"]), (8, ["3", "3", "300"])] {
        let mut node = Server::new(Kind::Balas, &[]);
        let sets =
            [1, 2, 3, 4, 5, 6].map(|number| create_set(&node, number, 100, (number > 4).then_some(age_days)));
        node.restart();
        wait_until("the other sets are deleted", SOON, || {
            ["preserved_sets", "preserved_unique_sets", "preserved_bytes"].map(|name| node.info(name))
                == totals
        });
        assert_eq!(sets.map(|set| set.exists()), [false, true, true, true, false, age_days < 7]);
    }
}

#[test]
fn a_unique_set_is_deleted_only_if_a_save_has_failed_and_fits_without_it() {
    let library = TempDir::new();
    let mut node = Server::start_after(&preload(&library, FULL_DISK), Kind::Balas, &["rdbcompression no"]);
    node.ok(&["SET", "small", &"x".repeat(10_000)]);
    node.ok(&["SAVE"]);
    node.kill();
    let sets = [(1, 100, None), (2, 20_000, None), (3, 20_000, None), (4, 100, Some(0))]
        .map(|(number, bytes, age_days)| create_set(&node, number, bytes, age_days));
    node.restart();
    wait_until("the superseded set is deleted", SOON, || node.info("preserved_sets") == "3");
    let sets_after_failed_save = || {
        fs::write(node.dir.join("full"), "").unwrap();
        assert!(node.call(&["SAVE"]).is_error());
        fs::remove_file(node.dir.join("full")).unwrap();
        // This save runs after the decision, on the same thread.
        node.call(&["BGSAVE"]);
        wait_until("the save has ended", SOON, || node.info("rdb_bgsave_in_progress") == "0");
        sets.each_ref().map(|set| set.exists())
    };
    node.ok(&["SET", "large", &"x".repeat(50_000)]);
    assert_eq!(sets_after_failed_save(), [true, true, true, false]);
    node.call(&["DEL", "large"]);
    assert_eq!(sets_after_failed_save(), [true, false, true, false]);
}
