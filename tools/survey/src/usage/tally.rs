//! Accumulates the memory usage of keys from nodes or files.

use super::compression::ValueSamples;
use super::names::segments;
use super::prefixes::PrefixTree;
use super::report::{LargeKey, MemoryReport};
use super::sums::{SampledKey, UsageBreakdown, WeightedTotals};
use client::printable;

const LARGEST_KEYS: usize = 50;
/// The length to which key names are truncated. It matches the limit of Balas' `SCAN ... USAGE` extension.
const NAME_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub struct UsageAccumulator {
    separators: Vec<u8>,
    tree: PrefixTree,
    type_names: Vec<String>,
    by_database: UsageBreakdown,
    largest: Vec<LargeKey>,
    measured_keys: u64,
    /// The estimated number of keys that the user lacks permission to read.
    pub hidden_keys: f64,
    /// The estimated number of keys whose slots moved to another node during the scan.
    pub moved_keys: f64,
    /// The number of `keyspace_hits` caused by the measurement itself.
    pub hits: u64,
    /// The compressible keys, sampled only if compression will be estimated.
    pub(super) values: Option<ValueSamples>,
}

impl UsageAccumulator {
    pub fn new(separators: &str) -> UsageAccumulator {
        UsageAccumulator { separators: separators.into(), ..UsageAccumulator::default() }
    }

    pub fn add(&mut self, key: &SampledKey<'_>) {
        let type_number =
            self.type_names.iter().position(|name| name == key.type_name).unwrap_or_else(|| {
                self.type_names.push(key.type_name.to_owned());
                self.type_names.len() - 1
            });
        let name = &key.name[..key.name.len().min(NAME_BYTES_MAX)];
        let sums = WeightedTotals::of(key);
        self.tree.add(segments(name, &self.separators), type_number as u64, &sums);
        self.by_database.add(key.database, &sums);
        self.measured_keys += 1;
        self.values.iter_mut().for_each(|values| values.add(key));
        let rank = self.largest.partition_point(|large| large.bytes >= key.bytes);
        if rank < LARGEST_KEYS {
            let large = LargeKey {
                name: client::printable_key(name) + if name.len() == NAME_BYTES_MAX { "…" } else { "" },
                type_name: printable(key.type_name),
                bytes: key.bytes,
                has_expiry: key.has_expiry,
                database: key.database,
                source: key.source.to_owned(),
            };
            // Skip duplicates, because the same key can be sampled twice.
            if !self.largest.contains(&large) {
                self.largest.insert(rank, large);
                self.largest.truncate(LARGEST_KEYS);
            }
        }
    }

    /// Builds the report. `certain_bytes` is the size at or above which every key was counted rather than sampled, or
    /// `None` if there is no such guarantee.
    pub fn finish(self, certain_bytes: Option<u64>) -> MemoryReport {
        let all = self.tree.finish(&|number| printable(&self.type_names[number as usize]));
        MemoryReport {
            is_exact: certain_bytes == Some(0),
            measured_keys: self.measured_keys,
            certain_bytes,
            total: all.amount,
            prefixes: all.prefixes,
            types: all.types,
            databases: self.by_database.parts(&|number| number.to_string()),
            largest_keys: self.largest,
            hidden_keys: self.hidden_keys.round() as u64,
            ..MemoryReport::default()
        }
    }
}
