//! CLUSTER MIGRATION IMPORT: the target asks the source to begin an export.

use crate::JobContext;
use crate::job::MigrationError;
use crate::link::{MigrationLink, TICK_MS};
use os::clock;
use std::time::Duration;

/// How long to wait for the source to connect back to this node.
const CONNECT_BACK_MS: i64 = 10_000;

impl JobContext<'_> {
    /// Requests the export, and waits until the import starts as a separate job or the request fails.
    pub(crate) fn request(&self) {
        let Err(failure) = self.ask_source() else { return };
        let _jobs = self.migrations.jobs.lock();
        if self.job.is_running() {
            self.fail(failure);
        }
    }

    fn ask_source(&self) -> Result<(), MigrationError> {
        MigrationLink::open(self, &[b"EXPORT", b"TARGET", self.job.target.as_bytes()])?;
        let until_ms = clock::steady_ms() + CONNECT_BACK_MS;
        while self.job.is_running() {
            if clock::steady_ms() > until_ms {
                return Err(MigrationError::Disconnected(self.job.operation.peer()));
            }
            std::thread::sleep(Duration::from_millis(TICK_MS.into()));
        }
        Ok(())
    }
}
