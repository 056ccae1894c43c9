//! Reads the keys and functions of an RDB file, and selects the keys to restore.

use common::Error;
use persistence::index_catalog::{self, IndexCatalog};
use persistence::rdb::format::{DICTIONARY_FIELD, RESTORE_FIELD};
use persistence::rdb::{
    ChecksumStatus, LargeValueMode, RawKeyRecord, RdbError, RdbReadEvent, RdbScanner, ScannedRecord,
};
use protocol::slot_set::SlotSet;
use protocol::{Slot, glob};
use std::io::Read;

/// The key in database 0 that marks an unfinished restore on a target server that does not support RESTORE-STATE. This
/// key is never restored from a file.
pub const CHECKPOINT_KEY: &[u8] = b"balas:restore";

pub struct KeyRecord<'k> {
    pub db: u64,
    pub slot: Slot,
    pub raw: RawKeyRecord<'k>,
}

impl KeyRecord<'_> {
    pub fn is_checkpoint(&self) -> bool {
        self.db == 0 && self.raw.key == CHECKPOINT_KEY
    }
}

#[derive(Clone, Copy)]
pub struct DatabaseMap {
    pub from: u64,
    pub to: u64,
}

pub enum RdbRecord<'k> {
    Key(KeyRecord<'k>),
    /// The code of a function library.
    Library(Vec<u8>),
    /// The definitions of the search indexes.
    Indexes(IndexCatalog),
    /// The encoded dictionary of `value-compression`.
    Dictionary(Vec<u8>),
    /// The name of a module that saved auxiliary data, which is not part of any key.
    ModuleData(String),
    /// The file was saved during a restore.
    UnfinishedRestore,
    /// The file was written as the base of an AOF.
    AofBase,
}

impl RdbRecord<'_> {
    /// Adds `delay_ms` to a key's expiry time.
    pub fn postponed(mut self, delay_ms: i64) -> Self {
        if let RdbRecord::Key(key) = &mut self {
            key.raw.expire_at_ms = key.raw.expire_at_ms.map(|at_ms| at_ms.saturating_add(delay_ms));
        }
        self
    }

    /// Applies `--map-db` by swapping the two database numbers, so that selecting `to` yields the keys saved in `from`.
    /// Returns `None` if the record must be dropped.
    pub fn mapped(mut self, map: Option<DatabaseMap>) -> Option<Self> {
        let Some(DatabaseMap { from, to }) = map.filter(|map| map.from != map.to) else { return Some(self) };
        match &mut self {
            // Drop the index definitions: search indexes exist only in database 0, so they cannot be remapped.
            RdbRecord::Indexes(_) => return None,
            RdbRecord::Key(key) if key.is_checkpoint() => {}
            RdbRecord::Key(key) if key.db == from => key.db = to,
            RdbRecord::Key(key) if key.db == to => key.db = from,
            _ => {}
        }
        Some(self)
    }
}

pub enum ReadError {
    File(RdbError),
    /// An error returned by the visitor callback.
    Visitor(Error),
}

impl From<RdbError> for ReadError {
    fn from(error: RdbError) -> ReadError {
        ReadError::File(error)
    }
}

impl From<Error> for ReadError {
    fn from(error: Error) -> ReadError {
        ReadError::Visitor(error)
    }
}

pub struct ReadSummary {
    pub checksum: ChecksumStatus,
    pub offset: u64,
    /// The number of keys that were skipped because of their slot.
    pub other_keys: u64,
}

/// Passes a file's records to `visit`. Skips keys outside `slots`, and keys in slots that Valkey was importing.
pub fn read(
    file: &mut dyn Read,
    pass: LargeValueMode<'_>,
    mut slots: SlotSet,
    visit: &mut dyn FnMut(RdbRecord<'_>) -> Result<(), ReadError>,
) -> Result<ReadSummary, ReadError> {
    let mut scanner = RdbScanner::new(file, pass);
    let mut db = 0;
    let mut other_keys = 0;
    let checksum = loop {
        match scanner.scan()? {
            ScannedRecord::Key(raw) => {
                let slot = Slot::of(&raw.key);
                if slots.contains(slot) {
                    visit(RdbRecord::Key(KeyRecord { db, slot, raw }))?;
                } else {
                    other_keys += 1;
                }
            }
            ScannedRecord::Other(RdbReadEvent::SelectDb(selected)) => db = selected,
            ScannedRecord::Other(RdbReadEvent::Function(code)) => visit(RdbRecord::Library(code))?,
            ScannedRecord::Other(RdbReadEvent::Aux { name, value }) if name == index_catalog::AUX_FIELD => {
                IndexCatalog::decode(&value).map(RdbRecord::Indexes).map(&mut *visit).transpose()?;
            }
            ScannedRecord::Other(RdbReadEvent::Aux { name, .. }) if name == RESTORE_FIELD => {
                visit(RdbRecord::UnfinishedRestore)?
            }
            ScannedRecord::Other(RdbReadEvent::Aux { name, value }) if name == DICTIONARY_FIELD => {
                visit(RdbRecord::Dictionary(value))?
            }
            ScannedRecord::Other(RdbReadEvent::Aux { name, value })
                if name == b"aof-base" && value == b"1" =>
            {
                visit(RdbRecord::AofBase)?
            }
            ScannedRecord::Other(RdbReadEvent::ModuleAux { name }) => visit(RdbRecord::ModuleData(name))?,
            ScannedRecord::Other(RdbReadEvent::SlotImport { ranges, .. }) => {
                let is_imported =
                    |slot: u64| ranges.iter().any(|&(first, last)| (first..=last).contains(&slot));
                slots = slots.iter().filter(|slot| !is_imported(slot.get().into())).collect();
            }
            ScannedRecord::Other(RdbReadEvent::Eof(checksum)) => break checksum,
            ScannedRecord::Other(_) => {}
        }
    };
    Ok(ReadSummary { checksum, offset: scanner.offset(), other_keys })
}

/// The filter that selects the keys to restore.
pub struct KeyFilter {
    /// `None` means all databases.
    pub db: Option<u64>,
    pub slots: SlotSet,
    pub pattern: Option<Vec<u8>>,
    /// Keys that have expired by this Unix time are left out.
    pub now_ms: i64,
}

impl KeyFilter {
    pub fn matches(&self, key: &KeyRecord<'_>) -> bool {
        self.db.is_none_or(|db| db == key.db) && self.slots.contains(key.slot) && self.matches_name(key)
    }

    pub fn matches_name(&self, key: &KeyRecord<'_>) -> bool {
        !key.is_checkpoint()
            && self
                .pattern
                .as_ref()
                .is_none_or(|pattern| pattern == b"*" || glob::matches(pattern, &key.raw.key))
    }

    pub fn has_expired(&self, key: &KeyRecord<'_>) -> bool {
        key.raw.expire_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms)
    }
}
