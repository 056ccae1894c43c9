//! Disturbances of the other workloads: random commands, snapshots, flushes, changes of the configuration, killed
//! clients.

use super::{CHECKED_DB, Run};
use balas_tests::generate::Generator;
use balas_tests::server::Server;
use std::io;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

/// Connections that send random commands.
const RANDOM: usize = 4;

pub(crate) fn start<'scope>(
    scope: &'scope Scope<'scope, '_>,
    run: &'scope Run,
) -> Vec<ScopedJoinHandle<'scope, ()>> {
    ["random commands", "disturbances"].iter().for_each(|what| run.count(what, 0));
    let mut threads: Vec<_> =
        (0..RANDOM).map(|n| scope.spawn(move || send_random_commands(run, n))).collect();
    threads.push(scope.spawn(|| administrate(run)));
    threads.push(scope.spawn(|| scan(run)));
    threads
}

/// Sends random commands of all types, to databases 0 and 1.
fn send_random_commands(run: &Run, number: usize) {
    let mut generator = Generator::new(run.rng("random commands", number).u64(..));
    let mut selected = false;
    run.repeat(|connection| {
        let client = connection.raw();
        if !selected {
            client.try_call(&["SELECT", "0"])?;
            selected = true;
        }
        let steps = match generator.wants_transaction() {
            true => generator.queue(),
            false => vec![generator.step()],
        };
        let is_transaction = steps.len() > 1;
        let mut send = || -> io::Result<()> {
            if is_transaction {
                client.try_call(&["MULTI"])?;
            }
            for step in steps.iter().filter(|step| is_allowed(&step.argv)) {
                client.try_call(&step.argv)?;
            }
            if is_transaction {
                client.try_call(&["EXEC"])?;
            }
            Ok(())
        };
        let done = send();
        // A new connection has another database selected.
        selected = done.is_ok();
        run.count("random commands", 1);
        done
    });
}

/// False for a command that might access [`CHECKED_DB`]. Also for one that can put the IDs of a stream out of order: then
/// the result of XTRIM depends on `stream-node-max-entries`, as in Redis, and the AOF does not record this.
fn is_allowed(argv: &[Vec<u8>]) -> bool {
    !argv[0].eq_ignore_ascii_case(b"FLUSHALL")
        && !argv.iter().any(|arg| arg == CHECKED_DB.as_bytes() || arg == b"MAXDELETEDID")
}

/// Sends random commands of an administrator. Some fail, for example because a snapshot is running already.
fn administrate(run: &Run) {
    let (mut c, mut rng) = (run.connect(), run.rng("administrator", 0));
    let commands: &[&str] = &[
        "BGSAVE",
        "BGREWRITEAOF",
        "BGSAVE SCHEDULE",
        "CLIENT KILL USER victim",
        "CLIENT KILL USER victim",
        "CLIENT LIST",
        "CLIENT PAUSE 20 WRITE",
        "CLIENT UNPAUSE",
        "CONFIG SET hz 100",
        "CONFIG SET hz 10 maxmemory 4gb maxmemory-policy allkeys-lru",
        "CONFIG SET maxmemory 0",
        "CONFIG SET io-threads 2",
        "CONFIG SET io-threads 4",
        "CONFIG SET io-threads 5",
        "CONFIG SET appendfsync always",
        "CONFIG SET appendfsync everysec",
        "CONFIG SET appendfsync no",
        "CONFIG SET hash-max-listpack-entries 2 set-max-intset-entries 4 zset-max-listpack-entries 3",
        "CONFIG SET hash-max-listpack-entries 512 set-max-intset-entries 512 zset-max-listpack-entries 128",
        "CONFIG SET list-max-listpack-size 3 stream-node-max-entries 5",
        "CONFIG SET list-max-listpack-size -2 stream-node-max-entries 100",
        "CONFIG SET notify-keyspace-events KEA",
        "CONFIG SET notify-keyspace-events x",
        "CONFIG GET *",
        "CONFIG RESETSTAT",
        "INFO everything",
        "SCRIPT FLUSH",
        "SLOWLOG RESET",
        "MEMORY STATS",
        "LATENCY RESET",
        "SWAPDB 0 1",
        "DEBUG SLEEP 0.01",
        "DEBUG DIGEST",
        "ACL SETUSER victim on nopass ~* &* +@all",
        "DBSIZE",
        "WAIT 0 10",
    ];
    while run.is_running() {
        let mut line = commands[rng.usize(..commands.len())];
        if run.flushes && rng.u8(..6) == 0 {
            line = ["FLUSHALL", "FLUSHALL ASYNC", "FLUSHDB", "FLUSHALL SYNC"][rng.usize(..4)];
        }
        let argv: Vec<&str> = line.split(' ').collect();
        c.raw().try_call(&argv).unwrap_or_else(|error| panic!("seed {}: {line}: {error}", run.seed));
        std::thread::sleep(Duration::from_millis(rng.u64(..15)));
        run.count("disturbances", 1);
    }
    // Restores the settings for the checks.
    for line in ["CLIENT UNPAUSE", "CONFIG SET appendfsync everysec hz 10 maxmemory 0"] {
        c.ask(&line.split(' ').collect::<Vec<_>>());
    }
}

/// Iterates over all keys with SCAN.
fn scan(run: &Run) {
    let mut c = run.connect();
    while run.is_running() {
        let mut cursor = "0".to_owned();
        loop {
            let reply = c.ask(&["SCAN", &cursor, "COUNT", "50"]);
            cursor = reply.items()[0].to_string();
            for key in reply.items()[1].items() {
                let key = key.to_string();
                c.ask(&["TYPE", &key]);
                c.ask(&["MEMORY", "USAGE", &key]);
            }
            if cursor == "0" || !run.is_running() {
                break;
            }
        }
    }
}

/// The keys in [`CHECKED_DB`], with digests of their values.
pub(crate) fn digest(node: &Server) -> Vec<String> {
    let mut client = node.client();
    let mut ask = |argv: &[&str]| client.call(argv);
    ask(&["SELECT", CHECKED_DB]);
    let mut keys: Vec<String> = ask(&["KEYS", "*"]).texts();
    keys.sort();
    let mut argv = vec!["DEBUG", "DIGEST-VALUE"];
    argv.extend(keys.iter().map(String::as_str));
    let digests = ask(&argv);
    keys.iter().zip(digests.items()).map(|(key, digest)| format!("{key} {}", digest)).collect()
}
