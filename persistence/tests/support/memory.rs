//! A file system in memory that simulates crashes, for tests.
//!
//! ```text
//!  names ──sync_folder──▶ durable names
//!  bytes ──sync─────────▶ synced bytes
//! ```
//!
//! A test runs the same operations again and again, and lets a different one fail each time
//! ([`Memory::crash_at`]). Then [`Memory::after_crash`] returns the files that the next start of the server finds.

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use balas_persistence::storage::{LinkStorage, Storage, StorageFile, dir_of};

/// How much of the unsynced changes is lost in a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// Nothing, because only the process has crashed.
    Nothing,
    /// All unsynced changes.
    Everything,
    /// A random part, which depends on this seed. The first changes of names and the first appended bytes are kept.
    Some(u64),
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Memory {
    state: Arc<Mutex<State>>,
}

#[derive(Default, Debug)]
struct State {
    files: Vec<Bytes>,
    /// The name of each file, with its index in `files`.
    names: BTreeMap<String, usize>,
    /// The names that a crash cannot change.
    durable_names: BTreeMap<String, usize>,
    /// The changes since then, which a crash can undo.
    unsynced_changes: Vec<NameChange>,
    operations: u64,
    crash_at: Option<u64>,
    fail_sync_at: Option<u64>,
}

#[derive(Default, Debug)]
struct Bytes {
    now: Vec<u8>,
    synced: Vec<u8>,
}

#[derive(Clone, Debug)]
enum NameChange {
    Set(String, usize),
    Rename(String, String),
    Remove(String),
}

impl NameChange {
    fn dir(&self) -> &str {
        match self {
            NameChange::Set(name, _) | NameChange::Rename(_, name) | NameChange::Remove(name) => dir_of(name),
        }
    }

    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            NameChange::Set(name, file) => drop(names.insert(name.clone(), *file)),
            NameChange::Rename(from, to) => {
                for name in names_under(names, from) {
                    let file = names.remove(&name).expect("it was just listed");
                    names.insert(name.replacen(from, to, 1), file);
                }
            }
            NameChange::Remove(name) => drop(names.remove(name)),
        }
    }
}

/// Returns the file `path`, or all files below the directory `path`.
fn names_under(names: &BTreeMap<String, usize>, path: &str) -> Vec<String> {
    names.keys().filter(|name| *name == path || name.starts_with(&format!("{path}/"))).cloned().collect()
}

impl Memory {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Lets the operation with this number, counted from 0, and all later ones fail.
    pub(crate) fn crash_at(&self, operation: u64) {
        self.state().crash_at = Some(operation);
    }

    /// Lets only the operation with this number fail, if it is a sync of a file.
    pub(crate) fn fail_sync_at(&self, operation: u64) {
        self.state().fail_sync_at = Some(operation);
    }

    /// Returns the number of operations so far.
    pub(crate) fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Returns the files as they are after a crash at this moment.
    pub(crate) fn after_crash(&self, loss: Loss) -> Memory {
        let state = self.state();
        let mut seed = match loss {
            Loss::Some(seed) => seed,
            _ => 0,
        };
        let mut kept_of = |total: usize| match loss {
            Loss::Nothing => total,
            Loss::Everything => 0,
            Loss::Some(_) => {
                // SplitMix64.
                seed = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
                let mixed = (seed ^ seed >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
                let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
                ((mixed ^ mixed >> 31) % (total as u64 + 1)) as usize
            }
        };
        let mut names = state.durable_names.clone();
        let kept_changes = kept_of(state.unsynced_changes.len());
        state.unsynced_changes[..kept_changes].iter().for_each(|change| change.apply(&mut names));
        let after_crash = |file: &Bytes| {
            let bytes = match file.now.strip_prefix(&file.synced[..]) {
                Some(appended) => file.now[..file.synced.len() + kept_of(appended.len())].to_vec(),
                None if loss == Loss::Nothing => file.now.clone(),
                None => file.synced.clone(),
            };
            Bytes { now: bytes.clone(), synced: bytes }
        };
        let files = state.files.iter().map(after_crash).collect();
        let state = State { files, names: names.clone(), durable_names: names, ..State::default() };
        Memory { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns the bytes of a file, without counting an operation.
    pub(crate) fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(name).map(|&file| state.files[file].now.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Counts an operation. Returns an error if the simulated crash is at this operation or before it.
    fn begin_operation(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        let has_crashed = state.crash_at.is_some_and(|at| state.operations >= at);
        if has_crashed {
            return Err(io::Error::other("crashed"));
        }
        state.operations += 1;
        Ok(state)
    }
}

impl State {
    fn file(&self, name: &str) -> io::Result<usize> {
        self.names.get(name).copied().ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.unsynced_changes.push(change);
    }

    fn open(&mut self, name: &str) -> usize {
        if let Ok(file) = self.file(name) {
            return file;
        }
        self.files.push(Bytes::default());
        let file = self.files.len() - 1;
        self.change(NameChange::Set(name.to_owned(), file));
        file
    }
}

impl Storage for Memory {
    type File = MemoryFile;

    fn create(&self, name: &str) -> io::Result<MemoryFile> {
        let mut state = self.begin_operation()?;
        let file = state.open(name);
        state.files[file].now.clear();
        Ok(MemoryFile { memory: self.clone(), file })
    }

    fn append(&self, name: &str) -> io::Result<MemoryFile> {
        let file = self.begin_operation()?.open(name);
        Ok(MemoryFile { memory: self.clone(), file })
    }

    fn read(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        let state = self.begin_operation()?;
        let file = state.file(name)?;
        Ok(Box::new(Cursor::new(state.files[file].now.clone())))
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        let state = self.begin_operation()?;
        Ok(state.names.get(name).map(|&file| state.files[file].now.len() as u64))
    }

    fn truncate(&self, name: &str, size: u64) -> io::Result<()> {
        let mut state = self.begin_operation()?;
        let file = state.file(name)?;
        let file = &mut state.files[file];
        file.now.truncate(size as usize);
        file.synced = file.now.clone();
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.begin_operation()?;
        names_under(&state.names, from).first().ok_or(ErrorKind::NotFound)?;
        state.change(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.begin_operation()?;
        state.file(name)?;
        state.change(NameChange::Remove(name.to_owned()));
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let state = self.begin_operation()?;
        let in_dir = state.names.keys().filter(|name| dir_of(name) == dir);
        Ok(in_dir.map(|name| name.rsplit('/').next().unwrap_or_default().to_owned()).collect())
    }

    /// Does nothing, because a directory is only a part of the names of its files.
    fn create_dir(&self, _dir: &str) -> io::Result<()> {
        self.begin_operation().map(drop)
    }

    /// Makes all changes up to the last one in this directory durable, also those in other directories. The journal of a file
    /// system has this effect, too.
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.begin_operation()?;
        let last = state.unsynced_changes.iter().rposition(|change| change.dir() == dir);
        let synced: Vec<_> = state.unsynced_changes.drain(..last.map_or(0, |last| last + 1)).collect();
        synced.iter().for_each(|change| change.apply(&mut state.durable_names));
        Ok(())
    }
}

impl LinkStorage for Memory {
    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.begin_operation()?;
        assert!(state.file(to).is_err(), "{to} exists");
        let file = state.file(from)?;
        state.change(NameChange::Set(to.to_owned(), file));
        Ok(())
    }

    fn is_same_file(&self, one: &str, other: &str) -> bool {
        let state = self.state();
        state.file(one).is_ok_and(|file| state.file(other).ok() == Some(file))
    }

    fn list_dirs(&self, dir: &str) -> io::Result<Vec<String>> {
        let prefix = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        let state = self.begin_operation()?;
        let parts = state.names.keys().filter_map(|name| name.strip_prefix(&prefix)?.split_once('/'));
        let mut dirs = Vec::from_iter(parts.map(|(dir, _)| dir.to_owned()));
        dirs.dedup();
        Ok(dirs)
    }

    /// Removes one file per operation.
    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        let names = names_under(&self.begin_operation()?.names, dir);
        names.iter().try_for_each(|name| self.remove(name))
    }
}

#[derive(Debug)]
pub(crate) struct MemoryFile {
    memory: Memory,
    file: usize,
}

impl Write for MemoryFile {
    /// If the simulated crash is at this write, half of the bytes are written.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let file = self.file;
        match self.memory.begin_operation() {
            Ok(mut state) => {
                state.files[file].now.extend_from_slice(bytes);
                Ok(bytes.len())
            }
            Err(error) => {
                let mut state = self.memory.state();
                if state.crash_at == Some(state.operations) {
                    state.files[file].now.extend_from_slice(&bytes[..bytes.len() / 2]);
                    state.crash_at = Some(0);
                }
                Err(error)
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl StorageFile for MemoryFile {
    fn sync(&mut self) -> io::Result<()> {
        let mut state = self.memory.begin_operation()?;
        if state.fail_sync_at == Some(state.operations - 1) {
            return Err(io::Error::other("sync failed"));
        }
        let file = &mut state.files[self.file];
        file.synced = file.now.clone();
        Ok(())
    }

    fn duplicate(&self) -> MemoryFile {
        MemoryFile { memory: self.memory.clone(), file: self.file }
    }

    fn truncate(&mut self, size: u64) -> io::Result<()> {
        let mut state = self.memory.begin_operation()?;
        state.files[self.file].now.truncate(size as usize);
        Ok(())
    }
}
