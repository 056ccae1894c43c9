//! `--server`: measures messages, scripts and transactions, and the cost of many connections.

use crate::clock::{Stopwatch, sleep_ms};
use crate::error::BenchError;
use crate::proc;
use crate::script::Script;
use crate::server::Server;
use crate::stats::median;
use crate::table;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

/// The number of commands that are sent before their replies are read.
const PIPELINE: usize = 16;
const SUBSCRIBERS: usize = 100;
const CONNECTIONS: usize = 9000;
/// The number of open files that are reserved for other purposes than connections.
const OTHER_FILES: usize = 500;
/// The time after which the memory of idle connections is measured. Until then, servers can free buffers.
const IDLE_MS: u64 = 5000;

/// A kind of work to measure. Its commands are single ones, or transactions.
struct Work {
    name: &'static str,
    run: fn(&Server) -> Result<Measured, BenchError>,
}

/// The total CPU time of the work, and its number of commands.
struct Measured {
    cpu_ns: Option<u64>,
    commands: u64,
}

const WORK: &[Work] = &[
    Work { name: "PUBLISH to 100 subscribers", run: publish },
    Work { name: "EVALSHA, two calls", run: evalsha },
    Work { name: "MULTI, ten commands, EXEC", run: transactions },
    Work { name: "SET while 1,000 other prefixes are tracked", run: tracked_prefixes },
];

/// Prints the servers' CPU time per command for each kind of work. The ratios are to `servers[base]`.
pub fn compare_cost(servers: &[Server], base: usize, rounds: u32) -> Result<(), BenchError> {
    println!("\nServer's CPU time, {PIPELINE} in flight, medians of {rounds} rounds");
    let mut rows = Vec::new();
    for work in WORK {
        let mut samples = vec![Vec::new(); servers.len()];
        for round in 0..rounds as usize {
            for turn in 0..servers.len() {
                let i = (turn + round) % servers.len();
                servers[i].run(&["FLUSHALL"])?;
                let measured = (work.run)(&servers[i])?;
                samples[i].extend(measured.cpu_ns.map(|ns| ns as f64 / 1000.0 / measured.commands as f64));
            }
        }
        let medians: Vec<_> = samples.iter().map(|of| median(of)).collect();
        let mut row = vec![work.name.to_owned()];
        for us in &medians {
            row.extend([table::number(*us, 2), table::ratio(*us, medians[base])]);
        }
        rows.push(row);
        eprint!(".");
    }
    eprintln!();
    let mut head = vec!["work".to_owned()];
    for server in servers {
        head.extend([format!("{}: CPU µs", server.name), "×".into()]);
    }
    table::print(&head, &rows);
    Ok(())
}

/// Measures the server's CPU time during `run`, which returns its number of commands.
fn measure(server: &Server, run: impl FnOnce() -> Result<u64, BenchError>) -> Result<Measured, BenchError> {
    let before = proc::cpu_ns(server.pid());
    let commands = run()?;
    let cpu_ns = proc::cpu_ns(server.pid()).zip(before).map(|(after, before)| after.saturating_sub(before));
    Ok(Measured { cpu_ns, commands })
}

fn publish(server: &Server) -> Result<Measured, BenchError> {
    const ROUNDS: u64 = 250;
    const MESSAGE: &[u8] = b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$16\r\n0123456789abcdef\r\n";
    let subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n";
    let mut subscribers = connect(server, SUBSCRIBERS)?;
    let mut buffer = vec![0; PIPELINE * MESSAGE.len()];
    for subscriber in &mut subscribers {
        exchange(subscriber, b"SUBSCRIBE news\r\n", &mut buffer[..subscribed.len()])?;
    }
    let mut script = Script::new(server)?;
    script.set_window(PIPELINE);
    measure(server, || {
        for _ in 0..ROUNDS {
            for _ in 0..PIPELINE {
                script.words("PUBLISH news 0123456789abcdef")?;
            }
            for subscriber in &mut subscribers {
                subscriber.read_exact(&mut buffer).map_err(BenchError::io("reading messages"))?;
            }
        }
        Ok(ROUNDS * PIPELINE as u64)
    })
}

fn evalsha(server: &Server) -> Result<Measured, BenchError> {
    const TIMES: u64 = 100_000;
    const SCRIPT: &str = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])";
    let loaded =
        server.client()?.call(&["SCRIPT", "LOAD", SCRIPT]).map_err(BenchError::client(&server.name))?;
    let digest = loaded.text();
    let mut script = Script::new(server)?;
    script.set_window(PIPELINE);
    let mut run = |times| {
        (0..times)
            .try_for_each(|n| script.words(&format!("EVALSHA {digest} 1 key:{} value:{n}", n % 1000)))?;
        script.flush().map(|()| times)
    };
    // The first run also compiles the script.
    run(PIPELINE as u64)?;
    measure(server, || run(TIMES))
}

fn transactions(server: &Server) -> Result<Measured, BenchError> {
    const TIMES: u64 = 30_000;
    let mut script = Script::new(server)?;
    // A transaction consists of MULTI, ten commands and EXEC.
    script.set_window(PIPELINE * 12);
    measure(server, || {
        for n in 0..TIMES {
            script.words("MULTI")?;
            for i in 0..5 {
                script.words(&format!("SET key:{i}:{} value:{n}", n % 1000))?;
                script.words(&format!("GET key:{i}:{}", (n + 1) % 1000))?;
            }
            script.words("EXEC")?;
        }
        script.flush().map(|()| TIMES)
    })
}

fn tracked_prefixes(server: &Server) -> Result<Measured, BenchError> {
    const TIMES: u64 = 100_000;
    let mut caches = connect(server, 10)?;
    for (number, cache) in caches.iter_mut().enumerate() {
        let prefixes = String::from_iter((0..100).map(|n| format!(" PREFIX tenant:{number}:{n}:")));
        exchange(
            cache,
            format!("CLIENT TRACKING ON BCAST{prefixes}\r\n").as_bytes(),
            &mut [0; b"+OK\r\n".len()],
        )?;
    }
    let mut script = Script::new(server)?;
    script.set_window(PIPELINE);
    measure(server, || {
        (0..TIMES)
            .try_for_each(|n| script.words(&format!("SET tenant:{}:{}:a {n}", n % 10, 100 + n % 900)))?;
        script.flush().map(|()| TIMES)
    })
}

/// The cost of many connections to one server.
struct ConnectionCosts {
    name: String,
    connections: usize,
    accepted_per_second: f64,
    cpu_us_per_connection: Option<f64>,
    /// The resident bytes per connection: after connecting, after a PING on each connection, and when idle.
    bytes: [Option<f64>; 3],
}

/// Starts a server of each program. Prints how fast it accepts connections, and their CPU time and memory.
pub fn compare_connections(programs: &[&Path], base: usize) -> Result<(), BenchError> {
    let mut costs = Vec::new();
    for program in programs {
        costs.push(measure_connections(&Server::start(program)?)?);
        eprint!(".");
    }
    eprintln!();
    println!("\n{} connections", costs[base].connections);
    let values = |server: &ConnectionCosts| {
        let [new, used, idle] = server.bytes;
        [Some(server.accepted_per_second), server.cpu_us_per_connection, new, used, idle]
    };
    let rows: Vec<Vec<String>> = costs
        .iter()
        .map(|server| {
            let mut row = vec![server.name.clone()];
            for ((value, base_value), decimals) in
                values(server).into_iter().zip(values(&costs[base])).zip([0, 1, 0, 0, 0])
            {
                row.extend([table::number(value, decimals), table::ratio(value, base_value)]);
            }
            row
        })
        .collect();
    let mut head = vec!["server".to_owned()];
    for column in ["accepted/s", "CPU µs each", "RSS bytes each, new", "after a PING", "idle"] {
        head.extend([column.to_owned(), "×".into()]);
    }
    table::print(&head, &rows);
    Ok(())
}

fn measure_connections(server: &Server) -> Result<ConnectionCosts, BenchError> {
    raise_file_limit();
    let count = CONNECTIONS.min(file_limit().saturating_sub(OTHER_FILES));
    // The first connections also cause other allocations, so they do not count.
    ping(&mut connect(server, 10)?)?;
    let rss = || proc::rss_bytes(server.pid());
    let empty = rss();
    let each =
        |now: Option<u64>| now.zip(empty).map(|(now, empty)| now.saturating_sub(empty) as f64 / count as f64);
    let (before, watch) = (proc::cpu_ns(server.pid()), Stopwatch::start());
    let mut connections = connect(server, count)?;
    // Connections are accepted in order, so when the last one gets a reply, all are accepted.
    ping(&mut connections[count - 1..])?;
    let seconds = watch.elapsed_us() as f64 / 1e6;
    let used_ns = proc::cpu_ns(server.pid()).zip(before).map(|(after, before)| after.saturating_sub(before));
    let new = rss();
    ping(&mut connections)?;
    let used = rss();
    sleep_ms(IDLE_MS);
    let idle = rss();
    Ok(ConnectionCosts {
        name: server.name.clone(),
        connections: count,
        accepted_per_second: count as f64 / seconds,
        cpu_us_per_connection: used_ns.map(|ns| ns as f64 / 1000.0 / count as f64),
        bytes: [each(new), each(used), each(idle)],
    })
}

fn connect(server: &Server, count: usize) -> Result<Vec<TcpStream>, BenchError> {
    let one = || TcpStream::connect((server.address.host.as_str(), server.address.port));
    (0..count).map(|_| one().map_err(BenchError::io("connecting"))).collect()
}

/// Sends a PING on all connections, and then reads all replies.
fn ping(connections: &mut [TcpStream]) -> Result<(), BenchError> {
    for connection in &mut *connections {
        connection.write_all(b"*1\r\n$4\r\nPING\r\n").map_err(BenchError::io("sending"))?;
    }
    for connection in connections {
        connection.read_exact(&mut [0; 7]).map_err(BenchError::io("reading"))?;
    }
    Ok(())
}

/// Sends a command and reads a reply of the length of `reply`.
fn exchange(connection: &mut TcpStream, command: &[u8], reply: &mut [u8]) -> Result<(), BenchError> {
    connection.write_all(command).map_err(BenchError::io("sending"))?;
    connection.read_exact(reply).map_err(BenchError::io("reading"))
}

/// Raises the limit of open files to the maximum. If this fails, fewer connections are measured.
fn raise_file_limit() {
    let pid = std::process::id().to_string();
    let mut command = Command::new("sh");
    command.args(["-c", "prlimit --pid $0 --nofile=$(ulimit -Hn)", &pid]);
    let _ = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
}

fn file_limit() -> usize {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    line.and_then(|rest| rest.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(1024)
}
