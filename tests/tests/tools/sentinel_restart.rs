//! `balas sentinel restart`, with separate Sentinels and with groups.

use super::group::with_witness;
use super::manager::{balas, command};
use super::roles::Tool;
use balas_tests::group::Members;
use balas_tests::output::assert_output;
use balas_tests::sentinel::{self, Group};
use balas_tests::server::{BOTH, Kind, Server};

/// Asks the test to restart a node, and waits for its answer.
const ASK_TEST: &str = "echo \"please restart $BALAS_MODE $BALAS_PORT $BALASCLI_PORT\"; read done";

/// Runs the tool, and calls `restart` with the values of `BALAS_MODE`, `BALAS_PORT` and `BALASCLI_PORT`. Returns the
/// ports in the order of their restart.
fn restart_all(seed: u16, mut restart: impl FnMut(&str, u16, u16)) -> Vec<u16> {
    let mut tool =
        Tool::start(command(Kind::Balas, &format!("sentinel restart {seed} --command")).arg(ASK_TEST));
    let mut order = Vec::new();
    while let Some(line) = tool.line("please restart ") {
        let [mode, port, client_port] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        order.push(port.parse().unwrap());
        restart(mode, port.parse().unwrap(), client_port.parse().unwrap());
        tool.answer("");
    }
    assert_eq!(tool.code(), Some(0));
    order
}

fn at(servers: &mut [Server], port: u16) -> &mut Server {
    servers.iter_mut().find(|server| server.port == port).unwrap()
}

fn sorted_ports(servers: &[Server]) -> Vec<u16> {
    let mut ports = Vec::from_iter(servers.iter().map(|server| server.port));
    ports.sort_unstable();
    ports
}

#[test]
fn sentinels_restart_first_and_the_master_hands_over() {
    for kind in BOTH {
        let mut group = Group::start(&[Kind::Balas; 2], &[kind; 3], &[]);
        group.servers[0].ok(&["SET", "b", "kept"]);
        group.servers[1].ok(&["CONFIG", "REWRITE"]);
        let order = restart_all(group.sentinels[0].port, |mode, port, _| {
            if mode == "sentinel" {
                return sentinel::restart_as(at(&mut group.sentinels, port), kind);
            }
            let server = at(&mut group.servers, port);
            assert!(!server.is_master());
            server.restart();
        });
        assert_eq!(order[..3], sorted_ports(&group.sentinels));
        assert_eq!(order[3..], [group.servers[1].port, group.servers[0].port]);
        assert!(group.servers[1].is_master());
        assert!(group.servers.iter().all(|server| server.ask_line("GET b") == "kept"));
    }
}

#[test]
fn each_member_of_a_group_restarts_once() {
    let mut members = Members::start(&[]);
    members.servers[0].ok(&["SET", "b", "kept"]);
    let order = restart_all(members.servers[1].port, |mode, port, client_port| {
        let server = at(&mut members.servers, port);
        assert!(mode == "server" && client_port == port && !server.is_master());
        server.restart();
    });
    assert_eq!(order, [sorted_ports(&members.servers[1..]), vec![members.servers[0].port]].concat());
    assert!(members.servers.iter().all(|server| server.ask_line("GET b") == "kept"));
}

#[test]
fn a_witness_is_named_as_in_the_list_of_members() {
    let mut members = with_witness(&[]);
    let (witness, voter) = (members.servers[2].port, members.voter_port(2));
    let order = restart_all(voter, |mode, port, client_port| {
        assert_eq!((mode, client_port), ("server", if port == witness { voter } else { port }));
        let server = at(&mut members.servers, port);
        server.terminate();
        server.launch();
    });
    assert_eq!(order, [2, 1, 0].map(|member| members.servers[member].port));
    assert_eq!(members.wait_for_master(), 1);
}

#[test]
fn a_restart_stops_at_the_first_problem() {
    let members = Members::start(&[]);
    let [master, replica] = [0, 1].map(|member| members.servers[member].address());
    let run =
        |options: &str| balas(&format!("sentinel restart {master} --only {master},{replica} {options}"));
    assert_output(run("--command true --dry-run"), 0, &format!("[2/2] Restart the master {master}."));
    assert_output(run("--command true --only 127.0.0.1:1"), 1, "is not a node of this deployment");
    assert_output(run("--command false"), 1, &format!("--only {replica},{master}\n"));
    assert_output(run("--command true --timeout 2"), 1, &format!("{replica} has not restarted"));
    members.servers[1].ok(&["CONFIG", "SET", "timeout", "700"]);
    assert_output(run("--command true"), 1, "balas change save");
    members.servers[0].ok(&["CONFIG", "SET", "min-replicas-to-write", "2"]);
    assert_output(run("--command true --allow-changes"), 1, "min-replicas-to-write would make its shard");
    assert_output(run("--command true --allow-changes --allow-outage --dry-run"), 0, "This was a dry run");
    assert!(members.servers[0].is_master());
}
