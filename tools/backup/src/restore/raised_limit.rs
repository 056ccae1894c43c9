//! Cleans up after older releases, which raised `maxmemory` during a restore and left it raised if interrupted.

use super::memory::{overshoot_bytes, usable_bytes};
use super::target::RestoreTarget;
use crate::deployment::online_replicas;
use client::Client;
use serde::{Deserialize, Serialize};
use survey::Error;

/// A node's original `maxmemory`, from an older release's checkpoint.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OriginalMaxmemory {
    node: String,
    bytes: u64,
    is_percentage: bool,
}

/// Restores the original limits. Any client could forge a checkpoint, so a node is changed only if it belongs to the
/// target and its `maxmemory` is exactly the value that an older release would have set.
pub(super) fn set_back(target: &RestoreTarget, limits: &[OriginalMaxmemory]) -> Result<(), Error> {
    let replicas = target.masters.iter().flat_map(|master| online_replicas(&master.info));
    for node in replicas.chain(target.masters.iter().map(|master| master.address().clone())) {
        let Some(limit) = limits.iter().find(|limit| limit.node == node.to_string()) else { continue };
        let mut client = Client::open(&node, target.auth())?;
        let info = client.info()?;
        let normal = limit.bytes;
        let raise = overshoot_bytes(normal).min(usable_bytes(&info).saturating_sub(normal) / 2);
        if normal > 0 && info.number("maxmemory") == Some(normal + raise) {
            let percent = normal.saturating_mul(100).div_ceil(usable_bytes(&info));
            let value = if limit.is_percentage { format!("{percent}%") } else { normal.to_string() };
            client.request(&["CONFIG", "SET", "maxmemory", &value])?;
            common::print_line!("Set maxmemory on {node} back to {value}. An earlier restore had raised it.");
        }
    }
    Ok(())
}
