//! `--instructions`: counts the instructions of common commands with callgrind. Unlike times, they hardly vary, so they show a
//! cost of one percent.

use crate::cluster;
use crate::error::BenchError;
use crate::script::{Script, Step};
use crate::server::{Server, Setup};
use crate::table;
use std::fs;
use std::path::Path;
use std::process::Command;

const REQUESTS: u64 = 32_000;
const PIPELINE: usize = 16;
const KEYS: u64 = 1000;
const VALUE: &str = "0123456789abcdefghijklmnopqrstuv";
const SCRIPT: &str = "local n = redis.call('incr', KEYS[1]) redis.call('expire', KEYS[1], 600) return n";

/// The settings of `--deployed`, without the replica.
const SETTINGS: &str = "--maxmemory 1gb --maxmemory-policy allkeys-lru --appendonly yes \
                        --auto-aof-rewrite-percentage 0 --io-threads 1";

/// Each row finds the keys of the earlier ones.
#[rustfmt::skip]
const COMMANDS: [(&str, Step); 11] = [
    ("SET", |s, n| s.words(&format!("SET key:{} {VALUE}", n % KEYS))),
    ("GET", |s, n| s.words(&format!("GET key:{}", n % KEYS))),
    ("SET EX", |s, n| s.words(&format!("SET key:{} {VALUE} EX 3600", n % KEYS))),
    ("INCR", |s, n| s.words(&format!("INCR count:{}", n % KEYS))),
    ("HSET", |s, n| s.words(&format!("HSET hash:{} field:{} {VALUE}", n % KEYS, n / KEYS % 8))),
    ("HGETALL", |s, n| s.words(&format!("HGETALL hash:{}", n % KEYS))),
    ("LPUSH", |s, n| s.words(&format!("LPUSH list:{} {VALUE}", n % 10))),
    ("SADD", |s, n| s.words(&format!("SADD set:{} member:{n}", n % 10))),
    ("ZADD", |s, n| s.words(&format!("ZADD zset:{} {} member:{n}", n % 10, n * 7919 % 10_000))),
    ("XADD", |s, n| s.words(&format!("XADD stream:{} MAXLEN ~ 1000 * task {VALUE}", n % 10))),
    ("EVAL", |s, n| s.send(&["EVAL", SCRIPT, "1", &format!("rate:{}", n % KEYS)])),
];

/// Prints the instructions of each program per command, and the ratio of the first program to the best other one.
pub fn compare(programs: &[&Path]) -> Result<(), BenchError> {
    let counts = programs.iter().map(|program| count(program)).collect::<Result<Vec<_>, _>>()?;
    println!("\nInstructions per command, in pipelines of {PIPELINE}");
    let names = programs.iter().map(|program| program.display().to_string());
    let head = Vec::from_iter([String::new()].into_iter().chain(names).chain(["first / best other".into()]));
    let row = |(at, (name, _)): (usize, &(&str, Step))| {
        let values = Vec::from_iter(counts.iter().map(|of_program| Some(of_program[at])));
        let cells =
            values.iter().map(|&value| table::number(value, 0)).chain([table::first_to_best(&values)]);
        [(*name).to_owned()].into_iter().chain(cells).collect()
    };
    table::print(&head, &Vec::from_iter(COMMANDS.iter().enumerate().map(row)));
    Ok(())
}

fn count(program: &Path) -> Result<Vec<f64>, BenchError> {
    let wrapper = &["valgrind", "--tool=callgrind", "--callgrind-out-file=counts"];
    let server = cluster::start_node(program, Setup { wrapper, ..Setup::with(SETTINGS) }, &[])?;
    server.run(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"])?;
    cluster::wait("the cluster", || {
        server.ask(&["CLUSTER", "INFO"]).is_ok_and(|info| info.contains("cluster_state:ok"))
    })?;
    let mut script = Script::new(&server)?;
    script.set_window(PIPELINE);
    let mut counts = Vec::new();
    for (at, (_, step)) in COMMANDS.into_iter().enumerate() {
        tell_callgrind(&server, "zero")?;
        script.repeat((REQUESTS, step))?;
        tell_callgrind(&server, "dump")?;
        let path = server.dir().join(format!("counts.{}", at + 1));
        let text =
            fs::read_to_string(&path).map_err(BenchError::io(format!("reading {}", path.display())))?;
        let total = text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
        counts.push(
            total.ok_or_else(|| BenchError::Failed("callgrind has written no total".into()))?
                / REQUESTS as f64,
        );
        eprint!(".");
    }
    Ok(counts)
}

fn tell_callgrind(server: &Server, command: &str) -> Result<(), BenchError> {
    let output = Command::new("vgdb").args([&format!("--pid={}", server.pid()), command]).output();
    match output.map_err(BenchError::io("starting vgdb"))? {
        output if output.status.success() => Ok(()),
        output => {
            Err(BenchError::Failed(format!("vgdb: {}", String::from_utf8_lossy(&output.stderr).trim())))
        }
    }
}
