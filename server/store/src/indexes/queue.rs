//! An index's pending changes, and the expiry times of its documents and their fields.

use super::cost::ChargedUser;
use super::stale::StaleKeys;
use foldhash::HashMap;
use os::ShrinkIfSparse;
use os::work_memory::{MemoryAccount, MemoryCharge, QUEUED};
use protocol::Slot;
use search::Document;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The [`Document::growth_bytes`] at which a document counts as large.
const LARGE_BYTES: usize = 256 << 10;
/// The number of recently applied large documents to remember. If one of them changes again, only its increase in size
/// counts as pending work. That is an underestimate if the change introduces new words.
const RECENT: usize = 4;
/// The CPU cost of a removal, expressed as the equivalent [`Document::growth_bytes`].
const REMOVAL_BYTES: usize = 1024;
/// An index is behind once its pending [`Document::growth_bytes`] exceed this, which is a few milliseconds of work.
pub(crate) const BEHIND_BYTES: usize = 768 << 10;
/// The largest capacity that an empty queue keeps allocated.
const KEPT_CHANGES: usize = 1024;

/// An upper estimate of the memory that all indexes need for their pending changes.
pub(crate) static GROWTH: MemoryAccount = MemoryAccount::new();
/// The memory that will be freed once the indexer has processed all pending removals and cleanup. Also included in
/// [`QUEUED`].
pub(crate) static GARBAGE: MemoryAccount = MemoryAccount::new();

pub(super) type SharedKeyName = Arc<[u8]>;

/// The index metrics used to estimate how much memory deleted documents still occupy.
#[derive(Default)]
pub(super) struct IndexSize {
    pub documents: usize,
    pub bytes: usize,
    /// The part of `bytes` that belongs to removed documents.
    pub removed_bytes: usize,
    /// The part of `removed_bytes` that the indexer will free even if no more documents are removed.
    pub due_bytes: usize,
}

/// An index's pending changes. The queue holds at most one change per key, so its length is bounded by the number of
/// keys that are, or are about to be, in the index.
pub(crate) struct IndexChangeQueue {
    /// Each key's new document (`None` for a removal), its contribution to `growth`, and the user to charge.
    pending: HashMap<SharedKeyName, (Option<Document>, usize, ChargedUser)>,
    /// The keys, ordered by the sequence number of their first pending change.
    order: VecDeque<(u64, SharedKeyName)>,
    /// The sequence number of the oldest change that has been popped but not yet applied.
    taken: Option<u64>,
    /// The total number of changes pushed or deferred, which is also the latest sequence number.
    pushed: u64,
    expiries: BTreeSet<(i64, SharedKeyName)>,
    expiry_of: HashMap<SharedKeyName, i64>,
    /// The number of pending removals. `taken_removals` counts those popped since `size` was measured.
    removals: usize,
    taken_removals: usize,
    /// The memory of the keys of pending removals.
    removal_key_bytes: usize,
    /// The peak capacity of `pending`, because `HashMap::capacity` underreports after removals.
    pending_capacity: usize,
    size: IndexSize,
    /// The memory that deleted keys still occupy in the index. It is charged to [`QUEUED`], and so excluded from
    /// `maxmemory`, because evicting more keys would not free it sooner. `garbage` is the part that is also in
    /// [`GARBAGE`].
    deleted: MemoryCharge,
    garbage: MemoryCharge,
    growth: MemoryCharge,
    stale: StaleKeys,
    /// The most recently applied large documents, with their [`Document::growth_bytes`].
    recent: VecDeque<(SharedKeyName, usize)>,
}

impl Default for IndexChangeQueue {
    fn default() -> IndexChangeQueue {
        IndexChangeQueue {
            pending: HashMap::default(),
            order: VecDeque::new(),
            taken: None,
            pushed: 0,
            expiries: BTreeSet::new(),
            expiry_of: HashMap::default(),
            removals: 0,
            taken_removals: 0,
            removal_key_bytes: 0,
            pending_capacity: 0,
            size: IndexSize::default(),
            deleted: QUEUED.charge(0),
            garbage: GARBAGE.charge(0),
            growth: GROWTH.charge(0),
            stale: StaleKeys::default(),
            recent: VecDeque::new(),
        }
    }
}

pub(super) fn memory_bytes_of(key: &[u8]) -> usize {
    (2 * size_of::<usize>() + key.len()).next_multiple_of(16)
}

impl IndexChangeQueue {
    /// Adds a change. `expiry_ms` is when the key or one of its fields expires.
    pub(super) fn push(
        &mut self,
        key: SharedKeyName,
        document: Option<Document>,
        expiry_ms: Option<i64>,
        payer: ChargedUser,
    ) {
        self.pushed += 1;
        self.stale.remove(&key);
        if let Some(at_ms) = self.expiry_of.remove(&key) {
            self.expiries.remove(&(at_ms, key.clone()));
            self.expiry_of.shrink_if_sparse();
        }
        if let Some(at_ms) = expiry_ms {
            self.expiry_of.insert(key.clone(), at_ms);
            self.expiries.insert((at_ms, key.clone()));
        }
        if document.is_none() {
            self.removals += 1;
            self.removal_key_bytes += memory_bytes_of(&key);
        }
        let applied_bytes =
            self.recent.iter().find(|(other, _)| *other == key).map_or(0, |(_, bytes)| *bytes);
        let growth_bytes = document.as_ref().map_or(0, Document::growth_bytes).saturating_sub(applied_bytes);
        self.growth.add(growth_bytes);
        match self.pending.insert(key.clone(), (document, growth_bytes, payer)) {
            None => self.order.push_back((self.pushed, key)),
            Some((replaced, growth_bytes, _)) => self.uncount(&key, replaced.as_ref(), growth_bytes),
        }
        self.pending_capacity = self.pending_capacity.max(self.pending.capacity());
        self.estimate_garbage();
    }

    fn uncount(&mut self, key: &[u8], change: Option<&Document>, growth_bytes: usize) {
        if change.is_none() {
            self.removals -= 1;
            self.removal_key_bytes -= memory_bytes_of(key);
        }
        self.growth.set(self.growth.bytes() - growth_bytes);
    }

    /// Pops the oldest change if its sequence number is at most `count`.
    pub(super) fn pop(&mut self, count: u64) -> Option<(SharedKeyName, Option<Document>, ChargedUser)> {
        self.order.front().filter(|(number, _)| *number <= count)?;
        let (number, key) = self.order.pop_front()?;
        self.taken.get_or_insert(number);
        let (document, growth_bytes, payer) = self.pending.remove(&key)?;
        self.uncount(&key, document.as_ref(), growth_bytes);
        self.taken_removals += usize::from(document.is_none());
        self.recent.retain(|(other, _)| *other != key);
        if let Some(bytes @ LARGE_BYTES..) = document.as_ref().map(Document::growth_bytes) {
            self.recent.truncate(RECENT - 1);
            self.recent.push_front((key.clone(), bytes));
        }
        if self.order.is_empty() && self.order.capacity() > KEPT_CHANGES {
            (self.order, self.pending, self.pending_capacity) = Default::default();
            self.estimate_garbage();
        }
        Some((key, document, payer))
    }

    /// Records that all popped changes have been applied to the index.
    pub(super) fn mark_applied(&mut self) {
        self.taken = None;
    }

    /// Whether any change with a sequence number up to `count` has yet to be applied.
    pub(crate) fn has_pending(&self, count: u64) -> bool {
        self.taken.or(self.order.front().map(|(number, _)| *number)).is_some_and(|number| number <= count)
    }

    /// Estimates the work needed to apply the pending changes, in units of `Document::growth_bytes`.
    pub(crate) fn work_bytes(&self) -> usize {
        self.growth.bytes() + self.removals * REMOVAL_BYTES
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.work_bytes() > BEHIND_BYTES
    }

    /// Marks a changed key as *stale*, to be read and indexed later, if the queue is full or other keys are already
    /// stale. Returns whether the key was marked.
    pub(super) fn defer(&mut self, key: &[u8]) -> bool {
        if !self.is_behind() && self.stale.len() == 0 {
            return false;
        }
        self.pushed += 1;
        self.stale.insert(key);
        true
    }

    pub(crate) fn stale_keys(&self) -> usize {
        self.stale.len()
    }

    pub(super) fn is_stale(&self, key: &[u8]) -> bool {
        self.stale.contains(key)
    }

    /// Returns a key that was stale as of `mark`, from the first slot at or after `from` that has one and that
    /// `is_wanted` accepts.
    pub(crate) fn first_stale(
        &self,
        from: usize,
        mark: u64,
        is_wanted: &dyn Fn(Slot) -> bool,
    ) -> Option<(Slot, SharedKeyName)> {
        self.stale.first(from, mark, is_wanted)
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn pushed(&self) -> u64 {
        self.pushed
    }

    /// Returns the earliest expiry time and its key.
    pub(crate) fn first_expiry(&self) -> Option<(i64, SharedKeyName)> {
        self.expiries.first().cloned()
    }

    pub(super) fn set_size(&mut self, size: IndexSize) {
        self.size = size;
        self.taken_removals = 0;
        self.estimate_garbage();
    }

    /// Returns the number of bytes that `pending` and `order` will release when the queue empties.
    fn transient_table_bytes(&self) -> usize {
        if self.order.capacity() <= KEPT_CHANGES {
            return 0;
        }
        let bucket_bytes = size_of::<(SharedKeyName, (Option<Document>, usize, ChargedUser))>() + 1;
        self.pending_capacity.next_power_of_two() * bucket_bytes
            + self.order.capacity() * size_of::<(u64, SharedKeyName)>()
    }

    fn estimate_garbage(&mut self) {
        let IndexSize { documents, bytes, removed_bytes, due_bytes } = self.size;
        let each = bytes.saturating_sub(removed_bytes) / documents.max(1);
        let pending_bytes =
            (self.removals + self.taken_removals).min(documents) * each + self.removal_key_bytes;
        // Exclude queued removals from `maxmemory`. A queued removal can use more memory than the key did, so counting
        // it would make each eviction cause another.
        self.deleted.set(removed_bytes + pending_bytes + self.transient_table_bytes());
        self.garbage.set(due_bytes + pending_bytes);
    }

    pub(crate) fn garbage_bytes(&self) -> usize {
        self.garbage.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::types::EncodingLimits;
    use keyspace::types::hash::HashValue;
    use search::{IndexDefinition, SourceValue};

    fn document(len: usize) -> Document {
        let words = Vec::from_iter("idx SCHEMA t TEXT".split(' ').map(str::as_bytes));
        let mut hash = HashValue::new();
        hash.set(b"t", &vec![b'x'; len], &EncodingLimits::default());
        Document::extract(
            &IndexDefinition::parse(&words).unwrap(),
            SourceValue::Hash { hash: &hash, now_ms: 0 },
        )
    }

    #[test]
    fn a_stream_is_deferred_from_a_full_queue_until_no_key_is_stale() {
        let (mut queue, large) = (IndexChangeQueue::default(), document(10_000));
        let push = |queue: &mut IndexChangeQueue, key: &[u8]| {
            queue.push(key.into(), Some(large.clone()), None, ChargedUser::default())
        };
        for key in (0..1000_u32).map(u32::to_le_bytes) {
            if !queue.defer(&key) {
                push(&mut queue, &key);
            }
        }
        assert_eq!(queue.len(), BEHIND_BYTES / large.growth_bytes() + 1);
        assert_eq!(queue.len() + queue.stale_keys(), 1000);
        while let Some((_, key)) = queue.first_stale(0, u64::MAX, &|_| true) {
            while queue.pop(u64::MAX).is_some() {}
            assert!(queue.defer(&key));
            push(&mut queue, &key);
        }
        assert!(!queue.defer(b"key"));
    }

    #[test]
    fn a_change_of_a_large_document_counts_only_by_its_growth() {
        let mut queue = IndexChangeQueue::default();
        let mut growth_for = |lens: &[Option<usize>]| {
            lens.iter().for_each(|len| {
                queue.push(b"key"[..].into(), len.map(document), None, ChargedUser::default())
            });
            let bytes = queue.growth.bytes();
            queue.pop(u64::MAX);
            assert_eq!(queue.growth.bytes(), 0);
            bytes
        };
        let (small, large) = (100_000, 200_000);
        let [small_bytes, large_bytes] = [small, large].map(|len| document(len).growth_bytes());
        assert_eq!(growth_for(&[Some(small)]), small_bytes);
        assert_eq!(growth_for(&[Some(large), None, Some(small)]), 0);
        assert_eq!(growth_for(&[Some(large)]), large_bytes - small_bytes);
        assert_eq!(growth_for(&[None]), 0);
        assert_eq!(growth_for(&[Some(small)]), small_bytes);
    }
}
