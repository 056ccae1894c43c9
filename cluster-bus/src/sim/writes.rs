//! Checks that no two masters accept writes for the same slot, and that masters expected to be available accept writes.

use super::net::Host;
use super::world::World;
use protocol::Slot;
use protocol::slot_set::{SLOT_BITMAP_LEN, SlotBitmap, bitmap_has};
use std::collections::HashSet;

/// The interval between checks.
pub(super) const CHECK_INTERVAL_MS: i64 = 10;

/// Operator actions that can briefly leave a slot with two owners.
#[derive(Default)]
pub(super) struct OperatorChanges {
    /// The migrated slots. Their ownership overlaps because the new owner is informed before the old one.
    pub moved: HashSet<Slot>,
    /// Whether the operator has forced a failover, or reassigned a slot in a synchronous cluster. If so, the
    /// `one-writer` and durability checks are suspended until the cluster converges again.
    pub forced: bool,
}

/// The conditions that must hold during the current disturbance.
#[derive(Default)]
pub(super) struct Expectations {
    /// No node drops a write (`data-is-kept`).
    pub keeps_data: bool,
    /// These masters accept writes at all times (`healthy-master-writes`).
    pub writers: Vec<Host>,
    /// Each synchronous shard acknowledges a write at least this often (`writes-go-on`).
    pub pause_max_ms: Option<i64>,
    /// No replica starts an election or is removed from its shard's in-sync set (`calm-without-faults`).
    pub is_calm: bool,
}

impl World {
    /// Returns whether this host accepts client writes.
    pub(super) fn accepts_writes(&self, host: Host) -> bool {
        let node = &self.nodes[host];
        node.machine.as_ref().filter(|_| self.is_awake(host) && !node.server.is_paused).is_some_and(
            |machine| {
                let has_lease = !machine.needs_lease() || self.steady_ms(host) < machine.writes_until_ms();
                let serves = self.steady_ms(host) < machine.serves_until_ms();
                machine.is_master() && machine.is_state_ok() && has_lease && serves
            },
        )
    }

    /// Checks `healthy-master-writes` and `one-writer`. The latter is skipped if the cluster has Redis nodes, because
    /// Redis does not prevent two masters from accepting writes for the same slot.
    pub(super) fn check_writers(&mut self) {
        if let Some(host) = self.expectations.writers.iter().find(|host| !self.accepts_writes(**host)) {
            return self.fail("healthy-master-writes", format!("node {host} accepts no writes"));
        }
        if self.operator_changes.forced || self.config.stock.contains(&true) {
            return;
        }
        let mut taken: SlotBitmap = [0; SLOT_BITMAP_LEN];
        let mut writers = Vec::new();
        for host in (0..self.nodes.len()).filter(|host| self.accepts_writes(*host)) {
            let Some(machine) = self.machine(host) else { continue };
            let slots = machine.my_slots();
            if taken.iter().zip(slots).any(|(taken, slots)| taken & slots != 0) {
                let twice = |slot: &Slot| bitmap_has(&taken, *slot) && bitmap_has(slots, *slot);
                if let Some(slot) =
                    Slot::all().filter(twice).find(|slot| !self.operator_changes.moved.contains(slot))
                {
                    let detail = format!("node {host} and one of {writers:?} accept writes for slot {slot}");
                    return self.fail("one-writer", detail);
                }
            }
            taken.iter_mut().zip(slots).for_each(|(taken, slots)| *taken |= slots);
            writers.push(host);
        }
    }
}
