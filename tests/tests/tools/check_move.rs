//! `balas check-move`, with stock servers.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::unsupported_type::load_module;
use balas_tests::wait::{SOON, wait_until};
use std::process::Command;

fn check(server: &Server, options: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(Kind::Balas.program());
    text(command.args(["check-move", &server.address()]).args(options).output().unwrap())
}

#[track_caller]
fn assert_no_finding(server: &Server, nodes: &str, section: &str) {
    let (code, text) = check(server, &[]);
    let lines = text.lines().filter(|line| !line.starts_with("  new default"));
    assert!(text.starts_with(nodes) && lines.count() == 3, "{text}");
    assert_output((code, text), 0, section);
}

#[test]
fn the_defaults_of_each_server_give_no_finding() {
    for kind in
        [Kind::Balas, Kind::Stock, Kind::Redis8, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed())
    {
        let server = Server::start(kind, &[]);
        for line in ["SET a 1", "LPUSH b 1", "SADD c 1", "HSET d 1 1", "ZADD e 1 1", "XADD f * 1 1", "VSIM"] {
            server.ask_line(line);
        }
        let changes = server.info("rdb_changes_since_last_save");
        assert_no_finding(&server, "Masters: 1, replicas: 0", "Live: a single server");
        assert_eq!(server.info("rdb_changes_since_last_save"), changes);
    }
}

#[test]
fn an_unsupported_type_and_its_commands_are_found_from_any_node() {
    if !Kind::Redis8.is_installed() {
        return;
    }
    let dir = TempDir::new();
    let directives = ["enable-debug-command yes", &load_module(&dir)];
    let group = Group::start_with(&[Kind::Redis8; 2], &directives, &[Kind::Redis8], &[]);
    let (mut master, replica) = (group.servers[0].client(), &group.servers[1]);
    assert_no_finding(&group.sentinels[0], "Masters: 1, replicas: 1, Sentinels: 1", "Live: Sentinel");
    for line in ["SELECT 3", "DEBUG POPULATE 3000", "BF.LOAD points"] {
        assert!(!master.call_line(line).is_error());
    }
    replica.ask_line("BACKUP points");
    for seed in [replica, &group.sentinels[0]] {
        let output = check(seed, &[]);
        assert_output(
            output.clone(),
            1,
            "BLOCKS: the Bloom filters of Valkey: 1 in database 3, such as 'points'",
        );
        assert_output(output.clone(), 1, "BLOCKS: the command BF.LOAD is in use");
        assert_output(output, 1, &format!("BACKUP is in use ({})", replica.address()));
    }
}

#[test]
fn the_new_defaults_that_apply_are_shown_with_the_settings_of_the_manual() {
    let settings = |server: &Server| {
        let text = check(server, &[]).1;
        let lines = text.lines().filter(|line| line.starts_with("  new default"));
        Vec::from_iter(lines.map(|line| line.split('\'').nth(1).unwrap().to_owned()))
    };
    let has = |all: &[String], name: &str| all.iter().any(|setting| setting.starts_with(name));
    let cache = settings(&Server::start(Kind::Stock, &["save ''"]));
    assert!(
        !["replication-mode", "appendonly", "shutdown"].iter().any(|name| has(&cache, name)),
        "{cache:?}"
    );
    assert_eq!(settings(&Server::start(Kind::Balas, &[])), [""; 0]);

    let directives = ["save ''", "save 3600 1 300 100 60 10000", "shutdown-on-sigterm default"];
    let group = Group::start_with(&[Kind::Stock; 2], &directives, &[Kind::Stock], &[]);
    wait_until("the Sentinel has subscribed", SOON, || has(&settings(&group.sentinels[0]), "shutdown"));
    let shown = settings(&group.sentinels[0]);
    assert!(["replication-mode", "appendonly", "sentinel"].iter().all(|name| has(&shown, name)), "{shown:?}");
    for setting in shown {
        let page = include_str!("../../../docs/reference/compatibility.md");
        assert!(page.contains(&format!("`{setting}`")), "{setting}");
    }
}

#[test]
fn all_nodes_of_a_cluster_must_answer() {
    let mut cluster = Cluster::start(&[Kind::Stock; 2], &["cluster-node-timeout 60000"]);
    cluster.form(2);
    assert_no_finding(&cluster.nodes[0], "Masters: 2", "Live: a cluster");
    cluster.nodes[1].ok(&["CONFIG", "SET", "crash-log-enabled", "no"]);
    assert_output(check(&cluster.nodes[0], &[]), 0, "note: crash-log-enabled has no effect");
    cluster.nodes[1].kill();
    assert_output(check(&cluster.nodes[0], &[]), 1, "NOT CHECKED: the node");
}

#[test]
fn a_refused_command_leaves_the_check_incomplete() {
    let server = Server::start(Kind::Stock, &["user app on >secret ~* +@all -config"]);
    assert_output(check(&server, &["--user", "app", "-a", "secret"]), 1, "NOT CHECKED: CONFIG GET *: NOPERM");
}

#[test]
fn a_server_that_refuses_replicas_cannot_move_live() {
    const NOBODY: &str = "BLOCKS: no user may run PSYNC";
    for (directives, code, finding) in [
        ("rename-command PSYNC ''", 1, "BLOCKS: it does not support PSYNC"),
        ("rename-command PSYNC secret", 1, "BLOCKS: it does not support PSYNC"),
        ("rename-command REPLCONF secret", 1, "BLOCKS: it does not support REPLCONF"),
        ("user default on nopass ~* +@all -psync -acl|dryrun", 1, NOBODY),
        (
            "user default on nopass ~* +@all -replconf\nuser locked on +@all\nuser gone off nopass +@all",
            1,
            NOBODY,
        ),
        (
            "user default on nopass ~* +@all -psync\nuser copy on >a +psync +replconf",
            0,
            "choose one that may: copy",
        ),
    ] {
        let server = Server::start(Kind::Stock, &[directives]);
        assert_output(check(&server, &[]), code, finding);
        assert_eq!(server.info("sync_full"), "0");
    }
}

#[test]
fn an_aof_needs_a_check_on_its_machine() {
    let server = Server::start(Kind::Stock, &["appendonly yes"]);
    assert_output(check(&server, &[]), 0, "balas check-config --load-data'");
}

#[test]
fn databases_and_commands_with_several_keys_matter_in_a_cluster() {
    for kind in [Kind::Balas, Kind::Stock] {
        let server = Server::start(kind, &[]);
        let mut client = server.client();
        for line in ["SELECT 0", "MSET a 1 b 2", "GET a", "RENAME b c", "MULTI", "EXEC", "KEYS *"] {
            assert!(!client.call_line(line).is_error());
        }
        assert_output(check(&server, &["--to-cluster"]), 0, "in different slots: EXEC, MSET, RENAME (");
        client.call_line("MOVE a 2");
        let output = check(&server, &["--to-cluster"]);
        assert_output(output.clone(), 1, "BLOCKS: database 2 has 1 key,");
        assert_output(output, 1, "BLOCKS: multi-database commands are in use: MOVE");
        assert_eq!(check(&server, &[]).0, Some(0));
    }
}

#[test]
fn an_empty_database_that_a_client_has_selected_blocks_a_cluster() {
    let server = Server::start(Kind::Stock, &[]);
    let mut worker = server.client();
    worker.ok(&["SELECT", "1"]);
    assert_output(check(&server, &["--to-cluster"]), 1, "BLOCKS: database 1 is selected by 1 client,");
    server.ok(&["ACL", "SETUSER", "default", "-client|list"]);
    assert_output(check(&server, &["--to-cluster"]), 0, "note: clients may use databases other than 0");
}
