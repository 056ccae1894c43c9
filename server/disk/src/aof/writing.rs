//! Copies the in-memory write log ("the log") to the append-only file, and syncs the file.
//!
//! A reply to a write is *held* until the write is in the file or, with `appendfsync always`, until it is synced. IO
//! threads perform fast writes themselves, and leave any write that could block to the `aof` thread.
//!
//! A *seal* is an annotation that follows written commands, and records their replication offset and a checksum.

use super::Aof;
use super::seal::SealWriter;
use config::{AppendFsync, Settings, strerror};
use keyspace::compression::DictionaryContent;
use keyspace::types::counted;
use os::work_memory::{MemoryCharge, QUEUED};
use os::{clock, log};
use persistence::aof::{AofWriter, SyncOutcome, commands};
use persistence::storage;
use session::IoThreadMessage;
use stats::ThreadStats;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use threads::ExclusiveProof;
use write_log::LogCursor;

/// The maximum size of one write by the `aof` thread.
const CHUNK_BYTES: usize = 4 << 20;
/// The maximum size of one write by an IO thread, chosen so that the write takes less than a millisecond.
const SMALL_BYTES: usize = 256 << 10;
/// Buffer space reserved for the seal that follows a write.
const SEAL_BYTES: usize = 128;
/// If a write by an IO thread takes longer than this, the `aof` thread takes over all writes for `AVOID_FILE`.
const SLOW_WRITE: Duration = Duration::from_millis(10);
const AVOID_FILE: Duration = Duration::from_secs(1);

/// How long the `aof` thread may sleep while `appendonly` is on. It has to poll, because background threads append to
/// the log without waking it.
const IDLE: Duration = Duration::from_millis(100);
/// The delay before retrying a failed write.
const RETRY: Duration = Duration::from_secs(1);

/// With `appendfsync always`, how long an IO thread may pause during a sync to let requests accumulate. This is roughly
/// the duration of one sync on a fast disk.
const SYNC_PAUSE: Duration = Duration::from_micros(250);
/// The minimum interval between the starts of two syncs with `appendfsync everysec`.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// A sync that runs this long after a write is reported as delayed. Under `aof-strict-everysec`, this is also the maximum
/// age of an unsynced write.
const LONG_SYNC: Duration = Duration::from_secs(2);

const WRITE_FAILED: &str = "Error writing to the AOF file";
const SYNC_FAILED: &str = "Fail to fsync the AOF file";

/// The open AOF and its read position in the write log.
pub(super) struct OpenAof {
    pub(super) writer: AofWriter<storage::DiskStorage>,
    pub(super) sealer: SealWriter,
    cursor: LogCursor,
    /// Bytes that were read from the log, but not written yet.
    pub(super) pending: Vec<u8>,
    /// Memory accounting for `pending`. As in Redis, this buffer does not count toward `maxmemory`.
    pending_memory: MemoryCharge,
    /// Whether `pending` ends at a command boundary.
    is_pending_whole: bool,
    /// Whether the file ends at a command boundary.
    pub(super) is_whole: bool,
    /// The time of the last timestamp annotation, in seconds.
    noted_s: i64,
    /// The `value-compression` dictionary that was last recorded in the AOF.
    dictionary: Option<DictionaryContent>,
    /// The log offset after the last written byte.
    written_offset: u64,
    sync_began: Instant,
    /// The time of the oldest write that no sync covers.
    unsynced_since: Option<Instant>,
    /// The time of the oldest write that the running sync covers.
    syncing_since: Option<Instant>,
    /// The time of the first write during the running sync. Reset each time the sync is reported as delayed.
    delayed_since: Option<Instant>,
    /// After a slow write, IO threads leave all writes to the `aof` thread until this time.
    slow_until: Option<Instant>,
    /// Set if this AOF replaces one that failed. Until it has a base file, new writes are rejected and held replies
    /// keep waiting.
    pub(super) replaces_failed: bool,
    /// Set while a rewrite is installing a new base file. The current file can still be written, but not synced.
    pub(super) gets_new_base: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteStepResult {
    /// No file is open.
    Nothing,
    Done,
    /// The log has more data.
    More,
    Failed,
}

impl Aof {
    /// Returns the SELECT command with which a new file must begin, if any. An AOF starts in database 0, but the
    /// master's replication stream may already have selected another database.
    pub(super) fn select_of_stream(&self) -> Vec<u8> {
        let db = self.data.history().stream_db();
        let mut select = Vec::new();
        if self.data.is_replica() && db != 0 {
            commands::select_db(&mut select, db as u64);
        }
        select
    }

    /// Starts copying the log to `writer`, beginning at the log's current end.
    pub fn start(
        &self,
        proof: ExclusiveProof<'_>,
        writer: AofWriter<storage::DiskStorage>,
    ) -> io::Result<()> {
        self.data.log().activate(proof);
        self.data.log().forget_db();
        let end = self.data.log().end();
        let cursor = self.data.log().cursor_at(end).map_err(|_| io::Error::other("the log has moved"))?;
        let core = OpenAof {
            writer,
            sealer: SealWriter::default(),
            cursor,
            pending: self.select_of_stream(),
            pending_memory: QUEUED.charge(0),
            is_pending_whole: true,
            is_whole: true,
            noted_s: 0,
            dictionary: None,
            written_offset: end,
            sync_began: clock::monotonic(),
            unsynced_since: None,
            syncing_since: None,
            delayed_since: None,
            slow_until: None,
            gets_new_base: false,
            replaces_failed: !self.saves.aof_write_ok.load(Ordering::Relaxed),
        };
        self.data.set_aof_offset(Some(end));
        self.mark.advance(&core.writer);
        self.set_synced(end);
        self.note_progress();
        let mut present = self.core.lock();
        self.release_replies(&self.config.settings_shared(), Some(&core));
        *present = Some(core);
        self.write_wakeup.notify();
        Ok(())
    }

    /// Runs the `aof` thread.
    pub fn run(&self) {
        let stats = self.stats.thread();
        loop {
            let began = clock::monotonic();
            let step = self.step();
            if step != WriteStepResult::Nothing {
                stats.aof_nanos.add(began.elapsed().as_nanos() as u64);
            }
            if self.handle_journal_error() {
                continue;
            }
            match step {
                WriteStepResult::More => {}
                WriteStepResult::Failed => std::thread::sleep(RETRY),
                WriteStepResult::Nothing if !self.config.settings().appendonly => {
                    self.write_wakeup.wait(Duration::MAX)
                }
                WriteStepResult::Done | WriteStepResult::Nothing => self.write_wakeup.wait(IDLE),
            }
        }
    }

    /// Runs the `aof-sync` thread. The `aof` thread wakes it when a sync is due.
    pub fn run_sync(&self) {
        loop {
            self.sync_wakeup.wait(Duration::MAX);
            // Ignore the result: a failed fsync has already been recorded and logged.
            let _ = self.sync_concurrently(true);
        }
    }

    /// Writes new log entries to the file after an IO thread has run a batch of commands. If the write could block,
    /// wakes the `aof` thread to do it instead.
    pub fn write_batch(&self, settings: &Settings, stats: &ThreadStats) {
        if settings.appendfsync != AppendFsync::Always
            && let Some(mut core) = self.core.try_lock()
        {
            let Some(core) = &mut *core else { return };
            // Entries appended after this point are handled by the threads that append them.
            let began = clock::monotonic();
            let end = self.data.log().end();
            if core.is_write_fast(self, began) {
                let result = core.write_some(self, SMALL_BYTES, began);
                let took = began.elapsed();
                stats.aof_nanos.add(took.as_nanos() as u64);
                if took > SLOW_WRITE {
                    core.slow_until = Some(began + AVOID_FILE);
                }
                if let Err(error) = &result {
                    self.failed(WRITE_FAILED, error);
                }
                self.release_replies(settings, Some(core));
                if result.is_ok() && core.written_offset >= end && !core.is_sync_due(self, settings, began) {
                    return;
                }
            }
        }
        self.write_wakeup.notify();
    }

    /// With `appendfsync always`, blocks an idle IO thread until the log is synced up to `offset`, for at most
    /// `SYNC_PAUSE`. Otherwise each request would wake the thread, even though the reply has to wait for the disk.
    pub fn pause_for_sync(&self, offset: u64) {
        let settings = self.config.settings_shared();
        if settings.syncs_each_write() && !self.avoids_syncs(&settings) {
            let (lock, ended) = &self.sync_ended;
            ended.wait_while_for(&mut lock.lock(), |()| self.replies.is_shut(offset), SYNC_PAUSE);
        }
    }

    /// Waits until everything logged so far is in the file, and optionally syncs it. Does nothing without an AOF.
    pub fn catch_up(&self, must_sync: bool) -> io::Result<()> {
        let end = self.data.log().end();
        let is_behind = |core: &OpenAof| core.written_offset < end.min(self.data.log().end());
        while self.core.lock().as_ref().is_some_and(is_behind) {
            if !self.saves.aof_write_ok.load(Ordering::Relaxed) || self.journal_error.lock().is_some() {
                return Err(io::Error::other(WRITE_FAILED));
            }
            self.write_wakeup.notify();
            std::thread::sleep(Duration::from_micros(200));
        }
        if must_sync { self.sync_concurrently(false) } else { Ok(()) }
    }

    /// Runs one iteration of the `aof` thread.
    fn step(&self) -> WriteStepResult {
        let syncs_itself = self.config.settings().appendfsync == AppendFsync::Always;
        let _syncing = syncs_itself.then(|| self.syncing.lock());
        let mut core = self.core.lock();
        // Load the settings again, because they may have changed while this thread waited for the locks.
        let settings = self.config.settings_shared();
        let Some(core) = &mut *core else {
            self.release_replies(&settings, None);
            self.note_progress();
            return WriteStepResult::Nothing;
        };
        // A thread that appends entries after this point either writes them itself or wakes this thread.
        let now = clock::monotonic();
        let end = self.data.log().end();
        let mut result =
            core.write_some(self, CHUNK_BYTES, now).inspect_err(|error| self.failed(WRITE_FAILED, error));
        if result.is_ok() && syncs_itself && !self.avoids_syncs(&settings) && !core.is_synced() {
            result = core.sync(self).inspect_err(|error| self.failed(SYNC_FAILED, error));
        }
        // Some log entries, such as pings, are meant only for replicas. They never reach the file, so they trigger no
        // sync. Advance the synced offset past them anyway, because clients may be waiting for that offset.
        if result.is_ok() && core.is_synced() && self.synced_offset() < Some(core.written_offset) {
            core.synced(self, core.written_offset);
        }
        if core.is_sync_due(self, &settings, now) {
            self.sync_wakeup.notify();
        }
        // Success alone does not prove recovery: after a failed sync, a step with nothing to write also succeeds.
        let works = result.is_ok() && !core.writer.is_poisoned() && !core.replaces_failed;
        if works && !self.saves.aof_write_ok.swap(true, Ordering::Relaxed) {
            log::notice("AOF write error looks solved, Redis can write again.");
        }
        if !core.is_overdue(&settings) {
            self.note_progress();
        }
        core.note_delay(self, now);
        self.release_replies(&settings, Some(core));
        match result {
            Err(_) => WriteStepResult::Failed,
            Ok(()) if core.written_offset < end => WriteStepResult::More,
            Ok(()) => WriteStepResult::Done,
        }
    }

    /// Syncs the file without blocking writes. If `when_due` is set, does nothing unless an `everysec` sync is due.
    pub(super) fn sync_concurrently(&self, when_due: bool) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        let mut locked = self.core.lock();
        let Some(core) = &mut *locked else { return Ok(()) };
        if when_due && !core.is_sync_due(self, &self.config.settings_shared(), clock::monotonic()) {
            return Ok(());
        }
        if core.writer.synced_bytes() == core.writer.size_bytes() {
            core.all_synced(self);
            return Ok(());
        }
        let sync = core.writer.begin_sync()?;
        let offset = core.written_offset;
        core.sync_began = clock::monotonic();
        core.syncing_since = core.unsynced_since.take();
        drop(locked);
        self.wait_for_tests();
        let outcome = sync.run();
        // This is still the same file: closing it requires `lock_idle`, which waits for the `syncing` lock held here.
        self.core.lock().as_mut().map_or(Ok(()), |core| core.end_sync(self, offset, outcome))
    }

    fn set_synced(&self, offset: u64) {
        self.durable.store(offset + 1, Ordering::Release);
    }

    /// Records that the AOF is closed.
    pub(super) fn closed(&self) {
        self.durable.store(0, Ordering::Release);
        self.data.set_aof_offset(None);
    }

    /// DEBUG AOF-FLUSH-SLEEP: simulates a slow disk. Ends early if the setting changes.
    fn wait_for_tests(&self) {
        const STEP: Duration = Duration::from_millis(5);
        let setting = || self.config.switches.aof_flush_sleep_micros.load(Ordering::Relaxed);
        let micros = setting();
        let mut left = Duration::from_micros(micros);
        while !left.is_zero() && setting() == micros {
            std::thread::sleep(left.min(STEP));
            left = left.saturating_sub(STEP);
        }
    }
}

impl OpenAof {
    /// Returns the name of the current INCR file.
    pub(super) fn increment_name(&self) -> String {
        match self.writer.manifest().incrs.last() {
            Some(increment) if !self.writer.is_waiting() => increment.name.clone(),
            _ => self.writer.names().temporary_incr(),
        }
    }

    /// Whether the next write is unlikely to block, so that an IO thread can perform it.
    fn is_write_fast(&self, aof: &Aof, now: Instant) -> bool {
        self.syncing_since.is_none()
            && !self.gets_new_base
            && self.slow_until.is_none_or(|until| now >= until)
            && aof.saves.aof_write_ok.load(Ordering::Relaxed)
            && aof.data.log().end() - self.cursor.get() <= SMALL_BYTES as u64
    }

    fn is_synced(&self) -> bool {
        self.unsynced_since.is_none() && self.writer.synced_bytes() == self.writer.size_bytes()
    }

    pub(super) fn is_caught_up(&self, aof: &Aof) -> bool {
        self.written_offset >= aof.data.log().end()
    }

    /// Writes the next part of the log, at most `most_bytes`. After an error, the next call tries the same
    /// part again.
    fn write_some(&mut self, aof: &Aof, most_bytes: usize, now: Instant) -> io::Result<()> {
        if self.pending.is_empty() {
            self.reserve(aof.data.log().end().saturating_sub(self.cursor.get()) as usize, most_bytes);
            let moved = aof.data.log().read_durable(&self.cursor, most_bytes, &mut self.pending);
            self.pending_memory.set(counted(self.pending.capacity()));
            debug_assert!(moved.is_ok(), "the log keeps what the AOF has not read");
            let moved = moved.map_err(|_| io::Error::other("the log was truncated before it was written"))?;
            self.is_pending_whole = moved < most_bytes;
            self.note_dictionary(aof);
            aof.data.set_aof_offset(Some(self.cursor.get()));
        }
        let history = aof.data.history();
        if !self.pending.is_empty() || self.needs_seal(aof) {
            self.unsynced_since.get_or_insert(now);
            if self.syncing_since.is_some() {
                self.delayed_since.get_or_insert(now);
            }
            self.note_time(aof)?;
            let size_before = self.writer.size_bytes();
            if self.is_pending_whole {
                self.sealer.write(&mut self.writer, history, &mut self.pending, self.cursor.get())?;
            } else {
                self.writer.write(&self.pending)?;
            }
            aof.current_bytes.fetch_add(self.writer.size_bytes() - size_before, Ordering::Relaxed);
            if self.pending.len() <= SMALL_BYTES {
                // Release capacity left over from earlier large writes.
                self.pending.shrink_to(SMALL_BYTES + SEAL_BYTES);
            }
            self.pending.clear();
            self.pending_memory.set(counted(self.pending.capacity()));
            self.is_whole = self.is_pending_whole;
        }
        self.written_offset = self.cursor.get();
        Ok(())
    }

    /// Grows the empty `pending` buffer to fit the unread log and a seal. The memory is exempted from `maxmemory`
    /// before it is allocated, so that the allocation cannot trigger eviction on other threads.
    fn reserve(&mut self, unread_bytes: usize, most_bytes: usize) {
        if unread_bytes.min(most_bytes) + SEAL_BYTES > self.pending.capacity() {
            let bytes = (2 * unread_bytes).min(most_bytes) + SEAL_BYTES;
            self.pending = Vec::new();
            self.pending_memory.set(counted(bytes));
            self.pending.reserve_exact(bytes);
        }
    }

    /// Whether the file needs a seal even without new commands.
    ///
    /// Pings and Pub/Sub messages advance the replication offset, but are not written to the AOF. After a crash, the
    /// node resumes from the offset in its last seal, and a partial resync works only if that offset is still in the
    /// master's backlog. A seal is therefore also written when the offset has advanced by half the backlog size (at
    /// least 256 KiB, at most 8 MiB).
    fn needs_seal(&self, aof: &Aof) -> bool {
        let history = aof.data.history();
        let most_bytes = (aof.config.settings().repl_backlog_bytes / 2).clamp(256 << 10, 8 << 20);
        self.sealer.is_due(&self.writer, history)
            || history.is_shared() && self.sealer.unsealed_bytes(self.cursor.get()) > most_bytes
    }

    /// Appends the compression dictionary to the pending commands if it has changed.
    fn note_dictionary(&mut self, aof: &Aof) {
        let dictionary = aof.data.keyspace().compression().dictionary();
        if self.is_pending_whole && dictionary != self.dictionary {
            dictionary.iter().for_each(|new| persistence::aof::dictionary::write(&mut self.pending, new));
            self.pending_memory.set(counted(self.pending.capacity()));
            self.dictionary = dictionary;
        }
    }

    /// Writes a timestamp annotation if `aof-timestamp-enabled` is on: once a second, between commands.
    fn note_time(&mut self, aof: &Aof) -> io::Result<()> {
        if !self.is_whole || !aof.config.settings().aof_timestamp_enabled {
            return Ok(());
        }
        let now_s = clock::now_ms() / 1000;
        if self.noted_s != now_s {
            self.noted_s = now_s;
            self.writer.write(format!("#TS:{now_s}\r\n").as_bytes())?;
        }
        Ok(())
    }

    /// Writes the log up to its end.
    pub(super) fn drain(&mut self, aof: &Aof) -> io::Result<()> {
        loop {
            self.write_some(aof, CHUNK_BYTES, clock::monotonic())?;
            if self.is_caught_up(aof) {
                return Ok(());
            }
        }
    }

    /// Updates the offsets after the log has been truncated.
    pub(super) fn handle_log_truncation(&mut self, aof: &Aof) {
        self.written_offset = self.cursor.get();
        aof.data.set_aof_offset(Some(self.written_offset));
        aof.durable.fetch_min(self.written_offset + 1, Ordering::Release);
        aof.release_replies(&aof.config.settings_shared(), Some(self));
    }

    /// Whether `everysec` requires a sync now. While `no-appendfsync-on-rewrite` suppresses syncs, this resets the age
    /// of the unsynced writes.
    fn is_sync_due(&mut self, aof: &Aof, settings: &Settings, now: Instant) -> bool {
        if settings.appendfsync != AppendFsync::Everysec
            || self.unsynced_since.is_none()
            || now.saturating_duration_since(self.sync_began) < SYNC_INTERVAL
        {
            return false;
        }
        if aof.avoids_syncs(settings) {
            self.unsynced_since = Some(now);
            return false;
        }
        true
    }

    /// Counts and logs a sync that is still running `LONG_SYNC` after a write, as Redis does.
    fn note_delay(&mut self, aof: &Aof, now: Instant) {
        if self.delayed_since.take_if(|since| now.saturating_duration_since(*since) >= LONG_SYNC).is_some() {
            aof.delayed_syncs.fetch_add(1, Ordering::Relaxed);
            log::notice(
                "Asynchronous AOF fsync is taking too long (disk is busy?). Until it completes, a power \
                 failure can lose the latest writes.",
            );
        }
    }

    /// Returns the age of the oldest write that is not synced.
    fn unsynced_for(&self) -> Duration {
        self.syncing_since.or(self.unsynced_since).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether the oldest unsynced write is so old that replies to writes must wait for a sync. Applies only with
    /// `everysec`, and only if `aof-strict-everysec` is on or a rewrite is installing a new base.
    fn is_overdue(&self, settings: &Settings) -> bool {
        (settings.aof_strict_everysec || self.gets_new_base)
            && settings.appendfsync == AppendFsync::Everysec
            && self.unsynced_for() >= LONG_SYNC
    }

    /// Syncs all written data.
    ///
    /// Requires: the caller holds the `Aof::syncing` lock.
    pub(super) fn sync(&mut self, aof: &Aof) -> io::Result<()> {
        if self.writer.synced_bytes() < self.writer.size_bytes() {
            aof.wait_for_tests();
            self.writer.sync()?;
        }
        self.all_synced(aof);
        Ok(())
    }

    /// Records that all written data is synced.
    pub(super) fn all_synced(&mut self, aof: &Aof) {
        self.unsynced_since = None;
        self.sync_began = clock::monotonic();
        self.synced(aof, self.written_offset);
    }

    fn end_sync(&mut self, aof: &Aof, offset: u64, outcome: SyncOutcome) -> io::Result<()> {
        self.syncing_since = None;
        self.delayed_since = None;
        self.writer.end_sync(outcome).inspect_err(|error| aof.failed(SYNC_FAILED, error))?;
        self.synced(aof, offset);
        Ok(())
    }

    fn synced(&mut self, aof: &Aof, offset: u64) {
        aof.mark.advance(&self.writer);
        aof.set_synced(offset);
        aof.note_progress();
        // Always wake the IO threads: even if no reply is held back, clients in WAITAOF may be waiting for this sync.
        let _is_awaited = aof.open_reply_gate(&aof.config.settings_shared(), Some(self));
        aof.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        let (lock, ended) = &aof.sync_ended;
        // Taking the lock prevents a lost wakeup: any thread in `pause_for_sync` that saw the old offset is now
        // waiting.
        drop(lock.lock());
        ended.notify_all();
    }
}

impl Aof {
    /// Whether `no-appendfsync-on-rewrite` currently suppresses fsyncs, because a snapshot is keeping the disk busy.
    pub fn avoids_syncs(&self, settings: &Settings) -> bool {
        settings.no_appendfsync_on_rewrite && self.snapshots.is_busy_or_saving()
    }

    /// Records a failed write or sync. Client writes are rejected until the AOF recovers. A journal is suspended instead.
    fn failed(&self, what: &str, error: &io::Error) {
        if self.config.settings().has_journal() {
            self.report_journal_error(error);
        } else if self.saves.aof_failed(error) {
            log::warning(&format!("{what}: {}", strerror(error)));
            self.make_room_after(error);
            // Wake the IO threads, because most held replies do not wait for a failed AOF.
            self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        }
    }

    /// Releases replies whose writes are in the AOF, as `appendfsync` requires.
    ///
    /// Requires: the caller holds the `Aof::core` lock.
    pub(super) fn release_replies(&self, settings: &Settings, core: Option<&OpenAof>) {
        if self.open_reply_gate(settings, core) {
            self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        }
    }

    /// Like [`Aof::release_replies`], but does not wake the IO threads. Returns whether they must be woken.
    #[must_use]
    fn open_reply_gate(&self, settings: &Settings, core: Option<&OpenAof>) -> bool {
        let has_failed = !self.saves.aof_write_ok.load(Ordering::Relaxed);
        let up_to = match (settings.appendfsync, core) {
            _ if !settings.appendonly => u64::MAX,
            (AppendFsync::Always, _) if has_failed => return false,
            // The unwritten data is kept for a retry, but its clients get an error.
            (_, Some(core)) if has_failed && !core.replaces_failed => core.written_offset,
            _ if has_failed => return false,
            (_, None) => u64::MAX,
            (AppendFsync::Always, Some(_)) if !self.avoids_syncs(settings) => {
                self.synced_offset().unwrap_or(u64::MAX)
            }
            (_, Some(core)) if core.is_overdue(settings) => return false,
            (_, Some(core)) => core.written_offset,
        };
        self.replies.open(up_to)
    }

    /// Applies a change to `appendfsync`. When switching away from `always`, syncs once more before releasing the held
    /// replies.
    pub fn fsync_changed(&self, proof: ExclusiveProof<'_>, old: AppendFsync) {
        if old == AppendFsync::Always
            && let Err(error) = self.finish(proof)
        {
            log::warning(&format!("{SYNC_FAILED}: {}", strerror(&error)));
        }
        // Wake the `aof` thread, because the new policy may require syncing data that is already written.
        self.write_wakeup.notify();
    }
}
