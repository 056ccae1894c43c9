//! Computes the data that a cluster operation would destroy. An operation lists these losses in the plan that the user
//! approves. Just before each destructive step, it computes them again to check that the approval still covers them.
//!
//! **Invariant:** a slot is considered unowned only if every master known to any member has answered. All views may be
//! stale: a master can receive slots and stop before any other node has recorded that.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::functions;
use crate::observed::ObservedCluster;
use client::topology::{ClusterNode, MigrationDirection};
use common::approval::{AffectedData, DataLoss, KeySelection, LossKind};
use common::{Error, print_line};
use std::collections::BTreeSet;
use survey::InSyncStatus;

/// Slots whose keys may exist only on an unreachable node.
pub struct SlotsAtRisk {
    /// The node's index in [`ObservedCluster::absent`].
    pub absent: usize,
    pub slots: BTreeSet<u16>,
    pub reason: &'static str,
}

impl SlotsAtRisk {
    fn loss<C>(self, cluster: &ObservedCluster<C>) -> DataLoss {
        DataLoss::deletion(
            &cluster.absent[self.absent].node.address,
            AffectedData::Keys(KeySelection::of_slots(self.slots)),
            None,
        )
    }
}

pub fn stakes<C>(cluster: &ObservedCluster<C>) -> Vec<SlotsAtRisk> {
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
fn last_owned<C>(cluster: &ObservedCluster<C>, id: &str) -> BTreeSet<u16> {
    let claims = cluster.claims();
    let mut slots = BTreeSet::new();
    for line in cluster.lines_of(id) {
        let is_older = |member| cluster.node(member).config_epoch < line.config_epoch;
        slots.extend(line.each_slot().filter(|&slot| claims[usize::from(slot)].is_none_or(is_older)));
    }
    slots
}

/// Returns the slots being migrated to the unreachable node `id`. Empty if another master has replaced that node.
fn migrating_to<C>(cluster: &ObservedCluster<C>, id: &str) -> BTreeSet<u16> {
    let slots = cluster.migrating_to(id);
    // A master that is importing one of the slots, or has keys in one without owning it, must have replaced the target.
    let masters = cluster.members.iter().filter(|member| member.node.is_master());
    let open =
        masters.flat_map(|master| master.node.open_slots.iter().filter(|open| !master.node.owns(open.slot)));
    let imported = open.filter(|open| open.direction == MigrationDirection::Importing).map(|open| open.slot);
    let is_received =
        imported.chain(cluster.received_slots.iter().copied()).any(|slot| slots.contains(&slot));
    if is_received || cluster.successor(id).is_some() { BTreeSet::new() } else { slots.into_iter().collect() }
}

/// Returns the data that would be lost by repairing `slots` without the unreachable nodes.
pub fn of_repair<C>(cluster: &ObservedCluster<C>, slots: &[u16]) -> Vec<DataLoss> {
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
        if follows_owner || member.count_keys(&uncovered)?.iter().any(|&keys| keys > 0) {
            copies.push((replica, master, member.facts.in_sync().status));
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
pub fn of_dataset<C>(cluster: &ObservedCluster<C>, member: usize) -> Option<DataLoss> {
    let (node, info) = (cluster.node(member), &cluster.members[member].facts.info);
    let is_copy = match node.master.as_deref().map(|id| cluster.successor(id)) {
        None => false,
        // A disconnected replica of an empty master may have the only copy, because the master may have restarted
        // without its files.
        Some(Some(master)) => {
            info.is_linked()
                || cluster.node(master).slots.is_empty()
                || cluster.members[master].facts.info.keys() > 0
        }
        Some(None) => cluster.uncovered().is_empty(),
    };
    let data = if is_copy { AffectedData::Copy } else { AffectedData::Keys(KeySelection::all()) };
    (info.keys() > 0).then(|| DataLoss::deletion(&node.address, data, Some(info.keys())))
}

/// Returns the data lost if a node is removed right now and its replicas are reassigned.
pub fn of_removal<C>(cluster: &ObservedCluster<C>, id: &str) -> Vec<DataLoss> {
    let own = stakes(cluster).into_iter().filter(|stake| cluster.absent[stake.absent].node.id == id);
    let members = cluster.find(id).into_iter().chain(cluster.replicas_of(id));
    own.map(|stake| stake.loss(cluster))
        .chain(members.filter_map(|member| of_dataset(cluster, member)))
        .collect()
}

/// Returns the function libraries on `node` that would be overwritten with different code by copying the libraries of
/// `source`. If `node` is to become a replica of `source` (`as_replica`), it also loses those that `source` lacks.
pub fn of_libraries(
    node: &mut ConnectedNode,
    source: &mut ConnectedNode,
    as_replica: bool,
) -> Result<Vec<DataLoss>, Error> {
    let (own, new) = match (functions::libraries(node)?, functions::libraries(source)?) {
        (Ok(own), Ok(new)) => (own, new),
        (Err(refusal), _) | (_, Err(refusal)) => {
            print_line!("Warning: {} may lose function libraries. {refusal}", node.node.address);
            return Ok(Vec::new());
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::example;

    #[test]
    fn the_keys_of_a_replica_are_a_copy_only_if_its_master_is_known_to_have_keys() {
        const UNLINKED: &str = "master_link_status:down db0:keys=2";
        for (master, replica, loss) in [
            ("db0:keys=2", "db0:keys=2", "its copy of a master's keys (up to 2)"),
            ("db0:keys=2", UNLINKED, "its copy of a master's keys (up to 2)"),
            ("", UNLINKED, "keys in all databases (up to 2)"),
            ("silent", UNLINKED, "keys in all databases (up to 2)"),
            ("refused", "db0:keys=2", "keys in all databases (up to 2)"),
        ] {
            let losses = of_removal(&example::cluster([master, replica, ""]), "b");
            let texts = Vec::from_iter(losses.iter().map(DataLoss::to_string));
            assert_eq!(texts, [format!("Deletes on h:2: {loss}")], "{master}, {replica}");
        }
    }

    #[test]
    fn an_absent_master_has_the_only_copy_of_its_slots() {
        for state in ["silent", "refused", "failed"] {
            let losses = of_removal(&example::cluster(["", "", state]), "c");
            assert_eq!(losses[0].to_string(), "Deletes on h:3: keys in all databases, in slots 100-16383");
        }
    }
}
