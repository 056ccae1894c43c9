//! Starts, ends and moves the AOF and the journal while the server runs.
//!
//! ```text
//!                   a write fails, or a save needs the space
//!  journal:  On ───────────────────────────────────────────▶ Suspended
//!             │ ◀─────────────── a save succeeds ──────────────── │
//!             └──▶ Off ◀── shutdown, CONFIG SET appendonly or save "" ──┘
//! ```

use crate::current::record::RecordFile;
use crate::current::{Coverage, Moment, OwnedAof, StopFacts, aof_files};
use crate::start::{examine, has_own_writes};
use crate::{Disk, LoadError, aof_names, digest_of};
use config::{JournalState, ParamValues, Settings};
use os::log;
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;
use threads::ExclusiveProof;

impl Disk {
    /// Applies changed settings. `has_moved` means that [`Disk::leave_directory`] has closed the files. On error, the AOF
    /// stays off.
    pub fn switch_aof(
        &self,
        proof: ExclusiveProof<'_>,
        old: &Settings,
        new: &Settings,
        has_moved: bool,
    ) -> io::Result<()> {
        let dir_of = |settings: &Settings| settings.appendonly.then(|| aof_names(settings).dir);
        let (old_dir, new_dir) = (dir_of(old).filter(|_| !has_moved), dir_of(new));
        let is_renamed = old.dbfilename != new.dbfilename;
        // If the files cannot be linked, as across volumes, the AOF counts only after its first rewrite.
        let is_continued = old.has_journal()
            && new.aof_enabled
            && !has_moved
            && self
                .claim_aof(new)
                .and_then(|()| self.aof.continue_journal_as(proof, &aof_names(new)))
                .is_ok();
        if old_dir.is_some() && old_dir != new_dir && !is_continued {
            self.aof.switch_off(proof);
        }
        if old.journal != JournalState::Off && new.aof_enabled {
            self.current.update(|state| state.is_journal_retired = !is_continued);
        } else if old.journal != JournalState::Off && (new.journal == JournalState::Off || is_renamed) {
            self.current.remove_journal();
        }
        if new.appendonly && (is_renamed || has_moved) {
            self.current.adopt_dump(new);
        }
        if new_dir.is_some() && old_dir != new_dir { self.start_writing(proof) } else { Ok(()) }
    }

    /// Closes the AOF and removes the journal, before the working directory changes.
    pub fn leave_directory(&self, proof: ExclusiveProof<'_>, old: &Settings) {
        if old.appendonly {
            self.aof.switch_off(proof);
        }
        self.current.leave_directory();
    }

    /// Starts the first rewrite of the AOF or the journal. Only the former can fail.
    fn start_writing(&self, proof: ExclusiveProof<'_>) -> io::Result<()> {
        let settings = &self.config.settings_shared();
        if !settings.has_journal() {
            self.claim_aof(settings).inspect_err(|error| log::warning(&error.to_string()))?;
            return self.aof.switch_on(proof);
        }
        let claimed = match self.data.is_incomplete() {
            true => Err(io::Error::other("its settings have changed during a load")),
            false => self.claim_journal(settings),
        };
        if let Err(error) = claimed.and_then(|()| self.aof.switch_on(proof)) {
            self.aof.suspend_journal(proof, &error);
        }
        Ok(())
    }

    /// Locks the AOF before this process first writes it, and preserves any data that it has not loaded.
    pub(crate) fn claim_aof(&self, settings: &Settings) -> io::Result<()> {
        let _claiming = self.claiming.lock();
        let (is_owned, covered) =
            self.current.inspect(|state| (state.aof.is_some(), state.covered_aof.clone()));
        if is_owned {
            return Ok(());
        }
        let names = aof_names(settings);
        let mut file = RecordFile::of_aof(&names);
        // Other errors only leave the AOF without a record.
        if file.lock(true).is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            return Err(io::Error::other(LoadError::AofInUse(names.file)));
        }
        let is_covered = covered.is_some() && covered == aof_files::id_of(&names)
            || examine(&names, &file, digest_of(&settings.dbfilename).as_deref()).is_covered_by_dump();
        if !is_covered && aof_files::has_writes(&names) {
            self.preserve_aof(&names)?;
        }
        // Ignore errors: the next write of the record reports them.
        let _ = file.take_over(settings.own_port());
        let coverage = match aof_files::has_manifest(&names) {
            true => Coverage::Foreign(self.current.now()),
            false => Coverage::Until(Moment::default()),
        };
        self.current
            .update(|state| state.aof = Some(OwnedAof::new(names, file, coverage, settings.own_port())));
        Ok(())
    }

    /// Like [`Disk::claim_aof`], but removes the files that it finds.
    fn claim_journal(&self, settings: &Settings) -> io::Result<()> {
        let mut owned = None;
        if self.current.inspect(|state| state.journal.is_none()) {
            let names = aof_names(settings);
            let mut file = RecordFile::of_journal(&names);
            file.lock(true)?;
            if has_own_writes(&names, &file, digest_of(&settings.dbfilename).as_deref()) {
                self.preserve_aof(&names)?;
            }
            aof_files::remove(&names)?;
            file.take_over(settings.own_port())?;
            owned = Some(OwnedAof::new(names, file, Coverage::Until(Moment::default()), settings.own_port()));
        }
        self.current.update(|state| {
            state.journal = state.journal.take().or(owned);
            state.is_journal_retired = false;
        });
        Ok(())
    }

    /// Starts a suspended journal again if a save has succeeded since.
    pub(crate) fn resume_journal_if_saved(&self, settings: &Settings) {
        if settings.journal != JournalState::Suspended || !self.saves.has_saved.swap(false, Ordering::Relaxed)
        {
            return;
        }
        self.snapshots.submit(|disk| {
            let exclusive = disk.gate.enter_exclusive();
            if disk.config.settings().journal == JournalState::Suspended {
                disk.config.adjust(exclusive.proof(), |values| values.suspend_journal(false));
                log::notice("A save has succeeded, so the journal starts again.");
                disk.start_writing(exclusive.proof()).expect("a journal is suspended instead of failing");
            }
        });
    }

    /// Records a shutdown with the whole dataset, and removes the journal unless it must be kept.
    pub fn note_stop(&self, proof: ExclusiveProof<'_>, stop: StopFacts) {
        if !stop.keeps_journal {
            if self.config.settings().has_journal() {
                self.config.adjust(proof, ParamValues::end_journal);
                self.aof.switch_off(proof);
            }
            self.current.remove_journal();
        }
        self.current.note_stop(stop);
    }
}
