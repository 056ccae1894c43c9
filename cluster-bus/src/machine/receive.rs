//! Processing of received messages, by type.

use super::node::NodeIdx;
use super::{BusAction, BusStateMachine, Cx, LinkId, LogLevel, log, notice};
use crate::id::{Epoch, NodeId};
use crate::wire::{Message, MessageBody, MessageHeader, ShortMessage};
use protocol::slot_set::SlotBitmap;

/// How much a single message can raise the current epoch.
const EPOCH_STEP_MAX: u64 = 1 << 20;

impl BusStateMachine {
    /// Adds a message dropped by DEBUG DROP-CLUSTER-PACKET-FILTER to the received count.
    pub fn count_dropped(&mut self, frame: &[u8]) {
        if let Ok(message) = Message::decode(frame) {
            self.stats.count_received(message.body.message_type());
        }
    }

    pub(super) fn process_packet(&mut self, cx: &mut Cx<'_>, link: LinkId, frame: &[u8]) {
        let Some(entry) = self.links.get_mut(link) else { return };
        entry.received_ms = cx.now_ms;
        if entry.is_retired {
            return self.receive_on_retired_link(cx, link);
        }
        if let Some(message) = ShortMessage::decode(frame) {
            return self.process_short_message(cx, link, message);
        }
        let message = match Message::decode(frame) {
            Ok(message) => message,
            Err(error) => {
                self.stats.malformed_frames += 1;
                return log(cx, LogLevel::Warning, format!("Received invalid packet: {error}"));
            }
        };
        self.stats.count_received(message.body.message_type());
        let header = &message.header;
        if self.refuses_without_password(cx, link, &message)
            || self.may_be_from_copy(cx, link, header)
            || !self.accepts_epochs(cx, header, &message.body)
        {
            return;
        }
        if self.links.is_probe(link) {
            return self.finish_probe(cx, link, header);
        }
        if self.is_idle_link(link) || header.balas.is_some_and(|fields| fields.is_on_idle_link) {
            return self.process_on_idle_link(cx, link, header);
        }
        let sender = self.find_sender(cx, link, header);
        if let Some(sender) = sender {
            self.note_password(cx, link, sender);
            if header.master == Some(self.me().id) {
                self.resume_forgotten_role(cx, header.config_epoch, header.slots);
            }
            self.process_header(cx, sender, header);
            self.watch_epochs(cx, header, message.body == MessageBody::AuthRequest);
        }
        match &message.body {
            MessageBody::Heartbeat { kind, gossip, extensions } => {
                self.process_heartbeat(cx, link, sender, header, *kind, gossip, extensions);
            }
            MessageBody::Fail { node } => self.process_fail(cx, sender, header, node),
            MessageBody::Publish { channel, message, sharded } => {
                if sender.is_some() {
                    let channel = channel.to_vec();
                    let message = message.to_vec();
                    cx.out.push(BusAction::DeliverPublish { channel, message, sharded: *sharded });
                }
            }
            MessageBody::AuthRequest => {
                if let Some(sender) = sender {
                    self.process_role_of_candidate(sender, header);
                    self.yield_to_candidate(cx, sender);
                    self.vote_if_allowed(cx, sender, header, frame);
                }
            }
            MessageBody::AuthAck => {
                if let Some(sender) = sender {
                    self.count_vote(sender, header.current_epoch);
                }
            }
            MessageBody::MfStart => {
                if let Some(sender) = sender {
                    self.process_mf_start(cx, sender, header);
                }
            }
            MessageBody::Update { config_epoch, node, slots } => {
                if sender.is_some() {
                    self.process_update(cx, *config_epoch, node, slots);
                }
            }
            // Modules are not supported. Redis ignores these messages too if the module is not loaded.
            MessageBody::Module { .. } => {}
        }
    }

    fn process_short_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: ShortMessage) {
        let Some(sender) = self.links.get(link).and_then(|entry| entry.node) else { return };
        self.nodes[sender].data_received_ms = cx.now_ms;
        if matches!(message, ShortMessage::LeaseRequest { .. } | ShortMessage::Offset { .. }) {
            self.ask_for_endpoints(cx, sender);
        }
        match message {
            ShortMessage::LeaseRequest { sent_ms, limit_ms } => {
                self.process_lease_request(cx, link, sender, sent_ms, limit_ms);
            }
            ShortMessage::LeaseGrant { sent_ms, promise_ms } => {
                self.process_lease_grant(cx, sender, sent_ms, i64::from(promise_ms));
            }
            ShortMessage::Offset { repl_offset } => self.process_offset(cx, link, sender, repl_offset),
            ShortMessage::HandOver { repl_offset } => self.process_handover_request(cx, sender, repl_offset),
            ShortMessage::Echo { beat_ms, is_intact, is_leaving, is_applying } => {
                self.process_echo(cx, link, sender, beat_ms, [is_intact, is_leaving, is_applying]);
            }
            ShortMessage::Beat { sent_ms, log_end } => self.process_beat(cx, link, sender, sent_ms, log_end),
            ShortMessage::Duplicate => self.process_duplicate(cx, sender),
        }
    }

    /// Whether a message's epochs are plausible. If they are too far ahead, raises the current epoch by
    /// `EPOCH_STEP_MAX` and returns false, and the caller must ignore the message. A node that joins an old cluster
    /// still catches up quickly, but a single message cannot push the epoch to its maximum, which would make elections
    /// impossible.
    fn accepts_epochs(
        &mut self,
        cx: &mut Cx<'_>,
        header: &MessageHeader<'_>,
        body: &MessageBody<'_>,
    ) -> bool {
        let limit = Epoch(self.current_epoch.0.saturating_add(EPOCH_STEP_MAX));
        let updated =
            if let MessageBody::Update { config_epoch, .. } = body { *config_epoch } else { Epoch(0) };
        let greatest = header.current_epoch.max(header.config_epoch).max(updated);
        // Apply the limit only to cluster members, because epochs from unknown nodes are never adopted.
        let is_member =
            self.nodes.find(&header.sender).is_some_and(|sender| !self.nodes[sender].in_handshake());
        if greatest <= limit || !is_member {
            return true;
        }
        self.current_epoch = limit;
        self.todo.save();
        notice(cx, format!("Ignoring a message from node {} with epoch {greatest}", header.sender));
        false
    }

    /// Looks up a message's sender by the ID in the header, and associates an incoming link with that sender.
    fn find_sender(&mut self, cx: &mut Cx<'_>, link: LinkId, header: &MessageHeader<'_>) -> Option<NodeIdx> {
        let sender = self.nodes.find(&header.sender).filter(|idx| *idx != self.me)?;
        let bound_to = self.links.get(link)?.node;
        match bound_to {
            None => self.bind_incoming(cx, link, sender),
            // Rebind the link: the peer has changed its ID with CLUSTER RESET HARD, but kept the connection.
            Some(other) if link.is_incoming() && other != sender => {
                self.nodes[other].inbound = None;
                self.bind_incoming(cx, link, sender);
            }
            _ => {}
        }
        Some(sender)
    }

    /// Records the epochs and replication offset from a known node's header, and that the node is alive.
    fn process_header(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, header: &MessageHeader<'_>) {
        let node = &mut self.nodes[sender];
        node.data_received_ms = cx.now_ms;
        let knew_reelection = node.abilities.knows_reelection;
        node.note_sender(cx.now_ms, header);
        if !header.grants_leases {
            self.obligations.end_promise(sender);
        }
        self.todo.save |= node.abilities.knows_reelection != knew_reelection && !self.in_sync.sets.is_empty();
        if node.in_handshake() {
            return;
        }
        node.repl_offset = header.repl_offset;
        if header.config_epoch > node.config_epoch {
            node.config_epoch = header.config_epoch;
            self.todo.save();
            // Retry any running election, because the set of voting masters may have changed since this node requested
            // votes.
            self.retry_election(cx);
        }
        self.current_epoch = self.current_epoch.max(header.current_epoch);
        self.process_paused_offset(cx, sender, header);
        self.process_withdrawal(cx, sender, header);
    }

    fn process_fail(
        &mut self,
        cx: &mut Cx<'_>,
        sender: Option<NodeIdx>,
        header: &MessageHeader<'_>,
        node: &NodeId,
    ) {
        let Some(sender) = sender else {
            let from = header.sender;
            return notice(cx, format!("Ignoring FAIL message from unknown node {from} about {node}"));
        };
        if let Some(failing) = self.nodes.find(node) {
            self.adopt_fail(cx, sender, failing);
        }
    }

    /// Handles UPDATE, which reports that `node` owns `slots` with a newer configuration epoch than this node knew of.
    pub(super) fn process_update(
        &mut self,
        cx: &mut Cx<'_>,
        config_epoch: Epoch,
        node: &NodeId,
        slots: &SlotBitmap,
    ) {
        let Some(idx) = self.nodes.find(node) else { return };
        if self.nodes[idx].config_epoch >= config_epoch {
            return;
        }
        if idx == self.me && self.me().is_replica() {
            return self.resume_forgotten_role(cx, config_epoch, slots);
        }
        if idx == self.me {
            return notice(cx, "Discarding UPDATE message about myself.".to_owned());
        }
        if self.nodes[idx].is_replica() {
            self.set_node_as_master(idx);
        }
        self.nodes[idx].config_epoch = config_epoch;
        self.todo.save();
        self.apply_slot_claims(cx, idx, config_epoch, slots);
        self.follow_grandmaster(cx);
        self.follow_successor_without_slots(cx, idx);
        // Retry any running election: the UPDATE may mean that a vote request was denied because of an outdated epoch.
        self.retry_election(cx);
    }
}
