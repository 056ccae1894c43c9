//! `tests/data/calls.txt` has a working call of each command.

use balas_tests::calls::{Call, Stage, sections};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::wait_until;
use std::io::{BufRead, BufReader};
use std::time::Duration;

/// Looks only at the first line of the reply, because that of SYNC is not in RESP.
fn works(stage: &Stage, call: &Call) -> bool {
    let mut client = stage.prepare(call);
    client.send(&stage.arguments(call.line));
    let first = BufReader::new(client.socket()).lines().map_while(Result::ok).find(|line| !line.is_empty());
    let Some(first) = first else { return call.is_of("shutdown") };
    let is_expected = call.error.map_or(!first.starts_with('-'), |error| first.starts_with(error));
    if !is_expected {
        println!("{}: {first}", call.line);
    }
    is_expected
}

/// A call may have to wait for the end of the one before it.
fn run_in_order(stage: &Stage, section: &str) {
    for call in sections(&[section]) {
        wait_until(call.line, Duration::from_secs(20), || works(stage, &call));
    }
}

#[test]
fn each_command_has_a_call() {
    let calls = sections(&["keys", "server", "last", "cluster"]);
    let mut names = Server::start(Kind::Balas, &[]).call(&["COMMAND", "LIST"]).texts();
    assert!(names.len() > 400);
    names.retain(|name| !calls.iter().any(|call| call.is_of(name)));
    assert!(names.is_empty(), "tests/data/calls.txt lacks {names:?}");
    assert!(sections(&["keys"]).iter().all(|call| call.error.is_none()));
}

#[test]
fn the_calls_work() {
    let (mut stage, mut failures) = (Stage::standalone(&[]), 0);
    for call in sections(&["keys", "server"]) {
        failures += usize::from(!works(&stage, &call));
        stage.reset();
    }
    assert_eq!(failures, 0);
    run_in_order(&stage, "last");
}

#[test]
fn the_calls_for_a_cluster_work() {
    run_in_order(&Stage::in_cluster(), "cluster");
}
