//! Preserves atomic slot migrations across restarts and failovers. A master lists its migrations in every heartbeat on
//! its outgoing link to a replica. The replica saves the list, and echoes it back as confirmation.

use super::TransferEntry;
use crate::machine::node::NodeIdx;
use crate::machine::{BusStateMachine, Cx, LinkId};
use crate::transfer::{SlotTransfer, TransferStage};
use crate::wire::{HeartbeatKind, MessageHeader, PingExtension};

/// How long an asynchronous master waits for a replica to confirm a stage. The limit applies only while a majority of
/// the masters is reachable.
const CONFIRMATION_MS: i64 = 1000;

impl BusStateMachine {
    /// Returns the migrations to include in a heartbeat. A replica discards any that its master's heartbeat omits.
    pub(crate) fn transfers_for(&self, link: LinkId, peer: NodeIdx) -> Vec<PingExtension<'static>> {
        let node = &self.nodes[peer];
        let is_told = self.leads_to_follower(link, peer) || self.me().master == Some(peer);
        self.transfers()
            .filter(|_| is_told && node.may_know_transfers())
            .cloned()
            .map(PingExtension::Transfer)
            .collect()
    }

    pub(crate) fn process_transfers(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
        extensions: &[PingExtension<'_>],
    ) {
        let told = extensions.iter().filter_map(|extension| match extension {
            PingExtension::Transfer(transfer) => Some(transfer),
            _ => None,
        });
        if self.me().master == Some(sender) && link.is_incoming() && self.nodes[sender].is_master() {
            self.copy_transfers(cx, link, sender, told.cloned().collect());
        } else if self.nodes[sender].master == Some(self.me) {
            let id = self.nodes[sender].id;
            for theirs in told {
                let same = self.transfers.entries.iter_mut().find(|entry| entry.transfer == *theirs);
                same.filter(|entry| !entry.confirmed.contains(&id))
                    .into_iter()
                    .for_each(|entry| entry.confirmed.push(id));
            }
        } else {
            self.process_peer_heartbeat(cx, link, sender, header, extensions);
        }
    }

    /// Replaces this replica's migrations with its master's, and confirms them.
    fn copy_transfers(&mut self, cx: &mut Cx<'_>, link: LinkId, master: NodeIdx, told: Vec<SlotTransfer>) {
        if !self.nodes[master].abilities.is_balas {
            // `discarded` lists the slots that earlier migrations emptied, so that any keys found in them count as
            // stale. Clear it: a Redis or Valkey master does not report key-by-key imports on the bus, so it may be
            // importing those slots again.
            self.transfers.discarded = Default::default();
        }
        if self.transfers().eq(&told) {
            return;
        }
        for transfer in &told {
            let is_new = !self.transfers().any(|known| known == transfer);
            self.todo.fsync |= is_new
                && matches!(
                    transfer.stage,
                    TransferStage::Offered
                        | TransferStage::Left
                        | TransferStage::Withdrawn
                        | TransferStage::Prepared
                );
            if let (TransferStage::Left, Some(target)) = (transfer.stage, self.peer_of(transfer)) {
                // Assign the slots to the target now, because its claim may arrive later. Otherwise, this replica would
                // inherit them if it were promoted meanwhile.
                for slot in transfer.slots.iter() {
                    if self.slots.owner(slot) == Some(master) && self.slots.is_unclaimed(slot) {
                        self.unassign(slot);
                        self.assign(slot, target);
                    }
                }
            }
            if matches!(transfer.stage, TransferStage::Left | TransferStage::Abandoned) {
                self.transfers.discarded.extend(transfer.slots.iter());
            }
        }
        self.transfers.entries =
            told.into_iter().map(|transfer| TransferEntry::new(transfer, cx.steady_ms)).collect();
        self.todo.save_and_update();
        self.send_heartbeat(cx, link, HeartbeatKind::Pong);
    }

    /// Updates whether every electable replica has confirmed the migration's current stage.
    pub(super) fn check_known(&mut self, cx: &Cx<'_>, at: usize) {
        let entry = &self.transfers.entries[at];
        if entry.is_known {
            return;
        }
        let lacks = |idx: NodeIdx| {
            self.nodes[idx].may_know_transfers() && !entry.confirmed.contains(&self.nodes[idx].id)
        };
        let waited_ms = cx.steady_ms - entry.since_ms;
        let is_known = match self.commit_rule() {
            Some(rule) => {
                rule.is_stored && !rule.awaited.iter().filter_map(|id| self.nodes.find(id)).any(lacks)
            }
            // Give up on an unresponsive replica only if most masters are reachable. Otherwise, this master may be the
            // partitioned node, and the replica may be elected without knowing the stage.
            None if waited_ms >= CONFIRMATION_MS
                && self.hears_voters_after(cx.now_ms - waited_ms + CONFIRMATION_MS / 2) =>
            {
                true
            }
            None => !self.me().replicas.iter().any(|idx| lacks(*idx) && !self.nodes[*idx].is_failed()),
        };
        let entry = &mut self.transfers.entries[at];
        entry.is_known = is_known;
        if is_known && entry.transfer.stage == TransferStage::Withdrawn {
            self.todo.routing |= std::mem::take(&mut entry.is_held);
        }
    }

    /// Restores the migrations saved in nodes.conf.
    pub(crate) fn restore_transfers(&mut self, cx: &mut Cx<'_>, saved: &[SlotTransfer]) {
        self.transfers.entries =
            saved.iter().map(|transfer| TransferEntry::new(transfer.clone(), cx.steady_ms)).collect();
        if self.me().is_master() {
            // Abandon prepared imports, because the data files may lack imported keys and the source still has them. To
            // do so, reset them to `Importing`, which `inherit_transfers` turns into `Abandoned`. This is safe only if
            // this node is alone in its shard. Otherwise, another node of the shard may have been promoted and taken
            // the slots.
            let is_alone =
                self.nodes.iter().all(|(idx, node)| idx == self.me || node.shard != self.me().shard);
            let prepared = self
                .transfers
                .entries
                .iter_mut()
                .filter(|entry| is_alone && entry.transfer.stage == TransferStage::Prepared);
            for entry in prepared {
                entry.transfer.stage = TransferStage::Importing;
            }
            self.inherit_transfers(cx);
        }
    }

    /// Resumes the migrations inherited through a restart or promotion. Their connections no longer exist, so each
    /// migration moves to a stage that can be resolved over the bus.
    pub(crate) fn inherit_transfers(&mut self, cx: &mut Cx<'_>) {
        for at in 0..self.transfers.entries.len() {
            let entry = &mut self.transfers.entries[at];
            let is_owner = entry.transfer.slots.iter().all(|slot| self.slots.owner(slot) == Some(self.me));
            let stage = match entry.transfer.stage {
                TransferStage::Exporting => TransferStage::Withdrawn,
                TransferStage::Offered => TransferStage::Released,
                TransferStage::Importing => TransferStage::Abandoned,
                // Go back to `Prepared` to take the slots again: while this node was a replica, it accepted a stale
                // claim from the source.
                TransferStage::Taken if !is_owner => TransferStage::Prepared,
                stage => stage,
            };
            entry.is_held = stage == TransferStage::Released;
            entry.disconnected_ms = Some(cx.steady_ms);
            entry.transfer.stage = stage;
            self.begin_stage(cx, at);
        }
    }
}
