//! The configuration files that Redis 8.12 and Valkey 9.2 ship, and the boundary values of their directives.

use super::configuration::parameters;
use balas_tests::missing::{skip_anywhere, tool};
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::{MASTER, launch, restart_as};
use balas_tests::server::{Kind, MODULE_VARIABLES, Server};
use std::fs;

/// The directives with which a shipped file would reach outside the test's directory and ports.
const LOCATIONS: [&str; 4] = ["port ", "dir ", "pidfile ", "sentinel monitor "];

/// Returns the lines of a shipped file. Its path is in the server's variable followed by `suffix`.
fn shipped(kind: Kind, suffix: &str) -> String {
    let variable = format!("{}{suffix}", kind.variable().unwrap());
    let path = std::env::var_os(&variable).unwrap_or_else(|| skip_anywhere(&format!("a file in {variable}")));
    let file = fs::read_to_string(path).unwrap();
    let kept = file
        .lines()
        .filter(|line| !LOCATIONS.iter().any(|location| line.to_lowercase().starts_with(location)));
    Vec::from_iter(kept).join("\n")
}

fn server_file_goes_to_balas_and_back(kind: Kind) {
    let mut server = Server::start(kind, &[&shipped(kind, "_CONF"), "pidfile server.pid"]);
    let before = parameters(&server);
    for next in [Kind::Balas, kind] {
        server.ok(&["CONFIG", "REWRITE"]);
        server.restart_as(next);
    }
    assert_eq!(parameters(&server), before);
}

fn sentinel_file_goes_to_balas_and_back(kind: Kind) {
    let file = shipped(kind, "_SENTINEL_CONF").replace("mymaster", MASTER);
    let master = Server::start(kind, &[]);
    let monitor = format!("sentinel monitor {MASTER} 127.0.0.1 {} 2", master.port);
    let mut sentinel = Server::new(kind, &["bind 127.0.0.1", &monitor, &file, "pidfile sentinel.pid"]);
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    let state = |sentinel: &Server| {
        ["MYID", &format!("GET-MASTER-ADDR-BY-NAME {MASTER}")]
            .map(|what| sentinel.ask_line(&format!("SENTINEL {what}")))
    };
    let before = state(&sentinel);
    for next in [Kind::Balas, kind] {
        sentinel.ok(&["SENTINEL", "FLUSHCONFIG"]);
        restart_as(&mut sentinel, next);
        assert_eq!(state(&sentinel), before, "{next:?}");
    }
}

fn boundary_values_are_accepted(kind: Kind) {
    let mut command = tool(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compare/missing"));
    command.arg("--boundaries").args([Kind::Balas, kind].map(Kind::program));
    for library in MODULE_VARIABLES.into_iter().filter_map(std::env::var_os).filter(|_| !kind.is_valkey()) {
        command.arg("--module").arg(library);
    }
    let (code, output) = text(command.output().unwrap());
    println!("{output}");
    assert_output((code, output), 0, "Missing values: 0");
}

#[test]
fn the_shipped_files_of_redis_8_12_go_to_balas_and_back() {
    server_file_goes_to_balas_and_back(Kind::Redis812);
    sentinel_file_goes_to_balas_and_back(Kind::Redis812);
}

#[test]
fn the_boundary_values_of_redis_8_12_are_accepted() {
    boundary_values_are_accepted(Kind::Redis812);
}

#[test]
fn the_shipped_files_of_valkey_9_2_go_to_balas_and_back() {
    server_file_goes_to_balas_and_back(Kind::Valkey92);
    sentinel_file_goes_to_balas_and_back(Kind::Valkey92);
}

#[test]
fn the_boundary_values_of_valkey_9_2_are_accepted() {
    boundary_values_are_accepted(Kind::Valkey92);
}
