//! The connections to other nodes.
//!
//! A link is *direct* if both ends see the same socket addresses. When a direct link is replaced, it is *retired*: it
//! stays open, unused, for one node timeout. If it were closed immediately, the peer could mistake that for a process
//! exit, which can [force a master to stop accepting writes](super::closed_links).

use super::node::NodeIdx;
use super::{BusAction, BusStateMachine, Cx, LinkId, LogLevel, log};
use crate::flags::NodeFlags;
use crate::id::{NodeId, NodeIp};
use crate::wire::{HeartbeatKind, MessageHeader, MessageType};
use protocol::link::{CloseKind, EndpointsDigest, indicates_peer_exit};
use recovery::Run;
use std::collections::HashMap;

/// A connection to another node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Link {
    /// The other node. On incoming links, it is known after the first message.
    pub node: Option<NodeIdx>,
    /// The connection is established.
    pub up: bool,
    pub created_ms: i64,
    pub peer_ip: NodeIp,
    pub local_ip: NodeIp,
    /// The socket addresses as this node sees them, once connected.
    pub endpoints: Option<EndpointsDigest>,
    /// The socket addresses as the peer sees them, if it has reported them.
    pub peer_endpoints: Option<EndpointsDigest>,
    /// When the peer's first heartbeat arrived on this link, in monotonic time.
    pub answered_ms: Option<i64>,
    /// When the last message arrived.
    pub received_ms: i64,
    /// A master's lease request or offset announcement has arrived on this link, which implies that the peer knows
    /// whether the link is direct.
    pub is_used_by_master: bool,
    pub is_retired: bool,
    pub password: super::PasswordProof,
    /// The number of pings without a reply.
    pings_pending: u32,
    /// The number of pings on this link that have been answered. Wraps on overflow.
    pongs: u32,
    /// The number of PONGs still needed to confirm that the peer has received all Pub/Sub messages.
    pongs_until_drained: u32,
    /// The run ID of the process on the other side, if it sends one.
    pub peer_run: Option<u64>,
    /// Whether the peer runs Valkey or Balas. See [`MessageHeader::has_valkey_extensions`].
    pub has_valkey_extensions: bool,
    /// On a link to a replica: the last offset that this master announced.
    pub announced_offset: Option<u64>,
}

impl Link {
    /// Whether both sides see the same addresses, so that a graceful close is evidence of a process exit.
    pub(super) fn is_direct(&self) -> bool {
        self.endpoints.is_some_and(|own| indicates_peer_exit(CloseKind::Closed, own, self.peer_endpoints))
    }

    pub(super) fn note_sent(&mut self, message_type: MessageType) {
        match message_type {
            MessageType::Ping | MessageType::Meet => {
                self.pings_pending = self.pings_pending.saturating_add(1)
            }
            MessageType::Publish | MessageType::PublishShard => {
                self.pongs_until_drained = self.pings_pending.saturating_add(1);
            }
            _ => {}
        }
    }

    /// Returns the number of PONGs that will have arrived when all pings so far are answered.
    pub(super) fn pongs_after_replies(&self) -> u32 {
        self.pongs.wrapping_add(self.pings_pending)
    }

    pub(super) fn has_pongs(&self, count: u32) -> bool {
        self.pongs.wrapping_sub(count).cast_signed() >= 0
    }

    pub(super) fn note_pong(&mut self) {
        self.pongs = self.pongs.wrapping_add(1);
        self.pings_pending = self.pings_pending.saturating_sub(1);
        self.pongs_until_drained = self.pongs_until_drained.saturating_sub(1);
    }

    /// Whether a ping may be waiting behind published messages.
    pub(super) fn may_have_backlog(&self) -> bool {
        self.pongs_until_drained > 0
    }
}

/// All connections.
#[derive(Default)]
pub(crate) struct LinkTable {
    by_id: HashMap<LinkId, Link>,
    outgoing_count: u64,
    /// The retired links, with the times at which to close them.
    retired: Vec<(LinkId, i64)>,
}

impl LinkTable {
    pub(super) fn get(&self, link: LinkId) -> Option<&Link> {
        self.by_id.get(&link)
    }

    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut Link> {
        self.by_id.get_mut(&link)
    }

    /// Returns all link IDs, sorted so that the order is deterministic.
    pub(super) fn ids(&self) -> Vec<LinkId> {
        let mut ids = Vec::from_iter(self.by_id.keys().copied());
        ids.sort();
        ids
    }

    pub(super) fn is_up(&self, link: LinkId) -> bool {
        self.get(link).is_some_and(|link| link.up)
    }

    /// Whether this is a [probe](super::discovery): an outgoing link that belongs to no node.
    pub(super) fn is_probe(&self, link: LinkId) -> bool {
        !link.is_incoming() && self.get(link).is_some_and(|link| link.node.is_none())
    }

    pub(super) fn retired_of(&self, idx: NodeIdx) -> Vec<LinkId> {
        let belongs = |link: &LinkId| self.get(*link).is_some_and(|link| link.node == Some(idx));
        self.retired.iter().map(|(link, _)| *link).filter(belongs).collect()
    }

    /// Returns the link if the other node has sent a heartbeat on it.
    fn answered(&self, link: Option<LinkId>) -> Option<LinkId> {
        link.filter(|link| self.get(*link).is_some_and(|link| link.answered_ms.is_some()))
    }

    pub(super) fn open_incoming(
        &mut self,
        link: LinkId,
        peer_ip: NodeIp,
        local_ip: NodeIp,
        endpoints: EndpointsDigest,
        now_ms: i64,
    ) {
        debug_assert!(link.is_incoming());
        let endpoints = Some(endpoints);
        self.by_id.insert(
            link,
            Link { up: true, created_ms: now_ms, peer_ip, local_ip, endpoints, ..Link::default() },
        );
    }

    pub(super) fn open_outgoing(&mut self, node: Option<NodeIdx>, peer_ip: NodeIp, now_ms: i64) -> LinkId {
        self.outgoing_count += 1;
        let link = LinkId::outgoing(self.outgoing_count);
        self.by_id.insert(link, Link { node, created_ms: now_ms, peer_ip, ..Link::default() });
        link
    }
}

impl BusStateMachine {
    /// Returns the outgoing link to a node if it is established.
    pub(super) fn link_to(&self, idx: NodeIdx) -> Option<LinkId> {
        self.nodes[idx].link.filter(|link| self.links.is_up(*link))
    }

    /// Returns the outgoing link to a node if that node has answered on it.
    pub(super) fn answered_link_to(&self, idx: NodeIdx) -> Option<LinkId> {
        self.links.answered(self.nodes[idx].link)
    }

    /// Returns the links on which a node has sent a heartbeat: the outgoing one, and the incoming one.
    pub(super) fn answered_links(&self, idx: NodeIdx) -> impl Iterator<Item = LinkId> + use<> {
        self.answered_link_to(idx).into_iter().chain(self.links.answered(self.nodes[idx].inbound))
    }

    /// Returns the outgoing link to a node, or else its incoming one.
    pub(super) fn any_link(&self, idx: NodeIdx) -> Option<LinkId> {
        self.link_to(idx).or(self.nodes[idx].inbound)
    }

    /// Returns the link in the opposite direction, if it connects to the same peer process as `link`.
    pub(super) fn twin_of(&self, link: LinkId) -> Option<LinkId> {
        let entry = self.links.get(link)?;
        let has_same_run =
            |other: &LinkId| self.links.get(*other).is_some_and(|it| it.peer_run == entry.peer_run);
        self.answered_links(entry.node?).filter(|other| *other != link).find(has_same_run)
    }

    /// Returns this replica's master, and the process that answers for it.
    pub fn master_run(&self) -> Option<(NodeId, Run)> {
        let master = self.me().master?;
        let run = self.answered_links(master).find_map(|link| self.links.get(link)?.peer_run)?;
        Some((self.nodes[master].id, Run(run)))
    }

    /// Sets the run ID in this node's messages. Requires: none has been sent.
    pub fn set_run(&mut self, run: Run) {
        self.run_id = run.0;
    }

    /// Returns this node's replicas that run Balas, and therefore understand `ShortMessage`.
    pub(super) fn balas_replicas(&self) -> impl Iterator<Item = NodeIdx> {
        let understands =
            |idx: &NodeIdx| self.nodes[*idx].abilities.is_balas && !self.config.speaks_like_redis;
        self.me().replicas.iter().copied().filter(understands)
    }

    /// Updates a link with the run ID and endpoints from its peer's heartbeat.
    pub(super) fn learn_about_link(&mut self, cx: &mut Cx<'_>, link: LinkId, header: &MessageHeader<'_>) {
        let Some(entry) = self.links.get_mut(link) else { return };
        entry.peer_run = header.balas.map(|fields| fields.run_id);
        entry.peer_endpoints = header.balas.and_then(|fields| fields.endpoints);
        let (Some(idx), None) = (entry.node, entry.answered_ms) else { return };
        entry.answered_ms = Some(cx.steady_ms);
        // Forget which in-sync set the peer has stored, so that the set is sent again: the peer may have been reset
        // while it was disconnected.
        self.nodes[idx].in_sync.stored = None;
        // If the other link leads to an earlier process of the peer, replace it so that its stale messages are ignored.
        let twin = self.twin_of(link);
        if let Some(old) = self.answered_links(idx).find(|other| *other != link && Some(*other) != twin) {
            self.replace_link(cx, old);
        }
    }

    /// Connects to a node. The attempt counts as a ping, so that the node timeout also applies if the host drops all
    /// packets, or if the node has no address.
    pub(super) fn connect(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        let node = &mut self.nodes[idx];
        if node.ping_sent_ms == 0 {
            node.ping_sent_ms = cx.now_ms;
        }
        if node.has(NodeFlags::NOADDR) {
            return;
        }
        let address = node.address;
        let link = self.links.open_outgoing(Some(idx), address.ip, cx.now_ms);
        node.link = Some(link);
        cx.out.push(BusAction::Connect { link, ip: address.ip, bus_port: address.bus_port });
    }

    /// Sends the first message on a new link: MEET if the operator has called CLUSTER MEET for this node and it has not
    /// answered yet, otherwise PING.
    pub(super) fn link_up(&mut self, cx: &mut Cx<'_>, link: LinkId, endpoints: EndpointsDigest) {
        let Some(entry) = self.links.get_mut(link) else { return };
        entry.up = true;
        entry.endpoints = Some(endpoints);
        let Some(idx) = entry.node else { return self.send_heartbeat(cx, link, HeartbeatKind::Ping) };
        let kind =
            if self.nodes[idx].has(NodeFlags::MEET) { HeartbeatKind::Meet } else { HeartbeatKind::Ping };
        self.ping_again(cx, link, idx, kind);
    }

    pub(super) fn link_overflowed(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let Some(entry) = self.links.get(link) else { return };
        let peer = entry.node.map_or(String::new(), |idx| self.nodes[idx].id.to_string());
        let way = if link.is_incoming() { "from" } else { "to" };
        let text =
            format!("Freeing cluster link({way} node {peer}) due to exceeding send buffer memory limit.");
        log(cx, LogLevel::Warning, text);
        self.stats.links_buffer_limit_exceeded += 1;
        let outgoing_to = entry.node.filter(|idx| self.nodes[*idx].link == Some(link));
        self.link_aborted(cx, link);
        // Reconnect immediately instead of waiting for the next tick, as Redis does.
        if let Some(idx) = outgoing_to {
            self.connect(cx, idx);
        }
    }

    /// Handles a link that the caller has closed.
    pub(super) fn link_aborted(&mut self, cx: &Cx<'_>, link: LinkId) {
        self.note_close(cx, link);
        self.remove_link(link);
    }

    pub(super) fn close_link(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        self.note_close(cx, link);
        if self.remove_link(link) {
            cx.out.push(BusAction::Close { link });
        }
    }

    /// Takes `link` out of use so that a new link can replace it. A direct link is retired, and any other is closed.
    pub(super) fn replace_link(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let Some(entry) = self.links.get_mut(link).filter(|entry| entry.is_direct()) else {
            return self.close_link(cx, link);
        };
        entry.is_retired = true;
        self.detach_link(link);
        self.links.retired.push((link, cx.now_ms + self.config.node_timeout_ms));
    }

    /// Handles a message on a retired link: ignores the content, but records that the peer is alive.
    pub(super) fn receive_on_retired_link(&mut self, cx: &Cx<'_>, link: LinkId) {
        if let Some(idx) = self.links.get(link).and_then(|entry| entry.node) {
            self.nodes[idx].data_received_ms = cx.now_ms;
        }
    }

    /// Closes the retired links that have expired.
    ///
    /// A retired incoming link is closed early if its replacement has closed. The peer may have opened that second
    /// connection to reach another node that used to have this address, and closed it on seeing the wrong ID. The peer
    /// is then still sending on the retired link, where its messages are ignored, and must be forced to reconnect.
    pub(super) fn close_retired_links(&mut self, cx: &mut Cx<'_>) {
        let LinkTable { by_id, retired, .. } = &mut self.links;
        let nodes = &self.nodes;
        let lacks_inbound = |entry: &Link| entry.node.is_some_and(|idx| nodes[idx].inbound.is_none());
        let is_due = |(link, at_ms): &mut (LinkId, i64)| {
            *at_ms <= cx.now_ms || link.is_incoming() && by_id.get(link).is_some_and(lacks_inbound)
        };
        let due: Vec<_> = retired.extract_if(.., is_due).collect();
        for (link, _) in due {
            let Some(idx) = self.links.get(link).and_then(|entry| entry.node) else { continue };
            // Record the close only if the peer could mistake it for a process exit. A peer that has replied on the
            // replacement link no longer uses the retired link.
            if !self.answered_links(idx).any(|next| next.is_incoming() == link.is_incoming()) {
                self.note_close(cx, link);
            }
            self.remove_link(link);
            cx.out.push(BusAction::Close { link });
        }
    }

    /// Closes the outgoing link to a node (`to`) and the incoming link from it (`from`), for DEBUG CLUSTERLINK KILL.
    /// Returns false if the node is unknown.
    pub fn kill_links(&mut self, cx: &mut Cx<'_>, id: &[u8], to: bool, from: bool) -> bool {
        let Some(idx) = self.lookup(id) else { return false };
        let link = self.nodes[idx].link;
        let inbound = self.nodes[idx].inbound;
        for link in link.filter(|_| to).into_iter().chain(inbound.filter(|_| from)) {
            self.close_link(cx, link);
        }
        true
    }

    /// Removes a link. Returns false if it does not exist.
    pub(super) fn remove_link(&mut self, link: LinkId) -> bool {
        self.detach_link(link);
        self.links.by_id.remove(&link).is_some()
    }

    fn detach_link(&mut self, link: LinkId) {
        if let Some(idx) = self.links.get(link).and_then(|entry| entry.node) {
            let node = &mut self.nodes[idx];
            node.link = node.link.filter(|other| *other != link);
            node.inbound = node.inbound.filter(|other| *other != link);
            node.idle_link = node.idle_link.filter(|other| *other != link);
        }
    }

    /// Assigns an incoming link to a node. Replaces the node's older incoming link, which is probably broken.
    pub(super) fn bind_incoming(&mut self, cx: &mut Cx<'_>, link: LinkId, idx: NodeIdx) {
        if let Some(old) = self.nodes[idx].inbound.filter(|old| *old != link) {
            self.replace_link(cx, old);
        }
        self.nodes[idx].inbound = Some(link);
        self.nodes[idx].unanswered_meet_ms = None;
        if let Some(entry) = self.links.get_mut(link) {
            entry.node = Some(idx);
        }
    }
}
