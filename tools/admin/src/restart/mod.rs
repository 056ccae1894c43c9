//! The rolling restart of `cluster restart` and `sentinel restart`, which runs a user-supplied command for each node.
//!
//! ```text
//!  replica, Sentinel         command ──▶ new run ID ──▶ linked, caught up, in the in-sync set
//!  master    hands over ──▶  the same steps, as a replica                                      ──▶ takes its slots back
//! ```
//!
//! Each step rereads the roles. Before and after each step, the deployment must be stable enough for a failover.

mod command;
mod settings;

use crate::args::roles::RestartOptionArgs;
use client::{Address, Client, InfoReply};
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, KeySelection, PlanApproval};
use common::{Error, InterruptCounter, print_line};
use std::collections::BTreeMap;
use survey::setup::NodeSetup;

pub(crate) use command::CommandVariables;

/// A node to restart.
pub(crate) struct RestartNode {
    /// Identifies the node across restarts.
    pub id: String,
    /// The name of the node in the `--only` hint that is printed after a failure.
    pub short_name: String,
    pub address: Address,
    /// The node's role when the plan was made.
    pub role: &'static str,
}

/// The address and INFO of each node that answers, by ID.
pub(crate) type NodeProcesses = BTreeMap<String, (Address, InfoReply)>;

/// Why clients would get errors while a node is down.
pub(crate) enum OutageCause {
    NoReplica,
    /// The shard would have fewer replicas than this directive requires.
    TooFewReplicas(&'static str),
    /// The master does not tell how many replicas it requires.
    Unknown(Error),
}

/// The steps of a rolling restart that depend on the kind of deployment. Nodes are named by [`RestartNode::id`].
pub(crate) trait RestartableDeployment {
    /// Waits until a failover would succeed, and `obstacle` returns `None`.
    fn wait_until_stable(&mut self, obstacle: &dyn Fn(&NodeProcesses) -> Option<String>)
    -> Result<(), Error>;

    /// Returns the processes that the last wait has found.
    fn processes(&self) -> NodeProcesses;

    fn client(&mut self, id: &str) -> Result<&mut Client, Error>;

    fn variables(&self, id: &str) -> Result<CommandVariables, Error>;

    fn outage(&self, id: &str) -> Result<Option<OutageCause>, Error>;

    /// Returns the data loss from restarting a master that has neither a replica nor persistence.
    fn loss(&mut self, id: &str) -> Result<Option<DataLoss>, Error>;

    /// Replaces the node if it is a master with a replica, and returns whether it was. `left` has the nodes that are
    /// still to be restarted.
    fn hand_over(&mut self, id: &str, left: &[RestartNode], approval: &PlanApproval) -> Result<bool, Error>;

    /// Waits until the node has all earlier writes of its master, if it has one.
    fn wait_caught_up(&mut self, id: &str) -> Result<(), Error>;

    /// Makes a restarted node the master again, if the placement of masters matters.
    fn take_back(&mut self, id: &str) -> Result<(), Error>;
}

pub(crate) struct RollingRestart<'a> {
    pub deployment: &'a mut dyn RestartableDeployment,
    /// The nodes still to be restarted, in order.
    pub left: Vec<RestartNode>,
    pub args: &'a RestartOptionArgs,
    pub interrupt: &'a InterruptCounter,
}

impl RollingRestart<'_> {
    /// Shows the plan, and restarts the nodes. Requires: the deployment was stable when it was last read.
    pub(crate) fn run(mut self) -> Result<(), Error> {
        let mut plan = ChangePlan::default();
        for (step, node) in (1..).zip(&self.left) {
            self.require_redundancy(node)?;
            self.deployment.variables(&node.id)?.require_plain()?;
            plan.steps.push(format!(
                "[{step}/{}] Restart the {} {}.",
                self.left.len(),
                node.role,
                node.address
            ));
            plan.losses.extend(self.deployment.loss(&node.id)?);
        }
        self.require_saved()?;
        let steps = plan.steps.clone();
        let keys = self.args.allow_outage.then(|| AffectedData::Keys(KeySelection::all()));
        let Some(approval) = plan.approve_briefly(&AllowedDataLoss::to_delete(keys), self.args.consent)?
        else {
            return Ok(());
        };
        for step in steps {
            print_line!("{step}");
            self.restart_next(&approval).inspect_err(|_| self.print_rest())?;
        }
        print_line!("The restart is complete, and all nodes agree.");
        Ok(())
    }

    fn restart_next(&mut self, approval: &PlanApproval) -> Result<(), Error> {
        self.interrupt.check()?;
        self.deployment.wait_until_stable(&|_| None)?;
        self.require_redundancy(&self.left[0])?;
        self.require_saved()?;
        let id = &self.left[0].id.clone();
        approval.require(self.deployment.loss(id)?.as_slice())?;
        let was_master = self.deployment.hand_over(id, &self.left, approval)?;
        self.restart(id)?;
        if was_master { self.deployment.take_back(id) } else { Ok(()) }
    }

    /// Runs the user's command, and waits until the node is back and has caught up.
    fn restart(&mut self, id: &str) -> Result<(), Error> {
        let before = self.deployment.processes();
        let has_restarted =
            |id: &str, info: &InfoReply| before.get(id).is_some_and(|(_, old)| old.run_id() != info.run_id());
        let setup = NodeSetup::of(self.deployment.client(id)?)?;
        command::run(
            &self.args.command,
            &self.deployment.variables(id)?,
            self.args.timeout_ms(),
            self.interrupt,
        )?;
        self.deployment.wait_until_stable(&|now| {
            let (address, info) = now.get(id)?;
            (!has_restarted(id, info)).then(|| format!("{address} has not restarted"))
        })?;
        if !self.args.allow_changes {
            settings::require_kept(self.deployment.client(id)?, &setup)?;
        }
        self.left.retain(|node| node.id != id);
        let after = self.deployment.processes();
        let mut others = after.iter().filter(|(other, _)| *other != id);
        if let Some((_, (address, _))) = others.find(|(other, (_, info))| has_restarted(other, info)) {
            return Err(Error::refused(address, "also restarted. The command must restart only one node"));
        }
        self.deployment.wait_caught_up(id)?;
        let [old, new] = [&before, &after].map(|processes| {
            processes.get(id).and_then(|(_, info)| info.program()).unwrap_or("an unknown version".into())
        });
        if new == old {
            print_line!("  It is back.");
        } else {
            print_line!("  It is back with {new} (previously {old}).");
        }
        Ok(())
    }

    /// Fails if clients would get errors while `node` is down.
    fn require_redundancy(&self, node: &RestartNode) -> Result<(), Error> {
        let reason = match self.deployment.outage(&node.id)?.filter(|_| !self.args.allow_outage) {
            None => return Ok(()),
            Some(OutageCause::NoReplica) => {
                "has no replica, so its slots would not be served during its restart. Add a replica"
                    .to_owned()
            }
            Some(OutageCause::TooFewReplicas(directive)) => {
                format!(
                    "cannot be taken offline: {directive} would make its shard reject writes. Add a replica"
                )
            }
            Some(OutageCause::Unknown(error)) => {
                format!("cannot be taken offline safely: {error}. Allow that command")
            }
        };
        Err(Error::refused(&node.address, format!("{reason}, or accept the outage with --allow-outage")))
    }

    fn require_saved(&mut self) -> Result<(), Error> {
        if self.args.allow_changes {
            return Ok(());
        }
        let mut setups = Vec::new();
        for node in &self.left {
            setups.push((&node.address, NodeSetup::of(self.deployment.client(&node.id)?)?));
        }
        settings::require_saved(&Vec::from_iter(setups.iter().map(|(address, setup)| (*address, setup))))
    }

    fn print_rest(&self) {
        let names = Vec::from_iter(self.left.iter().map(|node| node.short_name.as_str()));
        if !names.is_empty() {
            print_line!("To continue, run the same command with --only {}", names.join(","));
        }
    }
}
