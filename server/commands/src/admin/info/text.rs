//! Formats metrics as INFO text.

use crate::metrics::declare::{InfoExposure, MetricDescriptor, MetricGroup, MetricValue, MetricVisitor};
use crate::metrics::values::Fixed;
use os::one_line;
use std::borrow::Cow;
use std::fmt::{Display, Write};

/// Room for the default sections.
const USUAL_BYTES: usize = 12 << 10;

/// Builds the text of an INFO reply.
pub(super) struct InfoWriter {
    text: String,
    /// The separator to write before the next metric in a line of several, such as `db0:keys=1,expires=0`. `None`
    /// outside such a line.
    separator: Option<&'static str>,
}

impl InfoWriter {
    pub(super) fn new() -> InfoWriter {
        InfoWriter { text: String::with_capacity(USUAL_BYTES), separator: None }
    }

    pub(super) fn title(&mut self, title: &str) {
        if !self.text.is_empty() {
            self.text.push_str("\r\n");
        }
        self.text.extend(["# ", title, "\r\n"]);
    }

    pub(super) fn show(&mut self, groups: impl IntoIterator<Item = impl MetricGroup>) {
        groups.into_iter().for_each(|group| group.show(self));
    }

    /// Writes a line for each module, as Redis does.
    pub(super) fn modules(&mut self) {
        for module in protocol::Module::ALL {
            let name = module.name();
            let version = module.version();
            let _ = write!(
                self.text,
                "module:name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]\r\n"
            );
        }
    }

    pub(super) fn finish(self) -> String {
        self.text
    }

    fn field(&mut self, name: &str, value: MetricValue<'_>) {
        let Some(separator) = self.separator.as_mut().map(|next| std::mem::replace(next, ",")) else {
            self.text.push_str(name);
            self.text.push(':');
            self.value(value);
            return self.text.push_str("\r\n");
        };
        self.text.push_str(separator);
        // These values consist of parts with their own names, such as `p50=`, so omit the metric's name.
        if !matches!(value, MetricValue::Percentiles(_) | MetricValue::Named(_)) {
            self.text.push_str(name);
            self.text.push('=');
        }
        self.value(value);
    }

    fn value(&mut self, value: MetricValue<'_>) {
        match value {
            MetricValue::Integer(number) => match i64::try_from(number) {
                Ok(number) => self.text.push_str(itoa::Buffer::new().format(number)),
                Err(_) => self.text.push_str(itoa::Buffer::new().format(number)),
            },
            MetricValue::Decimal { number, decimals } => {
                _ = Fixed { number, decimals }.write_to(&mut self.text)
            }
            MetricValue::Status { word, .. } => self.text.push_str(word),
            MetricValue::Text(text) => self.escaped(text),
            MetricValue::Percentiles(percentiles) => {
                for (at, (percentile, micros)) in percentiles.usec.iter().enumerate() {
                    let _ = write!(self.text, "{}p{percentile}=", if at > 0 { "," } else { "" });
                    let _ = Fixed { number: *micros, decimals: 3 }.write_to(&mut self.text);
                }
            }
            MetricValue::Named(counts) => {
                for (at, (name, count)) in counts.iter().enumerate() {
                    let _ = write!(self.text, "{}{name}={count}", if at > 0 { "," } else { "" });
                }
            }
            MetricValue::Histogram(_) => {
                debug_assert!(false, "INFO has no form for this value")
            }
        }
    }

    /// Writes `text` with line breaks escaped, because it may come from a client.
    fn escaped(&mut self, text: &dyn Display) {
        let start = self.text.len();
        let _ = write!(self.text, "{text}");
        if let Cow::Owned(escaped) = one_line(&self.text[start..]) {
            self.text.replace_range(start.., &escaped);
        }
    }
}

impl MetricVisitor for InfoWriter {
    fn wants(&self, metric: &MetricDescriptor) -> bool {
        metric.role.info != InfoExposure::Absent
    }

    fn begin_group(&mut self) {}

    fn metric(&mut self, metric: &'static MetricDescriptor, value: MetricValue<'_>) {
        match metric.role.info {
            InfoExposure::Field => self.field(metric.name, value),
            InfoExposure::Named(name) => self.field(name, value),
            InfoExposure::Line { prefix } => {
                self.text.push_str(prefix);
                self.value(value);
                self.text.push(':');
                self.separator = Some("");
            }
            InfoExposure::Absent => {}
        }
    }

    fn end_group(&mut self) {
        if self.separator.take().is_some() {
            self.text.push_str("\r\n");
        }
    }
}
