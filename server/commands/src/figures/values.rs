//! The types that a figure can have.

use super::declare::{Figure, Shown, Value, View};
use config::text_of;
use os::breaks_line;
use serde::Serialize;
use std::fmt::{self, Display};

/// Implements [`Shown`] for types, with an expression that converts `$this` to a [`Value`].
macro_rules! shown {
    ($($type:ty),* => |$this:ident| $value:expr) => {$(
        impl Shown for $type {
            fn show_as(&self, figure: &'static Figure, view: &mut dyn View) {
                let $this = self;
                view.figure(figure, $value);
            }
        }
    )*};
}

shown!(bool, u8, u16, u32, u64, i64 => |number| Value::Integer(i128::from(*number)));
shown!(i128 => |number| Value::Integer(*number));
shown!(usize => |number| Value::Integer(*number as i128));
shown!(&'static str, String, Percent, HumanBytes => |text| Value::Text(text));
shown!(Status => |status| Value::Status { word: status.word, is_good: status.is_good });
shown!(Counts => |counts| Value::Named(&counts.0));
shown!(Percentiles => |percentiles| Value::Percentiles(percentiles));
shown!(Histogram => |histogram| Value::Histogram(histogram));

/// A number that is shown with this many decimals.
#[derive(Clone, Copy, Serialize)]
pub struct Decimal<const DECIMALS: usize>(pub f64);

impl<const DECIMALS: usize> Shown for Decimal<DECIMALS> {
    fn show_as(&self, figure: &'static Figure, view: &mut dyn View) {
        view.figure(figure, Value::Decimal { number: self.0, decimals: DECIMALS });
    }
}

/// A number that is shown as in `12.50%`.
#[derive(Clone, Copy, Serialize)]
pub struct Percent(pub f64);

impl Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2}%", self.0)
    }
}

/// Bytes that are shown as in `894.89K`, with the largest unit that gives 1 or more.
#[derive(Clone, Copy)]
pub struct HumanBytes(pub u64);

impl Display for HumanBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 5] = ["K", "M", "G", "T", "P"];
        if self.0 < 1024 {
            return write!(f, "{}B", self.0);
        }
        let power = (self.0.ilog2() / 10).min(UNITS.len() as u32);
        write!(f, "{:.2}{}", self.0 as f64 / (1u64 << (10 * power)) as f64, UNITS[power as usize - 1])
    }
}

impl Serialize for HumanBytes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Something that is good or bad, with its word in INFO.
#[derive(Clone, Copy, Serialize)]
#[serde(transparent)]
pub struct Status {
    pub word: &'static str,
    #[serde(skip)]
    pub is_good: bool,
}

impl Status {
    pub fn new(is_good: bool, good: &'static str, bad: &'static str) -> Status {
        Status { word: if is_good { good } else { bad }, is_good }
    }

    pub fn ok_or_err(is_ok: bool) -> Status {
        Status::new(is_ok, "ok", "err")
    }
}

/// Numbers with names.
pub struct Counts(pub Vec<(String, u64)>);

impl Serialize for Counts {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, count)| (name, count)))
    }
}

/// The number of calls of a command, and their total running time.
#[derive(Clone, Copy, Default, Serialize)]
pub struct Total {
    pub calls: u64,
    pub usec: u64,
}

/// Percentiles of the running time of a command.
#[derive(Serialize)]
pub struct Percentiles {
    /// A percentage of the calls, and the microseconds that they took at most.
    pub usec: Vec<(f64, f64)>,
    #[serde(skip)]
    pub total: Total,
}

/// The distribution of the running time of a command.
#[derive(Serialize)]
pub struct Histogram {
    /// Microseconds, and the number of calls that took at most this time.
    pub buckets: Vec<(u64, u64)>,
    #[serde(flatten)]
    pub total: Total,
}

/// Returns text of a client as a part of a field's name. As in Redis, `_` replaces what has a meaning in INFO.
pub(crate) fn safe_name(text: &[u8]) -> String {
    text_of(text).replace(|c| matches!(c, ':' | '#') || breaks_line(c), "_")
}

#[cfg(test)]
mod tests {
    use super::HumanBytes;

    #[test]
    fn bytes_are_formatted_as_by_redis() {
        for (bytes, text) in
            [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (916_368, "894.89K"), (25_276_510_208, "23.54G")]
        {
            assert_eq!(HumanBytes(bytes).to_string(), text);
        }
    }
}
