//! An operator imports a dump, rolls directories back, clones them, and chooses whose data wins. `tests/simulation` has more variants.

use super::shard::{
    NO_TIMEOUT_MS, SAVES, SHORT_TIMEOUT_MS, Shard, in_both, kept_keys, record, wait_until_writable,
};
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::{Group, launch};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;

fn balas(line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(Kind::Balas.program());
    text(command.args(line.split(' ')).env_remove("REDISCLI_AUTH").output().expect("balas runs"))
}

impl Shard {
    /// Returns the arguments of a subcommand of `balas cluster` or `balas sentinel`.
    fn tool(&self, subcommand: &str) -> String {
        let kind = if self.is_in_cluster() { "cluster" } else { "sentinel" };
        format!("{kind} {subcommand} {}", self.others[0].address())
    }

    fn fail_over(&self) {
        let (node, line) = if self.is_in_cluster() {
            (&self.second, "CLUSTER FAILOVER")
        } else {
            (&self.others[0], "SENTINEL FAILOVER m")
        };
        wait_until("the failover begins", SOON, || node.ask_line(line) == "OK");
        wait_until("the roles have changed", SOON, || self.first.is_linked());
    }
}

/// Copies the files that a snapshot of a directory would have, apart from the log.
fn copy_files(from: &Path, to: &Path) {
    for file in fs::read_dir(from)
        .unwrap()
        .flatten()
        .filter(|file| file.path().is_file() && file.file_name() != "log")
    {
        let _ = fs::remove_file(to.join(file.file_name()));
        // A temporary file can disappear.
        let _ = fs::copy(file.path(), to.join(file.file_name()));
    }
}

fn snapshot(node: &Server) -> TempDir {
    let copy = TempDir::new();
    node.ok(&["SAVE"]);
    copy_files(&node.dir, &copy);
    copy
}

fn insert_dump(node: &Server, key: &str) {
    let source = Server::start(Kind::Balas, &[]);
    source.ok(&["SET", key, "1"]);
    source.ok(&["SAVE"]);
    let _ = fs::remove_file(node.dir.join("dump.rdb"));
    fs::copy(source.dir.join("dump.rdb"), node.dir.join("dump.rdb")).unwrap();
}

#[test]
fn a_shard_that_never_had_a_key_takes_a_dump_even_after_a_failover() {
    balas_tests::missing::needs_linux_build("fast failover");
    std::thread::scope(|scope| {
        for start in [Shard::blank_in_cluster, Shard::blank_under_sentinel] {
            scope.spawn(move || {
                let mut shard = start(SHORT_TIMEOUT_MS, "appendonly yes");
                shard.second.wait_until_in_sync(&shard.first);
                shard.first.terminate();
                wait_until("the empty replica takes over", SOON, || shard.second.is_master());
                insert_dump(&shard.first, "{b}imported");
                shard.first.restart();
                wait_until("the replica has the key", SOON, || {
                    // The Sentinels disconnect its clients when they demote it.
                    shard.second.try_call(&["DBSIZE"]).is_ok_and(|reply| reply.as_i64() == Some(1))
                });
                shard.assert_keys(&["{b}imported"]);
            });
        }
    });
}

#[test]
fn the_old_dump_of_a_replica_is_no_import() {
    let mut shard = Shard::blank_in_cluster(NO_TIMEOUT_MS, "appendonly yes\nrepl-diskless-load swapdb");
    let id = shard.first.id();
    shard.second.ok(&["CLUSTER", "RESET", "SOFT"]);
    insert_dump(&shard.second, "{b}deleted");
    shard.second.ok(&["CLUSTER", "MEET", "127.0.0.1", &shard.first.port.to_string()]);
    wait_until("it knows its master", SOON, || shard.second.ask(&["CLUSTER", "REPLICATE", &id]) == "OK");
    shard.assert_keys(&[]);
    wait_until("it has an AOF", SOON, || shard.second.info("aof_rewrite_in_progress") == "0");
    shard.second.restart();
    shard.assert_keys(&[]);
    assert!(shard.first.is_master());
}

#[test]
fn a_dump_with_only_functions_is_an_import() {
    let (mut shard, source) =
        (Shard::blank_in_cluster(NO_TIMEOUT_MS, "appendonly yes"), Server::start(Kind::Balas, &[]));
    source.call(&["FUNCTION", "LOAD", "#!lua name=imported\nredis.register_function('f', function() end)"]);
    source.ok(&["SAVE"]);
    shard.second.wait_until_in_sync(&shard.first);
    shard.first.terminate();
    fs::copy(source.dir.join("dump.rdb"), shard.first.dir.join("dump.rdb")).unwrap();
    shard.first.restart();
    wait_until("both nodes have the library", SOON, || {
        [&shard.first, &shard.second].iter().all(|node| node.ask_line("FUNCTION LIST").contains("imported"))
    });
}

#[test]
fn a_second_import_does_not_overwrite_the_first_after_a_diskless_sync() {
    balas_tests::missing::needs_linux_build("fast failover");
    let mut shard = Shard::in_cluster(SHORT_TIMEOUT_MS, "save 3600 1\nrepl-diskless-load swapdb");
    shard.first.terminate();
    wait_until("the replica takes over", SOON, || shard.second.is_master());
    insert_dump(&shard.first, "{b}imported");
    shard.first.restart();
    shard.assert_keys(&["{b}old"]);
    shard.first.kill();
    fs::write(shard.first.dir.join("dump.rdb"), "another file").unwrap();
    assert_eq!(kept_keys(&shard.first, SAVES), ["{b}imported"]);
}

#[test]
fn a_master_that_was_rolled_back_keeps_its_files_and_logs_how_they_come_back() {
    in_both(NO_TIMEOUT_MS, SAVES, |mut shard| {
        let copy = snapshot(&shard.first);
        shard.first.call(&["RENAME", "{b}old", "{b}wrong"]);
        shard.second.wait_until_in_sync(&shard.first);
        shard.first.terminate();
        copy_files(&copy, &shard.first.dir);
        shard.first.restart();
        wait_until("the replica wins", SOON, || shard.first.is_linked());
        shard.assert_keys(&["{b}wrong"]);
        assert_eq!(kept_keys(&shard.first, SAVES), ["{b}old"]);

        let log = shard.first.log();
        let command = log.lines().find_map(|line| line.split_once("restart this node: ")).unwrap().1;
        assert!(Command::new("sh").args(["-c", command]).status().unwrap().success());
        shard.first.restart();
        wait_until("the other node copies it", SOON, || shard.second.is_linked());
        shard.assert_keys(&["{b}old"]);
        assert_eq!(kept_keys(&shard.second, SAVES), ["{b}wrong"]);
    });
}

#[test]
fn a_shard_that_is_rolled_back_across_a_failover_finds_a_master() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    let copies = [&shard.first, &shard.second].map(snapshot);
    shard.fail_over();
    wait_until_writable(&shard.second, "{b}later");
    wait_until("the other masters know the successor", SOON, || {
        shard.others.iter().all(|other| other.ask_line("GET {b}later").ends_with(&shard.second.address()))
    });
    for (node, copy) in [&mut shard.first, &mut shard.second].into_iter().zip(&copies) {
        node.terminate();
        copy_files(copy, &node.dir);
    }
    shard.first.restart();
    shard.second.restart();
    wait_until("one node serves", SOON, || {
        [&shard.first, &shard.second].iter().any(|node| node.ask_line("SET {b}old 2") == "OK")
            && shard.first.is_linked() != shard.second.is_linked()
    });
    shard.assert_keys(&["{b}old"]);
}

#[test]
fn a_clone_does_not_take_the_place_of_a_node_that_answers() {
    let shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    let mut clone = Server::new(Kind::Balas, &["cluster-enabled yes"]);
    fs::copy(shard.first.dir.join("nodes.conf"), clone.dir.join("nodes.conf")).unwrap();
    clone.restart();
    wait_until("the clone knows what it is", SOON, || clone.info("restart_wait") == "duplicate-id");
    let reply = clone.ask_line("SET {b}old 2");
    assert!(reply.starts_with("-CLUSTERDOWN") && reply.contains("a copy of the nodes.conf"), "{reply}");
    for other in shard.others.iter().chain([&shard.second]) {
        assert_eq!(other.ask_line("GET {b}old"), format!("-MOVED 3300 {}", shard.first.address()));
    }
    shard.first.ok(&["SET", "{b}old", "2"]);
    assert_only_problem(&clone, "a copy of the nodes.conf");
}

#[track_caller]
fn assert_only_problem(node: &Server, problem: &str) {
    let output = balas(&format!("cluster check {}", node.address()));
    assert_eq!(output.1.matches("PROBLEM").count(), 1, "{}", output.1);
    assert_output(output, 1, problem);
}

#[test]
fn check_on_a_removed_master_does_not_blame_the_cluster() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let removed = &cluster.nodes[1];
    cluster.nodes[0].ok(&["CLUSTER", "FORGET", &removed.id()]);
    assert_only_problem(removed, "the other nodes do not know");
    removed.ok(&["CLUSTER", "RESET"]);
    assert_only_problem(removed, "was removed from its cluster");
}

#[test]
fn a_waiting_master_names_the_cause_and_check_prints_the_command_that_ends_the_wait() {
    balas_tests::missing::needs_linux_build("fast failover");
    in_both(NO_TIMEOUT_MS, SAVES, |mut shard| {
        shard.save_and_crash_master();
        wait_until_writable(&shard.second, "{b}lost");
        shard.second.kill();
        shard.second.restart();
        wait_until("a write fails with the cause", SOON, || {
            let reply = shard.second.ask_line("SET {b}new 1");
            assert!(reply.starts_with("-CLUSTERDOWN") || reply.starts_with("-TRYAGAIN"), "{reply}");
            reply.contains("waits for")
        });
        let address = shard.second.address();
        let advice = format!(" --data-from {address}");
        let [_, output] = ["status", "check"].map(|name| {
            let output = balas(&shard.tool(name));
            assert_output(output.clone(), 1, &advice);
            output.1
        });
        let command = output.split_once("run: ").unwrap().1.split_once(&advice).unwrap().0;
        let command =
            &command[command.find("cluster recover").or(command.find("sentinel recover")).unwrap()..];
        assert_output(balas(&format!("{command}{advice}")), 1, "nothing has changed");
        assert_output(balas(&format!("{command}{advice} --yes")), 0, &format!("{address} is the master"));
        shard.second.ok(&["SET", "{b}new", "1"]);
        shard.first.restart();
        shard.assert_keys(&["{b}new"]);
        assert_eq!(kept_keys(&shard.first, SAVES), ["{b}old"]);
    });
}

#[test]
fn recover_makes_the_data_of_a_replica_win_over_that_of_a_running_master() {
    in_both(NO_TIMEOUT_MS, "appendonly yes", |shard| {
        // The replica misses the next write.
        shard.second.ok(&["CONFIG", "SET", "masteruser", "unknown", "masterauth", "wrong"]);
        shard.second.call(&["CLIENT", "KILL", "TYPE", "master"]);
        shard.first.call(&["RENAME", "{b}old", "{b}wrong"]);
        let recover = format!("{} --data-from {}", shard.tool("recover"), shard.second.address());
        assert_output(
            balas(&format!("{recover} --dry-run")),
            0,
            &format!("Deletes on {}", shard.first.address()),
        );
        assert!(shard.first.is_master());
        for _ in 0..2 {
            assert_output(balas(&format!("{recover} --yes")), 0, "1 of 1 other node synced from it");
            assert!(shard.second.log().contains("An operator has chosen the dataset"));
            assert_eq!(shard.first.call(&["KEYS", "*"]).texts(), ["{b}old"]);
        }
        assert_eq!(kept_keys(&shard.first, "appendonly yes"), ["{b}wrong"]);
    });
}

/// Restarts the successor that the first node has missed, and checks that its data loses and is kept.
fn assert_successor_yields(shard: &mut Shard) {
    shard.second.restart();
    shard.assert_keys(&["{b}old"]);
    assert_eq!(kept_keys(&shard.second, "appendonly yes"), ["{b}abandoned", "{b}old"]);
}

#[test]
fn recover_holds_when_masters_return_that_have_seen_later_failovers() {
    let mut shard = Shard::in_cluster(2000, "appendonly yes");
    shard.first.kill();
    wait_until_writable(&shard.second, "{b}abandoned");
    // The successor gets an epoch that is more than one above the last that the first master knows.
    for node in [&shard.others[0], &shard.second] {
        wait_until("its epoch grows", SOON, || node.ask_line("CLUSTER BUMPEPOCH").starts_with("BUMPED"));
    }
    shard.others.iter_mut().chain([&mut shard.second]).for_each(Server::kill);

    shard.first.restart();
    let recover = format!("cluster recover {0} --data-from {0}", shard.first.address());
    let (_, plan) = balas(&format!("{recover} --dry-run"));
    assert!(plan.contains("half of the masters are unreachable"), "{plan}");
    // The other slots have no master.
    assert_output(balas(&format!("{recover} --yes")), 1, "is the master, with 1 key");

    shard.others.iter_mut().for_each(Server::restart);
    wait_until_writable(&shard.first, "{b}old");
    assert_successor_yields(&mut shard);
}

#[test]
fn recover_holds_when_sentinels_return_that_have_seen_later_failovers() {
    let mut shard = Shard::under_sentinel(2000, "appendonly yes");
    let start = |sentinel: &mut Server| {
        launch(sentinel);
        sentinel.wait_until_ready();
    };
    shard.others[0].kill();
    shard.first.kill();
    wait_until_writable(&shard.second, "{b}abandoned");
    // The successor gets an epoch that is more than one above the last that the first Sentinel knows.
    let order = format!("SENTINEL FAILOVER m TO 127.0.0.1 {}", shard.second.port);
    shard.others[1..].iter().for_each(|sentinel| assert_eq!(sentinel.ask_line(&order), "OK"));
    shard.others[1..].iter_mut().chain([&mut shard.second]).for_each(Server::kill);

    shard.first.restart();
    start(&mut shard.others[0]);
    let recover = format!("{} --data-from {}", shard.tool("recover"), shard.first.address());
    assert_output(balas(&format!("{recover} --yes")), 0, "is the master, with 1 key");

    wait_until_writable(&shard.first, "{b}old");
    shard.others[1..].iter_mut().for_each(start);
    wait_until("the Sentinels agree", SOON, || {
        shard.others.iter().all(|sentinel| Group::named_port(sentinel) == shard.first.port)
    });
    assert!(!shard.others[0].log().contains("+config-update-from"), "{}", shard.others[0].log());
    assert_successor_yields(&mut shard);
}

#[test]
fn a_cluster_node_without_nodes_conf_does_not_inherit_the_history_in_its_directory() {
    let mut node = Server::start(Kind::Balas, &["cluster-enabled yes", "appendonly yes"]);
    node.call(&["FUNCTION", "LOAD", "#!lua name=old\nredis.register_function('f', function() end)"]);
    node.terminate();
    assert!(!record(&node).contains("blank"));
    fs::remove_file(node.dir.join("nodes.conf")).unwrap();
    fs::remove_dir_all(node.dir.join("appendonlydir")).unwrap();
    node.restart();
    node.terminate();
    insert_dump(&node, "imported");
    node.restart();
    assert_eq!(node.ask_line("DBSIZE"), "1");
}
