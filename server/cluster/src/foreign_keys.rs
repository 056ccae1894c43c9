//! Handles *foreign keys*: keys that a node finds, at startup or on promotion, in slots that other masters own.
//!
//! Such keys come from loading data files that predate a slot migration, or from loading the wrong files. If they were
//! kept, a cluster repair or a later migration would resurrect deleted keys. The state machine decides when to delete
//! them. Before they are deleted, the RDB or AOF files are *preserved*: set aside, so that an operator can recover the
//! keys.

use crate::Cluster;
use crate::apply::DeferredAction;
use cluster_bus::{BusAction, BusStateMachine, Cx};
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
        self.report_keys("loaded", BusStateMachine::account_for_keys);
    }

    /// After a promotion: arranges to delete the keys in other masters' slots.
    pub(crate) fn account_for_inherited_keys(&self) {
        let slots = self.abandon_imports();
        if !slots.is_empty() {
            // Preserve the files first. If this node started as a master and has not synced with another node since,
            // they are still the files that it loaded, and may hold the only copy of these keys.
            self.decisions.add(DeferredAction::KeepFiles { slots: slots.clone(), was_postponed: true });
            self.decisions
                .add(DeferredAction::Action(BusAction::DeleteSlotKeys { slots, was_postponed: true }));
        }
        self.report_keys("replicated", BusStateMachine::account_for_inherited_keys);
    }

    /// Passes the non-empty slots to `report`, which returns those that other masters own, and logs a warning if there
    /// are any. `origin` describes the keys in that warning: "loaded" or "replicated".
    fn report_keys(&self, origin: &str, report: fn(&mut BusStateMachine, &mut Cx<'_>, &[Slot]) -> Vec<Slot>) {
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
                "WARNING: {keys} of the {origin} keys are in {} slots that other masters own. If those masters confirm \
                 that the keys are stale, the node preserves its data files and deletes these keys.",
                foreign.len()
            ));
        }
    }

    /// Preserves the data files, if necessary, before deleting the keys in slots that this node no longer owns. One set
    /// of files covers all foreign keys found at a startup or promotion, even though the keys are deleted in stages, as
    /// each master confirms that it owns its slots.
    pub(crate) fn keep_files(&self, proof: ExclusiveProof<'_>, was_postponed: bool) {
        if self.must_keep_files.swap(false, Relaxed) {
            self.replication.keep_files_with_foreign_keys(proof);
        } else {
            self.replication.keep_files_of_lost_slots(proof, was_postponed);
        }
    }

    /// Abandons the unfinished atomic slot imports that this node inherited from a Redis or Valkey master. Returns the
    /// slots that this node does not own, but in which a migration has left keys that must be deleted.
    fn abandon_imports(&self) -> Vec<Slot> {
        let mut slots = self.view(|machine| {
            let is_inherited =
                |name: &[u8]| machine.transfers().any(|transfer| name == transfer.name.as_bytes());
            let mut slots = self.data.imports().take_slots(is_inherited);
            // Add the slots that have moved to other masters, but may still have stale keys here. Skip them after a
            // restore from a backup, when those keys may be the only copy: `report_keys` then handles them, and ensures
            // that the files are preserved.
            slots.extend(machine.discarded_slots().filter(|_| !self.data.history().get().is_restored()));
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
