//! Chooses a dictionary for each master that has `value-compression` enabled, and measures the compressed size of its
//! strings and hashes.

use super::RestoreJob;
use super::target::{RestoreTarget, TargetMaster};
use common::Error;
use keyspace::compression::{
    CompressedSizeCalculator, CompressedType, CompressionMode, DictionaryContent, KeyLayout, ReservoirSample,
    TRAINING_BYTES, train,
};
use keyspace::types::allocated;
use keyspace::{Entry, NewValue};
use records::KeyRecord;
use std::collections::BTreeMap;

/// The total size of the training samples across all masters. Each master gets at least `MIN_SAMPLE_BYTES`.
const SAMPLES_BYTES: usize = 64 << 20;
const MIN_SAMPLE_BYTES: usize = 1 << 20;
/// A sample so small that a master is very likely to train a better dictionary.
const WEAK_SAMPLE_BYTES: usize = 256 << 10;

/// The memory usage of the compressible strings and hashes that will be restored to one master.
#[derive(Clone, Default)]
pub(super) struct CompressedSizes {
    dictionary: DictionaryContent,
    /// Their uncompressed size, as counted in `KeyMemory::likely_bytes`.
    pub plain_bytes: u64,
    /// Their exact size when compressed with `dictionary`, excluding the expiration times of strings.
    pub compressed_bytes: u64,
}

/// The measurement for each master that has compression enabled, keyed by the master's first slot.
#[derive(Default)]
pub(super) struct CompressedSizesByMaster(BTreeMap<u16, CompressedSizes>);

impl CompressedSizesByMaster {
    pub(super) fn of(&self, master: &TargetMaster) -> Option<&CompressedSizes> {
        self.0.get(&master.slots.numbers().next()?)
    }
}

fn mode_of(master: &TargetMaster) -> CompressionMode {
    survey::compression::mode_of(&master.info).unwrap_or_default()
}

fn is_enabled(master: &TargetMaster) -> bool {
    master.is_claimed && mode_of(master) != CompressionMode::Off
}

/// Returns the dictionary saved in the file that contributes the most data to `master`.
fn saved_dictionary<'j>(master: &TargetMaster, job: &'j RestoreJob) -> Option<&'j DictionaryContent> {
    let mut bytes_by_file = BTreeMap::<usize, u64>::new();
    for slot in master.slots.iter().map(|slot| &job.contents.slots[slot.index()]) {
        *bytes_by_file.entry(slot.file).or_default() += slot.base_bytes;
    }
    let (file, _) = bytes_by_file.into_iter().max_by_key(|(_, bytes)| *bytes)?;
    job.contents.dictionaries.get(&file)
}

/// The dictionaries that [`measure`] compares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DictionaryCandidates {
    Saved,
    /// Also trains a new dictionary, because the saved one may be missing or unsuitable for the selected keys.
    SavedAndTrained,
}

/// Where the dictionary comes from that a master compresses the restored strings with.
pub(super) enum DictionarySource {
    /// This tool sends the best candidate.
    Tool,
    /// The master keeps this dictionary, along with some of its keys.
    Kept(DictionaryContent),
    /// The master trains a dictionary that cannot be known in advance.
    Unknown,
}

impl DictionarySource {
    pub(super) fn ask(master: &mut TargetMaster, keeps_keys: bool) -> Result<DictionarySource, Error> {
        if !master.has_state() {
            return Ok(DictionarySource::Unknown);
        }
        let current = master.client.ask(&["RESTORE-STATE", "DICTIONARY"])?.ok();
        let current = current.and_then(|reply| DictionaryContent::decode(reply.bytes()?));
        Ok(match current {
            Some(_) if !keeps_keys => DictionarySource::Tool,
            Some(current) if current != DictionaryContent::default() => DictionarySource::Kept(current),
            _ => DictionarySource::Unknown,
        })
    }
}

/// Trains a dictionary for each master whose sample size is not `None`.
fn train_dictionaries(
    masters: &[&TargetMaster],
    sample_sizes: &[Option<usize>],
    job: &RestoreJob,
) -> Result<Vec<Option<DictionaryContent>>, Error> {
    let mut samples = Vec::from_iter(sample_sizes.iter().map(|bytes| bytes.map(ReservoirSample::new)));
    for_each_text(masters, job, |master, key, _, text| {
        if let Some(sample) = &mut samples[master] {
            sample.add((key.db, &key.raw.key), 1.0, text.len(), || text.to_vec());
        }
    })?;
    Ok(samples.iter().map(|sample| Some(train(sample.as_ref()?.items()))).collect())
}

/// Compresses every string with each candidate. Returns the best result for each master, or `None` without a new candidate.
pub(super) fn measure(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    candidates: DictionaryCandidates,
    source_of: impl Fn(&mut TargetMaster) -> Result<DictionarySource, Error>,
) -> Result<Option<CompressedSizesByMaster>, Error> {
    let trains = candidates == DictionaryCandidates::SavedAndTrained;
    let enabled = Vec::from_iter(target.masters.iter_mut().filter(|master| is_enabled(master)));
    let full_sample_bytes = (SAMPLES_BYTES / enabled.len().max(1)).clamp(MIN_SAMPLE_BYTES, TRAINING_BYTES);
    let mut masters = Vec::new();
    let mut existing = Vec::new();
    let mut sample_sizes = Vec::new();
    for master in enabled {
        let (dictionary, sample_bytes) = match source_of(master)? {
            DictionarySource::Tool => (saved_dictionary(master, job).cloned(), Some(full_sample_bytes)),
            DictionarySource::Kept(dictionary) => (Some(dictionary), None),
            DictionarySource::Unknown => (None, Some(WEAK_SAMPLE_BYTES)),
        };
        masters.push(&*master);
        existing.push(dictionary);
        sample_sizes.push(sample_bytes);
    }
    let has_new_candidate =
        if trains { sample_sizes.iter().any(Option::is_some) } else { existing.iter().any(Option::is_some) };
    if !has_new_candidate {
        return Ok(None);
    }
    let trained =
        if trains { train_dictionaries(&masters, &sample_sizes, job)? } else { vec![None; masters.len()] };
    let candidate = |dictionary: DictionaryContent| {
        (
            CompressedSizeCalculator::new(dictionary.clone()),
            CompressedSizes { dictionary, ..CompressedSizes::default() },
        )
    };
    let mut candidates = Vec::from_iter(
        existing
            .into_iter()
            .zip(trained)
            .map(|(existing, trained)| Vec::from_iter(existing.into_iter().chain(trained).map(candidate))),
    );
    for_each_text(&masters, job, |master, key, layout, text| {
        // Strings count with their base size, whereas hashes are calibrated on the master.
        let (plain_bytes, uncounted_bytes) = match layout.of {
            CompressedType::String => (
                allocated(Entry::new(&key.raw.key, NewValue::Plain(text), None).memory_bytes()),
                usize::from(layout.expires) * size_of::<i64>(),
            ),
            CompressedType::Hash => (layout.memory_bytes(text.len()), 0),
        };
        for (meter, sums) in &mut candidates[master] {
            sums.plain_bytes += plain_bytes as u64;
            sums.compressed_bytes += (meter.memory_bytes(layout, text) - uncounted_bytes) as u64;
        }
    })?;
    let best = masters.iter().zip(candidates).filter_map(|(master, candidates)| {
        let (_, best) = candidates.into_iter().min_by_key(|(_, sums)| sums.compressed_bytes)?;
        Some((master.slots.numbers().next()?, best))
    });
    Ok(Some(CompressedSizesByMaster(best.collect())))
}

/// Calls `visit` for each string or hash that one of `masters` will compress, passing that master's index.
fn for_each_text(
    masters: &[&TargetMaster],
    job: &RestoreJob,
    mut visit: impl FnMut(usize, &KeyRecord<'_>, KeyLayout, &[u8]),
) -> Result<(), Error> {
    let modes = Vec::from_iter(masters.iter().map(|master| mode_of(master)));
    job.for_each_saved_key(|key, is_restored| {
        if let Some(master) = masters.iter().position(|master| is_restored && master.slots.contains(key.slot))
        {
            key.raw.with_compressible(modes[master], |layout, text| visit(master, &key, layout, text))?;
        }
        Ok(())
    })
}

/// Sends a dictionary to each master that has compression enabled and keeps none of its existing keys. Prefers the
/// dictionary chosen by `measure` to the one saved in the backup.
pub(super) fn send_dictionaries(target: &mut RestoreTarget, job: &RestoreJob) -> Result<(), Error> {
    let RestoreTarget { masters, room, .. } = target;
    for master in
        masters.iter_mut().filter(|master| is_enabled(master) && master.has_state() && room.empties(master))
    {
        let measured = room.measurements.of(master).map(|measured| &measured.dictionary);
        let Some(dictionary) = measured.or_else(|| saved_dictionary(master, job)) else { continue };
        // After a refusal, the master trains its own. The memory check has allowed for that, as `DictionarySource::Unknown`.
        drop(master.client.ask(&[&b"RESTORE-STATE"[..], b"DICTIONARY", &dictionary.encode()])?);
    }
    Ok(())
}
