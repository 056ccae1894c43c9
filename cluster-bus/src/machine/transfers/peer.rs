//! The ownership exchange between a migration's source and target. Each resends its stage until the other responds, so
//! the same messages also settle the outcome after a restart or failover.
//!
//! In a successful exchange, the target reports `Prepared` once it has all the data, and the source answers `Released`.
//! The target then claims the slots and reports `Taken`. The source stops claiming them and answers `Left`. A canceled
//! migration ends as `Withdrawn` on the source and `Abandoned` on the target.

use crate::machine::node::NodeIdx;
use crate::machine::{BusStateMachine, Cx, LinkId, LogLevel, log};
use crate::transfer::{SlotTransfer, TransferStage};
use crate::wire::{HeartbeatKind, MessageHeader, PingExtension};
use protocol::slot_set::bitmap_has;

/// The interval at which a stage is resent until the peer responds.
const REPEAT_MS: i64 = 200;
/// The time allowed for Redis or Valkey to notice that a migration's connection has closed.
const CLOSE_ARRIVES_MS: i64 = 500;

impl BusStateMachine {
    pub(super) fn advance_with_peer(&mut self, cx: &mut Cx<'_>, at: usize) {
        if self.transfers.entries[at].is_answered
            && self.speaks_for_shard(cx)
            && self.members_behind().next().is_none()
        {
            self.follow_answer(cx, at);
        }
        let entry = &self.transfers.entries[at];
        let stage = entry.transfer.stage;
        let is_disconnected = entry.disconnected_ms.is_some();
        // The target is waiting for `Left`, so send it once without being asked.
        let has_left = stage == TransferStage::Left && entry.is_known && entry.told_ms.is_none();
        let is_open = has_left && !entry.transfer.has_stock_peer && self.speaks_for_shard(cx)
            || stage == TransferStage::Released
            || stage == TransferStage::Prepared && entry.is_known
            || self.awaits_source(entry);
        let Some(peer) = self.peer_of(&entry.transfer).filter(|_| is_open) else { return };
        let is_due = entry.told_ms.is_none_or(|told_ms| cx.steady_ms - told_ms >= REPEAT_MS);
        match (entry.transfer.has_stock_peer, stage, is_disconnected) {
            (true, TransferStage::Prepared, false) if self.speaks_for_shard(cx) => self.take_slots(cx, at),
            (true, TransferStage::Released, true) if self.nodes[peer].is_failed() => self.take_back(cx, at),
            (true, _, false) => {}
            (has_stock_peer, ..) if is_due => {
                let transfer = entry.transfer.clone();
                self.transfers.entries[at].told_ms = Some(cx.steady_ms);
                for link in self.answered_links(peer) {
                    match has_stock_peer {
                        // Ping a Redis or Valkey peer: the slot claims in its PONG reveal the outcome.
                        true if link.is_incoming() || self.nodes[peer].ping_sent_ms != 0 => {}
                        true => self.send_heartbeat(cx, link, HeartbeatKind::Ping),
                        false => self.send_stage(cx, link, &transfer, stage),
                    }
                }
            }
            _ => {}
        }
    }

    /// Takes the slots after the source reports `Released`, or takes a greater epoch than the source after it reports
    /// `Left`.
    fn follow_answer(&mut self, cx: &mut Cx<'_>, at: usize) {
        let entry = &mut self.transfers.entries[at];
        if entry.transfer.stage == TransferStage::Prepared {
            return self.take_slots(cx, at);
        }
        entry.is_answered = false;
        entry.has_source_left = true;
        self.claim(cx, at);
    }

    fn send_stage(&mut self, cx: &mut Cx<'_>, link: LinkId, transfer: &SlotTransfer, stage: TransferStage) {
        let extension = PingExtension::Handover(SlotTransfer { stage, ..transfer.clone() });
        self.send_heartbeat_with(cx, link, HeartbeatKind::Pong, vec![extension]);
    }

    /// Resumes serving slots that were released to a Redis or Valkey target, but that the target never claimed.
    fn take_back(&mut self, cx: &mut Cx<'_>, at: usize) {
        if self.speaks_for_shard(cx) {
            let name = self.transfers.entries[at].transfer.name;
            log(
                cx,
                LogLevel::Warning,
                format!("The target of migration {name} has not claimed the slots. Keeping them."),
            );
            self.set_stage(cx, at, TransferStage::Withdrawn);
            self.claim(cx, at);
        }
    }

    /// Processes another master's heartbeat. Requires: its slot claims have been applied.
    pub(super) fn process_peer_heartbeat(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
        extensions: &[PingExtension<'_>],
    ) {
        if !self.me().is_master() || !self.nodes[sender].is_master() || self.successor(sender) != sender {
            return;
        }
        for at in 0..self.transfers.entries.len() {
            self.notice_stock_successor(cx, at, sender);
            self.process_stock_peer_claims(cx, at, sender, header);
        }
        for extension in extensions {
            let PingExtension::Handover(theirs) = extension else { continue };
            let is_pair = |at: &usize| self.peer_of(&self.transfers.entries[*at].transfer) == Some(sender);
            let at = self.transfers.position(&theirs.name);
            if at.is_none_or(|at| is_pair(&at))
                && let Some(answer) = self.answer_stage(cx, at, sender, header, theirs)
            {
                self.send_stage(cx, link, theirs, answer);
            }
        }
    }

    /// Handles the stage that the peer reported, and returns the stage to respond with. `at` is the index of the local
    /// entry for the migration, if any.
    fn answer_stage(
        &mut self,
        cx: &mut Cx<'_>,
        at: Option<usize>,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
        theirs: &SlotTransfer,
    ) -> Option<TransferStage> {
        let own = at.map(|at| (at, &self.transfers.entries[at]));
        let own = own.map(|(at, entry)| (at, entry.transfer.stage, entry.is_known, entry.is_held));
        // Count unowned slots as the sender's: a slot is briefly unowned if its owner became a replica before the
        // successor claimed it.
        let is_senders = |slot| self.slots.owner(slot).is_none() || self.is_in_shard_of(slot, sender);
        let are_senders = theirs.slots.iter().all(is_senders);
        // A source that reports `Left` but claims the slots has acquired them again: this node has been replaced, and
        // its successor migrated them back. This node must not override that claim with a greater epoch.
        let has_them_again = theirs.slots.iter().any(|slot| bitmap_has(header.slots, slot));
        match (theirs.stage, own) {
            (TransferStage::Abandoned, Some((at, TransferStage::Released, ..))) => {
                self.set_stage(cx, at, TransferStage::Withdrawn)
            }
            (TransferStage::Withdrawn, Some((at, TransferStage::Prepared, ..)))
            | (TransferStage::Released, Some((at, TransferStage::Importing, ..))) => {
                self.set_stage(cx, at, TransferStage::Abandoned);
            }
            (TransferStage::Taken, Some((_, TransferStage::Offered | TransferStage::Released, ..))) => {
                // Accept the target's claims regardless of its epoch.
                self.slots
                    .unclaimed
                    .extend(theirs.slots.iter().filter(|slot| bitmap_has(header.slots, *slot)));
                self.apply_slot_claims(cx, sender, header.config_epoch, header.slots);
            }
            (TransferStage::Left, Some((at, TransferStage::Taken, ..)))
                if header.config_epoch < self.me().config_epoch || has_them_again =>
            {
                self.transfers.entries[at].has_source_left = true;
                self.todo.routing = true;
            }
            _ if !self.speaks_for_shard(cx) => {}
            (TransferStage::Taken, None | Some((_, TransferStage::Left, true, _))) => {
                return Some(TransferStage::Left);
            }
            (
                TransferStage::Prepared,
                Some((at, stage @ (TransferStage::Offered | TransferStage::Released), _, true)),
            ) => {
                // No need to save or replicate this step: after a restart or failover, `Offered` is treated as
                // `Released`.
                let entry = &mut self.transfers.entries[at];
                if stage == TransferStage::Offered {
                    entry.transfer.advance_to(TransferStage::Released);
                }
                entry.told_ms = Some(cx.steady_ms);
                return Some(TransferStage::Released);
            }
            (
                TransferStage::Prepared,
                None | Some((_, TransferStage::Left | TransferStage::Withdrawn, true, _)),
            ) => {
                // The migration is over on this side. Answer `Released` if the sender's shard already owns the slots,
                // which happens if the sender's predecessor took them.
                return Some(if are_senders { TransferStage::Released } else { TransferStage::Withdrawn });
            }
            (TransferStage::Released, Some((at, TransferStage::Prepared, ..)))
            | (TransferStage::Left, Some((at, TransferStage::Taken, ..))) => {
                let entry = &mut self.transfers.entries[at];
                entry.is_answered = !entry.has_source_left;
                // The claim must wait until all synchronous replicas know the latest epoch, or one of them could be
                // elected with a smaller epoch than the claim's. Ping those that may not know it, so that they learn
                // the epoch and confirm it in their replies.
                let links: Vec<LinkId> =
                    self.members_behind().filter_map(|idx| self.nodes[idx].inbound).collect();
                for link in links {
                    self.send_heartbeat(cx, link, HeartbeatKind::Ping);
                }
            }
            (TransferStage::Released, None | Some((_, TransferStage::Abandoned, true, _))) if are_senders => {
                return Some(TransferStage::Abandoned);
            }
            (TransferStage::Released, None | Some((_, TransferStage::Taken, ..))) => {
                return Some(TransferStage::Taken);
            }
            _ => {}
        }
        None
    }

    /// Stops waiting for responses if the peer was replaced by a node that does not support this protocol.
    fn notice_stock_successor(&mut self, cx: &Cx<'_>, at: usize, sender: NodeIdx) {
        let entry = &self.transfers.entries[at];
        let stage = entry.transfer.stage;
        if self.nodes[sender].abilities.is_balas
            || entry.transfer.has_stock_peer
            || !(matches!(stage, TransferStage::Released | TransferStage::Prepared)
                || self.awaits_source(entry))
            || self.peer_of(&entry.transfer) != Some(sender)
        {
            return;
        }
        let entry = &mut self.transfers.entries[at];
        entry.transfer.has_stock_peer = true;
        entry.disconnected_ms = Some(cx.steady_ms);
        // Slots that were already taken may have new writes, so this node must keep them by taking a greater epoch.
        entry.is_answered = stage == TransferStage::Taken;
        self.transfers.has_changed = true;
        self.todo.save_and_update();
    }

    /// Infers the outcome from the slot claims of a Redis or Valkey peer, after the migration's connection has closed.
    fn process_stock_peer_claims(
        &mut self,
        cx: &mut Cx<'_>,
        at: usize,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
    ) {
        let entry = &self.transfers.entries[at];
        let is_recent =
            entry.disconnected_ms.is_some_and(|since_ms| cx.steady_ms - since_ms >= CLOSE_ARRIVES_MS);
        if !is_recent || !entry.transfer.has_stock_peer || self.peer_of(&entry.transfer) != Some(sender) {
            return;
        }
        let claims = entry.transfer.slots.iter().any(|slot| bitmap_has(header.slots, slot));
        let is_free = |slot| self.is_in_shard_of(slot, sender) || self.is_in_shard_of(slot, self.me);
        match entry.transfer.stage {
            TransferStage::Released if !claims => self.take_back(cx, at),
            TransferStage::Prepared if claims || !entry.transfer.slots.iter().all(is_free) => {
                self.set_stage(cx, at, TransferStage::Abandoned)
            }
            TransferStage::Prepared if self.speaks_for_shard(cx) => self.take_slots(cx, at),
            _ => {}
        }
    }
}
