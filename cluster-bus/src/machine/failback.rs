//! Failback: a restarted former master takes its role back if its successor's machine has at least two more masters
//! than its own. Otherwise, rolling restarts would gather most masters on one machine, whose loss stops the cluster.
//!
//! ```text
//!  master ──replaced while it shuts down or is down──▶ former master ──in sync, and all masters answer──▶ replica
//!                                                      (in nodes.conf)    └─ one manual failover, if it spreads masters
//! ```
//!
//! Nothing moves if all nodes share one machine, or if each has its own.

use super::node::{Node, NodeIdx};
use super::{BusStateMachine, Cx, MasterLinkState, notice};

impl Node {
    /// Returns the machine that runs this node: the end of a name of the form `POD/MACHINE`, or else its IP address.
    fn machine(&self) -> &str {
        let named = self.human_nodename.rsplit_once('/').map(|(_, machine)| machine);
        named.filter(|machine| !machine.is_empty()).unwrap_or(self.address.ip.as_str())
    }
}

impl BusStateMachine {
    /// Updates the mark of a former master. Requires: this node is about to follow another master, and
    /// `follows_successor` describes that master.
    pub(super) fn note_demotion(&mut self) {
        let is_restarting = self.handover.is_leaving() || self.state.is_restarted_master;
        self.is_former_master |= self.me().is_master() && is_restarting && !self.config.speaks_like_redis;
        self.is_former_master &= self.follows_successor;
    }

    /// Decides once, as soon as a manual failover would be quick, whether this former master takes its role back.
    pub(super) fn advance_failback(&mut self, cx: &mut Cx<'_>) {
        let master = self.me().master;
        if !self.is_former_master || master.is_some_and(|master| !self.is_ready_for_failback(master)) {
            return;
        }
        self.is_former_master = false;
        self.todo.save();
        let Some(master) = master.filter(|_| self.may_take_over()) else { return };
        let (own, other) = (self.me().machine(), self.nodes[master].machine());
        let [here, there] = [own, other].map(|machine| self.masters_on(machine));
        if !own.is_empty() && there >= here + 2 {
            let text = format!(
                "Taking the master role back, because {other} has {there} masters and {own} has {here}."
            );
            notice(cx, text);
            self.begin_graceful_failover(cx, master);
        }
    }

    /// Whether this replica is in sync and could accept writes, and its view of the other masters is current.
    fn is_ready_for_failback(&self, master: NodeIdx) -> bool {
        let facts = &self.replication;
        let is_in_sync = matches!(facts.master_link, MasterLinkState::Up { .. })
            && facts.repl_offset >= self.announced_offset().max(self.nodes[master].repl_offset)
            && self.is_electable_member() != Some(false);
        let answers =
            |(idx, node): (NodeIdx, &Node)| !node.is_pfail() && self.answered_link_to(idx).is_some();
        is_in_sync
            && !facts.has_failed_disk
            && !self.handover.is_leaving()
            && !self.manual.is_active()
            && self.state.ok
            && self.nodes[master].is_voter()
            && self.nodes.iter().filter(|(_, node)| node.is_voter()).all(answers)
    }

    fn masters_on(&self, machine: &str) -> usize {
        self.nodes.iter().filter(|(_, node)| node.is_voter() && node.machine() == machine).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeFlags, NodeId, NodeIp, ShardId};

    #[test]
    fn a_machine_is_the_end_of_a_pods_name_or_else_the_address() {
        let rng = &mut fastrand::Rng::with_seed(1);
        let mut node = Node::new(NodeId::random(rng), ShardId::random(rng), NodeFlags::MASTER, 0);
        node.address.ip = NodeIp::new("10.0.0.1").expect("an address");
        for (name, machine) in [
            ("", "10.0.0.1"),
            ("cache-1", "10.0.0.1"),
            ("pod/", "10.0.0.1"),
            ("pod/m", "m"),
            ("pod/zone/m", "m"),
        ] {
            node.human_nodename = name.to_owned();
            assert_eq!(node.machine(), machine, "{name}");
        }
    }
}
