//! Creates a state machine, either from scratch or from nodes.conf, and generates nodes.conf.

use super::election::Election;
use super::in_sync::SILENCE_MS;
use super::links::LinkTable;
use super::manual::ManualFailover;
use super::node::{Node, NodeIdx, NodeTable};
use super::obligations::{OpenVote, VoterObligations};
use super::slot_table::SlotTable;
use super::state::ClusterHealth;
use super::{BusAction, BusConfig, BusStateMachine, BusStats, Cx, DeferredTasks, ReplicationStatus, notice};
use crate::flags::NodeFlags;
use crate::id::{Epoch, NodeId, ShardId};
use crate::nodes_conf::{NodeRecord, NodesConf};
use std::collections::BTreeMap;

impl BusStateMachine {
    /// Creates a node with a random ID that knows no other node.
    pub fn new(cx: &mut Cx<'_>, config: BusConfig) -> BusStateMachine {
        let id = NodeId::random(cx.rng);
        BusStateMachine::with_id(cx, config, id)
    }

    /// Creates a node that knows no other node.
    pub fn with_id(cx: &mut Cx<'_>, config: BusConfig, id: NodeId) -> BusStateMachine {
        let shard = ShardId::random(cx.rng);
        let flags = NodeFlags::MYSELF.with(NodeFlags::MASTER);
        let mut nodes = NodeTable::default();
        let me = nodes.add(Node::new(id, shard, flags, cx.now_ms));
        let mut machine = BusStateMachine::assemble(cx, nodes, me, config);
        notice(cx, format!("No cluster configuration found, I'm {id}"));
        cx.out.push(BusAction::SaveConfig { fsync: true });
        machine.apply_config();
        machine
    }

    /// Creates the node that `conf` describes.
    pub fn restore(cx: &mut Cx<'_>, config: BusConfig, conf: &NodesConf) -> BusStateMachine {
        let mut nodes = NodeTable::default();
        let mut me = None;
        for record in &conf.nodes {
            let idx = nodes.add(node_from_record(cx, record));
            nodes[idx].password.has_proved = Some(conf.with_password.contains(&record.id));
            if record.flags.any(NodeFlags::MYSELF) {
                me = Some(idx);
            }
        }
        // The fallback is unreachable for a parsed file, because the parser requires a node flagged MYSELF.
        let me = me.unwrap_or_else(|| {
            let id = NodeId::random(cx.rng);
            let shard = ShardId::random(cx.rng);
            nodes.add(Node::new(id, shard, NodeFlags::MYSELF.with(NodeFlags::MASTER), cx.now_ms))
        });
        let mut machine = BusStateMachine::assemble(cx, nodes, me, config);
        machine.current_epoch = conf.current_epoch;
        for record in &conf.nodes {
            machine.restore_relations(cx, record);
        }
        machine.current_epoch = machine.max_epoch();
        machine.restore_obligations(cx, conf);
        machine.restore_sets(cx, conf);
        machine.transfers.discarded.clone_from(&conf.discarded_slots);
        machine.restore_master_imports(&conf.master_imports);
        machine.knows_imports = conf.knows_imports || conf.nodes.len() == 1;
        machine.restore_successions(&conf.transfers);
        machine.restore_transfers(cx, &conf.transfers);
        machine.is_former_master = conf.is_former_master;
        machine.state.was_restored = true;
        machine.state.is_restarted_master = machine.me().is_voter();
        machine.state.size = machine.count_masters().0;
        machine.pfail_nodes = machine.nodes.iter().filter(|(_, node)| node.is_pfail()).count();
        machine.todo = DeferredTasks::default();
        machine.apply_config();
        notice(cx, format!("Node configuration loaded, I'm {}", machine.me().id));
        machine
    }

    fn assemble(cx: &mut Cx<'_>, nodes: NodeTable, me: NodeIdx, config: BusConfig) -> BusStateMachine {
        BusStateMachine {
            config,
            me,
            run_id: cx.rng.u64(..),
            preferred_ip: nodes[me].address.ip,
            nodes,
            slots: SlotTable::default(),
            lost: Default::default(),
            knows_imports: true,
            links: LinkTable::default(),
            current_epoch: Epoch(0),
            state: ClusterHealth::default(),
            election: Election::default(),
            obligations: VoterObligations::default(),
            manual: ManualFailover::default(),
            handover: Default::default(),
            is_former_master: false,
            discovery: Default::default(),
            challenges: Vec::new(),
            is_duplicate: false,
            master_open_slots: Default::default(),
            master_may_be_valkey: false,
            transfers: Default::default(),
            announcements: Default::default(),
            sync: Default::default(),
            in_sync: Default::default(),
            follows_successor: false,
            shard_shared_since_ms: None,
            replication: ReplicationStatus::default(),
            replicates_from: None,
            blacklist: BTreeMap::new(),
            stats: BusStats::default(),
            heartbeats_sent: 0,
            last_sample_ms: 0,
            pfail_nodes: 0,
            last_pfail_announcement_ms: 0,
            pfail_announcement_pending: false,
            writes_until_ms: i64::MIN,
            leases_shortened_ms: i64::MIN,
            confirmation_asked_ms: i64::MIN,
            todo: DeferredTasks::default(),
        }
    }

    /// Restores the master, the slots and the migrations of one node. Requires: all nodes exist.
    fn restore_relations(&mut self, cx: &mut Cx<'_>, record: &NodeRecord) {
        let Some(idx) = self.nodes.find(&record.id) else { return };
        if let Some(master) = record.master.filter(|master| *master != record.id) {
            let master = self.find_or_add(cx, &master);
            self.add_replica(master, idx);
            self.nodes[idx].master = Some(master);
            self.nodes[idx].shard = self.nodes[master].shard;
            // Replicas have no configuration epoch. Their line in the file contains the master's.
            self.nodes[idx].config_epoch = Epoch(0);
        }
        for slot in record.slots.iter() {
            self.assign(slot, idx);
        }
        if idx == self.me && self.me().is_replica() {
            return self.restore_open_slots_of_valkey(record);
        }
        for (slot, target) in &record.migrating {
            let target = self.find_or_add(cx, target);
            self.slots.migrating.insert(*slot, target);
        }
        for (slot, source) in &record.importing {
            let source = self.find_or_add(cx, source);
            self.slots.importing.insert(*slot, source);
        }
    }

    /// Restores the commitments that restrict this node's future votes: its votes in unfinished elections, and the
    /// leases that it has granted (temporary promises not to replace a master).
    ///
    /// nodes.conf records neither the leases nor the times of the votes. This assumes the worst case: that the node
    /// cast those votes, and granted every master a lease, just before the restart.
    fn restore_obligations(&mut self, cx: &Cx<'_>, conf: &NodesConf) {
        let epoch = conf.last_vote_epoch;
        let until_ms = cx.steady_ms + self.config.auth_timeout_ms();
        let open_vote = |id| {
            let candidate = self.nodes.find(id).filter(|_| self.me().is_voter())?;
            Some(OpenVote { candidate, master: self.nodes[candidate].master?, epoch, until_ms })
        };
        let open = conf.open_votes.iter().filter_map(open_vote).collect();
        self.obligations = VoterObligations::restore(epoch, open, conf.pledges.clone());
        if self.me().is_voter() {
            let until_ms = cx.steady_ms + self.config.promise_ms();
            for (idx, _) in self.nodes.iter() {
                self.obligations.promise(idx, until_ms, until_ms);
            }
        }
    }

    /// Restores the in-sync sets, which list the electable nodes of each synchronous shard. The lease that a
    /// synchronous replica grants its master is not saved, so this assumes that one was granted just before the
    /// restart.
    fn restore_sets(&mut self, cx: &Cx<'_>, conf: &NodesConf) {
        self.in_sync.sets = conf.in_sync_sets.iter().map(|set| (set.shard, set.clone())).collect();
        self.in_sync.were_leaving.clone_from(&conf.leaving_members);
        for idx in self.nodes.indices() {
            self.nodes[idx].in_sync.promised_until_ms = Some(cx.steady_ms + SILENCE_MS);
            self.nodes[idx].abilities.knows_reelection = conf.all_know_reelection;
        }
    }

    /// Finds a node, or adds it with an unknown address if nodes.conf mentions it but has no line for it.
    fn find_or_add(&mut self, cx: &mut Cx<'_>, id: &NodeId) -> NodeIdx {
        self.nodes.find(id).unwrap_or_else(|| {
            self.nodes.add(Node::new(*id, ShardId::random(cx.rng), NodeFlags::NOADDR, cx.now_ms))
        })
    }

    /// Copies the settings into this node's own entry.
    pub(super) fn apply_config(&mut self) {
        let config = &self.config;
        let me = &mut self.nodes[self.me];
        self.todo.routing |= me.for_clients != config.for_clients;
        me.for_clients.clone_from(&config.for_clients);
        let before = (me.flags, me.address, me.hostname.clone(), me.human_nodename.clone());
        me.address.tcp_port = config.tcp_port;
        me.address.tls_port = config.tls_port;
        me.address.bus_port = config.bus_port;
        if let Some(ip) = config.announce_ip {
            me.address.ip = ip;
        }
        me.hostname.clone_from(&config.hostname);
        me.human_nodename.clone_from(&config.human_nodename);
        me.priority = config.replica_priority;
        me.flags.remove(NodeFlags::NOFAILOVER);
        if config.replica_no_failover {
            me.flags.insert(NodeFlags::NOFAILOVER);
        }
        if before != (me.flags, me.address, me.hostname.clone(), me.human_nodename.clone()) {
            self.todo.save_and_update();
        }
    }

    /// Returns the content of nodes.conf.
    pub fn nodes_conf(&self) -> NodesConf {
        let settled = self.nodes.iter().filter(|(_, node)| !node.in_handshake());
        let record = |idx| {
            let mut record = self.record(idx);
            if idx == self.me {
                self.save_open_slots_of_valkey(&mut record);
            }
            record
        };
        NodesConf {
            nodes: settled.map(|(idx, _)| record(idx)).collect(),
            current_epoch: self.current_epoch,
            last_vote_epoch: self.obligations.last_vote_epoch(),
            open_votes: self
                .obligations
                .open_votes()
                .iter()
                .map(|vote| self.nodes[vote.candidate].id)
                .collect(),
            in_sync_sets: self.in_sync.sets.values().cloned().collect(),
            pledges: self
                .obligations
                .pledges()
                .iter()
                .copied()
                .filter(|_| !self.in_sync.sets.is_empty())
                .collect(),
            leaving_members: self.leaving_members(),
            all_know_reelection: !self.in_sync.sets.is_empty() && self.all_know_reelection(),
            transfers: self.transfers().cloned().collect(),
            discarded_slots: self.transfers.discarded.clone(),
            master_imports: self.master_imports(),
            // A node that is alone has no imports, so its file needs no mark.
            knows_imports: self.knows_imports && self.nodes.len() > 1,
            is_former_master: self.is_former_master,
            with_password: self
                .nodes
                .iter()
                .filter(|(_, node)| node.password.has_proved == Some(true))
                .map(|(_, node)| node.id)
                .collect(),
            saw_vars: true,
        }
    }

    /// Returns the text of nodes.conf.
    pub fn nodes_conf_text(&self) -> String {
        self.nodes_conf().text(self.config.tls_cluster)
    }

    pub(super) fn record(&self, idx: NodeIdx) -> NodeRecord {
        let node = &self.nodes[idx];
        let shard_master =
            node.master.filter(|_| node.is_replica()).map_or(node, |master| &self.nodes[master]);
        let moves = |map: &BTreeMap<protocol::Slot, NodeIdx>| {
            if idx != self.me {
                return Vec::new();
            }
            map.iter().map(|(slot, peer)| (*slot, self.nodes[*peer].id)).collect()
        };
        NodeRecord {
            id: node.id,
            address: node.address,
            hostname: node.hostname.clone(),
            human_nodename: node.human_nodename.clone(),
            for_clients: node.for_clients.clone(),
            // Write the master's shard ID, because Redis 7.2 rejects a file in which a replica's shard differs from its
            // master's.
            shard: Some(shard_master.shard),
            flags: node.flags,
            master: node.master.map(|master| self.nodes[master].id),
            ping_sent_ms: node.missed_before_ms.filter(|_| !node.seen_alive).unwrap_or(node.ping_sent_ms),
            pong_received_ms: node.pong_received_ms,
            config_epoch: shard_master.config_epoch,
            connected: idx == self.me || self.link_to(idx).is_some(),
            slots: node.slots.clone(),
            migrating: moves(&self.slots.migrating),
            importing: moves(&self.slots.importing),
        }
    }
}

fn node_from_record(cx: &mut Cx<'_>, record: &NodeRecord) -> Node {
    let shard = record.shard.unwrap_or_else(|| ShardId::random(cx.rng));
    let mut node = Node::new(record.id, shard, record.flags, cx.now_ms);
    node.address = record.address;
    node.hostname.clone_from(&record.hostname);
    node.human_nodename.clone_from(&record.human_nodename);
    node.for_clients.clone_from(&record.for_clients);
    node.config_epoch = record.config_epoch;
    // The clock may have changed since the file was saved, so restart the ping and pong timers.
    if record.ping_sent_ms != 0 {
        node.ping_sent_ms = cx.now_ms;
        node.missed_before_ms = (!record.connected).then_some(record.ping_sent_ms);
    }
    if record.pong_received_ms != 0 {
        node.pong_received_ms = cx.now_ms;
    }
    node.has_failed_unseen = true;
    node
}
