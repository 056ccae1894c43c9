//! Waits until the masters of a local deployment are protected against a single failure, as far as their settings and
//! the other nodes allow. A master begins to wait for a replica shortly after the replica has synced.

use super::status::with_short_timeout;
use client::{Address, Client, ConnectConfig, InfoReply};
use common::clock::{POLL_MS, wait_until_solved};
use common::{Error, InterruptCounter, print_error};
use local::dir::{DeploymentDir, LocalNodeRole};
use local::faults;
use survey::machines::MASTERS_MIN;
use survey::{FailoverProtection, ProtectionCause};

/// A replica that was dropped repeatedly must keep up for some seconds before its master waits for it again.
pub(crate) const TIMEOUT_MS: u64 = 10_000;

/// Does nothing while a node is down or has a fault. A timeout only prints a note, because the nodes serve clients.
pub(crate) fn wait(
    dir: &DeploymentDir,
    auth: &ConnectConfig,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    if dir.nodes.len() == 1
        || !dir.nodes.iter().all(|node| faults::is_reachable(node) && !faults::has_any(node))
    {
        return Ok(());
    }
    let auth = with_short_timeout(auth);
    let check = || first_pending(dir, &auth).map_or(Ok(()), Err);
    match wait_until_solved("failover protection", timeout_ms, POLL_MS, interrupt, check) {
        Err(error @ Error::TimedOut { .. }) => {
            print_error!("note: {error}");
            Ok(())
        }
        result => result,
    }
}

/// Describes a master whose protection is going to improve. Nodes that do not reply to INFO are ignored.
fn first_pending(dir: &DeploymentDir, auth: &ConnectConfig) -> Option<String> {
    let info = |address: &Address| Client::open(address, auth).ok()?.info().ok();
    let servers =
        dir.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel).map(|node| node.address());
    let masters: Vec<(Address, InfoReply)> = servers
        .filter_map(|address| info(&address).filter(InfoReply::is_master).map(|info| (address, info)))
        .collect();
    let has_voters = || {
        let mut sentinels = dir.sentinels().peekable();
        if sentinels.peek().is_some() {
            return sentinels.all(|address| info(&address).is_some_and(|info| info.is_balas()));
        }
        let is_voter = |(address, info): &&(Address, InfoReply)| {
            FailoverProtection::of(info).is_some() && has_slots(address, auth)
        };
        masters.iter().filter(is_voter).count() >= MASTERS_MIN.max(masters.len() / 2 + 1)
    };
    masters.iter().find_map(|(address, info)| {
        let protection = FailoverProtection::of(info)?;
        let is_pending = match protection.cause? {
            // A local replica seems distant only until the master has measured a round trip without load.
            ProtectionCause::CatchingUp | ProtectionCause::Distant => true,
            ProtectionCause::Disconnected | ProtectionCause::Unconfirmed => true,
            ProtectionCause::NoVoters => has_voters(),
            _ => false,
        };
        is_pending.then(|| format!("{address}: {}", protection.reason()))
    })
}

fn has_slots(master: &Address, auth: &ConnectConfig) -> bool {
    let view =
        Client::open(master, auth).ok().and_then(|mut client| operations::cluster::view_of(&mut client).ok());
    view.is_some_and(|view| view.myself().is_some_and(|node| node.slot_count() > 0))
}
