//! The time-weighted average: the mean height of the line through consecutive samples. NaN is not part of the line.

use crate::cursor::SampleCursor;
use crate::{Direction, Sample};

/// The area under the line, from the start of an interval to its latest sample.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct WeightedMean {
    pub area: f64,
    /// Where the area begins. `None` until the interval has a sample.
    pub begin: Option<u64>,
    /// The latest sample, which may precede the interval.
    pub previous: Option<Sample>,
}

impl WeightedMean {
    pub(crate) fn after(previous: Option<Sample>) -> WeightedMean {
        WeightedMean { previous, ..WeightedMean::default() }
    }

    /// Adds the next sample of the interval that begins at `start`.
    #[inline]
    pub(crate) fn add(&mut self, start: u64, sample: Sample) {
        let from = match self.previous {
            Some(previous) if self.begin.is_some() => previous,
            Some(previous) => between(previous, sample, start),
            None => sample,
        };
        self.begin.get_or_insert(from.time);
        self.area += (from.value + sample.value) * distance(from.time, sample.time) / 2.0;
        self.previous = Some(sample);
    }

    /// Returns the average from `start` to `end`. `next` is the first sample after the interval. Without samples of its own,
    /// an interval needs a neighbor on each side.
    pub(crate) fn value(mut self, start: u64, end: u64, next: Option<Sample>) -> Option<f64> {
        let previous = self.previous?;
        if let Some(next) = next {
            self.add(start, between(previous, next, end));
        }
        let (begin, last) = (self.begin?, self.previous?);
        Some(if last.time == begin { last.value } else { self.area / distance(begin, last.time) })
    }
}

fn distance(from: u64, to: u64) -> f64 {
    to.abs_diff(from) as f64
}

/// Returns the point at `time` on the line from `a` to `b`.
fn between(a: Sample, b: Sample, time: u64) -> Sample {
    if time == b.time {
        return b;
    }
    Sample { time, value: a.value + distance(a.time, time) * (b.value - a.value) / distance(a.time, b.time) }
}

/// Computes the averages of consecutive intervals. It measures only distances, so it works in both directions.
pub(crate) struct Line<I> {
    /// The samples from the start of the first interval on.
    samples: SampleCursor<I>,
    previous: Option<Sample>,
    direction: Direction,
}

impl<I: Iterator<Item = Vec<Sample>>> Line<I> {
    pub(crate) fn new(previous: Option<Sample>, batches: I, direction: Direction) -> Line<I> {
        Line { samples: SampleCursor::new(batches), previous, direction }
    }

    /// Returns the average from `low` to `high`. Only the samples up to `last` are inside the interval.
    pub(crate) fn average(&mut self, low: u64, last: u64, high: u64) -> Option<f64> {
        let is_forward = self.direction == Direction::Forward;
        let is_before = |time| if is_forward { time < low } else { time > last };
        self.samples.take_while(is_before, |samples| self.previous = samples.last().copied());
        let (start, end) = if is_forward { (low, high) } else { (high, low) };
        let mut mean = WeightedMean::after(self.previous);
        let add = |samples: &[Sample]| samples.iter().for_each(|&sample| mean.add(start, sample));
        self.samples.take_while(|time| (low..=last).contains(&time), add);
        self.previous = mean.previous;
        mean.value(start, end, self.samples.peek())
    }

    /// Returns the last sample before the latest interval, if that had none of its own.
    pub(crate) fn predecessor(&mut self) -> Option<Sample> {
        if self.direction == Direction::Forward { self.previous } else { self.samples.peek() }
    }
}
