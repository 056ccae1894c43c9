//! The benchmark driver: discovers the servers, runs the tests in sequence, and prints the results.

use crate::clock;
use crate::error::{Error, name};
use crate::load::Workload;
use crate::node::{self, TargetNode};
use crate::options::{BenchmarkOptions, MAX_VALUE_BYTES, OutputFormat};
use crate::output::{ProgressLine, print, warn};
use crate::report::{self, CSV_HEAD, TestMeasurement, TestReport};
use crate::suite::{self, BenchmarkTest};
use crate::topology::Topology;
use crate::workers::WorkerPool;
use client::printable;
use fastrand::Rng;
use std::io::{self, Read};
use std::sync::Arc;

const NO_KEEP_ALIVE: &str = "Keepalive disabled: each request opens a connection, so a long run can use up \
    the local ports. The sysctl net.ipv4.tcp_tw_reuse=1 prevents that.";

pub(crate) fn run(mut options: BenchmarkOptions) -> Result<(), Error> {
    // Ignore SIGHUP, so that a background benchmark keeps running after its terminal is closed.
    signal_hook::flag::register(signal_hook::consts::SIGHUP, Arc::default()).map_err(Error::System)?;
    options.warnings.iter().for_each(warn);
    check_test_names(&options)?;
    if !options.is_password_given && node::needs_no_password(&options.endpoint, &options.auth) {
        options.auth.password = None;
    }
    let topology = if options.is_cluster { find_cluster(&options)? } else { find_server(&options)? };
    if options.is_cluster && options.threads == 0 {
        options.threads = topology.masters().len();
    }
    if !options.keep_alive {
        warn(NO_KEEP_ALIVE);
    }
    let seeds = Rng::with_seed(options.seed.unwrap_or_else(clock::seed));
    let mut benchmark = Benchmark { options: Arc::new(options), topology: Arc::new(topology), seeds };
    if benchmark.options.is_idle {
        return benchmark.idle();
    }
    if benchmark.options.format == OutputFormat::Csv {
        print(CSV_HEAD)?;
    }
    if benchmark.options.command.is_empty() { benchmark.run_built_in() } else { benchmark.run_command() }
}

/// Validates the test names in `-t`. Unknown names are skipped, as in `redis-benchmark`, but at least one must be
/// known.
fn check_test_names(options: &BenchmarkOptions) -> Result<(), Error> {
    let Some(names) = &options.tests else { return Ok(()) };
    if !options.command.is_empty() {
        warn("Option -t is ignored.");
    } else if suite::select(Some(names)).next().is_none() {
        let expected = "names of tests, as --help lists them";
        return Err(Error::InvalidValue { option: "-t".into(), value: names.join(","), expected });
    } else {
        let unknown = names.iter().filter(|name| !name.is_empty() && !suite::is_known(name));
        unknown.for_each(|name| warn(format_args!("There is no test \"{}\".", printable(name))));
    }
    Ok(())
}

fn find_server(options: &BenchmarkOptions) -> Result<Topology, Error> {
    let node = TargetNode::visit(&options.endpoint, &options.auth)?;
    if node.persistence.is_none() {
        warn("Could not fetch server CONFIG");
    }
    Ok(Topology::standalone(node))
}

fn find_cluster(options: &BenchmarkOptions) -> Result<Topology, Error> {
    let (topology, without_slots) = Topology::of_cluster(&options.endpoint, &options.auth)?;
    for master in without_slots {
        warn(format_args!("Master node {master} has no slots, skipping..."));
    }
    let masters = topology.masters();
    print(format_args!("Cluster has {} master nodes:\n\n", masters.len()))?;
    for (number, master) in masters.iter().enumerate() {
        let address = name(&master.node.endpoint);
        print(format_args!("Master {number}: {} {address}\n", master.id))?;
        if master.node.persistence.is_none() {
            warn(format_args!("Could not fetch node CONFIG {address}"));
        }
    }
    print("\n")?;
    Ok(topology)
}

struct Benchmark {
    options: Arc<BenchmarkOptions>,
    topology: Arc<Topology>,
    /// Generates a random seed for each test.
    seeds: Rng,
}

impl Benchmark {
    fn run_built_in(&mut self) -> Result<(), Error> {
        let options = self.options.clone();
        let mut value_bytes = suite::value_bytes();
        loop {
            let value: Vec<u8> = value_bytes.by_ref().take(options.value_bytes).collect();
            for test in suite::select(options.tests.as_deref()) {
                self.run_test(test.build(&options, &value))?;
            }
            if options.format != OutputFormat::Csv {
                print("\n")?;
            }
            if !options.repeats {
                return Ok(());
            }
        }
    }

    fn run_command(&mut self) -> Result<(), Error> {
        let last_argument = self.options.reads_last_argument.then(read_argument).transpose()?;
        loop {
            self.run_test(BenchmarkTest::custom(&self.options.command, last_argument.as_deref()))?;
            if !self.options.repeats {
                return Ok(());
            }
        }
    }

    fn run_test(
        &mut self,
        BenchmarkTest { title, request, payload_bytes }: BenchmarkTest,
    ) -> Result<(), Error> {
        if let Some(warmup) = self.options.warmup {
            let options = Arc::new(self.options.lasting(warmup));
            self.measure(options, request.clone(), &format!("Warming up {title}"))?;
        }
        let measurement = self.measure(self.options.clone(), request, &title)?;
        let options = &*self.options;
        let masters = &self.topology.masters();
        print(TestReport { title: &title, payload_bytes, options, masters, measurement })
    }

    fn measure(
        &mut self,
        options: Arc<BenchmarkOptions>,
        request: Vec<u8>,
        title: &str,
    ) -> Result<TestMeasurement, Error> {
        let mut line = (options.format != OutputFormat::Csv).then(ProgressLine::default);
        let measurement = self.spawn(options, request)?.measure(|previous, current| match &mut line {
            Some(line) => line.show(&report::progress(title, previous, current)),
            None => Ok(()),
        })?;
        line.map_or(Ok(()), ProgressLine::clear)?;
        Ok(measurement)
    }

    fn idle(&mut self) -> Result<(), Error> {
        let (clients, format) = (self.options.clients, self.options.format);
        print(format_args!("Creating {clients} idle connections and waiting forever (Ctrl+C when done)\n"))?;
        let show = |connected| match format {
            OutputFormat::Csv => Ok(()),
            OutputFormat::Full | OutputFormat::Quiet => print(format_args!("clients: {connected}\r")),
        };
        match self.spawn(self.options.clone(), Vec::new())?.idle(show)? {}
    }

    fn spawn(&mut self, options: Arc<BenchmarkOptions>, request: Vec<u8>) -> Result<WorkerPool, Error> {
        WorkerPool::spawn(Workload::new(options, request, self.seeds.u64(..))?, self.topology.clone())
    }
}

fn read_argument() -> Result<Vec<u8>, Error> {
    let mut argument = Vec::new();
    io::stdin().take(MAX_VALUE_BYTES as u64 + 1).read_to_end(&mut argument).map_err(Error::Input)?;
    if argument.len() > MAX_VALUE_BYTES {
        return Err(Error::Input(io::Error::other("the argument is longer than 1 GiB")));
    }
    Ok(argument)
}
