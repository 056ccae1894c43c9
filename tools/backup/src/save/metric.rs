//! Sends the time of the last backup to the nodes, which expose it as a metric.

use crate::args::BackupArgs;
use crate::deployment::{Deployment, online_replicas, with_short_timeout};
use client::{Address, Client, ConnectConfig};
use common::Error;
use common::parallel::in_parallel;
use survey::DeploymentKind;

/// A placeholder timestamp meaning that backups are expected, so that the metric exists even if none ever succeeds.
pub(super) const EXPECTED: i64 = 0;

/// Sends the backup time to all nodes. Replicas are included so that the metric survives a failover. Errors are
/// ignored, because the alert for overdue backups needs the metric from only one node.
pub(super) fn report(deployment: &mut Deployment, args: &BackupArgs, unix_ms: i64) {
    let Ok(layout) = deployment.layout() else { return };
    // Do not report a backup of only one shard of a cluster, because that would silence the overdue-backup alert for
    // the whole cluster.
    if layout.view.is_some() && (args.only_node || deployment.kind == DeploymentKind::Sentinel) {
        return;
    }
    let auth = deployment.auth();
    let _ = in_parallel(&layout.shards, |shard| {
        in_parallel(tell(&shard.master, auth, unix_ms)?, |replica| {
            tell(&replica, &with_short_timeout(auth), unix_ms)
        })
    });
}

/// Sends the backup time to one node, and returns its replicas.
fn tell(node: &Address, auth: &ConnectConfig, unix_ms: i64) -> Result<Vec<Address>, Error> {
    let mut client = Client::open(node, auth)?;
    let info = client.info()?;
    if info.is_balas() {
        // Ignore errors: the user may lack permission.
        let _ = client.request(&["REPLCONF", "backup-time", &unix_ms.to_string()]);
    }
    Ok(online_replicas(&info))
}
