//! Records the progress of a restore. The checkpoint is stored on the target, so the backup can be read-only and the
//! restore can resume from any machine.
//!
//! Each *claimed* master (one that the restore writes to) stores a copy with RESTORE-STATE SET. If any master lacks
//! that command, the checkpoint is also stored in a regular key, the *checkpoint key*.

use super::RestoreJob;
use super::target::{RestoreTarget, TargetMaster};
use crate::contents::ValuePosition;
use crate::deployment::with_short_timeout;
use client::{Client, Value};
use common::Error;
use common::parallel::in_parallel;
use protocol::Slot;
use records::{CHECKPOINT_KEY, CommandBatch};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RestoreCheckpoint {
    /// A hash of the restore's files and options. Only a restore with the same hash can resume from this checkpoint.
    pub job: String,
    /// A hash of the restore's scope: the database, slots and key pattern that it covers.
    #[serde(default)]
    pub scope: String,
    /// The run IDs of the masters that received the keys.
    pub masters: Vec<String>,
    /// The position of the last restored key.
    pub done: ValuePosition,
    /// The number of keys restored so far.
    pub keys: u64,
    /// When the checkpoint was written, according to the target's clock.
    pub unix_ms: i64,
    /// The checkpoint of an earlier restore with a different scope, which will still be unfinished when this restore
    /// completes.
    pub other: Option<Box<RestoreCheckpoint>>,
}

impl RestoreCheckpoint {
    /// Returns the existing checkpoints from the claimed masters and from the checkpoint key.
    pub(super) fn read(target: &mut RestoreTarget) -> Result<Vec<RestoreCheckpoint>, Error> {
        let in_key = RestoreCheckpoint::in_key(target)?;
        Ok(target.claimed().filter_map(|master| master.checkpoint.clone()).chain(in_key).collect())
    }

    /// Reads the checkpoint key. Returns `None` if the key is missing or holds something other than a checkpoint.
    pub(super) fn in_key(target: &mut RestoreTarget) -> Result<Option<RestoreCheckpoint>, Error> {
        // Use MGET because, unlike GET, it does not fail if the key is not a string.
        let reply = call(target, &[b"MGET", CHECKPOINT_KEY])?;
        Ok(reply.items().first().and_then(Value::bytes).and_then(|text| serde_json::from_slice(text).ok()))
    }

    /// Returns the checkpoints in this chain (`self`, `self.other`, and so on) whose restores will still be unfinished
    /// after `job` completes. Their progress is reset, because `job` may change keys that they had already restored.
    pub(super) fn left_by(&self, job: &RestoreJob) -> Option<Box<RestoreCheckpoint>> {
        let other = self.other.as_ref().and_then(|other| other.left_by(job));
        if self.job == job.id() || self.scope == job.scope.id() || job.scope.has_all_keys() {
            return other;
        }
        Some(Box::new(RestoreCheckpoint { done: ValuePosition::default(), keys: 0, other, ..self.clone() }))
    }

    pub(super) fn write(&mut self, target: &mut RestoreTarget) -> Result<(), Error> {
        self.unix_ms = target.now_ms();
        let text = self.text();
        let set = |master: &mut TargetMaster| Ok(master.client.request(&["RESTORE-STATE", "SET", &text])?);
        target.retry(|target| in_parallel(target.claimed().filter(|master| master.has_state()), set))?;
        if target.needs_key() { self.write_key(|command| call(target, command)) } else { Ok(()) }
    }

    fn text(&self) -> String {
        serde_json::to_string(self).expect("the fields are texts and numbers")
    }

    /// Writes the checkpoint key, using `run` to reach its master. If SET fails with OOM, retries from an `allow-oom`
    /// script. If the master rejects that too, the key is skipped, so that other shards can still be restored.
    pub(super) fn write_key(
        &self,
        mut run: impl FnMut(&[&[u8]]) -> Result<Value, Error>,
    ) -> Result<(), Error> {
        const SET_IF_FULL: &[u8] = b"#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])";
        match run(&[b"SET", CHECKPOINT_KEY, self.text().as_bytes()]) {
            Err(Error::Node(error)) if error.cause.code() == "OOM" => {}
            reply => return reply.map(drop),
        }
        match run(&[b"EVAL", SET_IF_FULL, b"1", CHECKPOINT_KEY, self.text().as_bytes()]) {
            Err(error) if !error.is_reply() => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the checkpoint key, and clears the RESTORE-STATE checkpoint on claimed masters and on any master whose
    /// checkpoint satisfies `is_over`. Also tries masters without slots, which may have had slots when the checkpoint
    /// was written.
    pub(super) fn remove(
        target: &mut RestoreTarget,
        is_over: impl Fn(&RestoreCheckpoint) -> bool,
    ) -> Result<(), Error> {
        const END: [&str; 2] = ["RESTORE-STATE", "END"];
        if RestoreCheckpoint::in_key(target)?.is_some() {
            call(target, &[b"DEL", CHECKPOINT_KEY])?;
        }
        for node in &target.without_slots {
            let _ = Client::open(node, &with_short_timeout(target.auth()))
                .and_then(|mut client| client.request(&END));
        }
        target.retry(|target| {
            let mut masters = target.masters.iter_mut().filter(|master| {
                master.is_claimed && master.has_state() || master.checkpoint.as_ref().is_some_and(&is_over)
            });
            Ok(masters.try_for_each(|master| master.client.request(&END).map(drop))?)
        })
    }
}

fn call(target: &mut RestoreTarget, command: &[&[u8]]) -> Result<Value, Error> {
    let mut batch = CommandBatch::default();
    batch.push(Slot::of(CHECKPOINT_KEY), command);
    Ok(target.exchange(&batch)?.swap_remove(0))
}
