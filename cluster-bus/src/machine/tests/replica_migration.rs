//! Replica migration between synchronous shards.

use super::*;

/// Node 1 loses its replica. Returns how many of the two replicas of node 0 move there.
fn migrants(min_sync_replicas: usize, distant: Option<usize>, outside: Option<usize>) -> usize {
    let mut cluster = Cluster::connected(6, 3);
    [(3, 0), (4, 0), (5, 1)].into_iter().for_each(|(replica, master)| cluster.replica_of(replica, master));
    for at in 0..6 {
        let (config, replica_no_failover) = (cluster.machines[at].config.clone(), distant == Some(at));
        let config = BusConfig { is_synchronous: true, min_sync_replicas, replica_no_failover, ..config };
        cluster.call(at, |m, cx| m.reconfigure(cx, config));
    }
    cluster.remove(5, |link| BusEvent::LinkDown { link });
    let members = || (3..5).filter(|at| outside != Some(*at));
    let acked: Vec<_> = members().map(|at| (cluster.machines[at].my_id(), 0)).collect();
    for _ in 0..150 {
        cluster.serve_with(&acked);
    }
    members().filter(|at| cluster.logged(*at, "Migrating to orphaned master")).count()
}

#[test]
fn a_member_migrates_only_if_enough_others_stay() {
    assert_eq!(migrants(1, None, None), 1);
    assert_eq!(migrants(2, None, None), 0);
    for other in [Some(3), Some(4)] {
        assert_eq!((migrants(0, other, None), migrants(0, None, other)), (0, 0));
    }
}
