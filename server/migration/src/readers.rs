//! The replicas and the AOF, which read what a migration appends to the write log. A migration can be faster than they are,
//! so it waits for them. Otherwise, the writes of clients would have to.

use crate::Task;
use crate::job::Failure;
use os::clock;
use std::time::Duration;
use threads::Locked;

/// A migration waits while a reader is further behind than this.
const LAG_MAX_BYTES: u64 = 8 << 20;
/// A migration does not wait for replicas that have read nothing for this time.
const PROGRESS_MS: i64 = 500;

/// Decides when a migration may append more to the log.
#[derive(Default)]
pub(crate) struct Pace {
    /// The first offset in the log, and when it has last changed.
    progress: (u64, i64),
}

impl Pace {
    pub(crate) fn must_wait(&mut self, task: &Task<'_>) -> bool {
        let (data, now_ms) = (task.data, clock::steady_ms());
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

/// Sleeps between two looks at something that usually happens at once.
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

impl Task<'_> {
    /// Prevents exclusive access, for a step that changes keys. Returns `None` if this node must not change any now.
    pub(crate) fn enter(&self) -> Option<Locked<'_, ()>> {
        Some(self.gate.enter_background())
            .filter(|_| !self.data.is_replica() && !self.data.are_writes_paused())
    }

    /// Like [`Task::enter`], but waits for the end of a pause. Fails if the migration has failed.
    pub(crate) fn await_step(&self) -> Result<Locked<'_, ()>, Failure> {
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

    /// Ends a step that [`Task::enter`] has begun, and passes its writes on as an IO thread does after a batch.
    pub(crate) fn leave(&self, step: Locked<'_, ()>) {
        let (replication, settings) = (self.replication, self.settings());
        replication.request_commit();
        drop(step);
        if settings.appendonly {
            self.disk.aof().write_batch(&settings, &self.stats);
        }
        replication.feed(self.data.log(), &settings, clock::now_ms(), &self.stats);
    }
}
