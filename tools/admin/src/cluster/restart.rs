//! `restart`: performs a rolling restart with a user-supplied command, replicas first.
//!
//! ```text
//!  replica                   command ──▶ new run ID ──▶ linked, caught up, in the in-sync set
//!  master    hands over ──▶  the same steps, as a replica                                      ──▶ takes its slots back
//! ```
//!
//! Each step rereads the roles. Before and after each step, the cluster must be stable enough for a failover, as
//! determined by the [readiness check](handover::obstacle).

use super::align;
use super::change::ClusterOperation;
use crate::args::roles::RestartArgs;
use client::topology::ClusterNode;
use client::{Address, InfoReply};
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, KeySelection, PlanApproval};
use common::clock::wait_for;
use common::{Error, InterruptCounter, print_line};
use local::down::loss_at_stop;
use operations::cluster::ConnectedNode;
use operations::{handover, membership, replicas, steady};
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use survey::setup::NodeSetup;

/// The length of the shortened node IDs in the `--only` hint that is printed after a failure.
const SHORT_ID_LEN: usize = 8;

struct RollingRestart<'a> {
    operation: ClusterOperation<'a>,
    args: &'a RestartArgs,
    timeout_ms: u64,
    /// The IDs of the nodes still to be restarted, in order.
    left: Vec<String>,
}

pub(super) fn run(args: &RestartArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let mut operation = ClusterOperation::at(&args.seed, args.consent, interrupt)?;
    let only = args.only.iter().map(|name| Ok(operation.require(name)?.id.clone()));
    let only: Vec<String> = only.collect::<Result<_, Error>>()?;
    let timeout_ms = args.timeout * 1000;
    operation.wait_at_most(timeout_ms.min(steady::TIMEOUT_MS), handover::obstacle)?;
    let mut nodes: Vec<ClusterNode> = operation
        .cluster
        .nodes()
        .filter(|node| only.is_empty() || only.contains(&node.id))
        .cloned()
        .collect();
    nodes.sort_by_key(|node| (node.is_master(), node.address.clone()));
    let left = nodes.iter().map(|node| node.id.clone()).collect();
    let mut rollout = RollingRestart { operation, args, timeout_ms, left };
    let mut plan = ChangePlan::default();
    for (step, node) in (1..).zip(&nodes) {
        let member = rollout.member(&node.id)?;
        rollout.check_redundancy(member)?;
        variables(rollout.operation.cluster.as_known(member))?;
        let role = if node.is_master() { "master" } else { "replica" };
        plan.steps.push(format!("[{step}/{}] Restart the {role} {}.", nodes.len(), node.address));
        plan.losses.extend(rollout.loss(member));
    }
    rollout.require_saved()?;
    let steps = plan.steps.clone();
    let permit =
        AllowedDataLoss::to_delete(args.allow_outage.then(|| AffectedData::Keys(KeySelection::all())));
    let Some(approval) = plan.approve_briefly(&permit, args.consent)? else { return Ok(()) };
    for (step, node) in steps.iter().zip(&nodes) {
        print_line!("{step}");
        rollout.step(&node.id, &approval).inspect_err(|_| rollout.print_rest())?;
    }
    print_line!("The restart is complete, and all nodes agree.");
    Ok(())
}

impl RollingRestart<'_> {
    /// Returns the data loss from restarting a master that has neither a replica nor persistence.
    fn loss(&mut self, member: usize) -> Option<DataLoss> {
        let has_successor = self.successor(member).is_some();
        let member = &mut self.operation.cluster.members[member];
        if has_successor || member.node.slots.is_empty() {
            return None;
        }
        loss_at_stop(
            &member.node.address,
            Ok(&mut member.client),
            KeySelection::of_slots(member.node.each_slot()),
        )
    }

    fn require_saved(&mut self) -> Result<(), Error> {
        if self.args.allow_changes {
            Ok(())
        } else {
            align::require_saved(&mut self.operation.cluster, &self.left)
        }
    }

    fn step(&mut self, id: &str, approval: &PlanApproval) -> Result<(), Error> {
        self.operation.interrupt.check()?;
        self.operation.wait_at_most(self.timeout_ms, handover::obstacle)?;
        let member = self.member(id)?;
        self.check_redundancy(member)?;
        self.require_saved()?;
        approval.require(self.loss(member).as_slice())?;
        let successor = self.successor(member);
        if let Some(successor) = successor {
            print_line!("  {} takes over.", self.operation.cluster.node(successor).address);
            self.promote(successor)?;
            let old = self.member(id)?;
            membership::wait_for_clients_to_leave(
                &mut self.operation.cluster.members[old],
                self.operation.interrupt,
            )?;
            self.wait_until_dispensable(id)?;
        }
        self.restart(id)?;
        let member = self.member(id)?;
        if successor.is_some() && !self.operation.cluster.node(member).is_master() {
            print_line!("  It takes its slots back.");
            self.promote(member)?;
            self.operation.wait_at_most(self.timeout_ms, handover::obstacle)?;
        }
        Ok(())
    }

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

    /// Picks the replica to promote while `member` restarts, preferring one that has already been restarted. Returns
    /// `None` if `member` has no slots or no replicas.
    fn successor(&self, member: usize) -> Option<usize> {
        let cluster = &self.operation.cluster;
        let master = Some(cluster.node(member)).filter(|node| node.slot_count() > 0)?;
        let rank =
            |node: &ClusterNode| (node.is("nofailover"), self.left.contains(&node.id), node.address.clone());
        cluster.replicas_of(&master.id).into_iter().min_by_key(|&replica| rank(cluster.node(replica)))
    }

    /// Fails if clients would get errors while `member` is down.
    fn check_redundancy(&self, member: usize) -> Result<(), Error> {
        let cluster = &self.operation.cluster;
        let node = cluster.node(member);
        let master = cluster.successor(&node.id).filter(|&master| cluster.node(master).slot_count() > 0);
        let Some(master) = master.filter(|_| !self.args.allow_outage) else { return Ok(()) };
        let reason = if cluster.replicas_of(&cluster.node(master).id).is_empty() {
            "has no replica, so its slots would not be served during its restart. Add a replica".to_owned()
        } else {
            match replicas::lacking(cluster, master, member) {
                Ok(None) => return Ok(()),
                Ok(Some(directive)) => {
                    format!(
                        "cannot be taken offline: {directive} would make its shard reject writes. Add a replica"
                    )
                }
                Err(error) => format!("cannot be taken offline safely: {error}. Allow that command"),
            }
        };
        Err(Error::refused(&node.address, format!("{reason}, or accept the outage with --allow-outage")))
    }

    /// Runs the user's restart command, and waits until the node is back and has caught up.
    fn restart(&mut self, id: &str) -> Result<(), Error> {
        let interrupt = self.operation.interrupt;
        let member = self.member(id)?;
        let node = self.operation.cluster.as_known(member).clone();
        let members = self.operation.cluster.members.iter();
        let before =
            BTreeMap::from_iter(members.map(|member| (member.node.id.clone(), Arc::clone(&member.facts))));
        let has_restarted = |member: &ConnectedNode| {
            before.get(&member.node.id).is_some_and(|old| old.info.run_id() != member.facts.info.run_id())
        };
        let setup = NodeSetup::of(&mut self.operation.cluster.members[member].client)?;
        run_command(&self.args.command, &node, self.timeout_ms, interrupt)?;
        self.operation.wait_at_most(self.timeout_ms, |cluster| {
            if cluster.find(id).is_some_and(|member| !has_restarted(&cluster.members[member])) {
                return Some(format!("{} has not restarted", node.address));
            }
            handover::obstacle(cluster)
        })?;
        let member = self.member(id)?;
        if !self.args.allow_changes {
            align::require_kept(&mut self.operation.cluster.members[member], &setup)?;
        }
        self.left.retain(|other| other != id);
        let cluster = &mut self.operation.cluster;
        if let Some(other) = cluster.members.iter().find(|other| other.node.id != id && has_restarted(other))
        {
            return Err(Error::refused(
                &other.node.address,
                "also restarted. The command must restart only one node",
            ));
        }
        if let Some(master) = cluster.successor(id).filter(|&master| master != member) {
            let address = [cluster.node(member).address.clone()];
            replicas::wait_caught_up(
                &mut cluster.members[master].client,
                &address,
                &cluster.auth,
                self.timeout_ms,
                interrupt,
            )?;
        }
        let (old, new) = (version(&before[id].info), version(&cluster.members[member].facts.info));
        if new == old {
            print_line!("  It is back.");
        } else {
            print_line!("  It is back with {new} (previously {old}).");
        }
        Ok(())
    }

    fn print_rest(&self) {
        let ids: Vec<&str> = self.left.iter().map(|id| id.get(..SHORT_ID_LEN).unwrap_or(id)).collect();
        if !ids.is_empty() {
            print_line!("To continue, run the same command with --only {}", ids.join(","));
        }
    }
}

fn version(info: &InfoReply) -> String {
    info.program().unwrap_or("an unknown version".into())
}

/// Returns the command's environment variables. Rejects special characters, because the values come from the nodes and
/// may reach a shell unquoted.
fn variables(node: &ClusterNode) -> Result<Vec<(&'static str, String)>, Error> {
    let Address { host, port } = &node.address;
    let hostname = node.hostname.as_ref().unwrap_or(host);
    let is_plain = |name: &str| {
        !name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:%".contains(c))
    };
    if let Some(name) = [host, hostname, &node.id].into_iter().find(|name| !is_plain(name)) {
        return Err(Error::refused(
            &node.address,
            format!("has the name '{name}', which cannot be passed to a command safely"),
        ));
    }
    Ok(vec![
        ("BALAS_HOST", host.clone()),
        ("BALAS_PORT", port.to_string()),
        ("BALAS_HOSTNAME", hostname.clone()),
        ("BALAS_NODE_ID", node.id.clone()),
        // The default address for Balas tools that the command runs.
        ("BALASCLI_HOST", host.clone()),
        ("BALASCLI_PORT", port.to_string()),
    ])
}

/// Runs the user's command. It is left running after a timeout or signal, because killing it could leave the node
/// stopped.
fn run_command(
    command: &str,
    node: &ClusterNode,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    interrupt.check()?;
    let child = Command::new("sh").args(["-c", command]).envs(variables(node)?).spawn();
    let mut child = child.map_err(|error| Error::file("start", "sh", error))?;
    let status = wait_for("the command", timeout_ms, interrupt, || {
        child.try_wait().map_err(|error| Error::file("wait for", "sh", error))
    })?;
    if status.success() {
        Ok(())
    } else {
        Err(Error::Unhealthy(format!("the command for {} failed ({status})", node.address)))
    }
}
