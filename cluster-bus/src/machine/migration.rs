//! Replica migration: moves a spare replica to an orphaned master (one without working replicas).

use super::node::{Node, NodeIdx};
use super::{BusStateMachine, Cx, MasterLinkState, notice};
use crate::flags::NodeFlags;

/// How long a master must be orphaned before a replica migrates to it. The delay gives replicas time to announce their
/// new master after a failover.
const ORPHANED_MS: i64 = 5000;

/// A summary of how working replicas are distributed across the masters.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplicaDistribution {
    pub orphaned_masters: usize,
    /// The greatest number of working replicas of one master.
    pub most: usize,
    /// The number of working replicas of this replica's master.
    pub mine: usize,
}

impl BusStateMachine {
    /// Returns a master's replicas. If this shard is synchronous, omits replicas that cannot join an in-sync set.
    fn useful_replicas(&self, master: NodeIdx) -> impl Iterator<Item = NodeIdx> {
        let can_join = |node: &Node| !node.has(NodeFlags::NOFAILOVER) && !node.abilities.is_stock;
        let replicas = self.nodes[master].replicas.iter().copied();
        replicas.filter(move |idx| !self.is_synchronous() || can_join(&self.nodes[*idx]))
    }

    fn healthy_replicas(&self, master: NodeIdx) -> usize {
        self.useful_replicas(master).filter(|idx| !self.nodes[*idx].is_failed()).count()
    }

    /// Whether the shard has enough working replicas without this node. In a synchronous shard, only replicas in the
    /// in-sync set count.
    fn can_be_spared(&self, master: NodeIdx) -> bool {
        let stays = |idx: &NodeIdx| {
            *idx != self.me
                && !self.nodes[*idx].has(NodeFlags::FAILING)
                && self.membership(master, *idx) != Some(false)
        };
        let members = if self.is_synchronous() { self.config.min_sync_replicas.max(1) } else { 0 };
        self.useful_replicas(master).filter(stays).count() >= self.config.migration_barrier.max(members)
    }

    pub(super) fn count_replicas(&self) -> ReplicaDistribution {
        let mut counts = ReplicaDistribution::default();
        let masters = self.nodes.iter().filter(|(_, node)| {
            let is_excluded = node.has(NodeFlags::NOADDR.with(NodeFlags::HANDSHAKE));
            node.is_master() && !node.is_failed() && !is_excluded
        });
        for (idx, node) in masters {
            let healthy = self.healthy_replicas(idx);
            let orphaned = healthy == 0 && node.is_voter() && node.has(NodeFlags::MIGRATE_TO);
            counts.orphaned_masters += usize::from(orphaned);
            counts.most = counts.most.max(healthy);
            if self.me().master == Some(idx) {
                counts.mine = healthy;
            }
        }
        counts
    }

    /// Moves this replica to an orphaned master if it is the designated one to move. The candidates are the replicas of
    /// the masters that have `most` working replicas. The smallest ID wins, so that only one replica moves.
    pub(super) fn migrate_if_needed(&mut self, cx: &mut Cx<'_>, most: usize) {
        let Some(my_master) = self.me().master.filter(|_| self.state.ok) else { return };
        // Do not leave an unhealthy master: this replica may be the only node with the latest writes.
        if !self.is_master_healthy(my_master) {
            return;
        }
        if !self.can_be_spared(my_master) {
            return;
        }
        let mut target: Option<NodeIdx> = None;
        let Some(mut candidate) = self.useful_replicas(my_master).next() else { return };
        for idx in self.nodes.indices() {
            let healthy = if self.nodes[idx].is_master() { self.healthy_replicas(idx) } else { 0 };
            let node = &mut self.nodes[idx];
            let orphaned =
                node.is_master() && !node.is_failed() && node.has(NodeFlags::MIGRATE_TO) && healthy == 0;
            if !orphaned {
                node.orphaned_ms = 0;
            } else {
                if node.orphaned_ms == 0 {
                    node.orphaned_ms = cx.now_ms;
                }
                if !node.slots.is_empty() {
                    target = target.or(Some(idx));
                }
            }
            if healthy == most {
                candidate = self.useful_replicas(idx).fold(candidate, |best, replica| {
                    if self.nodes[replica].id < self.nodes[best].id { replica } else { best }
                });
            }
        }
        let Some(target) = target.filter(|_| candidate == self.me) else { return };
        if cx.now_ms - self.nodes[target].orphaned_ms > ORPHANED_MS {
            notice(cx, format!("Migrating to orphaned master {}", self.nodes[target].id));
            self.become_replica_of(cx, target);
        }
    }

    /// Whether the replication link is up, and the master has answered the last ping and is not flagged as failing.
    fn is_master_healthy(&self, master: NodeIdx) -> bool {
        let node = &self.nodes[master];
        let is_connected = matches!(self.replication.master_link, MasterLinkState::Up { .. });
        is_connected && node.ping_sent_ms == 0 && !node.has(NodeFlags::FAILING)
    }
}
