//! Converts between Unix times in seconds and dates in UTC.

use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Days, NaiveDate, Utc};

pub(super) const DEFAULT_FORMAT: &[u8] = b"%FT%TZ";
const FORMAT_MAX_BYTES: usize = 1024;

pub(super) fn date(seconds: f64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(seconds.is_finite().then_some(seconds as i64)?, 0)
}

fn items(format: &[u8]) -> Option<StrftimeItems<'_>> {
    str::from_utf8(format).ok().filter(|format| format.len() <= FORMAT_MAX_BYTES).map(StrftimeItems::new)
}

/// Formats a Unix time in UTC, like C's `strftime`.
pub(super) fn format(seconds: f64, format: &[u8]) -> Option<Vec<u8>> {
    let mut text = String::new();
    date(seconds)?.format_with_items(items(format)?).write_to(&mut text).ok()?;
    (!text.is_empty()).then(|| text.into_bytes())
}

/// Parses a date into a Unix time, like C's `strptime` followed by `timegm`. Missing parts default to those of a zeroed
/// `struct tm` (year 1900, January, day 0), and time zones are ignored.
pub(super) fn parse(text: &[u8], format: &[u8]) -> Option<f64> {
    let mut parts = Parsed::new();
    parse_and_remainder(&mut parts, str::from_utf8(text).ok()?, items(format)?).ok()?;
    if let Some(seconds) = parts.timestamp() {
        return Some(seconds as f64);
    }
    let day = parts.to_naive_date().ok().or_else(|| {
        let century = |year| parts.year_div_100().unwrap_or(if year < 69 { 20 } else { 19 });
        let year = parts.year().or(parts.year_mod_100().map(|year| 100 * century(year) + year));
        let month = NaiveDate::from_ymd_opt(year.unwrap_or(1900), parts.month().unwrap_or(1), 1)?;
        month.checked_add_days(Days::new(parts.day().unwrap_or(0).into()))?.pred_opt()
    })?;
    let hour = 12 * parts.hour_div_12().unwrap_or(0) + parts.hour_mod_12().unwrap_or(0);
    let minute = day.and_hms_opt(hour, parts.minute().unwrap_or(0), 0)?.and_utc();
    Some(minute.timestamp() as f64 + f64::from(parts.second().unwrap_or(0)))
}
