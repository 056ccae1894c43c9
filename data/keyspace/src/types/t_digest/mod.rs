//! t-digests (Dunning and Ertl, 2019), which estimate the quantiles of a stream of numbers.
//!
//! A digest is a set of *centroids*: the mean and the number of some neighboring observations. Each new observation is a
//! centroid of its own. When there are about six times `compression` of them, neighbors are merged, least of all at both
//! ends. Redis merges by the same rule, but also before each query and dump.
//!
//! **Invariant:** only writes change the centroids, and all results depend on nothing but their set. A query reads a merged
//! copy, and a dump has all of them. Replicas and the AOF therefore reproduce a digest exactly.

mod estimates;
mod merge;
#[cfg(test)]
mod tests;

pub use estimates::Distribution;

use super::allocated;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use blocks::shrink::Buffer;
use blocks::sorted::SortedList;
use std::borrow::Cow;
use std::fmt;
use std::sync::OnceLock;
use triomphe::Arc;

/// The largest compression whose capacity Redis can store.
pub const COMPRESSION_MAX: u32 = (i32::MAX as u32 - 10) / 6;
/// The number of observations must fit in an `i64`.
const WEIGHT_LIMIT: f64 = i64::MAX as f64;
const LATEST_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Centroid {
    pub mean: f64,
    /// The number of observations.
    pub weight: f64,
}

/// The digest would have too many observations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WeightOverflow;

/// What a digest knows besides its centroids.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct DigestTotals {
    pub compression: u32,
    /// The smallest and largest observation. Without any, they are `f64::MAX` and `f64::MIN`.
    pub min: f64,
    pub max: f64,
    /// The number of observations.
    pub weight: f64,
    /// How often the centroids have been merged.
    pub merges: u64,
}

impl DigestTotals {
    pub fn empty(compression: u32) -> DigestTotals {
        DigestTotals { compression, min: f64::MAX, max: f64::MIN, weight: 0.0, merges: 0 }
    }

    /// Returns the number of centroids that a digest never reaches.
    #[inline]
    pub fn capacity(&self) -> usize {
        6 * self.compression as usize + 10
    }

    /// Returns the memory of a full digest.
    pub fn bytes_max(&self) -> u64 {
        (self.capacity() * size_of::<Centroid>()) as u64
    }

    #[inline]
    fn include(&mut self, min: f64, max: f64) {
        self.min = if min < self.min { min } else { self.min };
        self.max = if max > self.max { max } else { self.max };
    }
}

#[derive(Clone, Default)]
struct Digest {
    totals: DigestTotals,
    /// The centroids of several observations, sorted.
    groups: Option<Arc<[Centroid]>>,
    /// The means of the others, sorted, except for `latest`.
    singles: SortedList<f64>,
    /// A few new observations, sorted. Inserting them together saves cache misses in `singles`.
    latest: Vec<f64>,
    /// The number and weight of the centroids that were added since the last merge or load, for TDIGEST.INFO.
    recent: (usize, f64),
    /// The merged copy for queries and unions, kept until the next write.
    merged: OnceLock<Box<[Centroid]>>,
}

#[derive(Clone, Default)]
pub struct TDigestValue(Box<Digest>);

impl fmt::Debug for TDigestValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} centroids of {:?}", self.len(), self.totals())
    }
}

impl TDigestValue {
    pub fn empty(compression: u32) -> TDigestValue {
        TDigestValue(Box::new(Digest { totals: DigestTotals::empty(compression), ..Digest::default() }))
    }

    /// Returns `None` if the totals are invalid, or do not describe these centroids.
    pub fn from_centroids(totals: DigestTotals, centroids: Vec<Centroid>) -> Option<TDigestValue> {
        let weight: f64 = centroids.iter().map(|centroid| centroid.weight).sum();
        let is_valid = (1..=COMPRESSION_MAX).contains(&totals.compression)
            && centroids.len() <= totals.capacity()
            && centroids.iter().all(|centroid| centroid.mean.is_finite() && centroid.weight >= 1.0)
            && totals.weight <= WEIGHT_LIMIT
            && (weight - totals.weight).abs() <= totals.weight * 1e-9
            && (centroids.is_empty()
                || totals.min.is_finite() && totals.max.is_finite() && totals.min <= totals.max);
        let totals = if centroids.is_empty() { DigestTotals::empty(totals.compression) } else { totals };
        is_valid.then(|| TDigestValue(Box::new(Digest::of(totals, centroids))))
    }

    #[inline]
    pub fn totals(&self) -> &DigestTotals {
        &self.0.totals
    }

    /// Returns the number and weight of the centroids that were added since the last merge or load.
    pub fn recent(&self) -> (usize, f64) {
        self.0.recent
    }

    /// Returns all centroids, sorted by mean.
    pub fn centroids(&self) -> Vec<Centroid> {
        merge::joined(&self.0.groups_and_latest(), self.0.singles(), self.len())
    }

    /// Returns the centroids that a merge would leave.
    pub fn merged_centroids(&self) -> Vec<Centroid> {
        merge::merged(&self.0.groups_and_latest(), self.0.singles(), self.totals())
    }

    /// Returns the view for queries, or `None` if the digest has no observations.
    #[inline]
    pub fn distribution(&self) -> Option<Distribution<'_>> {
        let centroids = self.0.merged.get_or_init(|| self.merged_centroids().as_slice().into());
        let DigestTotals { min, max, weight, .. } = self.0.totals;
        (!centroids.is_empty()).then_some(Distribution { centroids, min, max, weight })
    }

    /// Adds observations, or none of them. Requires: they are finite.
    #[inline]
    pub fn add(&mut self, observations: &[f64]) -> Result<(), WeightOverflow> {
        if self.0.totals.weight + observations.len() as f64 >= WEIGHT_LIMIT {
            return Err(WeightOverflow);
        }
        self.0.merged.take();
        let are_few = self.0.latest.len() + observations.len() <= LATEST_MAX;
        if !are_few {
            std::mem::take(&mut self.0.latest).into_iter().for_each(|mean| self.0.insert_single(mean));
        }
        for &observation in observations {
            if self.len() + 1 >= self.0.totals.capacity() {
                let totals = DigestTotals { merges: self.0.totals.merges.wrapping_add(1), ..self.0.totals };
                *self.0 = Digest::of(totals, self.merged_centroids());
            }
            let digest = &mut *self.0;
            if are_few {
                digest.latest.grow_for(1);
                let place = digest.latest.partition_point(|other| other.total_cmp(&observation).is_le());
                digest.latest.insert(place, observation);
            } else {
                digest.insert_single(observation);
            }
            digest.recent = (digest.recent.0 + 1, digest.recent.1 + 1.0);
            digest.totals.weight += 1.0;
            digest.totals.include(observation, observation);
        }
        Ok(())
    }

    /// Returns a digest with the observations of all sources.
    pub fn union<'a>(
        compression: u32,
        sources: impl Iterator<Item = &'a TDigestValue>,
    ) -> Result<TDigestValue, WeightOverflow> {
        let (mut totals, mut settled, mut added) = (DigestTotals::empty(compression), Vec::new(), Vec::new());
        let mut added_weight = 0.0;
        for source in sources.filter_map(TDigestValue::distribution) {
            if totals.weight + source.weight >= WEIGHT_LIMIT {
                return Err(WeightOverflow);
            }
            totals.include(source.min, source.max);
            added.reserve(source.centroids.len().saturating_sub(added.len()));
            for (at, &centroid) in source.centroids.iter().enumerate() {
                // Like Redis, also merge before each source.
                if at == 0 && !added.is_empty() || settled.len() + added.len() + 1 >= totals.capacity() {
                    merge::sort(&mut added);
                    settled = merge::merged(&added, settled.into_iter(), &totals);
                    merge::sort(&mut settled);
                    added.clear();
                    (totals.merges, added_weight) = (totals.merges + 1, 0.0);
                }
                added.push(centroid);
                totals.weight += centroid.weight;
                added_weight += centroid.weight;
            }
        }
        merge::sort(&mut added);
        let all = merge::joined(&added, settled.iter().copied(), settled.len() + added.len());
        Ok(TDigestValue(Box::new(Digest { recent: (added.len(), added_weight), ..Digest::of(totals, all) })))
    }

    /// Returns the memory without the copy for queries.
    pub fn stored_bytes(&self) -> usize {
        allocated(size_of::<Digest>())
            + self.0.groups.as_deref().map_or(0, shared_bytes)
            + self.0.singles.memory_bytes()
            + self.0.latest.capacity() * size_of::<f64>()
    }
}

fn shared_bytes<T>(items: &[T]) -> usize {
    allocated(size_of::<usize>() + size_of_val(items))
}

impl Digest {
    fn of(totals: DigestTotals, mut centroids: Vec<Centroid>) -> Digest {
        merge::sort(&mut centroids);
        let mut singles = Vec::with_capacity(centroids.len());
        singles.extend(centroids.extract_if(.., |centroid| centroid.weight == 1.0).map(|single| single.mean));
        Digest {
            totals,
            groups: (!centroids.is_empty()).then(|| Arc::from(&centroids[..])),
            singles: SortedList::of(&singles),
            latest: Vec::new(),
            recent: (0, 0.0),
            merged: OnceLock::new(),
        }
    }

    #[inline]
    fn groups(&self) -> &[Centroid] {
        self.groups.as_deref().unwrap_or_default()
    }

    fn groups_and_latest(&self) -> Cow<'_, [Centroid]> {
        if self.latest.is_empty() {
            return self.groups().into();
        }
        let latest = self.latest.iter().map(|&mean| Centroid { mean, weight: 1.0 });
        merge::joined(self.groups(), latest, self.groups().len() + self.latest.len()).into()
    }

    fn insert_single(&mut self, mean: f64) {
        // Of two equal numbers, only zeros can differ, and the negative one comes first.
        if mean.is_sign_negative() {
            self.singles.insert(mean, |other| other < mean);
        } else {
            self.singles.insert(mean, |other| other <= mean);
        }
    }

    fn singles(&self) -> impl Iterator<Item = Centroid> {
        self.singles.iter().map(|mean| Centroid { mean, weight: 1.0 })
    }
}

impl ValueType for TDigestValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    /// Returns the number of centroids.
    #[inline]
    fn len(&self) -> usize {
        self.0.groups().len() + self.0.singles.len() + self.0.latest.len()
    }

    /// A digest with no observations keeps its key.
    fn is_empty(&self) -> bool {
        false
    }

    fn memory_bytes(&self) -> usize {
        self.stored_bytes() + self.0.merged.get().map_or(0, |merged| allocated(size_of_val(&**merged)))
    }

    fn unshared_bytes(&self) -> usize {
        let groups = self.0.groups.as_ref().filter(|groups| !groups.is_unique());
        self.memory_bytes() - groups.map_or(0, |groups| shared_bytes(groups)) - self.0.singles.shared_bytes()
    }

    fn free_effort(&self) -> usize {
        1 + self.0.singles.leaf_count()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| {
            let digest = defragmenter.boxed(&mut self.0);
            digest.merged.take();
            defragmenter.vec(&mut digest.latest);
            if let Some(groups) = digest.groups.as_mut().filter(|groups| groups.is_unique())
                && defragmenter.must_move(&groups[0], shared_bytes(groups))
            {
                *groups = Arc::from(&groups[..]);
            }
        });
        let singles = &mut self.0.singles;
        defragmenter.indices(singles.leaf_count(), |defragmenter, leaf| {
            singles.relocate(leaf, |means| defragmenter.vec(means))
        });
    }
}
