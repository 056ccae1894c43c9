//! The commands that a restore sends.

use crate::read::KeyRecord;
use persistence::rdb::RawKeyRecord;
use persistence::rebuild::blessing;
use protocol::Slot;
use protocol::reply::write_command;
use std::ops::Range;

const BATCH_COMMANDS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;

/// A batch of RESP-encoded single-key commands for one database.
#[derive(Default)]
pub struct CommandBatch {
    pub db: u64,
    bytes: Vec<u8>,
    commands: Vec<(Slot, Range<usize>)>,
    /// The keys to bless once the commands have succeeded.
    blessed: Vec<Vec<u8>>,
}

impl CommandBatch {
    pub fn push(&mut self, slot: Slot, command: &[&[u8]]) {
        let start = self.bytes.len();
        write_command(&mut self.bytes, command.iter().copied());
        self.commands.push((slot, start..self.bytes.len()));
    }

    pub fn push_restore(&mut self, key: &KeyRecord<'_>, payload: &[u8]) {
        with_command(&key.raw, payload, |command| self.push(key.slot, command));
    }

    pub fn bless_afterward(&mut self, key: &[u8]) {
        self.blessed.push(key.to_vec());
    }

    /// Returns the commands that must follow this batch. They are separate, because a failed command is repeated alone.
    pub fn blessings(&self) -> CommandBatch {
        let mut batch = CommandBatch { db: self.db, ..CommandBatch::default() };
        self.blessed.iter().for_each(|key| batch.push(Slot::of(key), &blessing(key)));
        batch
    }

    /// Whether the batch must be sent before a command for `db` can be added.
    pub fn is_due(&self, db: u64) -> bool {
        self.commands.len() >= BATCH_COMMANDS
            || self.bytes.len() >= BATCH_BYTES
            || self.db != db && !self.is_empty()
    }

    pub fn len(&self) -> usize {
        self.commands.len()
    }

    /// Returns the slot of the command at index `number`.
    pub fn slot(&self, number: usize) -> Slot {
        self.commands[number].0
    }

    /// Returns the encoded commands at the given indexes.
    pub fn select(&self, numbers: &[usize]) -> Vec<u8> {
        numbers
            .iter()
            .map(|&number| &self.bytes[self.commands[number].1.clone()])
            .collect::<Vec<_>>()
            .concat()
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// The index of the payload argument in the RESTORE command that [`with_command`] builds.
pub const PAYLOAD_AT: usize = 3;

/// Builds a key's RESTORE command and passes it to `take`.
pub fn with_command<T>(raw: &RawKeyRecord<'_>, payload: &[u8], take: impl FnOnce(&[&[u8]]) -> T) -> T {
    let at_ms = raw.expire_at_ms.map(|at_ms| at_ms.to_string());
    let idle = raw.usage.idle_s.map(|seconds| ("IDLETIME", seconds.min(i32::MAX as u64).to_string()));
    let (name, usage) = raw.usage.freq.map(|freq| ("FREQ", freq.to_string())).or(idle).unwrap_or_default();
    let at_ms = at_ms.as_deref().unwrap_or("0").as_bytes();
    let command =
        [b"RESTORE", &raw.key[..], at_ms, payload, b"REPLACE", b"ABSTTL", name.as_bytes(), usage.as_bytes()];
    take(&command[..if name.is_empty() { 6 } else { 8 }])
}
