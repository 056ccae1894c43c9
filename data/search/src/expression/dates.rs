//! Converts between Unix times in seconds and dates in UTC.

use jiff::civil::Date;
use jiff::fmt::strtime::{BrokenDownTime, Config, PosixCustom};
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan};

pub(super) const DEFAULT_FORMAT: &[u8] = b"%FT%TZ";
const FORMAT_MAX_BYTES: usize = 1024;

fn timestamp(seconds: f64) -> Option<Timestamp> {
    Timestamp::from_second(seconds.is_finite().then_some(seconds as i64)?).ok()
}

pub(super) fn date(seconds: f64) -> Option<Date> {
    Some(Offset::UTC.to_datetime(timestamp(seconds)?).date())
}

fn checked(format: &[u8]) -> Option<&[u8]> {
    (format.len() <= FORMAT_MAX_BYTES).then_some(format)
}

/// Formats a Unix time in UTC, like C's `strftime`.
pub(super) fn format(seconds: f64, format: &[u8]) -> Option<Vec<u8>> {
    let config = Config::new().custom(PosixCustom::new()).lenient(true);
    let time = timestamp(seconds)?.to_zoned_datetime(TimeZone::UTC);
    let text = BrokenDownTime::from(&time).to_string_with_config(&config, checked(format)?).ok()?;
    (!text.is_empty()).then(|| text.into_bytes())
}

/// Parses a date into a Unix time, like C's `strptime` followed by `timegm`. Missing parts default to those of a zeroed
/// `struct tm` (year 1900, January, day 0), and time zones are ignored.
pub(super) fn parse(text: &[u8], format: &[u8]) -> Option<f64> {
    let (parts, _) = BrokenDownTime::parse_prefix(without_locale(checked(format)?), text).ok()?;
    if let Some(time) = parts.timestamp() {
        return Some(time.as_second() as f64);
    }
    let day = parts.to_date().ok().or_else(|| {
        let month = Date::new(parts.year().unwrap_or(1900), parts.month().unwrap_or(1), 1).ok()?;
        month.checked_add((parts.day().unwrap_or(0) - 1).days()).ok()
    })?;
    let [hour, minute, second] =
        [parts.hour(), parts.minute(), parts.second()].map(Option::unwrap_or_default);
    Some(Offset::UTC.to_timestamp(day.at(hour, minute, second, 0)).ok()?.as_second() as f64)
}

/// Replaces the conversions that depend on the locale, which `jiff` does not parse, with their meaning in the C locale.
fn without_locale(format: &[u8]) -> Vec<u8> {
    let (mut result, mut is_conversion) = (Vec::new(), false);
    for byte in format {
        result.extend_from_slice(match (is_conversion, byte) {
            (true, b'c') => b"a %b %e %T %Y",
            (true, b'r') => b"I:%M:%S %p",
            (true, b'x') => b"D",
            (true, b'X') => b"T",
            (true, b'Z') => b"Q",
            _ => std::slice::from_ref(byte),
        });
        is_conversion = !is_conversion && *byte == b'%';
    }
    result
}
