//! The methods through which the server drives an atomic slot migration.
//!
//! After forwarding its last write, the source sends the target a *grant*: a message that allows the target to start
//! taking over the slots.

use super::TransferEntry;
use crate::id::{MigrationId, NodeId};
use crate::machine::{BusStateMachine, CommandError, Cx};
use crate::transfer::{SlotTransfer, TransferStage};
use protocol::Slot;
use protocol::slot_set::SlotSet;

impl BusStateMachine {
    /// Checks that this node can take part in a migration.
    pub fn check_migrations(&self) -> Result<(), CommandError> {
        match () {
            () if !self.me().is_master() => Err(CommandError::MigrationOnReplica),
            () if !self.slots.importing.is_empty() => Err(CommandError::ManualImport),
            () if !self.slots.migrating.is_empty() => Err(CommandError::ManualExport),
            () if self.may_be_outranked() => Err(CommandError::NotServingYet),
            () => Ok(()),
        }
    }

    /// Checks that this master can export `slots` to `target`, either now or after an earlier migration ends.
    pub fn check_export(&self, slots: &SlotSet, target: &NodeId) -> Result<(), CommandError> {
        self.check_migrations()?;
        if slots.iter().any(|slot| self.slots.owner(slot) != Some(self.me)) {
            return Err(CommandError::NotServedHere);
        }
        if let Some(slot) = slots.iter().find(|slot| self.is_undecided(*slot)) {
            return Err(CommandError::AlreadyExporting(slot));
        }
        match self.nodes.find(target) {
            None => Err(CommandError::UnknownTarget { id: target.to_string() }),
            Some(idx) if idx == self.me => Err(CommandError::TargetIsMyself),
            Some(idx) if !self.nodes[idx].is_master() => Err(CommandError::TargetNotMaster),
            Some(_) => Ok(()),
        }
    }

    /// Checks that this master can import `slots` from `source`. The counterpart of [`BusStateMachine::check_export`].
    pub fn check_import(&self, slots: &SlotSet, source: &NodeId) -> Result<(), CommandError> {
        self.check_migrations()?;
        match self.nodes.find(source) {
            None => Err(CommandError::UnknownSource),
            Some(idx) if idx == self.me => Err(CommandError::SourceIsMyself),
            _ if slots.iter().any(|slot| self.is_undecided(slot)) => Err(CommandError::AlreadyImporting),
            idx if slots.iter().any(|slot| self.slots.owner(slot) != idx) => Err(CommandError::OwnerDiffers),
            Some(_) => Ok(()),
        }
    }

    fn is_undecided(&self, slot: Slot) -> bool {
        let stage = self.transfers.of_slot(slot).map(|transfer| transfer.stage);
        !matches!(
            stage,
            None | Some(
                TransferStage::Left
                    | TransferStage::Withdrawn
                    | TransferStage::Taken
                    | TransferStage::Abandoned
            )
        )
    }

    /// Fails if the slot is part of an atomic migration, which rules out CLUSTER SETSLOT.
    pub(crate) fn require_no_transfer(&self, slot: Slot) -> Result<(), CommandError> {
        match self.transfers.of_slot(slot).map(|transfer| transfer.stage.is_source_side()) {
            Some(true) => Err(CommandError::ExportInProgress),
            Some(false) => Err(CommandError::ImportInProgress),
            None => Ok(()),
        }
    }

    /// Records a new migration, whose stage is `Exporting` or `Importing`.
    pub fn begin_transfer(&mut self, cx: &mut Cx<'_>, transfer: SlotTransfer) -> Result<(), CommandError> {
        if self.transfers.position(&transfer.name).is_some() {
            return Err(CommandError::AlreadyImporting);
        }
        let check = if transfer.stage.is_source_side() {
            BusStateMachine::check_export
        } else {
            BusStateMachine::check_import
        };
        check(self, &transfer.slots, &transfer.peer)?;
        if transfer.slots.iter().any(|slot| self.transfers.of_slot(slot).is_some()) {
            return Err(CommandError::EarlierMigration);
        }
        if transfer.stage.is_source_side() {
            for slot in transfer.slots.iter() {
                self.slots.imported.remove(&slot);
            }
        } else {
            // nodes.conf must record the import before any of its keys reach the data files.
            self.todo.save_and_sync();
        }
        let start = cx.out.len();
        self.transfers.entries.push(TransferEntry::new(transfer, cx.steady_ms));
        self.transfers.has_changed = true;
        self.todo.routing = true;
        self.finish_call(cx, start);
        Ok(())
    }

    /// Advances an export to `Offered`, which tells the replicas that its slots are about to be released.
    pub fn offer_slots(&mut self, cx: &mut Cx<'_>, name: &MigrationId, has_stock_peer: bool) -> bool {
        self.change_transfer(cx, name, &[TransferStage::Exporting], |machine, cx, at| {
            machine.transfers.entries[at].transfer.has_stock_peer = has_stock_peer;
            machine.set_stage(cx, at, TransferStage::Offered);
        })
    }

    /// Pauses commands for the offered slots, starting with the next routing table. Requires: the replicas have
    /// confirmed the offer.
    pub fn hold_slots(&mut self, cx: &mut Cx<'_>, name: &MigrationId) -> bool {
        self.change_transfer(cx, name, &[TransferStage::Offered], |machine, _, at| {
            (machine.transfers.entries[at].is_held, machine.todo.routing) = (true, true);
        })
    }

    /// Records that the grant is about to be sent. If this returns false, the caller must not send the grant.
    pub fn grant_slots(&mut self, cx: &mut Cx<'_>, name: &MigrationId) -> bool {
        self.change_transfer(cx, name, &[TransferStage::Offered], |machine, _, at| {
            let transfer = &mut machine.transfers.entries[at].transfer;
            if transfer.has_stock_peer {
                transfer.advance_to(TransferStage::Released);
            }
        })
    }

    /// Advances an import to `Prepared`. Requires: the source's grant has arrived, and the replicas have all preceding
    /// writes.
    pub fn prepare_import(&mut self, cx: &mut Cx<'_>, name: &MigrationId, has_stock_peer: bool) -> bool {
        self.change_transfer(cx, name, &[TransferStage::Importing], |machine, cx, at| {
            machine.transfers.entries[at].transfer.has_stock_peer = has_stock_peer;
            machine.set_stage(cx, at, TransferStage::Prepared);
        })
    }

    /// Aborts a migration. Returns false if it is too late to abort.
    pub fn give_up_transfer(&mut self, cx: &mut Cx<'_>, name: &MigrationId) -> bool {
        let mut stages = vec![TransferStage::Exporting, TransferStage::Offered, TransferStage::Importing];
        // The target may abort a prepared import only if the source runs Redis or Valkey. A Balas source must make that
        // decision itself, because an earlier master of the target shard may already have taken the slots.
        if self.transfers().any(|transfer| transfer.name == *name && transfer.has_stock_peer) {
            stages.push(TransferStage::Prepared);
        }
        self.change_transfer(cx, name, &stages, |machine, cx, at| {
            let is_source = machine.transfers.entries[at].transfer.stage.is_source_side();
            machine.set_stage(
                cx,
                at,
                if is_source { TransferStage::Withdrawn } else { TransferStage::Abandoned },
            );
        })
    }

    /// Records that an export's connection has closed, so a Redis or Valkey target can no longer receive the grant.
    pub fn note_disconnected(&mut self, cx: &mut Cx<'_>, name: &MigrationId) {
        self.change_transfer(cx, name, &[TransferStage::Released], |machine, cx, at| {
            machine.transfers.entries[at].disconnected_ms.get_or_insert(cx.steady_ms);
        });
    }

    /// Removes a finished migration. Requires: the replicas have confirmed its final stage, and this node has no keys
    /// in slots that it does not own.
    pub fn end_transfer(&mut self, cx: &mut Cx<'_>, name: &MigrationId) {
        let stages =
            [TransferStage::Left, TransferStage::Withdrawn, TransferStage::Taken, TransferStage::Abandoned];
        self.change_transfer(cx, name, &stages, |machine, _, at| {
            machine.transfers.entries.remove(at);
            machine.transfers.has_changed = true;
            machine.todo.save_and_update();
        });
    }

    /// Calls `change` with a migration's index, if this node is a master and the migration is at one of `stages`.
    fn change_transfer(
        &mut self,
        cx: &mut Cx<'_>,
        name: &MigrationId,
        stages: &[TransferStage],
        change: impl FnOnce(&mut BusStateMachine, &mut Cx<'_>, usize),
    ) -> bool {
        let is_due = |at: &usize| {
            self.me().is_master() && stages.contains(&self.transfers.entries[*at].transfer.stage)
        };
        let Some(at) = self.transfers.position(name).filter(is_due) else { return false };
        let start = cx.out.len();
        change(self, cx, at);
        self.finish_call(cx, start);
        true
    }
}
