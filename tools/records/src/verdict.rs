//! Compares the summaries of one key.

use crate::summary::{KeySummary, ValueKind};
use keyspace::Type;

/// How a key differs. Only the first of these that applies is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeyDifference {
    /// The key exists only on this side: 0 for A, or 1 for B.
    OnlyIn(usize),
    Type,
    Value,
    StreamGroups,
    CompactionRules,
    Ttl,
    FieldTtl,
    /// BLESS protects the key from eviction on only one side.
    Blessed,
    StreamCounters,
    /// Two Top-K lists or t-digests differ only in state that Redis does not replicate exactly.
    Estimates,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ComparisonVerdict {
    Equal,
    /// Equal, except that expiry times differ within the tolerance.
    NearTtl,
    /// Equal, except for stream metadata that servers do not replicate exactly: idle consumers, and read and delivery
    /// counts. Between a master and its replica, this also covers [`KeyDifference::StreamCounters`] and
    /// [`KeyDifference::Estimates`].
    UnreplicatedCounters,
    /// The key has expired or is gone on both sides.
    Gone,
    Different(KeyDifference),
    /// The key could not be compared. Contains the reason.
    Unknown(String),
}

impl ComparisonVerdict {
    pub fn is_equal(&self) -> bool {
        !matches!(self, ComparisonVerdict::Different(_) | ComparisonVerdict::Unknown(_))
    }
}

#[derive(Clone, Copy, Default)]
pub struct TtlTolerance {
    /// The current Unix time according to each side's clock.
    pub now_ms: [i64; 2],
    pub tolerance_ms: u64,
}

/// Clock skew below this threshold is ignored, because it may be measurement error.
const SKEW_MS_MIN: u64 = 1000;

impl TtlTolerance {
    /// Whether two expiration times match within the tolerance, either directly or after correcting for clock skew. If
    /// a key was copied with a relative TTL, its absolute expiration time is shifted by the skew between the two
    /// servers.
    fn is_near(&self, a_ms: i64, b_ms: i64) -> bool {
        let skew_ms = self.now_ms[0] - self.now_ms[1];
        a_ms.abs_diff(b_ms) <= self.tolerance_ms
            || skew_ms.unsigned_abs() >= SKEW_MS_MIN
                && a_ms.abs_diff(b_ms.saturating_add(skew_ms)) <= self.tolerance_ms
    }

    pub fn compare(&self, sides: [Option<&KeySummary>; 2]) -> ComparisonVerdict {
        for (name, summary) in ["A", "B"].into_iter().zip(sides) {
            if let Some(summary) = summary.filter(|summary| summary.kind == ValueKind::Unreadable) {
                return ComparisonVerdict::Unknown(format!("on {name}, {}", summary.details.text));
            }
        }
        // Compare before applying expiration, because the two clocks may disagree on whether identical keys have
        // expired.
        if let [Some(a), Some(b)] = sides
            && let verdict @ (ComparisonVerdict::Equal
            | ComparisonVerdict::NearTtl
            | ComparisonVerdict::UnreplicatedCounters) = self.compare_present(a, b)
        {
            return verdict;
        }
        match [0, 1].map(|side| sides[side].and_then(|summary| unexpired(summary, self.now_ms[side]))) {
            [Some(a), Some(b)] => self.compare_present(&a, &b),
            [Some(_), None] => ComparisonVerdict::Different(KeyDifference::OnlyIn(0)),
            [None, Some(_)] => ComparisonVerdict::Different(KeyDifference::OnlyIn(1)),
            [None, None] => ComparisonVerdict::Gone,
        }
    }

    fn compare_present(&self, a: &KeySummary, b: &KeySummary) -> ComparisonVerdict {
        let is_near = |(a, b): (&(u128, i64), &(u128, i64))| a.0 == b.0 && self.is_near(a.1, b.1);
        let (a_timed, b_timed) = (&a.details.timed, &b.details.timed);
        let has_same_ttl = match (a.expire_at_ms, b.expire_at_ms) {
            (Some(a_ms), Some(b_ms)) => self.is_near(a_ms, b_ms),
            (a_ms, b_ms) => a_ms == b_ms,
        };
        let difference = if a.type_name() != b.type_name() {
            KeyDifference::Type
        } else if (a.kind, a.content) != (b.kind, b.content) && [a.kind, b.kind].contains(&ValueKind::Opaque)
        {
            let name = a.type_name().unwrap_or_default();
            return ComparisonVerdict::Unknown(format!(
                "Balas cannot decode the type '{name}', and the serialized values differ"
            ));
        } else if a.content != b.content {
            KeyDifference::Value
        } else if a.details.groups != b.details.groups {
            if a.kind == ValueKind::Known(Type::Stream) {
                KeyDifference::StreamGroups
            } else {
                KeyDifference::CompactionRules
            }
        } else if !has_same_ttl {
            KeyDifference::Ttl
        } else if a_timed.len() != b_timed.len() || !a_timed.iter().zip(b_timed).all(is_near) {
            KeyDifference::FieldTtl
        } else if a.details.is_blessed != b.details.is_blessed {
            KeyDifference::Blessed
        } else if a.details.counters != b.details.counters {
            if a.kind == ValueKind::Known(Type::Stream) {
                KeyDifference::StreamCounters
            } else {
                KeyDifference::Estimates
            }
        } else if a.details.bookkeeping != b.details.bookkeeping {
            return ComparisonVerdict::UnreplicatedCounters;
        } else {
            return if a == b { ComparisonVerdict::Equal } else { ComparisonVerdict::NearTtl };
        };
        ComparisonVerdict::Different(difference)
    }
}

/// Returns the summary without its expired fields, or `None` if the key or all of its fields have expired.
pub(crate) fn unexpired(summary: &KeySummary, now_ms: i64) -> Option<KeySummary> {
    let mut left = summary.clone();
    for (hash, _) in left.details.timed.extract_if(.., |(_, at_ms)| *at_ms <= now_ms) {
        left.content = left.content.wrapping_sub(hash);
    }
    let is_empty = left.details.are_all_timed && left.details.timed.is_empty();
    (!is_empty && left.expire_at_ms.is_none_or(|at_ms| at_ms > now_ms)).then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::KeySummaryDetails;

    fn hash(content: u128, expire_at_ms: Option<i64>, timed: &[(u128, i64)]) -> KeySummary {
        let are_all_timed = timed.iter().map(|field| field.0).sum::<u128>() == content;
        let details =
            KeySummaryDetails { timed: timed.to_vec(), are_all_timed, ..KeySummaryDetails::default() };
        let (summary, mut bytes) =
            (KeySummary { kind: ValueKind::Known(Type::Hash), content, expire_at_ms, details }, Vec::new());
        summary.encode(&mut bytes);
        assert_eq!(KeySummary::decode(&bytes), summary);
        summary
    }

    #[test]
    fn each_side_expires_by_its_own_clock() {
        use ComparisonVerdict::{Different, Equal, Gone, NearTtl};
        let rules = TtlTolerance { now_ms: [10_000, 15_000], tolerance_ms: 100 };
        let key = |at_ms| Some(hash(1, Some(at_ms), &[]));
        for (a, b, expected) in [
            (key(12_000), key(12_000), Equal),
            (key(20_000), key(20_100), NearTtl),
            (key(20_000), key(25_000), NearTtl),
            (key(20_000), key(20_101), Different(KeyDifference::Ttl)),
            (key(20_000), Some(hash(1, None, &[])), Different(KeyDifference::Ttl)),
            (key(9_000), None, Gone),
            (key(12_000), None, Different(KeyDifference::OnlyIn(0))),
            (key(9_000), key(30_000), Different(KeyDifference::OnlyIn(1))),
            (Some(hash(3, None, &[(2, 9_000)])), Some(hash(1, None, &[])), Equal),
            (Some(hash(2, None, &[(2, 9_000)])), None, Gone),
            (
                Some(hash(3, None, &[(2, 30_000)])),
                Some(hash(3, None, &[])),
                Different(KeyDifference::FieldTtl),
            ),
        ] {
            assert_eq!(rules.compare([a.as_ref(), b.as_ref()]), expected, "{a:?} {b:?}");
        }
    }

    #[test]
    fn an_unreadable_key_is_never_equal() {
        let key = KeySummary::unreadable("denied".into());
        assert_eq!(
            TtlTolerance::default().compare([Some(&key); 2]),
            ComparisonVerdict::Unknown("on A, denied".into())
        );
    }
}
