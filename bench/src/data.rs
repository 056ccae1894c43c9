//! `--data`, `--types` and `--interfaces`: measure the server's CPU time for operations. `--data` also measures the longest
//! pause that another client notices.

use crate::clock::{Stopwatch, sleep_ms};
use crate::error::BenchError;
use crate::interface::{Interface, Listener};
use crate::operations::{self, Group, Operation};
use crate::proc;
use crate::script::Script;
use crate::server::Server;
use crate::stats::median;
use crate::{table, types};
use client::Client;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

/// What one server needed for an operation.
#[derive(Clone, Copy)]
struct Sample {
    cpu_us: Option<f64>,
    pause_ms: Option<f64>,
}

/// All measurements of an operation, by server.
struct Row {
    name: String,
    samples: Vec<Vec<Sample>>,
}

impl Row {
    fn cpu_us(&self, server: usize) -> Option<f64> {
        median(&self.samples[server].iter().filter_map(|sample| sample.cpu_us).collect::<Vec<_>>())
    }

    fn pause_ms(&self, server: usize) -> Option<f64> {
        median(&self.samples[server].iter().filter_map(|sample| sample.pause_ms).collect::<Vec<_>>())
    }

    /// The CPU time of the first server, divided by that of the best other one.
    fn ratio(&self) -> Option<f64> {
        let others = (1..self.samples.len()).filter_map(|server| self.cpu_us(server));
        Some(self.cpu_us(0)? / others.min_by(f64::total_cmp)?)
    }
}

/// A group of operations, with one kind of input.
pub struct Workload {
    group: &'static Group,
    /// Follows the name of each operation.
    suffix: String,
    interface: Interface,
    seed: u64,
    size: u64,
    /// The client that measures pauses adds to the CPU time of all servers, which brings their ratio closer to 1.
    measures_pauses: bool,
}

impl Workload {
    fn new(group: &'static Group, seed: u64) -> Workload {
        Workload {
            group,
            suffix: String::new(),
            interface: Interface::Tcp,
            seed,
            size: 1,
            measures_pauses: false,
        }
    }

    pub fn of_data(seed: u64) -> Vec<Workload> {
        Vec::from_iter(
            operations::GROUPS
                .iter()
                .map(|group| Workload { measures_pauses: true, ..Workload::new(group, seed) }),
        )
    }

    /// The seed changes each size by up to a quarter.
    pub fn of_types(seed: u64) -> Vec<Workload> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let sizes = types::GROUPS
            .iter()
            .flat_map(|it| [("small", it.small), ("large", it.large)].map(|size| (&it.group, size)));
        Vec::from_iter(sizes.map(|(group, (name, typical))| Workload {
            suffix: format!(", {name}"),
            size: rng.u64(typical * 3 / 4..=typical * 5 / 4),
            ..Workload::new(group, seed)
        }))
    }

    pub fn of_interfaces(seed: u64) -> Vec<Workload> {
        Vec::from_iter(Interface::ALL.map(|interface| Workload {
            suffix: format!(", {}", interface.name()),
            interface,
            ..Workload::new(&operations::MAIN_COMMANDS, seed)
        }))
    }

    fn name_of(&self, operation: &Operation) -> String {
        format!("{}{}", operation.name, self.suffix)
    }

    /// Each purpose has its own random numbers, so that no operation repeats those of the fill.
    fn script<'s>(&self, listener: &'s Listener, purpose: &str) -> Result<Script<'s>, BenchError> {
        let mut script = Script::through(listener)?;
        script.rng.seed(BuildHasherDefault::<DefaultHasher>::default().hash_one((self.seed, purpose)));
        script.size = self.size;
        Ok(script)
    }

    fn start(&self, program: &Path) -> Result<Listener, BenchError> {
        let listener = Listener::start(program, self.interface)?;
        let mut script = self.script(&listener, "fill")?;
        match self.group.fill.iter().try_for_each(|&fill| script.repeat(fill)) {
            // The server lacks a module, so its operations will fail in the same way.
            Err(BenchError::Failed(text)) if is_unsupported(&text) => Ok(listener),
            other => other.map(|()| listener),
        }
    }
}

/// Measures each operation whose name contains one of `only`, or all if `only` is empty. Prints those first in which the
/// first program is slowest in comparison.
pub fn compare_speed(
    programs: &[&Path],
    workloads: &[Workload],
    only: &[String],
    rounds: u32,
) -> Result<(), BenchError> {
    let mut names = vec![String::new(); programs.len()];
    let mut rows = Vec::new();
    for workload in workloads {
        let operations = workload.group.operations.iter();
        let chosen = Vec::from_iter(operations.filter(|it| is_chosen(&workload.name_of(it), only)));
        if chosen.is_empty() {
            continue;
        }
        let first = rows.len();
        rows.extend(
            chosen
                .iter()
                .map(|it| Row { name: workload.name_of(it), samples: vec![Vec::new(); programs.len()] }),
        );
        for round in 0..rounds as usize {
            let servers =
                programs.iter().map(|program| workload.start(program)).collect::<Result<Vec<_>, _>>()?;
            for (operation, row) in chosen.iter().zip(&mut rows[first..]) {
                for (samples, sample) in
                    row.samples.iter_mut().zip(measure(&servers, workload, operation, round)?)
                {
                    samples.extend(sample);
                }
            }
            names = servers.iter().map(|listener| listener.server.name.clone()).collect();
        }
        eprint!(".");
    }
    eprintln!();
    println!("\nOperations on data, medians of {rounds} rounds");
    print_rows(&names, &mut rows);
    let ratios = Vec::from_iter(rows.iter().filter_map(Row::ratio));
    println!("\nThe median of {} ratios is {}.", ratios.len(), table::number(median(&ratios), 2));
    Ok(())
}

fn print_rows(names: &[String], rows: &mut [Row]) {
    let ratio = |row: &Row| row.ratio().unwrap_or_default();
    rows.sort_by(|a, b| ratio(b).total_cmp(&ratio(a)));
    let mut head = vec!["operation".to_owned()];
    head.extend(names.iter().map(|name| format!("{name}: CPU µs")));
    head.push("first / best other".to_owned());
    let with_pauses = if rows.iter().any(|row| row.pause_ms(0).is_some()) { names } else { &[] };
    head.extend(with_pauses.iter().map(|name| format!("{name}: pause ms")));
    let cells = |row: &Row| {
        let mut cells = vec![row.name.clone()];
        cells.extend((0..names.len()).map(|server| table::number(row.cpu_us(server), 2)));
        cells.push(table::number(row.ratio(), 2));
        cells.extend((0..with_pauses.len()).map(|server| table::number(row.pause_ms(server), 1)));
        cells
    };
    table::print(&head, &rows.iter().map(cells).collect::<Vec<_>>());
}

pub fn is_chosen(name: &str, only: &[String]) -> bool {
    let name = name.to_ascii_lowercase();
    only.is_empty() || only.iter().any(|part| name.contains(&part.to_ascii_lowercase()))
}

/// The commands of an operation are divided into this many parts, and the servers take turns. So a machine whose speed
/// changes from second to second affects all of them equally.
const TURNS: u64 = 12;

/// Returns a sample for each server, or `None` if it does not know the command. The table then has a dash.
fn measure(
    servers: &[Listener],
    workload: &Workload,
    operation: &Operation,
    round: usize,
) -> Result<Vec<Option<Sample>>, BenchError> {
    let mut runs = servers
        .iter()
        .map(|server| Run::begin(server, workload, operation))
        .collect::<Result<Vec<_>, _>>()?;
    let per_turn = operation.times.div_ceil(TURNS).next_multiple_of(operation.pipeline as u64);
    for (turn, first) in (0..operation.times).step_by(per_turn as usize).enumerate() {
        for i in 0..servers.len() {
            runs[(round + turn + i) % servers.len()].send(first..operation.times.min(first + per_turn))?;
        }
    }
    Ok(runs.iter().map(Run::sample).collect())
}

/// The measurement of an operation on one server.
struct Run<'a> {
    server: &'a Server,
    operation: &'a Operation,
    /// `None` if the server does not know the command.
    script: Option<Script<'a>>,
    pinger: Option<Client>,
    /// `None` if the system does not tell.
    cpu_ns: Option<u64>,
    pause_ms: Option<f64>,
}

impl<'a> Run<'a> {
    fn begin(
        listener: &'a Listener,
        workload: &Workload,
        operation: &'a Operation,
    ) -> Result<Run<'a>, BenchError> {
        let server = &listener.server;
        let (mut script, mut pinger) = (workload.script(listener, operation.name)?, server.client()?);
        script.set_window(operation.pipeline);
        // Accepting the connections must not count.
        pinger.call(&["PING"]).map_err(BenchError::client(&server.name))?;
        let pinger = workload.measures_pauses.then_some(pinger);
        Ok(Run { server, operation, script: Some(script), pinger, cpu_ns: Some(0), pause_ms: None })
    }

    /// Sends the commands with these numbers.
    fn send(&mut self, mut numbers: Range<u64>) -> Result<(), BenchError> {
        let Some(script) = &mut self.script else { return Ok(()) };
        let (has_ended, before_ns) = (AtomicBool::new(false), proc::cpu_ns(self.server.pid()));
        let (result, pause_ms) = thread::scope(|scope| {
            let (server, has_ended) = (self.server, &has_ended);
            let pinger = self
                .pinger
                .as_mut()
                .map(|client| scope.spawn(move || longest_pause_ms(server, client, has_ended)));
            let result =
                numbers.try_for_each(|n| (self.operation.step)(script, n)).and_then(|()| script.flush());
            has_ended.store(true, Relaxed);
            (result, pinger.map(|thread| thread.join().expect("it does not panic")))
        });
        self.pause_ms = pause_ms.transpose()?.map(|ms| ms.max(self.pause_ms.unwrap_or_default()));
        let after_ns = cpu_ns_when_idle(self.server);
        self.cpu_ns = self.cpu_ns.and_then(|sum| Some(sum + after_ns?.saturating_sub(before_ns?)));
        match result {
            Err(BenchError::Failed(text)) if is_unsupported(&text) => self.script = None,
            other => other?,
        }
        Ok(())
    }

    fn sample(&self) -> Option<Sample> {
        let cpu_us = self.cpu_ns.map(|ns| ns as f64 / 1000.0 / self.operation.times as f64);
        self.script.is_some().then_some(Sample { cpu_us, pause_ms: self.pause_ms })
    }
}

/// Whether an error says that the server is too old for a command or one of its options.
pub fn is_unsupported(error: &str) -> bool {
    // XADD takes an unknown option for the ID, and EXEC has no options in Redis.
    ["unknown command", "syntax error", "Invalid stream ID", "arguments for 'exec'"]
        .iter()
        .any(|text| error.contains(text))
}

/// Returns the CPU time of a server after it has finished its work in the background, such as freeing a large value.
fn cpu_ns_when_idle(server: &Server) -> Option<u64> {
    /// A server that needs less in one interval is idle. The kernel updates the figure at least once per interval.
    const IDLE_NS: u64 = 1_000_000;
    const INTERVAL_MS: u64 = 12;
    let mut last_ns = proc::cpu_ns(server.pid())?;
    loop {
        sleep_ms(INTERVAL_MS);
        let now_ns = proc::cpu_ns(server.pid())?;
        if now_ns < last_ns + IDLE_NS {
            return Some(now_ns);
        }
        last_ns = now_ns;
    }
}

/// Sends a PING each millisecond, as another client, and returns how long the slowest one took.
fn longest_pause_ms(server: &Server, client: &mut Client, has_ended: &AtomicBool) -> Result<f64, BenchError> {
    let mut longest_us = 0;
    while !has_ended.load(Relaxed) {
        let watch = Stopwatch::start();
        client.call(&["PING"]).map_err(BenchError::client(&server.name))?;
        longest_us = longest_us.max(watch.elapsed_us());
        sleep_ms(1);
    }
    Ok(longest_us as f64 / 1000.0)
}
