//! Function libraries and the functions that they register.

use crate::flags::{self, ScriptFlags};
use crate::{KeyAccessScope, ScriptingState, engine, names_search_command};
use foldhash::HashMap;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use threads::SoleAccessProof;

/// The time limit for running a library's code in a client's FUNCTION LOAD.
pub const LIBRARY_LOAD_TIMEOUT_MS: u64 = 500;

/// The metadata of a function that a library has registered.
#[derive(Clone, Debug)]
pub struct FunctionSpec {
    pub name: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: ScriptFlags,
    pub reach: KeyAccessScope,
}

pub struct Library {
    /// A unique ID. It is never reused, because threads cache compiled functions under it.
    pub id: u64,
    pub name: Vec<u8>,
    /// The full source, including the shebang line.
    pub body: Box<[u8]>,
    pub functions: Vec<FunctionSpec>,
    /// Whether the functions can keep state between calls. Such state lives in one thread's interpreter, so these
    /// functions always run on the first I/O thread.
    pub keeps_state: bool,
    /// Whether the functions may call a search command. See [`names_search_command`].
    pub may_search: bool,
}

impl Library {
    pub fn memory_bytes(&self) -> usize {
        let functions = self.functions.iter().map(|function| size_of_val(function) + function.name.len());
        size_of::<Library>() + self.name.len() + self.body.len() + functions.sum::<usize>()
    }

    /// Returns the Lua code, which is everything after the first line.
    pub fn code(&self) -> &[u8] {
        let end = self.body.iter().position(|&b| b == b'\n').unwrap_or(self.body.len());
        &self.body[end..]
    }
}

/// A set of libraries. Library names and function names are each unique within the set.
#[derive(Clone, Default)]
pub struct LibrarySet {
    libraries: BTreeMap<Vec<u8>, Arc<Library>>,
    /// Maps a lowercase function name to its library and its index in that library.
    functions: HashMap<Vec<u8>, (Arc<Library>, usize)>,
}

impl LibrarySet {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Library>> {
        self.libraries.values()
    }

    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    fn take(&mut self, name: &[u8]) -> Option<Arc<Library>> {
        let library = self.libraries.remove(name)?;
        for function in &library.functions {
            self.functions.remove(&function.name.to_ascii_lowercase());
        }
        Some(library)
    }

    fn put(&mut self, library: Arc<Library>) -> Result<(), Vec<u8>> {
        for function in &library.functions {
            if self.functions.contains_key(&function.name.to_ascii_lowercase()) {
                return Err([b"Function ", &function.name[..], b" already exists"].concat());
            }
        }
        for (at, function) in library.functions.iter().enumerate() {
            self.functions.insert(function.name.to_ascii_lowercase(), (library.clone(), at));
        }
        self.libraries.insert(library.name.clone(), library);
        Ok(())
    }

    /// Adds a library. Fails if one with the same name exists, unless `replace` is true.
    pub fn add(&mut self, library: Arc<Library>, replace: bool) -> Result<(), Vec<u8>> {
        if !replace && self.libraries.contains_key(&library.name) {
            return Err([b"Library '", &library.name[..], b"' already exists"].concat());
        }
        let old = self.take(&library.name);
        self.put(library).inspect_err(|_| {
            let put_back = old.map_or(Ok(()), |old| self.put(old));
            debug_assert!(put_back.is_ok(), "it was there before");
        })
    }

    /// Adds all libraries of `other`, or none of them.
    pub fn join(&mut self, other: LibrarySet, replace: bool) -> Result<(), Vec<u8>> {
        let mut joined = self.clone();
        for library in other.iter() {
            if joined.take(&library.name).is_some() && !replace {
                return Err([b"Library ", &library.name[..], b" already exists"].concat());
            }
        }
        for library in other.iter() {
            joined.put(library.clone())?;
        }
        *self = joined;
        Ok(())
    }
}

#[derive(Default)]
pub struct LibraryRegistry {
    set: RwLock<Arc<LibrarySet>>,
    /// Incremented by each change. Threads then drop the libraries that have been removed.
    epoch: AtomicU64,
    next_id: AtomicU64,
}

impl LibraryRegistry {
    pub fn current(&self) -> Arc<LibrarySet> {
        self.set.read().clone()
    }

    /// Replaces the set.
    pub fn replace(&self, _: &SoleAccessProof<'_>, set: LibrarySet) {
        *self.set.write() = Arc::new(set);
        self.epoch.fetch_add(1, Ordering::Release);
    }

    #[inline]
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Finds a function by name, ignoring case. Returns its library and its index there.
    pub fn find(&self, name: &[u8]) -> Option<(Arc<Library>, usize)> {
        self.set.read().functions.get(&name.to_ascii_lowercase()).cloned()
    }

    /// FUNCTION DELETE. Returns false if there is no such library.
    pub fn delete(&self, sole: &SoleAccessProof<'_>, name: &[u8]) -> bool {
        self.change(sole, |set| set.take(name).ok_or(())).is_ok()
    }

    /// Modifies the set, copying it first if a reader still holds it. Requires: `change` leaves the set unchanged if it
    /// fails.
    fn change<T, E>(
        &self,
        _: &SoleAccessProof<'_>,
        change: impl FnOnce(&mut LibrarySet) -> Result<T, E>,
    ) -> Result<T, E> {
        let result = change(Arc::make_mut(&mut self.set.write()))?;
        self.epoch.fetch_add(1, Ordering::Release);
        Ok(result)
    }
}

impl ScriptingState {
    /// Runs a library's code for at most `timeout_ms`, and adds the library to `set`. Returns the library's name.
    pub fn load_library(
        &self,
        set: &mut LibrarySet,
        body: &[u8],
        replace: bool,
        timeout_ms: Option<u64>,
    ) -> Result<Vec<u8>, Vec<u8>> {
        let library = self.run_library(set, body, replace, timeout_ms)?;
        set.add(library.clone(), replace).map(|()| library.name.clone())
    }

    /// Runs a library's code for at most `timeout_ms`, and adds the library to the server's current set. Returns the
    /// library's name.
    pub fn install_library(
        &self,
        sole: &SoleAccessProof<'_>,
        body: &[u8],
        replace: bool,
        timeout_ms: Option<u64>,
    ) -> Result<Vec<u8>, Vec<u8>> {
        let library = self.run_library(&self.libraries.current(), body, replace, timeout_ms)?;
        self.libraries.change(sole, |set| set.add(library.clone(), replace)).map(|()| library.name.clone())
    }

    fn run_library(
        &self,
        set: &LibrarySet,
        body: &[u8],
        replace: bool,
        timeout_ms: Option<u64>,
    ) -> Result<Arc<Library>, Vec<u8>> {
        let head = flags::of_library(body)?;
        flags::check_name(&head.name)?;
        if !head.engine.eq_ignore_ascii_case(b"lua") {
            return Err([b"Engine '", &head.engine[..], b"' not found"].concat());
        }
        if !replace && set.libraries.contains_key(&head.name) {
            return Err([b"Library '", &head.name[..], b"' already exists"].concat());
        }
        let engine::LoadedLibrary { functions, keeps_state } =
            engine::with(self, |engine| engine.load(head.code, timeout_ms))?;
        if functions.is_empty() {
            return Err(b"No functions registered".to_vec());
        }
        let id = self.libraries.next_id.fetch_add(1, Ordering::Relaxed);
        let may_search = names_search_command(body);
        Ok(Arc::new(Library { id, name: head.name, body: body.into(), functions, keeps_state, may_search }))
    }
}
