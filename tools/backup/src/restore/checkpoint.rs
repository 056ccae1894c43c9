//! How far a restore has come. It is a key in the target, so it needs no writable backup, is found from any machine, and is lost
//! together with the keys.

use super::headroom::Limit;
use super::target::Target;
use crate::contents::Position;
use client::Value;
use common::print_error;
use protocol::Slot;
use records::{Batch, CHECKPOINT_KEY};
use serde::{Deserialize, Serialize};
use survey::Error;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    /// See [`super::Job::id`].
    pub job: String,
    /// See [`super::scope::Scope::id`].
    #[serde(default)]
    pub scope: String,
    /// The run IDs of the masters that have got the keys.
    pub masters: Vec<String>,
    /// The target has the keys up to and including this one.
    pub done: Position,
    /// Their number.
    pub keys: u64,
    /// When that was, by the clock of the target.
    pub unix_ms: i64,
    /// The limits that the restore has raised.
    #[serde(default)]
    pub limits: Vec<Limit>,
}

impl Checkpoint {
    /// A key with another content counts as an ordinary one.
    pub fn read(target: &mut Target) -> Result<Option<Checkpoint>, Error> {
        // Unlike GET, MGET accepts every type.
        let reply = call(target, &[b"MGET", CHECKPOINT_KEY])?;
        Ok(reply.items().first().and_then(Value::bytes).and_then(|text| serde_json::from_slice(text).ok()))
    }

    /// Returns false if the master of the key is full and refuses scripts. That must not stop the restore of other shards.
    pub fn write(&mut self, target: &mut Target) -> Result<bool, Error> {
        self.unix_ms = target.now_ms();
        self.write_with(|command| call(target, command))
    }

    /// Like [`Checkpoint::write`], but keeps the time. `run` sends a command to the master of the key.
    pub fn write_with(&self, mut run: impl FnMut(&[&[u8]]) -> Result<Value, Error>) -> Result<bool, Error> {
        const SET_IF_FULL: &[u8] = b"#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])";
        let text = serde_json::to_vec(self).expect("the fields are texts and numbers");
        match run(&[b"SET", CHECKPOINT_KEY, &text]) {
            Err(error) if super::is_out_of_memory(&error) => {}
            reply => return reply.map(|_| true),
        }
        match run(&[b"EVAL", SET_IF_FULL, b"1", CHECKPOINT_KEY, &text]) {
            Err(error) if error.is_reply() => Ok(false),
            reply => reply.map(|_| true),
        }
    }

    /// Deletes the key, or puts back the checkpoint of an `other` restore without its progress: its keys may have changed.
    pub fn remove(target: &mut Target, other: Option<Checkpoint>) -> Result<(), Error> {
        let Some(other) = other else { return call(target, &[b"DEL", CHECKPOINT_KEY]).map(drop) };
        print_error!(
            "Warning: an earlier restore is unfinished. Finish it, or delete the key balas:restore."
        );
        Checkpoint { done: Position::default(), keys: 0, ..other }
            .write_with(|command| call(target, command))
            .map(drop)
    }
}

fn call(target: &mut Target, command: &[&[u8]]) -> Result<Value, Error> {
    let mut batch = Batch::default();
    batch.push(Slot::of(CHECKPOINT_KEY), command);
    Ok(target.exchange(&batch)?.swap_remove(0))
}
