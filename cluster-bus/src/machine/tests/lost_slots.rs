//! A master returns, and learns claim by claim that it has lost slots.

use super::elections::with_replica;
use super::*;
use protocol::slot_set::SlotSet;

const MOVED: Slot = Slot::new(0).unwrap();

impl Cluster {
    /// Node 1 imports [`MOVED`] from its owner.
    fn move_slot_from(&mut self, owner: usize) {
        let [target, source] = [1, owner].map(|at| self.id(at));
        self.call(1, |m, cx| m.set_slot_importing(cx, MOVED, source.as_bytes())).unwrap();
        self.call(1, |m, cx| m.set_slot_node(cx, MOVED, target.as_bytes(), 0)).unwrap();
        self.tick(20);
    }

    /// Node 3 replaces node 0, and gives a slot away. Node 0 has only been silent, unless it `restarts`. It has no links yet.
    fn with_outdated_master(restarts: bool) -> Cluster {
        let mut cluster = with_replica();
        cluster.crash_master(|link| BusEvent::LinkClosed { link });
        cluster.tick(20);
        cluster.move_slot_from(3);
        cluster.tick(200);
        if restarts {
            cluster.restart_first();
        }
        cluster
    }

    fn restart_first(&mut self) {
        let conf = self.machines[0].nodes_conf();
        self.call(0, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    }

    /// Node 0 gets an UPDATE about a master.
    fn tell_claim_of(&mut self, at: usize) {
        let node = self.machines[at].me();
        let (id, epoch, slots) = (node.id, node.config_epoch, node.slots.clone());
        self.call(0, |m, cx| {
            m.process_update(cx, epoch, &id, slots.bitmap());
            m.step(cx, BusEvent::Replication(ReplicationStatus::default()));
        });
    }

    /// Returns the slots whose keys node 0 has deleted.
    fn deleted(&self) -> SlotSet {
        let slots = self.actions.iter().filter_map(|(at, action)| match action {
            BusAction::DeleteSlotKeys { slots, .. } if *at == 0 => Some(slots),
            _ => None,
        });
        slots.flatten().copied().collect()
    }
}

#[test]
fn a_replaced_master_keeps_its_keys_and_follows_its_successor_in_any_order_of_claims() {
    for order in [[3, 1], [1, 3]] {
        for [restarts, allow_replica_migration] in [[true, true], [true, false], [false, true]] {
            let mut cluster = Cluster::with_outdated_master(restarts);
            cluster.machines[0].config.allow_replica_migration = allow_replica_migration;
            cluster.tell_claim_of(order[0]);
            cluster.now_ms += 10_000;
            cluster.call(0, |m, cx| m.step(cx, BusEvent::Tick));
            cluster.tell_claim_of(order[1]);
            cluster.absent.clear();
            cluster.tick(100);
            let returned = &cluster.machines[0];
            let master = returned.me().master.map(|master| returned.nodes[master].id);
            assert_eq!(master, Some(cluster.machines[3].my_id()), "{order:?}, restarts: {restarts}");
            assert_eq!(cluster.deleted(), SlotSet::default(), "{order:?}, restarts: {restarts}");
            assert_eq!(Vec::from_iter(returned.discarded_slots()), [MOVED], "for its promotion");
        }
    }
}

#[test]
fn recover_takes_back_the_slots_of_the_successor_with_their_keys() {
    let mut cluster = Cluster::with_outdated_master(true);
    let slots = cluster.machines[0].me().slots.clone();
    cluster.tell_claim_of(3);
    cluster.call(0, |m, cx| m.recover(cx)).unwrap();
    cluster.absent.clear();
    cluster.tick(100);
    assert_eq!((&cluster.machines[0].me().slots, cluster.deleted()), (&slots, SlotSet::default()));
}

#[test]
fn a_master_that_keeps_its_role_deletes_the_keys_of_a_lost_slot() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.move_slot_from(0);
    assert_eq!(cluster.deleted(), SlotSet::from_iter([MOVED]));

    for imports in [false, true] {
        let mut cluster = Cluster::connected(3, 3);
        cluster.remove(0, |link| BusEvent::LinkClosed { link });
        cluster.move_slot_from(0);
        cluster.restart_first();
        cluster.tell_claim_of(1);
        cluster.call(0, |m, cx| m.account_for_keys(cx, &[MOVED]));
        assert_eq!(cluster.deleted(), SlotSet::default());
        if imports {
            let source = cluster.id(1);
            cluster.call(0, |m, cx| m.set_slot_importing(cx, MOVED, source.as_bytes())).unwrap();
        } else {
            cluster.absent.clear();
            cluster.tick(5);
        }
        assert_eq!(cluster.deleted(), SlotSet::from_iter([MOVED]), "imports: {imports}");
    }
}

#[test]
fn loaded_keys_are_deleted_only_if_another_master_claims_their_slot_and_is_not_migrating_it_here() {
    let mut cluster = Cluster::connected(3, 3);
    let slots = [5, 0, 16381, 16382, 16383].map(|n| Slot::new(n).unwrap());
    let [free, mine, unclaimed, migrating, stale] = slots;
    let target = cluster.id(0);
    cluster.call(0, |m, cx| m.del_slots(cx, &[free])).unwrap();
    cluster.call(2, |m, cx| m.del_slots(cx, &[unclaimed])).unwrap();
    cluster.call(2, |m, cx| m.set_slot_migrating(cx, migrating, target.as_bytes())).unwrap();
    cluster.call(0, |m, cx| m.account_for_keys(cx, &slots));
    cluster.tick(30);
    let routing = cluster.machines[0].routing();
    assert!(routing.is_mine(free) && routing.is_mine(mine));
    assert_eq!(Vec::from_iter(routing.importing.iter().map(|(slot, _)| *slot)), [migrating]);
    assert_eq!(cluster.deleted(), SlotSet::from_iter([stale]));
}

#[test]
fn a_failed_deletion_is_retried_after_a_pause_unless_the_slot_was_opened() {
    let mut cluster = Cluster::connected(3, 3);
    let [closed, opened] = [16382, 16383].map(|n| Slot::new(n).unwrap());
    let source = cluster.id(2);
    cluster.call(0, |m, cx| m.set_slot_importing(cx, opened, source.as_bytes())).unwrap();
    cluster.call(0, |m, cx| m.retry_deletion(cx, &[closed, opened]));
    cluster.tick(30);
    assert_eq!(cluster.deleted(), SlotSet::default());
    cluster.tick(100);
    assert_eq!(cluster.deleted(), SlotSet::from_iter([closed]));
}

#[test]
fn inherited_keys_stay_while_the_owner_of_their_slot_is_absent() {
    let mut cluster = Cluster::connected(3, 3);
    let slot = Slot::new(16383).unwrap();
    cluster.remove(2, |link| BusEvent::LinkClosed { link });
    cluster.call(0, |m, cx| m.account_for_inherited_keys(cx, &[slot]));
    cluster.tick(30);
    assert_eq!(cluster.deleted(), SlotSet::default());
    cluster.absent.clear();
    cluster.tick(200);
    assert_eq!(cluster.deleted(), SlotSet::from_iter([slot]));
}

#[test]
fn foreign_keys_are_deleted_only_if_both_nodes_know_their_migrations() {
    let mut cluster = Cluster::connected(3, 3);
    let slot = Slot::new(16383).unwrap();
    let check = |cluster: &mut Cluster, slots: &[Slot]| {
        cluster.call(0, |m, cx| m.account_for_keys(cx, slots));
        cluster.tick(200);
        (cluster.machines[0].nodes_conf().knows_imports, cluster.deleted())
    };
    cluster.machines[0].knows_imports = false;
    assert_eq!(check(&mut cluster, &[slot]), (false, SlotSet::default()));
    assert_eq!(check(&mut cluster, &[]), (false, SlotSet::default()));
    assert_eq!(check(&mut cluster, &[Slot::new(0).unwrap()]), (true, SlotSet::default()));
    cluster.machines[2].config.speaks_like_redis = true;
    assert_eq!(check(&mut cluster, &[slot]), (true, SlotSet::default()));
    cluster.machines[2].config.speaks_like_redis = false;
    assert_eq!(check(&mut cluster, &[slot]), (true, SlotSet::from_iter([slot])));
}
