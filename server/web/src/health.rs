//! Health and role probes. They need no login, so their responses contain no addresses or names.
//!
//! A node is *stalled* while it cannot make progress, for example because a thread is stuck or the disk has failed.

use crate::message::{Request, Response, text};
use cluster::Cluster;
use commands::{WriteRefusal, check_writes};
use config::Settings;
use hyper::StatusCode;
use node::{Server, ServiceLevel, Stall, StallCause, StallDetector};
use os::clock;
use replication::{LinkState, Replication};
use session::PauseOwner;
use store::Dataset;
use threads::LoadingMode;

/// The probes fail once the node has been stalled for this long, or sooner if it has stopped serving clients.
const STUCK_AFTER_MS: i64 = 10_000;
/// The time allowed for an election and a reconnect, after the cluster detects a failed master.
const ELECTION_MS: i64 = 5_000;

/// Why a probe fails.
#[derive(Debug, thiserror::Error)]
enum ProbeFailure {
    #[error("{}", .0.describe(clock::steady_ms()))]
    Stalled(Stall),
    #[error("the node is shutting down")]
    ShuttingDown,
    #[error("the dataset is being loaded")]
    Loading,
    #[error("the search indexes are being built")]
    Indexing,
    #[error("a script is busy")]
    BusyScript,
    #[error("the replica is receiving the dataset of its master")]
    Syncing,
    #[error("the replica cannot apply what its master sends")]
    CannotApply,
    #[error("the replica refuses a master that has lost its data")]
    MasterLostData,
    #[error("the replica is not connected to its master")]
    LinkDown,
    #[error("the master waits for the Sentinels to confirm its role")]
    UnconfirmedRole,
    #[error("the cluster is down: no slots are assigned yet")]
    NoCluster,
    #[error("the cluster is down")]
    ClusterDown,
    #[error("the node is not a master")]
    NoMaster,
    #[error("the node is not a replica")]
    NoReplica,
    #[error("the master has no slots")]
    NoSlots,
    #[error("the master is handing its role over")]
    FailingOver,
    #[error("the master waits for other nodes to confirm its role")]
    NoLease,
    #[error("the master has too few replicas to accept writes")]
    TooFewReplicas,
    #[error("the master cannot write to its disk")]
    DiskFailed,
}

impl From<WriteRefusal> for ProbeFailure {
    fn from(refusal: WriteRefusal) -> ProbeFailure {
        match refusal {
            WriteRefusal::DiskFailed => ProbeFailure::DiskFailed,
            WriteRefusal::TooFewReplicas => ProbeFailure::TooFewReplicas,
            WriteRefusal::ReadOnly => ProbeFailure::NoMaster,
        }
    }
}

/// Answers the liveness probe, `/healthz`. It fails only if a restart could help, or after an error that would make
/// Redis exit.
pub(crate) fn healthz(server: &Server) -> Response {
    // Ignore stalls during a slow script, a load, a blocking save or a shutdown. None justifies a restart: SCRIPT KILL
    // can end the script, and a restart would lose data that is being saved.
    let is_excused = server.data.busy().is_any()
        || server.data.loading().get() != LoadingMode::No
        || server.disk.snapshots().is_writing_alone()
        || server.shutdown.is_asked();
    verdict(if is_excused { Ok(()) } else { check_stall(&server.stalls) })
}

/// Answers `/readyz`. `?exclude=cluster` skips the cluster state check.
pub(crate) fn readyz(server: &Server, request: &Request) -> Response {
    match request.uri.query() {
        None | Some("") => {
            verdict(check_node(server).and_then(|()| check_cluster(server.cluster.as_deref())))
        }
        Some("exclude=cluster") => verdict(check_node(server)),
        Some(_) => text(StatusCode::BAD_REQUEST, "The only parameter of /readyz is exclude=cluster."),
    }
}

/// Answers `/primary`, which succeeds if this node is a master that accepts writes.
///
/// A load balancer closes all connections when this probe fails, so it tolerates temporary delays: CLIENT PAUSE, a
/// backup or a slow script. It also succeeds at `maxmemory`, because clients must be able to free memory.
pub(crate) fn primary(server: &Server) -> Response {
    verdict(check_primary(server).map(|()| server.replication.note_balancer()))
}

/// Answers `/replica`, which succeeds if this node is a replica and is ready.
pub(crate) fn replica(server: &Server) -> Response {
    if !server.replication.is_replica() {
        return verdict(Err(ProbeFailure::NoReplica));
    }
    verdict(check_node(server).and_then(|()| check_cluster(server.cluster.as_deref())))
}

fn check_primary(server: &Server) -> Result<(), ProbeFailure> {
    if server.replication.is_replica() || server.sentinel.is_some() {
        return Err(ProbeFailure::NoMaster);
    }
    if server.data.loading().get() != LoadingMode::No {
        return Err(ProbeFailure::Loading);
    }
    check_role_is_kept(server)?;
    check_cluster(server.cluster.as_deref())?;
    if let Some(routing) = server.cluster.as_ref().map(|cluster| cluster.routing())
        && protocol::Slot::all().all(|slot| routing.owner_index(slot) != Some(routing.me))
    {
        return Err(ProbeFailure::NoSlots);
    }
    Ok(check_writes(server)?)
}

/// Fails if writes are paused because this master is giving up its role or may already have lost it.
fn check_role_is_kept(server: &Server) -> Result<(), ProbeFailure> {
    for (owner, obstacle) in [
        (PauseOwner::Shutdown, ProbeFailure::ShuttingDown),
        (PauseOwner::Failover, ProbeFailure::FailingOver),
        (PauseOwner::Lease, ProbeFailure::NoLease),
        (PauseOwner::Members, ProbeFailure::NoLease),
    ] {
        if server.data.holds().is_in_effect(owner) {
            return Err(obstacle);
        }
    }
    if server.replication.watched().is_some_and(|watched| watched.may_be_replaced()) {
        return Err(ProbeFailure::UnconfirmedRole);
    }
    // A stalled master stops answering its peers, so that they fail it over. Assume that this has happened after
    // `STUCK_AFTER_MS`: Redis and Valkey Sentinels do not tell a server their actual timeout.
    let is_stuck = |stall: &Stall| {
        server.stalls.service() >= ServiceLevel::Withdrawn
            && clock::steady_ms() - stall.since_ms >= STUCK_AFTER_MS
    };
    server.stalls.check().filter(is_stuck).map_or(Ok(()), |stall| Err(ProbeFailure::Stalled(stall)))
}

fn verdict(result: Result<(), ProbeFailure>) -> Response {
    match result {
        Ok(()) => text(StatusCode::OK, "ok"),
        Err(obstacle) => text(StatusCode::SERVICE_UNAVAILABLE, &obstacle.to_string()),
    }
}

fn check_stall(stalls: &StallDetector) -> Result<(), ProbeFailure> {
    let Some(stall) = stalls.check() else { return Ok(()) };
    let counts = stall.cause == StallCause::DiskFailed
        || stalls.service() >= ServiceLevel::Withdrawn
        || clock::steady_ms() - stall.since_ms >= STUCK_AFTER_MS;
    if counts { Err(ProbeFailure::Stalled(stall)) } else { Ok(()) }
}

fn check_node(server: &Server) -> Result<(), ProbeFailure> {
    if server.shutdown.is_asked() {
        return Err(ProbeFailure::ShuttingDown);
    }
    // A rolling update ends the previous process, which has the data files, only once this one is ready.
    if server.disk.saves().loading().is_waiting() {
        return Ok(());
    }
    if server.data.loading().is_alone() {
        return Err(ProbeFailure::Loading);
    }
    if server.data.busy().is_any() {
        return Err(ProbeFailure::BusyScript);
    }
    check_stall(&server.stalls)?;
    if server.data.is_indexing_after_load() {
        return Err(ProbeFailure::Indexing);
    }
    if server.replication.is_replica() {
        return check_replica(&server.replication, &server.data, &server.stalls, &server.settings());
    }
    let is_holding = server.replication.watched().is_some_and(|watched| watched.is_holding());
    if is_holding { Err(ProbeFailure::UnconfirmedRole) } else { Ok(()) }
}

/// Checks whether a replica is ready. After losing its master, it stays ready for as long as a failover may take.
/// Otherwise, all replicas would go out of service together with their master.
fn check_replica(
    replication: &Replication,
    data: &Dataset,
    stalls: &StallDetector,
    settings: &Settings,
) -> Result<(), ProbeFailure> {
    match replication.link_state() {
        LinkState::Up => return Ok(()),
        LinkState::Sync => return Err(ProbeFailure::Syncing),
        LinkState::Down | LinkState::Connecting | LinkState::Handshake => {}
    }
    let eligibility = replication.eligibility();
    if eligibility.has_failed {
        return Err(ProbeFailure::CannotApply);
    }
    if replication.master_lost_data() {
        return Err(ProbeFailure::MasterLostData);
    }
    let down_since_ms = replication.link_down_since_ms();
    let has_data = down_since_ms > 0 && !data.history().is_unknown();
    let awaits_failover = clock::steady_ms() - down_since_ms < failover_ms(stalls, settings);
    if has_data && awaits_failover && settings.replica_serve_stale_data {
        Ok(())
    } else {
        Err(ProbeFailure::LinkDown)
    }
}

/// Returns how long a failover may take, or 0 if there is no automatic failover.
fn failover_ms(stalls: &StallDetector, settings: &Settings) -> i64 {
    if settings.cluster_enabled {
        (settings.cluster_node_timeout_ms as i64).saturating_mul(2).saturating_add(ELECTION_MS)
    } else if stalls.has_sentinels() {
        settings.repl_timeout_seconds as i64 * 1000
    } else {
        0
    }
}

fn check_cluster(cluster: Option<&Cluster>) -> Result<(), ProbeFailure> {
    let Some(cluster) = cluster else { return Ok(()) };
    let routing = cluster.routing();
    // Check for an empty slot map separately: with `cluster-require-full-coverage no`, the cluster state can be `ok`
    // even if no slot is assigned.
    if protocol::Slot::all().all(|slot| routing.owner_index(slot).is_none()) {
        return Err(ProbeFailure::NoCluster);
    }
    if routing.state_ok { Ok(()) } else { Err(ProbeFailure::ClusterDown) }
}
