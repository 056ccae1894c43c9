//! A replica keeps the open slots that a Valkey master has sent it once.

use super::*;
use crate::wire::MigrationDirection::{Importing, Migrating};

/// Three masters, and nodes 3 and 4 as replicas of node 0. Nodes 0 and 4 run Valkey, and node 3 has the returned slots.
fn after_sync_with_valkey() -> (Cluster, OpenSlotList) {
    let mut cluster = Cluster::new(5);
    for at in [0, 4] {
        cluster.machines[at].config.speaks_like_redis = true;
    }
    cluster.filter = Some(Box::new(|from, _, message| {
        if [0, 4].contains(&from) {
            message.header.flags.insert(NodeFlags::VALKEY);
        }
        true
    }));
    cluster.form(3);
    cluster.replica_of(3, 0);
    cluster.replica_of(4, 0);
    let [master, other] = [0, 1].map(|at| cluster.machines[at].my_id());
    let slot = |n| Slot::new(n).unwrap();
    let slots = OpenSlotList::from([(slot(1), (Migrating, other)), (slot(6000), (Importing, other))]);
    cluster.call(3, |m, cx| m.adopt_open_slots(cx, master, slots.clone()));
    cluster.tick(20);
    (cluster, slots)
}

#[test]
fn only_a_snapshot_of_the_current_master_replaces_the_slots() {
    let (mut cluster, slots) = after_sync_with_valkey();
    for (sender, expected) in [(1, slots), (0, OpenSlotList::new())] {
        let sender = cluster.machines[sender].my_id();
        cluster.call(3, |m, cx| m.adopt_open_slots(cx, sender, OpenSlotList::new()));
        assert_eq!(cluster.machines[3].open_slots(), expected);
    }
}

#[test]
fn the_slots_survive_a_restart_even_if_their_peer_is_unknown() {
    let (mut cluster, mut slots) = after_sync_with_valkey();
    slots.insert(Slot::new(2).unwrap(), (Migrating, NodeId::random(&mut cluster.rng)));
    let master = cluster.machines[0].my_id();
    cluster.call(3, |m, cx| m.adopt_open_slots(cx, master, slots.clone()));
    for _ in 0..2 {
        cluster.call(3, |m, cx| {
            let conf = NodesConf::parse(m.nodes_conf().text(false).as_bytes(), false).unwrap();
            *m = BusStateMachine::restore(cx, m.config.clone(), &conf);
        });
        let replica = &cluster.machines[3];
        assert_eq!((replica.open_slots(), replica.known_nodes()), (slots.clone(), 5));
        assert!(!replica.slots.has_open());
    }
}

#[test]
fn the_slots_survive_a_failover_only_to_valkey() {
    for is_valkey in [true, false] {
        let (mut cluster, slots) = after_sync_with_valkey();
        cluster.call(4, |m, cx| {
            m.current_epoch = Epoch(100);
            m.me_mut().config_epoch = Epoch(100);
            m.replace_master(cx);
        });
        cluster.filter.take_if(|_| !is_valkey);
        cluster.tick(20);
        let replica = &cluster.machines[3];
        assert_eq!(replica.me().master.map(|idx| replica.nodes[idx].id), Some(cluster.machines[4].my_id()));
        assert_eq!(replica.open_slots(), if is_valkey { slots } else { OpenSlotList::new() });
    }
}

#[test]
fn the_slots_do_not_follow_a_replica_into_another_shard() {
    let (mut cluster, _) = after_sync_with_valkey();
    let master = cluster.id(2);
    cluster.call(3, |m, cx| m.replicate(cx, master.as_bytes(), true)).unwrap();
    assert_eq!(cluster.machines[3].open_slots(), OpenSlotList::new());
}
