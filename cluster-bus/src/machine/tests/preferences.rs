//! The settings with which an operator chooses the replica that takes over.

use super::*;

/// Lets a master fail whose replicas have these offsets and priorities. Returns the replica that replaces it.
fn successor(replicas: &[(u64, u32)], no_failover_if_empty: bool) -> Option<usize> {
    let mut cluster = Cluster::connected(3 + replicas.len(), 3);
    for (at, &(repl_offset, replica_priority)) in (3..).zip(replicas) {
        cluster.replica_of(at, 0);
        let old = cluster.machines[at].config.clone();
        let config = BusConfig { replica_priority, no_failover_if_empty, replica_validity_factor: 0, ..old };
        cluster.call(at, |m, cx| m.reconfigure(cx, config));
        let facts = ReplicationStatus { repl_offset, provenance: DatasetOrigin::Copy, ..Default::default() };
        cluster.call(at, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    }
    cluster.tick(10);
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    cluster.tick(60);
    cluster.machines[3..].iter().position(BusStateMachine::is_master)
}

#[test]
fn the_priority_decides_only_between_replicas_with_the_same_data() {
    assert_eq!(successor(&[(5, 1), (5, 2)], false), Some(0));
    assert_eq!(successor(&[(5, 2), (5, 1)], false), Some(1));
    assert_eq!(successor(&[(6, 2), (5, 1)], false), Some(0));
}

#[test]
fn if_empty_stops_only_a_replica_that_has_received_nothing() {
    assert_eq!(successor(&[(0, 0)], false), Some(0));
    assert_eq!(successor(&[(0, 0)], true), None);
    assert_eq!(successor(&[(1, 0)], true), Some(0));
}

/// Three masters, and nodes 3 and 4 as caught-up replicas of node 0 with these priorities.
fn with_priorities(priorities: [u32; 2]) -> Cluster {
    let mut cluster = Cluster::connected(5, 3);
    for (at, replica_priority) in (3..).zip(priorities) {
        cluster.replica_of(at, 0);
        let config = BusConfig { replica_priority, ..cluster.machines[at].config.clone() };
        cluster.call(at, |m, cx| m.reconfigure(cx, config));
        cluster.set_link(at, MasterLinkState::Up { last_interaction_ms: cluster.now_ms });
    }
    cluster
}

#[test]
fn fast_failover_does_not_overtake_a_preferred_stock_replica() {
    for priority in [0, 1] {
        let mut cluster = with_priorities([priority, 0]);
        cluster.machines[4].config.speaks_like_redis = true;
        cluster.tick(30);
        cluster.crash_master(|link| BusEvent::LinkClosed { link });
        cluster.tick(9);
        assert_eq!(cluster.machines[3].is_master(), priority == 0);
    }
}

#[test]
fn a_handover_asks_the_preferred_replica() {
    for (priorities, preferred) in [([1, 2], 3), ([2, 1], 4)] {
        let mut cluster = with_priorities(priorities);
        cluster.tick(30);
        cluster.machines[0].set_leaving(true);
        cluster.call(0, |m, cx| _ = m.hand_over(cx, 0, |_| true));
        cluster.tick(2);
        assert_eq!([3, 4].map(|at| cluster.logged(at, "Taking over")), [3, 4].map(|at| at == preferred));
    }
}
