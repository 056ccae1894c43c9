//! Keeps the file records up to date. A record says whether its AOF or the RDB file is *current*: which of them has the
//! newest data. The settings cannot tell, because they change at runtime.
//!
//! ```text
//!  saves, rewrites, the AOF's end, shutdown ─▶ file record ─▶ choice ─▶ the next start
//! ```
//!
//! **Invariant:** only the process that holds a record's lock writes the record, or its AOF or journal.
//!
//! **Invariant:** a record names a new RDB file, and is synced, before that file replaces the old one. After a crash at
//! any point, the server therefore recognizes its own file, and does not mistake it for one that an operator has restored.

pub(crate) mod aof_files;
pub(crate) mod choice;
pub(crate) mod format_10;
pub(crate) mod record;

pub use choice::DataFile;

use crate::digest_of;
use config::Settings;
use os::log;
use parking_lot::Mutex;
use persistence::aof::AofFileNames;
use persistence::storage::TemporaryFile;
use record::{AofId, Current, FileRecord, RecordFile};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fs, io};

/// Orders the snapshots of this process. The file whose data is from the later moment is current.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Moment {
    tick: u64,
    /// The number of writes that have bypassed the write log so far.
    unlogged_writes: u64,
}

/// What a shutdown leaves behind.
#[derive(Clone, Copy)]
pub struct StopFacts {
    /// The AOF or the journal has all writes.
    pub has_aof: bool,
    /// The RDB file has all writes.
    pub has_dump: bool,
    /// The operator has given up the unsaved writes, unless the configuration file has `appendonly yes`.
    pub discards: bool,
    pub keeps_journal: bool,
}

/// Which data an AOF or a journal has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// That of an earlier process. This one has locked it at this moment, and is about to replace it.
    Foreign(Moment),
    /// All writes.
    Open,
    /// The dataset of this moment.
    Until(Moment),
}

/// An AOF or a journal that this process may write.
pub(crate) struct OwnedAof {
    names: AofFileNames,
    file: RecordFile,
    record: FileRecord,
    coverage: Coverage,
}

impl OwnedAof {
    pub(crate) fn new(names: AofFileNames, file: RecordFile, coverage: Coverage, port: u16) -> OwnedAof {
        let mut record = FileRecord { port, ..file.read().unwrap_or_default() };
        if !matches!(coverage, Coverage::Foreign(_)) {
            record.aof = aof_files::id_of(&names);
        }
        OwnedAof { names, file, record, coverage }
    }

    /// Returns which file is current beside an RDB file of this moment, or `None` if the previous record still applies.
    fn current_beside(&self, dump_at: Moment) -> Option<Current> {
        match self.coverage {
            Coverage::Open => Some(Current::OpenAof),
            Coverage::Foreign(at) if at > dump_at => None,
            Coverage::Until(at) if at > dump_at => Some(Current::Aof),
            Coverage::Foreign(_) | Coverage::Until(_) => Some(Current::Dump),
        }
    }
}

/// Maintains the file records. A server without an AOF or a journal has none, and performs no IO here.
#[derive(Default)]
pub struct CurrentFiles {
    ticks: AtomicU64,
    unlogged_writes: AtomicU64,
    /// The number of unlogged writes that the last base includes.
    unlogged_in_base: AtomicU64,
    /// The number of unlogged writes that the RDB file includes.
    unlogged_in_dump: AtomicU64,
    state: Mutex<OwnedFiles>,
}

#[derive(Default)]
pub(crate) struct OwnedFiles {
    pub aof: Option<OwnedAof>,
    pub journal: Option<OwnedAof>,
    /// The journal gets no further writes, so it is removed as soon as another file has its data.
    pub is_journal_retired: bool,
    /// The configuration with which the process started lacked the AOF.
    pub is_aof_runtime: bool,
    /// An AOF that this process does not own, but whose data it has loaded in one way or another.
    pub covered_aof: Option<AofId>,
    /// The digest of the RDB file that this process has loaded, saved or preserved.
    pub dump: Option<String>,
    pub dump_at: Moment,
    /// The name of the RDB file, if it is empty and exists only for the journal's sake.
    pub placeholder: Option<String>,
    /// The RDB file that is about to be installed.
    pub next: Option<(String, Moment)>,
}

fn warn_of(result: io::Result<()>) {
    result.unwrap_or_else(|error| {
        log::warning(&format!("Can't update the file record or the journal: {error}"))
    });
}

impl OwnedFiles {
    /// Updates the records and syncs them. `unlogged_in_base` belongs to the journal.
    fn write(&mut self, unlogged_in_base: u64) -> io::Result<()> {
        let OwnedFiles { aof, journal, dump, dump_at, next, .. } = self;
        let mut result = Ok(());
        for (owned, is_journal) in [(aof, false), (journal, true)] {
            let Some(owned) = owned else { continue };
            // Redis would load a dump with writes that bypass the log, and the journal must not hide them.
            let beside = |at: Moment| match owned.current_beside(at) {
                Some(Current::OpenAof | Current::Aof)
                    if is_journal && at.unlogged_writes > unlogged_in_base =>
                {
                    Some(Current::Unknown)
                }
                current => current,
            };
            let (current, next) =
                (beside(*dump_at), next.clone().and_then(|(digest, at)| Some((digest, beside(at)?))));
            if let Some(current) = current {
                (owned.record.current, owned.record.dump) = (current, dump.clone());
                owned.record.is_runtime = self.is_aof_runtime && !is_journal;
            }
            if current.is_some() || next.is_some() {
                owned.record.next = next;
                result = result.and(owned.file.write(&owned.record).and_then(|()| owned.file.sync()));
            }
        }
        result
    }

    fn remove_journal(&mut self) {
        self.is_journal_retired = false;
        let Some(OwnedAof { names, file, record, .. }) = self.journal.take() else { return };
        // The record goes last, because it has the lock. After a crash before that, it shows that the rest is obsolete.
        let obsolete = FileRecord { current: Current::Dump, dump: self.dump.clone(), next: None, ..record };
        warn_of(file.write(&obsolete).and_then(|()| file.sync()));
        // Without the lock, the placeholder could be the dump of the next process. An AOF's record needs it too.
        let is_unused =
            |name: &String| self.aof.is_none() && self.next.is_none() && digest_of(name) == self.dump;
        warn_of(self.placeholder.take().filter(is_unused).map_or(Ok(()), fs::remove_file));
        warn_of(aof_files::remove(&names).and_then(|()| fs::remove_file(&file.path)));
        // Ignore errors: the next process may have created its record already.
        let _ = fs::remove_dir(&names.dir);
    }

    fn owned(&mut self, names: &AofFileNames) -> Option<&mut OwnedAof> {
        [&mut self.aof, &mut self.journal].into_iter().flatten().find(|owned| owned.names.dir == names.dir)
    }
}

impl CurrentFiles {
    /// Returns the moment of a snapshot that begins now.
    pub fn now(&self) -> Moment {
        Moment {
            tick: self.ticks.fetch_add(1, Relaxed) + 1,
            unlogged_writes: self.unlogged_writes.load(Relaxed),
        }
    }

    /// Counts a write that bypasses the write log, and so reaches the AOF only through the snapshot of a rewrite.
    pub fn note_unlogged_write(&self) {
        self.unlogged_writes.fetch_add(1, Relaxed);
    }

    /// Whether the last base lacks unlogged writes.
    pub(crate) fn has_unlogged_writes(&self) -> bool {
        self.unlogged_writes.load(Relaxed) > self.unlogged_in_base.load(Relaxed)
    }

    /// Whether the RDB file has unlogged writes that the last base lacks.
    pub(crate) fn has_saved_unlogged_writes(&self) -> bool {
        self.unlogged_in_dump.load(Relaxed) > self.unlogged_in_base.load(Relaxed)
    }

    /// Changes the state, writes the records, and removes a retired journal whose data is in another file.
    pub(crate) fn update(&self, change: impl FnOnce(&mut OwnedFiles)) {
        let mut state = self.state.lock();
        change(&mut state);
        warn_of(state.write(self.unlogged_in_base.load(Relaxed)));
        let is_superseded = |journal: &OwnedAof| {
            journal.current_beside(state.dump_at) == Some(Current::Dump)
                || state.aof.as_ref().is_some_and(|aof| aof.coverage == Coverage::Open)
        };
        if state.is_journal_retired && state.journal.as_ref().is_some_and(is_superseded) {
            state.remove_journal();
        }
    }

    pub(crate) fn inspect<R>(&self, read: impl FnOnce(&OwnedFiles) -> R) -> R {
        read(&self.state.lock())
    }

    /// Whether this process has saved or received an RDB file since the last write to the AOF or the journal.
    pub(crate) fn is_dump_newer(&self, names: &AofFileNames) -> bool {
        let mut state = self.state.lock();
        let dump_at = state.dump_at;
        state.owned(names).is_none_or(|owned| owned.current_beside(dump_at) == Some(Current::Dump))
    }

    /// Returns the disk space that removing the journal would free. Preserved files stay.
    pub(crate) fn journal_bytes(&self) -> u64 {
        let paths =
            self.inspect(|state| state.journal.as_ref().map(|journal| aof_files::paths(&journal.names)));
        let files = paths.iter().flatten().flat_map(fs::metadata);
        files.filter(|file| file.nlink() == 1).map(|file| file.len()).sum()
    }

    /// Records a base whose snapshot is from the moment `base`. With `is_open`, all later writes follow it.
    pub(crate) fn note_new_base(&self, names: &AofFileNames, base: Moment, is_open: bool) {
        self.update(|state| {
            self.unlogged_in_base.store(base.unlogged_writes, Relaxed);
            if let Some(owned) = state.owned(names) {
                owned.coverage = if is_open { Coverage::Open } else { Coverage::Until(base) };
                owned.record.aof = aof_files::id_of(names);
            }
        });
    }

    /// Records that the AOF has taken over the journal's files, and removes the journal.
    pub(crate) fn note_journal_continued(&self) {
        self.update(|state| {
            state.is_journal_retired = true;
            if let Some(aof) = &mut state.aof {
                (aof.coverage, aof.record.aof) = (Coverage::Open, aof_files::id_of(&aof.names));
            }
        });
    }

    /// Records that the AOF or the journal receives no further writes.
    pub(crate) fn note_closed(&self) {
        self.update(|state| {
            for owned in [&mut state.aof, &mut state.journal].into_iter().flatten() {
                if owned.coverage == Coverage::Open {
                    owned.coverage = Coverage::Until(self.now());
                    owned.record.aof = aof_files::id_of(&owned.names);
                }
            }
        });
    }

    /// Requires: the journal is closed.
    pub(crate) fn remove_journal(&self) {
        self.state.lock().remove_journal();
    }

    /// Syncs a snapshot and makes it the RDB file, unless `claim` fails. Holds the result of `claim` meanwhile.
    pub fn install_dump<C>(
        &self,
        settings: &Settings,
        file: TemporaryFile,
        snapshot: Moment,
        claim: impl FnOnce() -> io::Result<C>,
    ) -> io::Result<()> {
        let written = file.path().to_owned();
        let announce = |claim| self.announce_dump(settings, &written, Some(snapshot)).map(|()| claim);
        file.replace_if(Path::new(&settings.dbfilename), || claim().and_then(announce))
    }

    /// Records that the finished RDB file at `path` is about to be renamed. If this fails, it must not be.
    pub fn announce_dump(
        &self,
        settings: &Settings,
        path: &Path,
        snapshot: Option<Moment>,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        self.confirm_dump(&mut state, settings);
        state.next = digest_of(path).map(|digest| (digest, snapshot.unwrap_or_else(|| self.now())));
        state.write(self.unlogged_in_base.load(Relaxed))
    }

    /// Takes note of an announced RDB file that is in place.
    fn confirm_dump(&self, state: &mut OwnedFiles, settings: &Settings) {
        let is_installed =
            |(digest, _): &mut (String, Moment)| digest_of(&settings.dbfilename).as_ref() == Some(digest);
        if let Some((digest, at)) = state.next.take_if(is_installed) {
            (state.dump, state.dump_at, state.placeholder) = (Some(digest), at, None);
            self.unlogged_in_dump.store(at.unlogged_writes, Relaxed);
        }
    }

    /// Records that the announced RDB file is in place, so that the previous one counts as restored if it returns.
    pub(crate) fn note_new_dump(&self, settings: &Settings) {
        self.update(|state| self.confirm_dump(state, settings));
    }

    /// Makes the RDB file count as older than the next base, whoever has put it there.
    pub(crate) fn adopt_dump(&self, settings: &Settings) {
        self.update(|state| {
            self.confirm_dump(state, settings);
            let found = digest_of(&settings.dbfilename);
            if state.dump != found {
                (state.dump, state.dump_at, state.placeholder) = (found, Moment::default(), None);
            }
        });
    }

    /// Removes the journal, and leaves the other files behind, before a change of the working directory.
    pub(crate) fn leave_directory(&self) {
        let mut state = self.state.lock();
        state.remove_journal();
        *state = OwnedFiles { is_aof_runtime: true, ..OwnedFiles::default() };
    }

    /// Records which files have all writes at a shutdown.
    pub(crate) fn note_stop(&self, StopFacts { has_aof, has_dump, discards, .. }: StopFacts) {
        let mut state = self.state.lock();
        let dump = state.dump.clone();
        if let Some(OwnedAof { names, file, record, coverage }) = &mut state.aof {
            if has_aof && *coverage == Coverage::Open {
                record.current = if has_dump { Current::Both } else { Current::Aof };
                (record.aof, record.dump) = (aof_files::id_of(names), dump.clone());
            } else if has_dump {
                (record.current, record.aof, record.dump) =
                    (Current::Dump, aof_files::id_of(names), dump.clone());
            }
            record.is_runtime &= !discards;
            warn_of(file.write(record).and_then(|()| file.sync()));
        }
        // The locks last until the process exits, and the records do not change any more.
        std::mem::forget(std::mem::take(&mut *state));
    }
}
