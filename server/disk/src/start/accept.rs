//! Takes over the data files once the dataset is loaded, and keeps those that were not loaded from being lost.

use super::{StartPlan, has_own_writes};
use crate::current::choice::FoundAof;
use crate::current::format_10::OldAof;
use crate::current::record::RecordFile;
use crate::current::{Coverage, Moment, OwnedAof, OwnedFiles, aof_files};
use crate::dump_file::point_in;
use crate::locks::{LockedAof, StartLocks};
use crate::{DataFile, Disk, FileRetention, LoadError, digest_of};
use os::log;
use std::fs;
use std::io;
use std::path::Path;
use threads::ExclusiveProof;

/// An AOF of the previous format that this server does not continue.
pub(super) struct Conversion {
    old: OldAof,
    file: RecordFile,
    is_loaded: bool,
    /// The loaded dataset has all of its data.
    is_covered: bool,
}

impl Disk {
    /// Preserves the files that were not loaded and will be replaced, and records the one that was. Removes the AOF or the
    /// journal if a new one must replace it.
    ///
    /// Requires: the dataset is loaded, and the AOF is not open.
    pub fn accept_start(
        &self,
        proof: ExclusiveProof<'_>,
        plan: &StartPlan,
        loaded: DataFile,
    ) -> Result<(), LoadError> {
        let settings = &*self.config.settings_shared();
        let Some(StartLocks { aof, journal, old, rivals }) =
            plan.locks.take().filter(|_| !self.config.is_check)
        else {
            return Ok(());
        };
        let mut files = OwnedFiles {
            is_aof_runtime: !settings.aof_enabled,
            dump: digest_of(&settings.dbfilename),
            ..OwnedFiles::default()
        };
        if let Some(found) = &plan.found {
            if found.passes_over_dump(settings, loaded) {
                let retention =
                    if found.is_aof_foreign { FileRetention::Superseded } else { FileRetention::Unique };
                self.preserve_dump(retention).unwrap_or_else(|error| {
                    log::warning(&format!("WARNING: Can't preserve {}: {error}", settings.dbfilename));
                });
            }
            if loaded == DataFile::Aof || found.aof.is_some_and(FoundAof::is_covered_by_dump) {
                files.covered_aof = aof_files::id_of(&aof.names);
            }
        }
        let written = settings.appendonly.then_some(if settings.aof_enabled {
            DataFile::Aof
        } else {
            DataFile::Journal
        });
        let own = |locked: LockedAof, file| {
            let coverage = match () {
                () if loaded != file => Coverage::Until(Moment::default()),
                () if written == Some(file) => Coverage::Open,
                () => Coverage::Until(self.current.now()),
            };
            OwnedAof::new(locked.names, locked.file, coverage, settings.own_port())
        };
        let needs_preserving = match (plan.loads, loaded) {
            _ if plan.found.is_none() => !settings.has_journal(),
            (_, DataFile::Journal) => false,
            (DataFile::Journal, _) => true,
            _ => has_own_writes(&journal.names, &journal.file, files.dump.as_deref()),
        };
        let mut result = Ok(());
        if needs_preserving && settings.has_journal() {
            result = self.preserve_aof(&journal.names);
        }
        if journal.file.is_held() && result.is_ok() && (settings.has_journal() || !needs_preserving) {
            files.is_journal_retired = !settings.has_journal();
            files.journal = Some(own(journal, DataFile::Journal));
        }
        if settings.aof_enabled {
            files.aof = Some(own(aof, DataFile::Aof));
        } else if let Some(old) = old.filter(|_| aof.file.is_held()) {
            let (is_loaded, is_covered) = (loaded == DataFile::Aof, files.covered_aof.is_some());
            plan.conversion.replace(Some(Conversion { old, file: aof.file, is_loaded, is_covered }));
        }
        self.current.update(|state| *state = files);
        for old in rivals {
            let mut file = RecordFile::of_aof(&old.names);
            if file.lock(false).is_ok() {
                self.remove_old_aof(&old, &file, false);
            }
        }
        if loaded != DataFile::Dump
            && !settings.aof_enabled
            && let Some(point) = point_in(&settings.dbfilename)
        {
            self.saves.set_dump_point(point);
        }
        if written.is_some_and(|written| written != loaded) {
            result = result.and_then(|()| aof_files::remove(&crate::aof_names(settings)));
        }
        match result {
            Err(error) if settings.has_journal() => self.aof.suspend_journal(proof, &error),
            result => result.map_err(LoadError::AofStart)?,
        }
        // Ignore errors: only data format 9 has this file.
        let _ = fs::remove_file(format!("{}.dump-id", settings.appendfilename));
        Ok(())
    }

    /// Removes the AOF or the journal of a starting server whose dataset has been replaced by that in the RDB file.
    ///
    /// Requires: the AOF is closed.
    pub fn remove_replaced_aof(&self) -> io::Result<()> {
        let settings = self.config.settings_shared();
        self.current.adopt_dump(&settings);
        if settings.appendonly { aof_files::remove(&crate::aof_names(&settings)) } else { Ok(()) }
    }

    /// Records the AOF or the journal that the start has opened or created.
    pub fn note_open_aof(&self) {
        self.current.note_new_base(
            &crate::aof_names(&self.config.settings_shared()),
            self.current.now(),
            true,
        );
    }

    /// Saves the RDB file if the journal needs one, and ends a conversion.
    ///
    /// Requires: no command has used the dataset.
    pub fn finish_start(&self, proof: ExclusiveProof<'_>, plan: &StartPlan) {
        let settings = self.config.settings_shared();
        let conversion = plan.conversion.take();
        let needs_dump = match settings.has_journal() {
            true => !Path::new(&settings.dbfilename).exists(),
            false => conversion.as_ref().is_some_and(|conversion| conversion.is_loaded),
        };
        if needs_dump {
            if let Err(error) = self.snapshots.write_dump_alone(proof) {
                return self.aof.suspend_journal(proof, &error);
            }
            self.saves.note_own_dump(&settings, self.data.history());
            self.current.update(|state| {
                state.placeholder = (plan.loads == DataFile::Dump).then(|| settings.dbfilename.clone())
            });
        }
        match conversion {
            Some(Conversion { old, file, is_covered, .. }) if old.is_implied => {
                self.remove_old_aof(&old, &file, is_covered)
            }
            // Ignore errors: the next start finds the record again.
            Some(Conversion { old, file, .. }) => _ = old.convert(&file),
            None => {}
        }
    }

    fn remove_old_aof(&self, old: &OldAof, file: &RecordFile, is_covered: bool) {
        let is_unique = !is_covered && aof_files::has_writes(&old.names);
        let preserved = if is_unique { self.preserve_aof(&old.names) } else { Ok(()) };
        if let Err(error) = preserved.and_then(|()| old.remove(file)) {
            log::warning(&format!(
                "Can't remove the AOF {}, which is not used any more: {error}",
                old.names.file
            ));
            // Ignore errors: this is the last resort against obeying the record again.
            let _ = old.convert(file);
        }
    }
}
