//! What a monitored server's [`Recovery`] state means for its Sentinels.

use crate::notice::MonitoredServerStatus;
use crate::watch::StartRole;
use recovery::{Facts, MissingWrites, Recovery};

impl StartRole {
    /// Requires: the dataset is loaded.
    pub fn of(recovery: &Recovery) -> StartRole {
        if recovery.is_replica() {
            StartRole::Replica
        } else {
            StartRole::Master {
                candidates: recovery.possible_successors(),
                may_lack_writes: recovery.missing_writes() != MissingWrites::None,
            }
        }
    }
}

impl MonitoredServerStatus {
    /// Fills in the fields that describe the dataset.
    pub fn describe_dataset(&mut self, recovery: &Recovery, facts: &Facts, is_loading: bool) {
        self.was_master = recovery.is_former_master();
        self.is_stopped_cache = recovery.is_stopped_cache();
        self.is_planned_start = recovery.is_planned_start(facts.now_ms);
        self.accepted = recovery.accepted_run();
        self.may_lack_latest = recovery.missing_own_writes() == MissingWrites::Latest;
        self.may_lack_data = recovery.missing_own_writes() == MissingWrites::Any
            || is_loading && !recovery.is_replica() && !facts.has_aof;
        self.started_empty = self.may_lack_data && !is_loading && !recovery.lineage(facts).has_keys;
        self.offset = facts.offset;
    }
}
