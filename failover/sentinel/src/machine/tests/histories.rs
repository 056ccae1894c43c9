//! Tests of the choice between servers with different replication IDs.

use super::*;

/// Returns a Sentinel that has seen the master under the replication ID `a`, and then at offset 150 under `b`.
fn bench_with_two_histories() -> Bench {
    let mut bench = Bench::new();
    for replid in ["a", "b"] {
        *bench.infos.get_mut(MASTER).expect("the master") +=
            &format!("master_replid:{replid}\nmaster_repl_offset:150\n");
        bench.pass(12_000);
    }
    bench
}

/// Returns the INFO of a replica whose link is down. `fields` replace the defaults.
fn orphan(replid: &str, offset: u64, fields: &str) -> String {
    replica_info(MASTER, offset, 100)
        + &format!("master_link_status:down\nmaster_replid:{replid}\nmaster_repl_offset:{offset}\n{fields}\n")
}

/// Lets the master fail, and asserts that the replica with the INFO `winner` replaces it.
fn assert_promoted(mut bench: Bench, winner: &str, loser: &str) {
    bench.infos.insert(NEW_REPLICA.to_owned(), winner.to_owned());
    bench.infos.insert(OLD_REPLICA.to_owned(), loser.to_owned());
    bench.dead.insert(MASTER.to_owned());
    bench.pass(9000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)), "{winner}\n{loser}");
}

#[test]
fn the_newest_history_wins_before_priority_and_offset() {
    let continued = "master_replid2:b\nsecond_repl_offset:161";
    let cases = [
        (orphan("b", 200, ""), orphan("a", 900, "slave_priority:1")),
        (orphan("b", 200, ""), orphan("a", 900, "master_link_status:up")),
        (orphan("a", 200, ""), orphan("unknown", 900, "")),
        (orphan("c", 200, continued), orphan("b", 900, "")),
        (orphan("c", 200, "master_link_status:up"), orphan("b", 900, "")),
    ];
    cases.iter().for_each(|(winner, loser)| assert_promoted(bench_with_two_histories(), winner, loser));
}

#[test]
fn a_link_or_a_new_id_alone_does_not_outweigh_more_data() {
    let losers = [
        orphan("b", 200, "master_link_status:up"),
        orphan("restarted", 200, "master_replid2:b\nsecond_repl_offset:201"),
        orphan("branched", 200, "master_replid2:b\nsecond_repl_offset:101"),
    ];
    losers.iter().for_each(|loser| assert_promoted(bench_with_two_histories(), &orphan("b", 300, ""), loser));
    assert_promoted(
        bench_with_two_histories(),
        &orphan("a", 900, "master_lost_data:1"),
        &orphan("b", 200, ""),
    );
}

#[test]
fn of_the_replicas_that_refuse_the_master_the_one_with_the_newest_history_wins() {
    let mut bench = bench_with_two_histories();
    bench.infos.insert(NEW_REPLICA.to_owned(), orphan("b", 200, ""));
    bench.infos.insert(OLD_REPLICA.to_owned(), orphan("a", 900, ""));
    bench.pass(12_000);
    let master = bench.machine.masters.get_mut("m").expect("the master");
    master.replicas.values_mut().for_each(|replica| replica.server.info.master_lost_data = true);
    let newest = bench.call(|machine, cx| machine.masters["m"].newer_copy(cx).cloned());
    assert_eq!(newest, Some(address(NEW_REPLICA)));
}

#[test]
fn a_master_that_restarts_as_a_replica_is_compared_by_history() {
    for (master_replid, replica_replid, winner) in [("a", "b", NEW_REPLICA), ("b", "a", MASTER)] {
        let mut bench = bench_with_two_histories();
        let offset = |replid| if replid == "a" { 900 } else { 200 };
        bench.infos.insert(OLD_REPLICA.to_owned(), orphan("a", 1, ""));
        bench.infos.insert(NEW_REPLICA.to_owned(), orphan(replica_replid, offset(replica_replid), ""));
        bench.pass(12_000);
        let fields = format!("run_id:{SELF}\ndb0:keys=1\nsentinel_watch:role=settled,offset=0,was_master=1");
        bench.infos.insert(MASTER.to_owned(), orphan(master_replid, offset(master_replid), &fields));
        bench.pass(12_000);
        let promotion = bench.commands.iter().find(|command| command.ends_with("SLAVEOF NO ONE"));
        assert_eq!(promotion, Some(&format!("{winner} SLAVEOF NO ONE")), "{:#?}", bench.events);
    }
}

#[test]
fn a_restarted_replica_is_not_promoted_if_the_master_has_long_served_without_it() {
    for (stopped_ms, offset, winner) in
        [(30_000, 100, MASTER), (30_000, 150, NEW_REPLICA), (2000, 100, NEW_REPLICA)]
    {
        let mut bench = bench_with_two_histories();
        bench.dead.extend([OLD_REPLICA, NEW_REPLICA].map(str::to_owned));
        bench.pass(stopped_ms);
        bench.dead.insert(MASTER.to_owned());
        bench
            .infos
            .insert(NEW_REPLICA.to_owned(), orphan("b", offset, &format!("run_id:{SELF}\ndb0:keys=1")));
        bench.dead.remove(NEW_REPLICA);
        bench.pass(30_000);
        assert_eq!(bench.machine.master_address("m"), Some(&address(winner)), "{:#?}", bench.events);
    }
}

#[test]
fn a_replica_that_was_stopped_before_the_sentinel_started_is_stale_too() {
    let mut bench = Bench::new();
    bench.dead.extend([OLD_REPLICA, NEW_REPLICA].map(str::to_owned));
    *bench.infos.get_mut(MASTER).expect("the master") += "master_replid:b\nmaster_repl_offset:150\n";
    bench.pass(30_000);
    bench.dead.insert(MASTER.to_owned());
    bench.infos.insert(NEW_REPLICA.to_owned(), orphan("b", 100, &format!("run_id:{SELF}\ndb0:keys=1")));
    bench.dead.remove(NEW_REPLICA);
    bench.pass(30_000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(MASTER)), "{:#?}", bench.events);
}
