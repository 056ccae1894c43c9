//! `--latency`, `--latency-history`, `--latency-dist` and `--intrinsic-latency`.

use super::sampling::sample;
use super::scan::ratio;
use crate::clock;
use crate::error::Result;
use crate::interrupt::StopFlag;
use crate::link::ServerConnection;
use crate::options::CliOptions;
use crate::output::{Console, OutputFormat};
use std::hint::black_box;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);
const HISTORY_PERIOD: Duration = Duration::from_secs(15);

/// The ANSI 256-color codes that show a bucket's share of the samples, from 0 to 100%.
const COLORS: &[u8] =
    &[0, 233, 234, 235, 237, 239, 241, 243, 245, 247, 144, 143, 142, 184, 226, 214, 208, 202, 196];
const GREYS: &[u8] = &[0, 233, 234, 235, 237, 239, 241, 243, 245, 247, 249, 251, 253];

/// The symbol and the upper limit in microseconds of each column of the distribution.
#[rustfmt::skip]
const BUCKETS: [(char, u64); 31] = [
    ('.', 10), ('-', 125), ('*', 250), ('#', 500),
    ('1', 1_000), ('2', 2_000), ('3', 3_000), ('4', 4_000), ('5', 5_000), ('6', 6_000), ('7', 7_000), ('8', 8_000),
    ('9', 9_000), ('A', 10_000), ('B', 20_000), ('C', 30_000), ('D', 40_000), ('E', 50_000),
    ('F', 100_000), ('G', 200_000), ('H', 300_000), ('I', 400_000), ('J', 500_000),
    ('K', 1_000_000), ('L', 2_000_000), ('M', 4_000_000), ('N', 8_000_000), ('O', 16_000_000), ('P', 30_000_000),
    ('Q', 60_000_000), ('?', u64::MAX),
];

const RULE: &str = "---------------------------------------------";
const LEGEND: &str = "\
. - * #   up to 10, 125, 250 and 500 us
1 to 9    up to that many ms
A to E    up to 10, 20, 30, 40 and 50 ms
F to J    up to 100, 200, 300, 400 and 500 ms
K to Q    up to 1, 2, 4, 8, 16, 30 and 60 s
?         longer
From 0 to 100%: ";
const LINES_PER_LEGEND: usize = 20;

/// PING latency statistics for one period.
#[derive(Default)]
struct LatencyStats {
    min: Option<Duration>,
    max: Duration,
    total: Duration,
    count: u64,
}

impl LatencyStats {
    fn add(&mut self, time: Duration) {
        self.min = Some(self.min.map_or(time, |min| min.min(time)));
        self.max = self.max.max(time);
        self.total += time;
        self.count += 1;
    }

    /// Prints the statistics in milliseconds. The standard format overwrites the previous result on the same line.
    fn print(&self, console: &mut Console, format: OutputFormat) -> Result {
        // Round the minimum down and the maximum up, so that the average always lies between them.
        let min = self.min.unwrap_or_default().as_millis();
        let max = self.max.as_micros().div_ceil(1000);
        let avg = self.total.as_secs_f64() * 1000.0 / self.count as f64;
        let count = self.count;
        if format == OutputFormat::Standard {
            console.control("\x1b[0G\x1b[2K");
        }
        console.print(match format {
            OutputFormat::Standard => format!("min: {min}, max: {max}, avg: {avg:.2} ({count} samples)"),
            OutputFormat::Raw => format!("{min} {max} {avg:.2} {count}\n"),
            OutputFormat::Csv => format!("{min},{max},{avg:.2},{count}\n"),
            OutputFormat::Json | OutputFormat::QuotedJson => {
                format!("{{\"min\": {min}, \"max\": {max}, \"avg\": {avg:.2}, \"count\": {count}}}\n")
            }
        })
    }
}

/// Runs `--latency`. With the standard output format, measures indefinitely. With other formats, prints one result and
/// returns.
pub(crate) fn summary(link: &mut ServerConnection, console: &mut Console, options: &CliOptions) -> Result {
    let format = options.style.format;
    let start = clock::now();
    let mut times = LatencyStats::default();
    loop {
        times.add(sample(link, console, "PING")?.1);
        if format == OutputFormat::Standard {
            times.print(console, format)?;
        } else if clock::now() - start > options.interval.unwrap_or(SECOND) {
            return times.print(console, format);
        }
        pause(console)?;
    }
}

pub(crate) fn history(link: &mut ServerConnection, console: &mut Console, options: &CliOptions) -> Result {
    let mut start = clock::now();
    let mut times = LatencyStats::default();
    loop {
        times.add(sample(link, console, "PING")?.1);
        times.print(console, options.style.format)?;
        let elapsed = clock::now() - start;
        if elapsed > options.interval.unwrap_or(HISTORY_PERIOD) {
            console.println(format!(" -- {:.2} seconds range", elapsed.as_secs_f64()))?;
            (start, times) = (clock::now(), LatencyStats::default());
        }
        pause(console)?;
    }
}

fn pause(console: &mut Console) -> Result {
    console.flush()?;
    std::thread::sleep(PAUSE);
    Ok(())
}

pub(crate) fn distribution(
    link: &mut ServerConnection,
    console: &mut Console,
    options: &CliOptions,
) -> Result {
    let palette = if options.is_monochrome { GREYS } else { COLORS };
    loop {
        for line in 0..LINES_PER_LEGEND {
            let counts = fill_buckets(link, console, options.interval.unwrap_or(SECOND))?;
            if line == 0 {
                let scale: String = palette.iter().map(|color| format!("\x1b[48;5;{color}m ")).collect();
                console.control(&format!("{RULE}\n{LEGEND}{scale}\x1b[0m\n{RULE}\n"));
            }
            let total = counts.iter().sum();
            console.control("\x1b[38;5;0m");
            for ((symbol, _), count) in BUCKETS.into_iter().zip(counts) {
                let color = palette[(ratio(count, total) * (palette.len() - 1) as f64).ceil() as usize];
                console.control(&format!("\x1b[48;5;{color}m{symbol}"));
            }
            console.control("\x1b[0m\n");
            console.flush()?;
        }
    }
}

fn fill_buckets(
    link: &mut ServerConnection,
    console: &mut Console,
    period: Duration,
) -> Result<[u64; BUCKETS.len()]> {
    let start = clock::now();
    let mut counts = [0; BUCKETS.len()];
    loop {
        let micros = sample(link, console, "PING")?.1.as_micros() as u64;
        counts[BUCKETS.partition_point(|&(_, limit)| limit < micros)] += 1;
        pause(console)?;
        if clock::now() - start > period {
            return Ok(counts);
        }
    }
}

/// Runs `--intrinsic-latency`: repeatedly times a short computation to measure the operating system's scheduling
/// delays.
pub(crate) fn intrinsic(console: &mut Console, duration: Duration) -> Result {
    let stop = StopFlag::install()?;
    let start = clock::now();
    let mut runs = 0_u64;
    let mut worst_us = 0;
    let elapsed = loop {
        let before = clock::now();
        // The timed workload: a few microseconds of computation with no system calls.
        black_box((0..1000).fold(runs, |state, step| black_box(state.wrapping_mul(31) ^ step)));
        let after = clock::now();
        runs += 1;
        if (after - before).as_micros() > worst_us {
            worst_us = (after - before).as_micros();
            console.println(format!("Max latency so far: {worst_us} microseconds."))?;
            console.flush()?;
        }
        if stop.is_made() || after - start > duration {
            break after - start;
        }
    };
    let average_us = elapsed.as_secs_f64() * 1e6 / runs as f64;
    console.println(format!(
        "\n{runs} total runs (avg latency: {average_us:.4} microseconds / {:.2} nanoseconds per run).\n\
         Worst run took {:.0}x longer than the average latency.",
        average_us * 1000.0,
        worst_us as f64 / average_us
    ))
}
