//! Command latency histograms, for LATENCY HISTOGRAM and the percentiles in INFO.
//!
//! Each bucket counts the calls in a range of durations, in nanoseconds. From 256 ns up, each power-of-two range is
//! divided into 128 buckets, which keeps the relative error below 1%. Redis uses an HdrHistogram with the same buckets,
//! so both report the same percentiles.
//!
//! ```text
//!  time in ns         0 … 255 │ 256 … 511 │ 512 … 1023 │ …
//!  width of a bucket     1    │     2     │     4      │ …
//!  buckets              256   │    128    │    128     │ …
//! ```

use crate::Counter;
use std::cell::RefCell;
use std::sync::OnceLock;

/// The number of buckets from one power of two to the next.
const PER_DOUBLING: u64 = 128;
/// Longer durations are clamped to this value.
const MAX_NANOS: u64 = 1_000_000_000;
const BUCKETS: usize = bucket_of(MAX_NANOS) + 1;
/// The number of buckets that are allocated together.
const PER_GROUP: usize = 128;

/// The histogram of one command on one thread. Groups of buckets are allocated on first use, because a fully allocated
/// histogram takes 24 KB.
#[derive(Default)]
pub struct Histogram {
    groups: Box<[OnceLock<Box<BucketGroup>>; BUCKETS.div_ceil(PER_GROUP)]>,
}

type BucketGroup = [Counter; PER_GROUP];

/// Returns a zeroed group of buckets. Groups are allocated in batches: defragmentation cannot move them, so groups
/// scattered among keys would each pin a page.
#[cold]
fn empty_group() -> Box<BucketGroup> {
    const BATCH: usize = 32;
    thread_local! {
        #[expect(clippy::vec_box, reason = "the boxes are handed out")]
        static SPARE: RefCell<Vec<Box<BucketGroup>>> = const { RefCell::new(Vec::new()) };
    }
    SPARE.with_borrow_mut(|spare| {
        if spare.is_empty() {
            spare.resize_with(BATCH, || Box::new(std::array::from_fn(|_| Counter::default())));
        }
        spare.pop().expect("there is a spare group")
    })
}

/// Returns the bucket index for a duration.
const fn bucket_of(nanos: u64) -> usize {
    // The width of the bucket is 2^shift.
    let shift = (nanos | PER_DOUBLING).ilog2() - PER_DOUBLING.ilog2();
    // From 128 ns up, `nanos >> shift` is between 128 and 255, so each value of `shift` maps to its own run of 128
    // buckets.
    (shift as u64 * PER_DOUBLING + (nanos >> shift)) as usize
}

/// Returns a bucket's inclusive upper bound in nanoseconds.
fn longest_in(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    let shift = (bucket / PER_DOUBLING).saturating_sub(1);
    let shifted = bucket - shift * PER_DOUBLING;
    ((shifted + 1) << shift) - 1
}

impl Histogram {
    /// Records `count` calls that each took `nanos`.
    #[inline]
    pub fn add(&self, nanos: u64, count: u64) {
        let bucket = bucket_of(nanos.min(MAX_NANOS));
        self.groups[bucket / PER_GROUP].get_or_init(empty_group)[bucket % PER_GROUP].add(count);
    }

    pub fn reset(&self) {
        self.groups
            .iter()
            .filter_map(OnceLock::get)
            .flat_map(|group| group.iter())
            .for_each(|count| count.set(0));
    }
}

/// The sum of the histograms of several threads.
pub struct MergedHistogram {
    /// The index and count of each non-empty bucket, in ascending index order.
    counts: Vec<(usize, u64)>,
    total: u64,
}

impl MergedHistogram {
    pub fn of<'a>(histograms: impl Iterator<Item = &'a Histogram>) -> MergedHistogram {
        let histograms = Vec::from_iter(histograms);
        let mut counts = Vec::new();
        for (group, first) in (0..BUCKETS).step_by(PER_GROUP).enumerate() {
            let mut used = histograms.iter().filter_map(|histogram| histogram.groups[group].get()).peekable();
            if used.peek().is_none() {
                continue;
            }
            let mut sums = [0_u64; PER_GROUP];
            for counters in used {
                sums.iter_mut().zip(counters.iter()).for_each(|(sum, count)| *sum += count.get());
            }
            counts.extend((first..).zip(sums.iter().copied()).filter(|&(_, sum)| sum > 0));
        }
        MergedHistogram { total: counts.iter().map(|&(_, count)| count).sum(), counts }
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the rows of LATENCY HISTOGRAM: [`Self::all_doublings`] without the rows that add no calls.
    pub fn by_doublings(&self) -> Vec<(u64, u64)> {
        let mut rows = self.all_doublings();
        rows.retain(|&(_, calls)| calls > 0);
        rows.dedup_by_key(|&mut (_, calls)| calls);
        rows
    }

    /// Returns the cumulative distribution. Each row holds a duration in microseconds and the number of calls that took
    /// at most that long.
    ///
    /// There is one row per power of two, starting at 1024 ns. As in Redis, a row includes the whole bucket that
    /// contains the power of two, so the row's duration is that bucket's upper bound.
    pub fn all_doublings(&self) -> Vec<(u64, u64)> {
        let mut rows = Vec::new();
        let mut calls = 0;
        let mut counts = self.counts.iter().peekable();
        for nanos in (10..=MAX_NANOS.ilog2() + 1).map(|power| 1u64 << power) {
            // The last power of two is above the maximum, so it has no bucket. Its row includes all calls.
            let (last_bucket, longest) = if nanos > MAX_NANOS {
                (BUCKETS - 1, nanos - 1)
            } else {
                (bucket_of(nanos), longest_in(bucket_of(nanos)))
            };
            while let Some((_, count)) = counts.next_if(|&&(bucket, _)| bucket <= last_bucket) {
                calls += count;
            }
            rows.push((longest / 1000, calls));
        }
        rows
    }

    /// Returns the latency at `percentile` (0 to 100) in nanoseconds.
    pub fn percentile(&self, percentile: f64) -> u64 {
        let mut left = ((percentile / 100.0 * self.total() as f64 + 0.5) as u64).max(1);
        for &(bucket, count) in &self.counts {
            if count >= left {
                return longest_in(bucket);
            }
            left -= count;
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_consecutive_and_narrow() {
        let mut last = 0;
        for nanos in (0..5000).chain((5000..MAX_NANOS).step_by(99_991)) {
            let bucket = bucket_of(nanos);
            assert!(bucket == last || bucket == last + 1 || nanos > 5000, "{nanos}");
            let longest = longest_in(bucket);
            assert!(longest >= nanos && longest <= nanos + nanos / 64, "{nanos} {longest}");
            last = bucket;
        }
        assert!(bucket_of(MAX_NANOS) < BUCKETS);
    }

    #[test]
    fn counts_by_doublings_are_cumulative() {
        let times = Histogram::default();
        for (nanos, calls) in [(500, 1), (1030, 1), (1032, 2), (40_000, 3), (700_000_000, 1), (u64::MAX, 1)] {
            times.add(nanos, calls);
        }
        let rows = MergedHistogram::of([&times].into_iter()).by_doublings();
        assert_eq!(rows, [(1, 2), (2, 4), (66, 7), (1_073_741, 9)]);
    }

    #[test]
    fn percentiles_count_calls() {
        let (one, other) = (Histogram::default(), Histogram::default());
        one.add(100, 98);
        other.add(1000, 1);
        other.add(u64::MAX, 1);
        let all = MergedHistogram::of([&one, &other].into_iter());
        assert_eq!(all.total(), 100);
        assert_eq!(all.percentile(0.0), 100);
        assert_eq!(all.percentile(50.0), 100);
        assert_eq!(all.percentile(99.0), 1003);
        assert!(all.percentile(100.0) >= MAX_NANOS);
    }
}
