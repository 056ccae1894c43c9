//! `--latency`: measures percentiles of the latency at fixed rates of requests.

mod load;

use crate::clock::sleep_ms;
use crate::cluster::{self, wait};
use crate::error::BenchError;
use crate::metrics::Metric;
use crate::server::{Server, Setup};
use crate::speed;
use hdrhistogram::Histogram;
use load::{Clients, KEYS, VALUE_BYTES_MAX};
use std::path::Path;

const FULL_CACHE: &str =
    "--maxmemory 200mb --maxmemory-policy allkeys-lru --appendonly yes --auto-aof-rewrite-percentage 0";
/// Of the greatest rate of the fastest stock server.
const LOAD_PERCENTS: [u64; 2] = [30, 70];
const PERCENTILES: [f64; 3] = [50.0, 99.0, 99.9];
const RUN_MS: u64 = 4000;
/// The time of a server to catch up after it was stopped, and the time before a rewrite.
const SETTLE_MS: u64 = 500;

struct Case {
    name: &'static str,
    settings: &'static str,
    rewrites: bool,
}

const CASES: [Case; 3] = [
    Case { name: "no AOF", settings: "", rewrites: false },
    Case { name: "full cache", settings: FULL_CACHE, rewrites: false },
    Case { name: "rewrite", settings: FULL_CACHE, rewrites: true },
];

pub struct Options<'a> {
    /// The index of the first stock server.
    pub base: usize,
    pub clients: u32,
    pub rounds: u32,
    pub only: &'a [String],
}

pub fn measure(programs: &[&Path], options: &Options<'_>) -> Result<Vec<Metric>, BenchError> {
    // Without a third core, the second one of the server is that of the clients.
    let two = if Path::new("/sys/devices/system/cpu/cpu2").exists() {
        &["taskset", "-c", "0,2"]
    } else {
        &["taskset", "-c", "0,1"]
    };
    let mut metrics = Vec::new();
    for (cores, wrapper) in [("one core", &[][..]), ("two cores", two)] {
        for case in &CASES {
            let name = format!("{}, {cores}", case.name);
            if options.only.is_empty() || options.only.iter().any(|part| name.contains(part)) {
                let start =
                    |program: &&Path| filled(program, Setup { wrapper, ..Setup::with(case.settings) });
                let servers: Vec<Server> = programs.iter().map(start).collect::<Result<_, _>>()?;
                metrics.extend(compare(&servers, &name, case.rewrites, options)?);
            }
        }
    }
    Ok(metrics)
}

/// Returns a master with all slots, which is stopped.
fn filled(program: &Path, setup: Setup) -> Result<Server, BenchError> {
    let server = cluster::start_node(program, setup, &[])?;
    server.run(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"])?;
    wait("the cluster to be up", || server.run(&["GET", "key"]).is_ok())?;
    let mut fill = speed::redis_benchmark(&server);
    fill.args(format!("-c 4 -P 32 -n {KEYS} -r {KEYS} SET key:__rand_int__").split(' '));
    fill.arg("v".repeat(VALUE_BYTES_MAX / 2));
    speed::requests_per_second(&server, fill)?;
    server.signal("STOP");
    Ok(server)
}

fn compare(
    servers: &[Server],
    name: &str,
    rewrites: bool,
    options: &Options<'_>,
) -> Result<Vec<Metric>, BenchError> {
    // All servers get this load, so that they have similar keys afterwards.
    let rate_of = |server| alone(server, options, 0, |clients| clients.greatest_rate(RUN_MS / 2));
    let rates: Vec<u64> = servers.iter().map(rate_of).collect::<Result<_, _>>()?;
    let greatest = rates[options.base..].iter().copied().max().unwrap_or(0);
    eprintln!("{name}: the fastest stock server answers {greatest} requests per second");
    let mut metrics = Vec::new();
    for percent in LOAD_PERCENTS {
        let mut runs = vec![Vec::new(); servers.len()];
        for round in 0..options.rounds as usize {
            for index in (0..servers.len()).map(|turn| (turn + round) % servers.len()) {
                let (server, seed) = (&servers[index], percent * 1000 + round as u64);
                let run = |clients| waits_us(server, clients, greatest * percent / 100, rewrites);
                runs[index].push(alone(server, options, seed, run)?);
            }
        }
        let group = format!("Latency at {percent}% load, µs: {name}");
        for percentile in PERCENTILES {
            for (server, runs) in servers.iter().zip(&runs) {
                let values =
                    Vec::from_iter(runs.iter().map(|run| run.value_at_percentile(percentile) as f64));
                metrics.extend(Metric::of(
                    &group,
                    &format!("{percentile}th percentile"),
                    &server.name,
                    &values,
                ));
            }
        }
    }
    Ok(metrics)
}

/// Lets a stopped server run during `work`. The periodic work of the other servers would add to its waits.
fn alone<T>(
    server: &Server,
    options: &Options<'_>,
    seed: u64,
    work: impl FnOnce(Clients) -> std::io::Result<T>,
) -> Result<T, BenchError> {
    server.signal("CONT");
    sleep_ms(SETTLE_MS);
    let result = Clients::connect(server.address.port, options.clients, seed).and_then(work);
    let result = result.map_err(BenchError::io(format!("sending requests to {}", server.name)))?;
    wait("the rewrite to end", || {
        server.info("persistence").is_ok_and(|info| info.text("aof_rewrite_in_progress") == "0")
    })?;
    server.signal("STOP");
    Ok(result)
}

fn waits_us(server: &Server, clients: Clients, rate: u64, rewrites: bool) -> std::io::Result<Histogram<u64>> {
    std::thread::scope(|scope| {
        let load = scope.spawn(|| clients.follow_schedule(rate, RUN_MS));
        if rewrites {
            sleep_ms(SETTLE_MS);
            server.run(&["BGREWRITEAOF"]).map_err(std::io::Error::other)?;
        }
        load.join().expect("the clients do not panic")
    })
}
