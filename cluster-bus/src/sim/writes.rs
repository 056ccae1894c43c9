//! Checks which masters accept writes: never two for the same slot, and always those that are expected to.

use super::net::Host;
use super::world::World;
use protocol::Slot;
use protocol::slot_set::{SLOT_BITMAP_LEN, SlotBitmap, bitmap_has};
use std::collections::HashSet;

/// The interval of this check.
pub(super) const CHECK_INTERVAL_MS: i64 = 10;

/// Changes by the operator, after which a slot can have two owners for a moment.
#[derive(Default)]
pub(super) struct OperatorChanges {
    /// Slots that were migrated. The new owner is informed first.
    pub moved: HashSet<Slot>,
    /// A failover was forced. Nothing is checked until all nodes agree again.
    pub forced: bool,
}

/// What must hold during the current disturbance.
#[derive(Default)]
pub(super) struct Expectations {
    /// No node drops a write (`data-is-kept`).
    pub keeps_data: bool,
    /// These masters accept writes at all times (`healthy-master-writes`).
    pub writers: Vec<Host>,
    /// Each synchronous shard acknowledges a write at least this often (`writes-go-on`).
    pub pause_max_ms: Option<i64>,
    /// No replica stands for election or is dropped (`calm-without-faults`).
    pub is_calm: bool,
}

impl World {
    /// Returns whether this host accepts writes of clients.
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

    /// Checks `healthy-master-writes` and `one-writer`. With Redis nodes, there can be two masters, as in Redis.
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
