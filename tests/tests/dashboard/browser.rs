//! Runs `tests/clients/browser/dashboard.js`. It is one test, because Chromium takes long to start.

use balas_tests::cluster::Cluster;
use balas_tests::http::open_port;
use balas_tests::languages::{Language, Request, run_script_with};
use balas_tests::missing::tool;
use balas_tests::sentinel::Group;
use balas_tests::server::Kind::{Balas, Stock};
use balas_tests::server::free_port;

/// Starts a master, its replica, and a Sentinel with this HTTP port.
fn start_group(http_port: u16) -> Group {
    let mut group = Group::start(&[Balas; 2], &[Balas], &[]);
    // A Sentinel has no CONFIG SET.
    group.sentinels[0].restart_with(&["sentinel", &format!("http-port {http_port}")]);
    group
}

#[test]
fn the_page_works_in_chromium() {
    tool("chromium");
    let sentinel_http = free_port();
    let (group, mut cluster) = std::thread::scope(|scope| {
        let group = scope.spawn(|| start_group(sentinel_http));
        let cluster = Cluster::start(&[Balas, Balas, Balas, Balas, Balas, Stock], &[]);
        cluster.form(3);
        (group.join().expect("the Sentinel starts"), cluster)
    });
    let mut ports = cluster.ports();
    ports.extend([&cluster.nodes[0], &cluster.nodes[1], &group.servers[1]].map(open_port));
    ports.extend([sentinel_http, group.servers[0].port, group.servers[1].port]);
    run_script_with(Language::JavaScript, "browser/dashboard.js", &ports, |request, port| {
        assert_eq!(request, Request::Kill);
        cluster.nodes.iter_mut().find(|node| node.port == port).expect("a node of the cluster").kill();
    });
}
