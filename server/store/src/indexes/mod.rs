//! The search indexes of this node. They cover database 0.
//!
//! ```text
//!  record of a change ─┐                          ┌─ the thread `indexer`
//!  stale keys ─────────┼─▶ queue of an index ─────┤                        ─▶ the index
//!  scan of all keys ───┘   slot locked            └─ a search, before it begins
//! ```
//!
//! *Stale keys* are changed keys whose indexing was deferred because the queue was full.
//!
//! **Invariant:** a thread that holds an index's lock never waits for a slot lock, or for the locks that control
//! exclusive access (the `IoThreadGate`).

mod contents;
mod cost;
mod graphs;
mod journal;
mod live;
mod queue;
mod stale;
mod temporary;

pub use contents::IndexContents;
pub(crate) use cost::ChargedUser;
pub use cost::nanos_charged_to_writers;
pub use journal::WrittenKeysReader;
pub use live::LiveIndex;
pub(crate) use live::{ScanPosition, ScanReason};
pub(crate) use queue::{BEHIND_BYTES, GARBAGE, GROWTH};
pub use stale::stale_mark;

use crate::lazyfree;
use arc_swap::ArcSwap;
use os::log;
use parking_lot::Mutex;
use persistence::index_catalog::{CatalogRecord, FIRST_CLUSTER_VERSION, IndexCatalog, RecordKind};
use rpds::{ListSync, RedBlackTreeMapSync};
use search::IndexDefinition;
use sha1::{Digest, Sha1};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;

/// An upper estimate of the memory that linking a vector into its graph needs, beyond what is already reserved.
const LINK_BYTES: u64 = 128;
/// The number of unlinked vectors that a search can compare by brute force in about the time of a graph lookup.
const UNLINKED_FEW: usize = 1000;

type PersistentBytesMap<T> = RedBlackTreeMapSync<Vec<u8>, T>;

/// An immutable snapshot of all indexes. Successive versions share their unchanged parts.
#[derive(Default)]
pub struct IndexSet {
    pub catalog: IndexCatalog,
    digest: OnceLock<[u8; 20]>,
    live: PersistentBytesMap<Arc<LiveIndex>>,
    /// Maps a prefix length, and then a key prefix of that length, to the indexes that cover the prefix.
    by_prefix: BTreeMap<usize, PersistentBytesMap<ListSync<Arc<LiveIndex>>>>,
}

/// Returns an index's key prefixes, or the empty prefix if it declares none.
fn prefixes_of(index: &LiveIndex) -> impl Iterator<Item = &[u8]> {
    let prefixes = index.definition.prefixes();
    prefixes.iter().map(Vec::as_slice).chain(prefixes.is_empty().then_some(&b""[..]))
}

impl IndexSet {
    fn insert(&mut self, index: Arc<LiveIndex>) {
        self.update_synonyms(&index);
        for prefix in prefixes_of(&index) {
            self.change_prefix(prefix, |indexes| indexes.push_front(index.clone()));
        }
        self.live.insert_mut(index.definition.name().to_vec(), index);
    }

    fn remove(&mut self, name: &[u8]) -> Option<Arc<LiveIndex>> {
        let index = self.get(name)?.clone();
        for prefix in prefixes_of(&index) {
            self.change_prefix(prefix, |indexes| {
                indexes.iter().filter(|other| !Arc::ptr_eq(other, &index)).cloned().collect()
            });
        }
        self.live.remove_mut(name);
        Some(index)
    }

    fn change_prefix(
        &mut self,
        prefix: &[u8],
        change: impl FnOnce(ListSync<Arc<LiveIndex>>) -> ListSync<Arc<LiveIndex>>,
    ) {
        let prefixes = self.by_prefix.entry(prefix.len()).or_default();
        let indexes = change(prefixes.get(prefix).cloned().unwrap_or_default());
        if !indexes.is_empty() {
            return prefixes.insert_mut(prefix.to_vec(), indexes);
        }
        prefixes.remove_mut(prefix);
        if prefixes.is_empty() {
            self.by_prefix.remove(&prefix.len());
        }
    }

    fn update_synonyms(&self, index: &LiveIndex) {
        let synonyms = self.catalog.list(RecordKind::Synonyms, index.definition.name());
        index.definition.synonyms.set(move |word| synonyms.synonyms_of(word));
    }

    /// Returns the SHA-1 that nodes use to compare their catalogs.
    pub fn digest(&self) -> &[u8; 20] {
        self.digest.get_or_init(|| Sha1::digest(self.catalog.encode()).into())
    }

    /// Returns the indexes that cover `key`, once per matching prefix.
    pub(crate) fn covering(&self, key: &[u8]) -> impl Iterator<Item = &Arc<LiveIndex>> {
        self.by_prefix.range(..=key.len()).filter_map(|(&len, prefixes)| prefixes.get(&key[..len])).flatten()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<LiveIndex>> {
        self.live.values()
    }

    /// Finds an index by name, ignoring aliases.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<LiveIndex>> {
        self.live.get(name)
    }

    /// Finds an index by its name or an alias.
    pub fn resolve(&self, name: &[u8]) -> Option<&Arc<LiveIndex>> {
        // An index that a node created before joining the cluster does not shadow a cluster-wide alias.
        let of_cluster = self.get(name).filter(|index| index.version >= FIRST_CLUSTER_VERSION);
        of_cluster
            .or_else(|| self.get(&self.catalog.get(RecordKind::Alias, name)?.words[0]))
            .or_else(|| self.get(name))
    }
}

/// The combined build progress of all indexes. Greater values are closer to completion.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexProgress {
    scan_steps: u64,
    stale_keys: Reverse<usize>,
    unlinked_vectors: Reverse<usize>,
}

#[derive(Default)]
pub struct IndexRegistry {
    is_in_cluster: bool,
    is_any: AtomicBool,
    pub(crate) set: ArcSwap<IndexSet>,
    /// Held while `set` is replaced.
    changing: Mutex<()>,
    loaded_graphs: Mutex<Option<Arc<graphs::LoadedGraphs>>>,
    /// The names of the indexes that have received work since the indexer last checked.
    woken: Mutex<BTreeSet<Vec<u8>>>,
    pub(crate) scan_steps: AtomicU64,
    indexer: OnceLock<Thread>,
}

impl IndexRegistry {
    pub(crate) fn new(is_in_cluster: bool) -> IndexRegistry {
        IndexRegistry { is_in_cluster, ..IndexRegistry::default() }
    }

    #[inline]
    pub fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    pub fn current(&self) -> Arc<IndexSet> {
        self.set.load_full()
    }

    /// Returns an upper estimate of the memory that all indexes need for their pending changes.
    pub fn growth_bytes(&self) -> u64 {
        queue::GROWTH.bytes() + LINK_BYTES * self.unlinked_vectors() as u64
    }

    fn unlinked_vectors(&self) -> usize {
        self.set.load().iter().map(|index| index.unlinked_vectors()).sum()
    }

    /// Returns the indexes that have so many pending changes that writers must wait.
    pub fn lagging(&self) -> Vec<Weak<LiveIndex>> {
        self.set.load().iter().filter(|index| index.is_behind()).map(Arc::downgrade).collect()
    }

    /// Whether searches are slow because an index is missing keys or a large part of its vector graph.
    pub fn are_building(&self) -> bool {
        self.set.load().iter().any(|index| {
            index.scan.lock().is_some() || index.stale_keys() > 0 || index.unlinked_vectors() > UNLINKED_FEW
        })
    }

    /// Returns a value that increases as index building advances.
    pub fn progress(&self) -> IndexProgress {
        IndexProgress {
            scan_steps: self.scan_steps.load(Relaxed),
            stale_keys: Reverse(self.set.load().iter().map(|index| index.stale_keys()).sum()),
            unlinked_vectors: Reverse(self.unlinked_vectors()),
        }
    }

    /// Adopts the catalog records in `other` that are newer than the local ones, and returns the adopted records.
    /// `scan` receives each new definition and the index that it replaces, and returns the kind of scan needed, if any.
    ///
    /// Requires: no other thread runs a write or begins a snapshot.
    pub(crate) fn merge(
        &self,
        other: IndexCatalog,
        scan: impl Fn(&IndexDefinition, Option<&LiveIndex>) -> Option<ScanReason>,
    ) -> IndexCatalog {
        let _changing = self.changing.lock();
        let mut set = {
            let old = self.set.load();
            let catalog = old.catalog.clone();
            let live = old.live.clone();
            let by_prefix = old.by_prefix.clone();
            IndexSet { catalog, live, by_prefix, digest: OnceLock::new() }
        };
        let taken = set.catalog.merge(other);
        let mut gone = Vec::new();
        for name in taken.names(RecordKind::Index) {
            let earlier = set.remove(name);
            let scan = |definition: &IndexDefinition| scan(definition, earlier.as_deref());
            let new = taken
                .get(RecordKind::Index, name)
                .and_then(|record| build(name, record, earlier.as_ref(), scan));
            gone.extend(
                earlier.filter(|earlier| !new.as_ref().is_some_and(|new| new.shares_contents(earlier))),
            );
            if let Some(index) = new {
                set.insert(index);
            }
        }
        let with_synonyms =
            taken.names(RecordKind::Synonyms).filter_map(|part| set.get(part.split_last()?.1));
        for index in with_synonyms {
            set.update_synonyms(index);
        }
        self.install(set, gone);
        for (name, _) in taken.iter(RecordKind::Index) {
            self.wake_for(name);
        }
        taken
    }

    /// Adds the indexes of a file that is being loaded.
    ///
    /// Requires: no other thread runs a write or begins a snapshot.
    pub fn add_loaded(&self, catalog: IndexCatalog) {
        self.merge(catalog, |_, _| Some(ScanReason::Again));
    }

    /// Replaces all indexes with the ones in a loaded dataset's catalog.
    ///
    /// Requires: no other thread runs a write or begins a snapshot.
    pub fn replace(&self, catalog: IndexCatalog) {
        let _changing = self.changing.lock();
        let mut set = IndexSet { catalog: catalog.clone(), ..IndexSet::default() };
        let built = catalog
            .iter(RecordKind::Index)
            .filter_map(|(name, record)| build(name, record, None, |_| Some(ScanReason::Again)));
        for index in built {
            set.insert(index);
        }
        let gone = self.set.load().iter().cloned().collect();
        self.install(set, gone);
        for (name, _) in catalog.iter(RecordKind::Index) {
            self.wake_for(name);
        }
    }

    /// Drops all indexes, along with the catalog's records of previously dropped ones.
    ///
    /// Requires: no other thread runs a write or begins a snapshot.
    pub fn clear(&self) {
        if !self.set.load().catalog.is_empty() {
            self.replace(IndexCatalog::default());
        }
    }

    /// Empties all indexes, and schedules a rescan of the keys.
    pub(crate) fn rebuild(&self) {
        if self.is_any() {
            self.replace(self.current().catalog.clone());
        }
    }

    fn install(&self, mut set: IndexSet, gone: Vec<Arc<LiveIndex>>) {
        if !self.is_in_cluster {
            set.catalog.forget_dropped();
        }
        self.is_any.store(!set.live.is_empty(), Relaxed);
        self.set.store(Arc::new(set));
        for index in gone {
            let bytes = index.memory_bytes();
            lazyfree::drop_index(index, bytes);
        }
    }

    /// Registers the current thread as the indexer, so that it is unparked when there is work.
    pub fn become_indexer(&self) {
        let _ = self.indexer.set(std::thread::current());
    }

    /// Returns the names of the indexes that have received work since the last call.
    pub fn take_woken(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.woken.lock())
    }

    pub(crate) fn wake_for(&self, name: &[u8]) {
        self.woken.lock().insert(name.to_vec());
        self.wake();
    }

    fn wake(&self) {
        if let Some(indexer) = self.indexer.get() {
            indexer.unpark();
        }
    }
}

/// Creates an index from its catalog record. Returns `None` if the definition does not parse, for example because it
/// comes from a newer release. The record then stays in the catalog.
fn build(
    name: &[u8],
    record: &CatalogRecord,
    earlier: Option<&Arc<LiveIndex>>,
    scan: impl Fn(&IndexDefinition) -> Option<ScanReason>,
) -> Option<Arc<LiveIndex>> {
    let args: Vec<&[u8]> = std::iter::once(name).chain(record.words.iter().map(Vec::as_slice)).collect();
    let definition = IndexDefinition::parse(&args).inspect_err(|error| {
        let name = String::from_utf8_lossy(name);
        let error = error.to_string();
        log::warning(&format!(
            "The search index '{}' is not built: {}",
            log::user_data(&name),
            log::user_data(&error)
        ));
    });
    let definition = definition.ok()?;
    let scan = scan(&definition);
    let mut index = LiveIndex::new(definition, record.version, scan);
    if let Some(earlier) = earlier {
        index.inherit(earlier);
    }
    Some(Arc::new(index))
}
