//! The document table: keys, and other data that is not specific to a field.

use super::lengths::DocLengths;
use crate::doc_set::DocSet;
use crate::postings::DocId;
use crate::small_bytes::SmallBytes;
use blocks::shared::CowArc;
use blocks::slab::Slab;
use blocks::sorted::SortedList;
use protocol::{SLOT_COUNT, Slot};
use std::hash::BuildHasher;

/// The number of hash bits in a key's 32-bit lookup code. The upper bits hold the key's slot.
const HASH_BITS: u32 = u32::BITS - SLOT_COUNT.ilog2();

#[derive(Clone, Default)]
pub(super) struct DocRecord {
    pub key: SmallBytes,
    /// The document's insertion order. Updates do not change it.
    pub sequence: u64,
}

#[derive(Clone)]
pub(super) struct DocTable {
    pub slab: Slab<DocRecord>,
    pub all: CowArc<DocSet>,
    /// The documents sorted by lookup code, then by key.
    by_key: SortedList<(u32, DocId)>,
    pub lengths: DocLengths,
    /// The documents sorted by weighted word count, then by insertion order. The query `*` returns them in this order,
    /// because BM25 scores shorter documents higher.
    pub by_length: SortedList<DocId>,
    /// Document scores that differ from the index's default.
    pub scores: Slab<f64>,
    pub payloads: Slab<SmallBytes>,
    /// The total size of the keys and payloads that are too long to be stored inline.
    pub heap_bytes: usize,
}

fn code_of(key: &[u8]) -> u32 {
    let hash = foldhash::fast::FixedState::default().hash_one(key) as u32;
    u32::from(Slot::of(key).get()) << HASH_BITS | hash >> (u32::BITS - HASH_BITS)
}

fn before_key(slab: &Slab<DocRecord>, key: &[u8], code: u32) -> impl Fn((u32, DocId)) -> bool {
    move |(other, doc)| other < code || other == code && *slab[doc].key < *key
}

fn before_length(slab: &Slab<DocRecord>, lengths: &DocLengths, doc: DocId) -> impl Fn(DocId) -> bool {
    let length = lengths.get(doc);
    let sequence = slab[doc].sequence;
    move |other| {
        let other_length = lengths.get(other);
        other_length < length || other_length == length && slab[other].sequence < sequence
    }
}

impl DocTable {
    pub(super) fn new() -> DocTable {
        DocTable {
            slab: Slab::default(),
            all: CowArc::new(DocSet::Bitmap(Vec::new())),
            by_key: SortedList::default(),
            lengths: DocLengths::default(),
            by_length: SortedList::default(),
            scores: Slab::default(),
            payloads: Slab::default(),
            heap_bytes: 0,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let orders = self.by_key.memory_bytes() + self.by_length.memory_bytes();
        let properties =
            self.lengths.memory_bytes() + self.scores.memory_bytes() + self.payloads.memory_bytes();
        self.slab.memory_bytes() + self.all.memory_bytes() + orders + properties + self.heap_bytes
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<DocId> {
        let code = code_of(key);
        let (other, doc) = self.by_key.at(before_key(&self.slab, key, code))?;
        (other == code && *self.slab[doc].key == *key).then_some(doc)
    }

    /// Returns the first slot at or after `from` that has a document.
    pub(super) fn next_slot(&self, from: Slot) -> Option<Slot> {
        let (code, _) = self.by_key.at(|(code, _)| code >> HASH_BITS < from.get().into())?;
        Slot::new((code >> HASH_BITS) as u16)
    }

    pub(super) fn next_number(&self) -> DocId {
        self.slab.first_unused()
    }

    pub(super) fn insert(&mut self, doc: DocId, key: &[u8], sequence: u64, length: f64) {
        let code = code_of(key);
        let record = DocRecord { key: SmallBytes::new(key), sequence };
        self.heap_bytes += record.key.heap_bytes();
        self.slab.put(doc, record);
        self.lengths.set(doc, length);
        self.all.edit(DocSet::memory_bytes).set(doc, true);
        self.by_key.insert((code, doc), before_key(&self.slab, key, code));
        self.by_length.insert(doc, before_length(&self.slab, &self.lengths, doc));
    }

    pub(super) fn set_length(&mut self, doc: DocId, length: f64) {
        if length != self.lengths.get(doc) {
            self.by_length.remove(before_length(&self.slab, &self.lengths, doc));
            self.lengths.set(doc, length);
            self.by_length.insert(doc, before_length(&self.slab, &self.lengths, doc));
        }
    }

    pub(super) fn set_properties(&mut self, doc: DocId, score: Option<f64>, payload: Option<SmallBytes>) {
        self.heap_bytes += payload.as_ref().map_or(0, SmallBytes::heap_bytes);
        self.heap_bytes -= self.payloads.get(doc).map_or(0, SmallBytes::heap_bytes);
        self.scores.set(doc, score);
        self.payloads.set(doc, payload);
    }

    pub(super) fn remove(&mut self, doc: DocId) {
        self.set_properties(doc, None, None);
        let key = &self.slab[doc].key;
        self.heap_bytes -= key.heap_bytes();
        self.by_key.remove(before_key(&self.slab, key, code_of(key)));
        self.by_length.remove(before_length(&self.slab, &self.lengths, doc));
        self.all.edit(DocSet::memory_bytes).set(doc, false);
        self.lengths.set(doc, 0.0);
        self.slab.remove(doc);
    }
}
