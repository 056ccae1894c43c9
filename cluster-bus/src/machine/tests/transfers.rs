//! Atomic migrations. The simulator has the faults between Balas nodes. A stock peer is a node that is told of no migration.

use super::*;
use crate::{MigrationId, SlotSet, SlotTransfer, TransferStage};

const SOURCE: usize = 0;
const TARGET: usize = 1;

fn slots() -> SlotSet {
    SlotSet::parse("0-1", ',').unwrap()
}

fn name() -> MigrationId {
    MigrationId::random(&mut fastrand::Rng::with_seed(1))
}

impl Cluster {
    fn begin(&mut self, at: usize, stage: TransferStage) {
        let peer = self.machines[SOURCE + TARGET - at].my_id();
        let transfer = SlotTransfer { name: name(), stage, peer, has_stock_peer: false, slots: slots() };
        self.call(at, |m, cx| m.begin_transfer(cx, transfer)).unwrap();
    }

    fn grant(&mut self, has_stock_peer: bool) {
        self.begin(SOURCE, TransferStage::Exporting);
        assert!(self.call(SOURCE, |m, cx| m.offer_slots(cx, &name(), has_stock_peer)));
        assert!(self.call(SOURCE, |m, cx| m.hold_slots(cx, &name()) && m.grant_slots(cx, &name())));
    }

    fn prepare(&mut self, has_stock_peer: bool) {
        assert!(self.call(TARGET, |m, cx| m.prepare_import(cx, &name(), has_stock_peer)));
    }

    fn assert_ended(&self, at: usize, stage: TransferStage, owner: usize) {
        assert_eq!(self.machines[at].stage_of(&name()), Some((stage, true)));
        let table = self.machines[at].routing();
        assert!(table.held.is_empty() && table.stranded.is_empty());
        for other in (0..self.machines.len()).filter(|other| !self.absent.contains(other)) {
            assert!(self.machines[other].shard_owns(&self.machines[owner].my_id(), &slots()), "node {other}");
        }
    }
}

#[test]
fn the_target_keeps_its_slots_if_the_source_has_a_greater_epoch() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.begin(TARGET, TransferStage::Importing);
    cluster.grant(false);
    // The source releases the slots, and hears nothing afterwards.
    cluster.deaf = Some(TARGET);
    cluster.prepare(false);
    cluster.deaf = Some(SOURCE);
    cluster.tick(3);
    assert_eq!(cluster.machines[TARGET].stage_of(&name()), Some((TransferStage::Taken, false)));
    let epoch = cluster.machines[TARGET].config_epoch().next();
    let source = &mut cluster.machines[SOURCE];
    (source.current_epoch, source.me_mut().config_epoch) = (epoch, epoch);
    cluster.tick(3);
    assert_eq!(cluster.machines[SOURCE].routing().held, slots());
    cluster.deaf = None;
    cluster.tick(5);
    cluster.assert_ended(SOURCE, TransferStage::Left, TARGET);
    cluster.assert_ended(TARGET, TransferStage::Taken, TARGET);
    assert!(cluster.machines[TARGET].config_epoch() > epoch);
}

#[test]
fn the_grant_of_a_stock_source_is_final() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.begin(TARGET, TransferStage::Importing);
    cluster.prepare(true);
    cluster.assert_ended(TARGET, TransferStage::Taken, TARGET);
}

#[test]
fn the_claim_of_a_stock_target_ends_the_hold() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.begin(TARGET, TransferStage::Importing);
    cluster.grant(true);
    cluster.tick(100);
    assert!(!cluster.call(SOURCE, |m, cx| m.give_up_transfer(cx, &name())));
    assert_eq!(cluster.machines[SOURCE].routing().held, slots());
    cluster.prepare(true);
    cluster.assert_ended(SOURCE, TransferStage::Left, TARGET);
}

#[test]
fn slots_return_if_a_stock_target_does_not_claim_them_or_fails() {
    for has_failed in [false, true] {
        let mut cluster = Cluster::connected(3, 3);
        cluster.grant(true);
        let epoch = cluster.machines[SOURCE].current_epoch();
        if has_failed {
            cluster.absent.push(TARGET);
            cluster.deaf = Some(TARGET);
        }
        cluster.call(SOURCE, |m, cx| m.note_disconnected(cx, &name()));
        cluster.tick(4);
        assert_eq!(cluster.machines[SOURCE].routing().held, slots());
        cluster.tick(30);
        cluster.assert_ended(SOURCE, TransferStage::Withdrawn, SOURCE);
        assert!(cluster.machines[SOURCE].config_epoch() > epoch);
    }
}

#[test]
fn neither_side_waits_for_a_successor_that_knows_no_hand_over() {
    for (replaced, other, stage) in
        [(TARGET, SOURCE, TransferStage::Withdrawn), (SOURCE, TARGET, TransferStage::Abandoned)]
    {
        let mut cluster = Cluster::connected(3, 3);
        cluster.begin(TARGET, TransferStage::Importing);
        cluster.grant(false);
        cluster.deaf = Some(replaced);
        cluster.prepare(false);
        cluster.machines[replaced].transfers.clear();
        cluster.machines[replaced].config.speaks_like_redis = true;
        cluster.deaf = None;
        cluster.tick(30);
        cluster.assert_ended(other, stage, SOURCE);
    }
}
