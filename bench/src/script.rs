//! Sends many commands in pipelines.

use crate::error::BenchError;
use crate::interface::{Interface, Listener};
use crate::server::Server;
use client::{Connection, Value};
use protocol::reply::write_command;

/// The default number of commands that are sent before their replies are read.
const WINDOW: usize = 500;
/// The maximum number of bytes that are sent before replies are read.
const WINDOW_BYTES: usize = 1 << 20;
const SEED: u64 = 7;
/// Calls a command with one key.
const CALLER: &str = "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))";

/// Sends one command. The number counts the calls from 0.
pub type Step = fn(&mut Script<'_>, u64) -> Result<(), BenchError>;

/// A connection that collects commands and sends them in pipelines.
pub struct Script<'s> {
    server: &'s Server,
    connection: Connection,
    batch: Vec<u8>,
    commands: usize,
    window: usize,
    /// The digest of [`CALLER`], if each command is to be called by it.
    caller: Option<String>,
    /// Seeded, so that all servers get the same commands.
    pub rng: fastrand::Rng,
    /// The number of elements per key, for the steps that work with any.
    pub size: u64,
}

impl<'s> Script<'s> {
    pub fn new(server: &'s Server) -> Result<Script<'s>, BenchError> {
        Ok(Script::on(server, server.client()?.into_connection()))
    }

    pub fn through(listener: &'s Listener) -> Result<Script<'s>, BenchError> {
        let mut script = Script::on(&listener.server, listener.connect()?);
        if listener.interface == Interface::Script {
            script.caller = Some(listener.server.ask(&["SCRIPT", "LOAD", CALLER])?);
        }
        Ok(script)
    }

    fn on(server: &'s Server, connection: Connection) -> Script<'s> {
        let rng = fastrand::Rng::with_seed(SEED);
        Script {
            server,
            connection,
            batch: Vec::new(),
            commands: 0,
            window: WINDOW,
            caller: None,
            rng,
            size: 1,
        }
    }

    /// Sets the number of commands that are sent before their replies are read.
    pub fn set_window(&mut self, window: usize) {
        self.window = window;
    }

    /// Adds a command, and sends the collected ones if there are enough.
    pub fn send<T: AsRef<[u8]>>(&mut self, args: &[T]) -> Result<(), BenchError> {
        if let (Some(digest), [command, key, rest @ ..]) = (&self.caller, args) {
            let head = [b"EVALSHA", digest.as_bytes(), b"1", key.as_ref(), command.as_ref()];
            let words = Vec::from_iter(head.into_iter().chain(rest.iter().map(AsRef::as_ref)));
            write_command(&mut self.batch, words.into_iter());
        } else {
            write_command(&mut self.batch, args.iter().map(AsRef::as_ref));
        }
        self.commands += 1;
        if self.commands >= self.window || self.batch.len() >= WINDOW_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Like [`Script::send`], with arguments that are separated by blanks.
    pub fn words(&mut self, words: &str) -> Result<(), BenchError> {
        self.send(&words.split(' ').collect::<Vec<_>>())
    }

    /// Calls a step so many times, and waits for all replies.
    pub fn repeat(&mut self, (times, step): (u64, Step)) -> Result<(), BenchError> {
        (0..times).try_for_each(|n| step(self, n))?;
        self.flush()
    }

    /// Runs SCAN or a similar command until its cursor is 0 again. The cursor is between the two parts of the command.
    pub fn scan(&mut self, command: &[&str], options: &[&str]) -> Result<(), BenchError> {
        let mut cursor = "0".to_owned();
        loop {
            let words: Vec<&str> =
                command.iter().copied().chain([cursor.as_str()]).chain(options.iter().copied()).collect();
            match self.connection.call(&words).map_err(BenchError::client(&self.server.name))? {
                Value::Array(parts) if parts.len() == 2 => cursor = parts[0].text(),
                other => return Err(BenchError::Failed(format!("{}: {other:?}", self.server.name))),
            }
            if cursor == "0" {
                return Ok(());
            }
        }
    }

    /// Sends the collected commands and reads their replies. Returns an error if one of the replies is an error.
    pub fn flush(&mut self) -> Result<(), BenchError> {
        let commands = std::mem::take(&mut self.commands);
        self.connection.queue_encoded(&self.batch);
        let replies = self.connection.exchange(commands).map_err(BenchError::client(&self.server.name))?;
        self.batch.clear();
        match replies.iter().find_map(Value::error) {
            Some(text) => Err(BenchError::Failed(format!("{}: {text}", self.server.name))),
            _ => Ok(()),
        }
    }
}
