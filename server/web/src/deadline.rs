//! An overall timeout for a connection.

use std::time::Duration;
use tokio::sync::Notify;

/// A deadline that can be postponed. hyper limits only the time for reading the headers, so a client that does not read
/// its response could keep the connection forever.
#[derive(Default)]
pub(crate) struct Deadline(Notify);

impl Deadline {
    /// Restarts the timeout.
    pub(crate) fn renew(&self) {
        self.0.notify_one();
    }

    /// Returns when `limit` has passed without a renewal.
    pub(crate) async fn expired(&self, limit: Duration) {
        while tokio::time::timeout(limit, self.0.notified()).await.is_ok() {}
    }
}
