//! Per-user resource limits, set by `limit:…` rules. Redis and Valkey do not have these rules.

use crate::error::RuleError;
use config::memory_bytes;

/// A resource whose use can be limited per user.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum LimitedResource {
    /// Commands per second.
    Ops,
    /// Bytes per second, received and sent.
    Bytes,
    /// The total memory usage of the user's connections in bytes, as reported by `tot-mem` in CLIENT LIST.
    Memory,
    Connections,
    /// IO thread time, as a percentage of one thread.
    Cpu,
}

/// The highest allowed limit, chosen so that all calculations fit in 64 bits.
const LIMIT_MAX: u64 = 1 << 50;

impl LimitedResource {
    pub const ALL: [LimitedResource; 5] = [
        LimitedResource::Ops,
        LimitedResource::Bytes,
        LimitedResource::Memory,
        LimitedResource::Connections,
        LimitedResource::Cpu,
    ];

    fn parse(self, text: &str) -> Option<u64> {
        let number = |text: &str| text.parse::<u64>().ok().filter(|_| !text.starts_with('+'));
        let limit = match self {
            LimitedResource::Ops | LimitedResource::Connections => number(text),
            LimitedResource::Cpu => number(text.strip_suffix('%')?),
            LimitedResource::Bytes | LimitedResource::Memory
                if text.starts_with(|c: char| c.is_ascii_digit()) =>
            {
                memory_bytes(text).and_then(|bytes| bytes.try_into().ok())
            }
            LimitedResource::Bytes | LimitedResource::Memory => None,
        };
        limit.filter(|limit| *limit <= LIMIT_MAX)
    }

    fn format(self, limit: u64) -> String {
        const UNITS: [(u64, &str); 3] = [(1 << 30, "gb"), (1 << 20, "mb"), (1 << 10, "kb")];
        match self {
            LimitedResource::Ops | LimitedResource::Connections => limit.to_string(),
            LimitedResource::Cpu => format!("{limit}%"),
            LimitedResource::Bytes | LimitedResource::Memory => {
                let unit = UNITS.iter().find(|(bytes, _)| limit.is_multiple_of(*bytes));
                unit.map_or_else(|| limit.to_string(), |(bytes, name)| format!("{}{name}", limit / bytes))
            }
        }
    }
}

/// The limits of a user. 0 means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UserLimits([u64; LimitedResource::ALL.len()]);

impl UserLimits {
    pub fn of(&self, resource: LimitedResource) -> u64 {
        self.0[resource as usize]
    }

    /// Applies a rule without its prefix `limit:`, for example `ops=1000`, `bytes=10mb`, `cpu=25%` or `none`. An
    /// invalid rule changes nothing.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if rule.eq_ignore_ascii_case(b"none") {
            *self = UserLimits::default();
            return Ok(());
        }
        let rule = std::str::from_utf8(rule).map_err(|_| RuleError::UnknownLimit)?;
        let (name, value) = rule.split_once('=').ok_or(RuleError::UnknownLimit)?;
        let resource: LimitedResource = name.parse().map_err(|_| RuleError::UnknownLimit)?;
        self.0[resource as usize] = resource.parse(value).ok_or(RuleError::BadLimit)?;
        Ok(())
    }

    /// Returns one `limit:…` rule for each limit that is set.
    pub fn rules(&self) -> impl Iterator<Item = String> {
        let set = LimitedResource::ALL.into_iter().zip(self.0).filter(|(_, limit)| *limit > 0);
        set.map(|(resource, limit)| format!("limit:{resource}={}", resource.format(limit)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(rules: &[&str]) -> Result<UserLimits, RuleError> {
        let mut limits = UserLimits::default();
        rules.iter().try_for_each(|rule| limits.apply(rule.as_bytes()))?;
        Ok(limits)
    }

    #[test]
    fn rules_are_shown_as_they_can_be_applied_again() {
        let all = ["ops=1000", "bytes=10mb", "memory=65537", "connections=3", "cpu=25%"];
        let set = limits(&all).unwrap();
        let shown: Vec<String> = set.rules().collect();
        assert_eq!(shown, all.map(|rule| format!("limit:{rule}")));
        assert_eq!(
            limits(&["OPS=7", "Bytes=2048"]).unwrap().rules().collect::<Vec<_>>(),
            ["limit:ops=7", "limit:bytes=2kb"]
        );
    }

    #[test]
    fn none_and_0_remove_limits() {
        assert_eq!(limits(&["ops=5", "cpu=5%", "none"]), Ok(UserLimits::default()));
        assert_eq!(limits(&["ops=5", "ops=0"]), Ok(UserLimits::default()));
    }

    #[test]
    fn invalid_rules_are_refused() {
        for rule in ["", "ops", "op=1", "ops:1", "all=1"] {
            assert_eq!(limits(&[rule]), Err(RuleError::UnknownLimit), "{rule}");
        }
        for rule in
            ["ops=", "ops=-1", "ops=+1", "ops=1k", "bytes=", "bytes=mb", "bytes=1x", "cpu=25", "cpu=%"]
        {
            assert_eq!(limits(&[rule]), Err(RuleError::BadLimit), "{rule}");
        }
        assert_eq!(limits(&["memory=9999999999gb"]), Err(RuleError::BadLimit));
    }
}
