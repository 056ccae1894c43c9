//! Sends the keys with RESTORE. The masters work on one batch while the next one is read from the file.

use super::checkpoint::RestoreCheckpoint;
use super::target::{RestoreTarget, SentBatch};
use super::{ExistingKeysPolicy, RestoreJob, large};
use crate::archive::RdbFile;
use crate::contents::ValuePosition;
use common::approval::{LossKind, PlanApproval};
use common::{Error, progress};
use indicatif::ProgressBar;
use persistence::rdb::ValueBody;
use records::{CommandBatch, KeyRecord, RdbRecord, ReadError};

/// Number of bytes sent between waits for the replicas to catch up.
pub(super) const UNREPLICATED_BYTES_MAX: usize = 32 << 20;

struct KeyRestorer<'l> {
    target: &'l mut RestoreTarget,
    checkpoint: &'l mut RestoreCheckpoint,
    batch: CommandBatch,
    /// The position of the last key in `batch`.
    last: ValuePosition,
    running: Option<(CommandBatch, SentBatch, ValuePosition)>,
    unreplicated_bytes: usize,
    payload: Vec<u8>,
    can_bless: bool,
}

pub(super) fn run(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    checkpoint: &mut RestoreCheckpoint,
    approval: &PlanApproval,
) -> Result<(), Error> {
    if job.mode == ExistingKeysPolicy::Merge {
        job.require(target, LossKind::Overwrite, approval)?;
    }
    target.timeout.bar = progress::of_keys("restoring", job.contents.keys).with_position(checkpoint.keys);
    let done = checkpoint.done;
    let batch = CommandBatch::default();
    let payload = Vec::new();
    let can_bless = job.contents.blessed_keys > 0 && super::checks::can_bless(target);
    let mut loader = KeyRestorer {
        target,
        checkpoint,
        batch,
        last: done,
        running: None,
        unreplicated_bytes: 0,
        payload,
        can_bless,
    };
    let result = job.archive.files.iter().enumerate().skip(done.0).try_for_each(|(number, file)| {
        file.read_without(&job.contents.large[number], |record| match record {
            RdbRecord::Key(key)
                if (number, key.raw.range.start) > done && job.contents.has(number, &key, &job.selection) =>
            {
                loader.add(file, &key, (number, key.raw.range.start))
            }
            _ => Ok(()),
        })?;
        loader.drain()
    });
    target.timeout.bar = ProgressBar::hidden();
    result
}

impl KeyRestorer<'_> {
    fn add(&mut self, file: &RdbFile, key: &KeyRecord<'_>, position: ValuePosition) -> Result<(), ReadError> {
        let is_blessed = key.raw.usage.is_blessed && self.can_bless;
        let (raw, ValueBody::Small(value)) = (&key.raw, key.raw.body) else {
            self.drain()?;
            large::send(self.target, file, key)?;
            if is_blessed {
                let mut batch = CommandBatch::default();
                batch.db = key.db;
                batch.push(key.slot, &persistence::rebuild::blessing(&key.raw.key));
                self.target.exchange(&batch)?;
            }
            return Ok(self.note_done(position, 1, key.raw.bytes as usize)?);
        };
        if self.batch.is_due(key.db) {
            self.send()?;
        }
        let recipient = self.target.masters[self.target.owner_of(key.slot)?].recipient;
        self.payload.clear();
        raw.form.append_payload_for(recipient, &mut self.payload, value, &raw.supplement)?;
        self.batch.push_restore(key, &self.payload);
        if is_blessed {
            self.batch.bless_afterward(&raw.key);
        }
        self.batch.db = key.db;
        self.last = position;
        Ok(())
    }

    fn send(&mut self) -> Result<(), Error> {
        self.complete()?;
        let batch = std::mem::take(&mut self.batch);
        if !batch.is_empty() {
            let sent = self.target.send(&batch);
            self.running = Some((batch, sent, self.last));
        }
        Ok(())
    }

    fn complete(&mut self) -> Result<(), Error> {
        let Some((batch, sent, last)) = self.running.take() else { return Ok(()) };
        let keys = self.target.complete(&batch, sent)?.len();
        self.target.exchange(&batch.blessings())?;
        self.note_done(last, keys as u64, batch.bytes())
    }

    /// Waits until the target has acknowledged all keys added so far.
    fn drain(&mut self) -> Result<(), Error> {
        self.send()?;
        self.complete()
    }

    fn note_done(&mut self, last: ValuePosition, keys: u64, bytes: usize) -> Result<(), Error> {
        (self.checkpoint.done, self.checkpoint.keys) = (last, self.checkpoint.keys + keys);
        self.checkpoint.write(self.target)?;
        self.target.timeout.bar.inc(keys);
        self.unreplicated_bytes += bytes;
        if self.unreplicated_bytes >= UNREPLICATED_BYTES_MAX {
            self.unreplicated_bytes = 0;
            self.target.wait_for_replicas()?;
        }
        Ok(())
    }
}
