//! Allows a partial resync for a node that is ahead of its master only by pings and Pub/Sub messages.
//!
//! These commands advance the replication offset but change no data. They are not persisted, so a master that restarts
//! from its files can be behind its replicas. Likewise, a former master may have logged some that its successor never
//! received.

use crate::Replication;
use crate::attempt::MasterLinkAttempt;
use crate::log_entries::{LogEntryScope, all_logged};
use std::io;

/// The maximum length of stream to scan. A longer range is assumed to contain writes.
const MAX_BYTES: u64 = 16 << 20;

impl Replication {
    /// Whether the log is known to have only pings and Pub/Sub messages after `offset`.
    pub(crate) fn has_no_writes_after(&self, offset: u64) -> bool {
        let log = self.data.log();
        // After a restart, the log contains nothing from before the end of the loaded AOF. `quiet` is the offset range
        // just before that point that is known to contain no writes, so the scan can skip it.
        let quiet = self.quiet.lock().clone().unwrap_or_default();
        let from = if quiet.contains(&offset) { quiet.end } else { offset };
        log.end().checked_sub(from).is_some_and(|bytes| bytes <= MAX_BYTES)
            && all_logged(log, from..log.end(), |entry| entry.kind() == LogEntryScope::WithoutData)
    }
}

impl MasterLinkAttempt<'_> {
    /// Truncates the log to `offset`, if no writes follow it.
    pub(crate) fn go_back_to(&self, offset: u64) -> io::Result<()> {
        let replication = self.replication;
        let log = replication.data.log();
        let mut exclusive = self.enter_exclusive()?;
        if replication.data.history().is_unknown()
            || log.end() <= offset
            || !replication.has_no_writes_after(offset)
        {
            return Ok(());
        }
        *replication.quiet.lock() = None;
        // Disconnect this node's own replicas, because they have also received the part being truncated.
        replication.close_feeds(exclusive.proof());
        replication.disk.aof().go_back_to(exclusive.proof(), offset)?;
        crate::transfer::forget_offsets(&mut exclusive, offset);
        Ok(())
    }
}
