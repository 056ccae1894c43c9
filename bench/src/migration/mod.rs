//! `--migration`: measures the atomic migration of slots between two masters: its cost, and what clients notice.

mod pair;
mod probe;

use crate::clock::{Stopwatch, sleep_ms};
use crate::error::BenchError;
use crate::metrics::Metric;
use crate::{memory, proc, table};
use pair::{MOVING_SLOTS, Pair};
use probe::{Probe, Waits};
use protocol::reply::write_command;
use std::path::Path;

const KEYS: [u64; 2] = [200_000, 2_000_000];
const VALUE: [u8; 100] = [b'v'; 100];
/// The commands in each pipeline that fills a node.
const BATCH: usize = 1000;
const LARGE_KEY_BYTES: usize = 512 << 20;
/// Each value of the large hash.
const FIELD: [u8; 1024] = [b'v'; 1024];
/// The large string is written in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;
/// How long the clients write before a migration.
const QUIET_MS: u64 = 1000;

const CPU: &str = "CPU time of both nodes, s";
const WALL: &str = "Time until the source has deleted its keys, s";
const MOVING_WAIT: &str = "Longest wait of a write to a moving slot, ms";
const QUIET_TAIL: &str = "99.9th percentile of writes to other slots before the migration, ms";
const BUSY_TAIL: &str = "99.9th percentile of writes to other slots during the migration, ms";
const SOURCE_PAUSE: &str = "Longest pause of the source, ms";
const TARGET_PAUSE: &str = "Longest pause of the target, ms";
const MEMORY: &str = "Additional peak memory of the source, %";
const GROUPS: [&str; 8] = [CPU, WALL, MOVING_WAIT, QUIET_TAIL, BUSY_TAIL, SOURCE_PAUSE, TARGET_PAUSE, MEMORY];

/// The results of one migration, each with its group.
type Results = Vec<(&'static str, f64)>;
/// Moves the slots once.
type Measurement = fn(&mut Pair) -> Result<Results, BenchError>;

/// What the moving slots contain.
#[derive(Clone, Copy)]
enum Data {
    Keys(u64),
    LargeString,
    LargeHash,
}

impl Data {
    fn name(self) -> String {
        match self {
            Data::Keys(count) => format!("{count} keys"),
            Data::LargeString => "large string".to_owned(),
            Data::LargeHash => "large hash".to_owned(),
        }
    }

    /// Returns the measurements with their names, and how often to repeat them. Much data gets one round.
    fn measurements(self, rounds: u32) -> ([(&'static str, Measurement); 2], u32) {
        match self {
            Data::Keys(count) => {
                ([("cost", cost), ("waits", waits)], if count < KEYS[1] { rounds } else { 1 })
            }
            Data::LargeString | Data::LargeHash => ([("memory", peak_memory), ("pauses", pauses)], 1),
        }
    }

    fn write(self, pair: &Pair) -> Result<(), BenchError> {
        let large = pair::keys_in(MOVING_SLOTS).next().unwrap_or_default();
        match self {
            Data::Keys(count) => send(pair, pair::keys_in(MOVING_SLOTS).take(count as usize), |out, key| {
                write_command(out, [&b"SET"[..], &key, &VALUE].into_iter());
            }),
            Data::LargeString => {
                // The last piece comes first, so that the string is allocated once.
                let (offsets, piece) =
                    ((0..LARGE_KEY_BYTES).step_by(PIECE_BYTES).rev(), vec![b'v'; PIECE_BYTES]);
                send(pair, offsets, |out, offset| {
                    write_command(
                        out,
                        [&b"SETRANGE"[..], &large, offset.to_string().as_bytes(), &piece].into_iter(),
                    );
                })
            }
            Data::LargeHash => send(pair, 0..(LARGE_KEY_BYTES / FIELD.len()) as u64, |out, number| {
                write_command(out, [&b"HSET"[..], &large, &memory::key(number), &FIELD].into_iter());
            }),
        }
    }
}

/// Sends the source a command for each item.
fn send<T>(
    pair: &Pair,
    mut items: impl Iterator<Item = T>,
    encode: impl Fn(&mut Vec<u8>, T),
) -> Result<(), BenchError> {
    let (source, mut batch) = (pair.source(), Vec::new());
    let mut client = source.client()?;
    loop {
        batch.clear();
        let count = items.by_ref().take(BATCH).map(|item| encode(&mut batch, item)).count();
        if count == 0 {
            return Ok(());
        }
        let replies = client.pipeline(&batch, count).map_err(BenchError::client(&source.name))?;
        if let Some(text) = replies.iter().find_map(client::Value::error) {
            return Err(BenchError::Failed(format!("{}: {text}", source.name)));
        }
    }
}

/// Prints the figures of each program. `only` selects by names such as `200000 keys: cost` and `large hash: pauses`.
pub fn compare(
    programs: &[&Path],
    keys: Option<u64>,
    only: &[String],
    rounds: u32,
) -> Result<(), BenchError> {
    let counts = keys.map_or(KEYS.to_vec(), |count| vec![count]);
    let mut metrics = Vec::new();
    for data in counts.into_iter().map(Data::Keys).chain([Data::LargeString, Data::LargeHash]) {
        let (all, rounds) = data.measurements(rounds);
        let is_wanted = |name: &str| {
            only.is_empty() || only.iter().any(|part| format!("{}: {name}", data.name()).contains(part))
        };
        let wanted: Vec<Measurement> = all.iter().filter(|row| is_wanted(row.0)).map(|row| row.1).collect();
        for program in programs.iter().filter(|_| !wanted.is_empty()) {
            match measure(program, data, &wanted, rounds) {
                Ok(new) => metrics.extend(new),
                // The other servers still get their figures.
                Err(error) => println!("{}, {}: {error}", program.display(), data.name()),
            }
        }
    }
    if metrics.is_empty() {
        return Err(BenchError::Failed("no migration was measured".to_owned()));
    }
    metrics.sort_by_key(|metric| GROUPS.iter().position(|&group| group == metric.group));
    table::print_metrics(&metrics);
    Ok(())
}

/// Fills a new pair of nodes, and moves the slots back and forth.
fn measure(
    program: &Path,
    data: Data,
    wanted: &[Measurement],
    rounds: u32,
) -> Result<Vec<Metric>, BenchError> {
    let (mut pair, watch) = (Pair::start(program)?, Stopwatch::start());
    data.write(&pair)?;
    let mut results = Results::new();
    for measurement in wanted {
        for _ in 0..rounds {
            results.extend(measurement(&mut pair)?);
            pair.swap_roles();
        }
    }
    eprintln!("{}, {}: measured in {} s", pair.source().name, data.name(), watch.elapsed_ms() / 1000);
    let metric = |group: &str| {
        let runs: Vec<f64> = results.iter().filter(|row| row.0 == group).map(|row| row.1).collect();
        Metric::of(group, &data.name(), &pair.source().name, &runs)
    };
    Ok(GROUPS.into_iter().filter_map(metric).collect())
}

/// Measures without clients, whose commands would count.
fn cost(pair: &mut Pair) -> Result<Results, BenchError> {
    let before_ns = pair.cpu_when_idle_ns()?;
    let wall_us = pair.migrate(|| ())?;
    let cpu_ns = pair.cpu_when_idle_ns()? - before_ns;
    Ok(vec![(CPU, cpu_ns as f64 / 1e9), (WALL, wall_us as f64 / 1e6)])
}

fn waits(pair: &mut Pair) -> Result<Results, BenchError> {
    pair.cpu_when_idle_ns()?;
    let others = || [Probe::of_source(pair), Probe::of_target(pair)];
    let tail_ms = |waits: &[Waits]| waits.iter().map(Waits::tail_ms).fold(0.0, f64::max);
    let quiet = probe::during(others(), || {
        sleep_ms(QUIET_MS);
        Ok(())
    })?;
    let [source, target] = others();
    let [moving, busy @ ..] =
        probe::during([Probe::of_moving_slot(pair), source, target], || pair.migrate(|| ()).map(drop))?;
    Ok(vec![(MOVING_WAIT, moving.longest_ms()), (QUIET_TAIL, tail_ms(&quiet)), (BUSY_TAIL, tail_ms(&busy))])
}

fn pauses(pair: &mut Pair) -> Result<Results, BenchError> {
    pair.cpu_when_idle_ns()?;
    let probes = [Probe::of_source(pair), Probe::of_target(pair)];
    let [source, target] = probe::during(probes, || pair.migrate(|| ()).map(drop))?;
    Ok(vec![(SOURCE_PAUSE, source.longest_ms()), (TARGET_PAUSE, target.longest_ms())])
}

/// Has a migration of its own, because the kernel delays a process while it counts its pages.
fn peak_memory(pair: &mut Pair) -> Result<Results, BenchError> {
    pair.cpu_when_idle_ns()?;
    let pid = pair.source().pid();
    proc::reset_peak_rss(pid).map_err(BenchError::io("resetting the peak of memory"))?;
    let (before, own_before) = (proc::bytes_with_children(pid), proc::rss_bytes(pid));
    let mut peak = before;
    pair.migrate(|| peak = peak.max(proc::bytes_with_children(pid)))?;
    let percent = |peak: Option<u64>, before: Option<u64>| {
        peak.zip(before).map(|(peak, before)| peak.saturating_sub(before) as f64 * 100.0 / before as f64)
    };
    // The kernel's own peak lacks the children, but no short peak escapes it.
    let growths = [percent(peak, before), percent(proc::peak_rss_bytes(pid), own_before)];
    Ok(Vec::from_iter(growths.into_iter().flatten().reduce(f64::max).map(|growth| (MEMORY, growth))))
}
