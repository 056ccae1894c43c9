//! Parses a master's *failover protection* from INFO replication: which single failures cannot lose a write that the
//! master acknowledges.

use client::{InfoReply, printable};
use serde::Serialize;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct FailoverProtection {
    pub level: ProtectionLevel,
    /// Why the level is not `Full`.
    pub cause: Option<ProtectionCause>,
    /// The master's explanation of the cause, with the remedy.
    pub warning: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, strum::EnumString)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ProtectionLevel {
    None,
    /// A crash loses no acknowledged write, but a partition or a pause can.
    Crash,
    /// No single failure loses an acknowledged write.
    Full,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, strum::EnumString)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ProtectionCause {
    Async,
    NoReplica,
    NotBalas,
    Distant,
    CatchingUp,
    Disconnected,
    /// Writes are waiting, because the voters (masters or Sentinels) have not confirmed the master.
    Unconfirmed,
    /// Too few masters or Sentinels are able to confirm the master.
    NoVoters,
    /// After a power failure, the master would not get its last writes back from a replica.
    NoRecovery,
    /// The in-sync set of a synchronous shard has a problem, which `in_sync_warning` explains.
    InSyncSet,
    /// A cause that a later release has added.
    Other,
}

impl FailoverProtection {
    /// Returns `None` for replicas, Redis and Valkey, which do not report it.
    pub fn of(info: &InfoReply) -> Option<FailoverProtection> {
        let level = info.text("failover_protection").parse().ok()?;
        let field = |name| Some(info.text(name)).filter(|text| !text.is_empty());
        Some(FailoverProtection {
            level,
            cause: field("protection_cause").map(|cause| cause.parse().unwrap_or(ProtectionCause::Other)),
            warning: field("protection_warning").map(printable),
        })
    }

    pub fn is_unconfirmed(&self) -> bool {
        self.cause == Some(ProtectionCause::Unconfirmed)
    }

    /// Returns the master's explanation without a final period, or else a summary of the cause.
    pub fn reason(&self) -> &str {
        let summary = self.cause.map_or("", ProtectionCause::summary);
        self.warning.as_deref().map_or(summary, |warning| warning.trim_end_matches('.'))
    }
}

impl ProtectionCause {
    /// Describes the cause in a few words.
    pub fn summary(self) -> &'static str {
        match self {
            ProtectionCause::Async => "replication-mode is async",
            ProtectionCause::NoReplica => "no replica can take over",
            ProtectionCause::NotBalas => "a replica runs another server",
            ProtectionCause::Distant => "a replica is too far away",
            ProtectionCause::CatchingUp => "a replica is catching up",
            ProtectionCause::Disconnected => "a replica is disconnected",
            ProtectionCause::Unconfirmed => "the master is unconfirmed",
            ProtectionCause::NoVoters => "too few masters or Sentinels can confirm the master",
            ProtectionCause::NoRecovery => {
                "the master cannot get writes back from a replica after a power failure"
            }
            ProtectionCause::InSyncSet => "the in-sync set has a problem",
            ProtectionCause::Other => "INFO replication shows why",
        }
    }
}
