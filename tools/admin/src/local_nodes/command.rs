//! The subcommands `kill`, `pause`, `resume`, `isolate`, `pause-replication`, `heal`, `logs` and `reset` of `balas
//! cluster` and `balas sentinel`.

use super::{actions, dashboard, ready, status};
use crate::args::faults::{ChangeArgs, FaultCommand, LogsArgs, OneNodeArgs, RepairArgs};
use client::{Address, printable_lines};
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, KeySelection};
use common::invocation::{program, shell_word};
use common::table::plural;
use common::{Error, InterruptCounter, print_line};
use local::dir::{DeploymentDir, DeploymentKind, LocalNodeRole, NodeDir};
use local::faults;
use local::options::DeploymentOptions;
use local::process::{self, ProcessState};
use local::up::{LocalDeployment, plan_repair};
use survey::is_loopback;

type NodeAction = fn(&NodeDir, &mut LocalDeployment<'_>) -> Result<(), Error>;

pub(crate) fn run(command: &FaultCommand, kind: DeploymentKind) -> Result<(), Error> {
    let interrupt = match command {
        FaultCommand::Logs(_) => InterruptCounter::default(),
        _ => InterruptCounter::catch_signals()?,
    };
    let tool = FaultTool { kind, options: DeploymentOptions::default(), interrupt };
    match command {
        FaultCommand::Kill(args) => tool.disturb(args, ["Kill", "Killed"], actions::kill),
        FaultCommand::Pause(args) => {
            tool.disturb(args, ["Pause", "Paused"], |node, local| actions::pause(node, local))
        }
        FaultCommand::Isolate(args) => {
            tool.disturb(args, ["Isolate", "Isolated"], |node, local| actions::isolate(node, local))
        }
        FaultCommand::PauseReplication(args) => {
            let verbs = ["Pause replication on", "Paused replication on"];
            let local = tool.open(&args.change)?;
            let node = node_at(&local.dir, &args.node)?;
            apply(&node, local, &args.change, verbs, |node, local| actions::pause_replication(node, local))
        }
        FaultCommand::Resume(args) => {
            let is_paused = |node: &NodeDir| ProcessState::of(node) == ProcessState::Paused;
            tool.repair(args, ["Resume", "Resumed"], "paused", is_paused, |nodes, local| {
                nodes.iter().try_for_each(process::resume)?;
                ready::wait_if_complete(local)
            })
        }
        FaultCommand::Heal(args) => {
            tool.repair(args, ["Heal", "Healed"], "isolated or lagging", faults::has_any, |nodes, local| {
                actions::heal(args.node.as_ref().and(nodes.first()), local)
            })
        }
        FaultCommand::Logs(args) => tool.print_logs(args),
        FaultCommand::Reset(args) => tool.reset(args),
    }
}

struct FaultTool {
    kind: DeploymentKind,
    options: DeploymentOptions,
    interrupt: InterruptCounter,
}

impl FaultTool {
    /// Finds the chosen node, and [applies](apply) `action` to it.
    fn disturb(&self, args: &OneNodeArgs, verbs: [&str; 2], action: NodeAction) -> Result<(), Error> {
        let local = self.open(&args.change)?;
        let slot = protocol::slot_of(args.master_of.as_deref().unwrap_or_default().as_bytes()).get();
        let node = match &args.node {
            Some(address) => node_at(&local.dir, address)?,
            None => status::node_at(&local.dir, status::master_of(&local, slot)?)?,
        };
        apply(&node, local, &args.change, verbs, action)
    }

    /// Applies `action` to those of the chosen nodes that have a fault, which `adjective` describes.
    fn repair(
        &self,
        args: &RepairArgs,
        [verb, done]: [&str; 2],
        adjective: &str,
        has_fault: fn(&NodeDir) -> bool,
        action: impl FnOnce(&[NodeDir], &LocalDeployment<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let local = self.open(&args.change)?;
        let mut nodes = chosen_nodes(&local.dir, args.node.as_ref())?;
        nodes.retain(has_fault);
        if !approve(verb, &nodes, &args.change)? {
            return Ok(());
        }
        match (&nodes[..], &args.node) {
            ([], Some(address)) => print_line!("{address} is not {adjective}."),
            ([], None) => print_line!("No node is {adjective}."),
            _ => action(&nodes, &local)?,
        }
        nodes.iter().for_each(|node| print_line!("{done} {}.", node.address()));
        if local.dir.nodes.iter().any(|node| process::pid_of(node).is_none()) {
            let dir = shell_word(&local.dir.path.to_string_lossy());
            print_line!(
                "Start the stopped nodes: {} {} up --detach --dir {dir}",
                program(),
                self.kind.words().tool
            );
        }
        Ok(())
    }

    fn print_logs(&self, args: &LogsArgs) -> Result<(), Error> {
        for node in chosen_nodes(&args.place.open(self.kind)?, args.node.as_ref())? {
            // A log can quote clients, whose control characters must not reach a terminal.
            print_line!("{}", printable_lines(actions::log_of(&node, 0).trim_end()));
        }
        Ok(())
    }

    fn reset(&self, args: &ChangeArgs) -> Result<(), Error> {
        let mut local = self.open(args)?;
        let keys = || AffectedData::Keys(KeySelection::all());
        let servers = local.dir.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel);
        let losses = Vec::from_iter(servers.map(|node| DataLoss::deletion(&node.address(), keys(), None)));
        let summary = format!("This deletes all keys on {}.", plural(losses.len(), "node"));
        let plan = ChangePlan { losses, ..plan_repair(&local.dir) };
        if plan.approve_with_summary(&summary, &AllowedDataLoss::to_delete([keys()]), args.consent)?.is_none()
        {
            return Ok(());
        }
        faults::end_all(&local.dir)?;
        let stopped =
            Vec::from_iter(local.dir.nodes.iter().filter(|node| process::pid_of(node).is_none()).cloned());
        local.start(&stopped)?;
        dashboard::open_all(&stopped, &local.auth);
        actions::heal(None, &local)?;
        actions::flush(&local)?;
        print_line!("All nodes in {} are ready, and have no keys.", local.dir.path.display());
        Ok(())
    }

    fn open(&self, args: &ChangeArgs) -> Result<LocalDeployment<'_>, Error> {
        let mut local =
            LocalDeployment::existing(args.place.open(self.kind)?, &self.options, &self.interrupt)?;
        local.auth.password = args.password.or(local.auth.password.take());
        Ok(local)
    }
}

/// Applies `action` to one node. The verbs describe it in the plan, and when it is done.
fn apply(
    node: &NodeDir,
    mut local: LocalDeployment<'_>,
    args: &ChangeArgs,
    [verb, done]: [&str; 2],
    action: NodeAction,
) -> Result<(), Error> {
    if approve(verb, std::slice::from_ref(node), args)? {
        action(node, &mut local)?;
        print_line!("{done} {}.", node.address());
    }
    Ok(())
}

/// Returns whether to continue, which is not the case for a dry run.
fn approve(verb: &str, nodes: &[NodeDir], args: &ChangeArgs) -> Result<bool, Error> {
    let plan = ChangePlan::of_steps(nodes.iter().map(|node| format!("{verb} {}.", node.address())));
    Ok(plan.approve_briefly(&AllowedDataLoss::default(), args.consent)?.is_some())
}

fn chosen_nodes(dir: &DeploymentDir, address: Option<&Address>) -> Result<Vec<NodeDir>, Error> {
    address.map_or_else(|| Ok(dir.nodes.clone()), |address| Ok(vec![node_at(dir, address)?]))
}

fn node_at(dir: &DeploymentDir, address: &Address) -> Result<NodeDir, Error> {
    if !is_loopback(&address.host) {
        return Err(Error::Usage(format!(
            "{address} is not a local node: pass the port of a node in {}",
            dir.path.display()
        )));
    }
    status::node_at(dir, address.port)
}
