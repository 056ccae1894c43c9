//! Elections: when a replica asks for votes, and when a master grants one.

use super::*;

/// Three masters, and node 3 as a replica of node 0 that is in sync.
pub(super) fn with_replica() -> Cluster {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.set_link(3, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
    cluster
}

impl Cluster {
    pub(super) fn set_link(&mut self, at: usize, master_link: MasterLinkState) {
        let facts = ReplicationStatus {
            master_link,
            provenance: DatasetOrigin::Copy,
            ..ReplicationStatus::default()
        };
        self.call(at, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    }

    /// Takes a node away. The others see its links end with `event`.
    pub(super) fn remove(&mut self, gone: usize, event: fn(LinkId) -> BusEvent<'static>) {
        self.absent.push(gone);
        let links: Vec<_> = self.links.extract_if(.., |(a, b)| a.0 == gone || b.0 == gone).collect();
        for (at, link) in links.into_iter().flat_map(|(a, b)| [a, b]) {
            self.call(at, |m, cx| {
                m.step(cx, if at == gone { BusEvent::LinkDown { link } } else { event(link) })
            });
        }
    }

    pub(super) fn crash_master(&mut self, event: fn(LinkId) -> BusEvent<'static>) {
        self.remove(0, event);
        self.set_link(3, MasterLinkState::Down { since_ms: self.now_ms });
    }
}

#[test]
fn the_end_of_the_process_starts_an_election_and_sets_no_flag() {
    let mut cluster = with_replica();
    let id = cluster.machines[0].my_id();
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(4);
    assert!(cluster.machines[3].is_master());
    assert!(cluster.machines[1..].iter().all(|m| !m.node(&id).unwrap().flags.any(NodeFlags::FAILING)));
    assert!((1..4).all(|at| !cluster.logged(at, "Cluster state changed: fail")));
}

#[test]
fn a_replica_that_was_loading_long_ago_serves_at_once_after_its_election() {
    let mut cluster = with_replica();
    let conf = NodesConf::parse(cluster.machines[3].nodes_conf_text().as_bytes(), false).unwrap();
    cluster.remove(3, |link| BusEvent::LinkDown { link });
    cluster.absent.clear();
    cluster.call(3, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    let facts = ReplicationStatus { is_starting: true, ..ReplicationStatus::default() };
    cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.tick(10);
    cluster.set_link(3, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
    cluster.tick(30);
    cluster.crash_master(|link| BusEvent::LinkDown { link });
    cluster.tick(17);
    assert!(cluster.machines[3].is_master() && cluster.machines[3].is_state_ok());
}

#[test]
fn only_a_stall_before_the_end_of_the_master_prevents_an_early_election() {
    for (before_ms, after_ms) in [(700, 0), (0, 700)] {
        let mut cluster = with_replica();
        cluster.now_ms += before_ms;
        cluster.crash_master(|link| BusEvent::LinkClosed { link });
        cluster.now_ms += after_ms;
        cluster.tick(4);
        assert_eq!(cluster.machines[3].is_master(), before_ms == 0);
    }
}

/// The kernel resets a connection with unread data.
#[test]
fn either_link_is_evidence() {
    let events: [fn(LinkId) -> BusEvent<'static>; 2] = [
        |link| if link.is_incoming() { BusEvent::LinkClosed { link } } else { BusEvent::LinkDown { link } },
        |link| if link.is_incoming() { BusEvent::LinkDown { link } } else { BusEvent::LinkClosed { link } },
    ];
    for event in events {
        let mut cluster = with_replica();
        cluster.crash_master(event);
        cluster.tick(4);
        assert!(cluster.machines[3].is_master());
    }
}

#[test]
fn voters_notice_the_end_of_a_master_that_has_left_their_messages_unread() {
    let mut cluster = with_replica();
    cluster.actions.clear();
    cluster.tick(30);
    for (at, action) in std::mem::take(&mut cluster.actions) {
        if let (1 | 2, BusAction::Send { link, .. }) = (at, action)
            && cluster.links.iter().any(|(a, b)| (*a, b.0) == ((at, link), 0) || (*b, a.0) == ((at, link), 0))
        {
            cluster.call(at, |m, cx| m.step(cx, BusEvent::LinkDown { link }));
        }
    }
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(4);
    assert!(cluster.machines[3].is_master());
}

/// A firewall can reset connections while clients still reach the master.
#[test]
fn reset_links_are_no_evidence() {
    let mut cluster = with_replica();
    cluster.crash_master(|link| BusEvent::LinkDown { link });
    cluster.tick(10);
    assert!(!cluster.logged(3, "election"));
    cluster.tick(10);
    assert!(cluster.machines[3].is_master());
}

#[test]
fn links_through_a_proxy_are_no_evidence() {
    let mut cluster = Cluster::new(4);
    cluster.has_proxy = true;
    cluster.form(3);
    cluster.replica_of(3, 0);
    cluster.set_link(3, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(10);
    assert!(!cluster.logged(3, "election"));
}

#[test]
fn a_master_stops_early_only_if_a_replica_and_the_majority_may_have_evidence() {
    let closed: fn(LinkId) -> BusEvent<'static> = |link| BusEvent::LinkClosed { link };
    let reset: fn(LinkId) -> BusEvent<'static> = |link| BusEvent::LinkDown { link };
    let aborted: fn(LinkId) -> BusEvent<'static> = |link| BusEvent::LinkAborted { link };
    for (peers, event, stops) in [
        (&[1, 2, 3][..], closed, true),
        (&[1, 2, 3], aborted, true),
        (&[1, 2, 3], reset, false),
        (&[1, 2], closed, false),
        (&[1, 3], closed, false),
    ] {
        let mut cluster = with_replica();
        peers.iter().for_each(|peer| cluster.remove(*peer, event));
        assert_eq!(cluster.machines[0].writes_until_ms() <= cluster.now_ms, stops, "{peers:?}");
        cluster.absent.clear();
        cluster.tick(3);
        assert!(cluster.machines[0].writes_until_ms() > cluster.now_ms, "{peers:?}");
    }
}

#[test]
fn a_late_close_of_an_old_link_does_not_undo_a_fresh_grant() {
    let mut cluster = with_replica();
    let old: Vec<_> = cluster.links.extract_if(.., |(a, b)| a.0 == 0 || b.0 == 0).collect();
    let (own, others): (Vec<_>, Vec<_>) =
        old.into_iter().flat_map(|(a, b)| [a, b]).partition(|end| end.0 == 0);
    for (at, link) in own {
        cluster.call(at, |m, cx| m.step(cx, BusEvent::LinkClosed { link }));
    }
    cluster.tick(3);
    for (at, link) in others {
        cluster.call(at, |m, cx| m.step(cx, BusEvent::LinkClosed { link }));
    }
    cluster.crash_master(|link| BusEvent::LinkDown { link });
    cluster.tick(5);
    let old_master_writes = cluster.machines[0].writes_until_ms() > cluster.now_ms;
    assert_ne!(old_master_writes, cluster.machines[3].is_master());
}

#[test]
fn a_replica_behind_the_announced_offset_waits_for_the_node_timeout() {
    let mut cluster = with_replica();
    let facts = ReplicationStatus { acknowledged_offset: 500, ..ReplicationStatus::default() };
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.tick(1);
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(9);
    assert!(!cluster.logged(3, "election"));
    cluster.tick(7);
    assert!(cluster.machines[3].is_master());
}

#[test]
fn a_candidate_with_an_old_epoch_learns_the_new_one_and_wins() {
    let mut cluster = with_replica();
    cluster.remove(3, |link| BusEvent::LinkDown { link });
    cluster.call(1, BusStateMachine::bump_epoch);
    cluster.tick(6);
    assert!(matches!(cluster.call(0, BusStateMachine::bump_epoch), BumpEpochOutcome::Bumped(_)));
    cluster.tick(6);
    cluster.crash_master(|link| BusEvent::LinkDown { link });
    cluster.absent.retain(|at| *at != 3);
    cluster.tick(25);
    assert!(cluster.logged(1, "> reqEpoch") && cluster.machines[3].is_master());
}

#[test]
fn the_offset_of_another_shard_is_not_announced() {
    let mut cluster = with_replica();
    let mut offset_with = |master: usize, provenance| {
        cluster.replica_of(3, master);
        let facts = ReplicationStatus { repl_offset: 900, provenance, ..ReplicationStatus::default() };
        cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(facts)));
        cluster.tick(10);
        cluster.machines[2].node(&cluster.machines[3].my_id()).unwrap().repl_offset
    };
    assert_eq!(
        [
            offset_with(0, DatasetOrigin::Copy),
            offset_with(1, DatasetOrigin::Foreign),
            offset_with(1, DatasetOrigin::Copy)
        ],
        [900, 0, 900]
    );
}

#[test]
fn masters_without_slots_do_not_make_a_node_fail() {
    let mut cluster = Cluster::connected(3, 2);
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    cluster.tick(40);
    let id = cluster.machines[0].my_id();
    assert!(
        cluster.machines[1..]
            .iter()
            .all(|m| m.node(&id).unwrap().flags.only(NodeFlags::FAILING) == NodeFlags::PFAIL)
    );
}

#[test]
fn a_restarted_voter_keeps_its_promises_and_its_open_votes() {
    let mut cluster = with_replica();
    // Node 3 gets one of the two votes that it needs.
    cluster.remove(2, |link| BusEvent::LinkDown { link });
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(4);
    let conf = NodesConf::parse(cluster.machines[1].nodes_conf_text().as_bytes(), false).unwrap();
    assert_eq!(conf.open_votes, [cluster.machines[3].my_id()]);
    let config = cluster.machines[1].config().clone();
    let promise_ms = config.promise_ms();
    let mut out = Vec::new();
    let mut cx = Cx::new(cluster.now_ms, &mut cluster.rng, &mut out);
    let again = BusStateMachine::restore(&mut cx, config, &conf);
    let master = again.nodes.find(&cluster.machines[0].my_id()).unwrap();
    assert!(again.votes_against(master));
    for (passed_ms, is_bound) in [(promise_ms - 1, true), (1, false)] {
        cx.steady_ms += passed_ms;
        assert_eq!(again.obligations.has_promised(cx.steady_ms, master), is_bound);
    }
}

#[test]
fn a_candidate_gives_its_votes_back_when_its_master_returns() {
    let mut cluster = with_replica();
    cluster.remove(2, |link| BusEvent::LinkDown { link });
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(4);
    assert_eq!(cluster.machines[1].nodes_conf().open_votes.len(), 1);
    cluster.set_link(3, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
    cluster.tick(1);
    assert_eq!(cluster.machines[1].nodes_conf().open_votes, []);
}

#[test]
fn a_lower_node_timeout_shortens_the_promises() {
    let mut cluster = with_replica();
    for node_timeout_ms in [600_000, 1000] {
        for at in 0..4 {
            let config = BusConfig { node_timeout_ms, ..cluster.machines[at].config().clone() };
            cluster.call(at, |m, cx| m.reconfigure(cx, config));
        }
        cluster.tick(12);
    }
    assert!(cluster.machines[0].writes_until_ms() < cluster.now_ms + 2000);
    cluster.crash_master(|link| BusEvent::LinkDown { link });
    cluster.tick(20);
    assert!(cluster.machines[3].is_master());
}

#[test]
fn a_replica_replaces_a_new_master_that_it_has_never_reached() {
    let mut cluster = Cluster::connected(5, 3);
    for replica in [3, 4] {
        cluster.replica_of(replica, 0);
    }
    let master_link = MasterLinkState::Up { last_interaction_ms: cluster.now_ms };
    let facts = ReplicationStatus {
        repl_offset: 90,
        master_link,
        provenance: DatasetOrigin::Copy,
        ..Default::default()
    };
    cluster.call(4, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Force)).unwrap();
    cluster.remove(3, |link| BusEvent::LinkDown { link });
    let provenance = DatasetOrigin::Replica { until_ms: cluster.now_ms };
    let facts = ReplicationStatus { repl_offset: 90, provenance, ..Default::default() };
    cluster.call(4, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.tick(25);
    assert!(cluster.machines[4].is_master());
}

#[test]
fn an_early_failover_does_not_keep_a_restarted_replica_from_replacing_a_master_that_is_gone() {
    for (is_gone, served_ticks, is_elected) in [(true, 0, true), (false, 0, false), (true, 50, false)] {
        let mut cluster = Cluster::new(5);
        cluster.machines.iter_mut().for_each(|machine| machine.config.node_timeout_ms = 3000);
        cluster.form(3);
        (3..5).for_each(|at| cluster.replica_of(at, 0));
        cluster.set_link(3, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
        cluster.crash_master(|link| BusEvent::LinkClosed { link });
        cluster.tick(7 + served_ticks);
        assert!(cluster.machines[3].is_master());
        if is_gone {
            cluster.call(0, |m, cx| *m = BusStateMachine::new(cx, m.config.clone()));
            cluster.absent.clear();
        }
        cluster.remove(3, |link| BusEvent::LinkDown { link });
        cluster.tick(60);
        assert_eq!(cluster.machines[4].is_master(), is_elected, "{is_gone} {served_ticks}");
    }
}

#[test]
fn a_master_that_imports_its_first_slot_is_replaced() {
    let mut cluster = Cluster::connected(5, 3);
    cluster.replica_of(4, 3);
    cluster.set_link(4, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
    let (slot, ids) = (Slot::new(0).unwrap(), [cluster.id(0), cluster.id(3)]);
    cluster.call(3, |m, cx| m.set_slot_importing(cx, slot, ids[0].as_bytes())).unwrap();
    cluster.call(0, |m, cx| m.set_slot_migrating(cx, slot, ids[1].as_bytes())).unwrap();
    cluster.remove(3, |link| BusEvent::LinkDown { link });
    cluster.tick(25);
    assert_eq!(cluster.machines[0].routing().migrating_to(slot).unwrap().id, cluster.machines[4].my_id());
    assert!(cluster.machines[4].routing().importing_from(slot).is_some());
    cluster.absent.clear();
    cluster.tick(10);
    assert!(!cluster.machines[3].is_master());
}

#[test]
fn a_new_master_completes_an_import_that_the_source_has_ended() {
    let mut cluster = with_replica();
    let (slot, ids) = (Slot::new(16383).unwrap(), [cluster.id(0), cluster.id(2)]);
    cluster.call(0, |m, cx| m.set_slot_importing(cx, slot, ids[1].as_bytes())).unwrap();
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.call(2, |m, cx| m.set_slot_node(cx, slot, ids[0].as_bytes(), 0)).unwrap();
    cluster.tick(20);
    let successor = cluster.machines[3].my_id();
    assert!(cluster.machines[1..].iter().all(|m| m.routing().owner(slot).unwrap().id == successor));
}

#[test]
fn an_inherited_migration_ends_when_its_target_takes_the_slot() {
    let mut cluster = with_replica();
    let ([taken, open], ids) = ([0, 1].map(|n| Slot::new(n).unwrap()), [cluster.id(0), cluster.id(2)]);
    for slot in [taken, open] {
        cluster.call(2, |m, cx| m.set_slot_importing(cx, slot, ids[0].as_bytes())).unwrap();
        cluster.call(0, |m, cx| m.set_slot_migrating(cx, slot, ids[1].as_bytes())).unwrap();
    }
    cluster.tick(1);
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(20);
    let migrating = |cluster: &Cluster| {
        Vec::from_iter(cluster.machines[3].routing().migrating.iter().map(|(slot, _)| *slot))
    };
    assert_eq!(migrating(&cluster), [taken, open]);
    cluster.call(2, |m, cx| m.set_slot_node(cx, taken, ids[1].as_bytes(), 0)).unwrap();
    cluster.tick(1);
    assert_eq!(migrating(&cluster), [open]);
}

#[test]
fn a_rescue_request_to_the_earlier_process_of_the_master_is_repeated() {
    let mut cluster = with_replica();
    cluster.deaf = Some(0);
    let facts = ReplicationStatus {
        master_lost_data: true,
        provenance: DatasetOrigin::Copy,
        ..ReplicationStatus::default()
    };
    cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.tick(1);
    assert!(cluster.machines[3].is_in_manual_failover());
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    (cluster.deaf, cluster.absent) = (None, Vec::new());
    cluster.tick(2);
    assert!(cluster.machines[0].is_in_manual_failover());
}

/// Node 0 shuts down cleanly, in a cluster with a node timeout of 15 s.
fn with_stopped_master() -> Cluster {
    let mut cluster = with_replica();
    cluster.machines.iter_mut().for_each(|m| m.config.node_timeout_ms = 15_000);
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.machines[3].replication.master_has_shut_down = true;
    cluster
}

#[test]
fn a_master_that_shuts_down_is_replaced_just_before_the_timeout() {
    let mut cluster = with_stopped_master();
    cluster.tick(143);
    assert!(!cluster.machines[3].is_master());
    cluster.tick(3);
    assert!(cluster.machines[3].is_master());
}

/// Node 0 starts, and exits after it has loaded for this many ticks.
fn fail_to_load(cluster: &mut Cluster, ticks: usize) {
    let conf = cluster.machines[0].nodes_conf();
    cluster.call(0, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    cluster.machines[0].replication.is_starting = true;
    cluster.absent.clear();
    cluster.tick(ticks);
    cluster.remove(0, |link| BusEvent::LinkClosed { link });
}

#[test]
fn a_master_that_loads_for_many_timeouts_is_replaced_only_a_timeout_after_the_load_fails() {
    for syncs_each_write in [false, true] {
        let mut cluster = with_stopped_master();
        cluster.machines[3].replication.syncs_each_write = syncs_each_write;
        cluster.tick(10);
        // This exceeds the limit of `cluster-replica-validity-factor`.
        fail_to_load(&mut cluster, 2000);
        cluster.tick(143);
        assert!(!cluster.machines[3].is_master());
        cluster.tick(30);
        assert!(cluster.machines[3].is_master());
    }
}

#[test]
fn a_master_in_a_restart_loop_is_replaced_even_without_a_fast_failover() {
    let variants: [fn(&mut ReplicationStatus); 4] = [
        |_| {},
        |replica| replica.syncs_each_write = true,
        |replica| replica.has_unapplied_writes = true,
        |replica| {
            replica.syncs_each_write = true;
            replica.master_has_shut_down = false;
        },
    ];
    for (number, change) in variants.into_iter().enumerate() {
        let mut cluster = with_stopped_master();
        change(&mut cluster.machines[3].replication);
        for _ in 0..4 {
            fail_to_load(&mut cluster, 50);
            assert!(!cluster.machines[3].is_master(), "variant {number}");
            cluster.tick(5);
        }
        assert!(cluster.machines[3].is_master(), "variant {number}");
    }
}
