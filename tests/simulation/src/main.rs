//! Runs whole servers on a simulated operating system, with an order of events that a seed determines.
#![allow(clippy::disallowed_methods)] // The time that this program runs is real.

mod real;
mod report;
mod kernel;
mod calls;
mod migration;
mod plan;
mod hosts;
mod servers;
mod cluster_client;
mod run;
mod clients;
mod schedule;
mod at_rest;
mod group;
mod resharding;
mod cluster;
mod operators;
mod one_failure;
mod restarts;
mod synchronous;

use at_rest::Resources;
use clap::Parser;
use kernel::Kernel;
use nix::sys::signal::Signal;
use nix::sys::wait::WaitStatus;
use plan::{Kind, Plan, Promise};
use report::Detail;
use run::Run;
use servers::{Servers, wait_for};
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread::available_parallelism;
use std::time::{Instant, UNIX_EPOCH};

/// Runs whole servers on a simulated operating system. A seed determines all settings, events and faults.
#[derive(Parser)]
struct Options {
    /// The first seed; by default another one each time
    #[arg(long)]
    seed: Option<u64>,
    /// The number of seeds
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// Run as many seeds as possible in this time instead
    #[arg(long)]
    seconds: Option<u64>,
    /// The number of runs at the same time; by default one for each processor
    #[arg(long)]
    jobs: Option<usize>,
    /// Skip the seeds of other kinds
    #[arg(long)]
    only: Option<Kind>,
    /// Skip the seeds with other promises. With `synchronous`, `survives-operators` and `survives-one-failure`, each seed gives another plan, which has this promise
    #[arg(long)]
    promise: Option<Promise>,
    /// Also fail if an acknowledged write is lost, although asynchronous replication allows this
    #[arg(long)]
    count_losses: bool,
    /// Run the plans of `--promise synchronous` or `survives-one-failure` with `replication-mode async`, which must fail
    #[arg(long, requires = "promise")]
    asynchronous: bool,
    /// Turn `value-compression` on, and write strings that are long enough for it
    #[arg(long)]
    compression: bool,
    /// Print the plan, and what the servers log
    #[arg(long)]
    logs: bool,
    /// Find the faults without which this seed does not fail
    #[arg(long, value_name = "SEED")]
    shrink: Option<u64>,
}

impl Options {
    fn plan(&self, seed: u64) -> Plan {
        let mut plan = match self.promise {
            Some(Promise::Synchronous) => plan::synchronous::plan(seed),
            Some(Promise::SurvivesOperators) => plan::operators::plan(seed),
            Some(Promise::SurvivesOneFailure) => plan::one_failure::plan(seed),
            _ => Plan::new(seed),
        };
        // The other promises hold in `async`, too.
        let needs_mode = plan.is_synchronous() || plan.promise == Promise::SurvivesOneFailure;
        if self.asynchronous || seed % 4 == 3 && !needs_mode {
            plan.make_asynchronous();
        }
        if self.compression {
            plan.turn_compression_on();
        }
        if self.count_losses {
            plan.count_losses();
        }
        plan
    }

    /// The command line with the options that a seed needs to be repeated.
    fn command(&self) -> String {
        let losses = if self.count_losses { " --count-losses" } else { "" };
        let promise = match self.promise {
            Some(Promise::Synchronous) => " --promise synchronous",
            Some(Promise::SurvivesOperators) => " --promise survives-operators",
            Some(Promise::SurvivesOneFailure) => " --promise survives-one-failure",
            _ => "",
        };
        let mode = if self.asynchronous { " --asynchronous" } else { "" };
        let compression = if self.compression { " --compression" } else { "" };
        format!("simulate{promise}{mode}{compression}{losses}")
    }

    /// The folder for the files of all runs. Simulated disks are in memory: this is faster, and the number of an inode is
    /// not used again there.
    fn dir(&self) -> PathBuf {
        format!("/dev/shm/balas-simulation-{:07}", std::process::id()).into()
    }
}

/// Starts this program again with the environment that it needs.
///
/// Without fixed addresses, the order of some events differs in each run. Each copy of the library needs a block of
/// thread-local memory that the C library reserves when a program starts.
fn prepare_environment() {
    use nix::sys::personality::{self, Persona};
    const PREPARED: &str = "GLIBC_TUNABLES";
    if std::env::var_os(PREPARED).is_some() {
        return;
    }
    let now = personality::get().expect("Linux has it");
    personality::set(now | Persona::ADDR_NO_RANDOMIZE).expect("processes may do this");
    let program = std::env::current_exe().expect("the path of this program");
    let mut again = Command::new(program);
    again.args(std::env::args_os().skip(1)).env(PREPARED, "glibc.rtld.optional_static_tls=280000");
    panic!("this program cannot start itself again: {}", again.exec());
}

fn main() -> ExitCode {
    let options = Options::parse();
    prepare_environment();
    let starts = match options.promise {
        Some(Promise::Synchronous) => plan::synchronous::MAX_STARTS,
        Some(Promise::SurvivesOperators | Promise::SurvivesOneFailure) => plan::operators::MAX_STARTS,
        _ => plan::MAX_STARTS,
    };
    hosts::load_library(starts).expect("the library can be copied and loaded");
    let has_passed = match options.shrink {
        Some(seed) => shrink(&options, seed),
        None => run_seeds(&options),
    };
    let _ = std::fs::remove_dir_all(options.dir());
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn remove_files(options: &Options, seed: u64) {
    let _ = std::fs::remove_dir_all(options.dir().join(seed.to_string()));
}

/// Runs the seeds that the options ask for. Returns whether all have passed.
fn run_seeds(options: &Options) -> bool {
    let began = Instant::now();
    let first =
        options.seed.unwrap_or_else(|| UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64));
    println!("the first seed is {first}");
    let jobs = options.jobs.or_else(|| available_parallelism().ok().map(usize::from)).unwrap_or(1);
    let detail = if options.logs { Detail::History } else { Detail::Failure };
    let is_last = |count: u64| match options.seconds {
        Some(seconds) => began.elapsed().as_secs() >= seconds,
        None => count == options.runs,
    };
    let (mut count, mut failed) = (0, 0);
    let mut running: BTreeMap<i32, (u64, usize)> = BTreeMap::new();
    let mut wait_for_one = |running: &mut BTreeMap<i32, (u64, usize)>| {
        let (process, status) = wait_for_run();
        let (seed, _) = running.remove(&process).expect("there are no other processes");
        remove_files(options, seed);
        if status != PASSED {
            failed += 1;
            let command = options.command();
            println!("seed {seed} has failed ({status:?}). All events: {command} --seed {seed} --logs");
            println!("The faults that matter: {command} --shrink {seed}");
        }
    };
    for seed in first.. {
        if is_last(count) {
            break;
        }
        let plan = options.plan(seed);
        if options.only.is_some_and(|kind| plan.kind != kind)
            || options.promise.is_some_and(|promise| plan.promise != promise)
        {
            continue;
        }
        if running.len() == jobs {
            wait_for_one(&mut running);
        }
        let processor = (0..jobs).find(|job| !running.values().any(|(_, other)| other == job)).unwrap_or(0);
        running.insert(start(options, &plan, detail, processor), (seed, processor));
        count += 1;
    }
    while !running.is_empty() {
        wait_for_one(&mut running);
    }
    println!("{} passed, {failed} failed, in {} s", count - failed, began.elapsed().as_secs());
    failed == 0
}

/// Leaves out one fault after the other, as long as the run still fails. Then runs what is left, with all events.
fn shrink(options: &Options, seed: u64) -> bool {
    let mut plan = options.plan(seed);
    let fails = |plan: &Plan, detail| {
        remove_files(options, seed);
        start(options, plan, detail, 0);
        wait_for_run().1 != PASSED
    };
    for number in (0..plan.faults.len()).rev() {
        let left_out = plan.faults.remove(number);
        if !fails(&plan, Detail::Nothing) {
            plan.faults.insert(number, left_out);
        }
    }
    !fails(&plan, Detail::History)
}

/// The result of a run that has ended: the exit code, or the signal that has ended it.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Code(i32),
    Signal(Signal),
}

const PASSED: End = End::Code(report::PASSED);

/// Waits for the end of a run. Returns its process.
fn wait_for_run() -> (i32, End) {
    loop {
        match nix::sys::wait::wait().expect("a run has not ended") {
            WaitStatus::Exited(process, code) => return (process.as_raw(), End::Code(code)),
            WaitStatus::Signaled(process, signal, _) => return (process.as_raw(), End::Signal(signal)),
            _ => {}
        }
    }
}

/// No run takes so long. Without a limit, a thread that does not end would stop everything.
const LONGEST_RUN_SECONDS: u32 = 600;

/// Starts a run in a process of its own.
fn start(options: &Options, plan: &Plan, detail: Detail, processor: usize) -> i32 {
    let dir = options.dir().join(plan.seed.to_string());
    if let Some(process) = real::fork().expect("memory for another process") {
        return process;
    }
    nix::unistd::alarm::set(LONGEST_RUN_SECONDS);
    std::panic::set_hook(Box::new(|panic| report::violation(&panic.to_string())));
    real::stay_on_processor(processor);
    simulate(plan, detail, &dir);
    report::pass()
}

fn simulate(plan: &Plan, detail: Detail, dir: &Path) {
    let mut kernel = Kernel::new(plan.seed, plan.tuning);
    kernel.add_process(report::CLIENTS_IP);
    kernel::begin(kernel);
    report::begin(detail);
    run(plan, dir);
    // These figures differ if a seed does not give the same order of events twice.
    report::note(&kernel::now(|kernel, _| {
        format!("{} changes of thread\n{}", kernel.switches, kernel.describe_threads())
    }));
}

/// Starts the servers, runs the plan, and checks all rules.
fn run(plan: &Plan, dir: &Path) {
    report::note(&plan.to_string());
    let servers = Servers::new(plan, dir);
    if plan.promise == Promise::SurvivesOperators {
        return operators::run(plan, &servers);
    }
    if plan.promise == Promise::SurvivesOneFailure {
        return one_failure::run(plan, &servers);
    }
    servers.start_all();
    let run = Run::new(plan, servers);
    let resources = |node| wait_for("a new server has clients", || Resources::read(&run, node));
    let at_start: Vec<Resources> = run.servers.all().map(resources).collect();
    match plan.kind {
        Kind::Group => group::run(&run).check(&run),
        Kind::Cluster if plan.promise == Promise::SurvivesRestarts => restarts::run(&run),
        Kind::Cluster if plan.promise == Promise::Synchronous => synchronous::run(&run).check(&run),
        Kind::Cluster => cluster::run(&run).check(&run),
    }
    at_rest::check(&run, &at_start);
}
