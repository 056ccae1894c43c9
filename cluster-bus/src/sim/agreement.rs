//! Checks whether all running nodes have converged on the same view of the cluster.

use super::net::Host;
use super::world::World;
use crate::{BusStateMachine, NodeFlags, NodeId};

impl World {
    /// Returns an error unless the running nodes share one view of a healthy cluster, with no manual failover or
    /// migration in progress.
    pub(super) fn agreement(&self) -> Result<(), String> {
        let running: Vec<Host> = (0..self.nodes.len()).filter(|host| self.is_running(*host)).collect();
        let ids: Vec<NodeId> = running.iter().map(|host| self.nodes[*host].id).collect();
        let mut first: Option<Vec<_>> = None;
        for &host in &running {
            let Some(machine) = self.machine(host) else { continue };
            if !machine.is_state_ok() {
                return Err(format!("the cluster state is not ok for node {host}"));
            }
            if machine.is_in_manual_failover() {
                return Err(format!("node {host} is in a manual failover"));
            }
            if !machine.is_master() && !self.nodes[host].server.is_linked() {
                return Err(format!("node {host} is not connected to its master"));
            }
            if machine.node(&machine.my_id()).is_some_and(|me| me.address.ip != self.ip(host)) {
                return Err(format!("node {host} does not know its own address"));
            }
            let view = self.view(host, machine, &ids)?;
            match &first {
                None => first = Some(view),
                Some(first) if *first != view => {
                    return Err(format!("node {host} has other roles or slots than node {}", running[0]));
                }
                Some(_) => {}
            }
        }
        if self.config.has_streams {
            self.check_shards_are_whole()?;
        }
        self.check_migrations_have_ended()?;
        self.check_owners(&running)
    }

    /// Returns the roles, masters and slots of the running nodes, as one node sees them.
    fn view(&self, host: Host, machine: &BusStateMachine, ids: &[NodeId]) -> Result<Vec<String>, String> {
        let mut view = Vec::new();
        for id in ids {
            let Some(node) = machine.node(id) else { return Err(format!("node {host} does not know {id}")) };
            if node.flags.any(NodeFlags::FAILING) || !node.connected {
                return Err(format!("node {host} does not reach {id} ({})", node.flags));
            }
            view.push(format!("{id} {} {:?}", node.is_master(), node.master));
        }
        let ranges = machine.slot_ranges();
        view.extend(ranges.iter().map(|range| format!("{:?} {}", range.slots, range.master.id)));
        Ok(view)
    }

    /// Checks that the owner of each slot is running, and that all running masters have distinct config epochs.
    fn check_owners(&self, running: &[Host]) -> Result<(), String> {
        let Some(machine) = running.first().and_then(|host| self.machine(*host)) else { return Ok(()) };
        for range in machine.slot_ranges() {
            let alive = self.host_of(&range.master.id).is_some_and(|host| self.is_running(host));
            if !alive {
                return Err(format!("the owner of the slots {:?} is not running", range.slots));
            }
        }
        let mut epochs: Vec<_> = running
            .iter()
            .filter_map(|host| self.machine(*host))
            .filter(|machine| machine.is_master())
            .map(BusStateMachine::config_epoch)
            .collect();
        epochs.sort();
        match epochs.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!("two masters have {:?}", pair[0])),
            None => Ok(()),
        }
    }
}
