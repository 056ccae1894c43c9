//! `--restart`: measures how long a server needs until it has its keys again. All cores may be used.

use crate::clock::{Stopwatch, sleep_ms};
use crate::error::BenchError;
use crate::memory;
use crate::metrics::Metric;
use crate::server::{Server, Setup};
use std::path::Path;

/// The way in which the keys come back.
#[derive(Clone, Copy)]
enum Source {
    Rdb,
    /// An AOF that has never been rewritten, so it consists of commands.
    Aof,
    /// A master of the same kind, whose snapshot needs the same cores.
    Master,
}

const SOURCES: [(Source, &str); 3] =
    [(Source::Rdb, "RDB file"), (Source::Aof, "AOF of commands"), (Source::Master, "full sync")];

pub fn measure(programs: &[&Path], keys: u64, rounds: u32) -> Result<Vec<Metric>, BenchError> {
    let mut metrics = Vec::new();
    for (source, name) in SOURCES {
        let mut servers =
            programs.iter().map(|program| filled(program, source, keys)).collect::<Result<Vec<_>, _>>()?;
        let mut seconds = vec![Vec::new(); servers.len()];
        for round in 0..rounds as usize {
            for turn in 0..servers.len() {
                let at = (round + turn) % servers.len();
                seconds[at].push(load(programs[at], &mut servers[at], source, keys)?);
            }
            eprint!(".");
        }
        let group = format!("Loading {keys} keys, s");
        metrics.extend(
            servers
                .iter()
                .zip(&seconds)
                .filter_map(|(server, runs)| Metric::of(&group, name, &server.name, runs)),
        );
    }
    eprintln!();
    Ok(metrics)
}

fn setup(arguments: &str) -> Setup {
    Setup { is_pinned: false, ..Setup::with(arguments) }
}

fn filled(program: &Path, source: Source, keys: u64) -> Result<Server, BenchError> {
    let arguments = match source {
        Source::Rdb => "",
        Source::Aof => "--appendonly yes --auto-aof-rewrite-percentage 0",
        Source::Master => "--repl-diskless-sync-delay 0",
    };
    let server = Server::start_with(program, &setup(arguments))?;
    memory::fill(&server, keys)?;
    if let Source::Rdb = source {
        server.run(&["BGSAVE"])?;
        while server.info("persistence")?.text("rdb_bgsave_in_progress") == "1" {
            sleep_ms(20);
        }
    }
    Ok(server)
}

/// Returns the seconds until the server, or a new replica of it, serves all keys.
fn load(program: &Path, server: &mut Server, source: Source, keys: u64) -> Result<f64, BenchError> {
    let (replica, watch);
    let loader = if let Source::Master = source {
        replica = Server::start_with(program, &setup(""))?;
        watch = Stopwatch::start();
        replica.run(&["REPLICAOF", "127.0.0.1", &server.address.port.to_string()])?;
        while replica.info("replication")?.text("master_link_status") != "up" {
            sleep_ms(5);
        }
        &replica
    } else {
        server.shut_down();
        watch = Stopwatch::start();
        server.start_again()?;
        server
    };
    let seconds = watch.elapsed_us() as f64 / 1e6;
    match loader.info("keyspace")?.keys() {
        loaded if loaded == keys => Ok(seconds),
        loaded => Err(BenchError::Failed(format!("{} has loaded {loaded} of {keys} keys", loader.name))),
    }
}
