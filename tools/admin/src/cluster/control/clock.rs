//! Advances the data clock (used for TTLs) on all servers, through their [clock files](config::test_clock).
//!
//! Each server reads the requested clock offset from one file and writes a report to another. No connection is
//! involved, so passwords, ACLs and CLIENT PAUSE do not interfere, and a stopped or paused node picks up the offset
//! when it runs again. Sentinels hold no data, so they stay on real time.

use crate::local_nodes::status::are_all_reachable;
use common::Error;
use common::clock::{unix_ms, wait_for};
use config::test_clock::{ClockShiftReport, ClockShiftRequest, OFFSET_MAX_MS};
use local::dir::{LocalNodeRole, NodeDir};
use local::faults;
use local::process::{self, ProcessState};
use local::up::LocalDeployment;
use nix::sys::signal::Signal;
use operations::steady::TIMEOUT_MS;
use std::collections::BTreeMap;

/// The test clock, stored as the last request sent to the servers.
#[derive(Default)]
pub(super) struct TestClock(ClockShiftRequest);

/// The reports of the running servers, by port.
type ClockReportsByPort = BTreeMap<u16, ClockShiftReport>;

impl TestClock {
    /// Advances the clock by `ms`, and waits until the running servers have removed all expired keys.
    pub(super) fn advance(&mut self, ms: f64, local: &LocalDeployment<'_>) -> Result<(), Error> {
        if ms < 0.0 {
            return Err(Error::Usage("time cannot move backward; a reset restarts the clock".into()));
        }
        let offset_ms = self.0.offset_ms.saturating_add(ms.round() as i64);
        if offset_ms > OFFSET_MAX_MS {
            return Err(Error::Usage("time cannot advance by more than 100 years in total".into()));
        }
        require_test_clocks(local)?;
        self.0.offset_ms = offset_ms;
        self.settle(local)
    }

    /// Resends the clock offset after a node has been resumed, restarted or healed.
    pub(super) fn catch_up(&mut self, local: &LocalDeployment<'_>) -> Result<(), Error> {
        if self.0.offset_ms == 0 {
            return Ok(());
        }
        // Wait for expired keys to be removed only if all nodes are reachable. Removing a key is a write, and a master
        // may be unable to write while another node is down.
        if are_all_reachable(local) { self.settle(local) } else { self.send(local, |_| true).map(drop) }
    }

    /// Removes the keys that expired while their shard had no master. Requires: every shard is available.
    pub(super) fn finish(&mut self, local: &LocalDeployment<'_>) -> Result<(), Error> {
        if self.0.offset_ms == 0 { Ok(()) } else { self.settle(local) }
    }

    /// Resets the clock to `start_time_ms`, or to real time if that is `None`. Requires: the servers are empty.
    pub(super) fn restart(
        &mut self,
        start_time_ms: Option<i64>,
        local: &LocalDeployment<'_>,
    ) -> Result<(), Error> {
        let offset_ms = start_time_ms.map_or(0, |start_ms| start_ms - unix_ms() as i64);
        if offset_ms == self.0.offset_ms {
            return Ok(());
        }
        require_test_clocks(local)?;
        self.0.offset_ms = offset_ms;
        self.send(local, |_| true).map(drop)
    }

    /// Resends the clock offset until the masters have removed their expired keys and the replicas have caught up.
    fn settle(&mut self, local: &LocalDeployment<'_>) -> Result<(), Error> {
        let mut reports = self.send(local, |_| true)?;
        let condition =
            "expired keys to be removed (time has advanced, but a master cannot write or a replica lags)";
        wait_for(condition, TIMEOUT_MS, local.interrupt, || {
            let ports = unfinished(&reports);
            reports.retain(|port, _| !ports.contains(port));
            reports.extend(self.send(local, |node| ports.contains(&node.port))?);
            Ok(unfinished(&reports).is_empty().then_some(()))
        })
    }

    /// Sends the clock offset to the selected servers, and waits for a report from each one that is running.
    /// Omits the reports of isolated servers and lagging replicas, which may be unable to remove keys.
    fn send(
        &mut self,
        local: &LocalDeployment<'_>,
        is_selected: impl Fn(&NodeDir) -> bool,
    ) -> Result<ClockReportsByPort, Error> {
        self.0.serial += 1;
        let nodes: Vec<_> = servers(local).filter(|node| is_selected(node)).collect();
        for node in &nodes {
            self.0
                .write(&node.path)
                .map_err(|error| Error::file("write", ClockShiftRequest::path(&node.path), error))?;
        }
        for node in &nodes {
            // Ignore errors: a stopped node cannot be signaled, but it reads the file at startup.
            let _ = process::signal(node, Signal::SIGUSR2);
        }
        let mut reports = ClockReportsByPort::new();
        for node in nodes {
            let condition = format!("{} to finish its command or script and set its clock", node.address());
            wait_for(&condition, TIMEOUT_MS, local.interrupt, || {
                let report = ClockShiftReport::read(&node.path)
                    .map_err(|error| Error::file("read", ClockShiftReport::path(&node.path), error))?;
                if report.serial == self.0.serial {
                    let is_replica = report.master_port != 0;
                    let faults = faults::of(node);
                    if !(faults.is_isolated || is_replica && faults.is_replication_paused) {
                        reports.insert(node.port, report);
                    }
                    return Ok(Some(()));
                }
                Ok((ProcessState::of(node) != ProcessState::Running).then_some(()))
            })?;
        }
        Ok(reports)
    }
}

/// Fails unless every server has a test clock. Servers are told about a new offset with SIGUSR2, which would kill one
/// that does not handle it.
fn require_test_clocks(local: &LocalDeployment<'_>) -> Result<(), Error> {
    match servers(local).find(|node| !ClockShiftReport::path(&node.path).exists()) {
        Some(node) => Err(Error::refused(&node.address(), "does not support advancing time")),
        None => Ok(()),
    }
}

fn servers<'a>(local: &'a LocalDeployment<'_>) -> impl Iterator<Item = &'a NodeDir> {
    local.dir.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel)
}

/// Returns the ports of the servers that may still have expired keys.
fn unfinished(reports: &ClockReportsByPort) -> Vec<u16> {
    let lags = |report: &ClockShiftReport| {
        reports.get(&report.master_port).is_some_and(|master| report.repl_offset < master.repl_offset)
    };
    reports.iter().filter(|(_, report)| report.is_held || lags(report)).map(|(&port, _)| port).collect()
}
