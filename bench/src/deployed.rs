//! `--deployed`: measures the CPU time per command of a master with the settings that users deploy: cluster mode, a
//! password, `maxmemory` with LRU, the AOF, and a replica.

use crate::cluster::{self, wait};
use crate::error::BenchError;
use crate::metrics::Metric;
use crate::proc;
use crate::server::{CLIENT_CORE, Server, Setup};
use crate::speed;
use std::path::Path;

const PASSWORD: &str = "secret";
/// The AOF is not rewritten, because the time of a child process would not be counted.
const SETTINGS: &str = "--maxmemory 256mb --maxmemory-policy allkeys-lru --appendonly yes --appendfsync everysec \
                        --auto-aof-rewrite-percentage 0";

/// Stands for a value of [`VALUE_BYTES`].
const VALUE: &str = "<value>";
const VALUE_BYTES: usize = 100;
/// Stands for a value that is ten times as long.
const LARGE_VALUE: &str = "<large value>";
const RATE_LIMIT: &str = "local n = redis.call('incr', KEYS[1]) redis.call('expire', KEYS[1], 60) return n";

pub(crate) struct Case {
    pub name: &'static str,
    /// The number of values of `__rand_int__`.
    keys: u64,
    command: &'static [&'static str],
}

impl Case {
    /// Returns the last arguments of redis-benchmark.
    pub(crate) fn arguments(&self, pipeline: u32, requests: u64) -> Vec<String> {
        let options = format!("-a {PASSWORD} -P {pipeline} -n {requests} -r {}", self.keys);
        let words = options.split(' ').chain(self.command.iter().copied());
        let value = "x".repeat(VALUE_BYTES);
        words.map(|word| word.replace(VALUE, &value).replace(LARGE_VALUE, &value.repeat(10))).collect()
    }
}

/// GET reads the keys of SET.
pub(crate) const CASES: &[Case] = &[
    Case { name: "SET", keys: 100_000, command: &["SET", "key:__rand_int__", VALUE] },
    Case { name: "GET", keys: 100_000, command: &["GET", "key:__rand_int__"] },
    Case { name: "HSET", keys: 20_000, command: &["HSET", "session:__rand_int__", "seen", "__rand_int__"] },
    Case {
        name: "XADD",
        keys: 100,
        command: &["XADD", "tasks:__rand_int__", "MAXLEN", "~", "1000", "*", "task", VALUE],
    },
    Case { name: "EVAL", keys: 100_000, command: &["EVAL", RATE_LIMIT, "1", "rate:__rand_int__"] },
];

/// Writes 1,000 bytes to a new key. It runs last, because it evicts the keys of the others.
const EVICTING: Case =
    Case { name: "SET that evicts", keys: 100_000_000, command: &["SET", "cache:__rand_int__", LARGE_VALUE] };

/// Runs all commands with this pipeline depth, on new servers.
pub fn measure(programs: &[&Path], pipeline: u32, rounds: u32) -> Result<Vec<Metric>, BenchError> {
    let shards: Vec<Shard> =
        programs.iter().map(|program| Shard::start(program)).collect::<Result<_, _>>()?;
    let (group, requests) = match pipeline {
        1 => ("CPU time per command without pipeline, µs".to_owned(), 20_000),
        _ => (format!("CPU time per command in pipelines of {pipeline}, µs"), 120_000),
    };
    let mut metrics = Vec::new();
    for case in CASES.iter().chain([&EVICTING]) {
        // An unmeasured run creates the keys or fills the memory, so that all rounds do the same.
        let unmeasured = 3 * case.keys.clamp(35_000, 100_000);
        shards.iter().try_for_each(|shard| shard.cpu_us_per_command(case, 100, unmeasured).map(drop))?;
        let mut runs = vec![Vec::new(); shards.len()];
        for round in 0..rounds as usize {
            for turn in 0..shards.len() {
                let i = (turn + round) % shards.len();
                runs[i].extend(shards[i].cpu_us_per_command(case, pipeline, requests)?);
            }
        }
        let metric =
            |(shard, runs): (&Shard, Vec<f64>)| Metric::of(&group, case.name, &shard.master.name, &runs);
        metrics.extend(shards.iter().zip(runs).filter_map(metric));
        eprint!(".");
    }
    eprintln!();
    Ok(metrics)
}

/// A master with all slots, and its replica, which runs on the core of the clients.
pub(crate) struct Shard {
    pub master: Server,
    replica: Server,
}

impl Shard {
    fn start(program: &Path) -> Result<Shard, BenchError> {
        Shard::start_with(program, Setup::with(SETTINGS), "")
    }

    /// Starts a shard that may use all cores. Its replica has one IO thread.
    pub(crate) fn with_io_threads(program: &Path, threads: &str) -> Result<Shard, BenchError> {
        let setup = Setup { is_pinned: false, ..Setup::with(SETTINGS) };
        Shard::start_with(program, setup, &format!("--io-threads {threads}"))
    }

    fn start_with(program: &Path, setup: Setup, master_arguments: &str) -> Result<Shard, BenchError> {
        let setup = Setup { password: Some(PASSWORD), ..setup };
        let arguments = format!("{} {master_arguments}", setup.arguments);
        let master = cluster::start_node(program, Setup { arguments, ..setup.clone() }, &[])?;
        master.run(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"])?;
        let replica = cluster::start_node(program, Setup { core: CLIENT_CORE, ..setup }, &[&master])?;
        cluster::replicate(&replica, &master, &[&master, &replica])?;
        Ok(Shard { master, replica })
    }

    pub(crate) fn wait_for_replica(&self) -> Result<(), BenchError> {
        let written = offset(&self.master)?;
        wait("the replica to have all writes", || offset(&self.replica).is_ok_and(|read| read >= written))
    }

    /// The time ends when the replica has all writes. Returns `None` if the kernel does not tell it.
    fn cpu_us_per_command(
        &self,
        case: &Case,
        pipeline: u32,
        requests: u64,
    ) -> Result<Option<f64>, BenchError> {
        let mut command = speed::redis_benchmark(&self.master);
        command.args(case.arguments(pipeline, requests));
        let before = proc::cpu_ns(self.master.pid());
        speed::requests_per_second(&self.master, command)?;
        self.wait_for_replica()?;
        let used_ns =
            proc::cpu_ns(self.master.pid()).zip(before).map(|(after, before)| after.saturating_sub(before));
        Ok(used_ns.map(|ns| ns as f64 / 1000.0 / requests as f64))
    }
}

fn offset(server: &Server) -> Result<u64, BenchError> {
    Ok(server.info("replication")?.text("master_repl_offset").parse().unwrap_or(0))
}
