//! Tracks the results of saves and AOF writes, and whether a failure causes client writes to be rejected.

use crate::dump_file::point_in;
use crate::{CurrentFiles, DirDialect, Disk};
use config::{AppendFsync, Settings, strerror};
use os::{clock, log};
use parking_lot::Mutex;
use platform::server::ThreadCpuClock;
use protocol::ReplyError;
use recovery::LineageTerm;
use session::reader;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use store::ReplicationHistory;

#[derive(Default)]
pub struct SaveState {
    pub(crate) last_save_ms: AtomicI64,
    pub(crate) last_bgsave_ok: AtomicBool,
    /// Whether a BGSAVE has hit a disk error since the last successful save. A save aborted for lack of memory does not
    /// count.
    pub(crate) has_dump_failed: AtomicBool,
    /// Whether an RDB file has been installed since the journal was suspended.
    pub(crate) has_saved: AtomicBool,
    pub(crate) aof_write_ok: AtomicBool,
    /// The system error of the last failed AOF write.
    aof_errno: AtomicI32,
    /// The value of [`Dataset::changes`](store::Dataset::changes) at the last save.
    pub(crate) changes_at_save: AtomicU64,
    pub(crate) saving: AtomicBool,
    /// Set while a save requested by BGSAVE SCHEDULE is waiting for an AOF rewrite to finish.
    pub(crate) save_scheduled: AtomicBool,
    /// The number of keys in the last RDB file that was loaded.
    pub(crate) loaded_keys: AtomicU64,
    /// The number of expired keys in the last RDB file that was loaded.
    pub(crate) loaded_expired: AtomicU64,
    pub(crate) saves: AtomicU64,
    /// The number of background saves that have failed since the last successful save.
    pub(crate) failures: AtomicU64,
    pub(crate) loading: LoadProgress,
    pub(crate) dialect: DirDialect,
    pub(crate) current: Arc<CurrentFiles>,
    last_try_ms: AtomicI64,
    /// The replication ID and offset of the RDB file that this process loaded at startup or last wrote.
    dump_point: Mutex<Option<LineageTerm>>,
}

/// The progress of loading a dataset.
#[derive(Default)]
pub struct LoadProgress {
    pub(crate) began_ms: AtomicI64,
    /// The size of the input, or 0 if unknown.
    pub(crate) total_bytes: AtomicU64,
    pub(crate) loaded_bytes: AtomicU64,
    /// The memory usage of the server that wrote the file, or 0 if unknown.
    pub(crate) used_memory_bytes: AtomicU64,
    /// The bytes read from data files by all loads so far.
    read_bytes: AtomicU64,
    /// The clock of the thread that is loading files.
    loader: Mutex<Option<ThreadCpuClock>>,
    /// Whether the start is waiting for another process to release the data files.
    is_waiting: AtomicBool,
    /// Whether the start has waited, and has not finished loading.
    holds_commands: AtomicBool,
}

/// Ends [`LoadProgress::watch_this_thread`] when dropped.
struct LoaderGuard<'a>(&'a LoadProgress);

impl Drop for LoaderGuard<'_> {
    fn drop(&mut self) {
        *self.0.loader.lock() = None;
    }
}

/// Counts the bytes that are read from a file.
struct CountingReader<'a, R>(R, &'a AtomicU64);

impl<R: Read> Read for CountingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|bytes| _ = self.1.fetch_add(*bytes as u64, Ordering::Relaxed))
    }
}

impl LoadProgress {
    reader!(atomic read_bytes: u64);
    reader!(atomic began_ms: i64);
    reader!(atomic total_bytes: u64);
    reader!(atomic loaded_bytes: u64);
    reader!(atomic used_memory_bytes: u64);
    reader!(atomic is_waiting: bool);
    reader!(atomic holds_commands: bool);

    pub(crate) fn begin_waiting(&self) {
        self.holds_commands.store(true, Ordering::Relaxed);
        self.is_waiting.store(true, Ordering::Relaxed);
    }

    pub(crate) fn end_waiting(&self) {
        self.is_waiting.store(false, Ordering::Relaxed);
    }

    pub fn end_holding(&self) {
        self.holds_commands.store(false, Ordering::Relaxed);
    }

    /// Marks the calling thread as the one that loads files, until the result is dropped.
    #[must_use]
    pub fn watch_this_thread(&self) -> impl Drop {
        *self.loader.lock() = Some(ThreadCpuClock::of_this_thread());
        LoaderGuard(self)
    }

    /// Makes each read from `file` count as progress, however slow the disk is.
    pub fn watch_reads(&self, file: impl Read) -> impl Read {
        CountingReader(file, &self.read_bytes)
    }

    /// Returns the CPU time of the thread that is loading files, if there is one. It advances in every step of a load,
    /// even inside one huge key or command, and nearly stands still wherever the thread is blocked.
    pub fn loader_cpu_time(&self) -> Option<Duration> {
        self.loader.lock().and_then(ThreadCpuClock::read)
    }

    pub fn begin(&self, now_ms: i64, total_bytes: u64) {
        self.began_ms.store(now_ms, Ordering::Relaxed);
        self.total_bytes.store(total_bytes, Ordering::Relaxed);
        self.loaded_bytes.store(0, Ordering::Relaxed);
        self.used_memory_bytes.store(0, Ordering::Relaxed);
    }
}

impl SaveState {
    reader!(atomic last_save_ms: i64);
    reader!(atomic last_bgsave_ok: bool);
    reader!(atomic aof_write_ok: bool);
    reader!(atomic changes_at_save: u64);
    reader!(atomic loaded_keys: u64);
    reader!(atomic loaded_expired: u64);
    reader!(atomic saves: u64);
    reader!(atomic failures: u64);
    reader!(loading: &LoadProgress);
    reader!(dialect: &DirDialect);

    pub(crate) fn new(now_ms: i64) -> SaveState {
        SaveState {
            last_save_ms: AtomicI64::new(now_ms),
            last_bgsave_ok: AtomicBool::new(true),
            aof_write_ok: AtomicBool::new(true),
            ..SaveState::default()
        }
    }

    /// Whether a BGSAVE is running. Once this returns false, the other metrics reflect that save's result.
    pub fn is_saving(&self) -> bool {
        self.saving.load(Ordering::Acquire)
    }

    /// Schedules a BGSAVE for [`Disk::start_scheduled_save`] to start later.
    pub fn schedule(&self) {
        self.save_scheduled.store(true, Ordering::Relaxed);
    }

    /// Cancels a scheduled BGSAVE. Returns whether there was one.
    pub fn unschedule(&self) -> bool {
        self.save_scheduled.swap(false, Ordering::Relaxed)
    }

    /// Records the identity and the replication position of the RDB file that this process has just written.
    pub fn note_own_dump(&self, settings: &Settings, history: &ReplicationHistory) {
        self.current.note_new_dump(settings);
        self.has_saved.store(true, Ordering::Relaxed);
        let point = point_in(&settings.dbfilename);
        self.set_dump_point(point.unwrap_or_else(|| history.get().uncounted_point()));
    }

    pub fn set_dump_point(&self, point: LineageTerm) {
        *self.dump_point.lock() = Some(point);
    }

    pub fn dump_point(&self) -> Option<LineageTerm> {
        self.dump_point.lock().clone()
    }

    /// Whether client writes must be rejected because a save or an AOF write has failed.
    pub fn refuses_writes(&self, settings: &Settings) -> bool {
        let save_failed = settings.stop_writes_on_bgsave_error
            && !settings.save.is_empty()
            && self.has_dump_failed.load(Ordering::Relaxed);
        save_failed || settings.aof_enabled && !self.aof_write_ok.load(Ordering::Relaxed)
    }

    /// Records a failed AOF write or sync. Returns true if the AOF was working until now.
    pub(crate) fn aof_failed(&self, error: &io::Error) -> bool {
        // Follow-up errors have no errno, so the original one is kept.
        if let Some(errno) = error.raw_os_error() {
            self.aof_errno.store(errno, Ordering::Relaxed);
        }
        self.aof_write_ok.swap(false, Ordering::Relaxed)
    }

    /// Returns the MISCONF error with which writes are rejected.
    pub fn write_refusal(&self, settings: &Settings) -> ReplyError {
        if !settings.aof_enabled || self.aof_write_ok.load(Ordering::Relaxed) {
            os::identity::naming_server(ReplyError::fixed(
                "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to \
                 disk. Writes are refused until a save succeeds, or until you set \
                 stop-writes-on-bgsave-error no. The server log has the cause.",
            ))
        } else {
            ReplyError::new(self.aof_error())
        }
    }

    /// Returns the error for a write that has run, but is not in the AOF.
    pub fn write_failure(&self) -> ReplyError {
        ReplyError::new(self.aof_error() + ". This command and those after it may or may not take effect.")
    }

    fn aof_error(&self) -> String {
        let error = io::Error::from_raw_os_error(self.aof_errno.load(Ordering::Relaxed));
        format!("MISCONF Errors writing to the AOF file: {}", strerror(&error))
    }
}

impl Disk {
    /// Resets the persistence counters, for CONFIG RESETSTAT.
    pub fn reset_stats(&self) {
        for counter in [&self.saves.saves, &self.saves.failures, &self.aof.rewrites, &self.aof.delayed_syncs]
        {
            counter.store(0, Ordering::Relaxed);
        }
        // The command statistics then stop describing the commands that follow the base file.
        *self.saves.dialect.aof_base.lock() = None;
    }

    /// Starts a scheduled BGSAVE when no AOF rewrite is running.
    pub fn start_scheduled_save(&self) {
        let scheduled = &self.saves.save_scheduled;
        if scheduled.load(Ordering::Relaxed) && !self.aof.is_rewriting() && self.snapshots.start_save() {
            scheduled.store(false, Ordering::Relaxed);
        }
    }

    /// Makes the data from a finished `balas restore` durable. Starts a BGSAVE if save points are configured, and marks
    /// the restore as saved once the RDB file and the AOF, if enabled, contain all of it.
    pub fn save_restored(&self, settings: &Settings) {
        let Some(unsaved) = self.data.restore().unsaved() else { return };
        let is_in_aof = |offset| offset > unsaved.log_offset || settings.appendfsync == AppendFsync::No;
        if !settings.save.is_empty() && self.saves.changes_at_save.load(Ordering::Relaxed) <= unsaved.changes
        {
            if self.may_try_save() {
                self.try_save();
            }
        } else if !settings.appendonly || self.aof.durable_offset().is_some_and(is_in_aof) {
            self.data.restore().note_saved(unsaved);
        }
    }

    fn may_try_save(&self) -> bool {
        /// The delay before retrying a failed save.
        const RETRY_MS: i64 = 5_000;
        let has_waited = clock::steady_ms() - self.saves.last_try_ms.load(Ordering::Relaxed) > RETRY_MS;
        (has_waited || self.saves.last_bgsave_ok.load(Ordering::Relaxed))
            && !self.data.is_incomplete()
            && !self.aof.is_rewriting()
    }

    fn try_save(&self) {
        self.saves.last_try_ms.store(clock::steady_ms(), Ordering::Relaxed);
        self.snapshots.start_save();
    }

    /// Starts an AOF rewrite or a save if one is due. Runs about once a second.
    pub fn cron(&self, settings: &Settings, now_ms: i64) {
        self.aof.cron();
        self.resume_journal_if_saved(settings);
        let saves = &self.saves;
        let changes = self.data.changes().saturating_sub(saves.changes_at_save.load(Ordering::Relaxed));
        let since_ms = now_ms - saves.last_save_ms.load(Ordering::Relaxed);
        let due = settings
            .save
            .iter()
            .find(|save| changes >= save.changes.max(1) && since_ms > save.seconds.saturating_mul(1000));
        if let Some(save) = due.filter(|_| self.may_try_save()) {
            log::notice(&format!("{} changes in {} seconds. Saving...", save.changes, save.seconds));
            self.try_save();
        }
    }
}
