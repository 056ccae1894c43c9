//! An index's documents and its queue of pending changes. Both survive FT.ALTER.
//!
//! A search works on a snapshot and holds no lock. Document analysis and segment merges also run outside the lock.

use super::cost::{ChargedUser, CpuStopwatch, UserCostShares};
use super::journal::WrittenKeysTracker;
use super::queue::{IndexChangeQueue, IndexSize, SharedKeyName};
use arc_swap::ArcSwap;
use foldhash::HashSet;
use os::work_memory::{MemoryCharge, QUEUED};
use parking_lot::{Mutex, MutexGuard};
use search::{Document, Index, IndexDefinition, MergeScheduler};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// How long a thread waits for a lock before it rechecks its deadline.
const TIMEOUT: Duration = Duration::from_millis(10);
/// The maximum number of changes applied in one batch.
const BATCH: usize = 32;
/// A batch also ends when its total [`Document::growth_bytes`] exceeds this.
const BATCH_BYTES: usize = 256 << 10;
/// The number of input bytes per merge step, which is a few milliseconds of work. It is also the size limit for merges
/// that a search performs itself.
const MERGE_STEP_BYTES: usize = 256 << 10;
/// The maximum size of a merge step. Steps grow after large documents, so that merging keeps up.
const MERGE_STEP_MAX_BYTES: usize = 8 << 20;

pub struct IndexContents {
    /// The latest definition, used to extract documents from keys.
    pub(crate) schema: ArcSwap<IndexDefinition>,
    index: Mutex<Arc<Index>>,
    /// The keys that this node's clients have written. Tracked only for [`IndexDefinition::deletes_only_written_keys`].
    pub(super) written: Mutex<HashSet<Box<[u8]>>>,
    /// Held while changes are taken from the queue, analyzed and applied.
    applying: Mutex<()>,
    merges: Mutex<MergeScheduler>,
    may_merge: AtomicBool,
    /// The total [`Document::growth_bytes`] applied since the last merge step.
    unmerged_bytes: AtomicUsize,
    /// The weights for charging background CPU time to users. Merges are weighted by each user's indexing time, and
    /// vector graph updates by the number of vectors that the user changed.
    merge_shares: UserCostShares,
    graph_shares: UserCostShares,
    pub(crate) queue: Mutex<IndexChangeQueue>,
    /// The slot at which the indexer resumes reading *stale* keys: changed keys whose values were not queued because
    /// the queue was full.
    pub(crate) stale_cursor: AtomicUsize,
    pub(crate) journal: WrittenKeysTracker,
    readers: Mutex<ActiveSearches>,
    /// Copies of `index`'s metrics, readable without its lock.
    documents: AtomicUsize,
    memory_bytes: AtomicUsize,
    vector_bytes: AtomicUsize,
    failures: AtomicU64,
    orphan_bytes: AtomicUsize,
    released_bytes: AtomicU64,
    unlinked_vectors: AtomicUsize,
}

/// The running searches, and the memory that only their snapshots keep alive.
struct ActiveSearches {
    /// For each running search, the index's [`Index::released_bytes`] and its size in bytes when the snapshot was
    /// taken.
    snapshots: Vec<(u64, usize)>,
    kept: MemoryCharge,
}

impl ActiveSearches {
    fn estimate(&mut self, released_bytes: u64) {
        let kept = self
            .snapshots
            .iter()
            .map(|&(before, size)| size.min(released_bytes.saturating_sub(before) as usize));
        self.kept.set(kept.max().unwrap_or(0));
    }
}

impl IndexContents {
    session::reader!(journal: &WrittenKeysTracker);

    pub(super) fn new(definition: Arc<IndexDefinition>) -> IndexContents {
        IndexContents {
            index: Mutex::new(Arc::new(Index::new(definition.clone(), os::random::seed()))),
            schema: ArcSwap::new(definition),
            written: Mutex::default(),
            applying: Mutex::default(),
            merges: Mutex::default(),
            may_merge: AtomicBool::new(false),
            unmerged_bytes: AtomicUsize::new(0),
            merge_shares: UserCostShares::default(),
            graph_shares: UserCostShares::default(),
            queue: Mutex::default(),
            stale_cursor: AtomicUsize::new(0),
            journal: WrittenKeysTracker::default(),
            readers: Mutex::new(ActiveSearches { snapshots: Vec::new(), kept: QUEUED.charge(0) }),
            documents: AtomicUsize::new(0),
            memory_bytes: AtomicUsize::new(0),
            vector_bytes: AtomicUsize::new(0),
            failures: AtomicU64::new(0),
            orphan_bytes: AtomicUsize::new(0),
            released_bytes: AtomicU64::new(0),
            unlinked_vectors: AtomicUsize::new(0),
        }
    }

    /// Switches to a definition that FT.ALTER has extended, keeping the indexed documents. See [`Index::alter`].
    pub(super) fn alter(&self, definition: Arc<IndexDefinition>) {
        self.change(|index| index.alter(definition.clone()));
        self.schema.store(definition);
    }

    pub fn documents(&self) -> usize {
        self.documents.load(Relaxed)
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Relaxed)
    }

    /// Returns the part of [`IndexContents::memory_bytes`] that vector fields use.
    pub fn vector_bytes(&self) -> usize {
        self.vector_bytes.load(Relaxed)
    }

    /// Returns the number of times a document was rejected.
    pub fn failures(&self) -> u64 {
        self.failures.load(Relaxed)
    }

    pub fn running_searches(&self) -> usize {
        self.readers.lock().snapshots.len()
    }

    pub fn unlinked_vectors(&self) -> usize {
        self.unlinked_vectors.load(Relaxed)
    }

    /// Returns the estimated number of bytes that the indexer will free by processing the pending removals.
    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.queue.lock().garbage_bytes() as u64
    }

    /// Returns the estimated size of the removed values that only `snapshot` keeps alive.
    pub fn kept_bytes(&self, snapshot: &Index) -> u64 {
        self.released_bytes.load(Relaxed).saturating_sub(snapshot.released_bytes())
    }

    pub fn pending_changes(&self) -> usize {
        let queue = self.queue.lock();
        queue.len() + queue.stale_keys()
    }

    pub(crate) fn stale_keys(&self) -> usize {
        self.queue.lock().stale_keys()
    }

    pub fn is_stale(&self, key: &[u8]) -> bool {
        self.queue.lock().is_stale(key)
    }

    /// Returns the total number of changes ever queued or deferred for this index.
    pub fn changes(&self) -> u64 {
        self.queue.lock().pushed()
    }

    /// Queues a change. Returns whether it is the only change in the queue.
    pub(crate) fn push(
        &self,
        key: SharedKeyName,
        document: Option<Document>,
        expiry_ms: Option<i64>,
        payer: ChargedUser,
    ) -> bool {
        let mut queue = self.queue.lock();
        queue.push(key.clone(), document, expiry_ms, payer);
        self.journal.note(&key);
        queue.len() == 1
    }

    /// Marks a changed key as stale, to be read later, if the queue is full or other keys are already stale. Returns
    /// the number of stale keys, or `None` if the key was not marked and the caller must queue the change with `push`.
    pub(crate) fn defer(&self, key: &[u8]) -> Option<usize> {
        let mut queue = self.queue.lock();
        queue.defer(key).then(|| {
            self.journal.note(key);
            queue.stale_keys()
        })
    }

    fn snapshot(&self) -> Arc<Index> {
        self.index.lock().clone()
    }

    /// Applies one batch of the pending changes with sequence numbers up to `count`, or waits briefly if another thread
    /// is applying changes. Returns whether any such changes were pending.
    pub fn apply_some(&self, count: u64) -> bool {
        if !self.queue.lock().has_pending(count) {
            return false;
        }
        let Some(applying) = self.applying.try_lock_for(TIMEOUT) else { return true };
        let mut bytes = 0;
        let mut stopwatch = CpuStopwatch::new(&self.merge_shares);
        let graph_work = |index: &Index| (index.unlinked_vectors(), index.orphan_bytes());
        for (key, document, payer) in std::iter::from_fn(|| self.queue.lock().pop(count)).take(BATCH) {
            stopwatch.work_for(&payer);
            bytes += document.as_ref().map_or(0, Document::growth_bytes);
            let analysis = document.map(|document| self.snapshot().analyze(&key, document));
            let mut index = self.index.lock();
            let before = graph_work(&index);
            match analysis {
                Some(analysis) => Arc::make_mut(&mut index).apply(&key, analysis),
                None => Arc::make_mut(&mut index).remove(&key),
            }
            self.graph_shares.add(&payer, (graph_work(&index) != before).into());
            if bytes > BATCH_BYTES {
                break;
            }
        }
        self.publish(self.index.lock());
        stopwatch.stop();
        self.queue.lock().mark_applied();
        self.may_merge.store(true, Relaxed);
        self.unmerged_bytes.fetch_add(bytes, Relaxed);
        // Unlock fairly. Otherwise, the indexer would take the lock again before a waiting search wakes up.
        MutexGuard::unlock_fair(applying);
        if let Some(mut merges) = self.merges.try_lock() {
            self.merge(&mut merges, bytes.min(MERGE_STEP_BYTES), MERGE_STEP_BYTES, MERGE_STEP_BYTES);
        }
        true
    }

    /// Runs one step of pending merges. New merges may use up to `spare_bytes` of memory. Returns whether more work may
    /// remain.
    pub(crate) fn merge_some(&self, spare_bytes: usize) -> bool {
        if !self.may_merge.load(Relaxed) {
            return false;
        }
        let mut merges = self.merges.lock();
        let join_bytes = MERGE_STEP_BYTES.max(spare_bytes / 2);
        let budget = self.unmerged_bytes.swap(0, Relaxed).clamp(MERGE_STEP_BYTES, MERGE_STEP_MAX_BYTES);
        if !self.merge(&mut merges, budget, usize::MAX, join_bytes) {
            self.merge_shares.settle();
            // Clear the flag before rechecking, so that a concurrent change is not missed.
            self.may_merge.store(false, Relaxed);
            self.may_merge.fetch_or(merges.begin(&self.snapshot(), usize::MAX, join_bytes), Relaxed);
        }
        true
    }

    /// Merges `budget` bytes of input, within the limits passed to [`MergeScheduler::begin`]. Returns false if the work ran out
    /// first.
    fn merge(
        &self,
        merges: &mut MergeScheduler,
        mut budget: usize,
        limit_bytes: usize,
        join_bytes: usize,
    ) -> bool {
        while budget > 0 && merges.begin(&self.snapshot(), limit_bytes, join_bytes) {
            self.merge_shares.charge(|| {
                if let Some(complete) = merges.advance(&mut budget) {
                    self.change(complete);
                }
            });
        }
        budget == 0
    }

    /// Links one vector into its graph, or removes a deleted vector from it. Returns whether there was any such work.
    pub fn update_graph(&self) -> bool {
        let has_work = || self.unlinked_vectors() > 0 || self.orphan_bytes.load(Relaxed) > 0;
        let has_worked = has_work() && self.graph_shares.charge(|| self.change(Index::update_graph));
        if has_worked && !has_work() {
            self.graph_shares.settle();
        }
        has_worked
    }

    /// Runs one step toward freeing [`IndexContents::garbage_bytes`]. Returns false if there was nothing to do.
    pub(crate) fn free_some(&self) -> bool {
        self.apply_some(u64::MAX)
            | (self.orphan_bytes.load(Relaxed) > 0 && self.update_graph())
            | self.merge_some(0)
    }

    /// Applies a short `change` under the index lock. Pages shared with a snapshot are copied on write.
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut Index) -> R) -> R {
        let mut index = self.index.lock();
        let result = change(Arc::make_mut(&mut index));
        self.publish(index);
        result
    }

    fn publish(&self, index: MutexGuard<'_, Arc<Index>>) {
        let memory_bytes = index.memory_bytes();
        let orphan_bytes = index.orphan_bytes();
        self.documents.store(index.len(), Relaxed);
        self.memory_bytes.store(memory_bytes, Relaxed);
        self.vector_bytes.store(index.vector_bytes(), Relaxed);
        self.failures.store(index.failures(), Relaxed);
        self.orphan_bytes.store(orphan_bytes, Relaxed);
        self.released_bytes.store(index.released_bytes(), Relaxed);
        self.unlinked_vectors.store(index.unlinked_vectors(), Relaxed);
        self.readers.lock().estimate(index.released_bytes());
        let size = IndexSize {
            documents: index.len(),
            bytes: memory_bytes + index.shared_bytes(),
            removed_bytes: orphan_bytes + index.dead_bytes(),
            due_bytes: orphan_bytes + index.wasted_bytes(),
        };
        self.queue.lock().set_size(size);
        MutexGuard::unlock_fair(index);
    }

    /// Calls `work` with a snapshot of the index. Returns `None` if `is_late` becomes true while waiting for the lock,
    /// which a graph update may hold.
    pub fn read<R>(&self, is_late: &dyn Fn() -> bool, work: impl FnOnce(&Index) -> R) -> Option<R> {
        let index = loop {
            match self.index.try_lock_for(TIMEOUT) {
                None if !is_late() => {}
                result => break result?.clone(),
            }
        };
        let own = (index.released_bytes(), self.memory_bytes() + index.shared_bytes());
        self.readers.lock().snapshots.push(own);
        let result = work(&index);
        drop(index);
        let mut readers = self.readers.lock();
        let at = readers.snapshots.iter().position(|&snapshot| snapshot == own).expect("it was added");
        readers.snapshots.swap_remove(at);
        readers.estimate(self.released_bytes.load(Relaxed));
        Some(result)
    }
}
