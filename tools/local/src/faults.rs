//! Partitions the nodes of a local deployment and pauses their replication, through their
//! [request files](config::test_faults).
//!
//! The files are the only record of the faults, so these last until they are healed, also across restarts of a node.

use crate::dir::{DeploymentDir, NodeDir};
use crate::process::{self, ProcessState};
use common::clock::wait_for;
use common::{Error, InterruptCounter};
use config::test_faults::{FaultReport, FaultRequest, NodeFaults};
use nix::sys::signal::Signal;
use std::fs::File;

const REPORT_TIMEOUT_MS: u64 = 30_000;

/// Returns the current faults of a node.
pub fn of(node: &NodeDir) -> NodeFaults {
    FaultRequest::read(&node.path).unwrap_or_default().faults
}

pub fn has_any(node: &NodeDir) -> bool {
    of(node) != NodeFaults::default()
}

/// Whether the node is running, and not isolated.
pub fn is_reachable(node: &NodeDir) -> bool {
    ProcessState::of(node) == ProcessState::Running && !of(node).is_isolated
}

/// Fails if a node is isolated or lags, because a planned change would wait for it.
pub fn require_none(dir: &DeploymentDir) -> Result<(), Error> {
    match dir.nodes.iter().find(|node| has_any(node)) {
        Some(node) => Err(Error::refused(&node.address(), "is isolated or lags: heal it first")),
        None => Ok(()),
    }
}

/// Fails unless all running nodes can take part in a partition. Each cuts the connections that it has opened.
pub fn require_partitions(dir: &DeploymentDir) -> Result<(), Error> {
    dir.nodes.iter().try_for_each(require_support)
}

/// Makes the node exchange no packets with the other nodes and Sentinels in `dir`.
pub fn isolate(dir: &DeploymentDir, node: &NodeDir) -> Result<(), Error> {
    require_partitions(dir)?;
    add(dir, node, |faults| NodeFaults { is_isolated: true, ..faults })
}

/// Keeps the node from applying the commands of its master.
pub fn pause_replication(dir: &DeploymentDir, node: &NodeDir) -> Result<(), Error> {
    add(dir, node, |faults| NodeFaults { is_replication_paused: true, ..faults })
}

/// Ends the faults of the selected nodes.
pub fn heal(dir: &DeploymentDir, is_selected: impl Fn(&NodeDir) -> bool) -> Result<(), Error> {
    let _lock = lock(dir)?;
    apply(dir, |node| if is_selected(node) { NodeFaults::default() } else { of(node) })
}

/// Resumes the paused nodes, and ends all faults.
pub fn end_all(dir: &DeploymentDir) -> Result<(), Error> {
    let mut paused = dir.nodes.iter().filter(|node| ProcessState::of(node) == ProcessState::Paused);
    paused.try_for_each(process::resume)?;
    heal(dir, |_| true)
}

/// Gives one node more faults. After an error, restores its earlier ones.
fn add(dir: &DeploymentDir, node: &NodeDir, change: fn(NodeFaults) -> NodeFaults) -> Result<(), Error> {
    require_support(node)?;
    if ProcessState::of(node) == ProcessState::Paused {
        return Err(Error::refused(&node.address(), "is paused: resume it first"));
    }
    let _lock = lock(dir)?;
    let set = |faults| apply(dir, |other| if other.port == node.port { faults } else { of(other) });
    let earlier = of(node);
    // Ignore a second error: the first one explains it.
    set(change(earlier)).inspect_err(|_| _ = set(earlier))
}

/// Waits until no other command is changing the faults. Each change can affect the requests of all nodes.
fn lock(dir: &DeploymentDir) -> Result<File, Error> {
    let file = File::open(&dir.path).map_err(|error| Error::file("open", &dir.path, error))?;
    // Ignore errors: some network file systems cannot lock a directory, and only concurrent commands need that.
    let _ = file.lock();
    Ok(file)
}

/// Writes the requests that change, and waits until the running nodes have applied them. Requires: the [`lock`].
///
/// Ctrl-C does not end the wait, because a partition that only some nodes know of lets packets through.
fn apply(dir: &DeploymentDir, wanted: impl Fn(&NodeDir) -> NodeFaults) -> Result<(), Error> {
    let wanted = Vec::from_iter(dir.nodes.iter().map(|node| (node, wanted(node))));
    let mut changed = Vec::new();
    for &(node, faults) in &wanted {
        let others = wanted.iter().filter(|(other, _)| other.port != node.port);
        let unreachable = others.filter(|(_, other)| faults.is_isolated || other.is_isolated);
        let unreachable_ports = unreachable.flat_map(|(other, _)| other.ports()).collect();
        // A damaged file is replaced.
        let old = FaultRequest::read(&node.path).ok();
        let mut request =
            FaultRequest { serial: old.as_ref().map_or(0, |old| old.serial), faults, unreachable_ports };
        if old.as_ref() != Some(&request) {
            request.serial = request.serial.wrapping_add(1);
            request
                .write(&node.path)
                .map_err(|error| Error::file("write", FaultRequest::path(&node.path), error))?;
            changed.push((node, request.serial));
        }
    }
    changed.retain(|(node, _)| report_of(node).is_some());
    for (node, _) in &changed {
        // Ignore errors: the node has just exited, and reads the file at its next start.
        let _ = process::signal(node, Signal::SIGUSR2);
    }
    changed.iter().try_for_each(|&(node, serial)| wait_for_report(node, serial))
}

fn wait_for_report(node: &NodeDir, serial: u32) -> Result<(), Error> {
    let condition = format!("{} to apply the change", node.address());
    wait_for(&condition, REPORT_TIMEOUT_MS, &InterruptCounter::default(), || {
        match report_of(node).filter(|report| report.serial == serial) {
            Some(FaultReport { has_failed: true, .. }) => {
                let reason =
                    "cannot partition the network, which requires a Linux kernel. Its log has the error";
                Err(Error::refused(&node.address(), reason))
            }
            report => Ok((report.is_some() || ProcessState::of(node) != ProcessState::Running).then_some(())),
        }
    })
}

/// Returns the report of the node's current process. Only a process that has written one may get SIGUSR2, which kills
/// some other servers.
fn report_of(node: &NodeDir) -> Option<FaultReport> {
    let pid = process::pid_of(node)?.as_raw().unsigned_abs();
    FaultReport::read(&node.path).ok().filter(|report| report.pid == pid)
}

fn require_support(node: &NodeDir) -> Result<(), Error> {
    if process::pid_of(node).is_some() && report_of(node).is_none() {
        let reason = "does not accept network faults. Stop the nodes with 'down', and start them with 'up'";
        return Err(Error::refused(&node.address(), reason));
    }
    Ok(())
}
