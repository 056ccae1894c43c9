//! The `in-sync` thread, which monitors a master's replicas under synchronous replication. Also builds the status
//! report for operators. The *in-sync set* consists of the replicas that must acknowledge a write before the client
//! gets its reply.

use crate::stall::StallDetector;
use cluster::Cluster;
use cluster_bus::{InSyncStatus, NodeId};
use config::{Config, Settings};
use os::{clock, log};
use replication::Replication;
use session::IoThreadGate;
use std::time::Duration;
use store::CommitTracker;

const PERIOD: Duration = Duration::from_millis(100);
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// An IO thread is considered busy once a batch of commands has run this long. A busy thread may not have read the
/// replicas' latest acknowledgments.
const BUSY_MS: i64 = 100;
/// How long a status must persist before it is logged. This is longer than a replica needs to join the in-sync set.
const LOG_AFTER_MS: i64 = 700;

const OFF: &str = "off";
const ALONE: &str = "alone";
const TOO_FEW: &str = "too-few";
const NO_ELECTIONS: &str = "Outside a cluster, replies wait for the in-sync replicas, but nothing prevents \
                            Sentinel or an operator from promoting another one, or this master from continuing \
                            after a failover. So a failover can lose acknowledged writes";

/// This node's role in synchronous replication, as shown by INFO.
pub struct InSyncReport {
    pub status: &'static str,
    /// The replicas in the in-sync set: their node IDs in a cluster, and otherwise their addresses.
    pub replicas: Vec<String>,
    /// Why a failover could lose acknowledged writes, or why the shard is waiting.
    pub warning: Option<String>,
}

impl InSyncReport {
    pub fn read(settings: &Settings, replication: &Replication, cluster: Option<&Cluster>) -> InSyncReport {
        let (status, replicas, warning) = match (cluster, replication.listed_standalone()) {
            (Some(cluster), _) => {
                let view = cluster.view(|machine| machine.in_sync_view(clock::steady_ms()));
                (view.status, view.replicas.iter().map(NodeId::to_string).collect(), view.warning)
            }
            (None, Some(replicas)) => (InSyncStatus::Serving, replicas, Some(NO_ELECTIONS.to_owned())),
            (None, None) => Default::default(),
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
        InSyncReport { status, replicas, warning }
    }
}

/// Runs the `in-sync` thread.
pub fn run(
    config: &Config,
    gate: &IoThreadGate,
    commits: &CommitTracker,
    replication: &Replication,
    cluster: Option<&Cluster>,
    stalls: &StallDetector,
) {
    // The current status, and the time at which to log it if it persists.
    let mut status = OFF;
    let mut due_ms = None;
    loop {
        if commits.term().is_none() {
            status = OFF;
            replication.wait_for_rule(IDLE_PERIOD);
            continue;
        }
        replication.request_acks_if(|| replication.has_unasked_writes());
        let is_busy = stalls.has_long_batch(BUSY_MS, None);
        match cluster {
            Some(cluster) => cluster.review_replicas(is_busy),
            None => {
                let _no_exclusive = gate.enter_background();
                replication.review_standalone(is_busy);
            }
        }
        if status == OFF && cluster.is_none() {
            log::warning(NO_ELECTIONS);
        }
        let now_ms = clock::steady_ms();
        let report = InSyncReport::read(&config.settings_shared(), replication, cluster);
        if std::mem::replace(&mut status, report.status) != status {
            due_ms = Some(now_ms + LOG_AFTER_MS);
        }
        if due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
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
        replication.wait_for_rule(PERIOD);
    }
}
