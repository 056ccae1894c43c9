//! Log line formats (`log-format`, `log-timestamp-format`).

use super::Level;
use crate::text::one_line;
use chrono::{DateTime, SecondsFormat, Utc};
use config::{LogFormat, LogTimestamps};
use serde_json::Value;
use std::fmt;
use tracing::field::{Field, Visit};

/// The fields of a `tracing` event. Integers are kept as numbers, and all other values are converted to strings.
#[derive(Default)]
pub(super) struct EventFields {
    pub message: String,
    pub others: Vec<(&'static str, Value)>,
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message = value.to_owned(),
            name => self.others.push((name, value.into())),
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.push((field.name(), value.into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.others.push((field.name(), value.into()));
    }
}

/// A log message and its metadata.
pub(super) struct LogLine<'a> {
    pub now_ms: i64,
    /// The letter of a [`ProcessRole`](super::ProcessRole).
    pub role: char,
    pub level: Level,
    pub message: &'a str,
    pub fields: &'a [(&'static str, Value)],
}

impl LogLine<'_> {
    pub(super) fn text(&self, format: LogFormat, timestamps: LogTimestamps) -> String {
        let time = match timestamps {
            LogTimestamps::Legacy => timestamp(self.now_ms),
            LogTimestamps::Iso8601 => iso_timestamp(self.now_ms).replace('Z', "+00:00"),
            LogTimestamps::Milliseconds => self.now_ms.to_string(),
        };
        let pid = std::process::id();
        let role = self.role_name();
        let level = self.level;
        match format {
            LogFormat::Legacy => {
                let mark = [".", "-", "*", "#"][self.level as usize];
                format!("{pid}:{} {time} {mark} {}\n", self.role, one_line(self.message))
            }
            LogFormat::Logfmt => {
                let message = one_line(self.message).replace('"', "'");
                // Add a space after a trailing backslash, which would otherwise escape the closing quote.
                let space = if message.ends_with('\\') { " " } else { "" };
                format!(
                    "pid={pid} role={role} timestamp=\"{time}\" level={level} message=\"{message}{space}\"\n"
                )
            }
            LogFormat::Json => {
                let message = Value::from(self.message);
                let fields =
                    String::from_iter(self.fields.iter().map(|(name, value)| format!(",\"{name}\":{value}")));
                format!(
                    r#"{{"pid":{pid},"role":"{role}","timestamp":"{time}","level":"{level}","message":{message}{fields}}}"#
                ) + "\n"
            }
        }
    }

    /// Formats the line for `BALAS_LOG_FORMAT=json`.
    pub(crate) fn json_with_time_ms(&self) -> String {
        let mut line = serde_json::json!({
            "time_ms": self.now_ms,
            "pid": std::process::id(),
            "role": self.role.to_string(),
            "level": self.level.to_string(),
            "message": self.message,
        });
        self.fields.iter().for_each(|(name, value)| line[*name] = value.clone());
        format!("{line}\n")
    }

    fn role_name(&self) -> &'static str {
        match self.role {
            'S' => "replica",
            'X' => "sentinel",
            _ => "primary",
        }
    }
}

/// Formats a time in ISO 8601, such as `2026-11-20T10:04:06.123Z`.
pub fn iso_timestamp(now_ms: i64) -> String {
    utc(now_ms).to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn utc(now_ms: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(now_ms).unwrap_or_default()
}

/// Formats a time as `20 Nov 2026 10:04:06.123`, in UTC.
fn timestamp(now_ms: i64) -> String {
    utc(now_ms).format("%d %b %Y %T%.3f").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: LogLine<'_> = LogLine {
        now_ms: 5,
        role: 'M',
        level: Level::Notice,
        message: "a \"quote\"\nand a line",
        fields: &[],
    };

    #[test]
    fn the_formats_of_valkey_keep_a_message_on_one_line() {
        let pid = std::process::id();
        assert_eq!(
            LINE.text(LogFormat::Logfmt, LogTimestamps::Milliseconds),
            format!(
                "pid={pid} role=primary timestamp=\"5\" level=notice message=\"a 'quote'\\nand a line\"\n"
            )
        );
        let line = LINE.text(LogFormat::Json, LogTimestamps::Iso8601);
        let parsed: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(parsed["message"], LINE.message);
        assert_eq!(parsed["timestamp"], "1970-01-01T00:00:00.005+00:00");
    }

    #[test]
    fn timestamps_have_the_format_of_redis() {
        assert_eq!(timestamp(0), "01 Jan 1970 00:00:00.000");
        assert_eq!(timestamp(1_709_210_096_789), "29 Feb 2024 12:34:56.789");
        assert_eq!(iso_timestamp(1_709_210_096_789), "2024-02-29T12:34:56.789Z");
        assert_eq!(timestamp(4_102_444_799_001), "31 Dec 2099 23:59:59.001");
    }

    #[test]
    fn json_lines_can_be_parsed() {
        let line = LINE.json_with_time_ms();
        assert_eq!(line.matches('\n').count(), 1);
        let parsed: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(parsed["message"], "a \"quote\"\nand a line");
        assert_eq!((parsed["role"].as_str(), parsed["level"].as_str()), (Some("M"), Some("notice")));
    }
}
