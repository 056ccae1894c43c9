//! A stress test with two to five IO threads. Many clients move tokens between keys, use queues, streams and counters, and
//! publish messages, and all of them check that nothing is lost. At the same time, others send random commands, save
//! snapshots, flush databases, change the configuration and kill clients.
//!
//! `BALAS_STRESS_SECONDS` sets the duration, 12 by default. `BALAS_STRESS_SEED` sets the random choices, but not the
//! timing of the threads.

mod workloads;

use balas_tests::dataset::{Dataset, assert_same, databases};
use balas_tests::resp::Value;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, now};
use std::time::Duration;
use workloads::messages::Messages;
use workloads::queues::Queues;
use workloads::{Run, disturbances, tokens};

const DIRECTIVES: [&str; 7] = [
    "io-threads 4",
    "appendonly yes",
    "appendfsync everysec",
    "auto-aof-rewrite-percentage 0",
    "aof-load-truncated yes",
    "enable-debug-command yes",
    // Connections of this user are killed at random.
    "user victim on nopass ~* &* +@all",
];

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Runs all workloads for some time, and checks the results. With `flushes`, there are no queues, because they would
/// lose items.
fn run_workloads(node: &Server, seed: u64, duration: Duration, flushes: bool) {
    let run = Run::new(node.port, seed, flushes);
    let (queues, messages) = (Queues::new(), Messages::new());
    let end = now() + duration;
    std::thread::scope(|scope| {
        let (run, queues, messages) = (&run, &queues, &messages);
        // If a thread panics, the others end, and the test fails.
        let mut threads = Vec::new();
        threads.extend(tokens::start(scope, run));
        threads.extend(messages.start(scope, run));
        threads.extend(disturbances::start(scope, run));
        if !flushes {
            threads.extend(queues.start(scope, run));
        }
        // On a slow machine, it takes longer until every workload has done enough.
        let at_most = end + 2 * SOON;
        let is_running = || now() < end || !run.has_done_enough() && now() < at_most;
        while is_running() && threads.iter().all(|thread| !thread.is_finished()) {
            std::thread::sleep(Duration::from_millis(20));
        }
        run.stop();
    });
    assert!(run.has_done_enough(), "seed {seed}: {}", run.summary());
    tokens::check(&run);
    messages.check();
    if !flushes {
        queues.check(&run, node);
    }
    println!("{}", run.summary());
}

/// Replaces scores of -0 by 0. Loading may convert a sorted set to a listpack, which has no negative zero, as in
/// stock Redis.
fn without_negative_zeros(dataset: &mut Dataset) {
    for entry in dataset.values_mut().filter(|entry| entry.kind == "zset") {
        let Value::List(_, items) = &mut entry.value else { continue };
        for item in items.iter_mut().filter(|item| item.to_string() == "-0") {
            *item = Value::Blob(b'$', b"0".to_vec());
        }
    }
}

#[test]
fn with_four_threads_no_write_is_lost_or_applied_twice() {
    let (seed, seconds) = (variable("BALAS_STRESS_SEED", 1), variable("BALAS_STRESS_SECONDS", 12));
    println!("BALAS_STRESS_SEED={seed} BALAS_STRESS_SECONDS={seconds}");
    let half = Duration::from_millis(seconds * 500);
    let mut node = Server::start(Kind::Balas, &DIRECTIVES);
    run_workloads(&node, seed, half, true);
    // After a crash, the AOF must end after a complete transaction or script.
    node.kill();
    node.restart();
    tokens::check(&Run::new(node.port, seed, true));

    run_workloads(&node, seed + 1, half, false);
    let mut before = databases(&mut node.client());
    let digest = disturbances::digest(&node);
    node.restart();
    let mut after = databases(&mut node.client());
    for (before, after) in before.iter_mut().zip(&mut after) {
        // Keys may expire between the two reads.
        for dataset in [&mut *before, &mut *after] {
            dataset.retain(|_, entry| entry.expires_ms == -1);
            without_negative_zeros(dataset);
        }
        assert_same(&format!("seed {seed}"), before, after);
    }
    assert_eq!(disturbances::digest(&node), digest, "seed {seed}");
}
