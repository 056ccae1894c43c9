//! Types shared by [atomic](super::atomic) and [key-by-key](super::batches) slot migration.

use crate::cluster::ConnectedCluster;
use crate::event::EventCallback;
use crate::keys::KeyMigrationOptions;
use common::approval::PlanApproval;
use common::clock::wait_for;
use common::{Error, InterruptCounter};

pub const GOSSIP_TIMEOUT_MS: u64 = 30_000;

/// A set of slots to migrate. `source` and `target` are indexes into `ConnectedCluster::members`.
pub struct SlotMove {
    pub source: usize,
    pub target: usize,
    /// In ascending order.
    pub slots: Vec<u16>,
    /// The number of keys in each slot, before the move.
    pub keys: Vec<u64>,
}

impl SlotMove {
    pub fn key_count(&self) -> u64 {
        self.keys.iter().copied().fold(0, u64::saturating_add)
    }
}

pub struct SlotMover<'a> {
    pub approval: &'a PlanApproval,
    pub options: KeyMigrationOptions,
    pub interrupt: &'a InterruptCounter,
    pub observer: EventCallback<'a>,
}

impl SlotMover<'_> {
    /// Waits until the nodes know each other as masters, and the target knows the config epoch of the source. Otherwise
    /// the target could claim the slots with too low an epoch, lose them again, and delete their keys.
    pub(super) fn wait_until_mutually_known(
        &self,
        cluster: &mut ConnectedCluster,
        source: usize,
        target: usize,
    ) -> Result<(), Error> {
        let [source, target] = cluster.pair(source, target);
        let condition =
            format!("{} and {} to be ready for a migration", source.node.address, target.node.address);
        wait_for(&condition, GOSSIP_TIMEOUT_MS, self.interrupt, || {
            for member in [&mut *source, &mut *target] {
                member.reread()?;
                if !member.node.is_master() {
                    return Err(Error::not_ready(&member.node.address, "has become a replica"));
                }
            }
            let known = target.view.by_id(&source.node.id).filter(|line| line.is_master());
            let knows_epoch = known.is_some_and(|line| line.config_epoch >= source.node.config_epoch);
            // Wait until the target serves clients, unless the source is not serving either. A master that has just
            // joined rejects clients for a few seconds, including those redirected from the source.
            let is_ready = target.facts.is_cluster_ok() || !source.facts.is_cluster_ok();
            Ok((is_ready && knows_epoch && source.knows_master(&target.node.id)).then_some(()))
        })
    }
}
