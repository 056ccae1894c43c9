//! Exchanges open slots with Valkey, which carries them in the snapshot of a full sync and then as CLUSTER SETSLOT in the
//! replication stream. Balas nodes tell each other over the bus instead.

use crate::Cluster;
use cluster_bus::wire::MigrationDirection;
use cluster_bus::{BusStateMachine, NodeId, OpenSlotList, encode_open_slots, parse_open_slots};
use os::log;
use protocol::Slot;
use protocol::reply::write_command;

/// What the connected Valkey replicas have been told in the replication stream.
#[derive(Default)]
pub(crate) struct StreamedOpenSlots {
    /// The client IDs of these replicas.
    clients: Vec<u64>,
    slots: OpenSlotList,
}

impl disk::OpenSlotKeeper for Cluster {
    fn encode(&self) -> String {
        encode_open_slots(&self.view(BusStateMachine::open_slots))
    }

    fn adopt(&self, master: &str, field: &[u8]) {
        let slots = parse_open_slots(field).unwrap_or_else(|| {
            log::warning("Skipping the open slots in the master's snapshot, which cannot be read");
            OpenSlotList::new()
        });
        if let Some(master) = NodeId::parse(master.as_bytes()) {
            self.with(|machine, cx| machine.adopt_open_slots(cx, master, slots));
        }
    }
}

impl Cluster {
    /// Records that a CLUSTER SETSLOT command has put the current state of `slot` into the replication stream.
    pub fn note_streamed_slot(&self, slot: Slot) {
        let state = self.view(|machine| machine.open_slot(slot));
        let slots = &mut self.streamed_open_slots.lock().slots;
        slots.remove(&slot);
        slots.extend(state.map(|state| (slot, state)));
    }

    /// Sends Valkey replicas the slot states that no CLUSTER SETSLOT has brought them. A replica may have resumed the
    /// stream from the files of another server, and a slot can open or close without a command, or while writes are
    /// paused. Runs several times per second.
    pub fn stream_open_slots(&self) {
        let clients = self.replication.valkey_replicas();
        if clients.is_empty() {
            *self.streamed_open_slots.lock() = StreamedOpenSlots::default();
            return;
        }
        // Block changes to the role and to the open slots.
        let _no_exclusive = self.gate.enter_background();
        // A failover may be waiting for a replica to reach the end of the log.
        if self.data.is_replica() || self.data.are_writes_paused() || !self.data.log().is_active() {
            return;
        }
        let Some(slots) = self.view(|machine| machine.has_valkey_replica().then(|| machine.open_slots()))
        else {
            return;
        };
        let mut commands = Vec::new();
        let mut streamed = self.streamed_open_slots.lock();
        let has_new_replica = clients.iter().any(|client| !streamed.clients.contains(client));
        for slot in streamed.slots.keys().filter(|slot| !slots.contains_key(slot)) {
            write_setslot(&mut commands, *slot, &["STABLE"]);
        }
        for (slot, state @ (direction, node)) in &slots {
            if has_new_replica || streamed.slots.get(slot) != Some(state) {
                let action = match direction {
                    MigrationDirection::Migrating => "MIGRATING",
                    MigrationDirection::Importing => "IMPORTING",
                };
                write_setslot(&mut commands, *slot, &[action, node.as_str()]);
            }
        }
        *streamed = StreamedOpenSlots { clients, slots };
        drop(streamed);
        if !commands.is_empty() {
            self.data.log().append_transient(&commands);
        }
    }
}

fn write_setslot(out: &mut Vec<u8>, slot: Slot, change: &[&str]) {
    let slot = slot.to_string();
    let words = [&["CLUSTER", "SETSLOT", &slot], change].concat();
    write_command(out, words.into_iter().map(str::as_bytes));
}
