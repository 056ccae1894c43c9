//! Reports masters whose acknowledged writes a single failure could lose.
//!
//! A missing protection can be intentional, so it is a note. Only an unconfirmed master is a fault, because its clients
//! are waiting.

use crate::in_sync::{InSyncStatus, SyncReplicationInfo};
use crate::layout::sentinel::SentinelGroup;
use crate::layout::{DeploymentLayout, by_text};
use crate::overview::{CheckVerdict, HealthProblem, NodeRole, Severity};
use crate::protection::{FailoverProtection, ProtectionCause, ProtectionLevel};
use crate::target::PollTargetsByAddress;
use client::{Address, InfoReply};

/// The address and INFO of a master that holds data.
pub type MasterInfo<'a> = (Address, &'a InfoReply);

pub(super) fn masters<'a>(
    layout: &DeploymentLayout,
    targets: &'a PollTargetsByAddress,
) -> Vec<MasterInfo<'a>> {
    let is_cluster = !layout.view.view.nodes.is_empty();
    let shards = layout.shards.iter().filter(|shard| !is_cluster || !shard.slots.is_empty());
    let masters = shards.filter_map(|shard| shard.nodes.first()).filter(|node| node.role == NodeRole::Master);
    masters.filter_map(|master| Some((master.address.clone(), &master.sample(targets)?.info))).collect()
}

pub fn monitored_masters(group: &SentinelGroup) -> Vec<MasterInfo<'_>> {
    let addresses = group.first.views.iter().map(|view| view.master_address());
    addresses.filter_map(|address| group.info(&address).map(|info| (address, info))).collect()
}

/// Returns the findings for an overview, except those that another rule explains.
pub(super) fn problems(masters: &[MasterInfo<'_>]) -> Vec<HealthProblem> {
    let faults =
        unconfirmed(masters).map(|text| Severity::Critical.problem(text).with(CheckVerdict::Unsettled));
    let gaps = masters.iter().filter_map(|(address, info)| {
        let protection = FailoverProtection::of(info)?;
        let is_new = protection.level != ProtectionLevel::Full && !is_explained(&protection, info);
        is_new.then(|| ((protection.level, protection.reason().to_owned()), address))
    });
    let notes = by_text(gaps.collect()).map(|((level, reason), nodes)| {
        let failure = if level == ProtectionLevel::Crash { "a partition" } else { "a failover" };
        Severity::Note.problem(format!("{failure} can lose acknowledged writes on {nodes}: {reason}"))
    });
    faults.chain(notes).collect()
}

/// Describes each master whose writes wait for a confirmation. The in-sync rules report a synchronous one that waits.
fn unconfirmed(masters: &[MasterInfo<'_>]) -> impl Iterator<Item = String> {
    masters.iter().filter_map(|(address, info)| {
        let protection = FailoverProtection::of(info).filter(FailoverProtection::is_unconfirmed)?;
        (SyncReplicationInfo::of(info).status != InSyncStatus::Waiting)
            .then(|| format!("master {address} acknowledges no writes: {}", protection.reason()))
    })
}

/// Whether the cause has a finding of its own, such as a replica that is down.
fn is_explained(protection: &FailoverProtection, info: &InfoReply) -> bool {
    use ProtectionCause::{Disconnected, InSyncSet, NoReplica, Unconfirmed};
    matches!(protection.cause, Some(NoReplica | Disconnected | Unconfirmed | InSyncSet))
        || SyncReplicationInfo::of(info).warning.is_some()
}

/// Returns the lines in which `check` states the protection of all masters. Masters in the same state share a line.
pub fn summary(masters: &[MasterInfo<'_>]) -> Vec<String> {
    let states = masters.iter().filter_map(|(address, info)| Some((state(info)?, address)));
    let line = |((level, reason), nodes)| match level {
        ProtectionLevel::Full => {
            format!("Protected: no single failure loses an acknowledged write on {nodes}.")
        }
        ProtectionLevel::Crash => format!("Protected only against a crash: {nodes}: {reason}."),
        ProtectionLevel::None => format!("Not protected: {nodes}: {reason}."),
    };
    by_text(states.collect()).map(line).collect()
}

/// Returns a master's level with the reason for it, or `None` if the level is unknown.
fn state(info: &InfoReply) -> Option<(ProtectionLevel, String)> {
    let Some(protection) = FailoverProtection::of(info) else {
        let program = info.program().filter(|_| info.is_master() && !info.is_balas())?;
        return Some((ProtectionLevel::None, format!("{program} replicates asynchronously")));
    };
    let summary = protection.cause.filter(|_| is_explained(&protection, info)).map(ProtectionCause::summary);
    Some((protection.level, summary.unwrap_or(protection.reason()).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the findings and the summary for masters with the ports 1 and up.
    fn report(fields: &[&str]) -> (Vec<HealthProblem>, Vec<String>) {
        let infos =
            Vec::from_iter(fields.iter().map(|text| InfoReply::parse(&format!("role:master\n{text}"))));
        let masters = Vec::from_iter((1..).map(Address::local).zip(&infos));
        (problems(&masters), summary(&masters))
    }

    fn unprotected(cause: &str) -> String {
        format!("failover_protection:none\nprotection_cause:{cause}\nprotection_warning:the sentence.")
    }

    #[test]
    fn only_an_unconfirmed_master_fails_the_check() {
        for cause in ["async", "not-balas", "distant", "catching-up", "no-voters", "a-later-cause"] {
            let (problems, summary) = report(&[&unprotected(cause)]);
            assert!(matches!(&problems[..], [note] if note.verdict == CheckVerdict::Passes), "{cause}");
            assert_eq!(summary, ["Not protected: 127.0.0.1:1: the sentence."]);
        }
        let (problems, _) = report(&[&unprotected("unconfirmed")]);
        assert!(matches!(&problems[..], [fault] if fault.verdict != CheckVerdict::Passes));
    }

    #[test]
    fn a_cause_with_its_own_finding_is_only_named() {
        for cause in ["no-replica", "disconnected", "in-sync-set"] {
            let (problems, summary) = report(&[&unprotected(cause)]);
            assert!(problems.is_empty() && !summary[0].contains("the sentence"), "{cause}");
        }
    }

    #[test]
    fn the_summary_covers_masters_without_the_fields() {
        let full = "failover_protection:full";
        let unknown = "balas_version:9.0.0\nfailover_protection:a-later-level";
        let (problems, summary) = report(&[full, "redis_version:7.2.6", full, unknown]);
        assert!(problems.is_empty());
        assert_eq!(
            summary,
            [
                "Not protected: 127.0.0.1:2: Redis 7.2.6 replicates asynchronously.",
                "Protected: no single failure loses an acknowledged write on 127.0.0.1:1 and 127.0.0.1:3."
            ]
        );
    }
}
