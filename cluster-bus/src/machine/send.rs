//! Builds and sends bus messages.

use super::election::ElectionCause;
use super::node::{NodeIdx, SupportedExtensions};
use super::{BusAction, BusStateMachine, Cx, DatasetOrigin, LinkId};
use crate::flags::NodeFlags;
use crate::wire::{
    BalasHeaderFields, HeartbeatKind, Message, MessageBody, MessageFlags, MessageHeader, MessageType,
    PingExtension, ShortMessage,
};
use protocol::link::EndpointsDigest;
use protocol::slot_set::{SLOT_BITMAP_LEN, SlotBitmap};
use std::sync::Arc;

const USUAL_FLAGS: MessageFlags = MessageFlags { paused: false, force_ack: false, ext_data: true };

/// The recipients of an unsolicited PONG.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PongRecipients {
    Everybody,
    /// The other replicas in this node's shard.
    MyShard,
}

impl BusStateMachine {
    /// Returns the header for a message from this node. A replica sends the slots and the configuration epoch of its
    /// master.
    fn header(&self, message_flags: MessageFlags, endpoints: Option<EndpointsDigest>) -> MessageHeader<'_> {
        let me = self.me();
        let shard_master = me.master.filter(|_| me.is_replica()).map_or(me, |master| &self.nodes[master]);
        let (port, second_port) = self.ports_for_wire(self.config.tcp_port, self.config.tls_port);
        MessageHeader {
            sender: me.id,
            master: me.master.map(|master| self.nodes[master].id),
            current_epoch: self.current_epoch,
            config_epoch: shard_master.config_epoch,
            slots: shard_master.slots.bitmap(),
            repl_offset: self.replication.repl_offset,
            ip: self.config.announce_ip.unwrap_or_default(),
            port,
            second_port,
            grants_leases: self.config.grants_leases(),
            balas: (!self.config.speaks_like_redis).then_some(BalasHeaderFields {
                run_id: self.run_id,
                priority: self.config.replica_priority,
                endpoints,
                is_candidate: self.election.is_candidate(),
                is_early: matches!(self.election.cause(), Some(ElectionCause::Ended { .. })),
                is_on_idle_link: false,
                knows_imports: self.knows_imports,
                is_unsolicited: false,
                is_starting: self.replication.is_starting,
                is_rescuer: self.replication.master_lost_data
                    && self.replication.provenance != DatasetOrigin::Restored,
            }),
            bus_port: self.config.bus_port,
            flags: me.flags,
            state_ok: self.state.ok,
            message_flags,
        }
    }

    /// Returns the flags for a heartbeat. PAUSED is set once all writes have finished, and only for the replica that is
    /// taking over. Any other replica could mistake the flag for approval of its own failover request, which this
    /// master refused.
    fn heartbeat_flags(&self, peer: Option<NodeIdx>) -> MessageFlags {
        let is_for_successor = peer.is_some() && peer == self.failover_replica();
        MessageFlags { paused: is_for_successor && self.manual.writes_paused(), ..USUAL_FLAGS }
    }

    fn frame(&self, body: MessageBody<'_>, message_flags: MessageFlags) -> Arc<[u8]> {
        Message { header: self.header(message_flags, None), body }.encode_shared()
    }

    fn post(&mut self, cx: &mut Cx<'_>, link: LinkId, message_type: MessageType, frame: Arc<[u8]>) {
        self.stats.count_sent(message_type);
        if let Some(entry) = self.links.get_mut(link) {
            entry.note_sent(message_type);
        }
        cx.out.push(BusAction::Send { link, frame });
    }

    /// Sends PING, PONG or MEET with gossip and extensions, if the link is established.
    pub(super) fn send_heartbeat(&mut self, cx: &mut Cx<'_>, link: LinkId, kind: HeartbeatKind) {
        self.send_heartbeat_with(cx, link, kind, Vec::new());
    }

    pub(super) fn send_heartbeat_with(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        kind: HeartbeatKind,
        more: Vec<PingExtension<'static>>,
    ) {
        self.post_heartbeat(cx, link, kind, more, kind == HeartbeatKind::Pong);
    }

    /// Sends the PONG that answers a PING or MEET.
    pub(super) fn answer_ping(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        self.post_heartbeat(cx, link, HeartbeatKind::Pong, Vec::new(), false);
    }

    fn post_heartbeat(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        kind: HeartbeatKind,
        more: Vec<PingExtension<'static>>,
        is_unsolicited: bool,
    ) {
        let Some(entry) = self.links.get(link).filter(|entry| entry.up) else { return };
        // Omit the socket addresses for an unknown peer. With them, the peer would treat a close of this link as
        // evidence that this process has exited, and could support an early failover. That is safe only if this node
        // also records the close and stops relying on that peer to accept writes, which it cannot do for an unknown
        // peer.
        let peer = entry.node;
        let endpoints = peer.and(entry.endpoints);
        let is_idle = self.is_idle_link(link);
        if let (Some(idx), HeartbeatKind::Ping, false) = (peer, kind, link.is_incoming() || is_idle) {
            self.nodes[idx].ping_sent_ms = cx.now_ms;
        }
        let gossip = self.pick_gossip(cx);
        let mut extensions = self.extensions_for(peer, cx.now_ms);
        extensions.extend(peer.into_iter().flat_map(|peer| self.open_slots_for(link, peer)));
        extensions.extend(peer.into_iter().flat_map(|peer| self.transfers_for(link, peer)));
        extensions.extend(self.valkey_extensions(link));
        let reelectable = peer.filter(|peer| self.nodes[*peer].abilities.knows_reelection);
        extensions
            .extend(reelectable.and_then(|peer| self.overdue_pledge(cx, peer)).map(PingExtension::Overdue));
        extensions.extend(more);
        let body = MessageBody::Heartbeat { kind, gossip, extensions };
        let message_type = body.message_type();
        let mut header = self.header(self.heartbeat_flags(peer), endpoints);
        if let Some(fields) = &mut header.balas {
            fields.is_on_idle_link = is_idle;
            fields.is_unsolicited = is_unsolicited;
        }
        let frame = Message { header, body }.encode_shared();
        self.post(cx, link, message_type, frame);
    }

    pub(super) fn send_short(&self, cx: &mut Cx<'_>, link: LinkId, message: ShortMessage) {
        cx.out.push(BusAction::Send { link, frame: message.encode().into() });
    }

    /// Returns the ping extensions for a node. Redis 7.0 gets only the host name, because it logs a warning for each
    /// other extension.
    fn extensions_for(&self, peer: Option<NodeIdx>, now_ms: i64) -> Vec<PingExtension<'_>> {
        let me = self.me();
        let mut extensions = Vec::new();
        if !me.hostname.is_empty() {
            extensions.push(PingExtension::Hostname(me.hostname.as_bytes()));
        }
        if peer.is_some_and(|idx| self.nodes[idx].supported_extensions == SupportedExtensions::HostnameOnly) {
            return extensions;
        }
        if !me.human_nodename.is_empty() {
            extensions.push(PingExtension::HumanNodename(me.human_nodename.as_bytes()));
        }
        for (node, until_ms) in self.blacklist.iter().filter(|(_, until_ms)| **until_ms > now_ms) {
            let ttl_s = (until_ms - now_ms).unsigned_abs().div_ceil(1000);
            extensions.push(PingExtension::ForgottenNode { node: *node, ttl_s });
        }
        extensions.push(PingExtension::ShardId(me.shard));
        extensions
    }

    /// Sends an unsolicited PONG, to announce a change immediately.
    pub(super) fn broadcast_pong(&mut self, cx: &mut Cx<'_>, audience: PongRecipients) {
        for idx in self.nodes.indices() {
            let node = &self.nodes[idx];
            let me = self.me();
            let is_in_my_shard = node.is_replica()
                && node.master.is_some_and(|master| master == self.me || me.master == Some(master));
            if idx == self.me
                || node.in_handshake()
                || (audience == PongRecipients::MyShard && !is_in_my_shard)
            {
                continue;
            }
            if let Some(link) = self.link_to(idx) {
                self.send_heartbeat(cx, link, HeartbeatKind::Pong);
            }
        }
    }

    /// Sends a message to all connected nodes.
    fn broadcast(&mut self, cx: &mut Cx<'_>, message_type: MessageType, frame: &Arc<[u8]>) {
        let is_in_sync_election = message_type == MessageType::AuthRequest && self.is_synchronous();
        for idx in self.nodes.indices() {
            if self.nodes[idx].has(NodeFlags::MYSELF.with(NodeFlags::HANDSHAKE)) {
                continue;
            }
            if let Some(link) = if is_in_sync_election { self.election_link(idx) } else { self.link_to(idx) }
            {
                self.post(cx, link, message_type, frame.clone());
            }
        }
    }

    pub(super) fn broadcast_fail(&mut self, cx: &mut Cx<'_>, failing: NodeIdx) {
        let frame = self.frame(MessageBody::Fail { node: self.nodes[failing].id }, USUAL_FLAGS);
        self.broadcast(cx, MessageType::Fail, &frame);
    }

    /// Requests votes for this replica. Only masters with slots answer.
    pub(super) fn broadcast_auth_request(&mut self, cx: &mut Cx<'_>) {
        let flags = MessageFlags { force_ack: self.manual.can_start(), ..USUAL_FLAGS };
        let frame = self.frame(MessageBody::AuthRequest, flags);
        self.broadcast(cx, MessageType::AuthRequest, &frame);
    }

    pub(super) fn send_auth_ack(&mut self, cx: &mut Cx<'_>, candidate: NodeIdx) {
        self.send_to(cx, candidate, MessageBody::AuthAck);
    }

    pub(super) fn send_mf_start(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        self.send_to(cx, master, MessageBody::MfStart);
    }

    /// Sends an UPDATE to `to`, with the slots that `owner` has and still claims.
    pub(super) fn send_update(&mut self, cx: &mut Cx<'_>, to: NodeIdx, owner: NodeIdx) {
        let node = &self.nodes[owner];
        let unclaimed = self.slots.unclaimed.bitmap();
        let claimed: SlotBitmap =
            std::array::from_fn::<u8, SLOT_BITMAP_LEN, _>(|i| node.slots.bitmap()[i] & !unclaimed[i]);
        let config_epoch = node.config_epoch;
        let node = node.id;
        self.send_to(cx, to, MessageBody::Update { config_epoch, node, slots: &claimed });
    }

    fn send_to(&mut self, cx: &mut Cx<'_>, to: NodeIdx, body: MessageBody<'_>) {
        let link = if body == MessageBody::AuthAck { self.election_link(to) } else { self.any_link(to) };
        let Some(link) = link else { return };
        let message_type = body.message_type();
        let frame = self.frame(body, USUAL_FLAGS);
        self.post(cx, link, message_type, frame);
    }

    /// Sends a published message to all nodes, or only within the shard if `sharded`.
    pub fn publish(&mut self, cx: &mut Cx<'_>, channel: &[u8], message: &[u8], sharded: bool) {
        let body = MessageBody::Publish { channel, message, sharded };
        let message_type = body.message_type();
        let frame = self.frame(body, USUAL_FLAGS);
        if !sharded {
            return self.broadcast(cx, message_type, &frame);
        }
        let shard_master = self.my_shard_master();
        for idx in self.nodes.indices() {
            let node = &self.nodes[idx];
            let master = if node.is_replica() { node.master } else { Some(idx) };
            if idx == self.me || node.in_handshake() || master != shard_master {
                continue;
            }
            if let Some(link) = self.link_to(idx) {
                self.post(cx, link, message_type, frame.clone());
            }
        }
    }
}
