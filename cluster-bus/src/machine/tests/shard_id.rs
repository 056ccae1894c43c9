//! A master has the shard ID of another one, as a Redis replica does after CLUSTER RESET.

use super::*;

const SLOT: Slot = Slot::new(0).unwrap();

/// Three masters with slots, and node 3 as an empty master with the shard ID of node 1.
fn with_reused_node(is_stock: bool) -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.machines[3].config.speaks_like_redis = is_stock;
    cluster.machines[3].me_mut().shard = cluster.machines[1].my_shard_id();
    cluster.form(3);
    cluster
}

#[test]
fn a_reused_node_stays_a_master_and_takes_a_new_shard_id() {
    let cluster = with_reused_node(false);
    assert!(cluster.machines[3].is_master());
    assert!(cluster.machines.iter().all(|m| m.shards().len() == 4));
}

#[test]
fn a_migration_to_a_reused_stock_node_keeps_its_target() {
    for is_known_as_replica in [false, true] {
        let mut cluster = with_reused_node(true);
        if is_known_as_replica {
            cluster.replica_of(3, 1);
            cluster.call(3, |m, cx| m.become_master(cx));
            cluster.tick(20);
        }
        let target = cluster.id(3);
        cluster.call(0, |m, cx| m.set_slot_migrating(cx, SLOT, target.as_bytes())).unwrap();
        cluster.tick(20);
        let source = &cluster.machines[0];
        assert_eq!(source.nodes[source.slots.migrating[&SLOT]].id.to_string(), target);
    }
}

#[test]
fn a_master_takes_a_new_shard_id_once_a_reused_stock_node_has_slots() {
    let mut cluster = with_reused_node(true);
    let [source, target] = [0, 3].map(|at| cluster.id(at));
    cluster.call(3, |m, cx| m.set_slot_importing(cx, SLOT, source.as_bytes())).unwrap();
    cluster.call(3, |m, cx| m.set_slot_node(cx, SLOT, target.as_bytes(), 0)).unwrap();
    cluster.tick(20);
    assert_ne!(cluster.machines[1].my_shard_id(), cluster.machines[3].my_shard_id());
}
