//! Counts the existing keys on the target that a restore will delete or overwrite, and measures their memory usage.
//! This includes keys written by an earlier, interrupted run.

use super::indexes::IndexRestorePlan;
use super::target::{RestoreTarget, TargetMaster};
use super::{ExistingKeysPolicy, RestoreJob, compare};
use client::Value;
use common::Error;
use common::parallel::in_parallel;
use keyspace::entry::INLINE_MAX;
use keyspace::types::allocated;
use protocol::{SLOT_COUNT, Slot};
use records::CHECKPOINT_KEY;
use std::collections::BTreeMap;
use std::sync::Mutex;

#[derive(Clone, Copy, Default)]
pub(super) struct KeyTotals {
    pub keys: u64,
    /// The keys' memory usage, if the target reports it.
    pub bytes: u64,
    /// The number of documents that these keys contribute to the target's search indexes.
    pub documents: u64,
}

pub(super) struct AffectedKeyTotals {
    /// Totals per slot. Unused if all keys are replaced, because INFO then provides the totals.
    slots: Vec<KeyTotals>,
    /// The number of keys in each database.
    pub databases: BTreeMap<u64, u64>,
}

impl AffectedKeyTotals {
    pub(super) fn take(
        target: &mut RestoreTarget,
        job: &RestoreJob,
        indexes: &IndexRestorePlan,
    ) -> Result<AffectedKeyTotals, Error> {
        let mut census = AffectedKeyTotals::new();
        if job.replaces_all() {
            for (db, keys) in target.masters.iter().flat_map(|master| master.info.databases()) {
                *census.databases.entry(db).or_default() += keys;
            }
        } else if job.mode == ExistingKeysPolicy::Replace {
            census = target.retry(|target| AffectedKeyTotals::of_scope(target, job, indexes))?;
        } else if target.keys_in(job.selection.db) > 0 {
            let size_command = size_command(&mut target.masters[0]);
            compare::ask_for_keys(target, job, "planning", size_command, |key, reply| {
                census.add(key.db, &key.name, &reply, indexes);
            })?;
        }
        Ok(census)
    }

    fn new() -> AffectedKeyTotals {
        AffectedKeyTotals { slots: vec![KeyTotals::default(); SLOT_COUNT], databases: BTreeMap::new() }
    }

    fn of_scope(
        target: &mut RestoreTarget,
        job: &RestoreJob,
        indexes: &IndexRestorePlan,
    ) -> Result<AffectedKeyTotals, Error> {
        let census = Mutex::new(AffectedKeyTotals::new());
        let slots = job.scope.with_doubtful();
        in_parallel(&mut target.masters, |master| {
            let keys = job.scope.keys_in(&slots.and(&master.slots));
            let size_command = size_command(master);
            master.call_for_keys(&keys, size_command, |db, key, reply| {
                census.lock().expect("no thread panics").add(db, key, &reply, indexes);
            })
        })?;
        Ok(census.into_inner().expect("no thread panics"))
    }

    /// Counts a key, given the reply to the command from [`size_command`].
    fn add(&mut self, db: u64, key: &[u8], reply: &Value, indexes: &IndexRestorePlan) {
        let Some(bytes @ 1..) = reply.integer() else { return };
        let documents = if db == 0 { indexes.present_for(key) } else { 0 };
        // A small key is one block, and Balas reports it without the allocator's rounding.
        let bytes =
            if bytes as usize <= INLINE_MAX { allocated(bytes as usize) as u64 } else { bytes as u64 };
        let tally = &mut self.slots[Slot::of(key).index()];
        *tally = tally.plus(KeyTotals { keys: 1, bytes, documents });
        *self.databases.entry(db).or_default() += 1;
    }

    pub(super) fn of(&self, slots: impl Iterator<Item = u16>) -> KeyTotals {
        slots.map(|slot| self.slots[usize::from(slot)]).fold(KeyTotals::default(), KeyTotals::plus)
    }
}

impl KeyTotals {
    fn plus(self, other: KeyTotals) -> KeyTotals {
        KeyTotals {
            keys: self.keys + other.keys,
            bytes: self.bytes.saturating_add(other.bytes),
            documents: self.documents + other.documents,
        }
    }
}

/// Returns the command that measures a key's memory usage. If MEMORY is renamed or forbidden, falls back to EXISTS, so
/// each key counts as one byte.
fn size_command(master: &mut TargetMaster) -> &'static [&'static [u8]] {
    match master.client.request(&[&b"MEMORY"[..], b"USAGE", CHECKPOINT_KEY]) {
        Err(error) if error.cause.is_unavailable() => &[b"EXISTS"],
        _ => &[b"MEMORY", b"USAGE"],
    }
}
