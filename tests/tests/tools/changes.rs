//! `balas change`, and the differences between nodes that other tools report or remove.

use super::manager::{balas, command};
use balas_tests::cluster::Cluster;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::sentinel::{Group, MASTER};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::io::Write;
use std::process::Stdio;

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('f', function() return 1 end)";
const NO_FAILOVER: &str = "cluster-node-timeout 60000";

/// Runs a tool at a node. All passwords in these tests contain `sesame`.
fn run(node: &Server, line: &str, input: &str) -> (Option<i32>, String) {
    let parts = line.split('\'').zip([false, true].into_iter().cycle());
    let words = Vec::from_iter(parts.flat_map(|(part, is_quoted)| {
        if is_quoted { vec![part] } else { part.split_whitespace().collect() }
    }));
    let mut tool = command(Kind::Balas, words[0]);
    tool.args(&words[1..]).arg(node.address()).current_dir(&node.dir);
    let mut tool = tool.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let _ = writeln!(tool.stdin.take().unwrap(), "{input}");
    let (code, output) = text(tool.wait_with_output().unwrap());
    let has_hash = output.split(|c: char| !c.is_ascii_hexdigit()).any(|word| word.len() == 64);
    assert!(!output.contains("sesame") && !has_hash, "{output}");
    (code, output)
}

fn log_in(node: &Server, user: &str, password: &str) -> Option<Client> {
    let mut client = node.client();
    (!client.call(&["AUTH", user, password]).is_error()).then_some(client)
}

fn mixed_cluster() -> Cluster {
    let cluster = Cluster::start(&[Kind::Balas, Kind::Balas, Kind::Stock, Kind::Balas], &[NO_FAILOVER]);
    cluster.form(3);
    cluster.nodes[3].wait_until_in_sync(&cluster.nodes[0]);
    cluster
}

#[test]
fn the_viewer_of_the_manual_leaves_no_denials() {
    let manual = include_str!("../../../docs/tasks/monitoring.md");
    let viewer = manual.lines().find(|line| line.contains("ACL SETUSER viewer")).unwrap();
    let cluster = Cluster::start(&[Kind::Balas; 2], &[NO_FAILOVER]);
    cluster.form(1);
    cluster.nodes[0].call(&["FUNCTION", "LOAD", LIBRARY]);
    cluster.nodes[0].ok(&["CONFIG", "SET", "min-replicas-to-write", "1", "min-replicas-max-lag", "600"]);
    cluster.nodes.iter().for_each(|node| assert_eq!(node.ask_line(viewer.trim()), "OK"));
    for (tool, expected) in [("top --once", "master"), ("cluster check", "may not run ACL LIST")] {
        let (_, output) = run(&cluster.nodes[0], &format!("{tool} --user viewer -a PASSWORD"), "");
        assert!(output.contains(expected), "{output}");
    }
    cluster.nodes.iter().for_each(|node| assert_eq!(node.call(&["ACL", "LOG"]).items(), []));
}

#[test]
fn differences_are_warnings_until_a_change_has_reached_all_nodes() {
    let mut cluster = mixed_cluster();
    let (first, odd) = (&cluster.nodes[0], &cluster.nodes[1]);
    odd.ok(&["ACL", "SETUSER", "shop", "on", ">sesame", "+get"]);
    odd.ok(&["CONFIG", "SET", "timeout", "900", "masterauth", "sesame"]);
    odd.call(&["FUNCTION", "LOAD", LIBRARY]);
    let (odd, report) = (odd.address(), run(first, "cluster check", ""));
    for warning in [
        format!("the user 'shop': present only on {odd}"),
        format!("the directive 'timeout': '900' on {odd}; '0' on"),
        format!("the function library 'shop': present only on {odd}"),
        format!(
            "{odd} would lose unsaved changes to the user 'shop' and the directives 'timeout', 'masterauth'"
        ),
        "'masterauth', unless you have made them in the files too".to_owned(),
        format!("a new link from {odd} to"),
    ] {
        assert_output(report.clone(), 0, &warning);
    }
    wait_until("top names the user", SOON, || {
        run(first, "top --once", "").1.contains("differ in the user 'shop'")
    });
    assert_output(run(first, "cluster restart --command false --allow-outage", ""), 1, "balas change save");

    std::fs::write(first.dir.join("shop.lua"), LIBRARY).unwrap();
    let user = "set-user shop 'on ~b ~a +get (~c +set)'";
    for line in [user, user, "set masterauth ''", "set timeout 800", "load-library shop.lua"] {
        assert_output(run(first, &format!("change {line}"), ""), 0, "done on 4 of 4 nodes");
    }
    assert!(cluster.nodes.iter().all(|node| log_in(node, "shop", "sesame").is_some()));
    let (_, report) = run(first, "cluster check", "");
    assert!(!report.contains("differ") && !report.contains("would"), "{report}");
    let refusal = format!("refused: {}", cluster.nodes[2].address());
    assert_output(run(first, "change set auth-delay-max 0", ""), 1, &refusal);

    cluster.nodes[3].kill();
    let output = run(&cluster.nodes[0], "change delete-user shop", "");
    assert_output(output.clone(), 1, &format!("not reached: {}", cluster.nodes[3].address()));
    assert_output(output, 1, &format!("done: {odd}"));
    cluster.nodes[3].restart();
    assert!(log_in(&cluster.nodes[3], "shop", "sesame").is_some());
    assert_output(run(&cluster.nodes[0], "change delete-user shop", ""), 0, "done on 4 of 4 nodes");
    assert!(cluster.nodes.iter().all(|node| node.call(&["ACL", "USERS"]).texts() == ["default"]));
}

#[test]
fn a_change_locks_nobody_out() {
    let directives = [
        "user link on >sesame +psync +replconf +ping",
        "user weak on >sesame +ping",
        "masteruser link",
        "masterauth sesame",
    ];
    let group = Group::start_with(&[Kind::Balas, Kind::Stock], &directives, &[], &[]);
    let state = || Vec::from_iter(group.servers.iter().map(|node| node.ask(&["ACL", "LIST"])));
    let before = state();
    for (line, reason) in [
        ("set-user default 'off +@all'", "this command log in"),
        ("set-user default 'on >sesame +@all'", "this command log in"),
        ("set-user default 'on +@all -acl'", "this command run ACL LIST"),
        ("set-user link 'on >sesame2 +@all'", "would not let the links"),
        ("set-user link '-@all on +ping'", "run PSYNC"),
        ("set masteruser weak", "run PSYNC"),
        ("set maxmemory 4096", "Add a unit"),
        ("delete-user link", "would not let the links"),
        ("set masterauth -", "would reject"),
        ("set requirepass -", "add-password"),
        ("set maxclients 1", "rolled back"),
        ("keep-password link", "does not have this password"),
        ("add-password default", "needs no password"),
        ("add-password sesame", "has no such user"),
        ("add-password link sesame", "may be a password"),
        ("set-role new +get", "does not support roles"),
        ("set-user new +get", "'on' or 'off'"),
        ("set-user new 'on sesame'", "number 2"),
    ] {
        assert_output(run(&group.servers[0], &format!("change {line}"), "sesame2"), 1, reason);
    }
    for line in ["add-password link", "keep-password default", "set-user new on --password-file -"] {
        let output = run(&group.servers[0], &format!("change {line}"), "NOAUTH Authentication required.");
        assert_output(output, 1, "is an error reply");
    }
    assert_eq!(state(), before);
}

#[test]
fn a_role_is_replaced_saved_and_deleted_on_all_nodes() {
    let mut group = Group::start_with(&[Kind::Balas; 2], &[], &[], &[]);
    group.servers[1].ok(&["ACL", "SETROLE", "reader", "~old", "&old", "+del", "(~c +set)"]);
    let change = |group: &Group, line: &str| run(&group.servers[0], &format!("change {line}"), "");
    let role = "set-role reader '~b ~a +get (~d +ttl)'";
    for line in ["set-user shop on", role] {
        assert_output(change(&group, line), 0, "done on 2 of 2 nodes");
    }
    group.servers[1].restart();
    group.servers[1].wait_until_in_sync(&group.servers[0]);
    assert_eq!(group.servers[0].ask(&["ACL", "LIST"]), group.servers[1].ask(&["ACL", "LIST"]));
    assert_output(change(&group, role), 0, "no difference");

    group.servers[0].ok(&["ACL", "SETUSER", "shop", "role=reader"]);
    assert_eq!(group.servers[0].ask_line("ACL DRYRUN shop GET a"), "OK");
    assert_output(change(&group, "delete-role reader"), 1, "assigns this role to the user 'shop'");
    assert!(group.servers.iter().all(|node| node.call(&["ACL", "ROLES"]).texts() == ["reader"]));
    for line in ["delete-user shop", "delete-role reader", "delete-role reader"] {
        assert_output(change(&group, line), 0, "done on 2 of 2 nodes");
    }
    group.servers[1].restart();
    assert!(group.servers.iter().all(|node| node.call(&["ACL", "ROLES"]).items().is_empty()));
}

#[test]
fn a_change_of_a_role_locks_nobody_out() {
    let directives = [
        "role admin +@all",
        "role sync +psync +replconf +ping",
        "role health +ping",
        "user boss on >sesame role=admin",
        "user link on >sesame +replconf role=sync,health",
        "masteruser link",
        "masterauth sesame",
    ];
    let group = Group::start_with(&[Kind::Balas; 2], &directives, &[], &[]);
    let set =
        |line: &str| run(&group.servers[0], &format!("change set-role {line} --user boss -a sesame"), "");
    let state = || Vec::from_iter(group.servers.iter().map(|node| node.ask(&["ACL", "LIST"])));
    let before = state();
    for (line, reason) in [
        ("admin '+@all -acl'", "this command run ACL LIST"),
        ("sync +ping", "run PSYNC"),
        ("sync '+psync >sesame'", "number 2"),
        ("a,b +get", "commas"),
        ("'' +get", "a single word"),
    ] {
        assert_output(set(line), 1, reason);
    }
    assert_eq!(state(), before);
    // The links keep REPLCONF through their user, and PING through its other role.
    assert_output(set("sync +psync"), 0, "done on 2 of 2 nodes");
}

#[test]
fn the_plan_names_what_a_lower_memory_limit_does() {
    let server = Server::start(Kind::Balas, &[]);
    server.call(&["SETRANGE", "large", "9000000", "x"]);
    for (line, effect) in [
        ("maxmemory 8MB", "writes will fail"),
        ("maxmemory-policy allkeys-lru --dry-run", "keys that do not fit"),
        ("maxmemory 0", "done"),
        ("maxmemory-policy allkeys-lru", "done"),
        ("maxmemory 75% --dry-run", "Nothing is deleted"),
        ("maxmemory 1g --dry-run", "Nothing is deleted"),
        ("maxmemory 8mb", "keys that do not fit"),
    ] {
        assert_output(run(&server, &format!("change set {line}"), ""), 0, effect);
    }
}

#[test]
fn a_node_knows_what_a_restart_would_lose() {
    let mut server = Server::new(Kind::Balas, &["aclfile users.acl"]);
    std::fs::write(server.dir.join("users.acl"), "user old on\n").unwrap();
    server.restart_with(&["timeout 700"]);
    for (line, directives, users) in [
        ("CONFIG SET hz 20", "hz", ""),
        ("ACL DELUSER old", "hz", "old"),
        ("CONFIG REWRITE", "", "old"),
        ("ACL LOAD", "", ""),
        ("ACL SETUSER old on", "", ""),
        ("ACL SETUSER new", "", "new"),
        ("ACL SAVE", "", ""),
    ] {
        server.ask_line(line);
        let expected = format!("unsaved_directives:{directives}\r\nunsaved_users:{users}\r\n");
        assert!(server.ask(&["INFO", "setup"]).contains(&expected), "{line}");
    }
    assert_output(run(&server, "change set maxmemory gb", ""), 1, "is missing its number");
    assert_output(run(&server, "change set timeout 800", ""), 1, "from its command line");
    assert_output(run(&server, "change set timeout 800 --no-save", ""), 0, "until a node restarts");
}

#[test]
fn a_new_node_gets_users_directives_and_the_password_of_links() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &[NO_FAILOVER, "maxmemory 1gb", "timeout 900"]);
    cluster.form(3);
    for node in &cluster.nodes {
        node.ok(&["ACL", "SETROLE", "reader", "~*", "+get"]);
        node.ok(&["ACL", "SETUSER", "shop", "on", ">sesame", "role=reader", "(~a +set)"]);
    }
    let first = &cluster.nodes[0];
    for _ in 0..2 {
        assert_output(run(first, "change keep-password default", "sesame"), 0, "done on 3 of 3");
    }
    let mut new = Server::start(Kind::Balas, &["cluster-enabled yes", "maxmemory 2gb", "user own on"]);
    let line = format!("cluster add-node {} {} --no-slots -a sesame", new.address(), first.address());
    let output = balas(&line);
    assert_output(output.clone(), 0, "does not get maxmemory");
    assert_output(output, 0, "has the user 'own'");
    new.restart();
    let [mut old, mut new] = [first, &new].map(|node| log_in(node, "default", "sesame").unwrap());
    assert_eq!(new.ask(&["ACL", "DELUSER", "own"]), "1");
    assert_eq!(new.ask(&["ACL", "LIST"]), old.ask(&["ACL", "LIST"]));
    assert_eq!(
        ["timeout", "masterauth", "maxmemory"].map(|name| new.config(name)),
        ["900", "sesame", "2147483648"]
    );
}

#[test]
fn a_rotation_keeps_the_links_of_a_cluster() {
    let mut cluster = mixed_cluster();
    assert_output(run(&cluster.nodes[0], "change keep-password default", "sesame1"), 0, "done on 4 of 4");
    let mut client = log_in(&cluster.nodes[0], "default", "sesame1").unwrap();
    client.ok(&["CONFIG", "RESETSTAT"]);
    let step = |cluster: &Cluster, name| {
        run(&cluster.nodes[0], &format!("change {name} default -a sesame1"), "sesame2")
    };
    assert_output(step(&cluster, "keep-password"), 1, "'change add-password' first");
    cluster.nodes[2].kill();
    assert_output(
        step(&cluster, "add-password"),
        1,
        "Switch connections between nodes to the new password: not started",
    );
    assert_output(step(&cluster, "keep-password"), 1, "nothing has changed");
    cluster.nodes[2].restart();
    for (name, accepts_old) in [("add-password", true), ("keep-password", false), ("keep-password", false)] {
        assert_output(step(&cluster, name), 0, "done on 4 of 4");
        assert!(cluster.nodes.iter().all(|node| log_in(node, "default", "sesame1").is_some() == accepts_old));
    }
    client.call(&["CLIENT", "KILL", "TYPE", "replica"]);
    wait_until("the replica is back", SOON, || client.ask(&["INFO"]).contains("state=online"));
    assert!(client.ask(&["INFO"]).contains("sync_full:0"));
    let file = |node: &Server| std::fs::read_to_string(node.dir.join("redis.conf")).unwrap();
    assert!(cluster.nodes.iter().all(|node| !file(node).contains("sesame1")));
}

#[test]
fn a_rotation_includes_the_sentinels() {
    let kinds = [Kind::Balas, Kind::Stock];
    let group = Group::start(&kinds, &kinds, &["down-after-milliseconds 60000"]);
    let (master, sentinel) = (&group.servers[0], &group.sentinels[0]);
    assert_output(run(sentinel, "change keep-password default", "sesame1"), 0, "auth-pass of m");
    assert_output(
        run(sentinel, "change keep-password default --sentinels -a sesame1", "sesame1"),
        0,
        "sentinel-pass",
    );
    assert_output(run(master, "change add-password default -a sesame1", "sesame2"), 1, "has Sentinels");
    for name in ["add-password", "keep-password", "keep-password"] {
        let output = run(sentinel, &format!("change {name} default -a sesame1"), "sesame2");
        assert_output(output, 0, "'default': done on 4 of 4");
    }
    for sentinel in &group.sentinels {
        assert!(log_in(sentinel, "default", "sesame1").is_none());
        let file = std::fs::read_to_string(sentinel.dir.join("redis.conf")).unwrap();
        assert!(
            file.contains(&format!("auth-pass {MASTER} sesame2")) && file.contains("sentinel-pass sesame2")
        );
    }
    let mut client = log_in(master, "default", "sesame2").unwrap();
    wait_until("both are connected", SOON, || client.ask(&["CLIENT", "LIST"]).matches("-cmd ").count() == 2);
    wait_until("their logins are valid", SOON, || client.ask(&["INFO", "setup"]).contains("outdated:0"));
    client.ok(&["CONFIG", "SET", "requirepass", "sesame3"]);
    wait_until("the check warns", SOON, || {
        let mut check = command(Kind::Balas, &format!("sentinel check {} -a sesame3", sentinel.address()));
        text(check.env("BALASCLI_SENTINEL_AUTH", "sesame2").output().unwrap())
            .1
            .contains("auth-pass is not accepted")
    });
}

#[test]
fn an_index_that_a_replica_lacks_is_a_difference() {
    let group = Group::start(&[Kind::Balas, Kind::Stock], &[], &[]);
    group.servers[0].ok(&["FT.CREATE", "books", "SCHEMA", "year", "NUMERIC"]);
    let warning = format!("the index 'books': missing on {}", group.servers[1].address());
    wait_until("top names it", SOON, || run(&group.servers[0], "top --once", "").1.contains(&warning));
}

#[test]
fn another_definition_of_an_index_is_a_difference() {
    let group = Group::start_with(&[Kind::Balas; 2], &["replica-read-only no"], &[], &[]);
    let (master, replica) = (&group.servers[0], &group.servers[1]);
    for name in ["books", "films"] {
        master.ok(&["FT.CREATE", name, "SCHEMA", "year", "NUMERIC"]);
    }
    replica.wait_until_in_sync(master);
    replica.ok(&["FT.ALTER", "films", "SCHEMA", "ADD", "title", "TEXT"]);
    let warning = "the index 'films': a different definition";
    wait_until("top names it", SOON, || run(master, "top --once", "").1.contains(warning));
}

#[test]
fn the_plan_warns_that_stock_may_repeat_an_included_user() {
    let group = Group::start(&[Kind::Balas, Kind::Stock], &[], &[]);
    let plan = |options| run(&group.servers[0], &format!("change set timeout 9 --dry-run {options}"), "").1;
    let warning = format!("main file of {}. If a file under 'include'", group.servers[1].address());
    assert!(plan("").contains(&warning), "{}", plan(""));
    assert!(!plan("--no-save").contains("include"));
}
