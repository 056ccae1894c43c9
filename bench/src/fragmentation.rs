//! `--fragmentation`: measures the resident memory of a cache whose values change their size, and what defragmentation
//! costs a client.

use crate::clock::{Stopwatch, sleep_ms};
use crate::error::BenchError;
use crate::memory::{KEY_BYTES, key};
use crate::metrics::Metric;
use crate::proc;
use crate::server::{Server, Setup};
use client::{Client, Value};
use protocol::reply::write_command;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const MAXMEMORY_BYTES: u64 = 200 << 20;
/// With their defaults, stock servers do not defragment at all, or ignore 100 MB.
const STOCK_SETTINGS: &str =
    "--activedefrag yes --active-defrag-ignore-bytes 10mb --active-defrag-cycle-min 10";
/// The number of commands that are sent before their replies are read.
const BATCH: usize = 200;
const PAUSE_AFTER_DELETION_MS: u64 = 10_000;
/// The number of GETs in a pipeline of the reader.
const PIPELINE: usize = 16;
/// The time for which the reader runs with and without defragmentation.
const READING_MS: u64 = 1000;
const START_TIMEOUT_MS: u64 = 10_000;
const PING_INTERVAL_MS: u64 = 2;

const RESIDENT: &str = "Resident memory with maxmemory 200mb, MB";
const WRITES: &str = "The writes that fill the cache";
const COST: &str = "Cost of defragmentation for a reader";

enum Phase {
    /// Writes new keys with values of this size, one and a half times `maxmemory` in all.
    Fill(usize),
    /// Deletes four of five keys, and waits.
    Delete,
}

const PHASES: [(&str, Phase); 5] = [
    ("100 B values", Phase::Fill(100)),
    ("2 KB values", Phase::Fill(2000)),
    ("300 B values", Phase::Fill(300)),
    ("10 s after deleting 80 %", Phase::Delete),
    ("filling again", Phase::Fill(1000)),
];

/// The group, name and value of each result of a round.
type Results = Vec<(&'static str, &'static str, f64)>;

/// Runs both workloads on new servers. The programs from `first_stock` on are stock servers.
pub fn measure(programs: &[&Path], first_stock: usize, rounds: u32) -> Result<Vec<Metric>, BenchError> {
    println!("\nFragmentation: maxmemory 200mb with allkeys-lru, stock servers with {STOCK_SETTINGS}");
    let mut metrics = Vec::new();
    for (index, program) in programs.iter().enumerate() {
        let settings = if index < first_stock { "" } else { STOCK_SETTINGS };
        let limit = format!("--maxmemory {MAXMEMORY_BYTES} --maxmemory-policy allkeys-lru");
        let start = || Server::start_with(program, &Setup::with(&format!("{limit} {settings}")));
        let round = |_| Ok([change_sizes(&start()?)?, read_beside_defragmentation(&start()?)?].concat());
        let results = (0..rounds).map(round).collect::<Result<Vec<Results>, BenchError>>()?;
        let server = start()?;
        for (nth, &(group, name, _)) in results[0].iter().enumerate() {
            let runs: Vec<f64> = results.iter().map(|result| result[nth].2).collect();
            metrics.extend(Metric::of(group, name, &server.name, &runs).map(|metric| (nth, metric)));
        }
        eprint!(".");
    }
    eprintln!();
    metrics.sort_by_key(|&(nth, _)| nth);
    Ok(metrics.into_iter().map(|(_, metric)| metric).collect())
}

fn change_sizes(server: &Server) -> Result<Results, BenchError> {
    let megabytes = |bytes: Option<u64>| {
        let bytes =
            bytes.ok_or_else(|| BenchError::Failed(format!("{}: its memory is unknown", server.name)))?;
        Ok::<f64, BenchError>(bytes as f64 / f64::from(1 << 20))
    };
    let mut results = vec![(RESIDENT, "empty", megabytes(proc::rss_bytes(server.pid()))?)];
    let (mut keys, mut seconds, mut refused, mut waits_ms) = (0..0, 0.0, 0, Vec::new());
    for (name, phase) in PHASES {
        match phase {
            Phase::Fill(value_bytes) => {
                keys = keys.end..keys.end + MAXMEMORY_BYTES * 3 / 2 / (KEY_BYTES + value_bytes) as u64;
                let watch = Stopwatch::start();
                refused += beside_pings(server, &mut waits_ms, || fill(server, keys.clone(), value_bytes))?;
                seconds += watch.elapsed_ms() as f64 / 1000.0;
            }
            Phase::Delete => {
                delete(server, keys.clone(), 0.8)?;
                sleep_ms(PAUSE_AFTER_DELETION_MS);
                results.push((
                    RESIDENT,
                    "used_memory after deleting",
                    megabytes(server.info("memory")?.number("used_memory"))?,
                ));
            }
        }
        results.push((RESIDENT, name, megabytes(proc::rss_bytes(server.pid()))?));
    }
    waits_ms.sort_by(f64::total_cmp);
    results.extend([
        (RESIDENT, "peak", megabytes(proc::peak_rss_bytes(server.pid()))?),
        (WRITES, "duration, s", seconds),
        (WRITES, "refused with OOM", refused as f64),
        (WRITES, "99th percentile of another client's waits, ms", waits_ms[waits_ms.len() * 99 / 100]),
        (WRITES, "its longest wait, ms", waits_ms[waits_ms.len() - 1]),
    ]);
    Ok(results)
}

/// Runs `work` while another client sends PING every [`PING_INTERVAL_MS`]. Adds its waits to `waits_ms`.
fn beside_pings<T>(
    server: &Server,
    waits_ms: &mut Vec<f64>,
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let (mut client, is_done) = (server.client()?, AtomicBool::new(false));
    let ping = || loop {
        let wait = Stopwatch::start();
        client.call(&["PING"]).map_err(BenchError::client(&server.name))?;
        waits_ms.push(wait.elapsed_us() as f64 / 1000.0);
        if is_done.load(Relaxed) {
            return Ok(());
        }
        sleep_ms(PING_INTERVAL_MS);
    };
    std::thread::scope(|scope| {
        let pings = scope.spawn(ping);
        let result = work();
        is_done.store(true, Relaxed);
        pings.join().expect("the thread does not panic").and(result)
    })
}

/// Deletes half of a million keys, and reads the same dataset before and during its defragmentation.
fn read_beside_defragmentation(server: &Server) -> Result<Results, BenchError> {
    const KEYS: u64 = 1_000_000;
    server.run(&["CONFIG", "SET", "activedefrag", "no"])?;
    fill(server, 0..KEYS, 100)?;
    delete(server, 0..KEYS, 0.5)?;
    let before = read(server, KEYS, || Ok(true))?;
    server.run(&["CONFIG", "SET", "activedefrag", "yes"])?;
    let is_running = || Ok(server.info("memory")?.number("active_defrag_running") > Some(0));
    let watch = Stopwatch::start();
    while !is_running()? {
        if watch.elapsed_ms() > START_TIMEOUT_MS {
            return Err(BenchError::Failed(format!("{} does not defragment", server.name)));
        }
        sleep_ms(5);
    }
    let during = read(server, KEYS, is_running)?;
    let mean = |waits: &[f64]| waits.iter().sum::<f64>() / waits.len() as f64;
    let rare = |waits: &[f64]| waits[waits.len() * 999 / 1000];
    Ok(vec![
        (COST, "loss of throughput, %", (100.0 - 100.0 * mean(&before) / mean(&during)).max(0.0)),
        (COST, "99.9th percentile of waits before, ms", rare(&before)),
        (COST, "99.9th percentile of waits during, ms", rare(&during)),
        (COST, "longest wait before, ms", before[before.len() - 1]),
        (COST, "longest wait during, ms", during[during.len() - 1]),
    ])
}

/// Reads random keys for [`READING_MS`], or until `goes_on` says no. Returns the sorted waits in milliseconds.
fn read(
    server: &Server,
    keys: u64,
    goes_on: impl Fn() -> Result<bool, BenchError>,
) -> Result<Vec<f64>, BenchError> {
    let (mut client, mut rng, mut waits_ms) = (server.client()?, fastrand::Rng::with_seed(1), Vec::new());
    let watch = Stopwatch::start();
    while waits_ms.is_empty() || watch.elapsed_ms() < READING_MS && goes_on()? {
        for _ in 0..1000 {
            let (numbers, wait) = ([(); PIPELINE].map(|()| rng.u64(..keys)), Stopwatch::start());
            send(server, &mut client, b"GET", &numbers, None)?;
            waits_ms.push(wait.elapsed_us() as f64 / 1000.0);
        }
    }
    waits_ms.sort_by(f64::total_cmp);
    Ok(waits_ms)
}

/// Returns the number of refused writes.
fn fill(server: &Server, keys: Range<u64>, value_bytes: usize) -> Result<usize, BenchError> {
    let (mut client, value) = (server.client()?, vec![b'v'; value_bytes]);
    Vec::from_iter(keys)
        .chunks(BATCH)
        .map(|numbers| send(server, &mut client, b"SET", numbers, Some(&value)))
        .sum()
}

fn delete(server: &Server, keys: Range<u64>, share: f64) -> Result<(), BenchError> {
    let (mut client, mut rng) = (server.client()?, fastrand::Rng::with_seed(1));
    let chosen: Vec<u64> = keys.filter(|_| rng.f64() < share).collect();
    chosen.chunks(BATCH).try_for_each(|numbers| send(server, &mut client, b"DEL", numbers, None).map(drop))
}

/// Sends a command for each key in one pipeline. Returns the number of OOM errors, and fails at any other error.
fn send(
    server: &Server,
    client: &mut Client,
    command: &[u8],
    numbers: &[u64],
    value: Option<&[u8]>,
) -> Result<usize, BenchError> {
    let mut batch = Vec::new();
    for &number in numbers {
        let argv = [command, &key(number), value.unwrap_or_default()];
        write_command(&mut batch, argv.into_iter().take(2 + usize::from(value.is_some())));
    }
    let replies = client.pipeline(&batch, numbers.len()).map_err(BenchError::client(&server.name))?;
    let errors = || replies.iter().filter_map(Value::error);
    // Redis 8.8 sometimes refuses a write although it could evict keys.
    match errors().find(|text| !text.starts_with("OOM")) {
        Some(text) => Err(BenchError::Failed(format!("{}: {text}", server.name))),
        None => Ok(errors().count()),
    }
}
