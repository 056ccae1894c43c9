//! Synchronous shards: cases that the simulator has found.

use super::*;
use crate::VotePledge;
use crate::wire::PingExtension;
use roster::RosterReviewContext;

/// Three masters, and node 3 as a member of the set of node 0.
fn with_member() -> Cluster {
    with_member_among(Cluster::connected(4, 3))
}

fn with_member_among(mut cluster: Cluster) -> Cluster {
    cluster.replica_of(3, 0);
    cluster.machines.iter_mut().for_each(|machine| machine.config.is_synchronous = true);
    cluster.serve(10);
    assert_eq!(cluster.machines[3].in_sync_view(0).status, InSyncStatus::Member);
    cluster
}

impl Cluster {
    /// Ticks, with servers that save at once, and an idle replication link from node 0 to node 3.
    fn serve(&mut self, ticks: usize) {
        (0..ticks).for_each(|_| self.serve_once(true));
    }

    fn serve_once(&mut self, is_linked: bool) {
        self.serve_with(is_linked.then_some((self.machines[3].my_id(), 0)).as_slice());
    }

    /// `acked` has the replicas that are connected to node 0.
    pub(super) fn serve_with(&mut self, acked: &[(NodeId, u64)]) {
        self.tick(1);
        let master_link = match acked.is_empty() {
            false => MasterLinkState::Up { last_interaction_ms: self.now_ms },
            true => MasterLinkState::Never,
        };
        let of_replica =
            ReplicationStatus { master_link, provenance: DatasetOrigin::Copy, ..Default::default() };
        let round = RosterReviewContext { now_ms: self.now_ms, ..RosterReviewContext::default() };
        self.call(0, |m, cx| m.review_replicas(cx, round, acked));
        for at in 0..self.machines.len() {
            let facts = if self.machines[at].is_master() { ReplicationStatus::default() } else { of_replica };
            self.call(at, |m, cx| m.step(cx, BusEvent::Replication(facts)));
            self.call(at, |m, cx| m.step(cx, BusEvent::Saved { set_changes: m.set_changes() }));
        }
    }

    /// Lets node 0 drop node 3, whose replication link is gone. The new set is sent after a save of 10 ms.
    fn drop_member(&mut self) {
        self.tick(2);
        let round = RosterReviewContext { now_ms: self.now_ms, ..RosterReviewContext::default() };
        self.call(0, |m, cx| m.review_replicas(cx, round, &[]));
        assert!(self.logged(0, "leaves the in-sync set"));
        self.now_ms += 10;
        self.call(0, |m, cx| m.step(cx, BusEvent::Saved { set_changes: m.set_changes() }));
    }

    /// Takes a node away. The others are not told.
    fn stop(&mut self, gone: usize) {
        self.absent.push(gone);
        self.links.retain(|(a, b)| a.0 != gone && b.0 != gone);
    }
}

#[test]
fn a_master_that_receives_nothing_keeps_its_member_and_is_replaced() {
    let mut cluster = with_member();
    cluster.deaf = Some(0);
    cluster.serve(12);
    assert!(!cluster.logged(0, "leaves the in-sync set"));
    assert!(cluster.machines[3].is_master());
}

#[test]
fn a_restarted_master_spares_an_intact_replica_whose_server_does_not_follow_it_yet() {
    let mut cluster = with_member();
    for at in [0, 3] {
        let conf = NodesConf::parse(cluster.machines[at].nodes_conf_text().as_bytes(), false).unwrap();
        cluster.remove(at, |link| BusEvent::LinkDown { link });
        cluster.absent.clear();
        cluster.call(at, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
        for is_starting in [true, false] {
            let facts = ReplicationStatus { is_starting, has_intact_files: at == 3, ..Default::default() };
            cluster.call(at, |m, cx| m.step(cx, BusEvent::Replication(facts)));
        }
    }
    let replica = cluster.machines[3].my_id();
    for provenance in [DatasetOrigin::Unassigned, DatasetOrigin::Copy, DatasetOrigin::Foreign] {
        let facts = ReplicationStatus { provenance, has_intact_files: true, ..Default::default() };
        cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(facts)));
        cluster.tick(3);
        assert_eq!(cluster.machines[3].replication.is_starting, provenance == DatasetOrigin::Unassigned);
        assert_eq!(cluster.machines[0].must_refuse_full_sync(&replica), provenance != DatasetOrigin::Foreign);
    }
}

#[test]
fn a_member_that_receives_nothing_does_not_stand_and_is_dropped() {
    let mut cluster = with_member();
    cluster.deaf = Some(3);
    cluster.serve(12);
    assert!(!cluster.logged(3, "Starting a failover election"));
    assert_eq!(cluster.machines[0].commit_rule(), Some(&CommitRule { awaited: Vec::new(), is_stored: true }));
}

#[test]
fn a_member_hears_its_master_after_a_month_without_beats() {
    let mut cluster = with_member();
    cluster.now_ms += 30 * 24 * 3_600_000;
    cluster.serve(40);
    assert!(cluster.machines[0].is_master());
    assert_eq!(cluster.machines[3].in_sync_view(0).status, InSyncStatus::Member);
}

#[test]
fn a_pledge_ends_if_its_candidate_has_won_in_an_earlier_epoch() {
    let mut cluster = with_member();
    let winner = &cluster.machines[0];
    let pledge = VotePledge {
        shard: winner.me().shard,
        candidate: winner.my_id(),
        epoch: winner.current_epoch.next(),
    };
    cluster.machines[1].obligations.add_pledge(pledge);
    cluster.serve(10);
    assert_eq!(
        cluster.machines[1].obligations.pledges(),
        [pledge],
        "its messages are from before the request"
    );
    cluster.machines[0].current_epoch = pledge.epoch;
    cluster.serve(10);
    assert_eq!(cluster.machines[1].obligations.pledges(), []);
}

#[test]
fn a_member_is_elected_in_time_although_one_link_to_each_voter_is_dead() {
    for dead in [[(3, 1), (3, 2)], [(1, 3), (2, 3)]] {
        let mut cluster = with_member();
        cluster.machines.iter_mut().for_each(|machine| machine.config.node_timeout_ms = 15_000);
        cluster.links.retain(|((opener, _), (other, _))| !dead.contains(&(*opener, *other)));
        cluster.stop(0);
        cluster.serve(11);
        let rule = cluster.machines[3].commit_rule();
        assert_eq!(rule, Some(&CommitRule { awaited: Vec::new(), is_stored: true }), "{dead:?}");
    }
}

#[test]
fn a_candidate_does_not_give_up_between_two_ticks() {
    let mut cluster = with_member();
    cluster.stop(0);
    let last_beat_ms = cluster.now_ms;
    cluster.deaf = Some(3);
    cluster.serve(8);
    for voter in [1, 2] {
        let id = cluster.machines[voter].my_id();
        let nodes = &mut cluster.machines[3].nodes;
        let idx = nodes.find(&id).unwrap();
        nodes[idx].data_received_ms = last_beat_ms + 210;
    }
    cluster.serve(1);
    assert!(cluster.machines[3].election.is_candidate());
    cluster.now_ms += 50;
    cluster.call(3, |m, cx| m.advance_election(cx));
    assert!(cluster.machines[3].election.is_candidate());
}

#[test]
fn a_proposal_is_repeated_soon() {
    let mut cluster = with_member();
    cluster.stop(2);
    cluster.stop(3);
    let master = &cluster.machines[0];
    let (shard, epoch) = (master.me().shard, master.current_epoch.next());
    let pledge = VotePledge { shard, candidate: cluster.machines[3].my_id(), epoch };
    cluster.machines[1].obligations.add_pledge(pledge);
    cluster.drop_member();
    assert_eq!(cluster.machines[0].commit_rule().unwrap().awaited, [pledge.candidate]);
    cluster.machines[1].obligations.end_pledges(|_| true);
    (0..2).for_each(|_| cluster.serve_once(false));
    assert_eq!(cluster.machines[0].commit_rule().unwrap().awaited, []);
}

/// Its data is no prefix of the master's, so it never connects.
#[test]
fn a_dropped_replica_replaces_its_restarted_master_if_no_other_is_intact() {
    let mut cluster = with_member();
    cluster.drop_member();
    let conf = cluster.machines[0].nodes_conf();
    assert_eq!(conf.leaving_members, [cluster.machines[3].my_id()]);
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    cluster.absent.clear();
    cluster.call(0, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    (0..15).for_each(|_| cluster.serve_once(false));
    assert!(cluster.machines[0].is_in_doubt(), "the replica has time to accept the data of the master");
    assert_eq!(cluster.machines[3].in_sync_view(0).status, InSyncStatus::Outside);
    (0..15).for_each(|_| cluster.serve_once(false));
    assert!(cluster.machines[3].is_master() && !cluster.machines[0].is_master());
}

/// The master forgets that it has dropped its member, and proposes it with a stamp that the voters already have.
#[test]
fn a_master_with_an_old_nodes_conf_has_its_set_stored() {
    for forgotten in 1..=4 {
        let mut cluster = with_member();
        let conf = cluster.machines[0].nodes_conf();
        for _ in 1..forgotten {
            cluster.call(0, |m, _| m.propose_set_again());
            cluster.serve(3);
        }
        cluster.drop_member();
        (0..3).for_each(|_| cluster.serve_once(false));
        cluster.remove(0, |link| BusEvent::LinkDown { link });
        cluster.absent.clear();
        cluster.call(0, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
        cluster.serve(30);
        let rule = CommitRule { awaited: vec![cluster.machines[3].my_id()], is_stored: true };
        assert_eq!(cluster.machines[0].commit_rule(), Some(&rule), "{forgotten} forgotten sets");
    }
}

#[test]
fn only_the_admitted_replica_is_told_of_the_pause_for_a_manual_failover() {
    let mut cluster = Cluster::connected(5, 3);
    (3..5).for_each(|at| cluster.replica_of(at, 0));
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.call(0, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset: 500 }));
    cluster.deaf = Some(0);
    cluster.call(4, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.deaf = None;
    cluster.tick(15);
    let is_told = |at| cluster.logged(at, "Received replication offset for paused master");
    assert_eq!((is_told(3), is_told(4)), (true, false));
}

#[test]
fn a_replica_that_was_dropped_during_its_manual_failover_does_not_take_over() {
    for is_dropped in [false, true] {
        let mut cluster = with_member();
        cluster.machines[0].config.manual_failover_timeout_ms = 100;
        cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
        // Hold back the announcement of the pause, so that the set without the replica can overtake it.
        cluster.filter = Some(Box::new(|_, _, message| !message.header.message_flags.paused));
        cluster.actions.clear();
        cluster.call(0, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset: 500 }));
        let announcement = std::mem::take(&mut cluster.actions);
        if is_dropped {
            cluster.tick(1);
            cluster.drop_member();
            assert_ne!(cluster.machines[3].in_sync_view(0).status, InSyncStatus::Member);
        }
        cluster.filter = None;
        announcement.iter().for_each(|(at, action)| cluster.carry_out(*at, action));
        assert!(cluster.logged(3, "Received replication offset for paused master"));
        let caught_up = ReplicationStatus {
            repl_offset: 500,
            provenance: DatasetOrigin::Copy,
            ..ReplicationStatus::default()
        };
        cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(caught_up)));
        for _ in 0..5 {
            cluster.tick(1);
            for at in 0..cluster.machines.len() {
                cluster.call(at, |m, cx| m.step(cx, BusEvent::Saved { set_changes: m.set_changes() }));
            }
        }
        assert_eq!(cluster.machines[3].is_master(), !is_dropped);
    }
}

#[test]
fn the_candidates_of_all_shards_win_one_after_the_other() {
    let mut cluster = Cluster::connected(6, 3);
    (0..3).for_each(|master| cluster.replica_of(master + 3, master));
    cluster.machines.iter_mut().for_each(|machine| machine.config.is_synchronous = true);
    cluster.serve(10);
    // The requests arrive at the same time.
    let pledge_to = |m: &BusStateMachine| VotePledge {
        shard: m.me().shard,
        candidate: m.my_id(),
        epoch: m.current_epoch.next(),
    };
    let pledges: Vec<VotePledge> = cluster.machines[3..].iter().map(pledge_to).collect();
    cluster.machines[..3]
        .iter_mut()
        .for_each(|voter| pledges.iter().for_each(|pledge| _ = voter.obligations.add_pledge(*pledge)));
    for at in 3..6 {
        cluster.call(at, |m, cx| m.failover(cx, FailoverMode::Force)).unwrap();
    }
    cluster.serve(18);
    assert!(cluster.machines[3..].iter().all(BusStateMachine::is_master));
}

/// Node 3 disappears after these voters have voted for it.
fn lose_candidate(mut cluster: Cluster, voters: &[usize]) -> Cluster {
    cluster.stop(3);
    let lost = &cluster.machines[3];
    let pledge =
        VotePledge { shard: lost.me().shard, candidate: lost.my_id(), epoch: lost.current_epoch.next() };
    for &voter in voters {
        cluster.machines[voter].current_epoch = pledge.epoch;
        cluster.machines[voter].obligations.add_pledge(pledge);
    }
    cluster
}

#[test]
fn a_master_is_reelected_until_no_voter_has_a_pledge_to_its_lost_candidate() {
    for voters in [&[0][..], &[1], &[1, 2], &[0, 1, 2]] {
        let mut cluster = lose_candidate(with_member(), voters);
        (0..10).for_each(|_| cluster.serve_once(false));
        let rule = cluster.machines[0].commit_rule();
        assert_eq!(rule, Some(&CommitRule { awaited: Vec::new(), is_stored: true }), "{voters:?}");
        assert!(
            cluster.machines[..3].iter().all(|voter| voter.obligations.pledges().is_empty()),
            "{voters:?}"
        );
    }
}

#[test]
fn a_master_is_reelected_unless_the_absent_masters_are_a_quorum_with_its_candidate() {
    for (masters, absent, heals) in
        [(2_usize, &[][..], true), (2, &[1], false), (3, &[2], false), (4, &[2], true), (4, &[2, 4], false)]
    {
        let mut cluster = Cluster::connected(5, masters.min(3));
        if masters == 4 {
            let (slot, ids) = (Slot::new(16383).unwrap(), [cluster.id(2), cluster.id(4)]);
            cluster.call(4, |m, cx| m.set_slot_importing(cx, slot, ids[0].as_bytes())).unwrap();
            cluster.call(4, |m, cx| m.set_slot_node(cx, slot, ids[1].as_bytes(), 0)).unwrap();
        }
        let mut cluster = lose_candidate(with_member_among(cluster), &[0, 1]);
        absent.iter().for_each(|at| cluster.stop(*at));
        (0..10).for_each(|_| cluster.serve_once(false));
        let is_alone =
            cluster.machines[0].commit_rule() == Some(&CommitRule { awaited: Vec::new(), is_stored: true });
        assert_eq!(is_alone, heals, "{masters} masters without {absent:?}");
    }
}

#[test]
fn the_lost_candidate_of_an_asynchronous_shard_does_not_block_later_elections() {
    let mut cluster = Cluster::connected(5, 3);
    cluster.replica_of(3, 0);
    cluster.replica_of(4, 1);
    cluster.machines[0].config.is_synchronous = true;
    cluster.serve(10);
    cluster.stop(4);
    let lost = &cluster.machines[4];
    let pledge =
        VotePledge { shard: lost.me().shard, candidate: lost.my_id(), epoch: lost.current_epoch.next() };
    for voter in &mut cluster.machines[..3] {
        voter.current_epoch = pledge.epoch;
        voter.obligations.add_pledge(pledge);
    }
    cluster.serve(60);
    cluster.stop(0);
    cluster.serve(60);
    assert!(cluster.machines[3].is_master());
}

#[test]
fn a_node_that_was_dead_before_another_one_joined_does_not_prevent_its_reelection() {
    let mut cluster = Cluster::connected(5, 3);
    cluster.stop(4);
    cluster.tick(60);
    let dead = cluster.machines[4].my_id();
    cluster.call(0, |m, cx| m.delete_node(cx, m.nodes.find(&dead).unwrap()));
    cluster.tick(60);
    assert!(cluster.machines[0].nodes.find(&dead).is_some() && cluster.machines[0].all_know_reelection());
}

#[test]
fn no_master_is_reelected_beside_a_stock_node() {
    let mut cluster = lose_candidate(with_member(), &[1, 2]);
    let is_saved = |m: &BusStateMachine| m.nodes_conf_text().contains("allKnowReelection");
    assert!(is_saved(&cluster.machines[0]));
    let idx = cluster.machines[0].nodes.find(&cluster.machines[3].my_id()).unwrap();
    cluster.machines[0].nodes[idx].abilities.knows_reelection = false;
    (0..10).for_each(|_| cluster.serve_once(false));
    assert!(!cluster.logged(0, "Starting a failover election") && !is_saved(&cluster.machines[0]));
}

#[test]
fn a_proposal_is_repeated_soon_although_the_voters_were_unreachable_for_long() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.machines.iter_mut().for_each(|machine| machine.config.node_timeout_ms = 15_000);
    [1, 2].into_iter().for_each(|voter| cluster.remove(voter, |link| BusEvent::LinkDown { link }));
    cluster.machines[0].config.is_synchronous = true;
    cluster.serve(30);
    cluster.absent.clear();
    cluster.filter = Some(Box::new(|from, _, message| {
        let is_proposal = |extension: &PingExtension<'_>| matches!(extension, PingExtension::Proposal(_));
        let MessageBody::Heartbeat { extensions, .. } = &message.body else { return true };
        from != 0 || !extensions.iter().any(is_proposal)
    }));
    cluster.serve(3);
    cluster.filter = None;
    let is_stored = |cluster: &Cluster| cluster.machines[0].commit_rule().unwrap().is_stored;
    assert!(!is_stored(&cluster));
    cluster.serve(4);
    assert!(is_stored(&cluster));
}

#[test]
fn a_winner_gives_no_full_sync_before_its_set_is_stored() {
    let mut cluster = with_member();
    let old = cluster.machines[0].my_id();
    cluster.stop(0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Force)).unwrap();
    assert!(cluster.machines[3].must_refuse_full_sync(&old));
    cluster.serve(3);
    assert!(!cluster.machines[3].must_refuse_full_sync(&old));
}

#[test]
fn the_silence_of_a_successor_counts_from_its_last_message() {
    let mut cluster = with_member();
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.deaf = Some(0);
    cluster.call(0, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset: 0 }));
    assert!(cluster.machines[3].is_master());
    cluster.stop(3);
    cluster.serve(3);
    cluster.deaf = None;
    cluster.call(0, |m, cx| m.broadcast_pong(cx, send::PongRecipients::Everybody));
    assert!(!cluster.machines[0].is_master());
    cluster.serve(7);
    assert!(cluster.machines[0].is_master());
}

#[test]
fn a_restarted_master_that_a_member_confirms_does_not_wait_for_its_predecessor() {
    let mut cluster = Cluster::connected(5, 3);
    cluster.replica_of(4, 0);
    let mut cluster = with_member_among(cluster);
    let conf = cluster.machines[0].nodes_conf();
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    cluster.absent.clear();
    cluster.stop(4);
    cluster.call(0, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    let (member, predecessor) = (cluster.machines[3].my_id(), Some((cluster.machines[4].my_id(), 0)));
    let facts =
        ReplicationStatus { predecessor, may_lack_data: true, connected_replicas: 1, ..Default::default() };
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    for _ in 0..30 {
        cluster.tick(1);
        let round = RosterReviewContext { now_ms: cluster.now_ms, ..RosterReviewContext::default() };
        cluster.call(0, |m, cx| m.review_replicas(cx, round, &[(member, 0)]));
        for at in 0..4 {
            cluster.call(at, |m, cx| m.step(cx, BusEvent::Saved { set_changes: m.set_changes() }));
        }
    }
    assert!(cluster.machines[0].is_master() && cluster.machines[0].is_state_ok());
}
