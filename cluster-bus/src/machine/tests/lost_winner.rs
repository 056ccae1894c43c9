//! An asynchronous replica wins an election, and its master does not hear of it.

use super::*;

const MASTER: usize = 0;
const WINNER: usize = 3;
const TIMEOUT_TICKS: usize = 50;

/// Only the nodes in `informed` get the messages of the winner. The `old` ones vote for no master, as in release 0.1.0.
fn after_election(informed: &'static [usize], old: &'static [usize]) -> Cluster {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(WINNER, MASTER);
    cluster.filter = Some(Box::new(|from, to, message| {
        message.header.balas.as_mut().unwrap().knows_reelection = !old.contains(&from);
        match from {
            WINNER => message.header.master.is_some() || informed.contains(&to),
            MASTER => message.body != Body::AuthRequest || !old.contains(&to),
            _ => !matches!(message.body, Body::Update { .. }),
        }
    }));
    cluster.call(WINNER, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.call(MASTER, |m, cx| m.step(cx, Event::WritesPaused { repl_offset: 0 }));
    assert!(cluster.machines[WINNER].is_master() && cluster.machines[MASTER].is_master());
    cluster
}

impl Cluster {
    fn master_has_resumed(&self) -> bool {
        self.actions.contains(&(MASTER, Action::ResumeWrites))
    }

    fn heals_with_owner(&mut self, owner: usize) -> bool {
        self.filter = None;
        self.tick(30);
        let (id, slot) = (self.machines[owner].my_id(), Slot::new(0).unwrap());
        self.machines.iter().all(|m| m.routing().owner(slot).unwrap().id == id)
            && self.machines.iter().filter(|m| m.is_master()).count() == 3
            && self.machines[owner].writes_until_ms() > self.now_ms
    }
}

#[test]
fn the_master_keeps_its_slots_once_it_has_resumed_writes() {
    for old in [&[][..], &[1], &[1, 2]] {
        let mut cluster = after_election(&[], old);
        cluster.tick(TIMEOUT_TICKS + 4);
        assert!(cluster.master_has_resumed(), "{old:?}");
        assert!(cluster.heals_with_owner(MASTER), "{old:?}");
    }
}

#[test]
fn a_winner_with_a_lease_is_not_outbid() {
    for old in [&[][..], &[1], &[2]] {
        let mut cluster = after_election(&[1], old);
        cluster.tick(TIMEOUT_TICKS + 20);
        assert!(cluster.machines[WINNER].writes_until_ms() > cluster.now_ms, "{old:?}");
        assert!(!cluster.master_has_resumed(), "{old:?}");
        assert!(cluster.heals_with_owner(WINNER), "{old:?}");
    }
}

#[test]
fn a_winner_gets_no_lease_between_the_reelection_and_its_announcement() {
    let mut cluster = after_election(&[], &[]);
    let epoch = cluster.machines[WINNER].config_epoch();
    cluster.filter = Some(Box::new(move |_, _, message| message.header.config_epoch < epoch));
    cluster.tick(TIMEOUT_TICKS + 2);
    assert!(cluster.master_has_resumed());
    cluster.filter = Some(Box::new(|from, _, _| from != MASTER));
    cluster.tick(20);
    assert!(cluster.machines[1].node(&cluster.machines[WINNER].my_id()).unwrap().is_master());
    assert!(cluster.machines[WINNER].writes_until_ms() < cluster.now_ms);
    assert!(cluster.heals_with_owner(MASTER));
}

#[test]
fn a_master_without_enough_votes_resumes_after_a_second_timeout() {
    let mut cluster = after_election(&[], &[]);
    cluster.remove(2, |link| Event::LinkDown { link });
    cluster.tick(2 * TIMEOUT_TICKS - 1);
    assert!(!cluster.master_has_resumed());
    cluster.tick(1);
    assert!(cluster.master_has_resumed());
}

#[test]
fn a_restarted_master_outbids_the_winner_only_if_it_has_its_data() {
    for (may_lack_data, is_old, owner) in
        [(false, false, MASTER), (true, false, WINNER), (false, true, WINNER)]
    {
        let mut cluster = elections::with_replica();
        let conf = NodesConf::parse(cluster.machines[MASTER].nodes_conf_text().as_bytes(), false).unwrap();
        cluster.machines.iter_mut().for_each(|m| m.config.node_timeout_ms = 15_000);
        cluster.filter = Some(Box::new(move |from, _, message| {
            message.header.balas.as_mut().unwrap().knows_reelection = !is_old || from != WINNER;
            from != WINNER || message.header.master.is_some()
        }));
        cluster.crash_master(|link| Event::LinkClosed { link });
        cluster.tick(5);
        assert!(cluster.machines[WINNER].is_master());
        cluster.absent.clear();
        cluster.call(MASTER, |m, cx| *m = Machine::restore(cx, m.config.clone(), &conf));
        let facts = ReplicationFacts { may_lack_data, ..ReplicationFacts::default() };
        cluster.call(MASTER, |m, cx| m.step(cx, Event::Replication(facts)));
        cluster.tick(40);
        assert_eq!(cluster.machines[MASTER].writes_until_ms() > cluster.now_ms, owner == MASTER);
        cluster.call(MASTER, |m, cx| m.step(cx, Event::Replication(ReplicationFacts::default())));
        cluster.tick(130);
        cluster.filter = None;
        cluster.tick(150);
        assert!(cluster.heals_with_owner(owner), "{may_lack_data} {is_old}");
    }
}

#[test]
fn a_winner_stays_if_its_master_shuts_down_or_it_could_not_be_elected_again() {
    for (is_leaving, old) in [(true, &[][..]), (false, &[WINNER])] {
        let mut cluster = after_election(&[], old);
        cluster.machines[MASTER].set_leaving(is_leaving);
        cluster.tick(TIMEOUT_TICKS + 4);
        assert!(cluster.heals_with_owner(WINNER), "{is_leaving}");
    }
}
