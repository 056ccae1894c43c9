//! Runs the tests that start processes, with the options and output of Rust's built-in runner.
//!
//! Unlike the built-in runner, it can report a test as ignored after the test finds a tool [missing]. Each test runs in
//! its own process, so tests share neither file descriptors nor the open-file limit.
//!
//! A test program sets `harness = false` in its manifest, and begins with:
//!
//! ```text
//! #[macro_use]
//! extern crate balas_tests; // replaces #[test]
//!
//! use balas_tests::runner::main;
//! ```

use crate::dir::TempDir;
use crate::missing;
use crate::wait::now;
use clap::Parser;
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;

pub use inventory::submit;

/// Tests mostly wait for servers, so several of them share a CPU.
const TESTS_PER_CPU: usize = 3;
const MEMORY_PER_TEST: u64 = 512 << 20;
/// Above this, the disk's fsync rate is the bottleneck, however many CPUs there are.
const PARALLEL_TESTS_MAX: usize = 12;
const OPEN_FILES_WANTED: u64 = 10_240;

/// A function marked with `#[test]`.
pub struct Test {
    /// The function's path, starting with its crate.
    pub path: &'static str,
    pub function: fn(),
}

inventory::collect!(Test);

impl Test {
    fn name(&self) -> &'static str {
        self.path.split_once("::").map_or(self.path, |(_crate, name)| name)
    }
}

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    standard: Arguments,
    /// Also run the tests that match these filters
    more_filters: Vec<String>,
    /// Append each test's duration in seconds to this file
    #[arg(long, value_name = "FILE")]
    durations: Option<PathBuf>,
    /// Run one test in this process, for example in a debugger
    #[arg(long, value_name = "TEST")]
    in_process: Option<String>,
}

pub fn main() -> ExitCode {
    let options = Arc::new(Options::parse());
    let mut tests = Vec::from_iter(inventory::iter::<Test>);
    if let Some(name) = &options.in_process {
        missing::run(tests.iter().find(|test| test.name() == name).expect("the name of a test").function);
        return ExitCode::SUCCESS;
    }
    tests.sort_by_key(|test| test.path);
    if missing::is_quick() {
        keep_quick_tests(&mut tests);
    }

    // `libtest_mimic` accepts only one filter, so all filters are applied here.
    let mut arguments = options.standard.clone();
    let filters = Vec::from_iter(arguments.filter.take().into_iter().chain(options.more_filters.clone()));
    if !filters.is_empty() {
        let matches =
            |name: &str, filter: &str| if arguments.exact { name == filter } else { name.contains(filter) };
        tests.retain(|test| filters.iter().any(|filter| matches(test.name(), filter)));
    }
    arguments.test_threads.get_or_insert_with(default_parallelism);
    raise_open_file_limit();

    let trials = tests.into_iter().map(|test| {
        let options = options.clone();
        Trial::ignorable_test(test.name(), move || run_in_child(test, &options))
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}

/// Keeps the tests and modules listed in `tests/quick.txt`.
fn keep_quick_tests(tests: &mut Vec<&Test>) {
    let list =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/quick.txt")).expect("tests/quick.txt");
    let entries = Vec::from_iter(list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')));
    let selects = |entry: &str, test: &Test| {
        test.name().strip_prefix(entry).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    for entry in &entries {
        assert!(tests.iter().any(|test| selects(entry, test)), "tests/quick.txt: no test or module {entry}");
    }
    tests.retain(|test| entries.iter().any(|entry| selects(entry, test)));
}

fn run_in_child(test: &Test, options: &Options) -> Result<Completion, Failed> {
    let dir = TempDir::new();
    let output_path = dir.join("output");
    let missing_path = dir.join("missing");
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(["--in-process", test.name()])
        .env(missing::LIST_VARIABLE, &missing_path)
        .stdin(Stdio::null());
    // Unlike a pipe, a file does not make the runner wait for a daemon that has inherited it.
    let output = File::options().create(true).append(true).open(&output_path)?;
    if !options.standard.nocapture {
        command.stdout(output.try_clone()?).stderr(output);
    }
    let started = now();
    let status = command.status()?;
    if let Some(path) = &options.durations {
        let line = format!("{:.2}\t{}\n", started.elapsed().as_secs_f64(), test.name());
        File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())?;
    }
    if !status.success() {
        return Err(format!("{}({status})", String::from_utf8_lossy(&fs::read(output_path)?)).into());
    }
    if !missing_path.exists() {
        return Ok(Completion::Completed);
    }
    let needed = fs::read_to_string(missing_path)?;
    let needed = Vec::from_iter(BTreeSet::from_iter(needed.lines()));
    Ok(Completion::ignored_with(format!("needs {}", needed.join(", "))))
}

fn default_parallelism() -> usize {
    if let Ok(threads) = std::env::var("RUST_TEST_THREADS") {
        return threads
            .parse()
            .ok()
            .filter(|&threads| threads > 0)
            .expect("RUST_TEST_THREADS is a positive number");
    }
    // This respects CPU affinity and cgroup quotas.
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let mut system = sysinfo::System::new().expect("a supported system");
    system.refresh_memory();
    let container_limit = system.cgroup_limits().map_or(u64::MAX, |limits| limits.total_memory);
    parallelism(cpus, system.available_memory().min(container_limit))
}

fn parallelism(cpus: usize, memory_bytes: u64) -> usize {
    (cpus * TESTS_PER_CPU).min((memory_bytes / MEMORY_PER_TEST) as usize).clamp(1, PARALLEL_TESTS_MAX)
}

/// The default soft limit is 1,024 on Linux and 256 on macOS, and some tests open thousands of connections.
fn raise_open_file_limit() {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("the open-file limit");
    setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES_WANTED.clamp(soft, hard), hard).expect("a permitted limit");
}

#[cfg(test)]
mod tests {
    use super::parallelism;

    #[test]
    fn the_scarcest_resource_bounds_the_parallelism() {
        const GIB: u64 = 1 << 30;
        assert_eq!(parallelism(2, 24 * GIB), 6);
        assert_eq!(parallelism(64, 256 * GIB), 12);
        assert_eq!(parallelism(64, 2 * GIB), 4);
        assert_eq!(parallelism(1, GIB / 4), 1);
    }
}
