//! `balas-bench`, the command line of this crate. The doc comments of the arguments are the text of `--help`.

use balas_bench::data::Workload;
use balas_bench::metrics::{Metric, Metrics};
use balas_bench::server::{self, Server, Setup};
use balas_bench::{BenchError, bgsave, chart, data, deployed, failover, memory, proc, serving, speed, table};
use balas_bench::{churn, instructions, latency, migration, restart, shapes, sync, threads, vectors};
use clap::Parser;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Runs Balas and stock servers side by side; all ratios are to the first stock server.
#[derive(Parser)]
struct Cli {
    /// The balas binary
    #[arg(long, value_name = "PATH")]
    balas: Option<PathBuf>,
    /// A stock server to compare with; may be given several times
    #[arg(long, value_name = "PATH", required_unless_present_any = ["chart", "threads"])]
    stock: Vec<PathBuf>,
    /// Tests of redis-benchmark's default list, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    tests: Vec<String>,
    /// Requests of each run
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..))]
    requests: u64,
    /// Rounds, whose medians are shown
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Pipeline depths
    #[arg(short = 'P', long, value_delimiter = ',', default_values_t = [1, 16])]
    pipeline: Vec<u32>,
    /// Parallel connections
    #[arg(long, default_value_t = 50)]
    clients: u32,
    /// Size of values
    #[arg(long, default_value_t = 64)]
    value_bytes: u32,
    /// Further arguments of the servers, for the speed tests and --server
    #[arg(long, value_name = "ARGUMENTS", default_value = "", allow_hyphen_values = true)]
    settings: String,
    /// Of the speed tests and --server: leave persistence at the default of each server, instead of turning it off
    #[arg(long)]
    unconfigured: bool,
    /// Number of keys: of the speed tests [default: 100000], of --memory and --bgsave [2000000], of --restart [4000000], of --migration [200000 and 2000000]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    keys: Option<u64>,
    /// Measure CPU time in cluster mode, with a password, maxmemory, the AOF and a replica
    #[arg(long)]
    deployed: bool,
    /// Measure only throughput with the settings of --deployed, for these values of io-threads, such as 1,2,4,auto
    #[arg(long, value_delimiter = ',', value_name = "VALUES", requires = "balas")]
    threads: Vec<String>,
    /// Measure percentiles of the latency at fixed rates of requests instead of speed
    #[arg(long)]
    latency: bool,
    /// Measure memory per key instead of speed
    #[arg(long)]
    memory: bool,
    /// Measure the resident memory of a cache whose values change their size, and the cost of defragmentation
    #[arg(long)]
    fragmentation: bool,
    /// Measure latency and memory during BGSAVE instead of speed
    #[arg(long)]
    bgsave: bool,
    /// Measure commands on data of all types instead of speed
    #[arg(long)]
    data: bool,
    /// Measure commands on the types of Redis 8, with small and large keys, instead of speed
    #[arg(long)]
    types: bool,
    /// Measure the main commands over TLS, a Unix socket and RESP3, and in scripts, instead of speed
    #[arg(long)]
    interfaces: bool,
    /// Of --data, --types and --interfaces: chooses the random inputs
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Measure the memory of data of all types instead of speed
    #[arg(long)]
    shapes: bool,
    /// Measure the memory of data that has been overwritten, trimmed and drained, instead of speed
    #[arg(long)]
    churn: bool,
    /// Measure the time for loading an RDB file, an AOF and a full sync instead of speed
    #[arg(long)]
    restart: bool,
    /// Count the instructions of common commands with callgrind instead of measuring speed
    #[arg(long)]
    instructions: bool,
    /// Measure messages, scripts, transactions and many connections instead of speed
    #[arg(long)]
    server: bool,
    /// Measure the time without writes during failovers instead of speed
    #[arg(long)]
    failover: bool,
    /// Measure the time without writes during failovers under Sentinel, through HAProxy, instead of speed
    #[arg(long)]
    one_address: bool,
    /// Measure each replication-mode, beside SET with WAIT on the stock servers, instead of speed
    #[arg(long, requires = "balas")]
    sync: bool,
    /// Measure the atomic migration of slots instead of speed
    #[arg(long)]
    migration: bool,
    /// Measure the search for the nearest of the vectors in this fvecs file instead of speed
    #[arg(long, value_name = "FILE")]
    vectors: Option<PathBuf>,
    /// Of --vectors: also measure hnswlib, with a Python that has it
    #[arg(long, value_name = "PYTHON", requires = "vectors")]
    hnswlib: Option<PathBuf>,
    /// Of --vectors: write a chart in SVG of recall and throughput
    #[arg(long, value_name = "FILE", requires = "vectors")]
    recall_chart: Option<PathBuf>,
    /// Of --failover and --sync: cluster-node-timeout
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    node_timeout: u64,
    /// Of --data, --types, --interfaces, --shapes, --churn, --latency and --migration: only what has one of these in its name
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Keep the results of --deployed, --latency, --memory, --bgsave, --restart and --failover in this file, beside its other ones
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Measure nothing, and print a chart in SVG of a file of --record
    #[arg(long, value_name = "FILE", exclusive = true)]
    chart: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("balas-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Cli) -> Result<(), BenchError> {
    if let Some(path) = &args.chart {
        print!("{}", chart::draw(&Metrics::read(path)?));
        return Ok(());
    }
    // A wrong path is noticed before the first measurement.
    record(args, Vec::new())?;
    let programs: Vec<&Path> = args.balas.iter().chain(&args.stock).map(PathBuf::as_path).collect();
    let base = usize::from(args.balas.is_some());
    if let Some(balas) = args.balas.as_deref().filter(|_| !args.threads.is_empty()) {
        return args.pipeline.iter().try_for_each(|&pipeline| {
            let load = threads::Load {
                requests: args.requests,
                clients: args.clients,
                pipeline,
                rounds: args.rounds,
            };
            threads::compare(balas, &programs[base..], &args.threads, &load)
        });
    }
    let print_and_record = |metrics: Vec<Metric>| {
        table::print_metrics(&metrics);
        record(args, metrics)
    };
    // Its servers need both cores, and would inherit the core of this process.
    if args.restart {
        print_and_record(restart::measure(&programs, args.keys.unwrap_or(4_000_000), args.rounds)?)?;
    }
    if args.one_address {
        balas_bench::one_address::compare(&programs, args.rounds)?;
    }
    if args.instructions {
        instructions::compare(&programs)?;
    }
    if args.churn {
        churn::compare(&programs, &args.only)?;
    }
    if server::can_pin() {
        println!("Servers on core {}, clients on core {}.", server::SERVER_CORE, server::CLIENT_CORE);
        server::pin_this_process();
    } else {
        println!("Not pinned: this needs taskset and two cores. Expect unsteady figures.");
    }
    if args.deployed {
        for &pipeline in &args.pipeline {
            print_and_record(deployed::measure(&programs, pipeline, args.rounds)?)?;
        }
    }
    if args.latency {
        let options = latency::Options { base, clients: args.clients, rounds: args.rounds, only: &args.only };
        print_and_record(latency::measure(&programs, &options)?)?;
    }
    if args.memory {
        record(args, memory::compare(&programs, base, args.keys.unwrap_or(2_000_000))?)?;
    }
    if args.fragmentation {
        table::print_metrics(&balas_bench::fragmentation::measure(&programs, base, args.rounds)?);
    }
    if args.bgsave {
        print_and_record(bgsave::measure(&programs, args.keys.unwrap_or(2_000_000), args.rounds)?)?;
    }
    let workloads = [
        args.data.then(|| Workload::of_data(args.seed)),
        args.types.then(|| Workload::of_types(args.seed)),
        args.interfaces.then(|| Workload::of_interfaces(args.seed)),
    ];
    for workloads in workloads.iter().flatten() {
        data::compare_speed(&programs, workloads, &args.only, args.rounds)?;
    }
    if args.shapes {
        shapes::compare(&programs, &args.only)?;
    }
    if args.server {
        serving::compare_cost(&start(&programs, args)?, base, args.rounds)?;
        serving::compare_connections(&programs, base)?;
    }
    if args.failover {
        record(args, failover::compare(&programs, args.node_timeout, args.rounds)?)?;
    }
    if args.sync {
        sync::compare(programs[0], &programs[base..], args.node_timeout, args.rounds)?;
    }
    if args.migration {
        migration::compare(&programs, args.keys, &args.only, args.rounds)?;
    }
    if let Some(file) = &args.vectors {
        let engines = vectors::compare(&programs, args.hnswlib.as_deref(), file, args.rounds)?;
        if let Some(path) = &args.recall_chart {
            std::fs::write(path, vectors::draw(&engines)).map_err(BenchError::io("writing the chart"))?;
        }
    }
    if args.deployed
        || args.vectors.is_some()
        || args.latency
        || args.sync
        || args.migration
        || args.memory
        || args.fragmentation
        || args.bgsave
        || args.data
        || args.types
        || args.interfaces
        || args.shapes
        || args.churn
        || args.restart
        || args.instructions
        || args.server
        || args.failover
        || args.one_address
    {
        return Ok(());
    }
    compare_speed(args, &programs, base)
}

fn compare_speed(args: &Cli, programs: &[&Path], base: usize) -> Result<(), BenchError> {
    let tests = speed::select(&args.tests)?;
    let load = speed::Load {
        requests: args.requests,
        clients: args.clients,
        value_bytes: args.value_bytes,
        keys: args.keys.unwrap_or(100_000),
        rounds: args.rounds,
    };
    let servers = start(programs, args)?;
    for &pipeline in &args.pipeline {
        speed::compare(&servers, base, &tests, &load, pipeline)?;
    }
    Ok(())
}

/// Adds results to the file of `--record`, if there is one.
fn record(args: &Cli, new: Vec<Metric>) -> Result<(), BenchError> {
    let Some(path) = &args.record else { return Ok(()) };
    let mut metrics = Metrics::resume(path, proc::machine())?;
    metrics.replace(new);
    metrics.write(path)
}

fn start(programs: &[&Path], args: &Cli) -> Result<Vec<Server>, BenchError> {
    let setup = Setup { persists_by_default: args.unconfigured, ..Setup::with(&args.settings) };
    programs.iter().map(|program| Server::start_with(program, &setup)).collect()
}
