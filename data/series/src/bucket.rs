//! What a rule knows about the samples of one bucket.

use crate::aggregate::Needs;
use crate::{Aggregator, Aggregator::*, Buckets, Sample, Semantics, Totals, WeightedMean};
use std::ops::RangeInclusive;

#[derive(Clone, Debug)]
pub struct Bucket {
    pub times: RangeInclusive<u64>,
    /// The times of the first and last sample that the aggregator uses. Redis' format lacks them.
    pub span: Option<(u64, u64)>,
    pub totals: Totals,
    /// Used only by [`Aggregator::Twa`].
    pub weighted: WeightedMean,
}

impl Bucket {
    /// `previous` is the last number before the bucket.
    pub(crate) fn empty(
        times: RangeInclusive<u64>,
        aggregator: Aggregator,
        previous: Option<Sample>,
    ) -> Bucket {
        let weighted = WeightedMean::after(previous.filter(|previous| previous.time < *times.start()));
        Bucket { times, span: None, totals: Totals::for_all(&[aggregator]), weighted }
    }

    /// Adds a sample of this bucket. If it precedes an earlier one, a weighted average skips it.
    #[inline]
    pub(crate) fn add(&mut self, aggregator: Aggregator, sample: Sample) {
        let (Sample { time, value }, last_value) = (sample, self.totals.last);
        if aggregator == Twa {
            if value.is_nan() || self.weighted.previous.is_some_and(|previous| previous.time > time) {
                return;
            }
            self.weighted.add(*self.times.start(), sample);
        }
        self.totals.add_all(&[sample], Needs::of(&[aggregator]));
        match &mut self.span {
            _ if !aggregator.uses(value) => {}
            None => self.span = Some((time, time)),
            Some((_, last)) if *last < time => *last = time,
            Some((first, last)) => {
                self.totals.last = if time == *last { value } else { last_value };
                if time <= *first {
                    (*first, self.totals.first) = (time, value);
                }
            }
        }
    }

    /// Adds a sample, and first moves on to its bucket. NaN leaves a weighted average where it is, to wait for the next number.
    #[inline]
    pub(crate) fn continue_with(&mut self, aggregator: Aggregator, buckets: Buckets, sample: Sample) {
        if !self.times.contains(&sample.time) && (aggregator != Twa || !sample.value.is_nan()) {
            *self = Bucket::empty(buckets.around(sample.time), aggregator, self.weighted.previous);
        }
        self.add(aggregator, sample);
    }

    /// Returns the aggregate, if the bucket has samples for it. `next` is the sample after the bucket.
    pub(crate) fn result(
        &self,
        aggregator: Aggregator,
        next: Option<Sample>,
        semantics: Semantics,
    ) -> Option<f64> {
        let value = match semantics {
            Semantics::Exact => self.totals.value(aggregator)?,
            Semantics::Legacy => self.totals.plain_value(aggregator)?,
        };
        if aggregator != Twa {
            return Some(value);
        }
        let next = next.filter(|next| !next.value.is_nan());
        self.weighted.value(*self.times.start(), self.times.end().saturating_add(1), next)
    }

    /// Whether Redis gets the same result, provided that none of the samples has expired.
    pub(crate) fn is_portable(&self, aggregator: Aggregator) -> bool {
        let [exact, plain] = [self.totals.value(aggregator), self.totals.plain_value(aggregator)];
        !matches!(aggregator, Twa | CountNan)
            && self.totals.nans == 0
            && exact.map(f64::to_bits) == plain.map(f64::to_bits)
    }

    /// Returns what this bucket has in addition to `rest`, which are its last samples.
    pub(crate) fn without(&self, aggregator: Aggregator, rest: &Bucket) -> Option<Bucket> {
        let (start, mut earlier, own) = (*self.times.start(), self.clone(), rest.totals);
        let first_time = rest.span.map(|(first, _)| first);
        earlier.span = Some((start, first_time.map_or(start, |first| first.saturating_sub(1).max(start))));
        let Some(time) = first_time else { return Some(earlier) };
        let totals = &mut earlier.totals;
        totals.count = totals.count.saturating_sub(own.count);
        totals.nans = totals.nans.saturating_sub(own.nans);
        totals.sum -= own.sum;
        totals.scaled_sum -= own.scaled_sum;
        totals.squares -= own.squares;
        match aggregator {
            // The line leads to the first of the other samples.
            Twa => {
                earlier.weighted.area -= rest.weighted.area;
                earlier.weighted.previous = Some(Sample { time, value: own.first });
                return self.weighted.begin.is_some_and(|begin| begin < time).then_some(earlier);
            }
            Min | Max | Range => {
                let min = Some(totals.min).filter(|&min| min < own.min);
                let max = Some(totals.max).filter(|&max| max > own.max);
                (totals.min, totals.max) = (min.or(max)?, max.or(min)?);
            }
            // Only the count is saved, so any of the others can have been NaN.
            CountAll => (totals.count, totals.nans) = (totals.count.saturating_sub(own.nans), 0),
            _ => {}
        }
        (totals.count_for(aggregator) > 0).then_some(earlier)
    }
}
