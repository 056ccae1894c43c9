//! Runs the simulator with new seeds for a minute, or for `BALAS_SIMULATION_SECONDS`. It prints the first one.
//! Also runs the seeds that have found bugs, and repeats some seeds, which must give the same events each time.

use std::process::{Command, ExitCode};

/// Enough for both kinds of runs.
const REPEATED: u64 = 8;

/// Seeds that have found a bug. They keep their plans, but the order of events changes with the server.
const OLD_BUGS: [(u64, &str); 22] = [
    (10, "CLIENT UNBLOCK leaves the old deadline"),
    (13, "waiting clients are not accepted after file descriptors ran out"),
    (26, "a subscriber gets its own message before earlier ones"),
    (38, "an end of stream that arrives with data is missed"),
    (42, "everysec acknowledges writes while the disk is stuck"),
    (55, "a full sync does not abort WATCH"),
    (63, "timeout disconnects a slow reader"),
    (90, "CLIENT PAUSE uses the wall clock"),
    (236, "a master accepts writes without a lease"),
    (256, "a node exits if it cannot save nodes.conf"),
    (261, "a replica applies commands of its former master"),
    (272, "keys expire while a script runs"),
    (283, "a reply leaves before the replicas get the write"),
    (350, "the old master overwrites keys after REPLICAOF NO ONE"),
    (588, "WAIT makes CLUSTER FAILOVER give up; FAIL flags survive a restart"),
    (934, "a chained replica gets the new history under the old ID"),
    (1454, "keys are evicted during CLIENT PAUSE"),
    (101_464, "no error if the AOF cannot be created after a full sync"),
    (200_525, "a restarted replica deletes expired keys, and resumes at a wrong offset"),
    (1_798_157_529_826, "a failed sync counts as repaired if there is nothing to write"),
    (1_798_236_547_045, "a master ignores CLUSTER FAILOVER of a replica that it has just met"),
    (1_798_237_259_533, "a replica copies a master whose AOF a power failure has cut inside a command"),
];

fn simulate() -> Command {
    Command::new(env!("CARGO_BIN_EXE_simulate"))
}

fn history(seed: u64) -> Vec<String> {
    let run = simulate().args(["--seed", &seed.to_string(), "--logs"]).output().expect("it was built");
    let history = String::from_utf8_lossy(&run.stdout).into_owned();
    // The last line has the real time.
    history.lines().filter(|line| !line.contains(" passed, ")).map(str::to_owned).collect()
}

/// Returns whether a seed gives the same history twice.
fn is_repeatable(seed: u64) -> bool {
    let (first, second) = (history(seed), history(seed));
    let difference = first.iter().zip(&second).find(|(first, second)| first != second);
    if let Some((first, second)) = difference {
        println!("seed {seed} gives different events:\n{first}\n{second}");
    }
    first == second
}

fn passes(seed: u64, old_bug: &str) -> bool {
    let run = simulate().args(["--seed", &seed.to_string()]).output().expect("it was built");
    if !run.status.success() {
        println!("{}Its old bug: {old_bug}", String::from_utf8_lossy(&run.stdout));
    }
    run.status.success()
}

fn main() -> ExitCode {
    let seconds = std::env::var("BALAS_SIMULATION_SECONDS").unwrap_or_else(|_| "60".to_owned());
    let status = simulate().args(["--seconds", &seconds]).status().expect("it was built");
    let is_repeatable = (1..=REPEATED).filter(|&seed| !is_repeatable(seed)).count() == 0;
    let old_ones_pass = OLD_BUGS.iter().filter(|(seed, bug)| !passes(*seed, bug)).count() == 0;
    if status.success() && is_repeatable && old_ones_pass { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
