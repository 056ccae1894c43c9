//! Tracks the atomic slot imports announced in the replication stream.
//!
//! During an import, a replica receives keys for slots that its master does not own yet. If the migration fails, the
//! master deletes those keys. If the replica is promoted first, it must delete them itself, or their old values would
//! reappear after a later migration.

use parking_lot::Mutex;
use protocol::Slot;
use protocol::number::parse_u64;
use protocol::reply::write_command;
use std::collections::{BTreeMap, BTreeSet};

/// Inclusive slot ranges, as `(first, last)` pairs.
pub(crate) type SlotRanges = Vec<(u64, u64)>;

/// Encodes a CLUSTER SYNCSLOTS command with `args` as RESP.
pub fn encode_syncslots(args: &[&[u8]]) -> Vec<u8> {
    let mut command = Vec::new();
    write_command(&mut command, [&[&b"CLUSTER"[..], b"SYNCSLOTS"], args].concat().into_iter());
    command
}

struct SlotImport {
    ranges: SlotRanges,
    is_of_valkey: bool,
}

impl SlotImport {
    fn slots(&self) -> BTreeSet<Slot> {
        let contains = |slot: &Slot| {
            self.ranges.iter().any(|&(first, last)| (first..=last).contains(&slot.get().into()))
        };
        Slot::all().filter(contains).collect()
    }
}

/// The imports in progress, keyed by migration name.
#[derive(Default)]
pub struct SlotImports(Mutex<BTreeMap<Vec<u8>, SlotImport>>);

impl SlotImports {
    /// Records the start of an import that uses Valkey's migration protocol.
    pub fn begin(&self, name: &[u8], ranges: SlotRanges) {
        self.0.lock().insert(name.to_vec(), SlotImport { ranges, is_of_valkey: true });
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.0.lock().contains_key(name)
    }

    pub fn end(&self, name: &[u8]) {
        self.0.lock().remove(name);
    }

    /// Records a Redis migration task, such as `id:source:target:import:connecting:0-5 10-10`. Ignores any other
    /// format.
    pub fn note_redis_task(&self, task: &[u8]) {
        let fields: Vec<&[u8]> = task.split(|&byte| byte == b':').collect();
        let [name, _source, _target, b"import", state, ranges] = fields[..] else { return };
        if matches!(state, b"completed" | b"failed" | b"canceled") {
            return self.end(name);
        }
        let range = |text: &[u8]| {
            let mut ends = text.split(|&byte| byte == b'-').map(parse_u64);
            ends.next().flatten().zip(ends.next().flatten())
        };
        let ranges = ranges.split(|&byte| byte == b' ').filter_map(range).collect();
        self.0.lock().insert(name.to_vec(), SlotImport { ranges, is_of_valkey: false });
    }

    /// Returns the name and slots of each import that uses Valkey's migration protocol.
    pub fn of_valkey(&self) -> Vec<(Vec<u8>, BTreeSet<Slot>)> {
        let imports = self.0.lock();
        let of_valkey = imports.iter().filter(|(_, import)| import.is_of_valkey);
        of_valkey.map(|(name, import)| (name.clone(), import.slots())).collect()
    }

    /// Replaces all imports with the ones from a newly loaded dataset.
    pub fn replace(&self, other: SlotImports) {
        *self.0.lock() = other.0.into_inner();
    }

    /// Removes the imports whose names `is_kept` rejects, and returns their slots.
    pub fn take_slots(&self, is_kept: impl Fn(&[u8]) -> bool) -> BTreeSet<Slot> {
        let mut imports = self.0.lock();
        let (kept, taken): (BTreeMap<_, _>, _) =
            std::mem::take(&mut *imports).into_iter().partition(|(name, _)| is_kept(name));
        *imports = kept;
        taken.values().flat_map(SlotImport::slots).collect()
    }
}
