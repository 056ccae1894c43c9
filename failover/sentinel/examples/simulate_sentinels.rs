//! Simulates Sentinels. The seed determines the run.
//!
//! ```text
//! simulate_sentinels [--seed N] [--runs N | --seconds N] [--servers N] [--sentinels N] [--quorum N] [--drills N] [--faults N]
//!          [--verbose true]
//! ```

use balas_sentinel::sim::{Plan, run};
use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::time::Duration;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let value = |name: &str| {
        let at = args.iter().position(|arg| arg == name)?;
        args.get(at + 1).map(String::as_str)
    };
    let number = |name: &str, default: usize| value(name).and_then(|v| v.parse().ok()).unwrap_or(default);
    let default = Plan::default();
    let plan = Plan {
        servers: number("--servers", default.servers),
        sentinels: number("--sentinels", default.sentinels),
        quorum: number("--quorum", default.quorum),
        drills: number("--drills", default.drills),
        faults: number("--faults", default.faults),
        verbose: value("--verbose") == Some("true"),
    };
    let first = number("--seed", 0) as u64;
    let seconds = value("--seconds").and_then(|seconds| seconds.parse().ok());
    let most_runs = number("--runs", if seconds.is_some() { usize::MAX } else { 1 });
    let (timer, time_is_up) = channel();
    if let Some(seconds) = seconds {
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_secs(seconds));
            timer.send(())
        });
    }
    let (mut runs, mut failed, mut elections, mut failover_ms) = (0, 0, 0, Vec::new());
    for seed in (first..).take(most_runs).take_while(|_| time_is_up.try_recv().is_err()) {
        runs += 1;
        match run(seed, &plan) {
            Ok(outcome) => {
                elections += outcome.elections_won;
                failover_ms.push(outcome.failover_ms);
            }
            Err(violation) => {
                failed += 1;
                println!("seed {seed}: {violation}\nto repeat: {}", plan.command(seed));
            }
        }
    }
    failover_ms.sort_unstable();
    let median_ms = failover_ms.get(failover_ms.len() / 2).copied().unwrap_or_default();
    println!("{runs} runs, {failed} violations, {elections} elections, median failover {median_ms} ms");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
