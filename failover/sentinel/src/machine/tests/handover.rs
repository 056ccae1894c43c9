//! Tests of a coordinated failover whose participants fail, and of the handover in a forced failover.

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
fn a_successor_is_announced_although_the_leader_of_the_handover_has_stopped() {
    for has_exited in [false, true] {
        let mut bench = Bench::new();
        bench.pass(12_000);
        let watch = format!("sentinel_watch:role=settled,offset=200,leaving={}\n", u8::from(!has_exited));
        bench.infos.insert(OLD_REPLICA.to_owned(), "role:master\n".to_owned());
        bench.infos.insert(MASTER.to_owned(), replica_info(OLD_REPLICA, 200, 100) + &watch);
        bench.pass(10_000);
        bench.dead.extend(has_exited.then(|| MASTER.to_owned()));
        bench.pass(if has_exited { 9000 } else { 1000 });
        assert_eq!(bench.machine.master_address("m"), Some(&address(OLD_REPLICA)), "{:#?}", bench.events);
    }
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

fn start_forced_failover(bench: &mut Bench) {
    bench.votes = Votes::None;
    bench.pass(12_000);
    bench.commands.clear();
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", false)), Ok(()));
    bench.pass(200);
}

/// Asserts that the replica is promoted, and that the master's clients are unpaused only after its demotion.
fn assert_switched_during_pause(bench: &Bench) {
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)), "{:#?}", bench.events);
    let positions = [
        format!("{MASTER} CLIENT PAUSE 5000 WRITE"),
        format!("{MASTER} MULTI"),
        format!("{MASTER} SLAVEOF {NEW_REPLICA} 6379"),
        format!("{MASTER} CLIENT KILL TYPE normal"),
        format!("{MASTER} CLIENT UNPAUSE"),
    ]
    .map(|command| bench.commands.iter().position(|sent| *sent == command));
    assert!(positions[0].is_some() && positions.is_sorted(), "{:#?}", bench.commands);
    assert!(bench.commands.contains(&format!("{NEW_REPLICA} CONFIG REWRITE")));
    assert_eq!(
        bench.events.iter().filter(|event| event.starts_with("+failover-state-wait-promotion")).count(),
        1
    );
}

#[test]
fn a_forced_failover_lets_a_healthy_master_hand_over_its_role() {
    let mut bench = Bench::new();
    start_forced_failover(&mut bench);
    bench.published.clear();
    bench.pass(2500);
    assert_eq!(failover_commands(&bench), [&format!("{MASTER} FAILOVER TO {NEW_REPLICA} 6379 TIMEOUT 3000")]);
    assert!(!bench.commands.iter().any(|command| command.contains("SLAVEOF")));
    assert!(bench.published.iter().all(|(host, _)| host != MASTER), "PUBLISH would block the connection");
    bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.pass(200);
    assert_switched_during_pause(&bench);
}

#[test]
fn a_forced_failover_continues_after_a_refusal_or_a_timeout() {
    for refuses in [true, false] {
        let mut bench = Bench::new();
        bench.refuses_handover = refuses;
        start_forced_failover(&mut bench);
        bench.pass(if refuses { 0 } else { 3200 });
        assert_switched_during_pause(&bench);
        assert_eq!(bench.commands.contains(&format!("{MASTER} FAILOVER ABORT")), !refuses);
    }
}

#[test]
fn a_forced_failover_does_not_wait_for_a_master_that_is_down() {
    let mut bench = Bench::new();
    bench.pass(1000);
    bench.dead.extend([MASTER, "10.0.1.1", "10.0.1.2"].map(str::to_owned));
    start_forced_failover(&mut bench);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)), "{:#?}", bench.events);
}
