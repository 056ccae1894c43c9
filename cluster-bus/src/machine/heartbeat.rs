//! Processing of PING, PONG and MEET: handshakes, failure flags, roles, slots and extensions.

use super::node::{Node, NodeIdx, SupportedExtensions};
use super::{BusStateMachine, Cx, LinkId, LogLevel, log};
use crate::flags::NodeFlags;
use crate::id::{NodeAddress, NodeId, ShardId};
use crate::wire::{GossipEntry, HeartbeatKind, MessageHeader, PingExtension};
use protocol::slot_set::bitmap_len;

impl BusStateMachine {
    #[expect(clippy::too_many_arguments, reason = "the parts of one message")]
    pub(super) fn process_heartbeat(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: Option<NodeIdx>,
        header: &MessageHeader<'_>,
        kind: HeartbeatKind,
        gossip: &[GossipEntry],
        extensions: &[PingExtension<'_>],
    ) {
        self.update_supported_extensions(sender, extensions);
        self.note_valkey_extensions(cx, link, header);
        // An unsolicited PONG may be older than the last PING, so it does not show that its sender is still running.
        let is_reply =
            kind == HeartbeatKind::Pong && !header.balas.is_some_and(|fields| fields.is_unsolicited);
        if let Some(entry) = self.links.get_mut(link).filter(|_| is_reply) {
            entry.note_pong();
        }
        if kind != HeartbeatKind::Pong {
            self.learn_own_ip(cx, link, kind == HeartbeatKind::Meet);
            if sender.is_none() && kind == HeartbeatKind::Meet {
                self.accept_meet(cx, link, header);
            }
            self.answer_ping(cx, link);
        }
        if !link.is_incoming() && !self.check_peer(cx, link, sender, header, extensions) {
            return;
        }
        let Some(sender) = sender else { return };
        self.copy_no_failover(sender, header);
        if !link.is_incoming() && self.nodes[sender].is_voter() && self.answered_link_to(sender).is_none() {
            // This master has just become reachable and may have missed an earlier vote request or MFSTART, so repeat
            // them.
            self.retry_election(cx);
            self.repeat_rescue(cx, sender);
        }
        self.learn_about_link(cx, link, header);
        if kind != HeartbeatKind::Pong && !self.nodes[sender].in_handshake() {
            self.update_address(cx, sender, link, header);
        }
        if kind == HeartbeatKind::Pong && !link.is_incoming() {
            self.process_pong(cx, sender);
        }
        if self.is_from_before_election(sender, header) {
            self.remind_of_election(cx, sender, header);
        } else {
            self.process_role(cx, sender, header);
            self.process_shard(sender, extensions);
            self.process_slots(cx, sender, header);
            self.process_open_slots(cx, link, sender, extensions);
            self.process_transfers(cx, link, sender, header, extensions);
            self.resolve_epoch_collision(cx, sender, header);
            self.follow_grandmaster(cx);
            self.follow_successor_without_slots(cx, sender);
        }
        if !self.config.speaks_like_redis {
            self.process_sets(cx, link, sender, header, extensions);
        }
        self.process_gossip(cx, sender, gossip);
        self.process_valkey_extensions(sender, header, extensions);
        self.process_extensions(cx, sender, extensions);
    }

    /// Whether a message was sent before the sender took its current configuration epoch. Each pair of nodes has two
    /// connections, so an old message can arrive after newer ones.
    fn is_from_before_election(&self, sender: NodeIdx, header: &MessageHeader<'_>) -> bool {
        let node = &self.nodes[sender];
        // The epoch alone does not reveal a message sent during the election, because a candidate already uses the
        // election's epoch. Such a message still names the sender's former master, so check for that too.
        let named_master = header.master.and_then(|id| self.nodes.find(&id)).map(|idx| &self.nodes[idx]);
        let names_predecessor = node.is_voter()
            && header.config_epoch < node.config_epoch
            && named_master.is_some_and(|master| master.shard == node.shard);
        header.current_epoch < node.config_epoch || names_predecessor
    }

    fn update_supported_extensions(&mut self, sender: Option<NodeIdx>, extensions: &[PingExtension<'_>]) {
        let Some(sender) = sender else { return };
        let full = extensions.iter().any(|ext| matches!(ext, PingExtension::ShardId(_)));
        self.nodes[sender].supported_extensions =
            if full { SupportedExtensions::All } else { SupportedExtensions::HostnameOnly };
    }

    /// Starts a handshake with an unknown node that sent a MEET. Its ID is accepted only from its reply to this node's
    /// PING.
    fn accept_meet(&mut self, cx: &mut Cx<'_>, link: LinkId, header: &MessageHeader<'_>) {
        if header.sender == self.me().id {
            return;
        }
        if let Some(address) = self.announced_address(link, header) {
            self.start_handshake(cx, address, NodeFlags::NONE);
        }
    }

    pub(super) fn has_handshake_with(&self, address: &NodeAddress) -> bool {
        self.nodes.iter().any(|(_, node)| {
            node.in_handshake()
                && node.address.ip == address.ip
                && self.client_port(&node.address) == self.client_port(address)
                && node.address.bus_port == address.bus_port
        })
    }

    /// Adds a node with a random ID, which is replaced when the node replies. Returns false if there is already a
    /// handshake with this address, or if there are too many nodes.
    pub(super) fn start_handshake(
        &mut self,
        cx: &mut Cx<'_>,
        address: NodeAddress,
        extra: NodeFlags,
    ) -> bool {
        if self.has_handshake_with(&address) || self.nodes.is_full() {
            return false;
        }
        let id = NodeId::random(cx.rng);
        let flags = NodeFlags::HANDSHAKE.with(extra);
        let mut node = Node::new(id, ShardId::random(cx.rng), flags, cx.now_ms);
        node.address = address;
        node.unanswered_meet_ms = extra.any(NodeFlags::MEET).then_some(cx.now_ms);
        self.nodes.add(node);
        self.todo.save();
        self.todo.routing = true;
        true
    }

    /// Checks which node has answered on an outgoing link. Returns false if the rest of the message must be ignored.
    fn check_peer(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: Option<NodeIdx>,
        header: &MessageHeader<'_>,
        extensions: &[PingExtension<'_>],
    ) -> bool {
        let Some(idx) = self.links.get(link).and_then(|entry| entry.node) else { return false };
        if self.nodes[idx].in_handshake() {
            if self.finish_handshake(cx, link, idx, sender, header) {
                self.note_password(cx, link, idx);
                self.update_supported_extensions(Some(idx), extensions);
                self.learn_about_link(cx, link, header);
                // Ping now to learn the node's slots and role. The next regular ping can be seconds away.
                self.send_heartbeat(cx, link, HeartbeatKind::Ping);
            }
            return false;
        }
        if self.nodes[idx].id == header.sender {
            return true;
        }
        // Another node uses this address now.
        let text = format!("PONG contains mismatching sender ID. About node {}", self.nodes[idx].id);
        log(cx, LogLevel::Debug, text);
        self.remove_address(idx);
        self.locate_sender(cx, link, header);
        self.close_link(cx, link);
        false
    }

    /// Completes a handshake, replacing the placeholder ID with the one in the reply. Returns false if that ID is
    /// already known.
    fn finish_handshake(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        idx: NodeIdx,
        sender: Option<NodeIdx>,
        header: &MessageHeader<'_>,
    ) -> bool {
        if sender.is_some() || header.sender == self.me().id {
            if let Some(sender) = sender {
                let label = self.label(sender);
                let text =
                    format!("Handshake: we already know node {label}, updating the address if needed.");
                log(cx, LogLevel::Verbose, text);
                self.update_address(cx, sender, link, header);
            }
            self.delete_node(cx, idx);
            return false;
        }
        log(cx, LogLevel::Debug, format!("Handshake with node {} completed.", header.sender));
        self.nodes.rename(idx, header.sender);
        let node = &mut self.nodes[idx];
        node.flags.remove(NodeFlags::HANDSHAKE.with(NodeFlags::MEET));
        node.flags.insert(header.flags.only(NodeFlags::ROLE));
        node.pong_received_ms = cx.now_ms;
        node.ping_sent_ms = 0;
        node.note_sender(cx.now_ms, header);
        self.todo.save();
        self.todo.routing = true;
        true
    }

    /// Updates the NOFAILOVER flag, which the sender can change at any time. Such replicas do not count in
    /// [`rank`](BusStateMachine::rank).
    fn copy_no_failover(&mut self, sender: NodeIdx, header: &MessageHeader<'_>) {
        let node = &mut self.nodes[sender];
        node.flags.remove(NodeFlags::NOFAILOVER);
        node.flags.insert(header.flags.only(NodeFlags::NOFAILOVER));
    }

    /// Notes that the node has replied to a ping, and removes its failure flag if possible.
    fn process_pong(&mut self, cx: &mut Cx<'_>, sender: NodeIdx) {
        let node = &mut self.nodes[sender];
        node.pong_received_ms = cx.now_ms;
        node.ping_sent_ms = 0;
        if node.is_pfail() {
            node.flags.remove(NodeFlags::PFAIL);
            self.todo.save_and_update();
        } else if node.is_failed() {
            self.clear_failure_if_due(cx, sender);
        }
    }

    /// Marks a replaced master as a replica when it requests votes. The request can arrive before the heartbeat that
    /// announces its new role.
    pub(super) fn process_role_of_candidate(&mut self, sender: NodeIdx, header: &MessageHeader<'_>) {
        let node = &self.nodes[sender];
        let is_successor = |master: &Node| master.shard == node.shard && master.is_voter();
        let master = header.master.and_then(|id| self.nodes.find(&id));
        if node.is_master() && !node.is_voter() && master.is_some_and(|idx| is_successor(&self.nodes[idx])) {
            self.set_node_as_replica(sender, master);
        }
    }

    fn process_role(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, header: &MessageHeader<'_>) {
        let Some(master) = header.master else {
            // A replica that becomes a master without claiming slots was reset, not promoted. Give it a new
            // `succession` ID, so that it is not mistaken for its former master's successor. Only Redis and Valkey
            // nodes need this check, because a Balas replica takes a new shard ID when it is reset.
            let was_reset = header.balas.is_none()
                && self.nodes[sender].master.is_some_and(|master| self.nodes[master].is_voter())
                && bitmap_len(header.slots) == 0;
            self.set_node_as_master(sender);
            if was_reset {
                self.nodes[sender].succession = NodeId::random(cx.rng);
            }
            return;
        };
        let master = self.nodes.find(&master);
        // After a failover, the old master's message can arrive before the new master's. Move the slots now, so that
        // they always have an owner.
        let is_successor = |idx: &NodeIdx| *idx != self.me && self.nodes[*idx].master == Some(sender);
        if let Some(successor) = master.filter(is_successor).filter(|_| self.nodes[sender].is_voter()) {
            self.set_node_as_master(successor);
            self.nodes[successor].config_epoch = self.nodes[successor].config_epoch.max(header.config_epoch);
            self.move_slots(sender, successor);
        }
        self.set_node_as_replica(sender, master);
    }

    /// Updates the shard of the sender. A node that sends no shard ID is in the shard of its master.
    fn process_shard(&mut self, sender: NodeIdx, extensions: &[PingExtension<'_>]) {
        let sent = extensions
            .iter()
            .find_map(|ext| if let PingExtension::ShardId(id) = ext { Some(*id) } else { None });
        let master = self.nodes[sender].master.unwrap_or(sender);
        self.set_shard(sender, sent.unwrap_or(self.nodes[master].shard));
    }

    fn process_extensions(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, extensions: &[PingExtension<'_>]) {
        let mut hostname = "";
        let mut human_nodename = "";
        for extension in extensions {
            match extension {
                PingExtension::Hostname(name) => hostname = printable(name),
                PingExtension::HumanNodename(name) => human_nodename = printable(name),
                PingExtension::ForgottenNode { node, ttl_s } => {
                    self.process_forgotten(cx, sender, node, *ttl_s)
                }
                PingExtension::Unknown { extension_type } => {
                    let text = format!("Received unknown extension type {extension_type}");
                    log(cx, LogLevel::Debug, text);
                }
                _ => {}
            }
        }
        let node = &mut self.nodes[sender];
        if node.hostname != hostname || node.human_nodename != human_nodename {
            node.hostname = hostname.to_owned();
            node.human_nodename = human_nodename.to_owned();
            self.todo.save();
            self.todo.routing = true;
        }
    }
}

/// Returns the name, or "" if it contains characters that are not allowed in nodes.conf or in the log.
fn printable(name: &[u8]) -> &str {
    let clean = name.iter().all(|b| b.is_ascii_graphic() && !matches!(b, b',' | b'=' | b'"' | b'\''));
    if clean { std::str::from_utf8(name).unwrap_or_default() } else { "" }
}
