//! The directive `ts-compaction-policy`: `aggregator:duration:retention[:alignment]`, separated by semicolons.

use crate::{Aggregator, Buckets, Labels};

/// A rule that each series gets if a write creates it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DefaultRule {
    pub aggregator: Aggregator,
    pub buckets: Buckets,
    /// The retention of the destination.
    pub retention: u64,
}

/// Milliseconds by suffix. Apart from `m` and `M`, they ignore case.
const UNITS: [(char, u64); 5] = [('d', 86_400_000), ('h', 3_600_000), ('M', 60_000), ('s', 1000), ('m', 1)];

pub fn parse_policy(text: &str) -> Option<Vec<DefaultRule>> {
    text.split(';').filter(|rule| !rule.is_empty()).map(DefaultRule::parse).collect()
}

/// Returns the text for CONFIG GET, with the largest possible units.
pub fn canonical_policy(rules: &[DefaultRule]) -> String {
    let time = |ms: u64| {
        let (suffix, unit) = UNITS.into_iter().find(|&(_, unit)| ms.is_multiple_of(unit)).unwrap_or(('m', 1));
        format!(":{}{suffix}", ms / unit)
    };
    let rules = rules.iter().map(|&DefaultRule { aggregator, buckets, retention }| {
        let alignment = if buckets.alignment > 0 { time(buckets.alignment) } else { String::new() };
        [aggregator.name(), &time(buckets.duration), &time(retention), &alignment].concat()
    });
    Vec::from_iter(rules).join(";")
}

fn parse_time(text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }
    let (number, unit) = UNITS.into_iter().find_map(|(suffix, unit)| {
        let other_case = if "dhs".contains(suffix) { suffix.to_ascii_uppercase() } else { suffix };
        Some((text.strip_suffix([suffix, other_case])?, unit))
    })?;
    number.parse::<u64>().ok()?.checked_mul(unit).filter(|&ms| i64::try_from(ms).is_ok())
}

impl DefaultRule {
    fn parse(text: &str) -> Option<DefaultRule> {
        let mut words = text.split(':');
        let aggregator = Aggregator::named(words.next()?.as_bytes())?;
        let (duration, retention, alignment) = match words.map(parse_time).collect::<Option<Vec<_>>>()?[..] {
            [duration, retention] => (duration, retention, 0),
            [duration, retention, alignment] => (duration, retention, alignment),
            _ => return None,
        };
        (duration > 0).then_some(DefaultRule {
            aggregator,
            buckets: Buckets { duration, alignment },
            retention,
        })
    }

    /// Returns the destination's key, such as `load_AVG_60000`.
    pub fn key_for(&self, source: &[u8]) -> Vec<u8> {
        let Buckets { duration, alignment } = self.buckets;
        let alignment = if alignment > 0 { format!("_{alignment}") } else { String::new() };
        [source, format!("_{}_{duration}{alignment}", self.aggregator.name().to_ascii_uppercase()).as_bytes()]
            .concat()
    }

    pub fn labels_for(&self, source: &Labels) -> Labels {
        let (name, duration) =
            (self.aggregator.name().to_ascii_uppercase(), self.buckets.duration.to_string());
        let added = [(&b"aggregation"[..], name.as_bytes()), (b"time_bucket", duration.as_bytes())];
        Labels::of(source.iter().chain(added))
    }
}
