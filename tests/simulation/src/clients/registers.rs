//! Clients that read and write the same few keys, to check that each key behaves as if commands ran one after the other.

use crate::plan::Kind;
use crate::report::{self, lock};
use crate::run::{Actor, Run};
use crate::servers::{call, wait_for};
use balas_tests::linearizable::{Operation, find_contradiction};
use balas_tests::resp::Value;
use fastrand::Rng;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// In a cluster, these are in slots of different masters.
const KEYS: [&str; 3] = ["{a}register", "{b}register", "{c}register"];

#[derive(Default)]
pub(super) struct Registers {
    /// The reads and writes of each key.
    histories: [Mutex<Vec<Operation>>; KEYS.len()],
    last_value: AtomicU64,
}

fn now_ns() -> u64 {
    report::elapsed().as_nanos() as u64
}

impl Registers {
    pub(super) fn read_and_write(&self, actor: &mut Actor) -> io::Result<()> {
        if actor.run.plan.kind == Kind::Cluster {
            let mut client = actor.cluster_client();
            while actor.next_step() {
                self.use_one(&mut actor.rng, |key, words| client.call(key, words))?;
            }
        } else {
            let mut client = actor.run.connect_to_master()?;
            while actor.next_step() {
                self.use_one(&mut actor.rng, |_, words| client.try_call(words))?;
            }
        }
        Ok(())
    }

    /// Reads or writes one of the keys. `call` gets the key and the command.
    fn use_one(
        &self,
        rng: &mut Rng,
        mut call: impl FnMut(&str, &[&str]) -> io::Result<Value>,
    ) -> io::Result<()> {
        let register = rng.usize(0..KEYS.len());
        let (key, is_write) = (KEYS[register], rng.u32(0..3) == 0);
        let value = self.last_value.fetch_add(1, Ordering::Relaxed).to_string();
        let began = now_ns();
        let reply = match is_write {
            true => call(key, &["SET", key, &value]),
            false => call(key, &["GET", key]),
        };
        let mut operation = Operation { value: Some(value), is_write, began, ended: now_ns() };
        match &reply {
            // Refused, for example because the server is loading its data.
            Ok(reply) if reply.is_error() => return Ok(()),
            Ok(Value::Blob(_, text)) if !is_write => {
                operation.value = Some(String::from_utf8_lossy(text).into_owned());
            }
            Ok(_) if !is_write => operation.value = None,
            Ok(_) => {}
            Err(_) if is_write => operation.ended = u64::MAX,
            Err(_) => return reply.map(drop),
        }
        lock(&self.histories[register]).push(operation);
        reply.map(drop)
    }

    /// Adds a last read of each key, which shows whether the last write is lost.
    pub(super) fn read_all(&self, run: &Run) {
        for (key, history) in KEYS.iter().zip(&self.histories) {
            let began = now_ns();
            let read = || call(&mut run.connect_to_master_of(key)?, &["GET", key]);
            let reply = wait_for("a register cannot be read", read);
            let value = reply.bytes().map(|_| reply.to_string());
            let read = Operation { value, is_write: false, began, ended: now_ns() };
            lock(history).push(read);
        }
    }

    pub(super) fn check(&self) {
        for history in &self.histories {
            let history = lock(history);
            report::note(&format!("{} reads and writes of a key", history.len()));
            if let Some(contradiction) = find_contradiction(&history) {
                report::violation(&format!("the order of reads and writes is impossible: {contradiction}"));
            }
        }
    }
}
