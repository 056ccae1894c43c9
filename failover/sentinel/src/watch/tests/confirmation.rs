//! Tests of the confirmation of drops.

use super::*;
use crate::notice::SentinelMessage;
use roster::DropConfirmation::{Confirmed, NotNeeded, Pending};

/// Returns the notice of a capable Sentinel that echoes `drops`.
fn capable(sentinel: &str, drops: Option<u64>) -> SentinelNotice {
    SentinelNotice { can_confirm: true, confirmed_drops: drops, ..notice(sentinel, AssignedRole::Master) }
}

/// Returns a master that has requested confirmation 1 from `a`, `b` and `c`, whose command connections are 1, 2 and 3.
fn requesting_master() -> SentinelWatch {
    let mut watch = restarted_master();
    watch.set_waits_for_replicas(true);
    for (sentinel, bits) in [("a", 1), ("b", 2), ("c", 3)] {
        watch.notice(1000, capable(sentinel, Some(0)), Some(link(bits)));
    }
    watch.request_confirmation();
    watch
}

fn send_capability(watch: &mut SentinelWatch, sentinel: &str, confirms: u8, bits: u64) {
    let text = format!("balas-capability sentinel={sentinel},confirms={confirms}");
    let Some(SentinelMessage::Capability(capability)) = SentinelMessage::parse(&text) else {
        panic!("{text}")
    };
    assert_eq!(capability.to_string(), text);
    watch.capability(&capability, Some(link(bits)));
}

#[test]
fn a_drop_needs_recent_echoes_of_the_current_counter_from_a_blocking_set() {
    let mut watch = requesting_master();
    assert_eq!(watch.state(1000, None).drops, Some(1));
    watch.notice(1100, capable("a", Some(1)), None);
    watch.notice(1100, capable("b", Some(0)), None);
    watch.notice(1100, SentinelNotice { verdict: AssignedRole::Wait, ..capable("c", Some(1)) }, None);
    assert_eq!(watch.drop_confirmation(), Pending);
    watch.notice(5000, capable("b", Some(1)), None);
    assert_eq!(watch.drop_confirmation(), Pending, "a may have voted since its echo");
    watch.notice(5000, capable("c", Some(1)), None);
    assert_eq!(watch.drop_confirmation(), Confirmed);
    watch.request_confirmation();
    assert_eq!(watch.drop_confirmation(), Pending);
}

#[test]
fn echoes_that_were_queued_during_a_stall_do_not_count() {
    let mut watch = requesting_master();
    watch.note_service(1000, true);
    for _ in 0..2 {
        watch.notice(40_000, capable("a", Some(1)), None);
        watch.notice(40_000, capable("b", Some(1)), None);
        assert_eq!(watch.drop_confirmation(), Pending);
        watch.note_service(40_000, true);
    }
}

#[test]
fn silence_never_ends_the_wait() {
    let mut watch = requesting_master();
    watch.note_service(1000, true);
    (1..=3).for_each(|bits| watch.link_ended(2000, link(bits), CloseKind::Broken));
    for now_ms in (40_000..5 * FORGET_MS).step_by(1000) {
        watch.note_service(now_ms, true);
        watch.tick(now_ms, false);
        let echo = capable("c", watch.state(now_ms, None).drops);
        // The second view is that of a Sentinel that has forgotten its peers.
        let sentinels = if now_ms < 3 * FORGET_MS { 3 } else { 1 };
        watch.notice(now_ms, SentinelNotice { sentinels, ..echo }, None);
        assert_eq!(watch.drop_confirmation(), Pending);
    }
    assert_eq!((watch.restart_rules(), watch.confirmation_timeout_ms()), (None, 30_000));
}

#[test]
fn async_mode_ends_the_wait() {
    let mut watch = requesting_master();
    watch.set_waits_for_replicas(false);
    watch.notice(1100, capable("a", None), None);
    assert_eq!((watch.drop_confirmation(), watch.state(1100, None).drops), (NotNeeded, None));
    watch.set_waits_for_replicas(true);
    assert_eq!(watch.drop_confirmation(), NotNeeded);
    watch.notice(1100, capable("a", None), None);
    assert_eq!(watch.drop_confirmation(), Pending);
}

#[test]
fn a_replica_needs_confirmations_as_soon_as_it_is_promoted() {
    let mut watch = SentinelWatch::new(None);
    watch.set_waits_for_replicas(true);
    watch.loaded(1000, StartRole::Replica);
    for (sentinel, expected) in [("a", NotNeeded), ("b", Pending)] {
        watch.notice(
            1000,
            SentinelNotice { verdict: AssignedRole::Replica, ..capable(sentinel, None) },
            None,
        );
        watch.role_was_set();
        assert_eq!(watch.drop_confirmation(), expected);
    }
}

#[test]
fn a_rollback_of_a_majority_ends_the_wait() {
    let mut watch = requesting_master();
    watch.notice(1100, notice("a", AssignedRole::Master), Some(link(4)));
    watch.notice(1100, capable("c", None), Some(link(3)));
    watch.hello(link(2), "b".to_owned());
    assert_eq!(watch.drop_confirmation(), Pending);
    watch.hello(link(5), "b".to_owned());
    watch.notice(1200, capable("c", None), Some(link(3)));
    assert_eq!(watch.drop_confirmation(), NotNeeded);
}

#[test]
fn sentinels_that_reconnect_and_hear_nothing_stay_capable() {
    let mut watch = requesting_master();
    for (sentinel, bits) in [("a", 4), ("b", 5), ("c", 6)] {
        send_capability(&mut watch, sentinel, 1, bits);
        watch.hello(link(bits), sentinel.to_owned());
    }
    assert_eq!(watch.drop_confirmation(), Pending);
}

#[test]
fn incapable_sentinels_are_forgotten_once_they_are_replaced() {
    let mut watch = requesting_master();
    for (old, bits) in [("x", 4), ("y", 5)] {
        watch.hello(link(bits), old.to_owned());
        assert_eq!(watch.drop_confirmation(), Pending);
        watch.notice(1100, capable("a", None), None);
    }
}

#[test]
fn removing_the_master_from_one_sentinel_after_another_ends_the_wait() {
    for sentinels in 1..=5 {
        let mut watch = restarted_master();
        watch.set_waits_for_replicas(true);
        let votes_needed = sentinels / 2 + 1;
        for removed in 0..votes_needed {
            for id in removed..sentinels {
                watch.notice(
                    1000,
                    SentinelNotice { sentinels, votes_needed, ..capable(&id.to_string(), None) },
                    None,
                );
            }
            assert_eq!(watch.drop_confirmation(), Pending);
            send_capability(&mut watch, &removed.to_string(), 0, 1);
        }
        assert_eq!(watch.drop_confirmation(), NotNeeded, "{sentinels} Sentinels");
    }
}
