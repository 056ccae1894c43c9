//! Compaction rules. A rule aggregates the newest bucket of its source, and writes it to a destination once it is complete.
//!
//! Appends update the open bucket incrementally. Any other change is a [revision](crate::revision).

use crate::{Aggregator, Bucket, Buckets, KeyName, Sample, Semantics};
use std::ops::RangeInclusive;

#[derive(Clone, Debug)]
pub struct Rule {
    pub destination: KeyName,
    pub aggregator: Aggregator,
    pub buckets: Buckets,
    /// `None` until the source gets a sample.
    pub open: Option<OpenBucket>,
}

#[derive(Clone, Debug)]
pub struct OpenBucket {
    /// All samples but `newest`.
    pub(crate) settled: Bucket,
    /// The source's last sample is kept apart, so that any aggregator can replace it. A saved state does not have it apart.
    pub(crate) newest: Option<Sample>,
    /// The saved state depends on samples that the source lacks.
    pub(crate) has_unknown_samples: bool,
}

/// A change that a rule makes to its destination.
#[derive(Clone, PartialEq, Debug)]
pub enum DestinationWrite {
    /// The open bucket is complete.
    Close(Sample),
    /// A closed bucket has a new value.
    Correct(Sample),
    Remove(RangeInclusive<u64>),
}

impl DestinationWrite {
    /// Returns the start of the first bucket that changes.
    pub fn time(&self) -> u64 {
        match self {
            Self::Close(sample) | Self::Correct(sample) => sample.time,
            Self::Remove(times) => *times.start(),
        }
    }
}

impl From<Bucket> for OpenBucket {
    fn from(settled: Bucket) -> OpenBucket {
        OpenBucket { settled, newest: None, has_unknown_samples: false }
    }
}

impl OpenBucket {
    pub(crate) fn add(&mut self, aggregator: Aggregator, sample: Sample) {
        if let Some(previous) = self.newest.replace(sample) {
            self.settled.add(aggregator, previous);
        }
    }

    pub(crate) fn whole(&self, aggregator: Aggregator) -> Bucket {
        let mut bucket = self.settled.clone();
        if let Some(newest) = self.newest {
            bucket.add(aggregator, newest);
        }
        bucket
    }
}

impl Rule {
    /// Returns the state of the open bucket.
    pub fn open_bucket(&self) -> Option<Bucket> {
        self.open.as_ref().map(|open| open.whole(self.aggregator))
    }

    /// Returns the value of the open bucket so far.
    pub fn latest(&self) -> Option<Sample> {
        let open = self.open_bucket()?;
        let of_nothing = || Some(Sample { time: *open.times.start(), value: self.aggregator.of_nothing()? });
        open.result(self.aggregator, None, Semantics::Exact).or_else(of_nothing)
    }

    /// Returns the open bucket, if it contains `time`.
    pub(crate) fn open_at(&self, time: u64) -> Option<&OpenBucket> {
        self.open.as_ref().filter(|open| open.settled.times.contains(&time))
    }

    /// Whether a change at `time` can depend on expired samples. The known ones are all before `horizon`.
    pub(crate) fn may_need_expired(&self, time: u64, horizon: u64) -> bool {
        self.aggregator == Aggregator::Twa
            || *self.buckets.around(time).start() < horizon
            || self.open.as_ref().is_some_and(|open| open.has_unknown_samples)
    }

    /// Whether NaN has closed a time-weighted bucket, so that the next number will change its result.
    pub(crate) fn awaits_number(&self) -> bool {
        let has_only_nan = |open: &OpenBucket| {
            open.settled.totals.count == 0 && open.newest.is_none_or(|newest| newest.value.is_nan())
        };
        self.aggregator == Aggregator::Twa && self.open.as_ref().is_some_and(has_only_nan)
    }

    /// Follows an append to the source. Returns the bucket that the sample has closed. If the rule knows no number,
    /// the line of a weighted average continues from `purged`.
    pub(crate) fn append(
        &mut self,
        sample: Sample,
        purged: impl FnOnce() -> Option<Sample>,
    ) -> Option<OpenBucket> {
        let aggregator = self.aggregator;
        let closed = self.open.take_if(|open| !open.settled.times.contains(&sample.time));
        let open = self.open.get_or_insert_with(|| {
            let times = self.buckets.around(sample.time);
            let purged = || purged().filter(|purged| purged.time < *times.start() && !purged.value.is_nan());
            let previous = || closed.as_ref().and_then(|closed| closed.whole(aggregator).weighted.previous);
            let previous = (aggregator == Aggregator::Twa).then(|| previous().or_else(purged)).flatten();
            Bucket::empty(times, aggregator, previous).into()
        });
        open.add(aggregator, sample);
        closed
    }
}
