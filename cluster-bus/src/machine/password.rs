//! Keeps a process without the password from using the ID of a known node, as a copy of that node's nodes.conf would.
//!
//! The server does the handshakes, and reports the links on which no password was proved. Such a link may speak only
//! for a node that is *exempt*. A node becomes exempt by answering without the password on a link that this node has
//! opened, so an address that a sender merely announces counts for nothing. After a restart, all nodes are exempt that
//! nodes.conf does not list as having proved the password, because Redis may have written that file.
//!
//! ```text
//!                         answers at its recorded address, without the password
//!  must prove the password ───────────────────────────────────────────────────▶ exempt: may also move
//!                          ◀────────────────── proves the password ────────────
//! ```
//!
//! CLUSTER MEET, the gossip of members and [probes](super::discovery) still change the recorded address.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId, LogLevel, log};
use crate::id::{NodeId, NodeIp};
use crate::wire::{HeartbeatKind, Message, MessageBody};

/// The minimum interval between warnings about one node. A refused process reconnects on every tick.
const WARNING_INTERVAL_MS: i64 = 10_000;

/// Whether the other end of a link has proved this node's password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PasswordProof {
    /// This node has no password.
    #[default]
    NotNeeded,
    Proved,
    Missing,
}

/// What is known about a peer's use of the password.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerPasswordState {
    /// Whether the peer had proved the password when it last answered. Only `Some(false)` is an exemption.
    pub has_proved: Option<bool>,
    /// The address at which the peer was last refused.
    refused_at: Option<(NodeIp, u16)>,
    /// An incoming link whose PING was answered, but otherwise ignored.
    unverified_link: Option<LinkId>,
    warned_ms: i64,
}

impl BusStateMachine {
    /// Records whether the other end of a link has proved the password. Call this before each
    /// [`Packet`](super::BusEvent::Packet), because passwords change while links are open.
    pub fn set_password_proof(&mut self, link: LinkId, proof: PasswordProof) {
        if let Some(entry) = self.links.get_mut(link) {
            entry.password = proof;
        }
    }

    /// Returns the node that should answer on an outgoing link. After CLUSTER MEET, that is the one refused at this address.
    pub fn expected_on_link(&self, link: LinkId) -> Option<NodeId> {
        let node = &self.nodes[self.links.get(link)?.node?];
        let address = Some((node.address.ip, node.address.bus_port));
        let refused = self.nodes.iter().find(|(_, other)| other.password.refused_at == address);
        Some(refused.filter(|_| node.in_handshake()).map_or(node.id, |(_, other)| other.id))
    }

    /// Whether a message must be ignored, because its sender has to prove the password and has not.
    pub(super) fn refuses_without_password(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        message: &Message<'_>,
    ) -> bool {
        let Some(entry) = self.links.get(link).filter(|entry| entry.password == PasswordProof::Missing)
        else {
            return false;
        };
        let Some(sender) = self.nodes.find(&message.header.sender) else { return false };
        if entry.node == Some(sender) || self.nodes[sender].password.has_proved == Some(false) {
            return false;
        }
        if link.is_incoming() {
            self.refuse_incoming(cx, link, sender, message);
            return true;
        }
        // A handshake or a probe goes to an address that an operator has named.
        let Some(expected) = entry.node.filter(|idx| !self.nodes[*idx].in_handshake()) else { return false };
        self.remove_address(expected);
        self.close_link(cx, link);
        true
    }

    fn refuse_incoming(&mut self, cx: &mut Cx<'_>, link: LinkId, sender: NodeIdx, message: &Message<'_>) {
        let known = self.nodes[sender].address;
        let moved_to = self
            .announced_address(link, &message.header)
            .filter(|new| (new.ip, new.bus_port) != (known.ip, known.bus_port));
        let is_ping = matches!(
            message.body,
            MessageBody::Heartbeat { kind: HeartbeatKind::Ping | HeartbeatKind::Meet, .. }
        );
        if moved_to.is_none() && is_ping && message.header.balas.is_some() {
            // Two Balas nodes with different passwords would otherwise each wait for the other to answer first.
            let older = self.nodes[sender].password.unverified_link.replace(link);
            if let Some(older) = older.filter(|older| *older != link) {
                self.close_link(cx, older);
            }
            return self.answer_ping(cx, link);
        }
        self.close_link(cx, link);
        if let Some(address) = moved_to {
            self.nodes[sender].password.refused_at = Some((address.ip, address.bus_port));
        }
        if let Some(address) = moved_to
            && cx.now_ms - self.nodes[sender].password.warned_ms >= WARNING_INTERVAL_MS
        {
            self.nodes[sender].password.warned_ms = cx.now_ms;
            let (ip, port, bus_port) = (address.ip, self.client_port(&address), address.bus_port);
            let text = format!(
                "Refusing node {} at the new address {ip}:{port}: it has not proved this node's password. If it has \
                 moved and is not a copy, send this node: CLUSTER MEET {ip} {port} {bus_port}",
                self.label(sender)
            );
            log(cx, LogLevel::Warning, text);
        }
    }

    /// Updates a node's exemption after a message on one of its own links.
    pub(super) fn note_password(&mut self, cx: &mut Cx<'_>, link: LinkId, sender: NodeIdx) {
        let Some(entry) = self.links.get(link).filter(|entry| entry.node == Some(sender)) else { return };
        let state = &mut self.nodes[sender].password;
        let has_proved = entry.password == PasswordProof::Proved;
        let before = state.has_proved.replace(has_proved);
        if before == Some(has_proved) {
            return;
        }
        if has_proved || before == Some(true) {
            self.todo.save();
        }
        // The peer considers that link established, so make it start over.
        if let Some(unverified) = state.unverified_link.take().filter(|other| *other != link) {
            self.close_link(cx, unverified);
        }
    }
}
