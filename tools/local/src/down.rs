//! `down`: stops the nodes of a local deployment, even if its directory has been deleted.

use crate::dir::{DeploymentDir, DeploymentKind, LocalNodeRole, NodeDir, OUTPUT_FILE};
use crate::faults;
use crate::process::{self, ProcessState};
use client::{Address, Client, NodeError};
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, ConfirmArgs, DataLoss, KeySelection};
use common::clock::wait_for;
use common::{Error, InterruptCounter, print_line};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use platform::tools::{in_deleted_directories, is_zombie};
use std::path::{Path, PathBuf};
use std::time::Duration;

const KILL_TIMEOUT_MS: u64 = 10_000;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Stops all nodes in `dir`. Each node saves its data first if configured to. If `removes` is true, also deletes the
/// nodes' files.
pub fn run(
    dir: &Path,
    deployment: DeploymentKind,
    removes: bool,
    consent: ConfirmArgs,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let path = resolved(dir);
    let orphans = orphans(dir);
    let found = if orphans.is_empty() && !removes {
        Some(DeploymentDir::open(dir, deployment)?)
    } else {
        DeploymentDir::find(dir, deployment)?
    };
    let words = found.as_ref().map_or(deployment.words(), DeploymentDir::words);
    let nodes = found.as_ref().map_or(&[][..], |found| &found.nodes);
    let mut plan = found.as_ref().map(plan_stop).unwrap_or_default();
    let loss =
        |port| DataLoss::deletion(&Address::local(port), AffectedData::Keys(KeySelection::all()), None);
    if removes {
        plan.steps.extend(nodes.iter().map(|node| format!("Remove {}.", node.path.display())));
        plan.losses = nodes
            .iter()
            .filter(|node| node.role != LocalNodeRole::Sentinel)
            .map(|node| loss(node.port))
            .collect();
    }
    for &(port, _) in &orphans {
        plan.steps.push(format!("Kill {}, whose directory was deleted.", Address::local(port)));
        plan.losses.push(loss(port));
    }
    let permit = AllowedDataLoss::to_delete([AffectedData::Keys(KeySelection::all())]);
    let approval = if removes && plan.losses.len() > 1 {
        let summary = format!("This deletes all keys on {} nodes.", plan.losses.len());
        plan.approve_with_summary(&summary, &permit, consent)?
    } else {
        plan.approve_briefly(&permit, consent)?
    };
    if approval.is_none() {
        return Ok(());
    }
    if let Some(found) = &found {
        prepare_stop(found);
    }
    match process::stop_all(nodes, interrupt)? + kill_orphans(dir)? {
        0 => print_line!("{} {} was running.", words.no_node, path.display()),
        stopped => print_line!("Stopped {} in {}.", words.count(stopped), path.display()),
    }
    if let Some(found) = found.filter(|_| removes) {
        found.remove()?;
        print_line!("Removed the files of {}.", words.count(found.nodes.len()));
    }
    Ok(())
}

/// Prepares the stop of all nodes. Ends the network faults, because a master that shuts down waits for its replicas.
pub(crate) fn prepare_stop(dir: &DeploymentDir) {
    // Ignore errors: the nodes then stop after their `shutdown-timeout`.
    let _ = faults::heal(dir, |_| true);
    dir.nodes.iter().for_each(|node| keep_role_at_stop(dir, node));
}

/// Makes a node keep its role at the next SIGTERM, unless its configuration asks for a handover.
pub fn keep_role_at_stop(dir: &DeploymentDir, node: &NodeDir) {
    const DIRECTIVE: &str = "shutdown-on-sigterm";
    if node.role == LocalNodeRole::Sentinel
        || node.setting(DIRECTIVE).is_some()
        || ProcessState::of(node) != ProcessState::Running
    {
        return;
    }
    let auth = dir.auth().unwrap_or_default().with_timeout(ANSWER_TIMEOUT);
    // Ignore errors: a handover changes the roles, but loses nothing.
    if let Ok(mut client) = Client::open(&node.address(), &auth)
        && matches!(client.config_get(DIRECTIVE), Ok(Ok(Some(value))) if value == "failover")
    {
        let _ = client.call(&["CONFIG", "SET", DIRECTIVE, "default"]);
    }
}

/// Returns a `DataLoss` covering `keys` if the node is a master that would shut down without persisting its data. If the
/// node cannot be queried, prints a warning and assumes the loss.
pub fn loss_at_stop(
    node: &Address,
    client: Result<&mut Client, NodeError>,
    keys: KeySelection,
) -> Option<DataLoss> {
    let count = client.and_then(unsaved_keys).inspect_err(|error| {
        print_line!("Warning: cannot tell whether {node} saves its keys when it stops ({error}).");
    });
    let count = count.ok();
    (count != Some(0)).then(|| DataLoss::deletion(node, AffectedData::Keys(keys), count))
}

fn unsaved_keys(client: &mut Client) -> Result<u64, NodeError> {
    let info = client.info()?;
    if !info.is_master() || info.keys() == 0 || info.has_aof() {
        return Ok(0);
    }
    let on_sigterm = client.config_get("shutdown-on-sigterm")??.unwrap_or_default();
    let saves = !on_sigterm.contains("nosave")
        && (on_sigterm.contains("save")
            || client.config_get("save")??.is_some_and(|points| !points.is_empty()));
    Ok(if saves { 0 } else { info.keys() })
}

/// Plans the shutdown of all running nodes, including those that cannot be queried.
fn plan_stop(found: &DeploymentDir) -> ChangePlan {
    let auth = found.auth().unwrap_or_default();
    let mut plan = ChangePlan::default();
    for node in found.nodes.iter().filter(|node| process::pid_of(node).is_some()) {
        plan.steps.push(format!("Stop {}.", node.address()));
        if node.role != LocalNodeRole::Sentinel
            && ProcessState::of(node) == ProcessState::Running
            && !node.directives().is("appendonly", "yes")
        {
            let mut client = Client::open(&node.address(), &auth);
            let client = client.as_mut().map_err(|error| error.clone());
            plan.losses.extend(loss_at_stop(&node.address(), client, KeySelection::all()));
        }
    }
    plan
}

/// Returns an absolute path with symbolic links resolved, even if its last components do not exist.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let from = |start: &Path| Some(start.canonicalize().ok()?.join(path.strip_prefix(start).ok()?));
    path.ancestors().find_map(from).as_ref().unwrap_or(&path).components().collect()
}

/// Returns the port and PID of each running node whose directory under `dir` has been deleted. Nodes are recognized by
/// their output file, so that a shell in the same directory is not mistaken for a node.
pub(crate) fn orphans(dir: &Path) -> Vec<(u16, Pid)> {
    let found = in_deleted_directories(&resolved(dir), OUTPUT_FILE);
    found.into_iter().filter_map(|(name, pid)| Some((name.parse().ok()?, pid))).collect()
}

/// Kills the [`orphans`] and returns how many there were. Uses SIGKILL, because a node that cannot save its data
/// refuses to exit on SIGTERM.
pub(crate) fn kill_orphans(dir: &Path) -> Result<usize, Error> {
    let orphans = orphans(dir);
    for &(_, pid) in &orphans {
        // Ignore errors: this fails only if the node has already exited.
        let _ = kill(pid, Signal::SIGKILL);
    }
    let runs = |pid| is_zombie(pid) == Some(false);
    wait_for("the nodes to exit", KILL_TIMEOUT_MS, &InterruptCounter::default(), || {
        Ok((!orphans.iter().any(|&(_, pid)| runs(pid))).then_some(orphans.len()))
    })
}
