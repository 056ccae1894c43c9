//! Estimates the memory of search indexes, by building them for the first documents in the files.

use super::changes::Changes;
use super::target::Target;
use super::{Job, Mode};
use crate::approval::Keys;
use crate::backup::records::{Key, ReadError, SlotSet};
use crate::error::Error;
use keyspace::Type;
use keyspace::types::hash::HashValue;
use keyspace::types::json::JsonValue;
use persistence::rdb::Body;
use protocol::{SLOT_COUNT, Slot};
use search::{Definition, Document, Index, KeyType, Source};
use std::sync::Arc;

/// The memory of the samples of all indexes.
const SAMPLES_BYTES_MAX: usize = 64 << 20;
/// For an index without documents in the files.
const USUAL_DOCUMENT_BYTES: u64 = 500;

pub struct IndexSize {
    definition: Arc<Definition>,
    sample: Index,
    /// How the sample has grown: the bytes of its documents so far, and its memory. It begins at zero.
    growth: Vec<(u64, u64)>,
    /// The bytes of all documents in each slot.
    slots: Vec<u64>,
    /// The number of the files' documents in each slot.
    counts: Vec<u64>,
}

impl IndexSize {
    pub fn measure(target: &mut Target, job: &Job, changes: &Changes) -> Result<Vec<IndexSize>, Error> {
        let mut sizes: Vec<IndexSize> =
            changes.indexes.resulting.iter().cloned().map(IndexSize::new).collect();
        if let Some(bytes_max) = SAMPLES_BYTES_MAX.checked_div(sizes.len()) {
            job.for_each_key(|key| sizes.iter_mut().try_for_each(|size| size.add(&key, bytes_max)))?;
        }
        for size in &mut sizes {
            if changes.indexes.is_new(size.definition.name()) && job.may_keep_documents(target) {
                size.add_kept(target, job, changes)?;
            }
        }
        Ok(sizes)
    }

    /// Adds the documents that stay in the target, as if each had the mean size of those in the files.
    fn add_kept(&mut self, target: &mut Target, job: &Job, changes: &Changes) -> Result<(), Error> {
        let mean = self
            .slots
            .iter()
            .sum::<u64>()
            .checked_div(self.counts.iter().sum())
            .unwrap_or(USUAL_DOCUMENT_BYTES);
        let deleted = if job.mode == Mode::Replace { job.scope.slots.clone() } else { SlotSet::default() };
        let present = target.retry(|target| {
            let mut present = vec![0_u64; SLOT_COUNT];
            for master in &mut target.masters {
                let keys = Keys {
                    db: Some(0),
                    slots: master.slots.without(&deleted).iter().collect(),
                    pattern: None,
                };
                master.call_for_keys(&keys, &[b"TYPE"], |_, key, reply| {
                    let is_document = self.definition.covers(key) && reply.text() == self.value_type().name();
                    present[Slot::of(key).index()] += u64::from(is_document);
                })?;
            }
            Ok(present)
        })?;
        for slot in Slot::all() {
            let overwritten = changes.census.of([slot.get()].into_iter()).keys.min(self.counts[slot.index()]);
            self.slots[slot.index()] += mean * present[slot.index()].saturating_sub(overwritten);
        }
        Ok(())
    }

    fn value_type(&self) -> Type {
        if self.definition.key_type() == KeyType::Hash { Type::Hash } else { Type::Json }
    }

    fn new(definition: Definition) -> IndexSize {
        let definition = Arc::new(definition);
        let sample = Index::new(definition.clone(), 0);
        IndexSize {
            definition,
            sample,
            growth: vec![(0, 0)],
            slots: vec![0; SLOT_COUNT],
            counts: vec![0; SLOT_COUNT],
        }
    }

    fn add(&mut self, Key { db, slot, raw }: &Key<'_>, bytes_max: usize) -> Result<(), ReadError> {
        if *db != 0 || !self.definition.covers(&raw.key) || raw.form.value_type() != Some(self.value_type()) {
            return Ok(());
        }
        self.slots[slot.index()] += raw.bytes;
        self.counts[slot.index()] += 1;
        let (sampled, memory) = self.growth[self.growth.len() - 1];
        let has_room =
            memory as usize + self.sample.shared_bytes() + size_of_val(&self.growth[..]) < bytes_max;
        let (Body::Small(value), true) = (raw.body, has_room) else { return Ok(()) };
        let Some(entry) = raw.form.entry(&raw.key, value, &raw.supplement)? else { return Ok(()) };
        let mut put =
            |source: Source<'_>| self.sample.put(&raw.key, Document::extract(&self.definition, source));
        if let Some(hash) = entry.collection::<HashValue>() {
            put(Source::Hash { hash: &hash, now_ms: 0 });
        } else if let Some(json) = entry.collection::<JsonValue>() {
            put(Source::Json(json.root()));
        }
        self.growth.push((sampled + raw.bytes, self.sample.memory_bytes() as u64));
        Ok(())
    }

    /// Returns the memory of the index on a master with these slots. Beyond the sample, the index grows as in the
    /// sample's second half, because the first documents bring most of the words. Without a sample, it counts as large as its documents.
    pub fn bytes(&self, slots: &SlotSet) -> u64 {
        let documents: u64 = slots.iter().map(|slot| self.slots[usize::from(slot)]).sum();
        if let Some((_, memory)) = self.growth.iter().find(|(sampled, _)| *sampled >= documents) {
            return *memory;
        }
        let last = self.growth.len() - 1;
        if last == 0 {
            return documents;
        }
        let ((half, half_memory), (sampled, memory)) = (self.growth[last / 2], self.growth[last]);
        let rate = memory.saturating_sub(half_memory) as f64 / (sampled - half).max(1) as f64;
        memory.saturating_add(((documents - sampled) as f64 * rate) as u64)
    }
}
