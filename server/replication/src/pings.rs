//! Allows a partial resync for a node that is ahead of its master only by pings and Pub/Sub messages.
//!
//! These commands have offsets, but change no data. So a master that has restarted from its files lacks them, and an old
//! master may have sent some that its successor has not received.

use crate::attempt::LinkAttempt;
use crate::log_entries::{EntryKind, all_logged};
use std::io;

/// The maximum length of stream to scan. A longer range is assumed to contain writes.
const MAX_BYTES: u64 = 16 << 20;

impl LinkAttempt<'_> {
    /// Truncates the log to `offset`, if no writes follow it.
    pub(crate) fn go_back_to(&self, offset: u64) -> io::Result<()> {
        let replication = self.replication;
        let log = replication.data.log();
        let mut exclusive = self.enter_exclusive()?;
        if replication.data.history().is_unknown() || log.end() <= offset {
            return Ok(());
        }
        // The log begins where the AOF that was loaded at startup ends. `quiet` is the last part of the stream before that point:
        // it is known to have no writes, so it need not be read.
        let quiet = replication.recorder.quiet();
        let from = if quiet.contains(&offset) { quiet.end } else { offset };
        if log.end() - from > MAX_BYTES
            || !all_logged(log, from..log.end(), |entry| entry.kind() == EntryKind::WithoutData)
        {
            return Ok(());
        }
        replication.recorder.forget_files();
        // The replicas of this node are disconnected, because they have the removed part, too.
        replication.close_feeds(exclusive.proof());
        replication.disk.aof().go_back_to(exclusive.proof(), offset)?;
        crate::transfer::forget_offsets(&mut exclusive, offset);
        Ok(())
    }
}
