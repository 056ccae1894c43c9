//! `--keystats`: reports the memory usage and length of all keys, in the same table format as redis-cli 8.

use super::big_keys::{KeySizeTotals, SizeMetric, TypeTotals};
use super::scan::{self, KeyScanner, ratio};
use super::stat::human_bytes as bytes;
use crate::error::Result;
use crate::options::CliOptions;
use crate::output::escape::to_quoted;
use crate::output::{self, Console};
use client::Connection;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

const INTRODUCTION: &str = "
# Measuring the memory and the length of every key.
#   --top N      lists the N largest keys instead of 10
#   -i SECONDS   pauses regularly, to spare a busy server
#   --cursor N   resumes a scan that Ctrl-C has interrupted
";

/// The number of significant bits kept per size. This bounds the histogram's memory, at a precision of 0.01%.
const SIZE_BITS: u32 = 15;

/// The upper bounds of the key name length buckets. Longer names go into one extra bucket.
const NAME_CLASSES: [u64; 7] = [32, 256, 64 << 10, 1 << 20, 16 << 20, 128 << 20, 512 << 20];

/// Number of SCAN pages between progress updates on a terminal.
const PAGES_PER_PROGRESS: u64 = 200;

struct KeyStats {
    memory: KeySizeTotals,
    lengths: KeySizeTotals,
    keys: u64,
    /// A min-heap of the largest keys, as (size, type index, name).
    largest: BinaryHeap<Reverse<(u64, usize, Vec<u8>)>>,
    largest_max: usize,
    /// The number of keys of each rounded size.
    sizes: BTreeMap<u64, u64>,
    /// The number of keys in each bucket of [`NAME_CLASSES`].
    names: [u64; NAME_CLASSES.len() + 1],
    name_bytes: u64,
    longest_name: u64,
}

pub(crate) fn run(connection: &mut Connection, console: &mut Console, options: &CliOptions) -> Result {
    let mut scan = KeyScanner::new(options, 100)?;
    let all_keys = scan::prepare_reads(connection)?;
    let progress = |keys: u64| format!("{:6.2}% keys scanned", ratio(100 * keys, all_keys).min(100.0));
    console.println(INTRODUCTION)?;
    let mut stats = KeyStats::new(options);
    let mut pages = 0_u64;
    while let Some(keys) = scan.next_page(connection)? {
        stats.measure(connection, console, &mut scan, keys)?;
        if pages.is_multiple_of(PAGES_PER_PROGRESS) && output::is_terminal() {
            console.control(&format!("{}\r", progress(stats.keys)));
            console.flush()?;
        }
        pages += 1;
    }
    console.println(progress(stats.keys))?;
    let tables =
        [stats.summary(), stats.largest(), stats.by_type(), stats.sizes(), stats.names(), stats.totals()];
    console.println(tables.map(|lines| lines.join("\n")).join("\n\n"))?;
    match scan.cursor() {
        Some(cursor) => {
            console.println(format!("\nScan interrupted:\nTo resume it, pass --keystats --cursor {cursor}"))
        }
        None => Ok(()),
    }
}

impl KeyStats {
    fn new(options: &CliOptions) -> KeyStats {
        KeyStats {
            memory: KeySizeTotals::new(SizeMetric::Memory, options.scan.memory_samples),
            lengths: KeySizeTotals::new(SizeMetric::Length, None),
            keys: 0,
            largest: BinaryHeap::new(),
            largest_max: options.scan.largest_keys,
            sizes: BTreeMap::new(),
            names: Default::default(),
            name_bytes: 0,
            longest_name: 0,
        }
    }

    /// Measures one SCAN page of keys. Types are added to `memory` and `lengths` in the same order, so a type has the
    /// same index in both.
    fn measure(
        &mut self,
        connection: &mut Connection,
        console: &mut Console,
        scan: &mut KeyScanner,
        keys: Vec<Vec<u8>>,
    ) -> Result {
        let typed = self.memory.find_types(connection, keys)?;
        for (key, index) in &typed {
            self.lengths.index_of(&self.memory.types[*index].name);
            self.memory.request_size(connection, key, *index);
            self.lengths.request_size(connection, key, *index);
        }
        scan.request_ahead(connection);
        connection.flush()?;
        for (key, index) in typed {
            let size = self.memory.types[index].receive_size(connection, console, &key)?;
            let length = self.lengths.types[index].receive_size(connection, console, &key)?;
            self.memory.types[index].add(&key, size);
            self.lengths.types[index].add(&key, length);
            self.add(key, index, size);
        }
        Ok(())
    }

    fn add(&mut self, key: Vec<u8>, type_index: usize, size: u64) {
        let name_len = key.len() as u64;
        self.keys += 1;
        self.names[NAME_CLASSES.partition_point(|&most| most < name_len)] += 1;
        self.name_bytes += name_len;
        self.longest_name = self.longest_name.max(name_len);
        let dropped_bits = (u64::BITS - size.leading_zeros()).saturating_sub(SIZE_BITS);
        *self.sizes.entry(size >> dropped_bits << dropped_bits).or_default() += 1;
        self.largest.push(Reverse((size, type_index, key)));
        if self.largest.len() > self.largest_max {
            self.largest.pop();
        }
    }

    fn size(&self) -> u64 {
        self.memory.types.iter().fold(0, |sum, of_type| sum.saturating_add(of_type.total_size))
    }

    fn percent(&self, keys: u64) -> f64 {
        ratio(100 * keys, self.keys)
    }

    fn summary(&self) -> Vec<String> {
        vec![format!("Keys sampled: {}", self.keys), format!("Keys size:    {}", bytes(self.size()))]
    }

    fn largest(&self) -> Vec<String> {
        let mut lines = vec![format!("--- Top {} key sizes ---", self.largest_max)];
        for (rank, Reverse((size, index, key))) in (1..).zip(self.largest.clone().into_sorted_vec()) {
            let name = &self.memory.types[index].name;
            lines.push(format!("{rank:3} {:>8} {name:<10} {}", bytes(size), to_quoted(&key)));
        }
        lines
    }

    fn by_type(&self) -> Vec<String> {
        let line = |verb: &str, of_type: &TypeTotals| {
            let (size, key) = of_type.biggest.as_ref()?;
            Some(format!("{:<10} {key} {verb} {}", of_type.name, amount(of_type, *size)))
        };
        let mut lines = vec!["--- Top size per type ---".to_owned()];
        lines.extend(self.memory.types.iter().filter_map(|of_type| line("is", of_type)));
        lines.push("\n--- Top length and cardinality per type ---".into());
        lines.extend(self.lengths.types.iter().filter_map(|of_type| line("has", of_type)));
        lines
    }

    /// Formats the size distribution: a row for the smallest size, then one each time the number of larger keys halves.
    fn sizes(&self) -> Vec<String> {
        if self.keys == 0 {
            return vec!["No key size samples collected".into()];
        }
        let mut lines = vec!["Key size Percentile Total keys\n-------- ---------- -----------".to_owned()];
        let mean = ratio(self.size(), self.keys);
        let mut squares = 0.0;
        let mut keys = 0;
        let mut larger_max = self.keys;
        for (&size, &count) in &self.sizes {
            keys += count;
            squares += (size as f64 - mean).powi(2) * count as f64;
            if self.keys - keys <= larger_max {
                lines.push(format!("{:>8} {:9.4}% {keys:11}", bytes(size), self.percent(keys)));
            }
            while larger_max > 0 && larger_max >= self.keys - keys {
                larger_max /= 2;
            }
        }
        let mean = bytes(mean as u64);
        let deviation = bytes((squares / self.keys as f64).sqrt() as u64);
        lines.push(format!("Note: 0.01% size precision, Mean: {mean}, StdDeviation: {deviation}"));
        lines
    }

    fn names(&self) -> Vec<String> {
        let mut lines =
            vec!["Key name length Percentile Total keys\n--------------- ---------- -----------".to_owned()];
        let mut keys = 0;
        for (class, &count) in self.names.iter().enumerate().filter(|(_, count)| **count > 0) {
            keys += count;
            let most = NAME_CLASSES.get(class).map_or(self.longest_name, |&most| most.min(self.longest_name));
            lines.push(format!("{:>15} {:9.4}% {keys:11}", bytes(most), self.percent(keys)));
        }
        let average = bytes(self.name_bytes / self.keys.max(1));
        lines.push(format!("Total key length is {} ({average} avg)", bytes(self.name_bytes)));
        lines
    }

    fn totals(&self) -> Vec<String> {
        let mut lines = vec![
            "Type        Total keys  Keys % Tot size Avg size  Total length/card Avg ln/card".to_owned(),
            "--------- ------------ ------- -------- -------- ------------------ -----------".to_owned(),
        ];
        let types = self.memory.types.iter().zip(&self.lengths.types);
        for (TypeTotals { name, keys, total_size, .. }, lengths) in
            types.filter(|(memory, _)| memory.keys > 0)
        {
            let (length, average) = match (lengths.command, lengths.unit) {
                (None, _) => ("-".to_owned(), "-".to_owned()),
                (_, "bytes") => (bytes(lengths.total_size), bytes(lengths.total_size / keys)),
                _ => {
                    (amount(lengths, lengths.total_size), format!("{:.2}", ratio(lengths.total_size, *keys)))
                }
            };
            let percent = self.percent(*keys);
            let size = bytes(*total_size);
            let average_size = bytes(total_size / keys);
            lines.push(format!(
                "{name:<10} {keys:11} {percent:6.2}% {size:>8} {average_size:>8} {length:>18} {average:>11}"
            ));
        }
        lines
    }
}

/// Formats `size` in the type's unit, such as `3 items` or `1.50K`.
fn amount(of_type: &TypeTotals, size: u64) -> String {
    if of_type.unit == "bytes" { bytes(size) } else { format!("{size} {}", of_type.unit) }
}
