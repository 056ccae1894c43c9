//! Schedules and runs AOF rewrites, and enables and disables the AOF.
//!
//! The AOF consists of a *base* file with a snapshot, and *increments* (INCR files in Redis) with the later writes.

use super::rewrite_state::RewritePhase;
use super::seal::SealWriter;
use super::writing::OpenAof;
use super::{Aof, aof_names, remove_temporary};
use crate::Disk;
use crate::current::Moment;
use crate::snapshot::SnapshotFormat;
use crate::write_back::{WriteBackFile, drop_cache};
use config::strerror;
use os::{clock, log};
use persistence::aof::{AofChecksum, AofFileNames, AofWriter, ChecksumWriter, plan};
use persistence::storage::{self, Storage, StorageFile};
use session::IoThreadMessage;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use store::BackgroundThrottle;
use threads::{ExclusiveProof, OrderedGuard};

/// The maximum number of old files to hold open while installing a new base. It is small because few file descriptors
/// are reserved, but covers the usual case of a manifest, a base and two increments.
const OPEN_FILES_MAX: usize = 4;

/// The size from which the journal is rewritten automatically. It is small, because nobody has planned disk space for it.
const JOURNAL_REWRITE_MIN_BYTES: u64 = 8 << 20;

/// The minimum delay before a failed rewrite is retried automatically.
const RETRY_MS: i64 = 5_000;

/// Returns how much longer than [`RETRY_MS`] a growth-triggered rewrite waits after consecutive failures. Each attempt
/// adds an increment file and may fill the disk. As in Redis, the backoff starts at the third failure, and doubles from
/// a minute to an hour.
fn backoff_ms(failures: u64) -> i64 {
    let minutes: i64 = failures.checked_sub(3).map_or(0, |doublings| 1 << doublings.min(6));
    minutes.min(60) * 60_000
}

/// The outcome of a rewrite request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RewriteRequestOutcome {
    Started,
    /// The rewrite starts when the running snapshot has ended.
    Scheduled,
    /// Another rewrite is running or scheduled.
    UnderWay,
}

/// Describes a base file that a rewrite has written but not yet installed.
struct TemporaryBase {
    is_rdb: bool,
    checksum: AofChecksum,
    moment: Moment,
}

/// Opens a writer on a temporary increment, for an AOF that has no base until the next rewrite creates one.
fn open_waiting(names: &AofFileNames) -> io::Result<AofWriter<storage::DiskStorage>> {
    let storage = storage::DiskStorage::new(".");
    let found = plan(&storage, names).map_err(|error| io::Error::other(error.to_string()))?;
    AofWriter::open_waiting(storage, names.clone(), found.manifest)
}

impl Aof {
    /// Starts a rewrite unless one is running or scheduled. Set `later` if the caller has exclusive access to the
    /// dataset, because the rewrite cannot start until the caller releases it.
    pub fn ask_for_rewrite(&self, later: bool) -> RewriteRequestOutcome {
        let phase =
            if later || self.must_wait() { RewritePhase::Scheduled } else { RewritePhase::InProgress };
        let Some(number) = self.rewrite.request(phase) else { return RewriteRequestOutcome::UnderWay };
        self.snapshots.submit(move |disk| disk.aof.run_rewrite(disk, number));
        if phase == RewritePhase::Scheduled {
            RewriteRequestOutcome::Scheduled
        } else {
            RewriteRequestOutcome::Started
        }
    }

    /// Counts a write that bypasses the write log, such as a client's on a writable replica. It reaches the AOF only
    /// through the snapshot of a rewrite.
    pub fn note_unlogged_write(&self) {
        self.saves.current.note_unlogged_write();
    }

    /// Whether there have been [unlogged writes](Aof::note_unlogged_write) since the base was written.
    pub fn lacks_writes(&self) -> bool {
        self.saves.current.has_unlogged_writes() && self.is_open()
    }

    /// Performs the rewrite with the ID `number` and records its result. Runs on the `snapshot` thread.
    fn run_rewrite(&self, disk: &Disk, number: u64) {
        if !self.rewrite.begin(number) {
            return;
        }
        let pid = std::process::id();
        log::event!(Notice, "rewrite_started", "Background append only file rewriting started by pid {pid}");
        if let Err(error) = self.rewrite(disk, number) {
            self.note_failure(number, &error);
        }
        self.rewrite.end(number);
    }

    /// Records that a rewrite has installed its base. Clients see it as finished from now on.
    fn note_success(&self, number: u64, core: Option<&OpenAof>) {
        self.last_rewrite_failed.store(false, Ordering::Relaxed);
        self.stats.count_rewrite(false);
        self.rewrites.fetch_add(1, Ordering::Relaxed);
        log::event!(Notice, "rewrite_succeeded", "Background AOF rewrite finished successfully");
        // These are one step. Otherwise, WAITAOF could return during the rewrite, or `cron` could start another one.
        self.rewrite.complete(number, || {
            if core.is_some_and(|core| !core.writer.is_waiting()) {
                self.waits_for_base.store(false, Ordering::Relaxed);
            }
        });
    }

    /// Records that a rewrite has failed or was canceled.
    fn note_failure(&self, number: u64, error: &io::Error) {
        let is_wanted = self.rewrite.is_wanted(number);
        // A snapshot that has run out of memory says nothing about the disk.
        if is_wanted && self.config.settings().has_journal() && error.kind() != io::ErrorKind::OutOfMemory {
            self.retry_at_ms.store(clock::steady_ms() + RETRY_MS, Ordering::Relaxed);
            self.report_journal_error(error);
        } else if is_wanted {
            self.last_rewrite_failed.store(true, Ordering::Relaxed);
            self.stats.count_rewrite(true);
            self.retry_at_ms.store(clock::steady_ms() + RETRY_MS, Ordering::Relaxed);
            self.make_room_after(error);
            let error = strerror(error);
            log::event!(Warning, "rewrite_failed", "Background AOF rewrite terminated with error: {error}", %error);
        } else {
            log::event!(
                Notice,
                "rewrite_cancelled",
                "Background AOF rewrite canceled: it is no longer needed"
            );
        }
    }

    /// Tries to free disk space for a rewrite if `error` was caused by a full disk.
    pub(super) fn make_room_after(&self, error: &io::Error) {
        self.snapshots.make_room_after(error, SnapshotFormat::aof_base(&self.config.settings_shared()));
    }

    /// Whether another snapshot must end before a rewrite can start.
    fn must_wait(&self) -> bool {
        // If a rewrite is still running, it is complete or canceled and is about to end, so it does not count.
        !self.rewrite.is_running() && self.snapshots.is_busy_or_saving()
    }

    /// Returns the open AOF for rewrite `number`. Fails if the AOF was disabled after the rewrite was requested, even
    /// if it has since been re-enabled.
    fn rewritten<'a>(&self, core: &'a mut Option<OpenAof>, number: u64) -> io::Result<&'a mut OpenAof> {
        core.as_mut()
            .filter(|_| self.rewrite.is_wanted(number))
            .ok_or_else(|| io::Error::other("the AOF was switched off"))
    }

    /// Writes and installs a new base. On success, it has called [`Aof::note_success`].
    fn rewrite(&self, disk: &Disk, number: u64) -> io::Result<()> {
        let settings = self.config.settings_shared();
        let names = &aof_names(&settings);
        if !settings.appendonly {
            // CONFIG SET cancels a rewrite after it has changed the settings, and with exclusive access.
            drop(self.gate.enter_background());
            if !self.rewrite.is_wanted(number) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            return disk.claim_aof(&settings).and_then(|()| self.rewrite_once(number, names));
        }
        // A journal counts only beside the RDB file that its record names.
        if settings.has_journal() && !Path::new(&settings.dbfilename).exists() {
            self.snapshots.save_for_journal()?;
        }
        self.close_failed();
        // Sync most of the data up front to shorten the fsync at the file switch, which delays replies to writes.
        self.sync_concurrently(false)?;
        if !self.is_open() && self.rewrite.is_wanted(number) {
            let writer = open_waiting(names)?;
            let exclusive = self.gate.enter_exclusive();
            // Check again: another thread may have enabled or disabled the AOF in the meantime.
            if !self.is_open() && self.rewrite.is_wanted(number) {
                self.begin_waiting(exclusive.proof(), writer)?;
            }
        }
        let done = self.write_base(number).and_then(|base| self.install_base(number, names, &base));
        done.inspect_err(|_| self.discard_base(names))
    }

    /// BGREWRITEAOF with `appendonly no`: writes the current dataset, and no later writes.
    fn rewrite_once(&self, number: u64, names: &AofFileNames) -> io::Result<()> {
        let mut writer = open_waiting(names)?;
        let format = SnapshotFormat::aof_base(&self.config.settings_shared());
        let result = (|| {
            let is_wanted = || self.rewrite.is_wanted(number);
            let mut moment = Moment::default();
            let begin = |_: &mut session::ExclusiveGuard<'_>| {
                moment = self.saves.current.now();
                Ok(())
            };
            let mut base = self.snapshots.take(&format, is_wanted, |()| writer.create_base(), begin)?;
            base.sync()?;
            // If the AOF is being enabled concurrently, `switch_on` cancels this rewrite under the `core` lock, and
            // then opens the same files. Hold that lock, so that this cannot happen between the check and the
            // installation of the base.
            let core = self.core.lock();
            if !is_wanted() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            writer.set_rdb_base(!format.is_commands);
            writer.finish_rewrite(None)?;
            self.saves.current.note_new_base(names, moment, false);
            self.note_success(number, core.as_ref());
            Ok(())
        })();
        if result.is_err() {
            let core = self.core.lock();
            remove_temporary(names, AofFileNames::temporary_base);
            if core.is_none() {
                remove_temporary(names, AofFileNames::temporary_incr);
            }
        }
        result
    }

    /// Closes the AOF if a failed fsync left it in an unknown state, so that the rewrite starts a new file.
    fn close_failed(&self) {
        let (_idle, mut core) = self.lock_idle();
        if core.as_ref().is_some_and(|core| core.writer.is_poisoned()) {
            *core = None;
            self.closed();
        }
    }

    /// Runs `step`, which switches AOF files. A switch takes several fsyncs, and each one is reported as
    /// [progress](Aof::switch_progress) so that a slow switch is not mistaken for a hung disk.
    fn switch_files<R>(&self, step: impl FnOnce() -> R) -> R {
        self.is_switching.store(true, Ordering::Relaxed);
        let result = step();
        self.is_switching.store(false, Ordering::Relaxed);
        result
    }

    /// Installs the temporary file as the AOF's new base, replacing all files before the current increment.
    fn install_base(&self, number: u64, names: &AofFileNames, base: &TemporaryBase) -> io::Result<()> {
        // Hold the old files open, so that the file system does not free their blocks until after the switch. Freeing
        // blocks is slow, and new writes cannot be synced during the switch.
        let files = std::fs::read_dir(&names.dir)?.flatten();
        let own = files.filter(|file| file.file_name().to_string_lossy().starts_with(&names.file));
        let old_files: Vec<_> =
            own.take(OPEN_FILES_MAX).flat_map(|file| std::fs::File::open(file.path())).collect();
        let mut throttle = BackgroundThrottle::new(self.gate.threads());
        for file in &old_files {
            drop_cache(file, || _ = throttle.pause_if_due());
        }
        {
            let mut locked = self.core.lock();
            let core = self.rewritten(&mut locked, number)?;
            core.sealer.suspend(&mut core.writer, core.is_whole)?;
        }
        self.sync_concurrently(false)?;
        let (_idle, mut locked) = self.lock_idle();
        let core = self.rewritten(&mut locked, number)?;
        core.writer.set_rdb_base(base.is_rdb);
        core.writer.set_base_checksum(base.checksum);
        let temporary_increment = core.writer.is_waiting().then(|| core.increment_name());
        let mut switch = core.writer.begin_switch()?;
        core.gets_new_base = true;
        drop(locked);
        let removed = self.switch_files(|| {
            switch.run(None).inspect(|_| self.saves.current.note_new_base(names, base.moment, true))
        });
        let mut locked = self.core.lock();
        let core = locked.as_mut().expect("the file is closed only with `lock_idle`");
        core.writer.end_switch(switch);
        core.gets_new_base = false;
        // The last checksum annotation (seal) covers the old files, so a new one is needed.
        core.sealer = SealWriter::default();
        let removed = removed?;
        log::notice("Background AOF rewrite terminated with success");
        if let Some(base) = &core.writer.manifest().base {
            let temporary = names.temporary_base();
            log::notice(&format!(
                "Successfully renamed the temporary AOF base file {temporary} into {}",
                base.name
            ));
        }
        if let Some(temporary) = temporary_increment {
            let name = core.increment_name();
            log::notice(&format!("Successfully renamed the temporary AOF incr file {temporary} into {name}"));
        }
        for name in removed {
            log::notice(&format!("Removing the history file {name} in the background"));
        }
        store::lazyfree::close_files(old_files);
        let storage = storage::DiskStorage::new(".");
        let manifest = core.writer.manifest();
        let files = manifest.base.iter().chain(&manifest.incrs);
        let size = files.filter_map(|info| storage.size(&names.path(&info.name)).ok().flatten()).sum();
        self.base_bytes.store(size, Ordering::Relaxed);
        self.current_bytes.store(size, Ordering::Relaxed);
        core.replaces_failed = false;
        self.mark.advance(&core.writer);
        self.write_wakeup.notify();
        self.note_success(number, Some(core));
        // Wake the clients in WAITAOF, which cannot complete before the first base exists.
        self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        Ok(())
    }

    /// Writes the dataset to a temporary base, while new writes go to a new increment.
    fn write_base(&self, number: u64) -> io::Result<TemporaryBase> {
        let format = SnapshotFormat::aof_base(&self.config.settings_shared());
        let mut moment = Moment::default();
        let begin = |_: &mut session::ExclusiveGuard<'_>| {
            moment = self.saves.current.now();
            let (idle, mut locked) = self.lock_idle();
            let core = self.rewritten(&mut locked, number)?;
            core.drain(self)?;
            debug_assert!(core.is_caught_up(self), "the old increment ends where the snapshot begins");
            self.data.log().forget_db();
            core.pending.clone_from(&self.select_of_stream());
            Ok((idle, locked))
        };
        // Commands have resumed by the time this closure runs, but the AOF locks keep their writes out of the old
        // increment.
        let create = |(_idle, mut locked): (_, OrderedGuard<'_, Option<OpenAof>>)| {
            let core = self.rewritten(&mut locked, number)?;
            self.switch_files(|| core.writer.rotate(None))?;
            core.sealer = SealWriter::default();
            core.all_synced(self);
            log::notice(&format!("Creating AOF incr file {} on background rewrite", core.increment_name()));
            let file = core.writer.create_base()?;
            let inner = WriteBackFile::new(file, self.config.settings_shared().aof_rewrite_incremental_fsync);
            Ok(ChecksumWriter { inner, checksum: AofChecksum::default() })
        };
        let mut base = self.snapshots.take(&format, || self.rewrite.is_wanted(number), create, begin)?;
        base.inner.file.sync()?;
        let name = aof_names(&self.config.settings_shared()).temporary_base();
        log::notice(&format!("Successfully created the temporary AOF base file {name}"));
        Ok(TemporaryBase { is_rdb: !format.is_commands, checksum: base.checksum, moment })
    }

    /// Flushes pending writes to the AOF, then calls `link` to hard-link the AOF files while they cannot change. Later
    /// writes go to a new increment, so the linked files keep their contents.
    pub(crate) fn freeze_files<R>(
        &self,
        _: ExclusiveProof<'_>,
        link: impl FnOnce() -> io::Result<R>,
    ) -> io::Result<R> {
        let (_idle, mut locked) = self.lock_idle();
        let is_appending = |core: &&mut OpenAof| !core.writer.is_waiting() && !core.writer.is_poisoned();
        let Some(core) = locked.as_mut().filter(is_appending) else { return link() };
        core.drain(self)?;
        let linked = link()?;
        // Cancel any running rewrite. On completion, it would delete the increment that is being closed here, even
        // though the new base lacks that increment's writes.
        self.rewrite.cancel();
        self.switch_files(|| core.writer.rotate(None))?;
        self.data.log().forget_db();
        (core.pending, core.sealer) = (self.select_of_stream(), SealWriter::default());
        core.all_synced(self);
        Ok(linked)
    }

    /// Makes the files of the open journal those of the AOF, without a gap in which a crash would lose writes.
    pub(crate) fn continue_journal_as(&self, _: ExclusiveProof<'_>, names: &AofFileNames) -> io::Result<()> {
        let (_idle, mut locked) = self.lock_idle();
        let core = locked.as_mut().filter(|core| !core.writer.is_waiting()).ok_or(io::ErrorKind::NotFound)?;
        core.drain(self)?;
        self.rewrite.cancel();
        let found = plan(&storage::DiskStorage::new("."), names).map_err(io::Error::other)?;
        let link = |from: &str, to: &str| {
            // Ignore errors: only a crash leaves such a file.
            let _ = std::fs::remove_file(to);
            std::fs::hard_link(from, to)
        };
        self.switch_files(|| core.writer.continue_as(names.clone(), found.manifest, link))?;
        core.all_synced(self);
        self.saves.current.note_journal_continued();
        Ok(())
    }

    /// Removes the temporary base of a failed rewrite. Also closes an AOF that is still waiting for its first base, if
    /// that AOF has been disabled or has failed.
    fn discard_base(&self, names: &AofFileNames) {
        let settings = self.config.settings_shared();
        remove_temporary(names, AofFileNames::temporary_base);
        let (_idle, mut core) = self.lock_idle();
        if let Some(core) = &mut *core {
            core.sealer.resume();
        }
        let is_useless =
            |core: &OpenAof| core.writer.is_waiting() && (!settings.appendonly || core.writer.is_poisoned());
        if let Some(core) = core.take_if(|core| is_useless(core)) {
            self.close_waiting(&core);
        }
    }

    /// Closes an AOF that has no base yet, and removes its file.
    fn close_waiting(&self, core: &OpenAof) {
        remove_temporary(core.writer.names(), AofFileNames::temporary_incr);
        self.waits_for_base.store(false, Ordering::Relaxed);
        self.closed();
    }

    /// Starts an AOF without a base.
    fn begin_waiting(
        &self,
        proof: ExclusiveProof<'_>,
        writer: AofWriter<storage::DiskStorage>,
    ) -> io::Result<()> {
        self.waits_for_base.store(true, Ordering::Relaxed);
        self.start(proof, writer)
    }

    /// Starts the first rewrite. On error, the AOF stays disabled.
    pub(crate) fn switch_on(&self, proof: ExclusiveProof<'_>) -> io::Result<()> {
        if !self.saves.aof_write_ok.swap(true, Ordering::Relaxed) {
            log::warning("AOF reopen, just ignore the last error.");
        }
        // Reset the stall timer, so that the time during which the AOF was off does not count as a stall.
        self.note_progress();
        self.write_wakeup.notify();
        self.cancel_single_rewrite();
        // Open the files now, unless another snapshot is running. In that case, the rewrite opens them when it starts.
        if !self.is_open() && !self.must_wait() {
            open_waiting(&aof_names(&self.config.settings_shared()))
                .and_then(|writer| self.begin_waiting(proof, writer))
                .inspect_err(|error| {
                    log::warning(&format!("Can't open the append-only file: {error}. The AOF stays off."));
                })?;
        }
        if self.ask_for_rewrite(false) == RewriteRequestOutcome::Scheduled {
            log::notice(
                "AOF was enabled while a snapshot is running. An AOF background was scheduled to follow it.",
            );
        }
        Ok(())
    }

    /// Cancels a running BGREWRITEAOF that began with the AOF disabled, because such a rewrite omits writes made after
    /// its snapshot.
    fn cancel_single_rewrite(&self) {
        let _core = self.core.lock();
        if self.rewrite.is_running_wanted() && !self.is_open() {
            log::notice(
                "AOF was enabled during BGREWRITEAOF. Restarting the rewrite so that it includes the later \
                 writes.",
            );
            self.rewrite.cancel();
        }
    }

    /// Enables the AOF or the journal again after a full sync. Unlike [`Aof::switch_on`], this has no client to report an error to.
    /// Instead, an error causes writes to be rejected until [`Aof::cron`] has created the AOF.
    pub fn resume(&self, proof: ExclusiveProof<'_>) {
        let settings = self.config.settings_shared();
        self.saves.current.adopt_dump(&settings);
        match settings.appendonly.then(|| self.switch_on(proof)) {
            Some(Err(error)) if settings.has_journal() => self.suspend_journal(proof, &error),
            Some(Err(error)) => _ = self.saves.aof_failed(&error),
            Some(Ok(())) | None => {}
        }
    }

    /// Closes the AOF. Called for `CONFIG SET appendonly no`, and before the dataset is replaced.
    pub fn switch_off(&self, _: ExclusiveProof<'_>) {
        let (_idle, mut core) = self.lock_idle();
        if self.is_rewriting() {
            log::notice(&format!("Killing running AOF rewrite child: {}", std::process::id()));
        }
        self.rewrite.cancel();
        match core.take() {
            Some(core) if core.writer.is_waiting() => self.close_waiting(&core),
            Some(mut core) => {
                let _ = core.drain(self).and_then(|()| core.writer.close());
                self.closed();
            }
            None => {}
        }
        self.journal_error.lock().take();
        self.saves.current.note_closed();
        if self.replies.open(u64::MAX) {
            self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        }
    }

    /// Starts a rewrite in any of these cases:
    ///
    /// - The AOF has grown by `auto-aof-rewrite-percentage`.
    /// - `appendonly` is on, but there is no working AOF with a base, as after a failed rewrite or a full sync.
    /// - A writable replica has been promoted, and its AOF [lacks](Aof::lacks_writes) client writes from before the
    ///   promotion.
    /// - A save has superseded the journal, because it included such writes.
    pub(crate) fn cron(&self) {
        let is_rewriting = self.rewrite.phase().is_some();
        let lacks_base = !self.is_open() || self.waits_for_base.load(Ordering::Relaxed) || self.has_failed();
        // Read the settings last. CONFIG SET changes them before it closes the AOF, which must not look like a failure.
        let settings = self.config.settings_shared();
        let is_superseded = settings.has_journal() && self.saves.current.has_saved_unlogged_writes();
        if settings.appendonly
            && (lacks_base || is_superseded || self.lacks_writes() && !self.data.is_replica())
            && !is_rewriting
            && clock::steady_ms() >= self.retry_at_ms.load(Ordering::Relaxed)
            && !self.data.is_incomplete()
        {
            self.ask_for_rewrite(false);
            return;
        }
        let current = self.current_bytes.load(Ordering::Relaxed);
        let base = self.base_bytes.load(Ordering::Relaxed).max(1);
        let most_bytes = if settings.has_journal() { JOURNAL_REWRITE_MIN_BYTES } else { u64::MAX };
        if settings.aof_rewrite_percentage == 0
            || current < settings.aof_rewrite_min_bytes.min(most_bytes)
            || !self.is_open()
        {
            return;
        }
        let growth = current.saturating_sub(base) * 100 / base;
        let failures = self.stats.failed_rewrites.load(Ordering::Relaxed);
        let due_ms = self.retry_at_ms.load(Ordering::Relaxed) + backoff_ms(failures);
        if growth >= settings.aof_rewrite_percentage && !is_rewriting && clock::steady_ms() >= due_ms {
            log::notice(&format!("Starting automatic rewriting of AOF on {growth}% growth"));
            self.ask_for_rewrite(false);
        }
    }
}
