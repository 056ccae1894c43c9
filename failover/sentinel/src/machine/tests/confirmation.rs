//! Tests of the confirmation of drops, and of elections for a master that waits for its replicas.

use super::*;
use crate::machine::fast_failover::VOTE_BINDS_MS;
use crate::machine::link::RECONNECT_MS;
use crate::notice::SentinelCapability;

const STATUS: &str = "role=settled,offset=0";

impl Bench {
    fn with_waiting_master() -> Bench {
        let mut bench = Bench::new();
        bench.set_drops(MASTER, 0);
        bench.pass(12_000);
        bench
    }

    fn set_drops(&mut self, host: &str, drops: u64) {
        *self.infos.get_mut(host).expect("a server") += &format!("sentinel_watch:{STATUS},drops={drops}\n");
    }

    /// Lets a server request a confirmation. Returns whether it is answered without a tick.
    fn is_confirmed(&mut self, host: &str, drops: u64) -> bool {
        self.set_drops(host, drops);
        let link = self.links.iter().rfind(|(_, address)| address.host == host).map(|(link, _)| *link);
        self.call(|machine, cx| machine.step(cx, SentinelInput::Hello { link, message: STATUS.to_owned() }));
        self.echo(host) == Some(drops)
    }

    fn messages(&self, host: &str) -> Vec<&SentinelMessage> {
        self.published.iter().filter(|(to, _)| to == host).map(|(_, message)| message).collect()
    }

    fn echo(&self, host: &str) -> Option<u64> {
        self.messages(host).into_iter().rev().find_map(|message| match message {
            SentinelMessage::Notice(notice) => Some(notice.confirmed_drops),
            _ => None,
        })?
    }

    fn count_events(&self, channel: &str) -> usize {
        self.events.iter().filter(|event| event.starts_with(channel)).count()
    }

    fn pass_until_event(&mut self, channel: &str) {
        let until_ms = self.steady_ms + 10_000;
        while self.count_events(channel) == 0 {
            assert!(self.steady_ms < until_ms, "{channel} in {:#?}", self.events);
            self.pass(100);
        }
    }

    /// Lets the master answer again, on new connections.
    fn revive_master(&mut self) {
        self.dead.remove(MASTER);
        self.close_master_links();
    }

    fn close_master_links(&mut self) {
        self.call(|machine, cx| machine.masters.get_mut("m").expect("the master").server.link.close(cx));
    }
}

fn capability(can_confirm: bool) -> SentinelMessage {
    SentinelMessage::Capability(SentinelCapability { sentinel: SELF.to_owned(), can_confirm })
}

#[test]
fn a_request_is_answered_immediately_unless_a_vote_binds() {
    let mut bench = Bench::with_waiting_master();
    assert!(bench.is_confirmed(MASTER, 1));
    bench.call(|machine, cx| machine.is_master_down_by_addr(cx, &address(MASTER), 1, Some("aaaa")));
    assert!(!bench.is_confirmed(MASTER, 2));
    bench.pass(VOTE_BINDS_MS);
    assert_eq!(bench.echo(MASTER), Some(2));
}

#[test]
fn a_master_that_is_marked_down_is_confirmed_only_in_tilt_mode() {
    let mut bench = Bench::with_waiting_master();
    bench.dead.extend([MASTER, "10.0.1.1", "10.0.1.2"].map(str::to_owned));
    bench.pass_until_event("+sdown master");
    assert_eq!(bench.machine.masters["m"].server.echo(AssignedRole::Master, &bench.machine.shared), None);
    bench.unix_ms += 60_000;
    bench.revive_master();
    bench.pass(RECONNECT_MS + 200);
    assert!(bench.is_confirmed(MASTER, 1));
    assert_eq!(bench.count_events("-sdown master"), 0);
}

#[test]
fn a_vote_binds_again_whenever_it_is_repeated_with_down() {
    let mut bench = Bench::with_waiting_master();
    bench.dead.extend([MASTER, "10.0.1.1", "10.0.1.2"].map(str::to_owned));
    bench.pass_until_event("+sdown master");
    for _ in 0..2 {
        bench.pass(2 * VOTE_BINDS_MS);
        bench.call(|machine, cx| machine.is_master_down_by_addr(cx, &address(MASTER), 1, Some("aaaa")));
    }
    bench.revive_master();
    bench.pass(VOTE_BINDS_MS - 100);
    assert!(!bench.is_confirmed(MASTER, 1));
    bench.pass(200);
    assert_eq!(bench.echo(MASTER), Some(1));
    assert_eq!(bench.machine.masters["m"].failover_started_ms, None, "the next election need not wait");
}

#[test]
fn the_leader_confirms_the_new_master_while_it_reconfigures_the_replicas() {
    let mut bench = Bench::with_waiting_master();
    bench.dead.insert(MASTER.to_owned());
    bench.pass_until_event("+promoted-slave");
    bench.is_confirmed(NEW_REPLICA, 0);
    bench.pass(100);
    assert!(bench.is_confirmed(NEW_REPLICA, 1));
    assert_eq!(bench.count_events("+failover-end"), 0);
}

#[test]
fn votes_of_sentinels_that_see_no_failure_count_only_if_the_master_does_not_wait() {
    for (mut bench, is_replaced) in [(Bench::new(), true), (Bench::with_waiting_master(), false)] {
        bench.pass(1000);
        bench.votes = Votes::ForUsWithoutAgreement;
        bench.dead.insert(MASTER.to_owned());
        bench.pass(10_000);
        assert_eq!(bench.count_events("+promoted-slave") > 0, is_replaced);
    }
}

#[test]
fn a_quorum_below_the_majority_starts_no_election() {
    let mut bench = Bench::with_waiting_master();
    assert_eq!(bench.call(|machine, cx| machine.set(cx, "m", &["quorum", "1"], |_| false)), Ok(()));
    bench.dead.extend([MASTER, "10.0.1.1", "10.0.1.2"].map(str::to_owned));
    bench.pass(10_000);
    assert_eq!([bench.count_events("+odown"), bench.count_events("+try-failover")], [1, 0]);
}

#[test]
fn a_candidate_gives_up_without_a_pause_if_the_master_returns() {
    let mut bench = Bench::with_waiting_master();
    bench.votes = Votes::None;
    bench.dead.insert(MASTER.to_owned());
    bench.pass_until_event("+try-failover");
    bench.revive_master();
    bench.pass(RECONNECT_MS + 200);
    assert_eq!(bench.count_events("-failover-abort-not-elected"), 1);
    bench.votes = Votes::ForUs;
    bench.dead.insert(MASTER.to_owned());
    bench.pass_until_event("+promoted-slave");
}

#[test]
fn a_leader_that_stalls_promotes_no_replica_with_old_votes() {
    let mut bench = Bench::with_waiting_master();
    bench.dead.insert(MASTER.to_owned());
    for host in [OLD_REPLICA, NEW_REPLICA] {
        bench.infos.insert(host.to_owned(), replica_info(MASTER, 200, 0));
    }
    bench.pass_until_event("+elected-leader");
    bench.infos.insert(NEW_REPLICA.to_owned(), replica_info(MASTER, 200, 100));
    bench.steady_ms += VOTE_BINDS_MS;
    bench.dead.extend(["10.0.1.1", "10.0.1.2"].map(str::to_owned));
    bench.pass(3000);
    assert_eq!(bench.count_events("+selected-slave"), 0);
}

#[test]
fn a_sentinel_states_its_capability_before_a_hello_and_after_remove() {
    let mut bench = Bench::with_waiting_master();
    bench.published.clear();
    bench.close_master_links();
    // No notices are sent to a server that is loading.
    *bench.infos.get_mut(MASTER).expect("the master") += "loading:1\n";
    bench.pass(2500);
    assert!(
        matches!(bench.messages(MASTER)[..], [first, SentinelMessage::Hello(_), ..] if *first == capability(true))
    );
    assert_eq!(bench.call(|machine, cx| machine.remove(cx, "m")), Ok(()));
    assert_eq!(bench.messages(MASTER).last(), Some(&&capability(false)));
    assert!(bench.messages(OLD_REPLICA).iter().all(|message| matches!(message, SentinelMessage::Hello(_))));
}
