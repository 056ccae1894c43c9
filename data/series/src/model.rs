//! A naive model of a series with rules: sorted samples, and each aggregate computed from its definition.

use crate::{Aggregator, Aggregator::*, Buckets};
use std::collections::BTreeMap;

pub(crate) type Points = BTreeMap<u64, f64>;

/// A value, and the rounding error that it may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    pub(crate) value: f64,
    pub(crate) error: f64,
}

impl Expected {
    pub(crate) fn exactly(value: f64) -> Expected {
        Expected { value, error: 0.0 }
    }

    pub(crate) fn admits(self, found: f64) -> bool {
        found == self.value
            || found.is_nan() && self.value.is_nan()
            || (found - self.value).abs() <= self.error
    }
}

/// Adds values without rounding, by keeping partial sums that do not overlap.
fn exact_sum(values: impl Iterator<Item = f64>) -> f64 {
    let mut parts: Vec<f64> = Vec::new();
    for mut value in values {
        parts.retain_mut(|part| {
            let (large, small) = if value.abs() > part.abs() { (value, *part) } else { (*part, value) };
            value = large + small;
            *part = small - (value - large);
            *part != 0.0
        });
        parts.push(value);
    }
    parts.iter().sum()
}

fn size_of_all(values: impl Iterator<Item = f64>) -> f64 {
    values.map(f64::abs).fold(0.0, f64::max)
}

/// Returns the aggregate of values in the order of their times, if there are any that it uses.
pub(crate) fn aggregate(aggregator: Aggregator, all: &[f64]) -> Option<Expected> {
    let numbers = Vec::from_iter(all.iter().copied().filter(|value| !value.is_nan()));
    let used = match aggregator {
        CountAll => all.len(),
        CountNan => all.len() - numbers.len(),
        _ => numbers.len(),
    };
    let (count, values) = ((used > 0).then_some(used as f64)?, numbers.iter().copied());
    let (min, max) = (values.clone().fold(f64::MAX, f64::min), values.clone().fold(f64::MIN, f64::max));
    let sum = exact_sum(values.clone());
    let deviation = |divisor: f64| {
        let shifted = values.clone().map(|value| (value - min) / (max - min));
        let mean = exact_sum(shifted.clone()) / count;
        let squares = exact_sum(shifted.map(|value| (value - mean).powi(2)));
        if max == min { 0.0 } else { (squares / divisor).sqrt() * (max - min) }
    };
    let value = match aggregator {
        Count | CountAll | CountNan => count,
        Min => min,
        Max => max,
        Range => max - min,
        First => numbers[0],
        Last => numbers[used - 1],
        Sum => sum,
        Avg | Twa => sum / count,
        StdP => deviation(count),
        StdS => deviation(count - 1.0),
        VarP => deviation(count).powi(2),
        VarS => deviation(count - 1.0).powi(2),
    };
    let error = match aggregator {
        Sum | Avg => 1e-9 * value.abs() + 1e-26 * size_of_all(values),
        StdP | StdS | VarP | VarS => 1e-9 * value,
        _ => 0.0,
    };
    Some(Expected { value, error })
}

/// Returns the mean height, from `low` to `high`, of the line through all numbers.
pub(crate) fn weighted_mean(points: &Points, low: u64, high: u64) -> Option<Expected> {
    let numbers = |(&time, &value): (&u64, &f64)| (!value.is_nan()).then_some((time, value));
    let before = points.range(..low).rev().find_map(numbers);
    let after = points.range(high + 1..).find_map(numbers);
    let line =
        Vec::from_iter(before.into_iter().chain(points.range(low..=high).filter_map(numbers)).chain(after));
    let (low, high) = (low.max(line.first()?.0), high.min(line.last()?.0));
    let height = |time: u64| {
        let at = line.partition_point(|point| point.0 < time);
        let (right, left) = (line[at], line[at.saturating_sub(1)]);
        if right.0 == time {
            return right.1;
        }
        (left.1 * (right.0 - time) as f64 + right.1 * (time - left.0) as f64) / (right.0 - left.0) as f64
    };
    (low <= high).then_some(())?;
    let inner = line.iter().map(|point| point.0).filter(|&time| low < time && time < high);
    let corners = Vec::from_iter([low].into_iter().chain(inner).chain([high]));
    let areas =
        corners.windows(2).map(|pair| (height(pair[0]) + height(pair[1])) / 2.0 * (pair[1] - pair[0]) as f64);
    let value = if low == high { height(low) } else { exact_sum(areas) / (high - low) as f64 };
    Some(Expected { value, error: 1e-12 * size_of_all(line.iter().map(|point| point.1)) })
}

/// Returns the first and last time of the bucket that contains `time`.
pub(crate) fn bucket_of(Buckets { duration, alignment }: Buckets, time: u64) -> (u64, u64) {
    let start = time as i64 - (time as i64 - alignment as i64).rem_euclid(duration as i64);
    (start.max(0) as u64, (start + duration as i64 - 1) as u64)
}

/// Returns the result of a rule for one bucket.
pub(crate) fn compacted(
    points: &Points,
    aggregator: Aggregator,
    (start, end): (u64, u64),
) -> Option<Expected> {
    let plain = aggregate(aggregator, &Vec::from_iter(points.range(start..=end).map(|(_, &value)| value)))?;
    if aggregator == Twa { weighted_mean(points, start, end + 1) } else { Some(plain) }
}

/// Returns the rows of an aggregation from `from` to `to`, oldest first.
pub(crate) fn rows(
    points: &Points,
    (from, to): (u64, u64),
    (aggregators, buckets): (&[Aggregator], Buckets),
    with_empty: bool,
) -> Vec<(u64, Vec<Expected>)> {
    let Some((&first, &last)) = points.keys().next().zip(points.keys().next_back()) else {
        return Vec::new();
    };
    let (mut rows, mut time) = (Vec::new(), from.max(first));
    while time <= to.min(last) {
        let (start, end) = bucket_of(buckets, time);
        let low = start.max(from);
        let values = Vec::from_iter(points.range(low..=end.min(to)).map(|(_, &value)| value));
        let cell = |&aggregator: &Aggregator| {
            let earlier = || points.range(..low).rev().map(|(_, &value)| value).find(|value| !value.is_nan());
            let found = match (aggregator, aggregate(aggregator, &values)) {
                (Twa, None) if earlier().is_none() => None,
                (Twa, _) => weighted_mean(points, low, to.min(end + 1)),
                (Last, None) => earlier().map(Expected::exactly),
                (Sum | Count | CountAll | CountNan, None) => Some(Expected::exactly(0.0)),
                (_, found) => found,
            };
            found.unwrap_or(Expected::exactly(f64::NAN))
        };
        if with_empty || aggregators.iter().any(|&aggregator| aggregate(aggregator, &values).is_some()) {
            rows.push((start, aggregators.iter().map(cell).collect()));
        }
        time = end + 1;
    }
    rows
}

/// A series that forgets nothing. Its retention only hides samples.
#[derive(Clone, Default)]
pub(crate) struct Model<T> {
    pub(crate) retention: u64,
    pub(crate) visible: BTreeMap<u64, T>,
    pub(crate) expired: BTreeMap<u64, T>,
}

impl<T: Copy> Model<T> {
    pub(crate) fn earliest_time(&self) -> u64 {
        let last = self.visible.keys().next_back().filter(|_| self.retention > 0);
        last.map_or(0, |last| last.saturating_sub(self.retention))
    }

    pub(crate) fn expire(&mut self) {
        let kept = self.visible.split_off(&self.earliest_time());
        self.expired.extend(std::mem::replace(&mut self.visible, kept));
    }

    pub(crate) fn history(&self) -> BTreeMap<u64, T> {
        self.expired.iter().chain(&self.visible).map(|(&time, &value)| (time, value)).collect()
    }
}
