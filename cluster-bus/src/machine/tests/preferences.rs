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
