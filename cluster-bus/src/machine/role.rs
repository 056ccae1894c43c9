//! The roles of nodes: masters, replicas and their shards.

use super::node::NodeIdx;
use super::process_end::{CaughtUpEvidence, MasterProcessStatus};
use super::{BusAction, BusStateMachine, Cx, ReplicationStatus, notice};
use crate::flags::NodeFlags;
use crate::id::{NodeAddress, ShardId};

impl BusStateMachine {
    /// Changes a replica to a master.
    pub(super) fn set_node_as_master(&mut self, idx: NodeIdx) {
        if self.nodes[idx].is_master() {
            return;
        }
        if let Some(master) = self.nodes[idx].master {
            self.remove_replica(master, idx);
            self.nodes[idx].succession = self.nodes[master].succession;
            if idx != self.me {
                self.nodes[idx].flags.insert(NodeFlags::MIGRATE_TO);
            }
        }
        let node = &mut self.nodes[idx];
        node.flags.remove(NodeFlags::REPLICA);
        node.flags.insert(NodeFlags::MASTER);
        node.master = None;
        node.orphaned_ms = 0;
        node.process = MasterProcessStatus::default();
        // Votes for this node, or for replacing it, are now obsolete.
        self.close_votes(|vote| vote.candidate == idx || vote.master == idx);
        self.todo.save_and_update();
    }

    /// Marks a node as a replica, and records its master if `master` is `Some`.
    pub(super) fn set_node_as_replica(&mut self, idx: NodeIdx, master: Option<NodeIdx>) {
        if !self.nodes[idx].is_replica() {
            for slot in self.nodes[idx].slots.iter().collect::<Vec<_>>() {
                self.unassign(slot);
            }
            let node = &mut self.nodes[idx];
            node.flags.remove(NodeFlags::MASTER.with(NodeFlags::MIGRATE_TO));
            node.flags.insert(NodeFlags::REPLICA);
            self.todo.save_and_update();
        }
        let Some(master) = master.filter(|master| self.nodes[idx].master != Some(*master) && *master != idx)
        else {
            return;
        };
        if let Some(old) = self.nodes[idx].master {
            self.remove_replica(old, idx);
        }
        self.add_replica(master, idx);
        self.nodes[idx].master = Some(master);
        let shard = self.nodes[master].shard;
        self.set_shard(idx, shard);
        self.todo.save_and_update();
        self.todo.open_slots |=
            master == self.me && (self.slots.has_open() || self.transfers().next().is_some());
    }

    /// Makes this node a replica of `master`. Requires: this node has no slots.
    pub(super) fn become_replica_of(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        let me = self.me;
        if self.me().master != Some(master) {
            self.forget_master(cx, master);
            self.note_demotion();
        }
        if self.me().is_master() {
            let node = self.me_mut();
            node.flags.remove(NodeFlags::MASTER.with(NodeFlags::MIGRATE_TO));
            node.flags.insert(NodeFlags::REPLICA);
            self.slots.clear_migrations();
            // Remember that keys in the slots of unfinished atomic migrations are stale. A new master that is unaware
            // of these migrations keeps the keys, and may replicate them back to this node.
            let hidden = self.hidden_slots();
            self.transfers.discarded.extend(hidden.iter());
        } else if let Some(old) = self.me().master {
            self.remove_replica(old, me);
        }
        self.me_mut().master = Some(master);
        let shard = self.nodes[master].shard;
        self.set_shard(me, shard);
        self.add_replica(master, me);
        self.reset_manual_failover(cx);
        self.election.forget();
        self.todo.save_and_update();
        self.todo.save_and_sync();
    }

    /// Clears the state that relates to this node's former master. The replication offset is kept only if the new
    /// master, `next`, is in the same shard.
    fn forget_master(&mut self, cx: &Cx<'_>, next: NodeIdx) {
        self.follows_successor = self.nodes[next].shard == self.me().shard;
        let repl_offset = if self.follows_successor { self.replication.repl_offset } else { 0 };
        self.replication = ReplicationStatus {
            repl_offset,
            is_starting: self.replication.is_starting,
            has_skipped_writes: self.replication.has_skipped_writes,
            is_replacing_data: self.replication.is_replacing_data,
            ..ReplicationStatus::default()
        };
        self.sync = CaughtUpEvidence::default();
        self.forget_watch(cx, next);
        self.handover.forget_master();
        self.carry_over_open_slots(next);
        if !self.follows_successor {
            self.transfers = Default::default();
        }
    }

    /// Emits `ReplicateFrom` if the master or its address has changed.
    pub(super) fn follow_master(&mut self, cx: &mut Cx<'_>) {
        let Some(master) = self.me().master.filter(|_| self.me().is_replica()) else { return };
        // A process with a duplicate node ID must not replicate, because the master would mistake its acknowledgments
        // for the original's.
        let node = &self.nodes[if self.is_duplicate { self.me } else { master }];
        let address = if self.is_duplicate { NodeAddress::default() } else { node.address };
        let ip = address.ip;
        let port = address.client_port(self.config.tls_replication);
        let is_same_node = self.replicates_from.is_some_and(|(id, ..)| id == node.id);
        // Keep the master's last address until a new one is known. Report a new master even without an address, so that
        // the server disconnects from the old one.
        if (ip.is_empty() && is_same_node) || self.replicates_from == Some((node.id, ip, port)) {
            return;
        }
        self.replicates_from = Some((node.id, ip, port));
        cx.out.push(BusAction::ReplicateFrom {
            node: node.id,
            ip,
            port,
            is_successor: self.follows_successor,
        });
    }

    /// Makes this node a replica of `sender` if `sender` has replaced this shard's master, and that master has no
    /// slots. (If it has slots, the successor's slot claims reveal the failover instead.) A master whose only slots
    /// were just imported is treated as having none, because the successor inherits the import.
    pub(super) fn follow_successor_without_slots(&mut self, cx: &mut Cx<'_>, sender: NodeIdx) {
        let Some(old) = self.my_shard_master() else { return };
        let node = &self.nodes[sender];
        let master = &self.nodes[old];
        let is_successor = node.is_master()
            && node.shard == master.shard
            && node.succession == master.succession
            && node.config_epoch > master.config_epoch
            && (node.slots.is_empty()
                || node.abilities.is_balas && (old == self.me || master.abilities.is_balas));
        if is_successor && master.slots.iter().all(|slot| self.transfers.may_have_taken(slot)) {
            self.move_slots(old, sender);
            self.become_replica_of_new_owner(cx, sender);
        }
    }

    /// If this node's master has become a replica of another node, makes this node replicate from that node directly.
    pub(super) fn follow_grandmaster(&mut self, cx: &mut Cx<'_>) {
        let grandmaster = self.me().master.and_then(|master| self.nodes[master].master);
        let Some(grandmaster) = grandmaster.filter(|idx| *idx != self.me && self.nodes[*idx].is_master())
        else {
            return;
        };
        let label = self.label(grandmaster);
        notice(cx, format!("I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {label}"));
        self.become_replica_of(cx, grandmaster);
    }

    /// Makes this node a replica of the new owner of its shard's slots.
    pub(super) fn become_replica_of_new_owner(&mut self, cx: &mut Cx<'_>, owner: NodeIdx) {
        let label = self.label(owner);
        notice(cx, format!("Configuration change detected. Reconfiguring myself as a replica of {label}"));
        self.become_replica_of(cx, owner);
    }

    /// Makes this node a master and stops its replication.
    pub(super) fn become_master(&mut self, cx: &mut Cx<'_>) {
        self.take_master_role();
        cx.out.push(BusAction::BecomeMaster);
    }

    /// Makes this node a master without emitting an action. The caller must tell the server to stop replicating.
    pub(super) fn take_master_role(&mut self) {
        self.set_node_as_master(self.me);
        self.replicates_from = None;
        self.forget_leases();
    }

    pub(super) fn add_replica(&mut self, master: NodeIdx, replica: NodeIdx) {
        self.nodes[replica].succession = self.nodes[master].succession;
        if !self.nodes[master].replicas.contains(&replica) {
            // Sorted by ID, so that clients get the same order from all nodes.
            let at = self.nodes[master]
                .replicas
                .partition_point(|other| self.nodes[*other].id < self.nodes[replica].id);
            let node = &mut self.nodes[master];
            node.replicas.insert(at, replica);
            node.flags.insert(NodeFlags::MIGRATE_TO);
            node.orphaned_ms = 0;
        }
    }

    pub(super) fn remove_replica(&mut self, master: NodeIdx, replica: NodeIdx) {
        let node = &mut self.nodes[master];
        let before = node.replicas.len();
        node.replicas.retain(|other| *other != replica);
        if before > 0 && node.replicas.is_empty() {
            node.flags.remove(NodeFlags::MIGRATE_TO);
        }
    }

    /// Sets the shard of node `idx`. If `idx` is the local node's master, the local node moves to that shard too. The
    /// exception is a master that has become a replica, because the local data does not belong to the shard that it
    /// joined.
    pub(super) fn set_shard(&mut self, idx: NodeIdx, shard: ShardId) {
        if self.nodes[idx].shard != shard {
            self.nodes[idx].shard = shard;
            self.todo.save();
            self.todo.routing = true;
        }
        let is_my_master = idx != self.me && self.me().master == Some(idx) && !self.nodes[idx].is_replica();
        if is_my_master && self.me().shard != shard {
            self.me_mut().shard = shard;
            self.todo.save_and_sync();
        }
    }
}
