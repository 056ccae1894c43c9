//! The changes that an index has not applied yet, and the times at which its documents change without a write.

use crate::os::work_memory::{Charge, QUEUED};
use foldhash::HashMap;
use search::Document;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Keys share so many numbers of their last change.
const STAMPS: usize = 256;

pub(super) type Key = Arc<[u8]>;

/// Has one change for each key, so it is never longer than the index is or will be.
pub(super) struct Queue {
    /// `None` removes the key.
    pending: HashMap<Key, Option<Document>>,
    /// The keys in the order of their first pending change, with its number. A key that is not pending has been applied.
    order: VecDeque<(u64, Key)>,
    /// The number of changes so far.
    pushed: u64,
    stamps: Box<[u64; STAMPS]>,
    expiries: BTreeSet<(i64, Key)>,
    expiry_of: HashMap<Key, i64>,
    /// The number of pending removals, and the memory that they will free. Evicting more keys would not free it sooner.
    removals: usize,
    garbage: Charge,
    /// The sum of [`Document::growth_bytes`] of the pending changes.
    growth_bytes: usize,
}

impl Default for Queue {
    fn default() -> Queue {
        Queue {
            pending: HashMap::default(),
            order: VecDeque::new(),
            pushed: 0,
            stamps: Box::new([0; STAMPS]),
            expiries: BTreeSet::new(),
            expiry_of: HashMap::default(),
            removals: 0,
            garbage: QUEUED.charge(0),
            growth_bytes: 0,
        }
    }
}

fn stamp_of(key: &[u8]) -> usize {
    keyspace::hash::hash(key) as usize % STAMPS
}

impl Queue {
    /// Adds a change. `expiry_ms` is when the key or one of its fields expires.
    pub fn push(&mut self, key: Key, document: Option<Document>, expiry_ms: Option<i64>) {
        self.pushed += 1;
        self.stamps[stamp_of(&key)] = self.pushed;
        if let Some(at_ms) = self.expiry_of.remove(&key) {
            self.expiries.remove(&(at_ms, key.clone()));
        }
        if let Some(at_ms) = expiry_ms {
            self.expiry_of.insert(key.clone(), at_ms);
            self.expiries.insert((at_ms, key.clone()));
        }
        self.removals += usize::from(document.is_none());
        self.growth_bytes += document.as_ref().map_or(0, Document::growth_bytes);
        match self.pending.insert(key.clone(), document) {
            None => self.order.push_back((self.pushed, key)),
            Some(replaced) => self.uncount(replaced.as_ref()),
        }
    }

    fn uncount(&mut self, change: Option<&Document>) {
        match change {
            Some(document) => self.growth_bytes -= document.growth_bytes(),
            None => self.removals -= 1,
        }
    }

    /// Takes the oldest change, if it is one of the first `count`.
    pub fn pop(&mut self, count: u64) -> Option<(Key, Option<Document>)> {
        self.order.front().filter(|(number, _)| *number <= count)?;
        let (_, key) = self.order.pop_front()?;
        let document = self.pending.remove(&key)?;
        self.uncount(document.as_ref());
        if self.order.is_empty() && self.order.capacity() > 1024 {
            (self.order, self.pending) = Default::default();
        }
        Some((key, document))
    }

    /// Whether one of the first `count` changes is pending.
    pub fn has_pending(&self, count: u64) -> bool {
        self.order.front().is_some_and(|(number, _)| *number <= count)
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn pushed(&self) -> u64 {
        self.pushed
    }

    /// Whether a change of the key may have come after the first `count`.
    pub fn may_have_changed(&self, key: &[u8], count: u64) -> bool {
        self.stamps[stamp_of(key)] > count
    }

    /// Returns the key that expires first, with its time.
    pub fn first_expiry(&self) -> Option<(i64, Key)> {
        self.expiries.first().cloned()
    }

    /// Estimates the memory that the pending removals will free, from the size of the index. `orphan_bytes` of it belong to
    /// documents that it has removed already.
    pub fn estimate_garbage(&mut self, documents: usize, bytes: usize, orphan_bytes: usize) {
        let each = bytes.saturating_sub(orphan_bytes) / documents.max(1);
        self.garbage.set(orphan_bytes + self.removals.min(documents) * each);
    }

    pub fn growth_bytes(&self) -> usize {
        self.growth_bytes
    }

    pub fn garbage_bytes(&self) -> usize {
        self.garbage.bytes()
    }
}
