//! Tests of the fast failover, and of the choice of a replica.

use super::*;

/// A Balas master with the replication ID `a` and the offset 200, that will hold writes after a restart.
fn master_info(watch_state: &str) -> String {
    format!(
        "run_id:{SELF}\nrole:master\nmaster_replid:a\nsentinel_watch:role=settled,offset=200,{watch_state}\n\
         slave0:ip={OLD_REPLICA},port=6379\nslave1:ip={NEW_REPLICA},port=6379\n"
    )
}

/// A Balas replica whose link is down.
fn orphan_info(replid: &str, offset: u64, watch_state: &str) -> String {
    let info = replica_info(MASTER, offset, 100).replace("status:up", "status:down");
    format!("{info}master_replid:{replid}\nsentinel_watch:role=settled,offset={offset},{watch_state}\n")
}

impl Bench {
    fn with_balas_master(watch_state: &str) -> Bench {
        let mut bench = Bench::new();
        bench.infos.insert(MASTER.to_owned(), master_info(watch_state));
        bench.pass(12_000);
        bench
    }

    /// Ends the process of the master: its connections are closed, and nothing answers at its address.
    fn crash_master(&mut self, replica_info: &str) {
        self.lose_master(replica_info, CloseKind::Closed);
    }

    fn lose_master(&mut self, replica_info: &str, end: CloseKind) {
        for host in [OLD_REPLICA, NEW_REPLICA] {
            self.infos.insert(host.to_owned(), replica_info.to_owned());
        }
        self.dead.insert(MASTER.to_owned());
        let links = self.links.iter().filter(|(_, address)| address.host == MASTER);
        for link in links.map(|(link, _)| *link).collect::<Vec<LinkId>>() {
            self.call(|machine, cx| machine.step(cx, SentinelInput::LinkDown { link, end }));
        }
    }

    fn is_replaced(&self) -> bool {
        self.machine.master_address("m") != Some(&address(MASTER))
    }
}

const IN_SYNC: &str = "stream_ended_ms=0";

#[test]
fn a_crashed_master_is_replaced_before_down_after_milliseconds() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.crash_master(&orphan_info("a", 200, IN_SYNC));
    bench.pass(100);
    assert!(!bench.is_replaced(), "a quick restart changes nothing");
    bench.pass(300);
    assert!(bench.is_replaced(), "{:#?}", bench.events);
}

#[test]
fn resets_refusals_and_the_close_of_a_proxy_are_no_evidence() {
    for (has_proxy, end) in [(false, CloseKind::Broken), (true, CloseKind::Closed)] {
        let mut bench = Bench::with_balas_master("early_failover=1");
        (bench.refuses, bench.has_proxy) = (true, has_proxy);
        bench.pass(2000);
        bench.lose_master(&orphan_info("a", 200, IN_SYNC), end);
        bench.pass(3500);
        assert!(!bench.events.iter().any(|event| event.starts_with("+sdown")), "{end:?}");
    }
}

#[test]
fn a_voter_does_not_confirm_the_master_while_a_replica_may_be_the_new_one() {
    for is_silent in [false, true] {
        let mut bench = Bench::with_balas_master("early_failover=1");
        bench.call(|machine, cx| machine.is_master_down_by_addr(cx, &address(MASTER), 1, Some("aaaa")));
        bench.pass(200);
        match is_silent {
            true => _ = bench.dead.insert(NEW_REPLICA.to_owned()),
            false => _ = bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned()),
        }
        bench.pass(5000);
        assert_eq!(bench.verdicts.last(), Some(&AssignedRole::Wait));
        bench.pass(2000);
        assert_eq!(bench.verdicts.last(), Some(&AssignedRole::Master));
    }
}

#[test]
fn without_proof_of_safety_the_failover_waits_for_down_after_milliseconds() {
    let cases = [
        ("the master would accept writes", "early_failover=0", orphan_info("a", 200, IN_SYNC), "yes"),
        ("the replicas are behind", "early_failover=1", orphan_info("a", 199, IN_SYNC), "yes"),
        ("the streams were cut", "early_failover=1", orphan_info("a", 200, ""), "yes"),
        ("the links ended earlier", "early_failover=1", orphan_info("a", 200, "stream_ended_ms=9000"), "yes"),
        ("it is switched off", "early_failover=1", orphan_info("a", 200, IN_SYNC), "no"),
    ];
    for (case, watch_state, replicas, crash_detection) in cases {
        let mut bench = Bench::with_balas_master(watch_state);
        let words = ["crash-detection", crash_detection];
        assert_eq!(bench.call(|machine, cx| machine.set(cx, "m", &words, |_| false)), Ok(()));
        bench.crash_master(&replicas);
        bench.pass(3500);
        assert!(!bench.events.iter().any(|event| event.starts_with("+sdown")), "{case}");
        bench.pass(3500);
        assert!(bench.is_replaced(), "{case}: {:#?}", bench.events);
    }
}

#[test]
fn a_replica_that_has_not_synchronized_is_promoted_only_by_an_operator() {
    let mut bench = Bench::new();
    bench.infos.insert(MASTER.to_owned(), master_info(""));
    let stale = orphan_info("b", 900, "") + "db0:keys=5\n";
    for host in [OLD_REPLICA, NEW_REPLICA] {
        bench.infos.insert(host.to_owned(), stale.clone());
    }
    bench.pass(12_000);
    bench.crash_master(&stale);
    bench.pass(10_000);
    assert!(
        !bench.is_replaced()
            && bench.has_event(&format!("-failover-abort-no-good-slave master m {MASTER} 6379"))
    );
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", false)), Ok(()));
    bench.pass(1000);
    assert!(bench.is_replaced());
}

#[test]
fn an_awaited_master_is_not_replaced_at_the_moment_of_its_start() {
    let mut bench = Bench::with_balas_master("");
    bench.hello(&format!("10.0.1.1,26379,{},1,m,{MASTER},6379,1", "a".repeat(40)));
    let restarted =
        |id: &str| format!("run_id:{}\n{}", id.repeat(40), orphan_info("a", 100, "planned_start=1"));
    bench.lose_master(&restarted("b"), CloseKind::Broken);
    bench.infos.insert(OLD_REPLICA.to_owned(), restarted("c").replace("role:slave", "role:master"));
    bench.pass(15_000);
    assert!(bench.machine.masters["m"].awaits_start, "{:#?}", bench.events);
    bench.dead.clear();
    for _ in 0..30 {
        bench.pass(100);
        // The opinion of another Sentinel can arrive after the master's INFO, while the master still counts as down.
        bench.call(|machine, cx| machine.masters.get_mut("m").unwrap().decide(cx, &mut machine.shared));
    }
    assert!(bench.has_event(&format!("-sdown master m {MASTER} 6379")), "{:#?}", bench.events);
    assert!(!bench.events.iter().any(|event| event.starts_with("+try-failover")), "{:#?}", bench.events);
}

/// The master of a new configuration file replicates a former master, whose successor has restarted too.
#[test]
fn a_followed_master_is_promoted_only_after_other_masters_have_compared_their_data() {
    for (refuses, winner) in [(true, NEW_REPLICA), (false, OLD_REPLICA)] {
        let mut bench = Bench::new();
        let info = |id: &str, role: &str, state: &str| {
            format!("run_id:{}\n{role}sentinel_watch:offset=100,{state}\n", id.repeat(40))
        };
        let following = replica_info(OLD_REPLICA, 900, 100)
            + &format!("waiting_replicas:{OLD_REPLICA}:6379,{NEW_REPLICA}:6379\n");
        bench.infos.insert(MASTER.to_owned(), info("a", &following, "role=settled"));
        for (id, host) in [("b", OLD_REPLICA), ("c", NEW_REPLICA)] {
            bench.infos.insert(host.to_owned(), info(id, "role:master\n", "role=replaced,holding=1"));
        }
        bench.pass(5000);
        assert!(!bench.is_replaced(), "{:#?}", bench.events);
        assert!(
            bench.commands.contains(&format!("{NEW_REPLICA} SLAVEOF {OLD_REPLICA} 6379")),
            "{:?}",
            bench.commands
        );
        let compared = replica_info(OLD_REPLICA, 200, 100).replace("status:up", "status:down")
            + &format!("master_lost_data:{}\n", u8::from(refuses));
        bench.infos.insert(NEW_REPLICA.to_owned(), info("c", &compared, "role=settled"));
        bench.pass(5000);
        assert_eq!(bench.machine.master_address("m"), Some(&address(winner)), "{:#?}", bench.events);
    }
}

#[test]
fn a_restarted_master_is_not_confirmed_while_a_replica_has_a_dead_link_to_it() {
    let mut bench = Bench::with_balas_master("");
    let restarted = "run_id:new\nrole:master\nmaster_replid:b\nsentinel_watch:role=unconfirmed,offset=0,holding=1,may_lack_data=1\n";
    bench.infos.insert(MASTER.to_owned(), restarted.to_owned());
    let linked = orphan_info("a", 200, "").replace("status:down", "status:up") + "db0:keys=2\n";
    bench.lose_master(&linked, CloseKind::Broken);
    bench.dead.clear();
    bench.verdicts.clear();
    bench.pass(4000);
    let verdicts = &bench.verdicts;
    assert!(!verdicts.is_empty() && !verdicts.contains(&AssignedRole::Master), "{verdicts:?}");
}

#[test]
fn a_crashed_master_is_confirmed_only_when_its_replica_has_accepted_this_process() {
    let mut bench = Bench::with_balas_master("");
    let (old, new) = ("a".repeat(40), "b".repeat(40));
    let state = "role=unconfirmed,offset=0,holding=1,may_lack_latest=1,awaited=2";
    bench.infos.insert(
        MASTER.to_owned(),
        format!("run_id:{new}\nrole:master\nmaster_replid:b\nsentinel_watch:{state}\n"),
    );
    let replica = |accepted: &str| {
        let state = format!("sentinel_watch:role=settled,offset=200,accepted={}\n", &accepted[..16]);
        replica_info(MASTER, 200, 100) + "master_replid:a\ndb0:keys=2\n" + &state
    };
    bench.lose_master(&replica(&old), CloseKind::Broken);
    bench.dead.clear();
    bench.verdicts.clear();
    bench.pass(20_000);
    assert!(
        !bench.verdicts.is_empty() && !bench.verdicts.contains(&AssignedRole::Master),
        "{:?}",
        bench.verdicts
    );
    let names_new_process = |(host, message): &(String, SentinelMessage)| {
        matches!(message, SentinelMessage::Notice(notice) if notice.master_run == recovery::Run::of(&new))
            && host == NEW_REPLICA
    };
    assert!(bench.published.iter().any(names_new_process));

    for host in [OLD_REPLICA, NEW_REPLICA] {
        bench.infos.insert(host.to_owned(), replica(&new));
    }
    bench.pass(2000);
    assert_eq!(bench.verdicts.last(), Some(&AssignedRole::Master));
}

#[test]
fn priority_does_not_outweigh_acknowledged_writes() {
    for (watch_state, offset, winner) in
        [("drops=0", 100, NEW_REPLICA), ("drops=0", 200, OLD_REPLICA), ("", 100, OLD_REPLICA)]
    {
        let mut bench = Bench::with_balas_master(watch_state);
        bench.lose_master(&orphan_info("a", 200, ""), CloseKind::Broken);
        bench.infos.insert(OLD_REPLICA.to_owned(), orphan_info("a", offset, "") + "slave_priority:10\n");
        bench.pass(10_000);
        assert_eq!(bench.machine.master_address("m"), Some(&address(winner)), "{watch_state} {offset}");
    }
}

#[test]
fn a_replica_replaces_an_empty_master_after_any_outage() {
    let mut bench = Bench::new();
    bench.infos.insert(MASTER.to_owned(), master_info(""));
    let keeping_data =
        orphan_info("b", 900, "") + "master_link_down_since_seconds:9000\nmaster_lost_data:1\n";
    bench.infos.insert(NEW_REPLICA.to_owned(), keeping_data);
    bench.pass(20_000);
    assert!(bench.has_event(&format!("+elected-leader master m {MASTER} 6379")), "{:#?}", bench.events);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
}

#[test]
fn a_failover_is_repeated_as_soon_as_there_is_a_suitable_replica_only_if_the_master_has_ended() {
    for end in [CloseKind::Closed, CloseKind::Broken] {
        let mut bench = Bench::with_balas_master("early_failover=1");
        bench.lose_master(&(orphan_info("a", 200, "") + "slave_priority:0\n"), end);
        bench.pass(10_000);
        assert!(!bench.is_replaced());
        bench.infos.insert(NEW_REPLICA.to_owned(), orphan_info("a", 200, ""));
        bench.pass(2000);
        assert_eq!(bench.is_replaced(), end == CloseKind::Closed, "{:#?}", bench.events);
        bench.pass(40_000);
        assert!(bench.is_replaced(), "{:#?}", bench.events);
    }
}

#[test]
fn a_sentinel_that_has_voted_does_not_confirm_the_master() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    assert_eq!(bench.verdicts.last(), Some(&AssignedRole::Master));
    bench.call(|machine, cx| machine.is_master_down_by_addr(cx, &address(MASTER), 1, Some("aaaa")));
    bench.verdicts.clear();
    bench.pass(super::super::fast_failover::VOTE_BINDS_MS - 100);
    assert!(
        !bench.verdicts.is_empty() && !bench.verdicts.contains(&AssignedRole::Master),
        "{:?}",
        bench.verdicts
    );
    bench.pass(200);
    assert_eq!(bench.verdicts.last(), Some(&AssignedRole::Master));
}

#[test]
fn after_a_split_vote_there_is_another_election_soon() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.votes = Votes::ForThemselves;
    bench.crash_master(&orphan_info("a", 200, IN_SYNC));
    bench.pass(1500);
    let elections = bench.events.iter().filter(|event| event.starts_with("+try-failover")).count();
    assert!(elections > 1, "{:#?}", bench.events);
    bench.votes = Votes::ForUs;
    bench.infos.insert(NEW_REPLICA.to_owned(), orphan_info("a", 200, "stream_ended_ms=1500"));
    bench.pass(1000);
    assert!(bench.is_replaced(), "{:#?}", bench.events);
}

#[test]
fn the_sentinel_with_the_smallest_id_may_ask_for_votes_first() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.hello(&format!("10.0.1.1,26379,1111,0,m,{MASTER},6379,0"));
    bench.pass(1000);
    bench.crash_master(&orphan_info("a", 200, IN_SYNC));
    bench.pass(400);
    assert!(bench.events.last().is_some_and(|event| event.starts_with("+odown")), "{:#?}", bench.events);
    bench.pass(300);
    assert!(bench.is_replaced(), "{:#?}", bench.events);
}

#[test]
fn votes_of_sentinels_that_see_no_failure_do_not_count_early() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.votes = Votes::ForUsWithoutAgreement;
    bench.crash_master(&orphan_info("a", 200, IN_SYNC));
    bench.pass(3500);
    assert!(bench.events.iter().any(|event| event.starts_with("+try-failover")));
    assert!(!bench.is_replaced());
}

#[test]
fn an_early_failover_waits_for_its_replica_only_for_down_after_milliseconds() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.crash_master(&orphan_info("a", 200, IN_SYNC));
    bench.pass(100);
    bench.dead = [MASTER, OLD_REPLICA, NEW_REPLICA].map(str::to_owned).into();
    bench.pass(5500);
    assert!(
        bench.has_event(&format!("-failover-abort-slave-timeout master m {MASTER} 6379")),
        "{:#?}",
        bench.events
    );
}

#[test]
fn an_appointment_does_not_undo_a_later_election() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.call(|machine, cx| {
        let name = machine.masters.keys().next().unwrap().clone();
        machine.appoint(cx, &name, &address(MASTER)).unwrap();
        let epoch = machine.config_epoch(&name).unwrap() + 1;
        machine.is_master_down_by_addr(cx, &address(MASTER), epoch, Some("aaaa"))
    });
    bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.pass(1500);
    assert!(!bench.events.iter().any(|event| event.starts_with("+convert-to-slave")));
}

#[test]
fn an_appointed_master_that_has_served_is_not_promoted_again() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.call(|machine, cx| {
        let name = machine.masters.keys().next().unwrap().clone();
        machine.appoint(cx, &name, &address(MASTER)).unwrap();
    });
    bench.pass(500);
    bench.infos.insert(MASTER.to_owned(), "role:slave\n".to_owned());
    bench.call(|machine, cx| {
        machine.masters.values_mut().for_each(|master| master.server.request_info(cx, "INFO"))
    });
    bench.pass(500);
    assert!(bench.events.iter().any(|event| event.starts_with("-role-change")), "{:#?}", bench.events);
    assert!(!bench.commands.iter().any(|line| line.contains("SLAVEOF NO ONE")), "{:#?}", bench.commands);
}

#[test]
fn a_replica_that_has_followed_an_appointed_master_is_not_demoted_early() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    bench.call(|machine, cx| {
        let name = machine.masters.keys().next().unwrap().clone();
        machine.appoint(cx, &name, &address(MASTER)).unwrap();
    });
    bench.pass(500);
    bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.call(|machine, cx| {
        let replicas = machine.masters.values_mut().flat_map(|master| master.replicas.values_mut());
        replicas.for_each(|replica| replica.server.request_info(cx, "INFO"));
    });
    bench.pass(1500);
    assert!(bench.events.iter().any(|event| event.starts_with("-role-change")), "{:#?}", bench.events);
    assert!(!bench.events.iter().any(|event| event.starts_with("+convert-to-slave")));
}

#[test]
fn a_balas_server_gets_notices_before_it_is_made_a_replica_after_a_slow_load() {
    let mut bench = Bench::with_balas_master("early_failover=1");
    let is_converted =
        |bench: &Bench| bench.events.iter().any(|event| event.starts_with("+convert-to-slave"));
    let info = "role:master\nsentinel_watch:role=settled,offset=0\n";
    bench.infos.insert(NEW_REPLICA.to_owned(), format!("loading:1\n{info}"));
    bench.pass(30_000);
    bench.infos.insert(NEW_REPLICA.to_owned(), info.to_owned());
    bench.pass(7000);
    assert!(!is_converted(&bench), "{:#?}", bench.events);
    bench.pass(25_000);
    assert!(is_converted(&bench), "{:#?}", bench.events);
}
