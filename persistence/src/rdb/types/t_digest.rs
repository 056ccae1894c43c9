//! t-digests, in RedisBloom's format.
//!
//! ```text
//!  compression │ minimum │ maximum │ capacity │ merged centroids │ unmerged ones │ merges │ their two weights │ means │ weights
//! ```
//!
//! The format has room only for merged centroids, and Redis' estimates rely on that. So Balas saves a merged copy, and its
//! exact centroids in a [supplement](crate::rdb::supplement):
//!
//! ```text
//!  number of centroids │ number of those that are single observations │ their means │ the mean and weight of each other one
//! ```

use super::prelude::*;
use crate::rdb::encode::put_len;
use crate::rdb::input::DynReader;
use crate::rdb::module_value::{ModuleWriter, rebuild_by_restore};
use keyspace::ValueType;
use keyspace::object::TypedValue;
use keyspace::types::EncodingLimits;
use keyspace::types::t_digest::{Centroid, DigestTotals, TDigestValue};

const VERSION: u64 = 0;
const INVALID: &str = "Invalid t-digest";

impl ValueCodec for TDigestValue {
    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, VERSION);
        let (totals, centroids) = (self.totals(), self.merged_centroids());
        [totals.compression.into(), totals.min, totals.max]
            .into_iter()
            .for_each(|number| items.double(number));
        let counts = [totals.capacity() as u64, centroids.len() as u64, 0, totals.merges];
        counts.into_iter().for_each(|number| items.unsigned(number));
        [totals.weight, 0.0].into_iter().for_each(|weight| items.double(weight));
        centroids.iter().for_each(|centroid| items.double(centroid.mean));
        centroids.iter().for_each(|centroid| items.double(centroid.weight));
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME) == Some(VERSION)
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let (compression, min, max) =
            (input.module_double()? as u32, input.module_double()?, input.module_double()?);
        let [_, merged, _, merges] = input.module_numbers()?;
        let weight = input.module_double()? + input.module_double()?;
        let means = (0..merged).map(|_| input.module_double().map(|mean| Centroid { mean, weight: 0.0 }));
        let mut centroids: Vec<_> = means.collect::<Result<_, _>>()?;
        for centroid in &mut centroids {
            centroid.weight = input.module_double()?;
        }
        let totals = DigestTotals { compression, min, max, weight, merges };
        let value = TDigestValue::from_centroids(totals, repaired(centroids, &totals));
        input.module_end()?;
        Ok(Some(DecodedValue::of(value.ok_or_else(|| input.corrupt(INVALID))?)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_by_restore(out, key, self);
    }

    fn supplement(&self, _: &Encoder) -> Option<Vec<u8>> {
        if self.merged_centroids().len() == self.len() {
            return None;
        }
        let (singles, others): (Vec<_>, Vec<_>) =
            self.centroids().into_iter().partition(|one| one.weight == 1.0);
        let mut out = Vec::new();
        [self.len(), singles.len()].into_iter().for_each(|count| put_len(&mut out, count as u64));
        out.extend(singles.iter().flat_map(|single| single.mean.to_le_bytes()));
        out.extend(others.iter().flat_map(|other| [other.mean, other.weight]).flat_map(f64::to_le_bytes));
        Some(out)
    }

    fn read_supplement(&mut self, input: &mut DynReader<'_>, _: &EncodingLimits) -> Result<(), RdbError> {
        let (len, singles) = (input.len()?, input.len()?);
        let mut double = || input.array().map(f64::from_le_bytes);
        let centroids = (0..len)
            .map(|at| Ok(Centroid { mean: double()?, weight: if at < singles { 1.0 } else { double()? } }));
        let exact = TDigestValue::from_centroids(*self.totals(), centroids.collect::<Result<_, RdbError>>()?);
        *self = exact.ok_or_else(|| input.corrupt(INVALID))?;
        Ok(())
    }
}

/// Corrects two things that Redis saves. A mean can have overflowed. And Redis saves a single observation only as the minimum and
/// the maximum: after loading that, it has an empty centroid, and one observation that no centroid counts.
fn repaired(
    mut centroids: Vec<Centroid>,
    &DigestTotals { min, max, weight, .. }: &DigestTotals,
) -> Vec<Centroid> {
    centroids.retain(|centroid| centroid.weight != 0.0);
    for centroid in centroids.iter_mut().filter(|centroid| !centroid.mean.is_finite()) {
        centroid.mean = centroid.mean.max(min).min(max);
    }
    let lost = weight - centroids.iter().map(|centroid| centroid.weight).sum::<f64>();
    if lost >= 1.0 && lost > weight * 1e-9 {
        // A lost extreme value is known. Any other does the least harm in the middle.
        let extreme =
            [min, max].into_iter().find(|&mean| centroids.iter().all(|centroid| centroid.mean != mean));
        match (extreme, centroids.len() / 2) {
            (Some(mean), _) if lost == 1.0 || centroids.is_empty() => {
                centroids.push(Centroid { mean, weight: lost })
            }
            (_, middle) => centroids[middle].weight += lost,
        }
    }
    centroids
}
