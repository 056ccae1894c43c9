//! Moves slots from one master to another key by key, in batches.
//!
//! ```text
//!  IMPORTING ──▶ MIGRATING ──▶ keys ──▶ NODE ──▶ the target's replicas know ──▶ NODE ──▶ NODE
//!  target        source                 target                                  source   other masters
//! ```
//!
//! The uppercase steps are CLUSTER SETSLOT subcommands, each sent to the node named below it.
//!
//! Each step is done for all slots of a batch before the next one begins. So each slot goes through the same states as
//! with `redis-cli`, but nodes save nodes.conf once per step instead of once per slot.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::event::OperationEvent;
use crate::keys::KeyMover;
use crate::restarted;
use crate::slot_mover::SlotMover;
use client::topology::MigrationDirection;
use common::clock::{Stopwatch, pause};
use common::{Error, InterruptCounter};

const BATCH_SLOTS_MAX: usize = 128;
/// The key limit per batch. Batches must finish quickly, because multi-key commands can fail while their slot is
/// migrating. A slot that exceeds the limit gets its own batch.
const BATCH_KEYS_MAX: u64 = 5000;
/// How long to wait for a replica to learn of new slots. A replica that times out is not waited for again.
const REPLICA_TIMEOUT_MS: u64 = 1000;

impl SlotMover<'_> {
    /// Moves the slots in batches. The first interrupt signal (such as Ctrl-C) stops the move after the current batch.
    /// A second one stops it mid-batch, after the current round of MIGRATE commands.
    pub fn move_key_by_key(
        &mut self,
        cluster: &mut ConnectedCluster,
        source: usize,
        target: usize,
        mut slots: &[u16],
    ) -> Result<(), Error> {
        restarted::require_complete_members(cluster, &[source, target])?;
        self.wait_until_mutually_known(cluster, source, target)?;
        let source_id = cluster.node(source).id.clone();
        let target_id = cluster.node(target).id.clone();
        let mut key_mover = KeyMover::new(cluster, source, target, self.options);
        let mut replicas = cluster.replicas_of(&target_id);
        if slots.len() > 1 {
            [source, target].into_iter().for_each(|member| cluster.members[member].open_lanes(&cluster.auth));
        }
        while !slots.is_empty() {
            self.interrupt.check()?;
            let batch;
            (batch, slots) = slots.split_at(batch_len(&mut cluster.members[source], slots)?);
            cluster.members[target].set_slots(batch, &["IMPORTING", &source_id])?;
            cluster.members[source].set_slots(batch, &["MIGRATING", &target_id])?;
            let mut moved = vec![0; batch.len()];
            let drained = key_mover.drain(cluster, batch, &mut moved, self.interrupt, self.observer);
            if !matches!(drained, Ok(()) | Err(Error::Conflict { .. })) {
                return drained;
            }
            // Hand over the slots that were fully drained, even if another slot had a key conflict.
            let left = keys_left(&mut cluster.members[source], batch, &target_id)?;
            let empty = batch.iter().zip(moved).zip(left).filter(|(_, left)| *left == 0);
            let (empty, moved): (Vec<u16>, Vec<u64>) = empty.map(|((&slot, keys), _)| (slot, keys)).unzip();
            self.hand_over(cluster, source, target, &empty, &mut replicas)?;
            let from = &cluster.node(source).address;
            let to = &cluster.node(target).address;
            for (&slot, keys) in empty.iter().zip(moved) {
                (self.observer)(OperationEvent::SlotMoved { slot, keys, source: from, target: to });
            }
            drained?;
            if empty.len() < batch.len() {
                return Err(Error::not_ready(from, "has new keys in a migrating slot"));
            }
        }
        Ok(())
    }

    /// Makes the target the owner of slots that have no keys on the source.
    fn hand_over(
        &self,
        cluster: &mut ConnectedCluster,
        source: usize,
        target: usize,
        slots: &[u16],
        replicas: &mut Vec<usize>,
    ) -> Result<(), Error> {
        let Some(&last) = slots.last() else { return Ok(()) };
        let id = cluster.node(target).id.clone();
        cluster.members[target].set_slots(slots, &["NODE", &id])?;
        // Wait for the target's replicas before the source gives up the slots. Otherwise, a failover of the target
        // could leave the slots without an owner.
        replicas.retain(|&replica| learns_of_owner(&mut cluster.members[replica], last, &id));
        cluster.members[target].request(&["PING"])?;
        let member = &mut cluster.members[source];
        if let Err(error) = member.set_slots(slots, &["NODE", &id]) {
            // Ignore the error if the source has become a replica, which happens when it loses its last slot. Check its
            // role, because the error message varies.
            let is_replica =
                |member: &mut ConnectedNode| member.client.info().is_ok_and(|info| !info.is_master());
            if !is_replica(member) && member.set_slots(slots, &["NODE", &id]).is_err() && !is_replica(member)
            {
                return Err(error);
            }
        }
        for other in cluster.masters().into_iter().filter(|&other| other != source && other != target) {
            let member = &mut cluster.members[other];
            // Notifying the other masters is best effort. It only saves clients a redirect, because gossip also spreads
            // the new owner.
            match member.refresh() {
                Ok(()) if member.node.is_master() => {
                    let owners = member.view.owners();
                    let is_unknown = |slot: &u16| owners[usize::from(*slot)] != Some(id.as_str());
                    let unknown: Vec<u16> = slots.iter().copied().filter(is_unknown).collect();
                    drop(member.set_slots(&unknown, &["NODE", &id]));
                }
                Ok(()) => {}
                Err(error) if error.is_reply() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Returns how many of the slots form the next batch.
fn batch_len(source: &mut ConnectedNode, slots: &[u16]) -> Result<usize, Error> {
    let mut sum = 0u64;
    let fits = |count: &u64| {
        sum = sum.saturating_add(*count);
        sum <= BATCH_KEYS_MAX
    };
    Ok(source
        .count_keys(&slots[..slots.len().min(BATCH_SLOTS_MAX)])?
        .into_iter()
        .take_while(fits)
        .count()
        .max(1))
}

/// Returns the number of keys left in each slot on the source. Fails unless, after counting, the source is still a
/// master that is migrating these slots. If it had become a replica, a count of zero would not prove that the new
/// master has no keys there.
fn keys_left(source: &mut ConnectedNode, slots: &[u16], target_id: &str) -> Result<Vec<u64>, Error> {
    let counts = source.count_keys(slots)?;
    source.refresh()?;
    let node = &source.node;
    let migrates = |slot: &u16| {
        let mut open = node.open_slots.iter().filter(|open| open.direction == MigrationDirection::Migrating);
        node.owns(*slot) && open.any(|open| open.slot == *slot && open.peer == target_id)
    };
    if node.is_master() && slots.iter().all(migrates) {
        Ok(counts)
    } else {
        Err(Error::not_ready(&node.address, "has stopped migrating its slots"))
    }
}

/// Waits until `member` sees node `id` as the owner of `slot`. Returns false on a timeout or error.
fn learns_of_owner(member: &mut ConnectedNode, slot: u16, id: &str) -> bool {
    let watch = Stopwatch::start();
    while member.refresh().is_ok() && watch.elapsed_ms() < REPLICA_TIMEOUT_MS {
        if member.view.by_id(id).is_some_and(|owner| owner.owns(slot)) {
            return true;
        }
        drop(pause(1, &InterruptCounter::default()));
    }
    false
}
