//! Sends many commands in pipelines.

use crate::error::BenchError;
use crate::server::Server;
use client::{Client, Value};
use protocol::reply::write_command;

/// The default number of commands that are sent before their replies are read.
const WINDOW: usize = 500;
/// The maximum number of bytes that are sent before replies are read.
const WINDOW_BYTES: usize = 1 << 20;

/// Sends one command. The number counts the calls from 0.
pub type Step = fn(&mut Script<'_>, u64) -> Result<(), BenchError>;

/// A connection that collects commands and sends them in pipelines.
pub struct Script<'s> {
    server: &'s Server,
    client: Client,
    batch: Vec<u8>,
    commands: usize,
    window: usize,
    /// Has a fixed seed, so that all runs send the same commands.
    pub rng: fastrand::Rng,
}

impl<'s> Script<'s> {
    pub fn new(server: &'s Server) -> Result<Script<'s>, BenchError> {
        let rng = fastrand::Rng::with_seed(7);
        Ok(Script { server, client: server.client()?, batch: Vec::new(), commands: 0, window: WINDOW, rng })
    }

    /// Sets the number of commands that are sent before their replies are read.
    pub fn set_window(&mut self, window: usize) {
        self.window = window;
    }

    /// Adds a command, and sends the collected ones if there are enough.
    pub fn send<T: AsRef<[u8]>>(&mut self, args: &[T]) -> Result<(), BenchError> {
        write_command(&mut self.batch, args.iter().map(AsRef::as_ref));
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
            match self.client.call(&words).map_err(BenchError::client(&self.server.name))? {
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
        let replies =
            self.client.pipeline(&self.batch, commands).map_err(BenchError::client(&self.server.name))?;
        self.batch.clear();
        match replies.iter().find_map(Value::error) {
            Some(text) => Err(BenchError::Failed(format!("{}: {text}", self.server.name))),
            _ => Ok(()),
        }
    }
}
