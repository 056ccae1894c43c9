//! `balas backup`, and what `balas restore` makes of its files.

use super::manager::{balas, command};
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::dataset::{Dataset, assert_same, cluster_dataset, dataset, fill, fill_server};
use balas_tests::dir::TempDir;
use balas_tests::load::Router;
use balas_tests::operate::wait_for;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) const LIBRARY: &str =
    "#!lua name=greetings\nredis.register_function('hello', function() return 'hi' end)";

/// One key for each of three shards, in their order.
const ORDERED: [&str; 3] = ["order:{b}", "order:{c}", "order:{a}"];

/// A process that does not outlive its test.
pub(super) struct Tool(Option<Child>);

impl Tool {
    pub(super) fn start(line: &str) -> Tool {
        Tool::spawn(command(Kind::Balas, line))
    }

    pub(super) fn spawn(mut command: Command) -> Tool {
        Tool(Some(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()))
    }

    pub(super) fn signal(&self, name: &str) {
        balas_tests::process::signal(self.0.as_ref().unwrap().id(), name);
    }

    pub(super) fn has_ended(&mut self) -> bool {
        self.0.as_mut().unwrap().try_wait().unwrap().is_some()
    }

    pub(super) fn finish(mut self) -> (Option<i32>, String) {
        text(self.0.take().unwrap().wait_with_output().unwrap())
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

pub(super) fn formed(kind: Kind, masters: usize) -> Cluster {
    let cluster = Cluster::start(&vec![kind; masters], &[]);
    cluster.form(masters);
    cluster
}

pub(super) fn fill_cluster(cluster: &Cluster, count: usize) -> Dataset {
    let mut router = Router::new(cluster.ports());
    fill("data", count, |key, argv| router.call(key, argv));
    cluster_dataset(cluster)
}

/// Restores a backup into a new server, and returns its keys.
fn restored(directory: &str) -> Dataset {
    let server = Server::start(Kind::Balas, &[]);
    assert_output(balas(&format!("restore {directory} {}", server.address())), 0, "The restore is complete");
    dataset(&mut server.client())
}

/// Sets the flag also if the test fails.
pub(super) struct SetAtEnd<'s>(pub &'s AtomicBool);

impl Drop for SetAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_backup_under_writes_is_of_one_moment_and_fits_other_clusters() {
    let (cluster, dir) = (Cluster::of_six(&[]), TempDir::new());
    let expected = fill_cluster(&cluster, 12);
    assert_eq!(ORDERED.map(|key| cluster.owner_of(key)), [0, 1, 2]);
    cluster.nodes[..3]
        .iter()
        .for_each(|node| assert_eq!(node.ask(&["FUNCTION", "LOAD", LIBRARY]), "greetings"));
    cluster.nodes.iter().for_each(|node| node.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "100"]));
    let (is_done, mut router) = (AtomicBool::new(false), Router::new(cluster.ports()));
    let mut count = move || ORDERED.map(|key| assert!(!router.call(key, &["INCR", key]).is_error()));
    count();
    std::thread::scope(|scope| {
        let _end = SetAtEnd(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                count();
            }
        });
        for (number, options) in ["", " --from-masters"].repeat(3).into_iter().enumerate() {
            let line =
                format!("backup {} {}{options}", cluster.nodes[4].address(), dir.file(&number.to_string()));
            assert_output(balas(&line), 0, "The snapshot is consistent across shards");
        }
    });
    assert!(cluster.nodes[3..].iter().any(|replica| replica.info_number("sync_full") > 0));
    let mut all = Dataset::new();
    for number in 0..6 {
        all = restored(&dir.file(&number.to_string()));
        let [first, second, third] = ORDERED.map(|key| all[key].value.to_string().parse::<u64>().unwrap());
        assert!(first >= second && second >= third && third + 1 >= first, "{first}, {second}, {third}");
    }
    let mut unchanged = all.clone();
    unchanged.retain(|key, _| !ORDERED.contains(&key.as_str()));
    assert_same("the backup", &expected, &unchanged);

    let last = dir.file("5");
    assert_output(balas(&format!("backup --verify {last}")), 0, &format!("intact: {} keys", all.len()));
    for (kind, masters) in
        [(Kind::Balas, 4), (Kind::Valkey9, 2)].into_iter().filter(|(kind, _)| kind.is_installed())
    {
        let target = formed(kind, masters);
        let done = format!("Restored {0} keys and 1 function library. The target has {0} keys.", all.len());
        assert_output(balas(&format!("restore {last} {}", target.nodes[0].address())), 0, &done);
        assert_same("the restored cluster", &all, &cluster_dataset(&target));
        target.nodes.iter().for_each(|node| assert_eq!(node.ask_line("FCALL hello 0"), "hi"));
    }
}

#[test]
fn a_killed_backup_leaves_nothing_behind_and_a_failed_node_is_replaced() {
    let (mut cluster, dir) = (Cluster::of_six(&[]), TempDir::new());
    let (expected, seed, directory) = (fill_cluster(&cluster, 12), cluster.nodes[0].address(), dir.file("b"));
    let line = format!("backup {seed} {directory}");
    let start_slowly = |cluster: &Cluster| {
        let slow = [&cluster.nodes[1], &cluster.nodes[4]];
        slow.iter().for_each(|node| node.ok(&["CONFIG", "SET", "rdb-key-save-delay", "10000000"]));
        let tool = Tool::start(&line);
        wait_until("a snapshot runs", SOON, || {
            slow.iter().any(|node| node.info("rdb_bgsave_in_progress") == "1")
        });
        tool
    };
    let tool = start_slowly(&cluster);
    assert_output(balas(&line), 1, "another backup is writing");
    drop(tool);
    cluster.nodes.iter().for_each(|node| wait_for(node, "rdb_bgsave_in_progress", "0"));
    assert_output(balas(&format!("restore {directory} {seed} --replace")), 1, "not a complete backup");
    assert_same("the cluster", &expected, &cluster_dataset(&cluster));

    let tool = start_slowly(&cluster);
    cluster.nodes[1].ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    cluster.nodes[4].kill();
    assert_output(tool.finish(), 0, "The snapshot is consistent across shards");
    assert_same("the backup", &expected, &restored(&directory));
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 4);
    assert_output(balas(&line), 1, "already has manifest.json");
}

#[test]
fn the_pause_of_a_backup_ends_with_its_connection_or_its_time() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    let (mut tool, mut other, mut writer) = (server.client(), server.client(), server.client());
    assert!(other.call_line("REPLCONF backup-pause 10001").is_error());
    assert_eq!(tool.call_line("REPLCONF backup-pause 10000").items().len(), 2);
    assert!(other.call_line("REPLCONF backup-pause 1").to_string().starts_with("-TRYAGAIN"));
    assert_eq!(other.call_line("REPLCONF backup-pause 0").as_i64(), Some(0));
    other.ok(&["CLIENT", "UNPAUSE"]);
    writer.send(&["INCR", "n"]);
    wait_for(&server, "blocked_clients", "1");
    assert_eq!(other.call_line("EXISTS n").as_i64(), Some(0));
    let connected = server.info_number("connected_clients");
    drop(tool);
    wait_until("the connection is closed", SOON, || server.info_number("connected_clients") < connected);
    assert_eq!(writer.receive().as_i64(), Some(1));

    assert_eq!(other.call_line("REPLCONF backup-pause 20").items().len(), 2);
    assert_eq!(writer.call_line("INCR n").as_i64(), Some(2));
    assert_eq!(other.call_line("REPLCONF backup-pause 0").as_i64(), Some(0));
}

#[test]
fn writes_beyond_the_buffer_limit_do_not_end_a_backup() {
    let limits = [
        "client-output-buffer-limit replica 64kb 0 0",
        "repl-backlog-size 16kb",
        "rdb-key-save-delay 10000000",
    ];
    let (server, dir) = (Server::start(Kind::Balas, &limits), TempDir::new());
    fill_server(&mut server.client(), "data", 1);
    let expected = dataset(&mut server.client());
    let tool = Tool::start(&format!("backup {} {} --wait 0", server.address(), dir.file("b")));
    wait_for(&server, "repl_backlog_active", "1");
    (0..10).for_each(|_| server.ok(&["SET", "later", &"x".repeat(100_000)]));
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    assert_output(tool.finish(), 0, "Saved 14 keys");
    assert_same("the backup", &expected, &restored(&dir.file("b")));
}

#[test]
fn a_migration_gives_a_right_backup_or_an_error() {
    let (cluster, dir) = (formed(Kind::Balas, 2), TempDir::new());
    let (expected, [source, target]) = (fill_cluster(&cluster, 40), [&cluster.nodes[0], &cluster.nodes[1]]);
    let backup = |name: &str| balas(&format!("backup {} {} --wait 0", source.address(), dir.file(name)));
    start_migration(0, source, target);
    assert_output(backup("open"), 1, "is migrating slots key by key");
    assert_eq!(std::fs::read_dir(dir.join("open")).unwrap().count(), 0);
    cluster.nodes.iter().for_each(|node| node.ok(&["CLUSTER", "SETSLOT", "0", "STABLE"]));

    for (number, (from, to)) in [(source, target), (target, source)].into_iter().enumerate() {
        let directory = dir.file(&number.to_string());
        let tool = Tool::start(&format!("backup {} {directory}", source.address()));
        from.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "4000", "NODE", &to.id()]);
        assert_output(tool.finish(), 0, &format!("Saved {} keys", expected.len()));
        assert_same("the backup", &expected, &restored(&directory));
        wait_until("the slots have moved", SOON, || {
            cluster.nodes.iter().all(|node| !node.ask_line("INFO everything").contains("slot_migration0:"))
        });
        cluster.wait_ok();
    }
}

#[test]
fn stock_clusters_and_sentinel_groups_are_saved() {
    let (cluster, dir) = (formed(Kind::Stock, 2), TempDir::new());
    let expected = fill_cluster(&cluster, 8);
    for (name, options) in [("together", ""), ("serial", " --one-by-one")] {
        let line = format!("backup {} {}{options}", cluster.nodes[0].address(), dir.file(name));
        assert_output(balas(&line), 0, "Each shard was saved at a different point in time");
        assert_same(name, &expected, &restored(&dir.file(name)));
    }

    let group = Group::start(&[Kind::Stock; 2], &[Kind::Balas], &[]);
    let sentinel = group.sentinels[0].address();
    assert_output(balas(&format!("restore {} {sentinel}", dir.file("serial"))), 0, "is complete");
    assert_output(balas(&format!("backup {sentinel} {}", dir.file("group"))), 0, &group.servers[1].address());
    assert_same("the group", &expected, &restored(&dir.file("group")));

    // The backup of one shard replaces only its own slots.
    let (one, seed) = (dir.file("one"), cluster.nodes[1].address());
    assert_output(balas(&format!("backup {seed} {one} --only-node")), 0, "only 8192 of the 16384 slots");
    assert_output(balas(&format!("restore {one} {seed} --replace")), 0, "only 8192 of the 16384 slots");
    assert_same("the cluster", &expected, &cluster_dataset(&cluster));
}

#[test]
fn a_backup_writes_no_file_on_a_stock_server_and_needs_a_directory() {
    let (server, dir) = (Server::start(Kind::Stock, &["repl-diskless-sync-delay 0"]), TempDir::new());
    server.ok(&["SET", "key", "1"]);
    assert_output(balas(&format!("backup {}", server.address())), 1, "specify a directory after the address");
    assert_output(
        balas(&format!("backup -u redis://{} {}", server.address(), dir.file("b"))),
        0,
        "Saved 1 key",
    );
    assert!(server.log().contains("with target: replicas sockets") && server.info("rdb_saves") == "0");
}

#[test]
fn a_url_is_no_directory() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    for line in
        ["backup NODE gs://a/b", "backup NODE file:///b", "backup --verify gs://a", "restore gs://a/b NODE"]
    {
        let mut tool = command(Kind::Balas, &line.replace("NODE", &server.address()));
        assert_output(
            text(tool.current_dir(dir.join("")).output().unwrap()),
            1,
            "not a URL that starts with",
        );
    }
    assert_eq!(std::fs::read_dir(dir.join("")).unwrap().count(), 0);
}

#[test]
fn a_replica_without_its_master_is_saved_only_on_request() {
    let (mut master, dir) = (Server::start_for_replication(Kind::Balas, &[]), TempDir::new());
    fill_server(&mut master.client(), "data", 1);
    let (expected, follows) = (dataset(&mut master.client()), format!("replicaof 127.0.0.1 {}", master.port));
    // The snapshot outlasts an attempt to connect.
    let replica = Server::start(Kind::Balas, &[&follows, "rdb-key-save-delay 100000"]);
    replica.wait_until_in_sync(&master);
    master.kill();
    wait_for(&replica, "master_link_status", "down");
    let backup = |node: &Server, options| {
        balas(&format!("backup {} {} --wait 0{options}", node.address(), dir.file("b")))
    };
    assert_output(backup(&Server::start(Kind::Balas, &[&follows]), " --only-node"), 1, "NOMASTERLINK");
    assert_output(backup(&replica, ""), 1, "Pass --only-node");
    assert_output(backup(&replica, " --only-node"), 0, "may be missing recent writes");
    assert_same("the backup", &expected, &restored(&dir.file("b")));
}

#[test]
fn sentinels_do_not_take_a_backup_for_a_replica() {
    for kind in
        [Kind::Balas, Kind::Stock, Kind::Redis8, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed())
    {
        let stock = if kind == Kind::Balas { Kind::Stock } else { kind };
        let (group, dir) = (Group::start(&[kind; 2], &[Kind::Balas, stock], &[]), TempDir::new());
        let master = &group.servers[0];
        fill_server(&mut master.client(), "data", 1);
        master.ok(&["CONFIG", "SET", "rdb-key-save-delay", "10000000"]);
        let tool = Tool::start(&format!("backup {} {} --from-masters", master.address(), dir.file("b")));
        wait_for(master, "rdb_bgsave_in_progress", "1");
        for sentinel in &group.sentinels {
            // A Sentinel asks a new master for INFO at once.
            sentinel.ok(&["SENTINEL", "MONITOR", "again", "127.0.0.1", &master.port.to_string(), "9"]);
            let replicas = || sentinel.call(&["SENTINEL", "REPLICAS", "again"]).items().len();
            wait_until("the replica is found", SOON, || replicas() > 0);
            assert_eq!(replicas(), 1, "{kind:?}");
        }
        drop(tool);
        // This ends the child process of a stock server.
        master.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
        master.ok(&["FLUSHALL"]);
        wait_for(master, "rdb_bgsave_in_progress", "0");
    }
}
