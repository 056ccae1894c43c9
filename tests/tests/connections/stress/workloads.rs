//! The workloads of the stress test, and what they have in common.

pub(super) mod disturbances;
pub(super) mod messages;
pub(super) mod queues;
pub(super) mod tokens;

use balas_tests::resp::{Client, Value};
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// The database with the keys of the checked workloads. Random commands do not access it.
pub(super) const CHECKED_DB: &str = "15";

/// The minimal number of operations of each workload.
const ENOUGH: usize = 50;

/// A run of all workloads.
pub(super) struct Run {
    pub port: u16,
    pub seed: u64,
    /// Whether there are FLUSHALL commands.
    pub flushes: bool,
    stopped: AtomicBool,
    /// The number of operations by workload.
    done: Mutex<BTreeMap<&'static str, usize>>,
}

impl Run {
    pub(super) fn new(port: u16, seed: u64, flushes: bool) -> Run {
        Run { port, seed, flushes, stopped: AtomicBool::new(false), done: Mutex::default() }
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_running(&self) -> bool {
        !self.stopped.load(Ordering::Relaxed)
    }

    /// Adds operations of a workload. Called once with 0 when the workload starts.
    pub(super) fn count(&self, workload: &'static str, operations: usize) {
        *self.done.lock().expect("no thread panics").entry(workload).or_default() += operations;
    }

    /// Whether each workload has done at least [`ENOUGH`] operations.
    pub(super) fn has_done_enough(&self) -> bool {
        self.done.lock().expect("no thread panics").values().all(|&operations| operations >= ENOUGH)
    }

    pub(super) fn summary(&self) -> String {
        format!("{:?}", self.done.lock().expect("no thread panics"))
    }

    /// The random number generator of one thread of a workload.
    pub(super) fn rng(&self, name: &str, number: usize) -> fastrand::Rng {
        let salt =
            name.bytes().fold(number as u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        fastrand::Rng::with_seed(self.seed.wrapping_mul(1_000_003) ^ salt)
    }

    /// A connection that is not killed, with [`CHECKED_DB`] selected.
    pub(super) fn connect(&self) -> Connection {
        Connection::open(self.port, self.seed, false).expect("the server accepts")
    }

    /// Repeats `work` until the run ends, on connections that may be killed. After an error, it continues with a new
    /// connection.
    pub(super) fn repeat(&self, mut work: impl FnMut(&mut Connection) -> io::Result<()>) {
        while self.is_running() {
            let Ok(mut connection) = Connection::open(self.port, self.seed, true) else { continue };
            while self.is_running() && work(&mut connection).is_ok() {}
        }
    }
}

/// A connection on which an error reply fails the test.
pub(super) struct Connection {
    client: Client,
    seed: u64,
}

impl Connection {
    fn open(port: u16, seed: u64, may_be_killed: bool) -> io::Result<Connection> {
        let mut connection = Connection { client: Client::connect(port)?, seed };
        if may_be_killed {
            connection.call(&["AUTH", "victim", ""])?;
        }
        connection.call(&["SELECT", CHECKED_DB])?;
        Ok(connection)
    }

    /// Runs a command that must succeed. Returns an error if the connection was killed.
    pub(super) fn call<T: AsRef<[u8]>>(&mut self, argv: &[T]) -> io::Result<Value> {
        let reply = self.client.try_call(argv)?;
        assert!(!reply.is_error(), "seed {}: {}: {reply:?}", self.seed, words(argv));
        Ok(reply)
    }

    /// As [`Connection::call`], on a connection that is not killed.
    pub(super) fn ask<T: AsRef<[u8]>>(&mut self, argv: &[T]) -> Value {
        self.call(argv).unwrap_or_else(|error| panic!("seed {}: {}: {error}", self.seed, words(argv)))
    }

    /// As [`Connection::ask`], for an integer.
    pub(super) fn int<T: AsRef<[u8]>>(&mut self, argv: &[T]) -> i64 {
        let reply = self.ask(argv);
        reply.as_i64().unwrap_or_else(|| panic!("seed {}: {}: {reply:?}", self.seed, words(argv)))
    }

    /// Runs commands as a transaction. Returns `None` if a watched key has changed.
    pub(super) fn transaction(&mut self, commands: &[&[&str]]) -> io::Result<Option<Vec<Value>>> {
        self.call(&["MULTI"])?;
        for argv in commands {
            self.call(argv)?;
        }
        match self.call(&["EXEC"])? {
            Value::List(_, replies) => {
                assert_eq!(replies.len(), commands.len());
                let error = replies.iter().find(|reply| reply.is_error());
                assert!(error.is_none(), "seed {}: {error:?}", self.seed);
                Ok(Some(replies))
            }
            _ => Ok(None),
        }
    }

    /// Runs a script with EVALSHA, or with EVAL if a SCRIPT FLUSH has just removed it.
    pub(super) fn script(&mut self, text: &str, keys: &[&str], args: &[&str]) -> io::Result<Value> {
        let digest = self.call(&["SCRIPT", "LOAD", text])?.to_string();
        let numkeys = keys.len().to_string();
        let reply = self.client.try_call(&[&["EVALSHA", &digest, &numkeys], keys, args].concat())?;
        if reply.to_string().starts_with("-NOSCRIPT") {
            return self.call(&[&["EVAL", text, &numkeys], keys, args].concat());
        }
        assert!(!reply.is_error(), "seed {}: {text}: {reply:?}", self.seed);
        Ok(reply)
    }

    /// The client, for commands that may fail and for subscriptions.
    pub(super) fn raw(&mut self) -> &mut Client {
        &mut self.client
    }
}

pub(super) fn words<T: AsRef<[u8]>>(argv: &[T]) -> String {
    argv.iter().map(|arg| arg.as_ref().escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
}

/// A number in a string; 0 if the key does not exist.
pub(super) fn number(value: &Value) -> i64 {
    value.bytes().map_or(0, |_| value.to_string().parse().expect("a number"))
}
