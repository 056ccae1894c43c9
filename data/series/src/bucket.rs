//! What a rule knows about the samples of one bucket.

use crate::{Aggregator, Aggregator::*, OVERFLOW_SCALE, Sample, Semantics, Totals, WeightedMean};
use std::ops::RangeInclusive;

/// Subtracting a value that is this much larger than the others leaves too few correct digits.
const CANCELLATION_MAX: f64 = (1 << 24) as f64;

#[derive(Clone, Debug)]
pub struct Bucket {
    pub times: RangeInclusive<u64>,
    pub totals: Totals,
    /// Used only by [`Aggregator::Twa`].
    pub weighted: WeightedMean,
}

/// A change to the retained samples of a bucket whose earlier samples have expired.
pub(crate) struct Difference {
    pub(crate) old: Bucket,
    pub(crate) new: Bucket,
    /// The value of the bucket's newest expired sample, if it is known and not NaN.
    pub(crate) expired: Option<f64>,
    /// The numbers that the bucket had at the times of the change.
    pub(crate) removed: Vec<f64>,
    /// The numbers that it has there now.
    pub(crate) added: Vec<f64>,
}

impl Difference {
    /// Whether only NaN has changed, or nothing.
    pub(crate) fn keeps_numbers(&self) -> bool {
        let (old, new) = (self.old.totals, self.new.totals);
        old.count == new.count && (old.count == 0 || old.nans != new.nans || old == new)
    }

    /// Whether `result` is still precise, although the old values were subtracted from it.
    fn is_precise(&self, result: f64) -> bool {
        let size = |totals: Totals| if totals.count == 0 { 0.0 } else { totals.max.max(-totals.min) };
        let rest = size(self.new.totals).max(result.abs());
        result.is_finite() && (rest == 0.0 || size(self.old.totals) <= rest * CANCELLATION_MAX)
    }
}

impl Bucket {
    /// `previous` is the last number before the bucket.
    pub(crate) fn empty(
        times: RangeInclusive<u64>,
        aggregator: Aggregator,
        previous: Option<Sample>,
    ) -> Bucket {
        Bucket { times, totals: Totals::for_all(&[aggregator]), weighted: WeightedMean::after(previous) }
    }

    /// Returns a bucket with the result `value`, if that is all that `aggregator` needs to continue.
    pub(crate) fn with_result(
        times: RangeInclusive<u64>,
        aggregator: Aggregator,
        value: f64,
    ) -> Option<Bucket> {
        let mut totals = Totals::default();
        let count = (value as u64).min(Totals::UNKNOWN_COUNT);
        match aggregator {
            Count | CountAll => totals.count = count,
            CountNan => totals.nans = count,
            Min | Max | Sum | First | Last => {
                totals.add(value);
                totals.count *= Totals::UNKNOWN_COUNT;
            }
            Avg | Range | StdP | StdS | VarP | VarS | Twa => return None,
        }
        Some(Bucket { times, totals, weighted: WeightedMean::default() })
    }

    pub(crate) fn add(&mut self, aggregator: Aggregator, sample: Sample) {
        self.totals.add(sample.value);
        if aggregator == Twa && !sample.value.is_nan() {
            self.weighted.add(*self.times.start(), sample);
        }
    }

    /// Returns the aggregate, if the bucket has samples for it. `next` is the sample after the bucket.
    pub(crate) fn result(
        &self,
        aggregator: Aggregator,
        next: Option<Sample>,
        semantics: Semantics,
    ) -> Option<Sample> {
        let time = *self.times.start();
        let mut value = match semantics {
            Semantics::Exact => self.totals.value(aggregator)?,
            Semantics::Legacy => self.totals.plain_value(aggregator)?,
        };
        if aggregator == Twa {
            let next = next.filter(|next| !next.value.is_nan());
            value = self.weighted.value(time, self.times.end().saturating_add(1), next)?;
        }
        Some(Sample { time, value })
    }

    /// Whether [`Semantics::Legacy`] gives the same result, provided that none of the samples has expired.
    pub(crate) fn is_portable(&self, aggregator: Aggregator) -> bool {
        let [exact, plain] = [self.totals.value(aggregator), self.totals.plain_value(aggregator)];
        aggregator != Twa && exact.map(f64::to_bits) == plain.map(f64::to_bits)
    }

    /// Applies a change without the expired samples. Returns `None` if the result depends on them.
    pub(crate) fn amended(mut self, aggregator: Aggregator, change: &Difference) -> Option<Bucket> {
        let (known, old, new) = (self.totals, change.old.totals, change.new.totals);
        if change.keeps_numbers() && !aggregator.is_count() {
            return Some(self);
        }
        if known.count_for(aggregator) <= old.count_for(aggregator) && aggregator != Twa {
            // No expired sample is part of the result.
            return Some(Bucket { totals: new, ..self });
        }
        let count = (known.count_for(aggregator) + new.count_for(aggregator))
            .saturating_sub(old.count_for(aggregator));
        let totals = &mut self.totals;
        let expired = change.expired.unwrap_or(f64::NAN);
        let min = || least(known.min, old.min, new.min.min(expired));
        let max = || least(-known.max, -old.max, -new.max.max(expired)).map(|max| -max);
        match aggregator {
            Count | CountAll | CountNan => return Bucket::with_result(self.times, aggregator, count as f64),
            Sum | Avg => {
                [-old.sum, -old.sum_error, new.sum, new.sum_error]
                    .into_iter()
                    .for_each(|it| totals.add_to_sum(it));
                totals.scaled_sum = totals.sum * OVERFLOW_SCALE;
                change.is_precise(totals.sum).then_some(())?;
            }
            Min => totals.min = min()?,
            Max => totals.max = max()?,
            Range => (totals.min, totals.max) = (min()?, max()?),
            First => (change.expired.is_some() || known.first != old.first || new.first == old.first)
                .then_some(())?,
            Last => totals.last = if new.count > 0 { new.last } else { change.expired? },
            StdP | StdS | VarP | VarS => self.amend_spread(change)?,
            Twa => self.amend_area(change)?,
        }
        self.totals.count = count;
        Some(self)
    }

    fn amend_spread(&mut self, Difference { removed, added, .. }: &Difference) -> Option<()> {
        let totals = &mut self.totals;
        added.iter().for_each(|&value| totals.add(value));
        if removed.is_empty() {
            return Some(());
        }
        let squares = totals.squares;
        removed.iter().for_each(|&value| totals.remove_from_spread(value));
        let is_precise = match totals.spread {
            Some(spread) => spread.cancellation(totals.count as f64) <= CANCELLATION_MAX,
            None => squares <= totals.squares * CANCELLATION_MAX,
        };
        is_precise.then_some(())
    }

    fn amend_area(&mut self, change: &Difference) -> Option<()> {
        let Difference { old, new, expired, .. } = change;
        // The line must be unchanged up to some known point.
        let has_same_start = old.weighted.begin == new.weighted.begin && old.totals.first == new.totals.first;
        (expired.is_some() || has_same_start).then_some(())?;
        self.weighted.area += new.weighted.area - old.weighted.area;
        self.weighted.previous = new.weighted.previous;
        change.is_precise(self.weighted.value(*self.times.start(), 0, None)?).then_some(())
    }
}

/// Returns the minimum of a bucket after that of its retained samples has changed from `old` to `new`.
fn least(known: f64, old: f64, new: f64) -> Option<f64> {
    (new <= known || known < old).then_some(known.min(new))
}
