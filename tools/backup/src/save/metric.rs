//! Tells the nodes the time of their last backup, which they show as a metric.

use crate::args::Backup;
use crate::deployment::{Deployment, Kind, impatient, online_replicas};
use client::{Address, Auth, Client};
use common::parallel::in_parallel;
use survey::Error;

/// In place of a time, this says that backups are expected. So a series that never succeeds has a metric, too.
pub(super) const EXPECTED: i64 = 0;

/// Replicas are told too, so that the time outlasts a failover. Failures are ignored, because the alert needs only one node.
pub(super) fn report(deployment: &mut Deployment, args: &Backup, unix_ms: i64) {
    let Ok(layout) = deployment.layout() else { return };
    // The backup of one shard must not silence the alert for its cluster.
    if layout.view.is_some() && (args.only_node || deployment.kind == Kind::Sentinel) {
        return;
    }
    let auth = deployment.auth();
    let _ = in_parallel(&layout.shards, |shard| {
        in_parallel(tell(&shard.master, auth, unix_ms)?, |replica| tell(&replica, &impatient(auth), unix_ms))
    });
}

/// Returns the replicas of the node.
fn tell(node: &Address, auth: &Auth, unix_ms: i64) -> Result<Vec<Address>, Error> {
    let mut client = Client::open(node, auth)?;
    let info = client.info()?;
    if info.is_balas() {
        // Earlier releases do not know the option.
        let _ = client.request(&["REPLCONF", "backup-time", &unix_ms.to_string()]);
    }
    Ok(online_replicas(&info))
}
