//! Probes and sidecars search INFO for a word, and expect only the lines that Redis has.

use balas_tests::cluster::{Cluster, NO_TIMEOUT};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server, both, free_port};
use balas_tests::wait::{SOON, wait_until};

/// Each word that scripts search for, and the beginnings of the other lines that contain it in Redis. A line that begins
/// with the word and a colon is the one that they want.
const WORDS: &[(&str, &[&str])] = &[
    ("role", &[]),
    ("loading", &["async_loading:", "loading_"]),
    ("master_host", &[]),
    ("master_port", &[]),
    ("master_link_status", &[]),
    ("master_sync_in_progress", &[]),
    ("master_last_io_seconds_ago", &[]),
    ("master_failover_state", &[]),
    (
        "_repl_offset",
        &["master_repl_offset:", "second_repl_offset:", "slave_repl_offset:", "slave_read_repl_offset:"],
    ),
    ("connected_slaves", &[]),
    ("slave_priority", &[]),
    (":ip=", &["slave"]),
    ("online", &["slave"]),
    ("lag=", &["slave"]),
    ("status=", &["master0:"]),
    ("slaves=", &["master0:"]),
    ("sentinels=", &["master0:"]),
    ("keys=", &["db"]),
    ("cluster_enabled", &[]),
    ("cluster_state", &[]),
    ("redis_version", &[]),
    ("redis_mode", &[]),
    ("run_id", &[]),
    ("tcp_port", &[]),
    ("uptime_in_seconds", &[]),
    ("connected_clients", &[]),
    ("rdb_bgsave_in_progress", &[]),
    ("rdb_last_bgsave_status", &[]),
    ("aof_rewrite_in_progress", &[]),
    ("NOPERM", &[]),
];

/// The fields whose values are paths, which can contain any word.
const PATHS: [&str; 2] = ["executable:", "config_file:"];

/// Asserts that each word is only in the lines where Redis has it, and that each of these lines appears once.
#[track_caller]
fn assert_no_other_line_matches(server: &Server) {
    for request in [&["INFO"][..], &["INFO", "all"], &["INFO", "everything"]] {
        let info = server.ask(request);
        assert!(info.starts_with("# Server"), "{info}");
        let lines =
            Vec::from_iter(info.lines().filter(|line| !PATHS.iter().any(|path| line.starts_with(path))));
        for (word, others) in WORDS {
            let is_other = |line: &str| others.iter().any(|start| line.starts_with(start));
            let found = Vec::from_iter(lines.iter().filter(|line| line.contains(word) && !is_other(line)));
            let is_wanted = |line: &&&str| line.starts_with(&format!("{word}:"));
            assert!(found.len() <= 1 && found.iter().all(is_wanted), "{:?}, {word}: {found:#?}", server.kind);
        }
    }
}

#[test]
fn on_a_master_and_its_replica() {
    for kind in both() {
        let [master, replica] = [(); 2].map(|()| Server::start_for_replication(kind, &["appendonly yes"]));
        master.ok(&["SET", "key", "value"]);
        assert_no_other_line_matches(&master);
        replica.replicate(free_port());
        assert_no_other_line_matches(&replica);
        replica.replicate(master.port);
        replica.wait_until_linked();
        assert_no_other_line_matches(&master);
        assert_no_other_line_matches(&replica);
    }
}

#[test]
fn while_loading() {
    for kind in both() {
        let mut server = Server::start_for_replication(kind, &[]);
        server.ok(&["DEBUG", "POPULATE", "10000"]);
        server.ok(&["SAVE"]);
        server.kill();
        server.launch_with(&["key-load-delay 5000", "loading-process-events-interval-bytes 1024"]);
        wait_until("the server loads", SOON, || server.info("loading") == "1");
        assert_no_other_line_matches(&server);
    }
}

#[test]
fn under_sentinel_and_on_a_sentinel() {
    for (kind, directives) in
        [(Kind::Balas, &[][..]), (Kind::Balas, &["replication-mode sync"]), (Kind::Stock, &[])]
    {
        if !kind.is_installed() {
            continue;
        }
        let mut group = Group::start_with(&[kind; 2], directives, &[kind], &[]);
        if kind == Kind::Balas {
            group.wait_for_fast_failover();
        }
        group.servers.iter().chain(&group.sentinels).for_each(assert_no_other_line_matches);

        // A restarted master reports why it waits.
        group.sentinels[0].kill();
        group.servers[0].kill();
        group.servers[0].launch();
        wait_until("the master has started", SOON, || group.servers[0].info("role") == "master");
        group.servers.iter().for_each(assert_no_other_line_matches);
    }
}

#[test]
fn in_a_cluster() {
    for mode in ["replication-mode async", "replication-mode sync"] {
        let mut cluster = Cluster::start(&[Kind::Balas; 4], &[&NO_TIMEOUT[..], &[mode]].concat());
        assert_no_other_line_matches(&cluster.nodes[0]);
        cluster.form(3);
        cluster.nodes.iter().for_each(assert_no_other_line_matches);
        cluster.nodes[3].kill();
        cluster.nodes[0].restart();
        cluster.running().for_each(assert_no_other_line_matches);

        let info = cluster.nodes[0].ask(&["CLUSTER", "INFO"]);
        assert_eq!(info.matches("cluster_state").count(), 1, "{info}");
    }
}

/// A Sentinel of 0.7.0 ignores a status without `role=`, and would treat the server like Redis.
#[test]
fn sentinels_get_the_status_that_older_ones_require() {
    let server = Server::start(Kind::Balas, &[]);
    let mut sentinel = server.client();
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    assert!(sentinel.ask(&["INFO"]).contains("\nsentinel_watch:role="));
    let notice = "balas-notice sentinel=5e1f,verdict=master,sentinels=1,votes=1,hold=1,guard=1";
    assert!(sentinel.ask(&["PUBLISH", "__sentinel__:hello", notice]).starts_with("role="));
    assert!(server.info("sentinel_watch").starts_with("confirmation="));
}
