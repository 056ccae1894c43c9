//! An overall timeout for a connection.

use std::time::Duration;
use tokio::sync::Notify;

/// A renewable deadline. hyper's own timeout covers only reading the headers, so without this, a client that never
/// reads its response could hold the connection open forever.
#[derive(Default)]
pub(crate) struct RenewableDeadline(Notify);

impl RenewableDeadline {
    /// Restarts the timeout.
    pub(crate) fn renew(&self) {
        self.0.notify_one();
    }

    /// Returns when `limit` has passed without a renewal.
    pub(crate) async fn expired(&self, limit: Duration) {
        while tokio::time::timeout(limit, self.0.notified()).await.is_ok() {}
    }
}
