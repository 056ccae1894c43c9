//! Backpressure from the write log's readers: the replicas and the AOF. A migration can append to the log faster than
//! they consume it, which would delay client writes, so the migration is throttled.

use crate::JobContext;
use crate::job::MigrationError;
use os::clock;
use std::time::Duration;
use threads::GateGuard;

/// A migration waits while a reader is further behind than this.
const LAG_MAX_BYTES: u64 = 8 << 20;
/// How long replicas may make no progress before a migration stops waiting for them.
const PROGRESS_MS: i64 = 500;

/// Decides when a migration may append more to the log.
#[derive(Default)]
pub(crate) struct LogAppendThrottle {
    /// The oldest offset retained in the log, and the last time (monotonic ms) that it advanced or no reader was
    /// lagging.
    progress: (u64, i64),
}

impl LogAppendThrottle {
    pub(crate) fn must_wait(&mut self, task: &JobContext<'_>) -> bool {
        let data = task.data;
        let now_ms = clock::steady_ms();
        let is_lagging = data.log().excess_bytes() > LAG_MAX_BYTES;
        if !is_lagging || self.progress.0 != data.log().first() {
            self.progress = (data.log().first(), now_ms);
        }
        let uncommitted_bytes = data.commits().term().map_or(0, |_| data.commits().pending_bytes(data.log()));
        is_lagging && now_ms - self.progress.1 < PROGRESS_MS
            || data.aof_behind_bytes() > LAG_MAX_BYTES
            || uncommitted_bytes > LAG_MAX_BYTES.min(task.config.settings().uncommitted_limit_bytes / 2)
            || data.are_writes_paused()
    }
}

/// An increasing delay for polling a condition that is usually met quickly.
#[derive(Default)]
pub(crate) struct Backoff {
    slept: Duration,
}

impl Backoff {
    pub(crate) fn sleep(&mut self) {
        let time = (self.slept / 8).clamp(Duration::from_micros(100), Duration::from_millis(20));
        std::thread::sleep(time);
        self.slept += time;
    }
}

impl JobContext<'_> {
    /// Starts a step that modifies keys. Until the returned guard is dropped, no thread can get exclusive access to the
    /// server. Returns `None` on a replica, or while writes are paused.
    pub(crate) fn enter(&self) -> Option<GateGuard<'_, ()>> {
        let guard = self.gate.enter_background();
        (!self.data.is_replica() && !self.data.are_writes_paused()).then_some(guard)
    }

    /// Starts a step that modifies keys, waiting for as long as writes are paused. The returned guard blocks exclusive
    /// access to the server. Returns an error if the migration has failed.
    pub(crate) fn await_step(&self) -> Result<GateGuard<'_, ()>, MigrationError> {
        let mut backoff = Backoff::default();
        loop {
            let step = self.enter();
            self.check()?;
            match step {
                Some(step) => return Ok(step),
                None => backoff.sleep(),
            }
        }
    }

    /// Ends a step started by [`JobContext::enter`], and flushes its writes to the AOF and the replicas, as an IO thread does
    /// after a batch.
    pub(crate) fn leave(&self, step: GateGuard<'_, ()>) {
        let replication = self.replication;
        let settings = self.settings();
        replication.request_commit();
        drop(step);
        if settings.appendonly {
            self.disk.aof().write_batch(&settings, &self.stats);
        }
        replication.feed(self.data.log(), &settings, clock::now_ms(), &self.stats);
    }
}
