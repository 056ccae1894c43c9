//! Verifies that each slot has the same master before and after the snapshots begin. If a slot moved in between, its
//! keys could be missing from every file.

use super::source::can_pause;
use crate::deployment::{
    ALL_SLOTS, Deployment, Shard, ShardLayout, check_is_master, check_no_open_slot, with_short_timeout,
};
use client::topology::{MigrationDirection, SlotRange, TopologyView};
use client::{Address, Client, ConnectConfig};
use common::Error;
use common::parallel::in_parallel;
use operations::cluster::view_of;
use survey::DeploymentKind;

/// A record of slot ownership, used to detect changes. The default value checks nothing.
#[derive(Default)]
pub(crate) struct SlotOwnership {
    auth: ConnectConfig,
    masters: Vec<Address>,
    view: Option<TopologyView>,
    /// The state that each master reported at the first check.
    claims: Vec<MasterState>,
    /// Whether to probe the masters for pause support. Probing requires permission to run REPLCONF.
    wants_pause: bool,
    /// Whether all masters support REPLCONF BACKUP-PAUSE.
    pub can_pause: bool,
}

#[derive(PartialEq)]
struct MasterState {
    run_id: String,
    /// The master's config epoch. A change reveals a migration even if the slot has since moved back.
    config_epoch: u64,
    can_pause: bool,
}

impl SlotOwnership {
    pub(crate) fn check(
        deployment: &Deployment,
        layout: &ShardLayout,
        wants_pause: bool,
    ) -> Result<SlotOwnership, Error> {
        if deployment.kind == DeploymentKind::Standalone {
            return Ok(SlotOwnership::default());
        }
        let masters = layout.shards.iter().map(|shard| shard.master.clone()).collect();
        let mut owners = SlotOwnership {
            auth: deployment.auth().clone(),
            masters,
            view: layout.view.clone(),
            wants_pause,
            ..SlotOwnership::default()
        };
        owners.claims = owners.ask()?;
        owners.can_pause = owners.claims.iter().all(|claim| claim.can_pause);
        Ok(owners)
    }

    pub(crate) fn check_again(&self) -> Result<(), Error> {
        match self.ask()?.iter().zip(&self.claims).position(|(now, before)| now != before) {
            Some(at) => Err(Error::not_ready(&self.masters[at], "has restarted or its slots have changed")),
            None => self.check_masters_without_slots(),
        }
    }

    fn ask(&self) -> Result<Vec<MasterState>, Error> {
        in_parallel(&self.masters, |address| {
            let mut client = Client::open(address, &self.auth)?;
            let info = client.info()?;
            check_is_master(address, &info)?;
            let config_epoch = match &self.view {
                Some(agreed) => {
                    let view = view_of(&mut client)?;
                    check_no_open_slot(address, &view)?;
                    let is_listed = |id| agreed.by_id(id).is_some_and(|node| node.address == *address);
                    let myself =
                        view.myself().filter(|node| is_listed(&node.id) && view.owners() == agreed.owners());
                    myself.ok_or_else(|| disagrees(address))?.config_epoch
                }
                None => 0,
            };
            Ok(MasterState {
                run_id: info.run_id().to_owned(),
                config_epoch,
                can_pause: self.wants_pause && can_pause(&mut client, &info)?,
            })
        })
    }

    /// Fails if a master that was listed without slots reports having some. Each is asked directly, because a
    /// migration's target learns of its new slots before the other nodes do.
    fn check_masters_without_slots(&self) -> Result<(), Error> {
        let nodes = self.view.iter().flat_map(TopologyView::members);
        let masters = nodes.filter(|node| node.is_master() && node.slots.is_empty() && !node.is_suspected());
        in_parallel(masters, |node| {
            let view = Client::open(&node.address, &with_short_timeout(&self.auth))
                .ok()
                .and_then(|mut client| view_of(&mut client).ok());
            let has_slots = view.is_some_and(|view| view.myself().is_some_and(|node| !node.slots.is_empty()));
            if has_slots { Err(disagrees(&node.address)) } else { Ok(()) }
        })
        .map(drop)
    }
}

fn disagrees(address: &Address) -> Error {
    Error::not_ready(
        address,
        "reports different slot owners, which is normal shortly after a failover or migration",
    )
}

/// Returns a layout whose only shard is the seed node. In a cluster, the layout covers the slots of the node's shard,
/// plus any slots that the node is importing in a key-by-key migration.
pub(crate) fn of_one_node(deployment: &Deployment) -> Result<ShardLayout, Error> {
    let master = deployment.seed.clone();
    let mut slots = vec![ALL_SLOTS];
    if deployment.kind == DeploymentKind::Cluster {
        let view = view_of(&mut Client::open(&master, deployment.auth())?)?;
        let myself = view.myself().ok_or_else(|| Error::invalid_view(&master))?;
        let imported =
            myself.open_slots.iter().filter(|open| open.direction == MigrationDirection::Importing);
        let owned = view.master_of(myself).unwrap_or(myself).each_slot();
        slots = SlotRange::join(
            owned.chain(imported.map(|open| open.slot)).collect::<std::collections::BTreeSet<_>>(),
        );
    }
    Ok(ShardLayout { shards: vec![Shard { master, slots }], view: None })
}
