//! Keys in the slots of other masters, which a node finds at startup or when it is promoted.
//!
//! Such keys come from files that are older than a slot migration, or from the wrong files. If they stayed, a repair or a
//! later migration would bring deleted keys back. The state machine decides when they are deleted.

use crate::Cluster;
use crate::apply::Decision;
use cluster_bus::{Action, Cx, Machine};
use os::log;
use protocol::Slot;
use std::sync::atomic::Ordering::Relaxed;
use threads::ExclusiveProof;

impl Cluster {
    /// After loading the dataset: claims unassigned slots that contain keys, and arranges to delete the keys in other
    /// masters' slots.
    pub fn account_for_keys(&self) {
        let leftovers = if self.data.is_replica() { Vec::new() } else { self.abandon_imports() };
        if !leftovers.is_empty() && !self.config.is_check {
            self.replication.keep_files_with_foreign_keys(self.gate.enter_exclusive().proof());
        }
        leftovers.into_iter().for_each(|slot| self.data.delete_slot(slot));
        self.report_keys("loaded", Machine::account_for_keys);
    }

    /// After a promotion: arranges to delete the keys in other masters' slots.
    pub(crate) fn account_for_inherited_keys(&self) {
        let slots = self.abandon_imports();
        if !slots.is_empty() {
            // Preserve the files first: a former master that has not synced since startup still has the files that it
            // loaded.
            self.decisions.add(Decision::KeepFiles { slots: slots.clone(), was_postponed: true });
            self.decisions.add(Decision::Action(Action::DeleteSlotKeys { slots, was_postponed: true }));
        }
        self.report_keys("replicated", Machine::account_for_inherited_keys);
    }

    /// Passes the non-empty slots to `report`, which returns the ones that other masters own. `origin` says in the log
    /// message where the keys came from.
    fn report_keys(&self, origin: &str, report: fn(&mut Machine, &mut Cx<'_>, &[Slot]) -> Vec<Slot>) {
        let mut held = Vec::from_iter(Slot::all().filter(|&slot| self.data.keys_in_slot(slot) > 0));
        let foreign = self.with(|machine, cx| {
            let lost = self.decisions.slots_to_delete();
            held.retain(|slot| !lost.contains(slot));
            report(machine, cx, &held)
        });
        self.must_keep_files.store(!foreign.is_empty(), Relaxed);
        if !foreign.is_empty() {
            let keys: usize = foreign.iter().map(|&slot| self.data.keys_in_slot(slot)).sum();
            log::warning(&format!(
                "WARNING: {keys} of the {origin} keys are in {} slots that other masters own. Once those masters confirm \
                 this, the node preserves its data files and deletes these keys.",
                foreign.len()
            ));
        }
    }

    /// Preserves the data files, if necessary, before the keys of lost slots are deleted. The files are preserved only
    /// once for all foreign keys found at a startup or promotion, although the slots' owners confirm one by one.
    pub(crate) fn keep_files(&self, proof: ExclusiveProof<'_>, was_postponed: bool) {
        if self.must_keep_files.swap(false, Relaxed) {
            self.replication.keep_files_with_foreign_keys(proof);
        } else {
            self.replication.keep_files_of_lost_slots(proof, was_postponed);
        }
    }

    /// Ends the [atomic migrations](store) of a Redis or Valkey master that this node replaces. Returns other masters'
    /// slots in which an atomic migration has left keys that must be deleted.
    fn abandon_imports(&self) -> Vec<Slot> {
        let mut slots = self.view(|machine| {
            let is_inherited =
                |name: &[u8]| machine.transfers().any(|transfer| name == transfer.name.as_bytes());
            let mut slots = self.data.imports().take_slots(is_inherited);
            // After a restore from a backup, these keys may be the only copy. Leave them to `report_keys`, which
            // ensures that the files are preserved.
            slots.extend(machine.discarded_slots().filter(|_| !self.data.history().is_restored()));
            slots.retain(|slot| !machine.transfers().any(|transfer| transfer.slots.contains(*slot)));
            slots
        });
        slots.retain(|slot| self.data.keys_in_slot(*slot) > 0);
        if slots.is_empty() {
            return Vec::new();
        }
        let routing = self.view(|machine| machine.routing());
        slots.retain(|slot| !routing.is_mine(*slot));
        if !slots.is_empty() {
            log::notice(&format!("Deleting the keys of {} slots left over from a migration", slots.len()));
        }
        slots.into_iter().collect()
    }
}
