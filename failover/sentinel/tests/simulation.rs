//! Simulated Sentinels. A failed test prints the seed, and the command that repeats the run.

use balas_sentinel::sim::{Outcome, Plan, fail_once, restart_whole_group, run, run_many};

fn all(outcomes: Result<Vec<Outcome>, String>) -> Vec<Outcome> {
    outcomes.unwrap_or_else(|failure| panic!("{failure}"))
}

/// A master, two replicas and three Sentinels, with drills, crashes, stopped processes, connections that are blocked in
/// one direction, wrong clocks, old configuration files and manual failovers. Finally, the master crashes.
#[test]
fn three_servers_and_three_sentinels() {
    let outcomes = all(run_many(0..100, &Plan::default()));
    let elections: usize = outcomes.iter().map(|outcome| outcome.elections_won).sum();
    // Each run ends with an election. There must be more, or the faults cause nothing to check.
    assert!(elections > 300, "{elections} elections");
    let quick = outcomes.iter().filter(|outcome| outcome.failover_ms <= 1000).count();
    assert!(quick >= 80, "{quick} crashed masters were replaced within a second");
}

#[test]
fn other_numbers_of_servers_and_sentinels() {
    all(run_many(0..30, &Plan { quorum: 1, ..Plan::default() }));
    all(run_many(0..20, &Plan { servers: 4, sentinels: 5, quorum: 3, faults: 15, ..Plan::default() }));
    all(run_many(0..20, &Plan { servers: 2, sentinels: 4, quorum: 4, ..Plan::default() }));
}

#[test]
fn a_whole_group_is_stopped_and_started_without_loss() {
    let has_failed_over = |&seed: &u64| {
        restart_whole_group(seed, false)
            .or_else(|_| restart_whole_group(seed, true))
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
    };
    let failovers = (0..200).chain([901]).filter(has_failed_over).count();
    assert!(failovers >= 15, "{failovers} masters were replaced during the stop");
}

#[test]
fn a_single_failure_loses_no_acknowledged_write() {
    for (servers, sentinels, quorum) in [(2, 3, 2), (3, 3, 2), (3, 3, 1), (3, 5, 2)] {
        let plan = Plan { servers, sentinels, quorum, ..Plan::default() };
        let has_failed_over = |&seed: &u64| {
            fail_once(seed, &plan, false)
                .unwrap_or_else(|violation| panic!("seed {seed} of {plan:?}: {violation}"))
        };
        let failovers = (0..200).filter(has_failed_over).count();
        assert!(failovers >= 30, "{failovers} masters were replaced");
    }
}

#[test]
fn without_confirmation_a_single_failure_loses_writes() {
    let violation = (0..50).find_map(|seed| fail_once(seed, &Plan::default(), true).err());
    assert_eq!(violation.map(|violation| violation.checker), Some("no-acknowledged-write-is-lost"));
}

#[test]
fn the_same_seed_causes_the_same_run() {
    assert_eq!(run(17, &Plan::default()), run(17, &Plan::default()));
}

/// Seeds that have failed before: a master that was restarted as a replica, while the preferred replica was restarted too.
#[test]
fn seeds_that_have_failed_before() {
    for seed in [42, 55] {
        run(seed, &Plan::default()).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}
