//! A Sentinel's status, for INFO and metrics.

use super::event::Cx;
use super::instance::MonitoredMaster;
use super::{QuorumCheck, SentinelGlobals, SentinelMachine, SimulatedFailures};
use crate::settings::Epoch;

pub struct SentinelSummary {
    /// How long the Sentinel has been in TILT mode, or `None` if it is not in TILT mode.
    pub tilt_ms: Option<i64>,
    /// The number of `+tilt` events.
    pub tilts: u64,
    pub simulated: SimulatedFailures,
    pub masters: Vec<MasterSummary>,
}

pub struct MasterSummary {
    pub name: String,
    /// `ok`, `sdown` or `odown`.
    pub status: &'static str,
    /// The address, as `host:port`.
    pub address: String,
    /// The time since the master's last valid reply to PING.
    pub silent_ms: i64,
    pub replicas: usize,
    /// The number of replicas that are announced and not down.
    pub usable_replicas: usize,
    /// The number of Sentinels, including this one.
    pub sentinels: usize,
    pub quorum_check: QuorumCheck,
    pub quorum: usize,
    pub down_after_ms: i64,
    pub failover_timeout_ms: i64,
    pub parallel_syncs: i64,
    pub config_epoch: Epoch,
    pub failovers: FailoverStats,
}

/// Statistics for one master's failovers, whether this Sentinel led or only observed them.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailoverStats {
    pub count: u64,
    pub total_ms: i64,
    pub last: Option<LastFailover>,
}

#[derive(Clone, Copy, Debug)]
pub struct LastFailover {
    /// The time from the last valid reply of the old master to the switch.
    pub took_ms: i64,
    pub ended_unix_ms: i64,
}

impl FailoverStats {
    pub(super) fn add(&mut self, took_ms: i64, ended_unix_ms: i64) {
        self.count += 1;
        self.total_ms += took_ms;
        self.last = Some(LastFailover { took_ms, ended_unix_ms });
    }
}

impl SentinelMachine {
    pub fn summary(&self, cx: &Cx<'_>) -> SentinelSummary {
        SentinelSummary {
            tilts: self.shared.tilt.count,
            tilt_ms: self.shared.tilt.since_ms.map(|since_ms| cx.steady_ms - since_ms),
            simulated: self.shared.simulated,
            masters: self.masters.values().map(|master| master.summary(cx, &self.shared)).collect(),
        }
    }
}

impl MonitoredMaster {
    fn summary(&self, cx: &Cx<'_>, shared: &SentinelGlobals) -> MasterSummary {
        let address = &self.profile.address;
        let options = &self.profile.options;
        let usable =
            self.replicas.values().filter(|replica| replica.announced && !replica.server.down.is_down);
        MasterSummary {
            name: self.profile.name.clone(),
            status: self.status(cx, shared),
            address: format!("{}:{}", cx.hosts.shown(&address.host), address.port),
            silent_ms: cx.steady_ms - self.server.link.available_ms,
            replicas: self.replicas.len(),
            usable_replicas: usable.count(),
            sentinels: self.sentinels.len() + 1,
            quorum_check: self.check_quorum(),
            quorum: options.quorum,
            down_after_ms: options.down_after_ms,
            failover_timeout_ms: options.failover_timeout_ms,
            parallel_syncs: options.parallel_syncs,
            config_epoch: self.config_epoch,
            failovers: self.failovers,
        }
    }

    fn status(&self, cx: &Cx<'_>, shared: &SentinelGlobals) -> &'static str {
        if self.objectively_down.is_down {
            "odown"
        } else if self.server.down.is_down || self.is_in_doubt(cx, shared) {
            "sdown"
        } else {
            "ok"
        }
    }
}
