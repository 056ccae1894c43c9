//! Keeps track of which data file is *current*: whether the RDB file or the AOF has the newest data. Settings cannot
//! tell, because they change at runtime, and because operators and other servers change the files.
//!
//! ```text
//!  saves, rewrites, the AOF's end, shutdown ─▶ file record ─▶ survey ─▶ choice ─▶ the next start
//! ```
//!
//! **Invariant:** the record names a new RDB file, and is synced, before that file replaces the old one. After a crash at
//! any point, the server therefore recognizes its own file, and does not mistake it for one that an operator has restored.

mod record;
pub(crate) mod survey;
pub(crate) mod choice;

pub use choice::DataFile;
pub(crate) use record::{Current, FileRecord};

use crate::FileId;
use config::{Settings, strerror};
use os::{clock, log};
use parking_lot::Mutex;
use persistence::storage::TemporaryFile;
use record::{NamedDump, SUFFIX};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use store::Dataset;
use survey::{AofFiles, last_change_ms, unix_ms};

/// Orders the snapshots of this process. The file whose data is from the later moment is current.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Moment(u64);

/// The moment of an AOF that receives all writes.
const ALWAYS: Moment = Moment(u64::MAX);

/// Maintains the file record. A server without an AOF has none, and performs no IO here.
#[derive(Default)]
pub struct CurrentFiles {
    clock: Mutex<Moment>,
    state: Mutex<CurrentFilesState>,
}

#[derive(Default)]
struct CurrentFilesState {
    /// The record's file, which stays locked.
    file: Option<File>,
    record: FileRecord,
    aof_at: Moment,
    dump_at: Moment,
    /// The RDB file that is about to be installed.
    next: Option<(FileId, Moment)>,
    data: Option<Arc<Dataset>>,
    /// The value of [`Dataset::changes`] that the record's `changed_ms` covers.
    changes: u64,
}

impl CurrentFilesState {
    /// Locks the record of the AOF `aof_name`, and creates it if necessary. Fails if another server is using that AOF.
    fn lock(&mut self, aof_name: &str) -> io::Result<()> {
        let file = persistence::storage::private_file().open(format!("{aof_name}{SUFFIX}"))?;
        // A file system without locks is no reason to do without the record.
        if let Err(std::fs::TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.file = Some(file);
        persistence::storage::sync_dir(Path::new("."))
    }

    fn current_beside(&self, dump_at: Moment) -> Current {
        match self.aof_at {
            ALWAYS => Current::OpenAof,
            aof_at if aof_at > dump_at => Current::ClosedAof,
            _ => Current::Dump,
        }
    }

    /// Makes the RDB file on disk the server's own.
    fn adopt_dump(&mut self, settings: &Settings) {
        let dump = NamedDump { name: settings.dbfilename.clone(), id: FileId::of(&settings.dbfilename) };
        let replaced = std::mem::replace(&mut self.record.dump, dump);
        if replaced.name != settings.dbfilename && !replaced.name.is_empty() {
            self.record.former = Some(replaced);
        }
    }

    /// Takes note of a new `dbfilename`, and of an announced RDB file that is now in place.
    fn refresh_dump(&mut self, settings: &Settings) {
        if self.record.dump.name != settings.dbfilename {
            self.adopt_dump(settings);
        }
        let is_installed =
            |(id, _): &mut (FileId, Moment)| FileId::of(&settings.dbfilename).as_ref() == Some(id);
        if let Some((id, at)) = self.next.take_if(is_installed) {
            (self.record.dump.id, self.dump_at) = (Some(id), at);
        }
    }

    fn refresh_changes(&mut self) {
        let changes = self.data.as_ref().map_or(0, |data| data.changes());
        if std::mem::replace(&mut self.changes, changes) != changes {
            self.note_change();
        }
    }

    fn note_change(&mut self) {
        (self.record.changed_ms, self.record.is_idle) = (Some(clock::now_ms()), false);
    }

    /// Writes the record. `at_stop` replaces the state that follows from the moments.
    fn write(&mut self, settings: &Settings, at_stop: Option<Current>) -> io::Result<Option<&File>> {
        self.refresh_dump(settings);
        self.refresh_changes();
        self.record.current = at_stop.unwrap_or(self.current_beside(self.dump_at));
        self.record.next = self.next.clone().map(|(id, at)| (id, self.current_beside(at)));
        (self.record.port, self.record.is_implied) = (settings.own_port(), settings.is_aof_implied);
        self.file.as_ref().map(|file| self.record.write(file).map(|()| file)).transpose()
    }

    /// Writes and syncs the record, if there is one. After an error, the next start judges by the files' times.
    fn save(&mut self, settings: &Settings, at_stop: Option<Current>) {
        if self.file.is_some()
            && let Err(error) =
                self.write(settings, at_stop).and_then(|file| file.map_or(Ok(()), File::sync_data))
        {
            log::warning(&format!("Can't write {}{SUFFIX}: {}", settings.appendfilename, strerror(&error)));
        }
    }

    fn refresh_aof(&mut self, settings: &Settings) {
        self.record.aof = AofFiles::read(settings).map(|aof| aof.id);
    }
}

impl CurrentFiles {
    pub(crate) fn new(data: Arc<Dataset>) -> CurrentFiles {
        let state = CurrentFilesState { data: Some(data), ..CurrentFilesState::default() };
        CurrentFiles { clock: Mutex::default(), state: Mutex::new(state) }
    }

    /// Returns the moment of a snapshot that begins now.
    pub fn now(&self) -> Moment {
        let mut clock = self.clock.lock();
        clock.0 += 1;
        *clock
    }

    /// See [`CurrentFilesState::lock`].
    pub(crate) fn lock(&self, aof_name: &str) -> io::Result<()> {
        self.state.lock().lock(aof_name)
    }

    /// Records that `loaded` is current, before any file is changed. `last` is the previous process's record.
    pub(crate) fn note_loaded(&self, settings: &Settings, loaded: DataFile, last: Option<&FileRecord>) {
        let mut state = self.state.lock();
        if state.file.is_none() {
            return;
        }
        state.adopt_dump(settings);
        state.refresh_aof(settings);
        let found = state.record.dump.id.clone();
        let own = last.and_then(|last| last.own_dump(&settings.dbfilename, found.as_ref())?.0);
        let foreign =
            found.as_ref().map(FileId::digest).filter(|found| own.map(FileId::digest) != Some(found));
        state.record.seed = foreign.map(str::to_owned).or(last.and_then(|last| last.seed.clone()));
        let taken_over = match loaded {
            DataFile::Aof if last.is_none() => AofFiles::read(settings).and_then(|aof| aof.written()),
            DataFile::Dump if foreign.is_some() => survey::written(&settings.dbfilename),
            _ => None,
        };
        // Loading the AOF has counted as changes.
        state.refresh_changes();
        state.record.is_idle = FileRecord::read_all().keys().any(|name| *name != settings.appendfilename);
        state.record.changed_ms =
            last.map(|last| last_change_ms(settings, last)).max(Some(unix_ms(taken_over)));
        if loaded == DataFile::Aof {
            state.aof_at = if settings.appendonly { ALWAYS } else { self.now() };
        }
        state.save(settings, None);
    }

    /// Whether this process has saved or received an RDB file since the last write to the AOF.
    pub(crate) fn is_dump_newer(&self) -> bool {
        let state = self.state.lock();
        state.dump_at > state.aof_at
    }

    pub(crate) fn has_record(&self) -> bool {
        self.state.lock().file.is_some()
    }

    /// Takes over the record that was locked at runtime. `last` is its content.
    pub(crate) fn continue_record(&self, settings: &Settings, last: Option<FileRecord>) {
        let mut state = self.state.lock();
        state.adopt_dump(settings);
        state.refresh_aof(settings);
        if last.is_some_and(|last| !matches!(last.current, Current::Dump | Current::Both)) {
            state.aof_at = self.now();
        }
        state.save(settings, None);
    }

    /// Creates the record before the first files of an AOF appear. Fails if another server is using that AOF.
    pub(crate) fn prepare_aof(&self, settings: &Settings) -> io::Result<()> {
        if !self.has_record() {
            match self.lock(&settings.appendfilename) {
                Ok(()) => self.continue_record(settings, None),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(io::Error::other("another server is using the AOF"));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Records a new base. `snapshot` is its moment if no later writes follow it.
    pub(crate) fn note_new_aof(&self, settings: &Settings, snapshot: Option<Moment>) {
        let mut state = self.state.lock();
        state.aof_at = snapshot.unwrap_or(ALWAYS);
        state.refresh_aof(settings);
        state.save(settings, None);
    }

    /// Records that the AOF receives no further writes.
    pub(crate) fn note_closed_aof(&self, settings: &Settings) {
        let mut state = self.state.lock();
        if state.aof_at == ALWAYS {
            state.aof_at = self.now();
            state.refresh_aof(settings);
            state.save(settings, None);
        }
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
        let at = snapshot.unwrap_or_else(|| self.now());
        if state.file.is_none() {
            state.dump_at = at;
            return Ok(());
        }
        state.refresh_dump(settings);
        state.next = FileId::of(path).map(|id| (id, at));
        state.write(settings, None)?.map_or(Ok(()), File::sync_data)
    }

    /// Records that the announced RDB file is in place, so that the previous one counts as copied if it returns.
    pub(crate) fn note_new_dump(&self, settings: &Settings) {
        let mut state = self.state.lock();
        if state.file.is_some() {
            // Ignore errors: the announcement is enough to recognize the file.
            let _ = state.write(settings, None);
        }
    }

    /// Makes the RDB file count as older than the AOF, whoever has put it there, because a master has replaced the dataset.
    pub(crate) fn note_full_sync(&self, settings: &Settings) {
        let mut state = self.state.lock();
        if state.file.is_some() {
            state.adopt_dump(settings);
            state.note_change();
        }
    }

    /// Follows changes of `dbfilename` and of the data. Does not wait for a record that is being written.
    pub(crate) fn cron(&self, settings: &Settings) {
        let Some(mut state) = self.state.try_lock() else { return };
        // The name is empty until the dataset is loaded. The last process's record must survive an interrupted load.
        if state.record.dump.name.is_empty() {
            return;
        }
        let was_idle = state.record.is_idle;
        state.refresh_changes();
        if state.record.dump.name != settings.dbfilename || state.record.is_idle != was_idle {
            state.save(settings, None);
        }
    }

    /// Leaves the record behind, after a change of the working directory.
    pub fn note_new_directory(&self) {
        let mut state = self.state.lock();
        *state = CurrentFilesState { data: state.data.take(), ..CurrentFilesState::default() };
    }

    /// Records which files have all writes at a shutdown. The record does not change afterward.
    pub fn note_stop(&self, settings: &Settings, has_aof: bool, has_dump: bool) {
        let mut state = self.state.lock();
        let current = match (has_aof, has_dump) {
            (true, true) => Current::Both,
            (true, false) => Current::Aof,
            (false, true) => Current::Dump,
            (false, false) => return,
        };
        state.refresh_aof(settings);
        state.save(settings, Some(current));
        state.file = None;
    }
}
