//! Tests of the holds and the restart rules of a watched server.

mod confirmation;

use super::*;

const RULES: RestartRules =
    RestartRules { confirmations: 2, keeps_data: true, replicas: 0, down_after_ms: 30_000 };

fn notice(sentinel: &str, verdict: AssignedRole) -> SentinelNotice {
    let text = format!("balas-notice sentinel={sentinel},verdict=wait,sentinels=3,votes=2,hold=1,guard=1");
    SentinelNotice { verdict, down_after_ms: 30_000, ..SentinelNotice::parse(&text).expect("a notice") }
}

fn link(bits: u64) -> EndpointsDigest {
    EndpointsDigest::from_bits(bits).expect("not 0")
}

/// A Sentinel that knows one replica confirms the master. Returns the link in the reply.
fn confirm(watch: &mut SentinelWatch, now_ms: i64, sentinel: &str, bits: u64) -> Option<EndpointsDigest> {
    watch.notice(
        now_ms,
        SentinelNotice { replicas: 1, link: Some(link(bits)), ..notice(sentinel, AssignedRole::Master) },
        None,
    )
}

/// Returns a master with the direct links 1, 2 and 3 to the Sentinels `a`, `b` and `c`.
fn confirmed_master() -> SentinelWatch {
    let mut watch = restarted_master();
    for (sentinel, bits) in [("a", 1), ("b", 2), ("c", 3)] {
        watch.link_opened(link(bits));
        assert_eq!(confirm(&mut watch, 1000, sentinel, bits), Some(link(bits)));
    }
    watch
}

fn restarted_master() -> SentinelWatch {
    let mut watch = SentinelWatch::new(RestartRules::parse(&RULES.to_string()));
    watch.loaded(1000, StartRole::Master { candidates: Some(Vec::new()), may_lack_writes: false });
    watch
}

#[test]
fn orders_need_enough_sentinels_and_expire() {
    let mut watch = SentinelWatch::new(None);
    watch.loaded(1000, StartRole::Master { candidates: Some(Vec::new()), may_lack_writes: false });
    watch.notice(1000, notice("a", AssignedRole::Master), None);
    assert_eq!((watch.restart_rules(), watch.holds_until_ms()), (None, 0));
    watch.notice(1000, notice("b", AssignedRole::Master), None);
    assert_eq!(watch.restart_rules(), Some(RULES));
    watch.tick(1001 + FORGET_MS, false);
    assert_eq!(watch.restart_rules(), None);
}

#[test]
fn a_notice_from_before_a_handover_names_no_successor() {
    let mut watch = confirmed_master();
    watch.notice(1100, notice("a", AssignedRole::Replica), None);
    watch.set_leaving(true);
    assert!(!watch.has_successor());
    watch.notice(1200, notice("b", AssignedRole::Replica), None);
    watch.set_leaving(false);
    assert!(watch.has_successor());
}

#[test]
fn one_sentinel_that_knows_no_others_does_not_confirm_a_master() {
    let mut watch = restarted_master();
    watch.notice(
        1100,
        SentinelNotice { sentinels: 1, votes_needed: 1, ..notice("a", AssignedRole::Master) },
        None,
    );
    assert_eq!(watch.holds_until_ms(), 1000 + HOLD_MS);
    watch.notice(1100, notice("b", AssignedRole::Master), None);
    assert_eq!(watch.holds_until_ms(), 0);
}

#[test]
fn sentinels_extend_the_hold_up_to_a_limit() {
    let mut watch = restarted_master();
    for now_ms in (1000..1000 + UNCONFIRMED_MS).step_by(500) {
        watch.notice(now_ms, notice("a", AssignedRole::Replica), None);
        watch.notice(now_ms, notice("b", AssignedRole::Replica), None);
        let watch_state = watch.state(now_ms, None);
        assert_eq!((watch_state.role, watch_state.is_holding), (MasterConfirmation::Replaced, true));
    }
    let limit_ms = 1000 + UNCONFIRMED_MS;
    assert_eq!(watch.holds_until_ms(), limit_ms);
    watch.notice(
        limit_ms - 1,
        SentinelNotice { awaits_loading: true, ..notice("a", AssignedRole::Wait) },
        None,
    );
    assert_eq!(watch.holds_until_ms(), limit_ms - 1 + HOLD_MS);
}

#[test]
fn a_master_that_was_cut_off_is_replaced_unless_it_has_been_promoted_since() {
    let mut watch = confirmed_master();
    for (sentinel, role) in [("a", MasterConfirmation::Settled), ("b", MasterConfirmation::Replaced)] {
        watch.notice(30_000, notice(sentinel, AssignedRole::Replica), None);
        assert_eq!(watch.state(30_000, None).role, role);
    }
    watch.role_was_set();
    watch.notice(30_000, notice("c", AssignedRole::Replica), None);
    assert_eq!(watch.state(30_000, None).role, MasterConfirmation::Settled);
}

#[test]
fn a_master_that_was_silent_for_the_timeout_needs_new_confirmations() {
    let mut watch = confirmed_master();
    for (now_ms, is_serving) in [(1000, true), (20_000, false), (30_000, false)] {
        watch.note_service(now_ms, is_serving);
        assert_eq!(watch.holds_until_ms(), 0);
    }
    watch.note_service(31_000, true);
    for (now_ms, is_held) in [(31_000, true), (31_000 + STALE_NOTICES_MS, false)] {
        confirm(&mut watch, now_ms, "a", 1);
        confirm(&mut watch, now_ms, "b", 2);
        assert_eq!(watch.holds_until_ms() > now_ms, is_held);
    }
}

#[test]
fn a_master_holds_writes_while_enough_sentinels_may_have_evidence() {
    let mut watch = confirmed_master();
    watch.link_ended(2000, link(1), CloseKind::Closed);
    watch.link_ended(2000, link(3), CloseKind::Broken);
    assert_eq!(watch.holds_until_ms(), 0);
    watch.link_ended(2000, link(2), CloseKind::Closed);
    assert_eq!(watch.holds_until_ms(), 2000 + 30_000 + FAILOVER_MS);
    assert_eq!(confirm(&mut watch, 2001, "a", 1), None);
    assert!(watch.holds_until_ms() > 0, "the notice was under way");
    assert_eq!(confirm(&mut watch, 2100, "a", 4), None, "the link is not direct");
    assert_eq!(watch.holds_until_ms(), 0);
}

#[test]
fn a_silent_sentinel_does_not_outweigh_one_with_evidence() {
    let mut watch = confirmed_master();
    confirm(&mut watch, 9000, "a", 1);
    confirm(&mut watch, 9000, "b", 2);
    watch.link_ended(9000, link(1), CloseKind::Closed);
    assert_eq!(watch.holds_until_ms(), 0);
    watch.tick(1001 + NOTICE_MS, false);
    assert!(watch.holds_until_ms() > 1001 + NOTICE_MS);
}

#[test]
fn without_sentinels_the_hold_lasts_until_all_replicas_follow() {
    let mut watch = SentinelWatch::new(Some(RestartRules { replicas: 2, ..RULES }));
    watch.loaded(1000, StartRole::Master { candidates: Some(Vec::new()), may_lack_writes: false });
    watch.replica_follows(1100, Address::new("a", 1));
    (0..2).for_each(|_| watch.replica_follows(1000 + FOLLOWS_MS, Address::new("b", 1)));
    watch.tick(1000 + UNCONFIRMED_MS, false);
    assert_eq!(watch.holds_until_ms(), 1000 + 30_000 + FAILOVER_MS);
    watch.replica_follows(20_000, Address::new("a", 1));
    assert_eq!(watch.holds_until_ms(), 1000 + HOLD_MS);
}

#[test]
fn a_replica_that_has_left_is_listed_only_if_it_asks_again() {
    let mut watch = confirmed_master();
    let [gone, refused] = ["a", "b"].map(|host| Address::new(host, 1));
    assert!(watch.server_waits(2000, gone.clone()) && watch.server_waits(2000, refused.clone()));
    watch.replica_left(&gone);
    assert_eq!(Vec::from_iter(watch.waiting(2100)), [&refused]);
    assert!(watch.server_waits(2200, gone));
}

#[test]
fn a_replica_does_not_wait_for_ever() {
    let mut watch = SentinelWatch::new(Some(RULES));
    watch.loaded(1000, StartRole::Replica);
    assert!(watch.restart_rules() == Some(RULES) && watch.holds_until_ms() == 0);
    watch.tick(2000, true);
    assert!(!watch.must_accept_master(2000 + KEEP_DATA_MS) && watch.must_accept_master(2001 + KEEP_DATA_MS));
}

#[test]
fn a_master_that_may_have_a_successor_gives_its_replicas_a_minute_to_start() {
    let mut watch = SentinelWatch::new(Some(RestartRules { replicas: 2, ..RULES }));
    watch.loaded(0, StartRole::Master { candidates: None, may_lack_writes: false });
    watch.replica_follows(FOLLOWS_MS, Address::new("a", 1));
    ["a", "b"]
        .into_iter()
        .for_each(|sentinel| _ = watch.notice(3000, notice(sentinel, AssignedRole::Wait), None));
    assert_eq!(watch.holds_until_ms(), PLANNED_START_MS);
    assert_eq!([3000, PLANNED_START_MS].map(|now_ms| watch.awaited_replicas(now_ms)), [2, 0]);
    assert_eq!(watch.restart_rules().map(|rules| rules.replicas), Some(2), "the next process waits too");
    watch.replica_follows(4000, Address::new("b", 1));
    assert_eq!((watch.awaited_replicas(4000), watch.holds_until_ms()), (0, 3000 + HOLD_MS));
}

#[test]
fn a_replica_that_had_left_before_the_stop_is_not_awaited() {
    for (follower, awaited) in [("left", 2), ("connected", 0)] {
        let mut watch = SentinelWatch::new(Some(RestartRules { replicas: 2, ..RULES }));
        watch.loaded(
            0,
            StartRole::Master {
                candidates: Some(vec![Address::new("connected", 1)]),
                may_lack_writes: false,
            },
        );
        watch.replica_follows(FOLLOWS_MS, Address::new(follower, 1));
        assert_eq!(watch.awaited_replicas(FOLLOWS_MS), awaited, "{follower}");
    }
}

#[test]
fn a_master_expects_a_successor_after_its_own_absence_but_not_after_that_of_the_sentinels() {
    assert!(restarted_master().may_be_replaced(1000));
    assert!(!restarted_master().may_be_replaced(1000 + HOLD_MS));
    let mut watch = confirmed_master();
    watch.note_service(1000, true);
    assert!(watch.may_be_replaced(1000 + RULES.down_after_ms));
    for now_ms in (1000..2 * FORGET_MS).step_by(1000) {
        assert!(!watch.may_be_replaced(now_ms));
        watch.note_service(now_ms, true);
        watch.tick(now_ms, false);
    }
    let mut watch = confirmed_master();
    for (sentinel, is_majority) in [("a", false), ("b", true)] {
        watch.notice(2000, notice(sentinel, AssignedRole::Replica), None);
        assert_eq!(watch.may_be_replaced(2000), is_majority);
    }
}

#[test]
fn a_master_without_a_record_waits_once_a_sentinel_tells_it_to() {
    let mut watch = SentinelWatch::new(None);
    watch.loaded(0, StartRole::Master { candidates: None, may_lack_writes: true });
    let now_ms = 10 * UNCONFIRMED_MS;
    watch.tick(now_ms, false);
    assert_eq!(watch.state(now_ms, None).role, MasterConfirmation::Unconfirmed);
    watch.notice(now_ms, SentinelNotice { sentinels: 1, ..notice("a", AssignedRole::Master) }, None);
    assert_eq!((watch.has_waited(), watch.holds_until_ms()), (false, 0));
    watch.notice(now_ms, notice("b", AssignedRole::Wait), None);
    assert_eq!(watch.holds_until_ms(), now_ms + HOLD_MS);
    watch.notice(now_ms, notice("b", AssignedRole::Master), None);
    assert_eq!((watch.has_waited(), watch.holds_until_ms()), (true, 0));
}

#[test]
fn without_crash_detection_only_a_master_that_may_lack_writes_holds() {
    for may_lack_writes in [false, true] {
        let mut watch = SentinelWatch::new(Some(RestartRules { confirmations: 0, replicas: 1, ..RULES }));
        watch.loaded(0, StartRole::Master { candidates: None, may_lack_writes });
        assert_eq!(watch.restart_wait(0).is_some(), may_lack_writes);
    }
}
