//! Estimates the memory usage of search indexes by building sample indexes from the first documents destined for each
//! master.

use super::indexes::IndexRestorePlan;
use super::target::RestoreTarget;
use super::{ExistingKeysPolicy, RestoreJob, compare};
use common::Error;
use common::approval::KeySelection;
use keyspace::Type;
use keyspace::types::hash::HashValue;
use keyspace::types::json::JsonValue;
use persistence::rdb::{RawKeyRecord, ValueBody};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::ReadError;
use search::{Document, Index, IndexDefinition, KeyType, SourceValue};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory limit for all sample indexes combined.
const SAMPLES_BYTES_MAX: usize = 64 << 20;
/// The assumed document size for an index that has no documents in the files.
const USUAL_DOCUMENT_BYTES: u64 = 500;

/// Identifies a shard by its first slot, which survives a failover.
type ShardId = u16;

/// Returns the estimated memory usage of the indexes on each master, in bytes.
pub(super) fn measure(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    indexes: &IndexRestorePlan,
) -> Result<BTreeMap<ShardId, u64>, Error> {
    let definitions: Vec<Arc<IndexDefinition>> = indexes.resulting.iter().cloned().map(Arc::new).collect();
    if definitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let firsts: Vec<_> = target.masters.iter().map(|master| master.slots.numbers().next()).collect();
    let shards: Vec<ShardId> = Slot::all()
        .map(|slot| target.owner_of(slot).ok().and_then(|at| firsts[at]).unwrap_or(slot.get()))
        .collect();
    // A new index also covers the existing documents that the target keeps. Estimate their cost from the documents in
    // the backup.
    let new =
        definitions.iter().filter(|index| job.may_keep_documents(target) && indexes.is_new(index.name()));
    let mut of_kept: Vec<IndexSizeEstimator> = new.map(IndexSizeEstimator::new).collect();
    let mut of_restored = BTreeMap::new();
    let bytes_max = SAMPLES_BYTES_MAX / (definitions.len() * firsts.len() + of_kept.len());
    job.for_each_saved_key(|key, is_restored| {
        let type_name = key.raw.form.value_type().map_or("", |of| of.name());
        let has_key = |index: &IndexDefinition| is_document(index, key.db, &key.raw.key, type_name);
        for (number, index) in
            definitions.iter().enumerate().filter(|(_, index)| is_restored && has_key(index))
        {
            let sample = of_restored
                .entry((shards[key.slot.index()], number))
                .or_insert_with(|| IndexSizeEstimator::new(index));
            sample.add(&key.raw, bytes_max)?;
        }
        of_kept
            .iter_mut()
            .filter(|sample| has_key(&sample.definition))
            .try_for_each(|sample| sample.add(&key.raw, bytes_max))
    })?;
    let mut sizes = BTreeMap::new();
    for ((shard, _), sample) in of_restored {
        *sizes.entry(shard).or_default() += sample.memory_for(sample.bytes);
    }
    for ((shard, number), count) in count_kept(target, job, &of_kept, &shards)? {
        let sample = &of_kept[number];
        let mean = sample.bytes.checked_div(sample.count).unwrap_or(USUAL_DOCUMENT_BYTES);
        *sizes.entry(shard).or_default() += sample.memory_for(mean * count.max(0) as u64);
    }
    Ok(sizes)
}

fn is_document(index: &IndexDefinition, db: u64, key: &[u8], type_name: &str) -> bool {
    let of = if index.key_type() == KeyType::Hash { Type::Hash } else { Type::Json };
    db == 0 && type_name == of.name() && index.covers(key)
}

/// Counts the existing documents that the target will keep, keyed by `(shard, position in samples)`. `shards` maps each
/// slot to its shard.
fn count_kept(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    samples: &[IndexSizeEstimator],
    shards: &[ShardId],
) -> Result<BTreeMap<(ShardId, usize), i64>, Error> {
    if samples.is_empty() {
        return Ok(BTreeMap::new());
    }
    let count = |counts: &mut BTreeMap<_, i64>, db: u64, key: &[u8], type_name: &str, change: i64| {
        for number in
            (0..samples.len()).filter(|&at| is_document(&samples[at].definition, db, key, type_name))
        {
            *counts.entry((shards[Slot::of(key).index()], number)).or_default() += change;
        }
    };
    let deleted =
        if job.mode == ExistingKeysPolicy::Replace { job.scope.slots.clone() } else { SlotSet::default() };
    let mut counts = target.retry(|target| {
        let mut counts = BTreeMap::new();
        for master in &mut target.masters {
            let keys = KeySelection {
                db: Some(0),
                slots: master.slots.without(&deleted).numbers().collect(),
                pattern: None,
            };
            master.call_for_keys(&keys, &[b"TYPE"], |db, key, reply| {
                count(&mut counts, db, key, &reply.text(), 1)
            })?;
        }
        Ok(counts)
    })?;
    if job.mode != ExistingKeysPolicy::Replace {
        compare::ask_for_keys(target, job, "planning", &[b"TYPE"], |key, reply| {
            count(&mut counts, key.db, &key.name, &reply.text(), -1);
        })?;
    }
    Ok(counts)
}

struct IndexSizeEstimator {
    definition: Arc<IndexDefinition>,
    index: Index,
    /// The growth curve: pairs of cumulative document bytes and index memory, starting at zero.
    growth: Vec<(u64, u64)>,
    /// How much the sampled hashes have grown in order to share their vectors with the index.
    hash_growth_bytes: usize,
    /// The count and total size of all documents, including those that did not fit in the sample.
    count: u64,
    bytes: u64,
}

impl IndexSizeEstimator {
    fn new(definition: &Arc<IndexDefinition>) -> IndexSizeEstimator {
        let index = Index::new(definition.clone(), 0);
        IndexSizeEstimator {
            definition: definition.clone(),
            index,
            growth: vec![(0, 0)],
            hash_growth_bytes: 0,
            count: 0,
            bytes: 0,
        }
    }

    fn add(&mut self, raw: &RawKeyRecord<'_>, bytes_max: usize) -> Result<(), ReadError> {
        (self.count, self.bytes) = (self.count + 1, self.bytes + raw.bytes);
        let (sampled, memory) = self.growth[self.growth.len() - 1];
        let has_room =
            memory as usize + self.index.shared_bytes() + size_of_val(&self.growth[..]) < bytes_max;
        let (ValueBody::Small(value), true) = (raw.body, has_room) else { return Ok(()) };
        let Some(mut entry) = raw.form.entry(&raw.key, value, &raw.supplement)? else { return Ok(()) };
        let loaded_bytes = entry.memory_bytes();
        entry.make_fields_shareable(self.definition.shared_hash_fields());
        self.hash_growth_bytes += entry.memory_bytes().saturating_sub(loaded_bytes);
        let mut put =
            |source: SourceValue<'_>| self.index.put(&raw.key, Document::extract(&self.definition, source));
        if let Some(hash) = entry.collection::<HashValue>() {
            put(SourceValue::Hash { hash: &hash, now_ms: 0 });
        } else if let Some(json) = entry.collection::<JsonValue>() {
            put(SourceValue::Json(json.root()));
        }
        self.growth.push((sampled + raw.bytes, (self.index.memory_bytes() + self.hash_growth_bytes) as u64));
        Ok(())
    }

    /// Estimates the index memory for `documents` bytes of documents. Beyond the sample, extrapolates from the growth
    /// rate of its second half. The first half would overstate the rate, because most distinct terms are added by the
    /// first documents. Without a sample, assumes that the index is as large as its documents.
    fn memory_for(&self, documents: u64) -> u64 {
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
