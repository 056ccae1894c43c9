//! Computes the data that a cluster operation would destroy. An operation lists these losses in the plan that the user
//! approves. Just before each destructive step, it computes them again to check that the approval still covers them.
//!
//! **Invariant:** a slot is considered unowned only if every master known to any member has answered. All views may be
//! stale: a master can receive slots and stop before any other node has recorded that.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::{functions, keys};
use client::topology::{ClusterNode, MigrationDirection};
use common::approval::{AffectedData, DataLoss, KeySelection, LossKind};
use std::collections::BTreeSet;
use survey::{Error, InSyncStatus};

/// Slots whose keys may exist only on an unreachable node.
pub struct SlotsAtRisk {
    /// The node's index in [`ConnectedCluster::absent`].
    pub absent: usize,
    pub slots: BTreeSet<u16>,
    pub reason: &'static str,
}

impl SlotsAtRisk {
    fn loss(self, cluster: &ConnectedCluster) -> DataLoss {
        DataLoss::deletion(
            &cluster.absent[self.absent].node.address,
            AffectedData::Keys(KeySelection::of_slots(self.slots)),
            None,
        )
    }
}

pub fn stakes(cluster: &mut ConnectedCluster) -> Vec<SlotsAtRisk> {
    let ids: Vec<String> = cluster.absent.iter().map(|absent| absent.node.id.clone()).collect();
    let owned: Vec<BTreeSet<u16>> = ids.iter().map(|id| last_owned(cluster, id)).collect();
    let mut unexplained = BTreeSet::from_iter(cluster.uncovered());
    unexplained.retain(|slot| !owned.iter().any(|slots| slots.contains(slot)));
    let mut stakes = Vec::new();
    for (absent, (id, slots)) in ids.iter().zip(owned).enumerate() {
        stakes.push(SlotsAtRisk { absent, slots, reason: "no replica has taken its slots" });
        stakes.push(SlotsAtRisk {
            absent,
            slots: migrating_to(cluster, id),
            reason: "it is the target of a migration",
        });
        if cluster.lines_of(id).any(ClusterNode::is_master) {
            let reason = "it may own the slots that no other master claims";
            stakes.push(SlotsAtRisk { absent, slots: unexplained.clone(), reason });
        }
    }
    stakes.retain(|stake| !stake.slots.is_empty());
    stakes
}

/// Returns the slots that any member attributes to node `id`, except those that a member claims with an equal or higher
/// config epoch.
fn last_owned(cluster: &ConnectedCluster, id: &str) -> BTreeSet<u16> {
    let claims = cluster.claims();
    let mut slots = BTreeSet::new();
    for line in cluster.lines_of(id) {
        let is_older = |member| cluster.node(member).config_epoch < line.config_epoch;
        slots.extend(line.each_slot().filter(|&slot| claims[usize::from(slot)].is_none_or(is_older)));
    }
    slots
}

/// Returns the slots being migrated to the unreachable node `id`. Empty if another master has replaced that node.
fn migrating_to(cluster: &mut ConnectedCluster, id: &str) -> BTreeSet<u16> {
    let open = cluster.members.iter().flat_map(|member| &member.node.open_slots);
    let open = open.filter(|open| open.direction == MigrationDirection::Migrating && open.peer == id);
    let slots: Vec<u16> = open.map(|open| open.slot).collect();
    if slots.is_empty() || cluster.successor(id).is_some() || has_other_receiver(cluster, &slots) {
        return BTreeSet::new();
    }
    slots.into_iter().collect()
}

/// Whether a master is importing one of the slots, or has keys in one without owning it. Such a master must have
/// replaced the original migration target.
fn has_other_receiver(cluster: &mut ConnectedCluster, slots: &[u16]) -> bool {
    cluster.members.iter_mut().filter(|member| member.node.is_master()).any(|master| {
        let foreign: Vec<u16> = slots.iter().copied().filter(|&slot| !master.node.owns(slot)).collect();
        let mut open = master.node.open_slots.iter();
        open.any(|open| open.direction == MigrationDirection::Importing && foreign.contains(&open.slot))
            || keys::count(master, &foreign).is_ok_and(|counts| counts.iter().any(|&keys| keys > 0))
    })
}

/// Returns the data that would be lost by repairing `slots` without the unreachable nodes.
pub fn of_repair(cluster: &mut ConnectedCluster, slots: &[u16]) -> Vec<DataLoss> {
    let mut losses = Vec::new();
    for mut stake in stakes(cluster) {
        stake.slots = slots.iter().copied().filter(|slot| stake.slots.contains(slot)).collect();
        if !stake.slots.is_empty() {
            losses.push(stake.loss(cluster));
        }
    }
    losses
}

/// Fails if a replica of a lost master holds the keys of unowned slots. If the slots were assigned to another master,
/// the replica would start to follow that master and discard those keys.
pub fn require_no_copy(cluster: &mut ConnectedCluster) -> Result<(), Error> {
    let uncovered = cluster.uncovered();
    let mut copies = Vec::new();
    for replica in 0..cluster.members.len() {
        let master = cluster.node(replica).master.clone();
        let Some(master) = master.filter(|id| cluster.find_master(id).is_none()) else { continue };
        let follows_owner =
            last_owned(cluster, &master).iter().any(|slot| uncovered.binary_search(slot).is_ok());
        let member = &mut cluster.members[replica];
        if follows_owner || keys::count(member, &uncovered)?.iter().any(|&keys| keys > 0) {
            copies.push((replica, master, member.in_sync().status));
        }
    }
    let best = copies.into_iter().min_by_key(|(_, _, status)| *status != InSyncStatus::Member);
    let Some((replica, master, status)) = best else { return Ok(()) };
    let mut reason = format!(
        "has the keys of {}: promote it first, with 'balas cluster recover' or CLUSTER FAILOVER TAKEOVER",
        cluster.nodes().find(|node| node.id == master).map_or(master, |node| node.address.to_string())
    );
    if status == InSyncStatus::Outside {
        reason += ". It is outside the in-sync set, so this can lose acknowledged writes";
    }
    Err(Error::not_ready(&cluster.node(replica).address, reason))
}

/// Returns the data that would be lost if a member dropped its dataset, as it does when reset or given a new master.
pub fn of_dataset(cluster: &mut ConnectedCluster, member: usize) -> Result<Option<DataLoss>, Error> {
    let info = cluster.members[member].client.info()?;
    let node = cluster.node(member).clone();
    if info.keys() == 0 {
        return Ok(None);
    }
    let is_copy = match node.master.as_deref().map(|id| cluster.successor(id)) {
        None => false,
        // A disconnected replica of an empty master may have the only copy, because the master may have restarted
        // without its files.
        Some(Some(master)) => {
            info.is_linked()
                || cluster.node(master).slots.is_empty()
                || cluster.members[master].client.info()?.keys() > 0
        }
        Some(None) => cluster.uncovered().is_empty(),
    };
    let data = if is_copy { AffectedData::Copy } else { AffectedData::Keys(KeySelection::all()) };
    Ok(Some(DataLoss::deletion(&node.address, data, Some(info.keys()))))
}

/// Returns the data lost if a node is removed right now and its replicas are reassigned.
pub fn of_removal(cluster: &mut ConnectedCluster, id: &str) -> Result<Vec<DataLoss>, Error> {
    let own = stakes(cluster).into_iter().filter(|stake| cluster.absent[stake.absent].node.id == id);
    let mut losses: Vec<DataLoss> = own.map(|stake| stake.loss(cluster)).collect();
    for member in cluster.find(id).into_iter().chain(cluster.replicas_of(id)) {
        losses.extend(of_dataset(cluster, member)?);
    }
    Ok(losses)
}

/// Returns the function libraries on `node` that would be overwritten with different code by copying the libraries of
/// `source`. If `node` is to become a replica of `source` (`as_replica`), it also loses those that `source` lacks.
pub fn of_libraries(
    node: &mut ConnectedNode,
    source: &mut ConnectedNode,
    as_replica: bool,
) -> Result<Vec<DataLoss>, Error> {
    let (own, new) = match functions::libraries(node).and_then(|own| Ok((own, functions::libraries(source)?)))
    {
        // Report no losses if our user is not allowed to list functions.
        Err(error) if error.is_reply() => return Ok(Vec::new()),
        both => both?,
    };
    let loss = |(name, code): (Vec<u8>, Vec<u8>)| {
        let effect = match new.get(&name) {
            Some(other) => (*other != code).then_some(LossKind::Overwrite),
            None => as_replica.then_some(LossKind::Delete),
        };
        Some(DataLoss {
            node: node.node.address.clone(),
            effect: effect?,
            data: AffectedData::Library(name),
            keys: None,
        })
    };
    Ok(own.into_iter().filter_map(loss).collect())
}
