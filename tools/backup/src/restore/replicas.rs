//! Waits for the replicas to receive the keys at the end of a restore. Without this wait, a partitioned master could
//! accept the keys and then be replaced by a replica that lacks them.

use super::target::{RestoreTarget, TargetMaster};
use crate::deployment::Deployment;
use common::Error;
use operations::cluster::view_of;
use std::collections::HashMap;
use survey::DeploymentKind;

/// The encoded size of REPLCONF GETACK, which WAIT adds to the replication stream. A replica's acknowledged offset
/// excludes it.
const GETACK_BYTES: u64 = 37;

/// Waits until the replicas have acknowledged all writes so far, or until a master in `run_ids` restarts or is
/// replaced. Returns the reason if a replica still lacks the keys after `--timeout`.
pub(super) fn wait_for_copies(
    target: &mut RestoreTarget,
    run_ids: &[String],
) -> Result<Option<Error>, Error> {
    let mut ends = HashMap::new();
    let mut timeout = target.timeout.clone();
    while target.has_masters(run_ids) {
        for TargetMaster { info, .. } in &target.masters {
            ends.entry(info.run_id().to_owned()).or_insert(info.offset().unwrap_or(0));
        }
        let check = |master: &mut TargetMaster| {
            check_copies(master, ends[master.info.run_id()], &target.deployment, target.replicas_seen)
        };
        let outcome = target.masters.iter_mut().try_for_each(check);
        let waited = outcome.err().map(|obstacle| timeout.wait(obstacle));
        // Rediscover the masters even on success, because one that has just become a replica also passes the check.
        target.reconnect()?;
        match waited {
            Some(Ok(())) => {}
            Some(Err(obstacle)) => return Ok(Some(obstacle)),
            None => break,
        }
    }
    Ok(None)
}

/// Fails unless each replica that could replace the master has acknowledged the offset `end`.
fn check_copies(
    master: &mut TargetMaster,
    end: u64,
    deployment: &Deployment,
    replicas_seen: usize,
) -> Result<(), Error> {
    let needed = match deployment.kind {
        DeploymentKind::Cluster => {
            // Do not wait for replicas flagged `fail`. This cannot hide a partition: the flag requires a majority of
            // masters to agree, so an isolated master never sets it on the replicas that it has lost.
            let view = view_of(&mut master.client)?;
            let replicas = view.myself().into_iter().flat_map(|myself| view.replicas_of(&myself.id));
            replicas.filter(|replica| !replica.is("fail") && !replica.is("nofailover")).count()
        }
        DeploymentKind::Sentinel => deployment.monitored_replicas()?,
        // The server may be monitored by Sentinels that we do not know about. A replica that has disconnected may then
        // have been promoted, and Redis and Valkey Sentinels take several seconds to demote the old master. So require
        // the highest replica count seen during this run, not the current count.
        DeploymentKind::Standalone | DeploymentKind::Unknown => replicas_seen,
    };
    let offsets = master.info.replicas().filter_map(|replica| replica.offset);
    if offsets.filter(|&offset| offset >= end.saturating_sub(GETACK_BYTES)).count() < needed {
        return Err(Error::not_ready(master.address(), "has a replica that is missing the restored keys"));
    }
    Ok(())
}
