//! `--bgsave`: measures the latency of writes during a BGSAVE, and the memory that it needs.

use crate::clock::{Stopwatch, sleep_ms, sleep_us};
use crate::error::BenchError;
use crate::memory::{self, VALUE_BYTES};
use crate::metrics::Metric;
use crate::proc;
use crate::server::Server;
use protocol::reply::write_command;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The number of connections that write.
const WRITERS: u64 = 4;
/// The number of commands in each batch.
const PIPELINE: usize = 16;

/// The time between two batches of a connection. All connections together send 50,000 SETs per second. The load is
/// constant, because the maximum load would be lower while the snapshot uses the same core.
const BATCH_EVERY_US: u64 = 1280;

/// The duration of the measurement without a BGSAVE.
const QUIET_MS: u64 = 2000;

/// The maximum duration of a BGSAVE.
const BGSAVE_TIMEOUT_MS: u64 = 120_000;

/// The time between two measurements of the server's memory.
const SAMPLE_MS: u64 = 20;

const PAUSE: &str = "Longest wait of a writer, ms";

/// The groups and names of the results of a round.
const METRICS: [(&str, &str); 4] = [
    (PAUSE, "without BGSAVE"),
    (PAUSE, "during BGSAVE"),
    ("Duration of a snapshot, s", "BGSAVE"),
    ("Additional memory for a snapshot, %", "BGSAVE"),
];

/// Starts a server of each program and writes `keys` keys. Returns the longest latency of SETs without and during a
/// BGSAVE, and the time and the memory that the BGSAVE needs.
pub fn measure(programs: &[&Path], keys: u64, rounds: u32) -> Result<Vec<Metric>, BenchError> {
    println!("\nBGSAVE: {keys} keys, {WRITERS} clients with -P {PIPELINE} SETs, 50,000 a second");
    let mut metrics = Vec::new();
    for program in programs {
        let server = Server::start(program)?;
        if !(server.supports(&["INFO", "persistence"])? && server.supports(&["BGSAVE"])?) {
            println!("{} lacks BGSAVE", server.name);
            continue;
        }
        wait_saved(&server)?;
        memory::fill(&server, keys)?;
        let results = (0..rounds).map(|_| round(&server, keys)).collect::<Result<Vec<_>, _>>()?;
        for (nth, (group, name)) in METRICS.into_iter().enumerate() {
            let runs: Vec<f64> = results.iter().filter_map(|result| result[nth]).collect();
            metrics.extend(Metric::of(group, name, &server.name, &runs));
        }
        eprint!(".");
    }
    eprintln!();
    metrics.sort_by_key(|metric| METRICS.iter().position(|&known| known == (&metric.group, &metric.name)));
    Ok(metrics)
}

/// Returns a result for each of the [`METRICS`].
fn round(server: &Server, keys: u64) -> Result<[Option<f64>; 4], BenchError> {
    let (quiet_us, _) =
        under_load(server, keys, || watch_until(server, || (), |elapsed_ms, _| elapsed_ms > QUIET_MS))?;
    let bgsave = |sample: &mut dyn FnMut()| {
        server.run(&["BGSAVE"])?;
        watch_until(server, sample, |_, is_saving| !is_saving)
    };
    let (busy_us, saved_ms) = under_load(server, keys, || bgsave(&mut || ()))?;
    // Memory is measured during another BGSAVE, because the kernel needs milliseconds for it, which would add to the
    // latency.
    let before = proc::bytes_with_children(server.pid());
    let mut peak = before;
    under_load(server, keys, || bgsave(&mut || peak = peak.max(proc::bytes_with_children(server.pid()))))?;
    let growth = peak.zip(before).map(|(peak, before)| (peak - before) as f64 * 100.0 / before as f64);
    let [quiet_ms, busy_ms, saved_s] = [quiet_us, busy_us, saved_ms].map(|value| Some(value as f64 / 1000.0));
    Ok([quiet_ms, busy_ms, saved_s, growth])
}

fn is_saving(server: &Server) -> Result<bool, BenchError> {
    Ok(server.info("persistence")?.text("rdb_bgsave_in_progress") == "1")
}

/// Calls `sample` repeatedly until `is_done` returns true. `is_done` gets the elapsed milliseconds, and whether a
/// BGSAVE is running. Returns the elapsed milliseconds.
fn watch_until(
    server: &Server,
    mut sample: impl FnMut(),
    is_done: impl Fn(u64, bool) -> bool,
) -> Result<u64, BenchError> {
    let watch = Stopwatch::start();
    while !is_done(watch.elapsed_ms(), is_saving(server)?) {
        if watch.elapsed_ms() > BGSAVE_TIMEOUT_MS {
            return Err(BenchError::Failed(format!("{}: BGSAVE does not end", server.name)));
        }
        sample();
        sleep_ms(SAMPLE_MS);
    }
    Ok(watch.elapsed_ms())
}

/// Waits for the BGSAVE that [`Server::supports`] has started.
fn wait_saved(server: &Server) -> Result<(), BenchError> {
    while is_saving(server)? {
        sleep_ms(SAMPLE_MS);
    }
    Ok(())
}

/// Runs `during` while other threads write. Returns their longest latency in microseconds, and the result of `during`.
fn under_load<T>(
    server: &Server,
    keys: u64,
    during: impl FnOnce() -> Result<T, BenchError>,
) -> Result<(u64, T), BenchError> {
    let (stop, seed) = (AtomicBool::new(false), AtomicU64::new(1));
    std::thread::scope(|scope| {
        let writers: Vec<_> =
            (0..WRITERS).map(|_| scope.spawn(|| write_until(server, keys, &stop, &seed))).collect();
        let result = during();
        stop.store(true, Ordering::Relaxed);
        let mut latencies_us = Vec::new();
        for writer in writers {
            latencies_us.extend(writer.join().expect("the writer thread panicked")?);
        }
        Ok((latencies_us.into_iter().max().unwrap_or(0), result?))
    })
}

/// Overwrites existing keys in batches until `stop` is true. Returns the latency of each batch in microseconds.
fn write_until(
    server: &Server,
    keys: u64,
    stop: &AtomicBool,
    seed: &AtomicU64,
) -> Result<Vec<u64>, BenchError> {
    let mut client = server.client()?;
    let mut latencies_us = Vec::new();
    let (mut batch, value) = (Vec::new(), [b'w'; VALUE_BYTES]);
    // A linear congruential generator (with Knuth's multiplier) selects the same random keys in each run.
    let mut state = seed.fetch_add(1, Ordering::Relaxed);
    let (watch, mut due_us) = (Stopwatch::start(), 0);
    while !stop.load(Ordering::Relaxed) {
        batch.clear();
        for _ in 0..PIPELINE {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            write_command(&mut batch, [&b"SET"[..], &memory::key((state >> 33) % keys), &value].into_iter());
        }
        due_us += BATCH_EVERY_US;
        let early_us = due_us.saturating_sub(watch.elapsed_us());
        if early_us > 0 {
            sleep_us(early_us);
        }
        // The latency of a late batch begins when the batch should have been sent.
        let sent_us = if early_us > 0 { watch.elapsed_us() } else { due_us };
        client.pipeline(&batch, PIPELINE).map_err(BenchError::client(&server.name))?;
        latencies_us.push(watch.elapsed_us() - sent_us);
    }
    Ok(latencies_us)
}
