//! The value types of metrics.

use super::declare::{MetricDescriptor, MetricValue, MetricVisitor, RowValue};
use config::text_of;
use os::breaks_line;
use serde::Serialize;
use std::fmt::{self, Display};

/// Implements [`RowValue`] for the listed types. `$value` is an expression that converts `$this` to a [`MetricValue`].
macro_rules! shown {
    ($($type:ty),* => |$this:ident| $value:expr) => {$(
        impl RowValue for $type {
            fn show_as(&self, metric: &'static MetricDescriptor, view: &mut dyn MetricVisitor) {
                let $this = self;
                view.metric(metric, $value);
            }
        }
    )*};
}

shown!(bool, u8, u16, u32, u64, i64 => |number| MetricValue::Integer(i128::from(*number)));
shown!(i128 => |number| MetricValue::Integer(*number));
shown!(usize => |number| MetricValue::Integer(*number as i128));
shown!(&'static str, String, Percent, HumanBytes => |text| MetricValue::Text(text));
shown!(HealthStatus => |status| MetricValue::Status { word: status.word, is_good: status.is_good });
shown!(NamedCounters => |counts| MetricValue::Named(&counts.0));
shown!(Percentiles => |percentiles| MetricValue::Percentiles(percentiles));
shown!(Histogram => |histogram| MetricValue::Histogram(histogram));

/// A number displayed with `DECIMALS` decimal places.
#[derive(Clone, Copy, Serialize)]
pub struct Decimal<const DECIMALS: usize>(pub f64);

impl<const DECIMALS: usize> RowValue for Decimal<DECIMALS> {
    fn show_as(&self, metric: &'static MetricDescriptor, view: &mut dyn MetricVisitor) {
        view.metric(metric, MetricValue::Decimal { number: self.0, decimals: DECIMALS });
    }
}

/// A number with a fixed count of decimal places. Integer arithmetic formats it several times faster than `{:.2}` does.
pub(crate) struct Fixed {
    pub number: f64,
    pub decimals: usize,
}

impl Fixed {
    pub(crate) fn write_to(self, out: &mut impl fmt::Write) -> fmt::Result {
        /// Below this, the scaled number keeps enough of its fraction to be rounded.
        const SCALED_MAX: f64 = 1e12;
        let Fixed { number, decimals } = self;
        let unit = 10_u64.pow(decimals as u32);
        let scaled = (number * unit as f64).round_ties_even();
        if decimals == 0 || !(0.0..SCALED_MAX).contains(&number) || scaled >= SCALED_MAX {
            return write!(out, "{number:.decimals$}");
        }
        let mut digits = itoa::Buffer::new();
        out.write_str(digits.format(scaled as u64 / unit))?;
        out.write_char('.')?;
        // The added unit keeps the leading zeros.
        out.write_str(&digits.format(unit + scaled as u64 % unit)[1..])
    }
}

/// A percentage, formatted like `12.50%`.
#[derive(Clone, Copy, Serialize)]
pub struct Percent(pub f64);

impl Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Fixed { number: self.0, decimals: 2 }.write_to(f)?;
        f.write_str("%")
    }
}

/// A size in bytes, formatted like `894.89K` with the largest unit that gives a value of at least 1.
#[derive(Clone, Copy)]
pub struct HumanBytes(pub u64);

impl Display for HumanBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 5] = ["K", "M", "G", "T", "P"];
        if self.0 < 1024 {
            return write!(f, "{}B", self.0);
        }
        let power = (self.0.ilog2() / 10).min(UNITS.len() as u32);
        Fixed { number: self.0 as f64 / (1u64 << (10 * power)) as f64, decimals: 2 }.write_to(f)?;
        f.write_str(UNITS[power as usize - 1])
    }
}

impl Serialize for HumanBytes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A health status, with the word that INFO shows for it.
#[derive(Clone, Copy, Serialize)]
#[serde(transparent)]
pub struct HealthStatus {
    pub word: &'static str,
    #[serde(skip)]
    pub is_good: bool,
}

impl HealthStatus {
    pub fn new(is_good: bool, good: &'static str, bad: &'static str) -> HealthStatus {
        HealthStatus { word: if is_good { good } else { bad }, is_good }
    }

    pub fn ok_or_err(is_ok: bool) -> HealthStatus {
        HealthStatus::new(is_ok, "ok", "err")
    }
}

/// A list of named counters.
pub struct NamedCounters(pub Vec<(String, u64)>);

impl Serialize for NamedCounters {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, count)| (name, count)))
    }
}

/// A command's call count and total execution time.
#[derive(Clone, Copy, Default, Serialize)]
pub struct CallTotals {
    pub calls: u64,
    pub usec: u64,
}

/// A command's latency percentiles.
#[derive(Serialize)]
pub struct Percentiles {
    /// Pairs of a percentile and its latency in microseconds.
    pub usec: Vec<(f64, f64)>,
    #[serde(skip)]
    pub total: CallTotals,
}

/// A command's latency distribution.
#[derive(Serialize)]
pub struct Histogram {
    /// Cumulative buckets: an upper bound in microseconds, and the number of calls within it.
    pub buckets: Vec<(u64, u64)>,
    #[serde(flatten)]
    pub total: CallTotals,
}

/// Sanitizes client-supplied text for use in an INFO field name. As in Redis, special characters are replaced with `_`.
pub(crate) fn safe_name(text: &[u8]) -> String {
    text_of(text).replace(|c| matches!(c, ':' | '#') || breaks_line(c), "_")
}

#[cfg(test)]
mod tests {
    use super::{Fixed, HumanBytes};

    #[test]
    fn fixed_numbers_are_rounded_as_by_printf() {
        for number in [0.0, 0.004, 0.05, 1.125, 1.375, 9.999, 1234.5678, -2.5, 1e15, f64::INFINITY] {
            for decimals in [0, 2, 3, 6] {
                let mut text = String::new();
                Fixed { number, decimals }.write_to(&mut text).unwrap();
                assert_eq!(text, format!("{number:.decimals$}"));
            }
        }
    }

    #[test]
    fn bytes_are_formatted_as_by_redis() {
        for (bytes, text) in
            [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (916_368, "894.89K"), (25_276_510_208, "23.54G")]
        {
            assert_eq!(HumanBytes(bytes).to_string(), text);
        }
    }
}
