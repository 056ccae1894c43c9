//! When a Sentinel forgets the peers that it no longer hears.

use super::*;

/// Returns a reply to SENTINEL SENTINELS with the age of each peer's last hello message.
fn peers(ages: &[(&str, i64)]) -> InstanceReply {
    let entry = |(id, age_ms): &(&str, i64)| {
        let fields = ["runid", id, "last-hello-message", &age_ms.to_string()].map(str::to_owned);
        InstanceReply::Array(fields.map(InstanceReply::Text).into())
    };
    InstanceReply::Array(ages.iter().map(entry).collect())
}

impl Bench {
    /// Returns a Sentinel that has heard `count` more peers once. Their IDs are `c0`, `c1` and so on.
    fn with_lost_peers(count: usize) -> Bench {
        let mut bench = Bench::new();
        for number in 0..count {
            bench.dead.insert(format!("10.0.2.{number}"));
            bench.hello(&format!("10.0.2.{number},26379,c{number},0,m,{MASTER},6379,0"));
        }
        bench
    }

    /// Runs for this time, while `aaaa` and `bbbb` send hello messages unless they are dead. Returns the number of
    /// known Sentinels.
    fn count_after(&mut self, seconds: usize) -> usize {
        for _ in 0..seconds {
            for (id, host) in [("aaaa", "10.0.1.1"), ("bbbb", "10.0.1.2")] {
                if !self.dead.contains(host) {
                    self.hello(&format!("{host},26379,{id},0,m,{MASTER},6379,0"));
                }
            }
            self.pass(1000);
        }
        self.machine.conf().masters[0].sentinels.len() + 1
    }
}

#[test]
fn a_silent_peer_is_forgotten_after_the_timeout_and_added_again_by_its_hello() {
    let mut bench = Bench::with_lost_peers(1);
    assert_eq!(bench.count_after(5), 4);
    let saves = bench.saves;
    assert_eq!(bench.count_after(1), 3);
    assert!(bench.has_event(&format!("-sentinel sentinel c0 10.0.2.0 26379 @ m {MASTER} 6379")));
    assert_eq!((bench.saves, bench.machine.shared.peers.len()), (saves + 1, 2));
    bench.hello(&format!("10.0.2.0,26379,c0,0,m,{MASTER},6379,0"));
    assert_eq!(bench.count_after(1), 4);
}

#[test]
fn every_remaining_sentinel_must_agree() {
    let malformed = InstanceReply::Array(vec![InstanceReply::Array(Vec::new())]);
    for (reply, count) in [
        (peers(&[("c0", 5001), ("aaaa", 10)]), 3),
        (peers(&[("c0", 5000)]), 4),
        (InstanceReply::Error("NOPERM".to_owned()), 4),
        (malformed, 4),
    ] {
        let mut bench = Bench::with_lost_peers(1);
        bench.peer_lists.insert("10.0.1.2".to_owned(), reply.clone());
        assert_eq!(bench.count_after(20), count, "{reply:?}");
    }
}

#[test]
fn an_old_answer_is_no_agreement() {
    let mut bench = Bench::with_lost_peers(1);
    bench.peer_lists.insert("10.0.1.2".to_owned(), peers(&[("c0", 10)]));
    assert_eq!(bench.count_after(10), 4);
    bench.dead.insert("10.0.1.1".to_owned());
    assert_eq!(bench.count_after(2), 4);
    bench.peer_lists.clear();
    assert_eq!(bench.count_after(10), 4);
}

#[test]
fn enough_sentinels_must_remain() {
    let with_quorum = |quorum, lost| {
        let mut bench = Bench::with_lost_peers(lost);
        assert_eq!(bench.call(|machine, cx| machine.set(cx, "m", &["quorum", quorum], |_| false)), Ok(()));
        bench
    };
    assert_eq!(with_quorum("2", 3).count_after(20), 3);
    assert_eq!(with_quorum("2", 4).count_after(20), 7, "less than half of the list");
    assert_eq!(with_quorum("3", 2).count_after(20), 5, "the quorum would exceed the majority");
    let mut bench = with_quorum("1", 0);
    bench.dead.insert("10.0.1.2".to_owned());
    assert_eq!(bench.count_after(20), 3, "fewer than three");
}

#[test]
fn no_peer_is_forgotten_while_the_master_does_not_answer() {
    let mut bench = Bench::with_lost_peers(1);
    bench.votes = Votes::None;
    bench.count_after(2);
    bench.dead.insert(MASTER.to_owned());
    assert_eq!(bench.count_after(20), 4);
}

#[test]
fn a_short_timeout_allows_for_the_interval_between_hellos() {
    let mut bench = Bench::with_lost_peers(1);
    let words = ["down-after-milliseconds", "500"];
    assert_eq!(bench.call(|machine, cx| machine.set(cx, "m", &words, |_| false)), Ok(()));
    assert_eq!(bench.count_after(4), 4);
    assert_eq!(bench.count_after(1), 3);
}
