//! `restart`: performs a [rolling restart](crate::restart), replicas first. The cluster is stable if it passes the
//! [readiness check](handover::obstacle).

use super::change::ClusterOperation;
use crate::args::roles::RestartArgs;
use crate::restart::{
    CommandVariables, NodeProcesses, OutageCause, RestartNode, RestartableDeployment, RollingRestart,
};
use client::Client;
use client::topology::ClusterNode;
use common::approval::{DataLoss, KeySelection, PlanApproval};
use common::{Error, InterruptCounter, print_line};
use local::down::loss_at_stop;
use operations::cluster::{ConnectedCluster, ConnectedNode};
use operations::{handover, membership, replicas, steady};

/// The length of the shortened node IDs in the `--only` hint that is printed after a failure.
const SHORT_ID_LEN: usize = 8;

struct RestartingCluster<'a> {
    operation: ClusterOperation<'a>,
    timeout_ms: u64,
}

pub(super) fn run(args: &RestartArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let mut operation = ClusterOperation::at(&args.seed, args.options.consent, interrupt)?;
    let only = args.only.iter().map(|name| Ok(operation.require(name)?.id.clone()));
    let only: Vec<String> = only.collect::<Result<_, Error>>()?;
    let timeout_ms = args.options.timeout_ms();
    operation.wait_at_most(timeout_ms.min(steady::TIMEOUT_MS), handover::obstacle)?;
    let mut nodes =
        Vec::from_iter(operation.cluster.nodes().filter(|node| only.is_empty() || only.contains(&node.id)));
    nodes.sort_by_key(|node| (node.is_master(), node.address.clone()));
    let describe = |node: &ClusterNode| RestartNode {
        id: node.id.clone(),
        short_name: node.id.get(..SHORT_ID_LEN).unwrap_or(&node.id).to_owned(),
        address: node.address.clone(),
        role: if node.is_master() { "master" } else { "replica" },
    };
    let left = nodes.into_iter().map(describe).collect();
    let deployment = &mut RestartingCluster { operation, timeout_ms };
    RollingRestart { deployment, left, args: &args.options, interrupt }.run()
}

fn processes_of(cluster: &ConnectedCluster) -> NodeProcesses {
    let process = |member: &ConnectedNode| {
        (member.node.id.clone(), (member.node.address.clone(), member.facts.info.clone()))
    };
    cluster.members.iter().map(process).collect()
}

impl RestartingCluster<'_> {
    fn member(&self, id: &str) -> Result<usize, Error> {
        let cluster = &self.operation.cluster;
        cluster.find(id).ok_or_else(|| match cluster.absent.iter().find(|absent| absent.node.id == id) {
            Some(absent) => Error::Unhealthy(absent.error.to_string()),
            None => Error::Unhealthy(format!("node {id} has left the cluster")),
        })
    }

    /// Waits until the demoted master `id` can be taken offline without affecting its shard.
    fn wait_until_dispensable(&mut self, id: &str) -> Result<(), Error> {
        self.operation
            .wait_at_most(self.timeout_ms, |cluster| handover::obstacle_without(cluster, Some(id)))?;
        let node = self.operation.cluster.node(self.member(id)?);
        if node.is_master() {
            Err(Error::refused(&node.address, "has become the master again"))
        } else {
            Ok(())
        }
    }

    fn promote(&mut self, replica: usize) -> Result<(), Error> {
        handover::promote(&mut self.operation.cluster, replica, self.timeout_ms, self.operation.interrupt)
    }

    /// Returns the replicas that could replace `member`. There are none if it has no slots.
    fn successors(&self, member: usize) -> Vec<usize> {
        let cluster = &self.operation.cluster;
        let master = cluster.node(member);
        if master.slot_count() > 0 { cluster.replicas_of(&master.id) } else { Vec::new() }
    }
}

impl RestartableDeployment for RestartingCluster<'_> {
    fn wait_until_stable(
        &mut self,
        obstacle: &dyn Fn(&NodeProcesses) -> Option<String>,
    ) -> Result<(), Error> {
        self.operation.wait_at_most(self.timeout_ms, |cluster| {
            obstacle(&processes_of(cluster)).or_else(|| handover::obstacle(cluster))
        })
    }

    fn processes(&self) -> NodeProcesses {
        processes_of(&self.operation.cluster)
    }

    fn client(&mut self, id: &str) -> Result<&mut Client, Error> {
        let member = self.member(id)?;
        Ok(&mut self.operation.cluster.members[member].client)
    }

    fn variables(&self, id: &str) -> Result<CommandVariables, Error> {
        let node = self.operation.cluster.as_known(self.member(id)?);
        Ok(CommandVariables {
            address: node.address.clone(),
            hostname: node.hostname.clone(),
            client_port: node.address.port,
            further: ("BALAS_NODE_ID", node.id.clone()),
        })
    }

    fn outage(&self, id: &str) -> Result<Option<OutageCause>, Error> {
        let (cluster, member) = (&self.operation.cluster, self.member(id)?);
        let master = cluster.successor(id).filter(|&master| cluster.node(master).slot_count() > 0);
        let Some(master) = master else { return Ok(None) };
        if self.successors(master).is_empty() {
            return Ok(Some(OutageCause::NoReplica));
        }
        Ok(match replicas::lacking(cluster, master, member) {
            Ok(directive) => directive.map(OutageCause::TooFewReplicas),
            Err(error) => Some(OutageCause::Unknown(error)),
        })
    }

    fn loss(&mut self, id: &str) -> Result<Option<DataLoss>, Error> {
        let member = self.member(id)?;
        let has_successor = !self.successors(member).is_empty();
        let member = &mut self.operation.cluster.members[member];
        if has_successor || member.node.slots.is_empty() {
            return Ok(None);
        }
        let keys = KeySelection::of_slots(member.node.each_slot());
        Ok(loss_at_stop(&member.node.address, Ok(&mut member.client), keys))
    }

    /// Prefers a replica that has already been restarted.
    fn hand_over(&mut self, id: &str, left: &[RestartNode], _: &PlanApproval) -> Result<bool, Error> {
        let rank = |&replica: &usize| {
            let node = self.operation.cluster.node(replica);
            (node.is("nofailover"), left.iter().any(|other| other.id == node.id), node.address.clone())
        };
        let Some(successor) = self.successors(self.member(id)?).into_iter().min_by_key(rank) else {
            return Ok(false);
        };
        print_line!("  {} takes over.", self.operation.cluster.node(successor).address);
        self.promote(successor)?;
        let old = self.member(id)?;
        membership::wait_for_clients_to_leave(
            &mut self.operation.cluster.members[old],
            self.operation.interrupt,
        )?;
        self.wait_until_dispensable(id).map(|()| true)
    }

    fn wait_caught_up(&mut self, id: &str) -> Result<(), Error> {
        let member = self.member(id)?;
        let cluster = &mut self.operation.cluster;
        let Some(master) = cluster.successor(id).filter(|&master| master != member) else { return Ok(()) };
        let address = [cluster.node(member).address.clone()];
        let master = &mut cluster.members[master].client;
        replicas::wait_caught_up(master, &address, &cluster.auth, self.timeout_ms, self.operation.interrupt)
    }

    fn take_back(&mut self, id: &str) -> Result<(), Error> {
        let member = self.member(id)?;
        if self.operation.cluster.node(member).is_master() {
            return Ok(());
        }
        print_line!("  It takes its slots back.");
        self.promote(member)?;
        self.operation.wait_at_most(self.timeout_ms, handover::obstacle)
    }
}
