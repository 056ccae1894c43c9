//! The latencies of a test, in microseconds, and their distribution.

use hdrhistogram::Histogram;

/// The approximate resolution of the histogram.
const RESOLUTION_US: u64 = 10;
/// Longer latencies are clamped to this value.
const MAX_US: u64 = 3_000_000;
/// The maximum number of significant digits.
pub(crate) const MAX_PRECISION: u8 = 4;

pub(crate) struct LatencyHistogram(Histogram<u64>);

/// One line of a distribution: `count` requests took at most `us`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct DistributionRow {
    pub percent: f64,
    pub us: u64,
    pub count: u64,
}

impl LatencyHistogram {
    /// Creates an empty histogram with `precision` significant digits.
    pub(crate) fn new(precision: u8) -> LatencyHistogram {
        let histogram = Histogram::new_with_bounds(RESOLUTION_US, MAX_US, precision.min(MAX_PRECISION));
        LatencyHistogram(histogram.expect("the bounds and the precision are valid"))
    }

    pub(crate) fn record(&mut self, us: u64, count: u64) {
        if count > 0 {
            self.0.saturating_record_n(us.min(MAX_US), count);
        }
    }

    pub(crate) fn add(&mut self, other: &LatencyHistogram) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    pub(crate) fn mean_us(&self) -> f64 {
        self.0.mean()
    }

    pub(crate) fn min_us(&self) -> u64 {
        self.0.min()
    }

    pub(crate) fn max_us(&self) -> u64 {
        self.0.max()
    }

    /// Returns the latency at the given percentile. The rank is rounded to the nearest integer.
    pub(crate) fn percentile_us(&self, percent: f64) -> u64 {
        let rank = (percent / 100.0 * self.0.len() as f64).round() as u64;
        self.cumulative().find(|step| step.count >= rank).map_or(0, |step| step.us)
    }

    /// Returns the latencies at percentiles 0, 50, 75, 87.5 and so on, skipping rows that would repeat a latency. The
    /// last row is for percentile 100.
    pub(crate) fn by_percentile(&self) -> Vec<DistributionRow> {
        let mut steps = Vec::new();
        let mut percent = 0.0;
        for step in self.cumulative() {
            if step.percent >= percent {
                steps.push(DistributionRow { percent, ..step });
            }
            if step.count == self.0.len() {
                steps.push(step);
                break;
            }
            while step.percent >= percent {
                percent += (100.0 - percent) / 2.0;
            }
        }
        steps
    }

    /// Returns the cumulative distribution in steps of 0.1 ms, or of 1 ms above 2 ms. Steps that add no requests are
    /// omitted.
    pub(crate) fn by_latency(&self) -> Vec<DistributionRow> {
        let mut recorded = self.cumulative().peekable();
        let (mut steps, mut limit_us, mut count) = (Vec::<DistributionRow>::new(), 100, 0);
        while recorded.peek().is_some() {
            let us = self.0.highest_equivalent(limit_us);
            while let Some(step) = recorded.next_if(|step| step.us <= us) {
                count = step.count;
            }
            if steps.last().is_none_or(|last| last.count != count) {
                steps.push(self.step(us, count));
            }
            limit_us += if limit_us > 2000 { 1000 } else { 100 };
        }
        steps
    }

    /// Returns the cumulative distribution, with one row per distinct recorded value.
    fn cumulative(&self) -> impl Iterator<Item = DistributionRow> {
        self.0.iter_recorded().scan(0, |count, value| {
            *count += value.count_at_value();
            Some(self.step(value.value_iterated_to(), *count))
        })
    }

    fn step(&self, us: u64, count: u64) -> DistributionRow {
        DistributionRow { percent: 100.0 * count as f64 / self.0.len() as f64, us, count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_precision_gives_complete_distributions() {
        for precision in 0..=MAX_PRECISION {
            for values in [&[0][..], &[3, 3, 700], &[50, 2500, u64::MAX]] {
                let mut latencies = LatencyHistogram::new(precision);
                values.iter().for_each(|&us| latencies.record(us, 2));
                for steps in [latencies.by_percentile(), latencies.by_latency()] {
                    let last = steps.last().unwrap();
                    assert_eq!((last.percent, last.count), (100.0, 2 * values.len() as u64));
                    assert!(last.us >= latencies.max_us());
                }
            }
        }
    }
}
