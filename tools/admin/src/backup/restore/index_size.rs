//! Estimates the memory of search indexes, by building them for the first documents in the files.

use super::indexes::Indexes;
use super::target::Target;
use super::{Job, Mode, compare};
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
}

impl IndexSize {
    pub fn measure(target: &mut Target, job: &Job, indexes: &Indexes) -> Result<Vec<IndexSize>, Error> {
        let mut sizes: Vec<IndexSize> = indexes.resulting.iter().cloned().map(IndexSize::new).collect();
        let Some(bytes_max) = SAMPLES_BYTES_MAX.checked_div(sizes.len()) else { return Ok(sizes) };
        let keeps_documents = job.may_keep_documents(target);
        let gets_kept = |size: &IndexSize| keeps_documents && indexes.is_new(size.definition.name());
        job.for_each_saved_key(|key, is_restored| {
            let mut sampling = sizes.iter_mut().filter(|size| is_restored || gets_kept(size));
            sampling.try_for_each(|size| size.add(&key, is_restored, bytes_max))
        })?;
        let mut new: Vec<&mut IndexSize> = sizes.iter_mut().filter(|size| gets_kept(size)).collect();
        if !new.is_empty() {
            IndexSize::add_kept(&mut new, target, job)?;
        }
        Ok(sizes)
    }

    /// Adds the documents that stay in the target, as if each had the mean size of those in the sample.
    fn add_kept(sizes: &mut [&mut IndexSize], target: &mut Target, job: &Job) -> Result<(), Error> {
        let count = |counts: &mut [Vec<i64>], db: u64, key: &[u8], type_name: &str, change: i64| {
            for (size, slots) in sizes.iter().zip(counts) {
                if db == 0 && type_name == size.value_type().name() && size.definition.covers(key) {
                    slots[Slot::of(key).index()] += change;
                }
            }
        };
        let deleted = if job.mode == Mode::Replace { job.scope.slots.clone() } else { SlotSet::default() };
        let mut counts = target.retry(|target| {
            let mut counts = vec![vec![0; SLOT_COUNT]; sizes.len()];
            for master in &mut target.masters {
                let keys = Keys {
                    db: Some(0),
                    slots: master.slots.without(&deleted).iter().collect(),
                    pattern: None,
                };
                master.call_for_keys(&keys, &[b"TYPE"], |db, key, reply| {
                    count(&mut counts, db, key, &reply.text(), 1)
                })?;
            }
            Ok(counts)
        })?;
        if job.mode != Mode::Replace {
            compare::ask_for_keys(target, job, "planning", &[b"TYPE"], |key, reply| {
                count(&mut counts, key.db, &key.name, &reply.text(), -1);
            })?;
        }
        for (size, counts) in sizes.iter_mut().zip(counts) {
            let sampled = size.growth.len() - 1;
            let mean = size.growth[sampled].0.checked_div(sampled as u64).unwrap_or(USUAL_DOCUMENT_BYTES);
            size.slots.iter_mut().zip(counts).for_each(|(bytes, count)| *bytes += mean * count.max(0) as u64);
        }
        Ok(())
    }

    fn value_type(&self) -> Type {
        if self.definition.key_type() == KeyType::Hash { Type::Hash } else { Type::Json }
    }

    fn new(definition: Definition) -> IndexSize {
        let definition = Arc::new(definition);
        let sample = Index::new(definition.clone(), 0);
        IndexSize { definition, sample, growth: vec![(0, 0)], slots: vec![0; SLOT_COUNT] }
    }

    fn add(
        &mut self,
        Key { db, slot, raw }: &Key<'_>,
        is_restored: bool,
        bytes_max: usize,
    ) -> Result<(), ReadError> {
        if *db != 0 || !self.definition.covers(&raw.key) || raw.form.value_type() != Some(self.value_type()) {
            return Ok(());
        }
        self.slots[slot.index()] += if is_restored { raw.bytes } else { 0 };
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
