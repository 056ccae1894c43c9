//! Reports whether a single failure could lose a write that this master has acknowledged, and why.

use crate::awaited::{PromotableReplica, UNCONFIRMED, Voters};
use crate::replica::CallState;
use crate::round_trips::NEARBY;
use crate::{ConnectedReplica, Replication};
use recovery::Address;
use roster::DropConfirmation;

/// The failures after which every acknowledged write remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum ProtectionLevel {
    None = 0,
    /// A crash, but not a network partition.
    Crash = 1,
    /// Any single failure.
    Full = 2,
}

/// Why a master is not fully protected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum ProtectionCause {
    Async,
    NoReplica,
    NotBalas,
    Distant,
    CatchingUp,
    Disconnected,
    Unconfirmed,
    NoVoters,
    /// After a power failure, this master would not get its last writes back from a replica.
    NoRecovery,
    /// The in-sync set of a synchronous cluster shard has a warning, or is not in force.
    InSyncSet,
}

/// What keeps a master from being fully protected.
pub struct ProtectionGap {
    pub cause: ProtectionCause,
    /// An explanation for operators.
    pub text: String,
}

impl ProtectionGap {
    pub fn new(cause: ProtectionCause, text: impl Into<String>) -> ProtectionGap {
        ProtectionGap { cause, text: text.into() }
    }

    pub fn no_replica() -> ProtectionGap {
        ProtectionGap::new(ProtectionCause::NoReplica, "This master has no replica that could replace it")
    }

    fn unrecorded(replica: &str) -> ProtectionGap {
        ProtectionGap::new(ProtectionCause::CatchingUp, format!("Replica {replica} is not recorded yet"))
    }

    pub fn level(&self) -> ProtectionLevel {
        if self.cause == ProtectionCause::NoVoters { ProtectionLevel::Crash } else { ProtectionLevel::None }
    }

    /// Explains why a replica that could be promoted may lack acknowledged writes.
    fn of_replica(
        replica: &PromotableReplica,
        connection: Option<&ConnectedReplica>,
        is_sync: bool,
    ) -> ProtectionGap {
        let label =
            replica.address.as_ref().map_or("A replica".to_owned(), |address| format!("Replica {address}"));
        let trips = connection.map(|connection| &connection.round_trips);
        let distance = trips.filter(|trips| !is_sync && trips.seems_distant());
        let (cause, text) = if replica.is_stock
            && (!is_sync || trips.is_some_and(|trips| trips.lowest.is_none()))
        {
            (ProtectionCause::NotBalas, "is not Balas, so writes do not wait for it".to_owned())
        } else if let Some(lowest) = distance.and_then(|trips| trips.lowest) {
            let text = format!(
                "is {} ms away, and writes wait only for replicas within {} ms. Exclude it from failovers, or use \
                 replication-mode sync",
                lowest.as_millis(),
                NEARBY.as_millis()
            );
            (ProtectionCause::Distant, text)
        } else if connection.is_some() {
            (ProtectionCause::CatchingUp, "is catching up".to_owned())
        } else {
            (ProtectionCause::Disconnected, "is not connected".to_owned())
        };
        ProtectionGap::new(cause, format!("{label} {text}"))
    }
}

impl Replication {
    /// Returns why this master would overwrite a replica's newer data after a power failure. A cluster node knows its
    /// replicas from nodes.conf, and any other master only from its record.
    fn restart_gap(&self, connected: &[ConnectedReplica]) -> Option<ProtectionGap> {
        if self.watched.is_none() || self.recorder.saved_rules().is_some_and(|rules| rules.replicas > 0) {
            return None;
        }
        let is_monitored = self.restart_rules().is_some();
        let is_callable = |replica: &ConnectedReplica| {
            !is_monitored && self.recorder.has_saved(&Address::new(&replica.ip, replica.port))
        };
        let replica = connected.iter().find(|replica| replica.is_promotable && !is_callable(replica))?;
        let label = replica.address();
        let reason = match &replica.call {
            _ if self.recorder.has_failed() => "its record cannot be saved in dir",
            _ if is_monitored => return Some(ProtectionGap::unrecorded(&label)),
            _ if !replica.is_balas => "the replica is not Balas",
            CallState::Failed { reason, .. } => reason,
            CallState::Untried | CallState::Answered => return Some(ProtectionGap::unrecorded(&label)),
        };
        let text = format!(
            "After a power failure, this master cannot get its last writes back from replica {label}: {reason}"
        );
        Some(ProtectionGap::new(ProtectionCause::NoRecovery, text))
    }

    /// Returns why a single failure could lose an acknowledged write, or `None` if it cannot.
    ///
    /// Requires: this node is a master, and not of a synchronous cluster shard.
    pub fn protection_gap(&self, voters: &dyn Voters) -> Option<ProtectionGap> {
        let (promotable, confirmation) = (voters.promotable_replicas(), voters.confirmation());
        let connected = self.replicas();
        let restart_gap = self.restart_gap(&connected);
        let state = self.awaited.lock();
        let Some(roster) = state.as_ref().map(|awaited| &awaited.roster) else {
            let text = "With replication-mode async, writes do not wait for replicas";
            return Some(ProtectionGap::new(ProtectionCause::Async, text));
        };
        if roster.is_confirmation_late() {
            return Some(ProtectionGap::new(ProtectionCause::Unconfirmed, UNCONFIRMED));
        }
        let gap_of = |replica: &PromotableReplica| {
            let connection = connected.iter().rfind(|connection| connection.name == replica.name);
            let is_listed = connection.is_some_and(ConnectedReplica::is_online)
                && roster.listed().any(|name| *name == replica.name);
            (!is_listed)
                .then(|| ProtectionGap::of_replica(replica, connection, self.data.commits().holds_reads()))
        };
        if promotable.is_empty() {
            return Some(ProtectionGap::no_replica());
        }
        promotable.iter().find_map(gap_of).or(restart_gap).or_else(|| {
            let text = "A failover during a partition or a pause can lose writes. Preventing that needs Balas Sentinels, or a \
                        cluster of three or more masters, most of which run Balas";
            (confirmation == DropConfirmation::NotNeeded).then(|| ProtectionGap::new(ProtectionCause::NoVoters, text))
        })
    }
}
