//! The state machine of one node on the cluster bus. It does no IO: the caller passes [`BusEvent`]s and carries out the
//! resulting [`BusAction`]s.
//!
//! ```text
//!   sockets ──Packet, LinkUp…──▶ ┌─────────────────┐ ──Send, Connect, Close──▶ sockets
//!   clock   ──Tick─────────────▶ │ BusStateMachine │ ──SaveConfig───────────▶ nodes.conf
//!   server  ──Replication……────▶ │                 │ ──ReplicateFrom,
//!   CLUSTER ──methods──────────▶ └─────────────────┘   BecomeMaster,
//!                                                      RoutingChanged……──────▶ server
//! ```
//!
//! A node tracks each peer's state in that peer's flags:
//!
//! ```text
//!            MEET or gossip               no answer for node-timeout
//!   (none) ──────▶ HANDSHAKE ──PONG──▶ ok ───────────────────────▶ PFAIL
//!                      │                ▲ ◀──────PONG───────────────┘ │ quorum of masters agrees,
//!                 timeout: removed      └──reachable, and nobody──── FAIL ◀┘ or a FAIL message
//!                                          took its slots
//! ```
//!
//! **Invariant:** the machine opens no socket or file, reads no clock, and takes random numbers only from the
//! generator that it is given. The same events in the same order cause the same actions.

mod address;
mod closed_links;
mod commands;
mod config;
mod confirmation;
mod discovery;
mod duplicates;
mod election;
mod epochs;
mod error;
mod event;
mod failback;
mod failure;
mod foreign_keys;
mod gossip;
mod handover;
mod heartbeat;
mod idle_links;
mod in_sync;
mod lease;
mod links;
mod lost_slots;
mod manual;
mod migration;
mod node;
mod obligations;
mod open_slots;
mod password;
mod process_end;
mod receive;
mod reelection;
mod restore;
mod role;
mod rollback;
mod send;
mod shard_id;
mod slot_table;
mod slots;
mod state;
mod stats;
mod strangers;
#[cfg(test)]
mod tests;
mod tick;
mod transfers;
mod valkey_extensions;
mod views;
mod vote;

pub use config::BusConfig;
pub use confirmation::ElectableReplica;
pub use error::{BumpEpochOutcome, CommandError};
pub use event::{
    BusAction, BusEvent, Cx, DatasetOrigin, LinkId, LogLevel, MasterLinkState, ReplicationStatus,
};
pub use handover::HandoverProgress;
pub use in_sync::{CommitRule, InSyncStatus, InSyncView};
pub use manual::FailoverMode;
pub use open_slots::{ReplicaSoftware, SetSlotAction};
pub use password::PasswordProof;
pub use protocol::SeedHost;
pub use stats::{BusStats, ClusterSummary, FailoverStats, FailoverTiming};
pub use strangers::Stranger;
pub use views::{LinkView, NodeView, ShardView, SlotRangeView};

use crate::id::{Epoch, NodeId, NodeIp};
use crate::open_slot_list::OpenSlotList;
use discovery::AddressDiscovery;
use election::Election;
use handover::ShutdownHandover;
use in_sync::InSyncState;
use links::LinkTable;
use manual::ManualFailover;
use node::{Node, NodeIdx, NodeTable};
use obligations::VoterObligations;
use open_slots::PendingAnnouncements;
use process_end::CaughtUpEvidence;
use slot_table::SlotTable;
use state::ClusterHealth;
use std::collections::BTreeMap;
use transfers::TransferTable;

/// The state machine of one node on the cluster bus.
pub struct BusStateMachine {
    config: BusConfig,
    me: NodeIdx,
    /// A random ID that distinguishes this process from other runs of the same node.
    run_id: u64,
    /// This node's IP from nodes.conf or the last MEET. It is preferred if peers connect to several local addresses.
    preferred_ip: NodeIp,
    nodes: NodeTable,
    slots: SlotTable,
    lost: lost_slots::LostSlots,
    /// The dataset contains no keys from a [migration that this node does not know about](foreign_keys).
    knows_imports: bool,
    links: LinkTable,
    current_epoch: Epoch,
    state: ClusterHealth,
    election: Election,
    obligations: VoterObligations,
    manual: ManualFailover,
    handover: ShutdownHandover,
    /// This node lost its master role in a restart, and has yet to decide on a [failback].
    is_former_master: bool,
    discovery: AddressDiscovery,
    challenges: Vec<duplicates::DuplicateIdCheck>,
    /// Another process is running with this node's ID, so the local process stays out of the cluster.
    is_duplicate: bool,
    /// The open slots of this replica's master.
    master_open_slots: OpenSlotList,
    /// This replica's master runs Valkey, or has not been heard from and may continue the migrations in `master_open_slots`.
    master_may_be_valkey: bool,
    transfers: TransferTable,
    announcements: PendingAnnouncements,
    sync: CaughtUpEvidence,
    in_sync: InSyncState,
    /// This replica's master is in the same shard as its previous master.
    follows_successor: bool,
    /// When this master noticed that another shard's master has the same shard ID, in monotonic time.
    shard_shared_since_ms: Option<i64>,
    replication: ReplicationStatus,
    /// The master and its address in the last [`BusAction::ReplicateFrom`].
    replicates_from: Option<(NodeId, NodeIp, u16)>,
    /// Forgotten nodes, each with the time until which gossip may not add it again.
    blacklist: BTreeMap<NodeId, i64>,
    stats: BusStats,
    /// The number of heartbeats sent. With [`Node::gossiped_in`], it prevents two entries about one node in one
    /// heartbeat.
    heartbeats_sent: u64,
    last_sample_ms: i64,
    /// The number of nodes in PFAIL at the last tick.
    pfail_nodes: usize,
    /// When new PFAIL nodes were last announced to the masters. See [`announce_pfail`](BusStateMachine::announce_pfail).
    last_pfail_announcement_ms: i64,
    pfail_announcement_pending: bool,
    /// The monotonic time until which this master may accept writes.
    writes_until_ms: i64,
    /// When the node timeout was last lowered, in monotonic time.
    leases_shortened_ms: i64,
    /// When this master last asked for a [confirmation], in monotonic time.
    confirmation_asked_ms: i64,
    todo: DeferredTasks,
}

/// Tasks deferred to the end of the current call into the state machine, so that repeated requests are coalesced.
#[derive(Clone, Copy, Default)]
struct DeferredTasks {
    failover: bool,
    manual: bool,
    update_state: bool,
    save: bool,
    fsync: bool,
    routing: bool,
    /// `writes_until_ms` must be recomputed.
    lease: bool,
    /// This master's migrating or importing slots, or its replicas, have changed.
    open_slots: bool,
}

impl DeferredTasks {
    fn save(&mut self) {
        self.save = true;
    }

    fn save_and_sync(&mut self) {
        self.save = true;
        self.fsync = true;
    }

    /// Schedules a save, and an update of the cluster state and the routing table.
    fn save_and_update(&mut self) {
        self.save = true;
        self.update_state = true;
        self.routing = true;
    }
}

impl BusStateMachine {
    /// Processes one event, and appends the resulting actions to `cx.out`.
    pub fn step(&mut self, cx: &mut Cx<'_>, event: BusEvent<'_>) {
        let start = cx.out.len();
        match event {
            BusEvent::Tick | BusEvent::Resolved { .. } if self.is_duplicate => {}
            BusEvent::IncomingOpened { link, .. } if self.is_duplicate => {
                cx.out.push(BusAction::Close { link })
            }
            BusEvent::Tick => self.tick(cx),
            BusEvent::LinkUp { link, endpoints } => self.link_up(cx, link, endpoints),
            BusEvent::LinkDown { link } => {
                self.remove_link(link);
            }
            BusEvent::LinkClosed { link } => self.link_closed(cx, link),
            BusEvent::LinkOverflowed { link } => self.link_overflowed(cx, link),
            BusEvent::LinkAborted { link } => self.link_aborted(cx, link),
            BusEvent::IncomingOpened { link, peer_ip, local_ip, endpoints } => {
                self.links.open_incoming(link, peer_ip, local_ip, endpoints, cx.now_ms);
            }
            BusEvent::Resolved { ip, bus_port } => self.probe(cx, ip, bus_port),
            BusEvent::Packet { link, frame } => self.process_packet(cx, link, frame),
            BusEvent::Replication(facts) => self.set_replication(cx, facts),
            BusEvent::Replicas(ids) => ids.clone_into(&mut self.state.connected_replicas),
            BusEvent::WritesPaused { repl_offset } => self.writes_paused(cx, repl_offset),
            BusEvent::Saved { set_changes } => self.sets_saved(cx, set_changes),
        }
        self.finish_call(cx, start);
    }

    /// Applies new settings.
    pub fn reconfigure(&mut self, cx: &mut Cx<'_>, config: BusConfig) {
        let start = cx.out.len();
        let before = std::mem::replace(&mut self.config, config);
        if self.config.promise_ms() < before.promise_ms() {
            self.shorten_leases(cx);
        }
        if self.config.grants_leases() != before.grants_leases() {
            self.todo.routing = true;
        }
        self.apply_config();
        if self.config.for_clients != before.for_clients {
            self.broadcast_pong(cx, send::PongRecipients::Everybody);
        }
        self.finish_call(cx, start);
    }

    /// Runs the deferred tasks in `todo`, and sorts this call's actions, which begin at index `start`.
    fn finish_call(&mut self, cx: &mut Cx<'_>, start: usize) {
        // Loop, because one failover or election step can trigger another. Such chains are short, so four rounds
        // suffice.
        for _ in 0..4 {
            let todo = std::mem::take(&mut self.todo);
            if todo.manual && self.me().is_replica() {
                self.advance_handover(cx);
                self.advance_manual_failover(cx);
            }
            if todo.manual || todo.failover {
                self.advance_election(cx);
            }
            let more = self.todo.manual || self.todo.failover;
            self.todo.update_state |= todo.update_state;
            self.todo.save |= todo.save;
            self.todo.fsync |= todo.fsync;
            self.todo.routing |= todo.routing;
            self.todo.lease |= todo.lease;
            self.todo.open_slots |= todo.open_slots;
            if !more {
                break;
            }
        }
        self.announce_pfail(cx);
        self.follow_master(cx);
        self.follow_master_imports();
        if self.todo.routing {
            self.leave_shared_shard(cx);
        }
        self.advance_in_sync(cx);
        self.advance_transfers(cx);
        self.advance_lost_slots(cx);
        if self.todo.routing {
            self.follow_successors();
        }
        self.announcements.open_slots |= self.todo.open_slots;
        self.announce_slots(cx);
        if self.todo.lease || self.todo.routing {
            self.update_lease();
        }
        if self.todo.update_state {
            self.update_state(cx);
        }
        let todo = std::mem::take(&mut self.todo);
        if todo.save {
            cx.out.push(BusAction::SaveConfig { fsync: todo.fsync });
        }
        if todo.routing {
            cx.out.push(BusAction::RoutingChanged);
        }
        if cx.out[start..].iter().any(|action| action.phase() < BusAction::LAST_PHASE) {
            cx.out[start..].sort_by_key(BusAction::phase);
        }
        if cfg!(debug_assertions) {
            self.obligations.assert_invariants();
            self.assert_election();
            self.manual.assert_invariants();
            self.assert_in_sync();
            self.assert_transfers();
        }
    }

    fn set_replication(&mut self, cx: &mut Cx<'_>, mut facts: ReplicationStatus) {
        // A replica counts as starting until the server follows its master. Before that, it reports offset 0, so the
        // other nodes in its shard would treat it as empty.
        facts.is_starting |= self.replication.is_starting
            && self.me().master.is_some()
            && facts.provenance == DatasetOrigin::Unassigned;
        self.watch_replication_link(cx, &facts);
        // A restarted master may serve only after a delay, which is measured from the first cluster state update after
        // loading. Trigger that update now. Replicas do this too, so that the delay has long passed if they are
        // promoted later.
        self.todo.update_state |= self.replication.is_starting && !facts.is_starting;
        self.state.has_lacked_data |=
            self.state.is_restarted_master && facts.may_lack_data && !facts.is_starting;
        let before = std::mem::replace(&mut self.replication, facts);
        if self.manual.writes_paused() {
            // Never lower the offset while writes are paused: the caller may have read its value before the last write.
            self.replication.repl_offset = facts.repl_offset.max(before.repl_offset);
        }
        if self.me().is_replica() && !facts.provenance.is_of_shard() {
            self.replication.repl_offset = 0;
        }
        self.note_dataset();
        if self.me().is_replica() && before.repl_offset == 0 && self.replication.repl_offset > 0 {
            // The other nodes omit this replica from CLUSTER SLOTS until they know that it has an offset.
            self.broadcast_pong(cx, send::PongRecipients::Everybody);
        } else if before.is_starting && !facts.is_starting {
            // Announce the offset of the loaded data, because other nodes in the shard may be waiting for it.
            self.broadcast_pong(cx, send::PongRecipients::MyShard);
        }
        if self.wants_offsets() {
            self.todo.manual = true;
        }
    }

    fn me(&self) -> &Node {
        &self.nodes[self.me]
    }

    fn me_mut(&mut self) -> &mut Node {
        &mut self.nodes[self.me]
    }

    /// The master of this node's shard: this node itself, or its master.
    fn my_shard_master(&self) -> Option<NodeIdx> {
        if self.me().is_master() { Some(self.me) } else { self.me().master }
    }

    /// Returns `id (name)` for log lines.
    fn label(&self, idx: NodeIdx) -> String {
        let node = &self.nodes[idx];
        format!("{} ({})", node.id, node.human_nodename)
    }

    /// Removes a node and all references to it.
    fn delete_node(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        self.slots.forget_node(idx);
        for slot in self.nodes[idx].slots.iter().collect::<Vec<_>>() {
            self.unassign(slot);
        }
        if let Some(master) = self.nodes[idx].master {
            self.remove_replica(master, idx);
        }
        for other in self.nodes.indices() {
            let node = &mut self.nodes[other];
            node.fail_reports.retain(|(reporter, _)| *reporter != idx);
            if node.master == Some(idx) {
                node.master = None;
            }
        }
        self.election.forget_node(idx);
        self.obligations.forget_node(idx);
        if self.manual.replica == Some(idx) {
            self.reset_manual_failover(cx);
        }
        let links = [self.nodes[idx].link, self.nodes[idx].inbound, self.nodes[idx].idle_link];
        for link in links.into_iter().flatten().chain(self.links.retired_of(idx)) {
            self.close_link(cx, link);
        }
        self.nodes.remove(idx);
        self.todo.routing = true;
    }
}

fn log(cx: &mut Cx<'_>, level: LogLevel, text: String) {
    cx.out.push(BusAction::Log { level, text });
}

fn notice(cx: &mut Cx<'_>, text: String) {
    log(cx, LogLevel::Notice, text);
}
