//! Chooses the data file at startup, and keeps the others from being lost.

use crate::current::choice::{FoundAof, Persistence, choose};
use crate::current::format_10::OldAof;
use crate::current::record::{Current, RecordFile};
use crate::current::{Coverage, Moment, OwnedAof, OwnedFiles, aof_files};
use crate::dump_file::point_in;
use crate::locks::{LockedAof, StartLocks};
use crate::{DataFile, Disk, FileRetention, LoadError, digest_of, has_data};
use config::Settings;
use os::log;
use persistence::aof::AofFileNames;
use std::cell::RefCell;
use std::fs;
use std::path::Path;
use threads::ExclusiveProof;

/// Why an operator's choice may override the usual one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StartKind {
    Plain,
    /// The shard has never had data, so an RDB file replaces an empty AOF.
    FirstImport,
    /// The data directory has a restore marker.
    Restore,
    /// Preserved files replace those in the data directory.
    Revert,
}

/// Whether the RDB file is the one that this server has left, as far as the journal's record shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DumpOrigin {
    Unknown,
    Own,
    Replaced,
}

/// What a start does with the data files.
pub struct StartPlan {
    pub loads: DataFile,
    /// The AOF or the journal to load.
    pub source: Option<AofFileNames>,
    /// Redis would load the RDB file, so that file is loaded if `source` cannot be.
    pub may_fall_back: bool,
    pub dump_origin: DumpOrigin,
    /// What an operator should know about the choice.
    pub warnings: Vec<String>,
    /// `None` in a revert, which preserves all files itself.
    found: Option<FoundFiles>,
    locks: RefCell<Option<StartLocks>>,
    conversion: RefCell<Option<Conversion>>,
}

/// An AOF of the previous format that this server does not continue.
struct Conversion {
    old: OldAof,
    file: RecordFile,
    is_loaded: bool,
    /// The loaded dataset has all of its data.
    is_covered: bool,
}

/// The files in the data directory, as their records describe them.
struct FoundFiles {
    /// `None` without a manifest, or if another server is using it.
    aof: Option<FoundAof>,
    journal: Option<FoundAof>,
    /// The AOF has never had a record, so another server, such as Redis, has written it.
    is_aof_foreign: bool,
}

impl StartPlan {
    /// Returns the plan of a check that reads only the AOF.
    pub fn of_aof(settings: &Settings) -> StartPlan {
        StartPlan {
            loads: DataFile::Aof,
            source: Some(crate::aof_names(settings)),
            may_fall_back: false,
            dump_origin: DumpOrigin::Unknown,
            warnings: Vec::new(),
            found: None,
            locks: RefCell::default(),
            conversion: RefCell::default(),
        }
    }
}

/// Returns what the record of an AOF or a journal says, given the digest of the RDB file.
pub(crate) fn examine(names: &AofFileNames, file: &RecordFile, dump: Option<&str>) -> FoundAof {
    let record = file.read().unwrap_or_default();
    FoundAof {
        current: record.current_beside(dump),
        is_unchanged: record.describes(aof_files::id_of(names).as_ref()),
        is_runtime: record.is_runtime,
    }
}

impl FoundFiles {
    fn read(settings: &Settings, locks: &StartLocks) -> FoundFiles {
        let dump = digest_of(&settings.dbfilename);
        let read = |locked: &LockedAof| {
            let is_there = !locked.is_busy() && aof_files::has_manifest(&locked.names);
            is_there.then(|| examine(&locked.names, &locked.file, dump.as_deref()))
        };
        let aof = read(&locks.aof).map(|aof| locks.old.as_ref().map_or(aof, |old| old.examine(settings)));
        let has_record =
            locks.old.is_some() || locks.aof.file.read().is_some_and(|record| record.aof.is_some());
        FoundFiles { aof, journal: read(&locks.journal), is_aof_foreign: !has_record }
    }

    /// Whether the file that is `loaded` in place of the RDB file may lack some of its data.
    fn passes_over_dump(&self, settings: &Settings, loaded: DataFile) -> bool {
        let is_covered = |aof: FoundAof| aof.covers_dump() || !settings.aof_enabled;
        loaded == DataFile::Aof && !self.aof.is_some_and(is_covered) && has_data(&settings.dbfilename)
    }
}

impl Disk {
    /// Decides which file to load. This can change `appendfilename`, and suspend the journal.
    pub fn plan_start(
        &self,
        proof: ExclusiveProof<'_>,
        locks: StartLocks,
        kind: StartKind,
    ) -> Result<StartPlan, LoadError> {
        self.apply_locks(proof, &locks)?;
        let settings = &*self.config.settings_shared();
        let configured = Persistence::of(settings);
        if kind == StartKind::Revert {
            let loads = if settings.has_journal() { DataFile::Journal } else { DataFile::Aof };
            let plan = StartPlan { loads, locks: RefCell::new(Some(locks)), ..StartPlan::of_aof(settings) };
            return Ok(if settings.appendonly {
                plan
            } else {
                StartPlan { loads: DataFile::Dump, source: None, ..plan }
            });
        }
        let found = FoundFiles::read(settings, &locks);
        // A crash while the AOF is created leaves files without a manifest, too.
        let is_obsolete = locks.aof.file.read().is_some_and(|record| record.current == Current::Dump);
        if settings.aof_enabled
            && found.aof.is_none()
            && !is_obsolete
            && aof_files::has_writes(&locks.aof.names)
        {
            return Err(LoadError::NoManifest(locks.aof.names));
        }
        // A record of the previous format is from a later run than any journal.
        let is_old_newest = locks.old.is_some() && found.aof.is_some_and(FoundAof::is_newer_than_dump);
        let mut loads = choose(configured, found.aof, found.journal.filter(|_| !is_old_newest));
        if kind == StartKind::Restore {
            loads = choose_restored(settings, &locks, &found, loads)?;
        }
        let source = match loads {
            DataFile::Aof => Some(&locks.aof),
            DataFile::Journal => Some(&locks.journal),
            DataFile::Dump => None,
        };
        // The choice for a running server is no news.
        let is_quiet = kind == StartKind::FirstImport || source.is_some_and(|source| source.file.is_busy());
        let is_own = locks.journal.file.read().is_some_and(|record| record.port == settings.own_port());
        let dump_origin = match found.journal.filter(|_| is_own && configured != Persistence::None) {
            Some(FoundAof { current: Some(_), .. }) => DumpOrigin::Own,
            Some(_) if loads == DataFile::Dump && has_data(&settings.dbfilename) => DumpOrigin::Replaced,
            _ => DumpOrigin::Unknown,
        };
        Ok(StartPlan {
            loads,
            source: source.map(|source| source.names.clone()),
            may_fall_back: kind != StartKind::Restore
                && (loads == DataFile::Journal || !settings.aof_enabled),
            dump_origin,
            warnings: if is_quiet { Vec::new() } else { explain(settings, &locks, &found, loads) },
            found: Some(found),
            locks: RefCell::new(Some(locks)),
            conversion: RefCell::default(),
        })
    }

    /// Adjusts the settings to the locks that this process has got.
    fn apply_locks(&self, proof: ExclusiveProof<'_>, locks: &StartLocks) -> Result<(), LoadError> {
        let settings = self.config.settings_shared();
        let name = &locks.aof.names.file;
        if settings.aof_enabled && locks.aof.is_busy() {
            return Err(LoadError::AofInUse(name.clone()));
        }
        if settings.aof_enabled && *name != settings.appendfilename {
            self.config.adjust(proof, |values| values.set_aof_name(name));
        }
        if let Some(error) = locks.journal.error.as_ref().filter(|_| settings.has_journal()) {
            self.aof.suspend_journal(proof, error);
        }
        Ok(())
    }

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
            self.current.update(|state| state.is_dump_placeholder = plan.loads == DataFile::Dump);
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

/// Whether a journal may have data that the RDB file with this digest lacks.
pub(crate) fn has_own_writes(names: &AofFileNames, file: &RecordFile, dump: Option<&str>) -> bool {
    examine(names, file, dump).current != Some(Current::Dump) && aof_files::has_writes(names)
}

/// Corrects the usual choice, `loads`, for a restore. A wrong guess would replace the data of the whole shard.
fn choose_restored(
    settings: &Settings,
    locks: &StartLocks,
    found: &FoundFiles,
    loads: DataFile,
) -> Result<DataFile, LoadError> {
    let unclear = |other: &LockedAof| {
        Err(LoadError::UnclearRestore { dump: settings.dbfilename.clone(), other: other.names.dir.clone() })
    };
    match loads {
        _ if !has_data(&settings.dbfilename) => {
            let has_journal = settings.has_journal() && found.journal.is_some() && loads == DataFile::Dump;
            Ok(if has_journal { DataFile::Journal } else { loads })
        }
        DataFile::Journal => unclear(&locks.journal),
        DataFile::Aof if settings.aof_enabled && found.aof.is_some_and(|aof| aof.current.is_none()) => {
            unclear(&locks.aof)
        }
        DataFile::Aof if !settings.aof_enabled && locks.old.is_none() => Ok(DataFile::Dump),
        _ => Ok(loads),
    }
}

/// Explains a choice that Redis would not make, and names the files that are passed over.
fn explain(settings: &Settings, locks: &StartLocks, found: &FoundFiles, loads: DataFile) -> Vec<String> {
    let (dump, aof_dir, journal) = (&settings.dbfilename, &locks.aof.names.dir, &locks.journal.names.dir);
    let record = locks.aof.file.read().unwrap_or_default();
    let was_saved = || {
        matches!(record.current, Current::Both | Current::Dump)
            && record.describes(aof_files::id_of(&locks.aof.names).as_ref())
            || found.aof.is_some_and(FoundAof::is_covered_by_dump)
    };
    let of_aof = match (loads, settings.aof_enabled) {
        (DataFile::Aof, true) if found.passes_over_dump(settings, loads) && !found.is_aof_foreign => {
            Some(format!(
                "{dump} was not saved together with the AOF, which is loaded instead. To restore {dump}, move {aof_dir} \
             elsewhere."
            ))
        }
        (DataFile::Aof, true) => None,
        (DataFile::Aof, false) => Some(format!(
            "The AOF is newer than {dump}, so it is loaded. To do without it, move {aof_dir} elsewhere."
        )),
        (DataFile::Dump, true) if found.aof.is_some() => {
            Some(format!("{dump} is newer than the AOF, so it is loaded."))
        }
        (DataFile::Dump, true) if has_data(dump) => {
            Some(format!("appendonly is set, but there is no append only file: loading {dump} instead."))
        }
        (DataFile::Dump, true) if matches!(record.current, Current::OpenAof | Current::Aof) => {
            Some(format!("The AOF had the newest data, but is missing from {aof_dir}."))
        }
        (_, false) if found.aof.is_some() && settings.persists() && !was_saved() => Some(format!(
            "{aof_dir} has an AOF that may be newer than {dump}, but is not loaded. If it is this server's, start with \
             'appendonly yes'."
        )),
        _ => None,
    };
    let is_passed_over = || {
        found.journal.is_some()
            && settings.persists()
            && has_own_writes(&locks.journal.names, &locks.journal.file, digest_of(dump).as_deref())
    };
    let of_journal = match loads {
        DataFile::Journal => Some(format!(
            "The last run has not stopped cleanly, so {journal} is loaded, which is newer than {dump}. To load {dump} \
             instead, delete {journal} before the start, or run SHUTDOWN NOSAVE now."
        )),
        DataFile::Aof if is_passed_over() => Some(format!("{journal} has data too, but the AOF is loaded.")),
        DataFile::Dump if is_passed_over() => Some(format!(
            "{dump} has changed or is missing, so {journal} is not loaded, although it may be newer."
        )),
        DataFile::Aof | DataFile::Dump => None,
    };
    of_aof.into_iter().chain(of_journal).collect()
}
