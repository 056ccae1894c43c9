//! A running cluster gets a `cluster-secret`, another one, and none.

use balas_tests::certificates::Authority;
use balas_tests::cluster::Cluster;
use balas_tests::server::{BUS_PORT_OFFSET, Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};

/// Returns how many of the links of a node contain this text in INFO.
fn links(node: &Server, text: &str) -> usize {
    node.ask(&["INFO", "bus"]).matches(text).count()
}

/// Waits until a node has both links to each of two others, and all contain this text.
fn wait_for_links(node: &Server, text: &str) {
    wait_until(&format!("all links have {text}"), SOON, || links(node, text) == 4);
}

fn set(nodes: &[Server], name: &str, value: &str) {
    nodes.iter().for_each(|node| node.ok(&["CONFIG", "SET", name, value]));
}

fn three_nodes(directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&[Kind::Balas; 3], directives);
    cluster.form(3);
    cluster
}

#[test]
fn links_are_replaced_when_both_nodes_have_the_new_secret() {
    let cluster = three_nodes(&[]);
    let nodes = &cluster.nodes[..];
    for secret in ["first", "second"] {
        set(&nodes[..2], "cluster-secret", secret);
        for node in &nodes[..2] {
            wait_until("two links are replaced", SOON, || {
                links(node, "authenticated=1,tls=0,outdated=0") == 2
            });
            assert_eq!(links(node, "outdated=1"), 2, "the links to the third node continue");
        }
        set(&nodes[2..], "cluster-secret", secret);
        nodes.iter().for_each(|node| wait_for_links(node, "authenticated=1,tls=0,outdated=0"));
    }
    set(nodes, "cluster-secret", "");
    cluster.wait_ok();
    assert!(nodes.iter().all(|node| !node.log().contains("FAIL message")));
}

#[test]
fn a_node_without_the_secret_loses_its_links_when_authentication_is_required() {
    for old in ["cluster-secret \"\"", "cluster-secret old"] {
        let cluster = three_nodes(&["cluster-auth optional", old]);
        set(&cluster.nodes[..2], "cluster-secret", "new");
        set(&cluster.nodes[..2], "cluster-auth", "required");
        for node in &cluster.nodes[..2] {
            wait_until("only two links are left", SOON, || {
                links(node, "authenticated=1,tls=0,outdated=0") == 2 && links(node, "outdated=1") == 0
            });
        }
    }
}

#[test]
fn with_the_old_secret_a_rolling_restart_needs_no_link_without_authentication() {
    let mut cluster = three_nodes(&["cluster-secret a"]);
    for node in &mut cluster.nodes[..3] {
        node.restart_with(&["cluster-secret b", "cluster-old-secret a"]);
        wait_for_links(node, "authenticated=1");
    }
    cluster.nodes.iter().for_each(|node| wait_for_links(node, "outdated=0"));
}

#[test]
fn a_rolling_restart_adds_changes_and_removes_the_secret_with_tls() {
    let authority = Authority::new();
    let start = |_| {
        let (mut lines, port) = (authority.directives(), free_port());
        lines.push(format!("tls-port {port}"));
        lines.extend(["cluster-enabled yes", "tls-cluster yes", "cluster-auth optional"].map(str::to_owned));
        (Server::start(Kind::Balas, &lines.iter().map(String::as_str).collect::<Vec<_>>()), port)
    };
    let (mut nodes, ports): (Vec<Server>, Vec<u16>) = (0..3).map(start).unzip();
    for (node, port) in nodes.iter().zip(ports.iter().cycle().skip(1)) {
        node.ok(&["CLUSTER", "MEET", "127.0.0.1", &port.to_string(), &(port + BUS_PORT_OFFSET).to_string()]);
    }
    for directives in [&["cluster-secret a"][..], &["cluster-secret b"], &[]] {
        nodes.iter().for_each(|node| wait_for_links(node, "authenticated=1,tls=1,outdated=0"));
        for node in &mut nodes {
            node.restart_with(directives);
            wait_for_links(node, "tls=1");
        }
    }
}
