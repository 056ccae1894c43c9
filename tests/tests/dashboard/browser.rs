//! Runs the scripts in `tests/clients/browser`. Each covers much, because Chromium takes long to start.

use super::up::{LocalDeployment, dashboard_port};
use balas_tests::certificates::Authority;
use balas_tests::cluster::Cluster;
use balas_tests::http::open_port;
use balas_tests::languages::{Language, Request, run_script, run_script_with};
use balas_tests::missing::{needs_linux_build, tool};
use balas_tests::sentinel::Group;
use balas_tests::server::Kind::{Balas, Stock};
use balas_tests::server::{Server, free_port, free_ports};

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

fn browse(script: &str, ports: &[u16]) {
    tool("chromium");
    run_script(Language::JavaScript, &format!("browser/{script}.js"), ports);
}

#[test]
fn the_page_tells_the_truth_in_an_incident() {
    needs_linux_build("isolating a node");
    let (cluster, first) = (LocalDeployment::new("cluster"), free_ports(6));
    cluster.up(&format!("--port {first} --set http-port=0"));
    browse("incidents", &[first, free_port(), free_port()]);
}

#[test]
fn the_page_follows_a_migration_and_names_the_causes_of_a_lost_majority() {
    needs_linux_build("isolating a node");
    let (cluster, first) = (LocalDeployment::new("cluster"), free_ports(6));
    cluster.up(&format!("--port {first} --set http-port=0"));
    browse("majority", &[first, free_port()]);
}

#[test]
fn the_pages_of_a_sentinel_group_show_its_servers_and_its_quorum() {
    let (group, master) = (LocalDeployment::new("sentinel"), free_ports(6));
    let output = group.up(&format!("--port {master} --sentinel-port {}", master + 3));
    browse("sentinel", &[master, master + 3, dashboard_port(&output), free_port()]);
}

#[test]
fn the_page_of_a_server_explains_its_keys_and_sessions() {
    let server = Server::start(Balas, &["maxmemory 100mb"]);
    browse("server", &[server.port, open_port(&server)]);
}

#[test]
fn the_page_works_over_tls() {
    let (authority, [master, replica, http]) = (Authority::new(), [(); 3].map(|()| free_port()));
    let common = [
        "requirepass secret",
        "masterauth secret",
        "tls-replication yes",
        "http-tls-auth-clients no",
        "repl-diskless-sync-delay 0",
    ];
    let start = |own: [String; 2]| {
        let directives = [&authority.directives()[..], &own].concat();
        let server =
            Server::start(Balas, &Vec::from_iter(directives.iter().map(String::as_str).chain(common)));
        let mut admin = server.client();
        admin.ok(&["AUTH", "secret"]);
        admin.ok(&["CONFIG", "SET", "port", "0"]);
        admin.ok(&["CONFIG", "REWRITE"]);
        server
    };
    let _servers = [
        start([format!("tls-port {master}"), format!("http-port {http}")]),
        start([format!("tls-port {replica}"), format!("replicaof 127.0.0.1 {master}")]),
    ];
    browse("tls", &[master, replica, http]);
}

#[test]
fn the_page_works_behind_a_reverse_proxy() {
    let http = free_port();
    let server = Server::start(Balas, &["requirepass secret", &format!("http-port {http}")]);
    browse("proxy", &[server.port, http]);
}

#[test]
fn the_page_shows_a_stock_master() {
    let master = Server::start(Stock, &["repl-diskless-sync-delay 0"]);
    let replica = Server::start(Balas, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
    browse("stock", &[master.port, open_port(&replica)]);
}
