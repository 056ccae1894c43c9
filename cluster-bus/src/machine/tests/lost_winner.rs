//! An asynchronous replica wins an election, and its master does not hear of it.

use super::*;
use crate::machine::election::ElectionCause;
use crate::machine::reelection::ReelectionReason;

const MASTER: usize = 0;
const WINNER: usize = 3;

/// The master crashes, and restarts after the election. Only the nodes in `informed` hear of the winner.
fn after_election(informed: &'static [usize], may_lack_data: bool, is_winner_stock: bool) -> Cluster {
    let mut cluster = elections::with_replica();
    let conf = NodesConf::parse(cluster.machines[MASTER].nodes_conf_text().as_bytes(), false).unwrap();
    cluster.machines.iter_mut().for_each(|m| m.config.node_timeout_ms = 15_000);
    cluster.filter = Some(Box::new(move |from, to, message| match from {
        WINNER => message.header.master.is_some() || informed.contains(&to),
        _ => !matches!(message.body, MessageBody::Update { .. }),
    }));
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(5);
    assert!(cluster.machines[WINNER].is_master());
    // The voters learn this only now, because a stock replica would wait for the node timeout before its election.
    let winner = cluster.machines[WINNER].my_id();
    for voter in &mut cluster.machines[1..WINNER] {
        let idx = voter.nodes.find(&winner).unwrap();
        voter.nodes[idx].abilities.knows_reelection = !is_winner_stock;
    }
    cluster.absent.clear();
    cluster.call(MASTER, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    let facts = ReplicationStatus { may_lack_data, ..ReplicationStatus::default() };
    cluster.call(MASTER, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster
}

impl Cluster {
    fn has_lease(&self, node: usize) -> bool {
        self.machines[node].writes_until_ms() > self.now_ms
    }

    fn heals_with_owner(&mut self, owner: usize) -> bool {
        self.filter = None;
        self.tick(180);
        let (id, slot) = (self.machines[owner].my_id(), Slot::new(0).unwrap());
        self.machines.iter().all(|m| m.routing().owner(slot).unwrap().id == id)
            && self.machines.iter().filter(|m| m.is_master()).count() == 3
            && self.has_lease(owner)
    }
}

#[test]
fn a_restarted_master_outbids_the_winner_only_if_that_loses_nothing() {
    for (case, mut cluster, owner) in [
        ("the master has all data", after_election(&[], false, false), MASTER),
        ("the master has lost data", after_election(&[], true, false), WINNER),
        ("the winner could not be elected again", after_election(&[], false, true), WINNER),
        ("the winner has a lease", after_election(&[1], false, false), WINNER),
    ] {
        cluster.tick(40);
        assert_eq!(cluster.has_lease(MASTER), owner == MASTER, "{case}");
        cluster.call(MASTER, |m, cx| m.step(cx, BusEvent::Replication(ReplicationStatus::default())));
        cluster.tick(130);
        assert!(cluster.heals_with_owner(owner), "{case}");
    }
}

#[test]
fn a_winner_gets_no_lease_between_the_reelection_and_its_announcement() {
    let mut cluster = after_election(&[], false, false);
    let epoch = cluster.machines[WINNER].config_epoch();
    cluster.filter = Some(Box::new(move |_, _, message| message.header.config_epoch < epoch));
    cluster.tick(30);
    assert!(cluster.machines[MASTER].config_epoch() > epoch);
    cluster.filter = Some(Box::new(|from, _, _| from != MASTER));
    cluster.tick(20);
    assert!(cluster.machines[1].node(&cluster.machines[WINNER].my_id()).unwrap().is_master());
    assert!(!cluster.has_lease(WINNER));
    assert!(cluster.heals_with_owner(MASTER));
}

#[test]
fn a_master_stands_for_its_lease_unless_it_shuts_down() {
    for (is_leaving, cause) in
        [(false, Some(ElectionCause::Opposed(ReelectionReason::GetLease))), (true, None)]
    {
        let mut cluster = after_election(&[], false, false);
        cluster.machines[MASTER].set_leaving(is_leaving);
        cluster.filter =
            Some(Box::new(|from, _, message| from != WINNER && message.body != MessageBody::AuthAck));
        cluster.tick(40);
        assert_eq!(cluster.machines[MASTER].election.cause(), cause);
    }
}

#[test]
fn a_manual_failover_pauses_writes_for_one_timeout_as_in_redis() {
    let mut cluster = elections::with_replica();
    cluster.filter = Some(Box::new(|_, _, message| message.body != MessageBody::AuthAck));
    cluster.call(WINNER, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    let repl_offset = cluster.machines[WINNER].replication.repl_offset;
    cluster.call(MASTER, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset }));
    assert!(cluster.logged(MASTER, "Failover auth granted"));
    cluster.remove(WINNER, |link| BusEvent::LinkDown { link });
    cluster.tick(51);
    assert!(cluster.actions.contains(&(MASTER, BusAction::ResumeWrites)) && cluster.has_lease(MASTER));
}
