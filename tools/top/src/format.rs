//! Formats numbers in at most five characters, and fits text into columns.

use chrono::DateTime;
use ratatui::text::Span;
use unicode_truncate::UnicodeTruncateStr;

/// Formats a count, such as `999`, `12.3k` or `1.2M`.
pub(crate) fn count(number: f64) -> String {
    scaled(number, 1000.0, ["", "k", "M", "G", "T", "P", "E"])
}

/// Formats a size, such as `512B` or `1.5M`. Units are powers of 1024, as in INFO.
pub(crate) fn bytes(number: f64) -> String {
    scaled(number, 1024.0, ["B", "K", "M", "G", "T", "P", "E"])
}

fn scaled(mut number: f64, factor: f64, units: [&str; 7]) -> String {
    let mut unit = 0;
    while number >= 999.5 && unit + 1 < units.len() {
        number /= factor;
        unit += 1;
    }
    let decimals = usize::from(unit > 0 && number < 99.95);
    format!("{number:.decimals$}{}", units[unit])
}

/// Formats a fraction as a percentage.
pub(crate) fn percent(share: f64) -> String {
    let decimals = usize::from(share < 0.9995);
    format!("{:.decimals$}%", share * 100.0)
}

/// Formats a latency, such as `0.4us`, `16us`, `1.2ms` or `3.0s`.
pub(crate) fn micros(us: f64) -> String {
    let (number, unit) = match us {
        ..999.5 => (us, "us"),
        ..999_500.0 => (us / 1e3, "ms"),
        _ => (us / 1e6, "s"),
    };
    let decimals = usize::from(number < 9.95 && (unit != "us" || number.fract() != 0.0));
    format!("{number:.decimals$}{unit}")
}

/// Formats a duration, such as `59s`, `90m`, `36h` or `12d`.
pub(crate) fn seconds(seconds: f64) -> String {
    match seconds as u64 {
        s @ ..120 => format!("{s}s"),
        s @ ..7200 => format!("{}m", s / 60),
        s @ ..172_800 => format!("{}h", s / 3600),
        s => format!("{}d", s / 86_400),
    }
}

/// Formats the time of day in UTC, to match the server logs.
pub(crate) fn time_of_day(unix_s: u64) -> String {
    DateTime::from_timestamp(unix_s as i64, 0).unwrap_or_default().format("%T").to_string()
}

/// Escapes control characters, as well as invisible Unicode characters that can reorder or hide the surrounding text.
pub(crate) fn visible(text: &str) -> String {
    let mut out = String::new();
    for c in client::printable(text).chars() {
        match c {
            '\u{ad}'
            | '\u{61c}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}' => out.extend(c.escape_unicode()),
            _ => out.push(c),
        }
    }
    out
}

/// Returns the display width of `text` in terminal columns.
pub(crate) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Truncates `text` to `columns`, ending it with `…` if anything was removed.
pub(crate) fn cut(text: &str, columns: usize) -> String {
    match columns {
        _ if width(text) <= columns => text.to_owned(),
        0 => String::new(),
        _ => format!("{}…", text.unicode_truncate(columns - 1).0),
    }
}

/// Wraps `text` into lines, breaking at spaces where possible.
pub(crate) fn wrap(text: &str, columns: usize) -> Vec<String> {
    let options = textwrap::Options::new(columns.max(2)).word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::wrap(text, options).into_iter().map(String::from).collect()
}

/// Draws a sparkline, scaled to the highest value. Missing values are blank.
pub(crate) fn bars(values: impl Iterator<Item = Option<f64>> + Clone) -> String {
    const BARS: [char; 7] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇'];
    // Use a minimum scale, so that an idle node's few commands do not look like load.
    let highest = values.clone().flatten().fold(20.0, f64::max);
    values.map(|value| value.map_or(' ', |value| BARS[(value / highest * 6.0).round() as usize])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_take_at_most_five_characters() {
        assert_eq!([0.0, 999.0, 999.6, 99_960.0, 1.25e9].map(count), ["0", "999", "1.0k", "100k", "1.2G"]);
        assert_eq!(
            [999.0, 1000.0, 1_572_864.0, u64::MAX as f64].map(bytes),
            ["999B", "1.0K", "1.5M", "16.0E"]
        );
        assert_eq!([0.0, 0.9994, 0.9996, 2.5].map(percent), ["0.0%", "99.9%", "100%", "250%"]);
        assert_eq!([0.42, 8.0, 528.0, 1056.0, 3e6].map(micros), ["0.4us", "8us", "528us", "1.1ms", "3.0s"]);
        assert_eq!([119.0, 120.0, 7200.0, 1e6].map(seconds), ["119s", "2m", "2h", "11d"]);
    }

    #[test]
    fn texts_are_measured_in_columns() {
        assert_eq!(
            [cut("日本語", 6), cut("日本語", 5), cut("日本語", 4), cut("a", 0)],
            ["日本語", "日本…", "日…", ""]
        );
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap("a 日本語", 0), ["a", "日", "本", "語"]);
    }

    #[test]
    fn invisible_characters_are_escaped() {
        assert_eq!(visible("é\x1b[2J\u{202e}\u{9b}"), r"é\x1b[2J\u{202e}\xc2\x9b");
    }
}
