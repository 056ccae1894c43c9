//! Tests of a coordinated failover whose participants fail.

use super::*;

fn start_handover(bench: &mut Bench) {
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", true)), Ok(()));
}

fn failover_commands(bench: &Bench) -> Vec<&String> {
    bench.commands.iter().filter(|command| command.contains("FAILOVER")).collect()
}

#[test]
fn a_replica_that_has_just_stopped_answering_is_not_chosen() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    bench.dead.insert(NEW_REPLICA.to_owned());
    start_handover(&mut bench);
    bench.pass(500);
    assert_eq!(
        failover_commands(&bench),
        [&format!("{MASTER} FAILOVER TO {OLD_REPLICA} 6379 TIMEOUT 10000")]
    );
}

#[test]
fn a_handover_that_takes_too_long_is_aborted_on_the_master_too() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    start_handover(&mut bench);
    bench.pass(12_000);
    assert_eq!(failover_commands(&bench).last(), Some(&&format!("{MASTER} FAILOVER ABORT")));
    // A failure of the master does not wait for the end of `failover-timeout`.
    bench.dead.insert(MASTER.to_owned());
    bench.pass(9000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)), "{:#?}", bench.events);
}

#[test]
fn the_handover_of_an_earlier_leader_is_completed() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    bench.infos.insert(OLD_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.infos.insert(MASTER.to_owned(), replica_info(OLD_REPLICA, 200, 100));
    bench.pass(10_000);
    start_handover(&mut bench);
    bench.pass(1000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(OLD_REPLICA)), "{:#?}", bench.events);
    assert!(failover_commands(&bench).is_empty());
}

#[test]
fn a_refusal_does_not_abort_a_handover_that_has_succeeded() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    start_handover(&mut bench);
    bench.pass(500);
    bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.pass(1500);
    bench.call(|machine, cx| machine.masters.get_mut("m").expect("the master").failover_refused(cx));
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)), "{:#?}", bench.events);
}
