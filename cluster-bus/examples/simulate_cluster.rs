//! Simulates clusters. The seed determines the run.
//!
//! ```text
//! simulate_cluster [--seed N] [--runs N | --seconds N] [--masters N] [--replicas N] [--moves N] [--restarts N] [--faults N]
//!          [--transfers N] [--by-meet true|false] [--sync true|false] [--verbose true]
//! ```
//!
//! Unless the options say otherwise, half of the seeds have severe faults, and the others everyday disturbances. Each
//! seed is also run with synchronous shards. `--sync true` runs only those, and `--sync false` only the others.
//! With `--transfers`, slots migrate atomically in so many rounds of faults.

use balas_cluster_bus::sim::{Plan, run};
use std::process::ExitCode;
use std::time::{Duration, Instant};

#[expect(clippy::disallowed_methods, reason = "the clock only limits the number of runs")]
fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let value = |name: &str| {
        let at = args.iter().position(|arg| arg == name)?;
        args.get(at + 1).map(String::as_str)
    };
    let number = |name: &str| value(name).and_then(|v| v.parse::<u64>().ok());
    let count = |name: &str, default: usize| number(name).map_or(default, |n| n as usize);
    let end = number("--seconds").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let seeds =
        (number("--seed").unwrap_or(0)..).take(count("--runs", if end.is_some() { usize::MAX } else { 1 }));
    let (mut runs, mut failed) = (0, 0);
    let modes = value("--sync").map_or(vec![false, true], |v| vec![v == "true"]);
    let seeds = seeds.take_while(|_| end.is_none_or(|end| Instant::now() < end));
    for (seed, is_synchronous) in seeds.flat_map(|seed| modes.iter().map(move |mode| (seed, *mode))) {
        let mut plan = match seed % 8 {
            _ if count("--transfers", 0) > 0 => Plan::moving(seed, is_synchronous),
            _ if is_synchronous => Plan::synchronous(seed),
            0..4 => Plan::six_nodes(seed),
            _ => Plan::everyday(seed),
        };
        plan.masters = count("--masters", plan.masters);
        plan.replicas_per_master = count("--replicas", plan.replicas_per_master);
        plan.moves = count("--moves", plan.moves);
        plan.transfers = count("--transfers", plan.transfers);
        plan.restarts = count("--restarts", plan.restarts);
        plan.faults = count("--faults", plan.faults);
        plan.by_meet = value("--by-meet").map_or(plan.by_meet, |v| v == "true");
        plan.verbose = value("--verbose") == Some("true");
        runs += 1;
        match run(seed, &plan) {
            Ok(_) if end.is_some() => {}
            Ok(outcome) => println!("seed {seed}: {outcome:?}"),
            Err(violation) => {
                failed += 1;
                println!("seed {seed}: {violation}\nto repeat: {}", plan.command(seed));
            }
        }
    }
    println!("{failed} of {runs} runs failed");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
