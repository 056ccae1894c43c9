//! Keeps a process without the password from using the ID of a known node, as a copy of that node's nodes.conf would.
//!
//! The server does the handshakes, and reports the links on which no password was proved. Such a link may speak only
//! for a node that is *exempt*. A node becomes exempt by answering without the password on a link that this node has
//! opened, so an address that a sender merely announces counts for nothing.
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
use crate::wire::{HeartbeatKind, Message, MessageBody};

/// The minimum interval between warnings about one node. A refused process reconnects on every tick.
const WARNING_INTERVAL_MS: i64 = 10_000;

/// What is known about a peer's use of the password.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerPasswordState {
    /// The peer is accepted without the password. This is stored in nodes.conf.
    pub is_exempt: bool,
    /// An incoming link whose PING was answered, but otherwise ignored.
    unverified_link: Option<LinkId>,
    warned_ms: i64,
}

impl BusStateMachine {
    /// Records whether this node has a password that the other end of a link has not proved. Call this before each
    /// [`Packet`](super::BusEvent::Packet), because passwords change while links are open.
    pub fn set_lacks_password(&mut self, link: LinkId, lacks_password: bool) {
        if let Some(entry) = self.links.get_mut(link) {
            entry.lacks_password = lacks_password;
        }
    }

    /// Whether a message must be ignored, because its sender has to prove the password and has not.
    pub(super) fn refuses_without_password(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        message: &Message<'_>,
    ) -> bool {
        let Some(entry) = self.links.get(link).filter(|entry| entry.lacks_password) else { return false };
        let Some(sender) = self.nodes.find(&message.header.sender) else { return false };
        if entry.node == Some(sender) || self.nodes[sender].password.is_exempt {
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
        if state.is_exempt == entry.lacks_password {
            return;
        }
        state.is_exempt = entry.lacks_password;
        self.todo.save();
        // The peer considers that link established, so make it start over.
        if let Some(unverified) = state.unverified_link.take().filter(|other| *other != link) {
            self.close_link(cx, unverified);
        }
    }
}
