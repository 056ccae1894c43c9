//! Compaction rules. A rule aggregates the newest bucket of its source, and writes it to a destination once it is complete.
//!
//! Appending and replacing the newest sample take constant time. Any other change is a [revision](crate::revision).

use crate::{Aggregator, Bucket, Buckets, KeyName, Sample, Semantics};
use std::ops::RangeInclusive;

#[derive(Clone, Debug)]
pub struct Rule {
    pub destination: KeyName,
    pub aggregator: Aggregator,
    pub buckets: Buckets,
    /// `None` until the source gets a sample.
    pub open: Option<OpenBucket>,
    /// The samples that retention has removed from the source, in the latest bucket that had any for the aggregator.
    pub summary: Option<Bucket>,
    /// A time that is later than all removed samples.
    pub horizon: u64,
}

#[derive(Clone, Debug)]
pub struct OpenBucket {
    pub times: RangeInclusive<u64>,
    /// The state before `newest`. It can still be that of an earlier bucket, whose weighted average depends on `newest`.
    pub settled: Bucket,
    /// The source's last sample is kept apart, so that it can be replaced. `None` if the state may differ from a recomputed one,
    /// as in a rule's first bucket.
    pub newest: Option<Sample>,
}

/// A change that a rule makes to its destination.
#[derive(Clone, PartialEq, Debug)]
pub enum DestinationWrite {
    /// The open bucket is complete.
    Close(Sample),
    /// A closed bucket has a new value.
    Correct(Sample),
    /// A closed bucket becomes `new` if its value is `old`. Any other value depends on samples that the rule does not know,
    /// and is [amended](Aggregator::amend) only if there is an `aggregator`.
    Replace {
        aggregator: Option<Aggregator>,
        time: u64,
        old: Option<f64>,
        new: Option<f64>,
    },
    Remove(RangeInclusive<u64>),
}

impl DestinationWrite {
    /// Returns the write that gives a closed bucket a value, or none.
    pub(crate) fn setting(time: u64, value: Option<f64>) -> DestinationWrite {
        value.map_or(Self::Remove(time..=time), |value| Self::Correct(Sample { time, value }))
    }

    /// Returns the start of the first bucket that changes.
    pub fn time(&self) -> u64 {
        match self {
            Self::Close(Sample { time, .. })
            | Self::Correct(Sample { time, .. })
            | Self::Replace { time, .. } => *time,
            Self::Remove(times) => *times.start(),
        }
    }
}

impl From<Bucket> for OpenBucket {
    fn from(settled: Bucket) -> OpenBucket {
        OpenBucket { times: settled.times.clone(), settled, newest: None }
    }
}

impl OpenBucket {
    /// Returns the change to an earlier weighted average, if the sample that follows its last number changes from `old` to `new`.
    #[inline]
    fn redraw_line(
        &self,
        aggregator: Aggregator,
        old: Option<Sample>,
        new: Sample,
    ) -> Option<DestinationWrite> {
        if aggregator != Aggregator::Twa || new.value.is_nan() || new.time <= *self.settled.times.end() {
            return None;
        }
        let [old, new] = [old, Some(new)].map(|next| self.settled.result(aggregator, next, Semantics::Exact));
        new.map(|_| DestinationWrite::Replace {
            aggregator: None,
            time: *self.settled.times.start(),
            old,
            new,
        })
    }
}

impl Rule {
    pub fn new(destination: KeyName, aggregator: Aggregator, buckets: Buckets) -> Rule {
        Rule { destination, aggregator, buckets, open: None, summary: None, horizon: 0 }
    }

    /// Returns the state of the open bucket.
    pub fn open_bucket(&self) -> Option<Bucket> {
        let OpenBucket { times, settled: mut bucket, newest } = self.open.clone()?;
        if bucket.times != times {
            bucket = Bucket::empty(times, self.aggregator, bucket.weighted.previous);
        }
        newest.inspect(|&newest| bucket.add(self.aggregator, newest));
        Some(bucket)
    }

    /// Returns the value of the open bucket so far.
    pub fn latest(&self) -> Option<Sample> {
        let open = self.open_bucket()?;
        let value = open.result(self.aggregator, None, Semantics::Exact).or(self.aggregator.of_nothing())?;
        Some(Sample { time: *open.times.start(), value })
    }

    #[inline]
    pub(crate) fn is_open_at(&self, time: u64) -> bool {
        self.open.as_ref().is_some_and(|open| open.times.contains(&time))
    }

    /// Returns the time of the last sample in the summary.
    #[inline]
    pub(crate) fn summarized_until(&self) -> Option<u64> {
        Some(self.summary.as_ref()?.span?.1)
    }

    /// Whether a sample at `time` is for [`Rule::append`], or else for [`Rule::replace_newest`].
    #[inline]
    pub(crate) fn is_incremental(&self, time: u64, is_append: bool, semantics: Semantics) -> bool {
        match semantics {
            Semantics::Legacy => is_append,
            Semantics::Exact if is_append => self.summarized_until().is_none_or(|until| until < time),
            Semantics::Exact => {
                self.open.as_ref().and_then(|open| open.newest).is_some_and(|it| it.time == time)
            }
        }
    }

    /// Follows an append to the source. Returns the change to the destination, and whether it is [portable](Bucket::is_portable).
    #[inline]
    pub(crate) fn append(
        &mut self,
        sample: Sample,
        semantics: Semantics,
    ) -> Option<(DestinationWrite, bool)> {
        let (aggregator, buckets) = (self.aggregator, self.buckets);
        let open = self
            .open
            .get_or_insert_with(|| Bucket::empty(buckets.around(sample.time), aggregator, None).into());
        open.newest.inspect(|&newest| open.settled.continue_with(aggregator, buckets, newest));
        let (settled, closes) = (&open.settled, !open.times.contains(&sample.time));
        let write = if closes && settled.times == open.times {
            let (time, result) = (*open.times.start(), settled.result(aggregator, Some(sample), semantics));
            result.map(|value| {
                (DestinationWrite::Close(Sample { time, value }), settled.is_portable(aggregator))
            })
        } else {
            open.redraw_line(aggregator, None, sample)
                .filter(|_| semantics == Semantics::Exact)
                .zip(Some(false))
        };
        if closes {
            open.times = buckets.around(sample.time);
        }
        if closes || open.newest.is_some() {
            open.newest = Some(sample);
        } else {
            open.settled.continue_with(aggregator, buckets, sample);
        }
        write
    }

    /// Follows a new value of the source's last sample. Requires: a number does not become NaN.
    pub(crate) fn replace_newest(&mut self, sample: Sample) -> Option<(DestinationWrite, bool)> {
        let open = self.open.as_mut()?;
        let old = open.newest.replace(sample);
        open.redraw_line(self.aggregator, old, sample).zip(Some(false))
    }
}
