//! Waits until failovers, gossip and atomic migrations have ended, so that the state of the cluster can be trusted.

use super::cluster::{Cluster, Member};
use super::keys;
use crate::clock::wait_until_solved;
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::migration::Entry;
use crate::survey::InSyncStatus;
use client::topology::Direction;
use std::collections::BTreeMap;

/// Enough for a failover with the default `cluster-node-timeout`, and a second election.
pub const PATIENCE_MS: u64 = 60_000;
const PAUSE_MAX_MS: u64 = 500;

/// Reloads the cluster until `obstacle` returns nothing. After the timeout, the error contains its last text.
pub fn wait_until(
    cluster: &mut Cluster,
    timeout_ms: u64,
    interrupt: &Interrupt,
    mut obstacle: impl FnMut(&mut Cluster) -> Option<String>,
) -> Result<(), Error> {
    wait_until_solved("the cluster", timeout_ms, PAUSE_MAX_MS, interrupt, || {
        cluster.reload().map_err(|error| error.to_string())?;
        obstacle(cluster).map_or(Ok(()), Err)
    })
}

/// Returns the reason why slots cannot be moved or repaired at the moment. Open slots are no reason.
pub fn obstacle(cluster: &mut Cluster) -> Option<String> {
    missing_master(cluster)
        .or_else(|| role_in_dispute(cluster))
        .or_else(|| slot_in_dispute(cluster))
        .or_else(|| waiting_master(cluster))
        .or_else(|| atomic_migration(cluster))
}

/// Like [`obstacle`], but all members must also agree about all slots.
pub fn disagreement(cluster: &mut Cluster) -> Option<String> {
    let slots =
        |cluster: &Cluster| (!cluster.agrees_about_slots()).then(|| "the nodes disagree about slots".into());
    obstacle(cluster).or_else(|| slots(cluster))
}

/// Describes an absent node that may have keys which no member has.
pub fn missing_master(cluster: &mut Cluster) -> Option<String> {
    let claims = cluster.claims();
    let is_unclaimed = |slot: u16| claims[usize::from(slot)].is_none();
    if let Some(owner) = cluster.absent.iter().find(|absent| absent.node.each_slot().any(is_unclaimed)) {
        return Some(format!("{}, and no replica has taken its slots", owner.error));
    }
    let mut slots_by_target: BTreeMap<usize, Vec<u16>> = BTreeMap::new();
    for open in cluster.members.iter().flat_map(|member| &member.node.open_slots) {
        if open.direction == Direction::Migrating
            && let Some(target) = cluster.absent.iter().position(|absent| absent.node.id == open.peer)
            && cluster.successor(&open.peer).is_none()
        {
            slots_by_target.entry(target).or_default().push(open.slot);
        }
    }
    let (target, _) = slots_by_target.into_iter().find(|(_, slots)| !has_other_receiver(cluster, slots))?;
    Some(format!("{}, and it is the target of a migration", cluster.absent[target].error))
}

/// Whether a master imports one of the slots, or has its keys without owning it. It has then replaced their target.
fn has_other_receiver(cluster: &mut Cluster, slots: &[u16]) -> bool {
    cluster.members.iter_mut().filter(|member| member.node.is_master()).any(|master| {
        let foreign: Vec<u16> = slots.iter().copied().filter(|&slot| !master.node.owns(slot)).collect();
        let mut open = master.node.open_slots.iter();
        open.any(|open| open.direction == Direction::Importing && foreign.contains(&open.slot))
            || keys::count(master, &foreign).is_ok_and(|counts| counts.iter().any(|&keys| keys > 0))
    })
}

/// Describes a synchronous master that serves no keys. After a restart, it can lack keys that a replica has.
fn waiting_master(cluster: &mut Cluster) -> Option<String> {
    cluster.members.iter_mut().filter(|member| member.node.slot_count() > 0).find_map(|master| {
        let in_sync = Some(master.in_sync()).filter(|in_sync| in_sync.status == InSyncStatus::Waiting)?;
        let reason = in_sync.warning.map(|warning| format!(": {warning}")).unwrap_or_default();
        Some(format!("{} serves no keys{reason}", master.node.address))
    })
}

/// Describes a running atomic migration. Its slots are about to change their owner, and its target counts their keys.
fn atomic_migration(cluster: &mut Cluster) -> Option<String> {
    cluster.members.iter_mut().filter(|member| member.node.is_master()).find_map(|master| {
        let entry = master.migrations().ok()?.into_iter().find(Entry::is_running)?;
        let verb = if entry.is_export { "exports" } else { "imports" };
        Some(format!("{} {verb} {} slots ({})", master.node.address, entry.slot_count(), entry.state))
    })
}

fn role_in_dispute(cluster: &Cluster) -> Option<String> {
    cluster.members.iter().find_map(|Member { node, .. }| {
        let has_other_role = |observer: &&Member| match observer.view.by_id(&node.id) {
            Some(line) => line.is_master() != node.is_master(),
            None => node.slot_count() > 0,
        };
        let observer = cluster.members.iter().find(has_other_role)?;
        Some(format!("{} does not know the role of {}", observer.node.address, node.address))
    })
}

/// Describes a slot that two masters claim. Their config epochs decide between them.
fn slot_in_dispute(cluster: &Cluster) -> Option<String> {
    let claims = cluster.claims();
    cluster.masters().into_iter().find_map(|master| {
        let slot =
            cluster.node(master).each_slot().find(|&slot| claims[usize::from(slot)] != Some(master))?;
        Some(format!("two masters claim slot {slot}"))
    })
}
