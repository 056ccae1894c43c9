//! SAVE and BGSAVE, and the locking around creating or replacing this node's RDB file (`dbfilename`).

use super::writer::SnapshotWriter;
use super::{SnapshotFormat, SnapshotPurpose, SnapshotRecipient, SnapshotService};
use crate::Disk;
use crate::current::{CurrentFiles, Moment};
use crate::space::{ByteCounter, is_full, missing_bytes};
use crate::write_back::WriteBackFile;
use config::{Settings, strerror};
use os::{clock, log};
use persistence::storage::{TemporaryFile, parent_dir};
use protocol::slot_set::SlotSet;
use session::ExclusiveGuard;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::Ordering;
use threads::ExclusiveProof;

type DumpWriter = io::BufWriter<WriteBackFile<TemporaryFile>>;

/// The format of this node's RDB file.
const DUMP: SnapshotFormat = SnapshotFormat {
    recipient: SnapshotRecipient::OwnFiles,
    purpose: SnapshotPurpose::Dump,
    is_commands: false,
};

impl Disk {
    /// Writes the RDB file for SAVE and at shutdown.
    pub fn save(&self, proof: ExclusiveProof<'_>) -> io::Result<()> {
        let (snapshots, changes) = (&self.snapshots, self.data.changes());
        let mut result = snapshots.write_dump_alone(proof);
        let measure = || {
            let mut counter = ByteCounter(0);
            snapshots.take_alone(&proof.into(), &DUMP, &mut counter).map(|()| counter)
        };
        if let Some(error) = result.as_ref().err().filter(|error| self.needs_space_of_journal(error, measure))
        {
            self.give_up_journal(proof, error);
            result = snapshots.write_dump_alone(proof);
        }
        match &result {
            Ok(()) => snapshots.note_saved(changes),
            Err(error) => snapshots.note_failure(error),
        }
        result
    }

    /// Whether a save that has failed with `error` would fit if the journal were removed. `measure` takes a trial snapshot.
    fn needs_space_of_journal(
        &self,
        error: &io::Error,
        measure: impl FnOnce() -> io::Result<ByteCounter>,
    ) -> bool {
        let freed_bytes = if is_full(error) { self.current.journal_bytes() } else { 0 };
        freed_bytes > 0
            && measure().is_ok_and(|ByteCounter(bytes)| {
                missing_bytes(&self.config.settings_shared(), bytes) <= freed_bytes
            })
    }

    /// Removes the journal if the file of a full sync has failed with `error` for lack of space, so that the next attempt
    /// has as much as in Redis. Requires: the caller holds no lock.
    pub fn make_room_for_sync(&self, error: &io::Error) {
        if is_full(error) && self.current.journal_bytes() > 0 {
            self.give_up_journal(self.gate.enter_exclusive().proof(), error);
        }
    }

    fn give_up_journal(&self, proof: ExclusiveProof<'_>, error: &io::Error) {
        self.aof.suspend_journal(proof, error);
        self.current.remove_journal();
    }
}

impl SnapshotService {
    /// Prepares a BGSAVE, so that it appears in INFO and can be canceled even before the `snapshot` thread picks it up.
    fn prepare_save(&self) {
        self.save_cancelled.store(false, Ordering::Relaxed);
        self.progress.begin(self.data.keyspace().len() as u64);
    }

    /// Cancels the running BGSAVE, so that its temporary file is never renamed to `dbfilename`. Called when FLUSHALL
    /// deletes the dataset, or before a newer RDB file is written.
    pub fn cancel_save(&self) {
        // Take the lock to wait for any rename that is in progress.
        let _claim = self.ended.lock();
        self.save_cancelled.store(true, Ordering::Relaxed);
    }

    /// Removes temporary RDB files at process exit, and prevents new ones from being created.
    pub fn end(&self) {
        *self.ended.lock() = true;
        os::remove_temporary();
    }

    /// Returns a guard that must be held while creating or renaming an RDB file. Fails if the process is exiting.
    pub fn claim_files(&self) -> io::Result<impl Drop> {
        let ended = self.ended.lock();
        if *ended { Err(io::ErrorKind::Interrupted.into()) } else { Ok(ended) }
    }

    /// Like [`SnapshotService::claim_files`], but also fails if the BGSAVE has been canceled.
    fn claim_save_file(&self) -> io::Result<impl Drop> {
        let claim = self.claim_files()?;
        self.check_save().map(|()| claim)
    }

    /// Fails if the running BGSAVE has been canceled.
    fn check_save(&self) -> io::Result<()> {
        if self.save_cancelled.load(Ordering::Relaxed) {
            Err(io::ErrorKind::Interrupted.into())
        } else {
            Ok(())
        }
    }

    /// Writes the RDB file while no command runs, without counting that as a save.
    pub(crate) fn write_dump_alone(&self, proof: ExclusiveProof<'_>) -> io::Result<()> {
        let current = &*self.saves.current;
        // Cancel any running BGSAVE, which would otherwise overwrite the new file with older data.
        self.cancel_save();
        let write =
            |file: &mut DumpWriter| self.take_alone(&proof.into(), &DUMP, file).map(|()| current.now());
        write_dump(&self.config.settings_shared(), current, &os::temporary_dump(), || Ok(()), write)
    }

    /// Writes the RDB file that a journal needs, without counting that as a save. Runs on the `snapshot` thread.
    pub(crate) fn save_for_journal(&self) -> io::Result<()> {
        self.prepare_save();
        let result = self.write_dump_in_background();
        self.progress.end(false);
        match result {
            Ok(_) => self.saves.note_own_dump(&self.config.settings_shared(), self.data.history()),
            // SAVE or FLUSHALL has written a newer file.
            Err(_) if self.check_save().is_err() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Writes the keys in `slots` as an RDB file. Each slot is locked while it is written.
    pub(crate) fn write_slots(&self, slots: &SlotSet, out: impl Write) -> io::Result<()> {
        let settings = self.config.settings_shared();
        let encoding = self.encoding_for(&DUMP);
        let encoder = DUMP.encoder(encoding, &settings);
        let out = io::BufWriter::with_capacity(256 * 1024, out);
        let mut writer = SnapshotWriter::new(encoder, out, encoding.dialect, settings.rdb_checksum)?;
        let mut encoded = Vec::new();
        for db in self.data.keyspace().dbs().iter().filter(|db| !db.is_empty()) {
            writer.select_db(db.index() as u64)?;
            for slot in slots.iter().filter(|&slot| db.key_count(slot) > 0) {
                for entry in db.lock(slot).iter() {
                    encoded.clear();
                    encoder.entries(&mut encoded, std::iter::once(entry));
                    writer.entries(&encoded)?;
                }
            }
        }
        writer.finish()?.flush()
    }

    /// Starts a BGSAVE. Returns false if one is already running or queued.
    pub fn start_save(&self) -> bool {
        self.queue_save(false)
    }

    /// Starts a BGSAVE that Redis would not make, so that its failure must not stop writes.
    pub(crate) fn start_optional_save(&self) {
        self.queue_save(true);
    }

    fn queue_save(&self, is_optional: bool) -> bool {
        if self.saves.saving.swap(true, Ordering::AcqRel) {
            return false;
        }
        // Defer `prepare_save` if another job is running, so that INFO keeps showing that job's progress.
        self.save_withdrawn.store(false, Ordering::SeqCst);
        let is_prepared = !self.is_busy();
        if is_prepared {
            self.prepare_save();
        }
        self.submit(move |disk| disk.snapshots.background_save(disk, is_prepared, is_optional));
        true
    }

    /// Cancels the running or queued BGSAVE. Returns false if there is none.
    pub fn withdraw_save(&self) -> bool {
        let is_saving = self.saves.saving.load(Ordering::Acquire);
        if is_saving {
            self.save_withdrawn.store(true, Ordering::SeqCst);
            self.cancel_save();
        }
        is_saving
    }

    /// Performs a BGSAVE on the `snapshot` thread. `is_prepared` indicates that [`SnapshotService::prepare_save`] has already
    /// been called.
    fn background_save(&self, disk: &Disk, is_prepared: bool, is_optional: bool) {
        let pid = std::process::id();
        log::event!(Notice, "save_started", "Background saving started by pid {pid}");
        if !is_prepared {
            self.prepare_save();
        }
        let is_withdrawn = || self.save_withdrawn.load(Ordering::SeqCst);
        if is_withdrawn() {
            self.cancel_save();
        }
        let mut result = self.write_dump_in_background();
        let measure = || self.take(&DUMP, || self.check_save().is_ok(), |()| Ok(ByteCounter(0)), |_| Ok(()));
        if let Some(error) = result.as_ref().err().filter(|error| disk.needs_space_of_journal(error, measure))
        {
            disk.give_up_journal(self.gate.enter_exclusive().proof(), error);
            result = self.write_dump_in_background();
        }
        self.progress.end(false);
        let is_cancelled = self.save_cancelled.load(Ordering::Relaxed);
        let (changes, result) = (*result.as_ref().unwrap_or(&0), result.map(drop));
        if result.is_ok() || !is_cancelled && !is_optional {
            self.note_background_save(&result, changes);
        }
        match &result {
            Err(_) if is_withdrawn() => log::event!(Notice, "save_cancelled", "Background saving cancelled"),
            Err(_) if is_cancelled => {
                log::event!(Notice, "save_cancelled", "Background saving canceled: it was superseded")
            }
            Ok(()) => log::notice("Background saving terminated with success"),
            Err(_) => log::warning("Background saving error"),
        }
        self.saves.saving.store(false, Ordering::Release);
    }

    /// Returns the dataset's change counter at the start of the snapshot.
    fn write_dump_in_background(&self) -> io::Result<u64> {
        let (settings, mut changes) = (self.config.settings_shared(), 0);
        let claim = || self.claim_save_file();
        write_dump(&settings, &self.saves.current, &os::temporary_background_dump(), claim, |file| {
            let mut moment = Moment::default();
            let begin = |_: &mut ExclusiveGuard<'_>| {
                (changes, moment) = (self.data.changes(), self.saves.current.now());
                self.check_save()
            };
            let create = |()| {
                // Wake the client that sent BGSAVE, which waits until the snapshot has begun.
                self.mailboxes.wake_all();
                Ok(file)
            };
            self.take(&DUMP, || self.check_save().is_ok(), create, begin)?;
            Ok(moment)
        })?;
        Ok(changes)
    }

    /// Records the result of a background save, for INFO and the save points. `changes` is the dataset's change counter
    /// at the start of the save. After a disk error, `stop-writes-on-bgsave-error` makes the node reject writes until a
    /// save succeeds.
    pub fn note_background_save(&self, result: &io::Result<()>, changes: u64) {
        match result {
            Ok(()) => self.note_saved(changes),
            Err(error) => {
                let is_given_up = error.kind() == io::ErrorKind::OutOfMemory;
                self.saves.has_dump_failed.fetch_or(!is_given_up, Ordering::Relaxed);
                self.saves.last_bgsave_ok.store(false, Ordering::Relaxed);
                self.saves.failures.fetch_add(1, Ordering::Relaxed);
                self.note_failure(error);
            }
        }
    }

    /// Records that an RDB file was saved.
    fn note_saved(&self, changes: u64) {
        let saves = &self.saves;
        saves.has_dump_failed.store(false, Ordering::Relaxed);
        saves.last_bgsave_ok.store(true, Ordering::Relaxed);
        saves.failures.store(0, Ordering::Relaxed);
        saves.saves.fetch_add(1, Ordering::Relaxed);
        saves.changes_at_save.store(changes, Ordering::Relaxed);
        saves.last_save_ms.store(clock::now_ms(), Ordering::Relaxed);
        saves.note_own_dump(&self.config.settings_shared(), self.data.history());
        log::event!(Notice, "save_succeeded", "DB saved on disk");
    }

    fn note_failure(&self, error: &io::Error) {
        self.make_room_after(error, DUMP);
        let error = strerror(error);
        log::event!(Warning, "save_failed", "Error saving DB on disk: {error}", %error);
    }
}

/// Writes the RDB file under a temporary name, then renames it to `dbfilename`. Holds a guard from `claim` while
/// creating the file, and again while renaming it (see [`SnapshotService::claim_files`]). `write` returns the moment of
/// its snapshot.
fn write_dump<C>(
    settings: &Settings,
    current: &CurrentFiles,
    temporary_name: &str,
    claim: impl Fn() -> io::Result<C>,
    write: impl FnOnce(&mut DumpWriter) -> io::Result<Moment>,
) -> io::Result<()> {
    let path = Path::new(&settings.dbfilename);
    let temporary = claim().and_then(|_claim| {
        TemporaryFile::create(parent_dir(path).join(temporary_name)).inspect_err(|error| {
            let dir = std::env::current_dir().map_or("unknown".into(), |dir| dir.display().to_string());
            log::warning(&format!(
                "Failed opening the temp RDB file {temporary_name} (in server root dir {dir}) for saving: {}",
                strerror(error)
            ));
        })
    })?;
    let temporary = WriteBackFile::new(temporary, settings.rdb_save_incremental_fsync);
    let mut file = io::BufWriter::with_capacity(256 * 1024, temporary);
    let moment = write(&mut file)?;
    let temporary = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    current.install_dump(settings, temporary.file, moment, claim)
}
