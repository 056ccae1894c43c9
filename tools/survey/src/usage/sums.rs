//! Estimates totals from a sample in which each key represents a known number of keys (Horvitz-Thompson).

use super::report::{MemoryUsage, NamedUsage};
use std::cmp::Reverse;

/// The z-score for a 95% confidence interval.
const DEVIATIONS: f64 = 1.96;

/// A key of the sample.
pub struct SampledKey<'k> {
    pub name: &'k [u8],
    pub type_name: &'k str,
    pub bytes: u64,
    pub has_expiry: bool,
    pub database: u64,
    pub source: &'k str,
    /// The number of keys that this one represents.
    pub weight: f64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct WeightedTotals {
    pub bytes: f64,
    variance: f64,
    keys: f64,
    bytes_without_expiry: f64,
    keys_without_expiry: f64,
}

impl WeightedTotals {
    pub(super) fn of(key: &SampledKey<'_>) -> WeightedTotals {
        let keys = key.weight;
        let bytes = key.weight * key.bytes as f64;
        // This is an upper bound on the variance, for sampling with or without replacement.
        let variance = if keys > 1.0 { bytes * bytes } else { 0.0 };
        let (bytes_without_expiry, keys_without_expiry) =
            if key.has_expiry { (0.0, 0.0) } else { (bytes, keys) };
        WeightedTotals { bytes, variance, keys, bytes_without_expiry, keys_without_expiry }
    }

    fn add(&mut self, other: &WeightedTotals) {
        self.bytes += other.bytes;
        self.variance += other.variance;
        self.keys += other.keys;
        self.bytes_without_expiry += other.bytes_without_expiry;
        self.keys_without_expiry += other.keys_without_expiry;
    }

    pub(super) fn amount(&self) -> MemoryUsage {
        let whole = |number: f64| number.round() as u64;
        MemoryUsage {
            bytes: whole(self.bytes),
            margin_bytes: whole(DEVIATIONS * self.variance.sqrt()),
            keys: whole(self.keys),
            bytes_without_expiry: whole(self.bytes_without_expiry),
            keys_without_expiry: whole(self.keys_without_expiry),
        }
    }
}

/// Totals per type or database, sorted by type or database number.
#[derive(Clone, Default)]
pub(super) struct UsageBreakdown(Vec<(u64, WeightedTotals)>);

impl UsageBreakdown {
    pub(super) fn add(&mut self, number: u64, sums: &WeightedTotals) {
        match self.0.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(at) => self.0[at].1.add(sums),
            Err(at) => {
                self.0.reserve_exact(1);
                self.0.insert(at, (number, *sums));
            }
        }
    }

    pub(super) fn merge(&mut self, other: &UsageBreakdown) {
        other.0.iter().for_each(|(number, sums)| self.add(*number, sums));
    }

    pub(super) fn total(&self) -> WeightedTotals {
        let mut total = WeightedTotals::default();
        self.0.iter().for_each(|(_, sums)| total.add(sums));
        total
    }

    pub(super) fn parts(&self, name_of: &dyn Fn(u64) -> String) -> Vec<NamedUsage> {
        let parts =
            self.0.iter().map(|(number, sums)| NamedUsage { name: name_of(*number), amount: sums.amount() });
        let mut parts: Vec<NamedUsage> = parts.collect();
        parts.sort_by_key(|part| Reverse(part.amount.bytes));
        parts
    }
}
