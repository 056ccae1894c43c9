//! When a restarted master's term becomes final, and when its replica gives up a link.

use balas_recovery::sim::{SimulatedServer, StartAs};
use balas_recovery::{Facts, RestartRules, Run, Startup};

const RULES: RestartRules =
    RestartRules { confirmations: 2, keeps_data: true, replicas: 1, down_after_ms: 0 };

/// Returns a master under Sentinel and its replica, which has the master's writes.
fn pair() -> (SimulatedServer, SimulatedServer) {
    let facts = Facts { has_aof: true, ..Facts::default() };
    let [mut master, mut replica] =
        [0, 1].map(|at| SimulatedServer::new(format!("host:{at}"), at, false, facts));
    master.start(StartAs::Master, &Startup::default(), false);
    master.write(10);
    replica.start(StartAs::ReplicaOf("host:0"), &Startup::default(), false);
    let lineage = replica.check(&mut master).unwrap();
    replica.sync(&mut master, &lineage, Some(10));
    replica.facts.rules = Some(RULES);
    replica.save_record(Default::default());
    (master, replica)
}

#[test]
fn only_a_write_after_the_wait_ends_a_refusal() {
    // A master without a record counts as confirmed once no Sentinel has shown up for a while.
    for (has_waited, is_confirmed, has_replica_restarted, refuses) in [
        (false, false, false, true),
        (false, false, true, true),
        (false, true, false, true),
        (false, true, true, false),
        (true, true, false, false),
    ] {
        let (mut master, mut replica) = pair();
        if has_replica_restarted {
            let startup = Startup { files: replica.aof_at(10), ..Startup::default() };
            replica.start(StartAs::ReplicaOf("host:0"), &startup, true);
        }
        master.start(StartAs::Master, &Startup::default(), false);
        master.facts = Facts { has_waited, is_confirmed, now_ms: 3_600_000, ..master.facts };
        assert!(replica.check(&mut master).is_none());
        master.write(1);
        assert_eq!(
            replica.check(&mut master).is_none(),
            refuses,
            "{has_waited} {is_confirmed} {has_replica_restarted}"
        );
        assert_eq!(replica.recovery.accepted_run(), (!refuses).then_some(master.facts.run));
    }
}

#[test]
fn a_replica_abandons_its_link_once_for_each_new_process() {
    let (master, mut replica) = pair();
    let (old, new) = (master.facts.run, Run(77));
    let abandons = [old, new, new, old].map(|run| replica.recovery.master_runs_as(run, false));
    assert_eq!(abandons, [false, true, false, false]);
}
