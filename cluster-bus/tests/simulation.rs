//! Simulated clusters. A failed test prints the seed, and the command that repeats the run.

use balas_cluster_bus::sim::{Outcome, Plan, run, run_many};

fn all(outcomes: Result<Vec<Outcome>, String>) -> Vec<Outcome> {
    outcomes.unwrap_or_else(|failure| panic!("{failure}"))
}

/// Three masters and three replicas, with crashes, stopped processes, blocked connections, new addresses, manual
/// failovers and migrations. Finally, a master crashes, and its replica replaces it.
#[test]
fn two_hundred_seeds_of_six_nodes() {
    let outcomes = all(run_many(0..200, Plan::six_nodes));
    let failovers: Vec<i64> = outcomes.iter().filter_map(|outcome| outcome.failover_ms).collect();
    let elections: usize = outcomes.iter().map(|outcome| outcome.elections_won).sum();
    // Enough elections must happen, or the checkers have nothing to check.
    assert!(failovers.len() > 180, "{} runs ended in a failover", failovers.len());
    assert!(elections > 300, "{elections} elections");
}

/// Short restarts, pauses, lost files, new addresses and repeated failovers lose no write, and stop no other shard.
#[test]
fn everyday_disturbances_cost_nothing() {
    all(run_many(0..60, Plan::everyday));
}

/// Synchronous shards keep all acknowledged writes, and recover from all faults.
#[test]
fn synchronous_shards_keep_their_promise() {
    let outcomes = all(run_many(0..11, Plan::synchronous));
    let elections: usize = outcomes.iter().map(|outcome| outcome.elections_won).sum();
    let writes: usize = outcomes.iter().map(|outcome| outcome.writes_checked).sum();
    assert!(elections > 40 && writes > 20_000, "{elections} elections, {writes} writes");
}

/// A successor fails right after a handover, and the replica that writes require then needs a full sync.
#[test]
fn writes_resume_after_the_full_sync_of_a_required_replica() {
    all(run_many(1_799_423_869..1_799_423_870, Plan::synchronous));
}

/// Migrations begin before all nodes are informed about the previous one, and nodes take the same epochs.
#[test]
fn slots_belong_to_the_nodes_that_the_operator_chose() {
    all(run_many(0..80, |_| Plan::resharding(40)));
}

/// Slots move atomically under all faults: one shard serves them, no write is lost, and each migration ends.
#[test]
fn atomic_migrations_keep_one_owner_and_all_writes() {
    for is_synchronous in [false, true] {
        let outcomes = all(run_many(0..7, |seed| Plan::moving(seed, is_synchronous)));
        let migrations: usize = outcomes.iter().map(|outcome| outcome.migrations_done).sum();
        let elections: usize = outcomes.iter().map(|outcome| outcome.elections_won).sum();
        assert!(migrations > 100 && elections > 5, "{migrations} migrations, {elections} elections");
    }
}

#[test]
fn a_source_that_resumes_on_a_timer_is_noticed() {
    let plan = |seed| Plan { resumes_on_timer: true, ..Plan::moving(seed, false) };
    let (seed, violation) = (0..200).find_map(|seed| Some((seed, run(seed, &plan(seed)).err()?))).unwrap();
    println!("seed {seed}: {violation}");
    assert!(["one-shard-writes", "moved-data-is-kept"].contains(&violation.checker));
    all(run_many(seed..seed + 1, |seed| Plan::moving(seed, false)));
}

#[test]
fn other_cluster_sizes() {
    all(run_many(0..20, |_| Plan::sized(5, 2, 25)));
    all(run_many(0..40, |_| Plan::sized(2, 3, 20)));
    all(run_many(0..100, |_| Plan::sized(1, 2, 10)));
    all(run_many(0..3, |_| Plan::sized(20, 1, 20)));
}

/// Run it with `--ignored`.
#[test]
#[ignore = "a cluster of two hundred nodes takes a minute and a half"]
fn two_hundred_nodes() {
    all(run_many(0..1, |_| Plan::sized(100, 1, 20)));
}

#[test]
fn the_same_seed_causes_the_same_run() {
    let plan = Plan::six_nodes(17);
    assert_eq!(run(17, &plan), run(17, &plan));
}

/// Seeds that have failed before. The unit tests of the state machine also contain these cases, because a seed causes
/// another run when the scenario changes.
#[test]
fn seeds_that_have_failed_before() {
    for seed in [64, 1341, 1925, 2030, 2585] {
        run(seed, &Plan::six_nodes(seed)).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
    all(run_many(11..12, |seed| Plan { restarts: 8, faults: 0, ..Plan::synchronous(seed) }));
    for seed in [8, 9, 23, 63, 92, 239] {
        all(run_many(seed..seed + 1, |seed| Plan::moving(seed, true)));
    }
    for seed in [10006, 10590, 10709] {
        all(run_many(seed..seed + 1, Plan::everyday));
    }
    for seed in [148, 211] {
        all(run_many(seed..seed + 1, |seed| Plan::moving(seed, false)));
    }
    for seed in
        [121, 144, 199, 531, 578, 589, 623, 782, 1_798_933_421, 1_798_934_229, 1_798_941_574, 1_798_941_753]
    {
        all(run_many(seed..seed + 1, Plan::synchronous));
    }
}
