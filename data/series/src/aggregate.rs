//! The functions that reduce a bucket to one value.

use crate::Sample;
use crate::spread::Spread;
use Aggregator::*;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Aggregator {
    Min,
    Max,
    Sum,
    Avg,
    Count,
    First,
    Last,
    Range,
    StdP,
    StdS,
    VarP,
    VarS,
    /// The time-weighted average. It also depends on the neighbors of a bucket: see [`WeightedMean`](crate::WeightedMean).
    Twa,
    CountNan,
    CountAll,
}

impl Aggregator {
    /// In the order of their numbers in RDB files.
    pub const ALL: [Aggregator; 15] =
        [Min, Max, Sum, Avg, Count, First, Last, Range, StdP, StdS, VarP, VarS, Twa, CountNan, CountAll];

    pub fn name(self) -> &'static str {
        const NAMES: [&str; Aggregator::ALL.len()] = [
            "min", "max", "sum", "avg", "count", "first", "last", "range", "std.p", "std.s", "var.p",
            "var.s", "twa", "countnan", "countall",
        ];
        NAMES[self as usize]
    }

    pub(crate) fn named(name: &[u8]) -> Option<Aggregator> {
        Aggregator::ALL.into_iter().find(|known| known.name().as_bytes().eq_ignore_ascii_case(name))
    }

    pub(crate) fn is_count(self) -> bool {
        matches!(self, Count | CountNan | CountAll)
    }

    /// Whether a sample with this value can be part of the result.
    pub(crate) fn uses(self, value: f64) -> bool {
        self == CountAll || value.is_nan() == (self == CountNan)
    }

    pub(crate) fn is_spread(self) -> bool {
        matches!(self, StdP | StdS | VarP | VarS)
    }

    /// Returns what becomes of a `stored` result, if that of its latest samples changes from `old` to `new`. Most aggregators
    /// would need the earlier samples for that, and keep the stored result.
    pub(crate) fn amend(self, stored: f64, old: Option<f64>, new: Option<f64>) -> f64 {
        match self {
            Min => new.map_or(stored, |new| new.min(stored)),
            Max => new.map_or(stored, |new| new.max(stored)),
            Last => new.unwrap_or(stored),
            Sum | Count | CountNan | CountAll => stored + (new.unwrap_or(0.0) - old.unwrap_or(0.0)),
            _ => stored,
        }
    }

    /// Returns the value of a bucket without samples, if there is a meaningful one.
    pub(crate) fn of_nothing(self) -> Option<f64> {
        (self.is_count() || self == Sum).then_some(0.0)
    }
}

/// A factor that keeps any sum of finite values finite, so that their average exists.
pub const OVERFLOW_SCALE: f64 = 1.0 / (1u64 << 63) as f64;
/// The relative error up to which the result of Redis' formula is reported, so that the last digits agree with Redis.
const TOLERANCE: f64 = 1e-10;

/// The [`Totals`] that some aggregators use, besides the counts and the first and last value.
#[derive(Clone, Copy)]
pub(crate) struct Needs {
    extremes: bool,
    sums: bool,
    squares: bool,
}

impl Needs {
    #[inline]
    pub(crate) fn of(aggregators: &[Aggregator]) -> Needs {
        let squares = aggregators.iter().any(|it| it.is_spread());
        Needs {
            extremes: aggregators.iter().any(|it| matches!(it, Min | Max | Range)),
            sums: squares || aggregators.iter().any(|it| matches!(it, Sum | Avg)),
            squares,
        }
    }
}

/// What all aggregators need to know about some values. Only `nans` includes NaN.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Totals {
    pub count: u64,
    pub nans: u64,
    pub sum: f64,
    /// What rounding has taken from the sum.
    pub sum_error: f64,
    /// The sum times [`OVERFLOW_SCALE`].
    pub scaled_sum: f64,
    pub squares: f64,
    pub min: f64,
    pub max: f64,
    pub first: f64,
    pub last: f64,
    /// `None` unless an aggregator needs it, and in Redis' format.
    pub spread: Option<Spread>,
}

impl Default for Totals {
    fn default() -> Totals {
        let (min, max) = (f64::INFINITY, f64::NEG_INFINITY);
        Totals {
            count: 0,
            nans: 0,
            sum: 0.0,
            sum_error: 0.0,
            scaled_sum: 0.0,
            squares: 0.0,
            min,
            max,
            first: f64::NAN,
            last: f64::NAN,
            spread: None,
        }
    }
}

impl Totals {
    /// The count of a state that was saved without one. It exceeds any real count.
    pub const UNKNOWN_COUNT: u64 = 1 << 62;

    pub(crate) fn for_all(aggregators: &[Aggregator]) -> Totals {
        Totals {
            spread: aggregators.iter().any(|it| it.is_spread()).then(Spread::default),
            ..Totals::default()
        }
    }

    #[inline]
    fn add_to_sum(&mut self, value: f64) {
        // Knuth's TwoSum.
        let sum = self.sum + value;
        let added = sum - self.sum;
        self.sum_error += (self.sum - (sum - added)) + (value - added);
        self.sum = sum;
    }

    /// Adds the values of samples. Totals that are not in `needs` become meaningless.
    ///
    /// The sums are added in order, so that they agree with Redis to the last bit.
    #[inline(always)]
    pub(crate) fn add_all(&mut self, samples: &[Sample], needs: Needs) {
        let values = samples.iter().map(|sample| sample.value);
        let numbers = values.clone().filter(|value| !value.is_nan());
        if self.count == 0 {
            self.first = numbers.clone().next().unwrap_or(self.first);
        }
        self.last = numbers.clone().next_back().unwrap_or(self.last);
        let count = numbers.clone().count() as u64;
        self.count += count;
        self.nans += samples.len() as u64 - count;
        if needs.extremes {
            for value in values {
                self.min = if value < self.min { value } else { self.min };
                self.max = if value > self.max { value } else { self.max };
            }
        }
        if needs.sums {
            for value in numbers.clone() {
                self.add_to_sum(value);
                self.scaled_sum += value * OVERFLOW_SCALE;
            }
        }
        if needs.squares {
            let mut spread = self.spread;
            for value in numbers {
                self.squares += value * value;
                spread.iter_mut().for_each(|spread| spread.add(value));
            }
            self.spread = spread;
        }
    }

    /// Returns the number of values that `aggregator` uses.
    pub fn count_for(&self, aggregator: Aggregator) -> u64 {
        match aggregator {
            CountNan => self.nans,
            CountAll => self.count + self.nans,
            _ => self.count,
        }
    }

    /// Returns `None` if there are no values for `aggregator`. Without times, `Twa` is the plain average.
    pub(crate) fn value(&self, aggregator: Aggregator) -> Option<f64> {
        let (plain, count) = (self.plain_value(aggregator)?, self.count as f64);
        let deviation =
            |divisor| self.spread.filter(|_| self.count > 1).map(|it| it.deviation(count, divisor));
        let precise = match aggregator {
            Sum if self.sum.is_infinite() => Some(self.scaled_sum / OVERFLOW_SCALE),
            Sum => Some(self.sum + self.sum_error),
            Avg => Some((self.sum + self.sum_error) / count),
            StdP => deviation(count),
            StdS => deviation(count - 1.0),
            VarP => deviation(count).map(|it| it * it),
            VarS => deviation(count - 1.0).map(|it| it * it),
            _ => None,
        };
        let is_close = |precise: f64| (plain / precise - 1.0).abs() <= TOLERANCE || plain == precise;
        Some(precise.filter(|&precise| !precise.is_nan() && !is_close(precise)).unwrap_or(plain))
    }

    /// Like [`Totals::value`], with Redis' formulas. They lose all digits if large terms cancel.
    pub(crate) fn plain_value(&self, aggregator: Aggregator) -> Option<f64> {
        let count = Some(self.count_for(aggregator)).filter(|&count| count > 0)? as f64;
        // Rounding can make the spread negative.
        let variance = |divisor: f64| {
            let mean = self.sum / count;
            let spread = (self.squares - 2.0 * self.sum * self.sum / count + mean * mean * count) / count;
            if self.count == 1 || spread < 0.0 {
                0.0
            } else if divisor == count {
                spread
            } else {
                spread * count / divisor
            }
        };
        Some(match aggregator {
            Min => self.min,
            Max => self.max,
            Sum => self.sum,
            Avg | Twa if self.sum.is_infinite() => self.scaled_sum / count / OVERFLOW_SCALE,
            Avg | Twa => self.sum / count,
            Count | CountNan | CountAll => count,
            First => self.first,
            Last => self.last,
            Range => self.max - self.min,
            StdP => variance(count).sqrt(),
            StdS => variance(count - 1.0).sqrt(),
            VarP => variance(count),
            VarS => variance(count - 1.0),
        })
    }
}
