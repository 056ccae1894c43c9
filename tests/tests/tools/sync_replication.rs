//! The tools with `replication-mode sync`.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server, free_ports};
use balas_tests::wait::{SOON, wait_until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const SYNC: &str = "replication-mode sync";

/// Runs `balas …` in a directory, and stops the cluster of that directory when it is dropped.
struct Tools(TempDir);

impl Tools {
    fn new() -> Tools {
        Tools(TempDir::new())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(Kind::Balas.program());
        command.args(line.split(' ')).current_dir(&self.0).env_remove("REDISCLI_AUTH");
        command
    }

    fn run(&self, line: &str) -> (Option<i32>, String) {
        text(self.command(line).output().expect("balas runs"))
    }

    /// Repeats a command until it has this exit code, and its output contains `expected`. Returns the output.
    #[track_caller]
    fn wait_for(&self, line: &str, code: i32, expected: &str) -> String {
        let mut last = (None, String::new());
        wait_until(&format!("'{line}' prints '{expected}'"), SOON, || {
            let output = self.run(line);
            if output != last {
                println!("{}", output.1);
            }
            last = output;
            last.0 == Some(code) && last.1.contains(expected)
        });
        last.1
    }
}

impl Drop for Tools {
    fn drop(&mut self) {
        self.run("cluster down");
    }
}

fn wait_for_status(node: &Server, status: &str) {
    wait_until(status, SOON, || node.info("in_sync_status") == status);
}

#[test]
fn up_waits_for_the_members_and_the_failover_test_loses_no_write() {
    let (tools, port) = (Tools::new(), free_ports(6));
    assert_output(tools.run("cluster up --sync --min-sync-replicas 2"), 1, "requires at least --replicas 2");
    let statuses = |(code, output): (Option<i32>, String)| {
        assert_eq!(code, Some(0), "{output}");
        let report: Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
        assert_eq!(report["warnings"], json!([]));
        [0, 3].map(|node| report["nodes"][node]["in_sync"]["status"].clone())
    };
    let up = tools.run(&format!("cluster up --sync --detach --json --port {port}"));
    assert_eq!(statuses(up), ["replicated", "member"]);
    assert_output(tools.run("cluster up --sync --min-sync-replicas 1"), 1, "with min-sync-replicas 0");

    let (code, top) = tools.run(&format!("top 127.0.0.1:{port} --once -i 0.5"));
    let top = top.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in ["6 nodes, sync", "MODE SYNC WAITS UNACK", "sync replicated 0", "sync member - -"] {
        assert_output((code, top.clone()), 0, expected);
    }

    let test = tools.run("cluster failover-test");
    assert!(!test.1.contains(" 0 of 0 "), "{}", test.1);
    assert_output(test, 0, "was killed: 0 of ");
    let status = tools.run(&format!("cluster status 127.0.0.1:{port} --json"));
    assert_eq!(statuses(status), ["member", "replicated"]);
}

#[test]
fn check_says_why_a_shard_is_unsafe_and_how_to_accept_a_loss() {
    let (tools, mut cluster) = (Tools::new(), Cluster::of_six(&[SYNC]));
    let [master, seed, replica] = [0, 1, 3].map(|node| cluster.nodes[node].address());
    let check = format!("cluster check {seed}");
    assert!(!tools.wait_for(&check, 0, "healthy").contains("WARNING"));

    cluster.nodes[3].ok(&["CONFIG", "SET", "replication-mode", "async"]);
    assert_output(tools.run(&check), 0, &format!("sync on {master}, but async on {replica}"));

    cluster.nodes[3].kill();
    wait_for_status(&cluster.nodes[0], "alone");
    assert_output(tools.run(&check), 1, &format!("WARNING: master {master} is alone"));
    cluster.nodes[0].ok(&["SET", "b", "only on the master"]);
    cluster.nodes[0].ok(&["CONFIG", "SET", "min-sync-replicas", "1"]);
    tools.wait_for(&check, 1, &format!("master {master} has no replica, and writes are rejected"));

    cluster.nodes[0].kill();
    cluster.nodes[3].restart();
    tools.wait_for(&check, 1, &format!("send CLUSTER FAILOVER FORCE to {replica}"));
    let fix = tools.run(&format!("cluster fix {seed} --abandon-unreachable"));
    assert_output(fix, 1, "this can lose acknowledged writes");
    cluster.nodes[3].ok(&["CLUSTER", "FAILOVER", "FORCE"]);
    tools.wait_for(&check, 1, &format!("master {replica} is alone"));
}

#[test]
fn a_member_for_which_a_restarted_master_waits_is_not_removed() {
    let (tools, mut cluster) = (Tools::new(), Cluster::of_six(&[SYNC]));
    let (seed, id) = (cluster.nodes[1].address(), cluster.nodes[3].id());
    tools.wait_for(&format!("cluster check {seed}"), 0, "healthy");
    // The master must not see the end of its replica, and the replica must not take over.
    [0, 3].into_iter().for_each(|node| cluster.nodes[node].pause());
    [0, 3].into_iter().for_each(|node| cluster.nodes[node].kill());
    cluster.nodes[0].restart();
    wait_for_status(&cluster.nodes[0], "waiting");
    let check = tools.wait_for(&format!("cluster check {seed}"), 1, "serves no keys");
    assert!(check.contains("WARNING"), "{check}");
    for line in [format!("cli --cluster del-node {seed} {id}"), format!("cluster remove-node {id} {seed}")] {
        assert_output(tools.run(&line), 1, &format!("send it CLUSTER FORGET {id}"));
    }
    assert_eq!(cluster.nodes[0].info("in_sync_status"), "waiting");
}

#[test]
fn a_new_master_that_needs_a_replica_gets_its_slots_and_functions_with_that() {
    add_shard_with([SYNC, "min-sync-replicas 1"]);
    add_shard_with(["min-replicas-to-write 1", "min-replicas-max-lag 100"]);
}

fn add_shard_with(directives: [&str; 2]) {
    let tools = Tools::new();
    let (cluster, new) = (Cluster::of_six(&directives), Cluster::start(&[Kind::Balas; 2], &directives));
    let [seed, master, replica] = [&cluster.nodes[0], &new.nodes[0], &new.nodes[1]].map(Server::address);
    tools.wait_for(&format!("cluster check {seed}"), 0, "healthy");
    let library = "#!lua name=lib\nredis.register_function('one', function() return 'one' end)";
    cluster.nodes[0].ask(&["FUNCTION", "LOAD", library]);
    assert_output(tools.run(&format!("cluster add-node {master} {seed}")), 0, "a master with 0 slots");
    assert_output(tools.run(&format!("cluster add-node {replica} {seed} --replica")), 0, "Done: 4096 slots");
    assert_eq!(new.nodes[0].ask_line("FCALL one 0"), "one");
    let removal = tools.run(&format!("cluster remove-node {replica} --dry-run"));
    assert_output(removal.clone(), 0, &format!("{master} will have no replica"));
    assert_output(removal, 0, &format!("{master} will then reject writes"));
}

#[test]
fn a_new_master_gets_its_replica_although_another_shard_lacks_one_for_a_moment() {
    let (tools, directives) = (Tools::new(), [SYNC, "min-sync-replicas 1"]);
    let (mut cluster, new) = (Cluster::of_six(&directives), Cluster::start(&[Kind::Balas; 2], &directives));
    let [seed, master, replica] = [&cluster.nodes[0], &new.nodes[0], &new.nodes[1]].map(Server::address);
    tools.wait_for(&format!("cluster check {seed}"), 0, "healthy");
    assert_output(tools.run(&format!("cluster add-node {master} {seed}")), 0, "a master with 0 slots");
    cluster.nodes[3].kill();
    let add = format!("cluster add-node {replica} {seed}");
    tools.wait_for(&format!("{add} --replica-of {master} --dry-run"), 0, "still has too few replicas");

    let mut tool = tools.command(&format!("{add} --replica")).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(tool.stdout.take().unwrap()).lines().map(Result::unwrap);
    let has_waited = lines.any(|line| line.contains(&format!("{master} needs the replica")));
    cluster.nodes[3].restart();
    let rest: String = lines.collect();
    assert_output((tool.wait().unwrap().code(), rest), 0, "Done: 4096 slots");
    assert!(has_waited);
}

#[test]
fn the_tools_name_a_master_in_another_mode_among_synchronous_ones() {
    let (tools, cluster, new) = (Tools::new(), Cluster::of_six(&[SYNC]), Cluster::start(&[Kind::Balas], &[]));
    let (seed, master) = (cluster.nodes[0].address(), new.nodes[0].address());
    let plan = tools.run(&format!("cluster add-node {master} {seed} --dry-run"));
    assert_output(plan, 0, &format!("Copy replication-mode 'sync' from the other nodes to {master}"));
    let added = tools.run(&format!("cluster add-node {master} {seed} --keep-settings"));
    assert_output(added, 0, &format!("{master} does not use 'replication-mode sync'"));
    tools.wait_for(&format!("cluster check {seed}"), 0, &format!("replication-mode is auto on {master}"));
}

#[test]
fn the_warning_of_a_master_under_a_redis_sentinel_is_a_note() {
    let (tools, group) = (Tools::new(), Group::start(&[Kind::Balas; 2], &[Kind::Stock], &[]));
    group.servers.iter().for_each(|server| server.ok(&["CONFIG", "SET", "replication-mode", "sync"]));
    wait_for_status(&group.servers[0], "replicated");
    let (master, warning) = (group.servers[0].address(), group.servers[0].info("in_sync_warning"));
    assert!(!warning.is_empty());
    let sentinel = group.sentinels[0].address();
    tools.wait_for(&format!("sentinel check {sentinel}"), 1, &format!("note: {master}"));
    let (_, top) = tools.run(&format!("top {sentinel} --once -i 0.5"));
    assert!(top.matches(&warning).count() == 1 && top.contains(" member "), "{top}");
}
