//! The `in-sync` thread, which monitors the replicas that a master waits for. Also builds the status report for
//! operators. Under synchronous replication, the *in-sync set* consists of the replicas that may be elected.

use crate::Server;
use cluster_bus::{InSyncStatus, NodeId};
use config::Settings;
use os::{clock, log};
use replication::{ProtectionCause, ProtectionGap, Voters};
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(100);
/// The period during the first `URGENT_MS` for which writes wait for the voters' confirmation.
const URGENT_PERIOD: Duration = Duration::from_millis(5);
const URGENT_MS: i64 = 200;
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// An IO thread is considered busy once a batch of commands has run this long. A busy thread may not have read the
/// replicas' latest acknowledgments.
const BUSY_MS: i64 = 100;
/// How long a status must persist before it is logged. This is longer than a replica needs to join the in-sync set.
const LOG_AFTER_MS: i64 = 700;

const OFF: &str = "off";
const ALONE: &str = "alone";
const TOO_FEW: &str = "too-few";

/// This node's role in synchronous replication, and its protection in any mode, as shown by INFO.
pub struct InSyncReport {
    pub status: &'static str,
    /// The replicas in the in-sync set: their node IDs in a cluster, and otherwise their addresses.
    pub replicas: Vec<String>,
    /// Why a failover could lose acknowledged writes, or why the shard is waiting.
    pub warning: Option<String>,
    /// On a master: why a single failure could lose an acknowledged write.
    pub gap: Option<ProtectionGap>,
}

impl InSyncReport {
    pub fn read(server: &Server, settings: &Settings) -> InSyncReport {
        let replication = &server.replication;
        let own_gap = || with_voters(server, |voters| replication.protection_gap(voters)).flatten();
        let (status, replicas, warning, gap) = match (&server.cluster, replication.listed_standalone()) {
            (Some(cluster), _) if cluster.is_synchronous() => {
                let view = cluster.view(|machine| machine.in_sync_view(clock::steady_ms()));
                let gap = gap_of_shard(&view);
                (view.status, view.replicas.iter().map(NodeId::to_string).collect(), view.warning, gap)
            }
            (_, Some(replicas)) => {
                let gap = own_gap();
                let is_about_voters = |gap: &&ProtectionGap| {
                    matches!(
                        gap.cause,
                        ProtectionCause::NoVoters
                            | ProtectionCause::NoRecovery
                            | ProtectionCause::Unconfirmed
                    )
                };
                (
                    InSyncStatus::Serving,
                    replicas,
                    gap.as_ref().filter(is_about_voters).map(|gap| gap.text.clone()),
                    gap,
                )
            }
            (_, None) => (InSyncStatus::Off, Vec::new(), None, own_gap()),
        };
        let status = match status {
            InSyncStatus::Off => OFF,
            InSyncStatus::Serving if replicas.len() < settings.min_sync_replicas => TOO_FEW,
            InSyncStatus::Serving if replicas.is_empty() => ALONE,
            InSyncStatus::Serving => "replicated",
            InSyncStatus::Waiting => "waiting",
            InSyncStatus::Member => "member",
            InSyncStatus::Outside => "outside",
        };
        InSyncReport { status, replicas, warning, gap: gap.filter(|_| !replication.is_replica()) }
    }
}

/// Returns what keeps the master of a synchronous cluster shard from being protected.
fn gap_of_shard(view: &cluster_bus::InSyncView) -> Option<ProtectionGap> {
    let text = match &view.warning {
        Some(warning) => warning,
        None if view.status != InSyncStatus::Serving => "This master is waiting for its in-sync set",
        None if view.replicas.is_empty() => return Some(ProtectionGap::no_replica()),
        None => return None,
    };
    Some(ProtectionGap::new(ProtectionCause::InSyncSet, text))
}

/// Calls `f` with the nodes that can replace this one. Returns `None` on a Sentinel.
fn with_voters<R>(server: &Server, f: impl FnOnce(&dyn Voters) -> R) -> Option<R> {
    match &server.cluster {
        Some(cluster) => Some(f(&**cluster)),
        None => server.replication.watched().map(|watched| f(&watched)),
    }
}

/// Runs the `in-sync` thread.
pub fn run(server: &Server) {
    let Server { replication, cluster, .. } = server;
    let commits = server.data.commits();
    let mut status = StatusLog::default();
    loop {
        if !replication.has_candidates() {
            status = StatusLog::default();
            replication.wait_for_review(IDLE_PERIOD);
            continue;
        }
        replication.request_acks_if(|| {
            replication.has_unasked_writes() && (commits.holds_reads() || !replication.is_offset_watched())
        });
        let is_busy = server.stalls.has_long_batch(BUSY_MS, None);
        if let Some(cluster) = cluster.as_ref().filter(|cluster| cluster.is_synchronous()) {
            cluster.review_replicas(is_busy);
        }
        let unconfirmed_ms =
            with_voters(server, |voters| replication.review_awaited(is_busy, voters)).flatten();
        if commits.holds_reads() {
            status.update(InSyncReport::read(server, &server.settings()).status);
        }
        let is_urgent = unconfirmed_ms.is_some_and(|ms| ms < URGENT_MS);
        replication.wait_for_review(if is_urgent { URGENT_PERIOD } else { PERIOD });
    }
}

/// Logs the status of a synchronous master once it has persisted.
#[derive(Default)]
struct StatusLog {
    status: &'static str,
    due_ms: Option<i64>,
}

impl StatusLog {
    fn update(&mut self, status: &'static str) {
        let now_ms = clock::steady_ms();
        if std::mem::replace(&mut self.status, status) != status {
            self.due_ms = Some(now_ms + LOG_AFTER_MS);
        }
        if self.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_none() {
            return;
        }
        match status {
            ALONE => log::warning(
                "No replica is in sync. This master continues alone, and its writes are not replicated.",
            ),
            TOO_FEW => {
                log::warning("Fewer replicas than min-sync-replicas are in sync, so writes are refused.")
            }
            _ => {}
        }
    }
}
