//! HAProxy with the shipped configuration. `tests/compare/queues` has the long runs.

use balas_tests::certificates::Authority;
use balas_tests::haproxy::{Haproxy, SHIPPED};
use balas_tests::http::{get, open_port};
use balas_tests::missing::tool;
use balas_tests::process::{Process, signal};
use balas_tests::resp::Client;
use balas_tests::sentinel::{Group, MASTER};
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::net::TcpListener;
use std::process::Command;

/// Returns a new client, and the port of the server that answers it.
fn connect(proxy: &Haproxy) -> Option<(Client, u16)> {
    let mut client = Client::connect(proxy.port).ok()?;
    let port = client.try_call(&["CONFIG", "GET", "port"]).ok()?.texts()[1].parse().ok()?;
    Some((client, port))
}

#[track_caller]
fn client_of(proxy: &Haproxy, server: &Server) -> Client {
    let mut found = None;
    wait_until("HAProxy chooses the server", SOON, || {
        found = connect(proxy).filter(|(_, port)| *port == server.port);
        found.is_some()
    });
    found.unwrap().0
}

#[test]
fn the_address_follows_the_master_and_outlasts_the_sentinels() {
    tool("haproxy");
    let mut group = Group::start(&[Kind::Balas; 3], &[Kind::Balas], &["down-after-milliseconds 10000"]);
    let ports = [0, 1, 2].map(|at| (group.servers[at].port, open_port(&group.servers[at])));
    let proxy = Haproxy::start(SHIPPED, ports).unwrap();
    group.wait_for_fast_failover();

    client_of(&proxy, &group.servers[0]).ok(&["CONFIG", "REWRITE"]);
    group.servers[0].kill();
    let second = group.wait_for_master_after(ports[0].0);
    client_of(&proxy, &group.servers[second]).ok(&["SET", "k", "v"]);
    group.servers[0].restart();
    wait_until("the old master is a replica", SOON, || {
        assert_eq!(get(ports[0].1, "/primary").status, 503);
        assert_ne!(connect(&proxy).map(|(_, port)| port), Some(ports[0].0));
        get(ports[0].1, "/replica").status == 200
    });

    let mut worker = client_of(&proxy, &group.servers[second]);
    worker.send(&["BRPOP", "jobs", "0"]);
    wait_until("the worker is blocked", SOON, || group.servers[second].info("blocked_clients") == "1");
    wait_until("a failover begins", SOON, || {
        group.sentinels[0].ask(&["SENTINEL", "FAILOVER", MASTER, "COORDINATED"]) == "OK"
    });
    assert!(worker.try_receive().is_err());
    let third = group.wait_for_master_after(ports[second].0);
    group.sentinels[0].kill();
    assert_eq!(client_of(&proxy, &group.servers[third]).ask(&["APPEND", "k", "w"]), "2");
}

#[test]
fn clients_are_served_only_while_there_is_exactly_one_master() {
    tool("haproxy");
    let servers = Server::start_all(&[Kind::Balas; 3], &["min-replicas-to-write 1"]);
    let proxy =
        Haproxy::start(SHIPPED, [0, 1, 2].map(|at| (servers[at].port, open_port(&servers[at])))).unwrap();
    let require_replicas =
        |at: usize, count| servers[at].ok(&["CONFIG", "SET", "min-replicas-to-write", count]);
    require_replicas(0, "0");
    let mut subscriber = client_of(&proxy, &servers[0]);
    subscriber.call(&["SUBSCRIBE", "news"]);
    require_replicas(0, "1");
    wait_until("the subscriber is disconnected", SOON, || servers[0].ask_line("PUBLISH news x") == "0");

    let mut waiting = Client::connect(proxy.port).unwrap();
    waiting.send(&["INCR", "k"]);
    require_replicas(1, "0");
    assert_eq!(waiting.receive().as_i64(), Some(1));

    require_replicas(2, "0");
    wait_until("new clients are refused", SOON, || connect(&proxy).is_none());
    assert_eq!(waiting.ask(&["INCR", "k"]), "2");
}

#[test]
fn a_server_has_no_clients_before_its_first_check_or_after_its_last() {
    tool("haproxy");
    let servers = Server::start_all(&[Kind::Balas; 2], &["min-replicas-to-write 1"]);
    let (master, silent_port, absent) = (&servers[0], free_port(), free_port());
    let silent = TcpListener::bind(("127.0.0.1", silent_port)).unwrap();
    silent.set_nonblocking(true).unwrap();
    let ports = [(servers[1].port, silent_port), (master.port, open_port(master)), (absent, absent)];
    let proxy = Haproxy::start(SHIPPED, ports).unwrap();
    let mut client = Client::connect(proxy.port).unwrap();
    client.send(&["INCR", "k"]);
    let mut checks = Vec::new();
    wait_until("the first check has timed out", SOON, || {
        checks.extend(silent.accept());
        checks.len() == 2
    });
    master.ok(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    assert_eq!(client.receive().to_string(), "1");

    // A reload sends this to the old process.
    signal(proxy.process.pid(), "USR1");
    wait_until("the client is disconnected", SOON, || client.try_call(&["PING"]).is_err());
}

#[test]
fn tls_passes_through() {
    tool("haproxy");
    let (authority, tls_port, absent) = (Authority::new(), free_port(), free_port());
    let directives = [authority.directives(), vec![format!("tls-port {tls_port}")]].concat();
    let server = Server::start(Kind::Balas, &directives.iter().map(String::as_str).collect::<Vec<_>>());
    let proxy = Haproxy::start(SHIPPED, [(tls_port, open_port(&server)), (absent, absent), (absent, absent)])
        .unwrap();
    let mut cli = Command::new(Kind::Balas.program());
    cli.args(["cli", "-p", &proxy.port.to_string()]).args(authority.cli_options("node")).arg("ping");
    wait_until("the server answers", SOON, || Process::run(&mut cli, "").stdout == b"PONG\n");
}

#[test]
fn a_remote_client_is_not_relayed_over_loopback() {
    tool("haproxy");
    let (own, http_port, absent) = (balas_tests::ports::own_address(), free_port(), free_port());
    let mut server = Server::new(Kind::Balas, &[&format!("http-port {http_port}")]);
    let ports = [(server.port, http_port), (absent, absent), (absent, absent)];
    let proxy = Haproxy::start_with(SHIPPED, ports, Some(own)).unwrap();
    let early = Client::connect_to((own, proxy.port));
    server.restart();
    client_of(&proxy, &server);
    for client in [early, Client::connect_to((own, proxy.port))] {
        assert!(client.and_then(|mut client| client.try_call(&["PING"])).is_err());
    }
}

/// Returns the directives about replicas in the manual's redis.conf.
fn replica_directives_of_the_recipe() -> Vec<&'static str> {
    let lines = include_str!("../../../docs/tasks/one-address.md").lines().map(str::trim);
    lines.filter(|line| line.starts_with("min-replicas-") || line.starts_with("repl-")).collect()
}

#[test]
fn a_master_without_replicas_blocks_no_client_and_a_client_that_has_left_takes_no_job() {
    tool("haproxy");
    let servers = Server::start_all(&[Kind::Balas; 3], &replica_directives_of_the_recipe());
    let (master, replica) = (&servers[0], &servers[1]);
    replica.replicate(master.port);
    // The third server is a master too, as after a rebuild or on the small side of a partition.
    let proxy =
        Haproxy::start(SHIPPED, [0, 1, 2].map(|at| (servers[at].port, open_port(&servers[at])))).unwrap();
    let mut witness = client_of(&proxy, master);
    witness.call(&["RPUSH", "jobs", "1"]);

    master.ok(&["CONFIG", "SET", "min-replicas-to-write", "2"]);
    wait_until("there is no master", SOON, || witness.try_call(&["PING"]).is_err());
    let mut leaving = Client::connect(proxy.port).unwrap();
    leaving.send(&["BLPOP", "jobs", "0"]);
    leaving.socket().shutdown(std::net::Shutdown::Write).unwrap();
    assert!(leaving.try_receive().is_err());
    master.ok(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert_eq!(client_of(&proxy, master).ask(&["LLEN", "jobs"]), "1");
}
