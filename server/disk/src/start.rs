//! Chooses the data file at startup.

mod accept;
mod explain;

use crate::current::aof_files;
use crate::current::choice::{FoundAof, Persistence, choose};
use crate::current::record::{Current, RecordFile};
use crate::locks::{LockedAof, StartLocks};
use crate::provenance::identify;
use crate::{DataFile, Disk, LoadError, digest_of, has_data};
use accept::Conversion;
use config::Settings;
use explain::explain;
use persistence::aof::AofFileNames;
use recovery::Provenance;
use std::cell::RefCell;
use std::time::SystemTime;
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

/// What a start does with the data files.
pub struct StartPlan {
    pub loads: DataFile,
    /// The AOF or the journal to load.
    pub source: Option<AofFileNames>,
    /// Redis would load the RDB file, so that file is loaded if `source` cannot be.
    pub may_fall_back: bool,
    /// The origin of the RDB file in the data directory. Always `Unknown` in a revert, which does not load that file.
    pub provenance: Provenance,
    /// What an operator should know about the choice.
    pub warnings: Vec<String>,
    /// `None` in a revert, which preserves all files itself.
    found: Option<FoundFiles>,
    locks: RefCell<Option<StartLocks>>,
    conversion: RefCell<Option<Conversion>>,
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
    /// Whether the file record shows that the AOF or journal to load is newer than the RDB file on disk.
    pub fn supersedes_dump(&self) -> bool {
        let loaded =
            |found: &FoundFiles| if self.loads == DataFile::Journal { found.journal } else { found.aof };
        self.found.as_ref().and_then(loaded).is_some_and(FoundAof::is_newer_than_dump)
    }

    /// Returns the plan of a check that reads only the AOF.
    pub fn of_aof(settings: &Settings) -> StartPlan {
        StartPlan {
            loads: DataFile::Aof,
            source: Some(crate::aof_names(settings)),
            may_fall_back: false,
            provenance: Provenance::Unknown,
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
    /// Decides which file to load. This can change `appendfilename`, and suspend the journal. `recorded_at` is when the
    /// previous process last saved its restart record.
    pub fn plan_start(
        &self,
        proof: ExclusiveProof<'_>,
        locks: StartLocks,
        kind: StartKind,
        recorded_at: Option<SystemTime>,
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
        // An AOF that is loaded instead can come from a later run than the journal, which may have saved the RDB file.
        let is_evidence = |journal: &FoundAof| journal.current.is_some() || loads == DataFile::Dump;
        let own_journal =
            found.journal.filter(|_| is_own && configured != Persistence::None).filter(is_evidence);
        let known = self.known_dump.lock().clone();
        Ok(StartPlan {
            loads,
            source: source.map(|source| source.names.clone()),
            may_fall_back: kind != StartKind::Restore
                && (loads == DataFile::Journal || !settings.aof_enabled),
            provenance: identify(&settings.dbfilename, &known, recorded_at, own_journal),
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
