//! Invariants for each master, checked after each call in debug builds.

use super::failover::FailoverStage;
use super::instance::MonitoredMaster;

impl MonitoredMaster {
    pub(super) fn assert_invariants(&self) {
        debug_assert!(
            self.early_reason.is_none() || self.server.down.is_down,
            "a master that must be replaced early counts as up"
        );
        debug_assert!(!self.is_overdue || self.server.down.is_down, "an overdue master counts as up");
        let Some(failover) = &self.failover else { return };
        debug_assert!(
            failover.promoted().is_none_or(|address| self.replicas.contains_key(address)),
            "an unknown server is promoted"
        );
        match failover.stage {
            FailoverStage::WaitStart => {}
            FailoverStage::ReconfigureReplicas(_) => {
                debug_assert!(
                    self.config_epoch >= failover.epoch,
                    "a new master is announced with an old epoch"
                );
            }
            FailoverStage::SelectReplica
            | FailoverStage::SendReplicaofNoOne(_)
            | FailoverStage::WaitPromotion(_) => {
                debug_assert!(self.vote.epoch >= failover.epoch, "a leader can still vote in its epoch");
            }
        }
    }
}
