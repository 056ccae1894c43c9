//! Changes to configuration epochs that need no election.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LogLevel, log, notice};
use crate::id::Epoch;
use crate::wire::MessageHeader;

impl BusStateMachine {
    /// Returns the greatest known epoch.
    pub(super) fn max_epoch(&self) -> Epoch {
        self.nodes.iter().map(|(_, node)| node.config_epoch).fold(self.current_epoch, Epoch::max)
    }

    /// Takes a new configuration epoch without votes, for CLUSTER BUMPEPOCH, a migration or a takeover. Returns false
    /// if this node already has the greatest epoch. Another master may take the same epoch: see
    /// [`resolve_epoch_collision`](BusStateMachine::resolve_epoch_collision).
    pub(super) fn bump_without_consensus(&mut self, cx: &mut Cx<'_>) -> bool {
        let mine = self.me().config_epoch;
        if mine != Epoch(0) && mine == self.max_epoch() {
            return false;
        }
        self.current_epoch = self.current_epoch.next();
        self.me_mut().config_epoch = self.current_epoch;
        self.todo.save_and_sync();
        notice(cx, format!("New configEpoch set to {}", self.current_epoch));
        true
    }

    /// Returns this master's synchronous replicas that may not know the greatest epoch.
    ///
    /// The master must not bump its epoch to claim imported slots while there are any. A replica derives its election
    /// epoch from the greatest epoch that it knows, so it could win with a smaller epoch than that of the master it
    /// replaces.
    pub(super) fn members_behind(&self) -> impl Iterator<Item = NodeIdx> {
        let awaited = self.commit_rule().into_iter().flat_map(|rule| &rule.awaited);
        let epoch = self.max_epoch();
        awaited.filter_map(|id| self.nodes.find(id)).filter(move |idx| self.nodes[*idx].heard_epoch < epoch)
    }

    /// If this node and another master have the same epoch, the one with the smaller ID takes a new epoch. The node
    /// with the greatest ID never changes its epoch, so the process terminates.
    pub(super) fn resolve_epoch_collision(
        &mut self,
        cx: &mut Cx<'_>,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
    ) {
        let other = &self.nodes[sender];
        let me = self.me();
        let collides = other.is_master()
            && me.is_master()
            && header.config_epoch == me.config_epoch
            && other.config_epoch == me.config_epoch;
        if !collides || other.id <= me.id {
            return;
        }
        // A synchronous master holds a lease from its replicas: their promise not to run for election. Once that lease
        // has expired, the master may have been replaced without knowing it. It must then keep its epoch, because a new
        // one could exceed its successor's and win the slots back.
        let may_be_replaced = me.shard != other.shard
            && self
                .in_sync
                .sets
                .get(&me.shard)
                .is_some_and(|set| set.members.len() > 1 || !me.replicas.is_empty())
            && cx.steady_ms >= self.serves_until_ms();
        if may_be_replaced {
            return;
        }
        self.current_epoch = self.current_epoch.next();
        self.me_mut().config_epoch = self.current_epoch;
        self.todo.save_and_sync();
        let label = self.label(sender);
        let epoch = self.current_epoch;
        let text = format!("WARNING: configEpoch collision with node {label}. configEpoch set to {epoch}");
        log(cx, LogLevel::Verbose, text);
    }
}
