//! A password protects the cluster bus, without any further setting.

use balas_tests::cluster::Cluster;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::server::{BUS_PORT_OFFSET, Kind, Server, run_ours};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

const PASSWORD: [&str; 2] = ["requirepass secret", "masterauth secret"];

fn admin(node: &Server) -> Client {
    let mut client = node.client();
    // A node may have no password, or an administrator with another name.
    client.call(&["AUTH", "secret"]);
    client.call(&["AUTH", "admin", "secret"]);
    client
}

fn meet(node: &Server, other: &Server) {
    admin(node).ok(&["CLUSTER", "MEET", "127.0.0.1", &other.port.to_string()]);
}

fn id_of(node: &Server) -> String {
    admin(node).ask(&["CLUSTER", "MYID"])
}

fn known_nodes(node: &Server) -> usize {
    admin(node).ask(&["CLUSTER", "NODES"]).lines().filter(|line| !line.contains("handshake")).count()
}

fn wait_until_all_have_met(nodes: &[&Server]) {
    wait_until("all nodes know each other", SOON, || {
        nodes.iter().all(|node| known_nodes(node) == nodes.len())
    });
}

fn wait_for_links(nodes: &[Server], text: &str) {
    wait_until(&format!("all links have {text}"), SOON, || {
        nodes
            .iter()
            .all(|node| admin(node).ask(&["INFO", "bus"]).matches(text).count() == 2 * (nodes.len() - 1))
    });
}

fn start(kind: Kind, directives: &[&str]) -> Server {
    Cluster::start(&[kind], directives).nodes.remove(0)
}

fn remedy(node: &Server) -> String {
    format!("CLUSTER MEET 127.0.0.1 {} {}", node.port, node.port + BUS_PORT_OFFSET)
}

#[test]
fn an_unknown_node_needs_the_password_or_an_introduction() {
    let users = ["user default off", "user admin on >secret ~* &* +@all", "user app on >app ~* +@read"];
    for (own, theirs) in
        [(&PASSWORD[..], &[][..]), (&users, &["requirepass app", "user admin on >secret +@all -@admin"])]
    {
        let (node, stranger) = (start(Kind::Balas, own), start(Kind::Balas, theirs));
        let mut client = stranger.client();
        client.call(&["AUTH", "app"]);
        client.ok(&["CLUSTER", "MEET", "127.0.0.1", &node.port.to_string()]);
        wait_until("the refusal is logged", SOON, || node.log().contains(&remedy(&stranger)));
        let id = id_of(&node);
        assert!(!client.ask(&["CLUSTER", "NODES"]).contains(&id));
        assert_eq!(known_nodes(&node), 1);

        wait_until("the nodes have met", SOON, || {
            // The other node may have a password too, and then needs its own introduction.
            client.ok(&["CLUSTER", "MEET", "127.0.0.1", &node.port.to_string()]);
            meet(&node, &stranger);
            client.ask(&["CLUSTER", "NODES"]).contains(&id) && known_nodes(&node) == 2
        });
    }
}

#[test]
fn nodes_with_one_password_in_common_admit_each_other() {
    let nodes =
        [start(Kind::Balas, &PASSWORD), start(Kind::Balas, &["requirepass new", "requirepass-extra secret"])];
    meet(&nodes[1], &nodes[0]);
    wait_for_links(&nodes, "authenticated=1,tls=0,outdated=0");
}

#[test]
fn a_password_is_added_changed_and_removed_without_a_failure() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &["user admin on nopass ~* &* +@all"]);
    cluster.form(3);
    for password in ["first", "second"] {
        cluster.nodes.iter().for_each(|node| admin(node).ok(&["CONFIG", "SET", "requirepass", password]));
        wait_for_links(&cluster.nodes, "authenticated=1,tls=0,outdated=0");
    }
    cluster.nodes.iter().for_each(|node| admin(node).ok(&["CONFIG", "SET", "requirepass", ""]));
    cluster.wait_ok();
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("FAIL message")));
}

#[test]
fn known_nodes_reconnect_with_different_passwords_and_without_their_key_files() {
    let mut cluster = Cluster::start(&[Kind::Balas; 2], &["requirepass first", "user admin on nopass +@all"]);
    meet(&cluster.nodes[0], &cluster.nodes[1]);
    wait_for_links(&cluster.nodes, "authenticated=1");
    cluster.nodes[1].terminate();
    fs::remove_file(cluster.nodes[1].dir.join("nodes.conf.keys")).unwrap();
    cluster.nodes[1].restart();
    wait_for_links(&cluster.nodes, "authenticated=1");
    cluster.nodes[1].restart_with(&["requirepass other"]);
    wait_for_links(&cluster.nodes, "authenticated=1,tls=0,outdated=1");
    cluster.nodes[1].terminate();
    fs::remove_file(cluster.nodes[1].dir.join("nodes.conf.keys")).unwrap();
    cluster.nodes[1].restart_with(&["requirepass other"]);
    wait_for_links(&cluster.nodes, "authenticated=0");
}

#[test]
fn stock_nodes_and_balas_nodes_with_a_password_can_be_mixed() {
    let [old, new] = [Kind::Valkey9; 2].map(|kind| start(kind, &PASSWORD));
    let balas = start(Kind::Balas, &PASSWORD);
    admin(&old).ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    meet(&balas, &old);
    wait_until_all_have_met(&[&old, &balas]);
    // The stock node admits anyone, and then introduces the newcomer by gossip.
    meet(&new, &old);
    wait_until_all_have_met(&[&old, &balas, &new]);
}

#[test]
fn add_node_introduces_a_stock_node() {
    let (node, new) = (start(Kind::Balas, &PASSWORD), start(Kind::Valkey9, &PASSWORD));
    admin(&node).ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    wait_until("the cluster is up", SOON, || {
        admin(&node).ask(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
    });
    let output = run_ours(&["cli", "-a", "secret", "--cluster", "add-node", &new.address(), &node.address()]);
    assert!(output.status.success(), "{output:?}");
    wait_until_all_have_met(&[&node, &new]);
}

#[test]
fn a_node_without_nodes_conf_is_a_new_node_until_the_file_returns() {
    for extra in ["", "cluster-secret s"] {
        let mut nodes = Cluster::start(&[Kind::Balas; 2], &[PASSWORD[0], extra]).nodes;
        meet(&nodes[0], &nodes[1]);
        wait_for_links(&nodes, "authenticated=1");
        let (conf, kept) = (nodes[1].dir.join("nodes.conf"), nodes[1].dir.join("kept"));
        let mut ids = vec![id_of(&nodes[1])];
        nodes[1].terminate();
        fs::copy(&conf, &kept).unwrap();
        for _ in 0..2 {
            fs::remove_file(&conf).unwrap();
            nodes[1].restart();
            let id = id_of(&nodes[1]);
            assert!(!ids.contains(&id), "{id} has returned");
            ids.push(id);
            nodes[1].terminate();
        }
        fs::rename(&kept, &conf).unwrap();
        nodes[1].restart();
        wait_for_links(&nodes, "authenticated=1");
    }
}

#[test]
fn a_copy_of_a_node_needs_the_password_or_an_introduction() {
    for (kind, password) in [(Kind::Balas, ""), (Kind::Balas, "requirepass other"), (Kind::Valkey9, "")] {
        let mut nodes = Cluster::start(&[Kind::Balas; 3], &PASSWORD).nodes;
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            meet(&nodes[a], &nodes[b]);
        }
        wait_for_links(&nodes, "authenticated=1");
        let mut original = nodes.pop().unwrap();
        original.terminate();
        let mut copy = Server::new(kind, &["cluster-enabled yes", password]);
        for name in ["nodes.conf", "nodes.conf.keys"] {
            fs::copy(original.dir.join(name), copy.dir.join(name)).unwrap();
        }
        copy.restart();
        let address = format!("{}@", copy.address());
        let lists_copy = |node: &Server| admin(node).ask(&["CLUSTER", "NODES"]).contains(&address);
        for node in &nodes {
            wait_until("the refusal is logged", SOON, || node.log().contains(&remedy(&copy)));
            assert!(!lists_copy(node));
        }
        meet(&nodes[0], &copy);
        wait_until("the other node has followed", SOON, || lists_copy(&nodes[1]));
    }
}

#[test]
fn a_rolling_restart_changes_the_password_although_authentication_is_required() {
    let directives = ["requirepass old", "user admin on nopass +@all", "cluster-auth required"];
    let mut nodes = Cluster::start(&[Kind::Balas; 3], &directives).nodes;
    meet(&nodes[0], &nodes[1]);
    meet(&nodes[0], &nodes[2]);
    wait_for_links(&nodes, "authenticated=1");
    for (at, password) in [(0, "new"), (1, "typo"), (2, "new"), (1, "new")] {
        nodes[at].restart_with(&[&format!("requirepass {password}")]);
        wait_for_links(&nodes, "authenticated=1");
    }
    wait_for_links(&nodes, "authenticated=1,tls=0,outdated=0");
}

#[test]
fn the_tools_keep_cluster_auth_equal_and_explain_a_refused_rollback() {
    let run = |args: &[&str]| text(run_ours(&[&["cluster"], args, &["-a", "secret"]].concat()));
    let node = start(Kind::Balas, &[PASSWORD[0], PASSWORD[1], "cluster-auth required"]);
    let mut new = start(Kind::Balas, &PASSWORD);
    let original = fs::read(new.dir.join("redis.conf")).unwrap();
    admin(&node).ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    wait_until("the cluster is up", SOON, || {
        admin(&node).ask(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
    });
    let first = node.address();
    assert_output(
        run(&["add-node", &new.address(), &first, "--replica", "--yes"]),
        0,
        "cluster-auth 'required'",
    );
    assert!(admin(&new).ask(&["INFO", "bus"]).contains("bus_auth_required:1"));
    admin(&new).ok(&["CONFIG", "SET", "cluster-auth", "auto"]);
    assert!(run(&["check", &first]).1.contains("differ in the directive 'cluster-auth'"));

    fs::write(new.dir.join("redis.conf"), original).unwrap();
    new.restart_as(Kind::Valkey9);
    wait_until("the check names the setting, and not the network", SOON, || {
        let (_, report) = run(&["check", &first]);
        report.contains("cannot reach the other nodes")
            && report.contains(&format!("Set 'cluster-auth optional' on {first}"))
            && !report.contains("firewall")
    });
    admin(&node).ok(&["CONFIG", "SET", "cluster-auth", "optional"]);
    wait_until("the cluster is healthy", SOON, || run(&["check", &first]).0 == Some(0));
}
