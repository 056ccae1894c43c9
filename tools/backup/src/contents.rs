//! Verifies the RDB files of an archive, and collects the information needed to plan a restore.

use crate::archive::{BackupArchive, RdbFile};
use crate::manifest::{AOF_ADVICE, hex};
use crate::storage::SectionReader;
use client::printable;
use common::table::plural;
use common::{Error, progress};
use indicatif::ProgressBar;
use keyspace::compression::DictionaryContent;
use persistence::index_catalog::{self, IndexCatalog};
use persistence::rdb::{
    ChecksumStatus, LargeValueInfo, RawEncoding, RawKeyRecord, RdbError, STAGED_PART_BYTES, ValueBody,
    ValueSummary, library,
};
use protocol::SLOT_COUNT;
use protocol::slot_set::SlotSet;
use records::{KeyFilter, KeyRecord, RdbRecord, ReadError, SampledKinds};
use ring::digest::{Context, SHA256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

/// A file's index in the archive, and a value's offset in that file.
pub(crate) type ValuePosition = (usize, u64);

#[derive(Clone, Copy, Default)]
pub(crate) struct SlotUsage {
    pub keys: u64,
    pub expiring_keys: u64,
    /// The [base size](SampledKinds) of the keys.
    pub base_bytes: u64,
    /// The size of the largest value that must be restored in one piece. `stream_bytes` is the size of the largest
    /// stream. Both ignore small values.
    pub whole_bytes: u64,
    pub stream_bytes: u64,
    /// The index of the last file that has keys in this slot.
    pub file: usize,
}

/// A summary of an archive. Unless noted otherwise, fields cover only unexpired keys that are selected for the restore.
#[derive(Default)]
pub(crate) struct ArchiveContents {
    pub keys: u64,
    /// The number of keys that BLESS protects from eviction.
    pub blessed_keys: u64,
    /// The number of selected keys that have expired.
    pub expired_keys: u64,
    /// The number of keys that match the key pattern but are outside the selected database or slots.
    pub other_keys: u64,
    /// The slots with any key, selected or not.
    pub used_slots: SlotSet,
    pub slots: Vec<SlotUsage>,
    pub last_db: u64,
    pub kinds: SampledKinds,
    /// The length of the longest payload for RESTORE, and its key. Excludes the values that [can be staged](is_staged).
    longest_payload: (u64, Vec<u8>),
    longest_staged: (u64, Vec<u8>),
    /// The first time series with a compaction rule that has no effect in a cluster.
    pub cross_slot_series: Option<Vec<u8>>,
    /// The source code of each function library, keyed by library name.
    pub libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The search indexes of all files.
    pub indexes: IndexCatalog,
    /// Whether a file may contain Redis or Valkey indexes, whose definitions cannot be read.
    pub has_stock_indexes: bool,
    /// The large values of each file, selected or not.
    pub large: Vec<Vec<LargeValueInfo>>,
    /// The `value-compression` dictionaries, keyed by file index.
    pub dictionaries: BTreeMap<usize, DictionaryContent>,
    /// The indexes of the files that are the base of an AOF.
    pub aof_bases: Vec<usize>,
    /// The checksum of each file.
    pub sha256s: Vec<String>,
    /// Notes about the files, to be shown to the user.
    pub notes: BTreeSet<String>,
    /// The positions of empty collections, which old Redis versions could save. They are not restored.
    empty: BTreeSet<ValuePosition>,
}

impl ArchiveContents {
    pub(crate) fn verify(archive: &BackupArchive, selection: &KeyFilter) -> Result<ArchiveContents, Error> {
        let mut contents =
            ArchiveContents { slots: vec![SlotUsage::default(); SLOT_COUNT], ..ArchiveContents::default() };
        let bar = progress::of_bytes("verifying", archive.bytes());
        for (number, file) in archive.files.iter().enumerate() {
            contents.add_file(number, file, selection, &bar)?;
        }
        Ok(contents)
    }

    /// Returns each value encoding, with the first key that uses it.
    pub(crate) fn forms(&self) -> Vec<(RawEncoding, &[u8])> {
        let mut forms = Vec::new();
        for kind in &self.kinds.0 {
            if forms.iter().all(|(form, _)| *form != kind.form) {
                forms.push((kind.form, &kind.key[..]));
            }
        }
        forms
    }

    /// Whether `key`, from the file at index `number`, will be restored.
    pub(crate) fn has(&self, number: usize, key: &KeyRecord<'_>, selection: &KeyFilter) -> bool {
        selection.matches(key)
            && !selection.has_expired(key)
            && !self.empty.contains(&(number, key.raw.range.start))
    }

    fn add_file(
        &mut self,
        number: usize,
        file: &RdbFile,
        selection: &KeyFilter,
        bar: &ProgressBar,
    ) -> Result<(), Error> {
        let mut input = HashingReader { inner: file.whole(), hash: Context::new(&SHA256), bar };
        let mut keys = 0;
        // A replica can reuse its master's snapshot as the base of its AOF. Then only the name shows what it is.
        let mut is_aof_base = file.path.to_string_lossy().trim_end_matches(".gz").ends_with(".base.rdb");
        self.large.push(Vec::new());
        let end = file.read(&mut input, |record| {
            match record {
                RdbRecord::Key(key) => {
                    keys += 1;
                    self.large[number].extend(key.raw.large());
                    self.add_key(number, file, &key, selection)?;
                }
                RdbRecord::Library(code) => self.add_library(code),
                RdbRecord::Indexes(catalog) => drop(self.indexes.merge(catalog)),
                RdbRecord::Dictionary(encoded) => {
                    self.dictionaries.extend(DictionaryContent::decode(&encoded).map(|valid| (number, valid)))
                }
                RdbRecord::UnfinishedRestore => {
                    self.notes.insert("A file was saved during a restore and may be missing keys.".into());
                }
                RdbRecord::AofBase => is_aof_base = true,
                RdbRecord::ModuleData(name) => {
                    self.has_stock_indexes |= index_catalog::is_of_stock(&name);
                    self.notes.insert(format!(
                        "Skipping auxiliary data of the module '{name}' that belongs to no key."
                    ));
                }
            }
            Ok(())
        })?;
        file.check_end(&end)?;
        if is_aof_base {
            self.aof_bases.push(number);
            self.notes.insert(format!(
                "Warning: {} is only the base of an AOF, and lacks all writes since the last rewrite. {AOF_ADVICE}.",
                file.path.display()
            ));
        }
        io::copy(&mut input, &mut io::sink()).map_err(|error| Error::file("read", &file.path, error))?;
        let sha256 = hex(input.hash.finish().as_ref());
        match &file.listed {
            Some(listed) if listed.sha256 != sha256 => {
                return Err(file.fault("its SHA-256 does not match the manifest"));
            }
            Some(listed) if listed.keys.is_some_and(|listed| listed != keys) => {
                return Err(file.fault(format!(
                    "its slots have {}, which does not match the manifest",
                    plural(keys, "key")
                )));
            }
            None if end.checksum != ChecksumStatus::Ok => {
                self.notes.insert(format!(
                    "{} has no checksum, so corruption may go unnoticed.",
                    file.path.display()
                ));
            }
            _ => {}
        }
        file.check_shard(&selection.slots, keys, end.other_keys)?;
        self.sha256s.push(sha256);
        Ok(())
    }

    fn add_key(
        &mut self,
        number: usize,
        file: &RdbFile,
        key: &KeyRecord<'_>,
        selection: &KeyFilter,
    ) -> Result<(), ReadError> {
        self.used_slots.insert(key.slot);
        if !selection.matches(key) {
            self.other_keys += u64::from(selection.matches_name(key));
            return Ok(());
        }
        if selection.has_expired(key) {
            self.expired_keys += 1;
            return Ok(());
        }
        let raw = &key.raw;
        let Some(facts) = check_value(file, key)? else {
            self.empty.insert((number, raw.range.start));
            return Ok(());
        };
        if facts.has_cross_slot_rule {
            self.cross_slot_series.get_or_insert_with(|| raw.key.clone());
        }
        let slot = &mut self.slots[key.slot.index()];
        slot.keys += 1;
        slot.file = number;
        slot.expiring_keys += u64::from(raw.expire_at_ms.is_some());
        slot.base_bytes = slot.base_bytes.saturating_add(self.kinds.add(number, key, facts));
        match raw.body {
            ValueBody::Whole => slot.whole_bytes = slot.whole_bytes.max(raw.bytes),
            ValueBody::Stream { .. } => slot.stream_bytes = slot.stream_bytes.max(raw.bytes),
            ValueBody::Small(_) | ValueBody::Parts => {}
        }
        self.keys += 1;
        self.blessed_keys += u64::from(raw.usage.is_blessed);
        self.last_db = self.last_db.max(key.db);
        let len = RawEncoding::payload_len(raw.range.end - raw.range.start, &raw.supplement);
        let longest = if is_staged(raw) { &mut self.longest_staged } else { &mut self.longest_payload };
        if len > longest.0 && matches!(raw.body, ValueBody::Small(_) | ValueBody::Whole) {
            *longest = (len, raw.key.clone());
        }
        Ok(())
    }

    /// Returns the length of the longest payload that a target gets in one RESTORE, and its key.
    pub(crate) fn longest_payload(&self, restores_parts: impl FnOnce() -> bool) -> &(u64, Vec<u8>) {
        let is_whole = self.longest_staged.0 > self.longest_payload.0 && !restores_parts();
        if is_whole { &self.longest_staged } else { &self.longest_payload }
    }

    fn add_library(&mut self, code: Vec<u8>) {
        let name = library_name(&code);
        if *self.libraries.entry(name.clone()).or_insert_with(|| code.clone()) != code {
            let name = printable(name);
            self.notes.insert(format!(
                "The function library '{name}' differs between the files. The first one is used."
            ));
        }
    }
}

/// Returns the name of a function library as servers list it: without quotes.
pub(crate) fn library_name(code: &[u8]) -> Vec<u8> {
    library::name(code).iter().copied().filter(|byte| !matches!(byte, b'"' | b'\'')).collect()
}

/// Whether a value is sent in parts to a target that has RESTORE-PARTS.
pub(crate) fn is_staged(raw: &RawKeyRecord<'_>) -> bool {
    let is_long = raw.range.end - raw.range.start > STAGED_PART_BYTES as u64;
    matches!(raw.body, ValueBody::Whole) && is_long && raw.form.can_be_staged()
}

/// Validates a value by decoding it, if its type is supported, and decoding needs little memory or is the only way to measure it.
/// Returns `None` for an empty collection.
pub fn check_value(
    file: &RdbFile,
    KeyRecord { raw, .. }: &KeyRecord<'_>,
) -> Result<Option<ValueSummary>, ReadError> {
    let damaged = |error: &RdbError| {
        let key = printable(&raw.key);
        let offset = raw.range.start;
        file.fault(format!("the value of '{key}' at offset {offset} is damaged ({error})")).into()
    };
    if raw.needs_second_read() {
        return raw.check_from(&mut file.section(raw.range.clone())).map_err(|error| damaged(&error));
    }
    raw.check(damaged)
}

struct HashingReader<'h> {
    inner: SectionReader<'h>,
    hash: Context,
    bar: &'h ProgressBar,
}

impl Read for HashingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.inner.read(buffer)?;
        self.hash.update(&buffer[..len]);
        self.bar.inc(len as u64);
        Ok(len)
    }
}
