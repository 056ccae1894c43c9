//! Writes the keys of a running node to an RDB file, with their values as DUMP returns them.

use crate::live::{KeyNames, KeyReader};
use crate::read::CHECKPOINT_KEY;
use crate::replies::DumpReply;
use crate::spill::{self, SpillBuffer};
use client::{Address, printable};
use common::Error;
use persistence::Dialect;
use persistence::rdb::{DumpPayload, Writer};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use std::io::{self, Read, Write};
use std::path::Path;

/// Number of keys read between progress reports.
const BATCH_KEYS: usize = 2048;

pub struct RdbExporter<'e> {
    writer: Writer<&'e mut dyn Write>,
    /// The file's path, for error messages.
    path: &'e Path,
    dialect: Dialect,
    /// The oldest RDB dialect (a server release's variant of the format) that can represent all keys seen so far.
    needed: Dialect,
    pub keys: u64,
    /// Whether the exported keys include the checkpoint key, which marks an unfinished `balas restore`.
    pub has_checkpoint: bool,
}

impl<'e> RdbExporter<'e> {
    /// Starts a file in `dialect`. `needed` is the [dialect that an earlier attempt needed](Self::needed_dialect).
    pub fn begin(
        out: &'e mut dyn Write,
        path: &'e Path,
        dialect: Dialect,
        needed: Option<Dialect>,
        libraries: &[&[u8]],
    ) -> Result<Self, Error> {
        let begin = || {
            let (mut writer, (name, version)) = (Writer::new(out, dialect, true)?, dialect.producer());
            writer.aux(name.as_bytes(), version.as_bytes())?;
            libraries.iter().try_for_each(|code| writer.function(code)).map(|()| writer)
        };
        let writer = begin().map_err(|error| Error::file("write", path, error))?;
        let needed = needed.unwrap_or(Dialect::Redis70);
        Ok(RdbExporter { writer, path, dialect, needed, keys: 0, has_checkpoint: false })
    }

    /// If a key could not be represented in the current dialect, returns the dialect to restart the export with.
    pub fn needed_dialect(&self) -> Option<Dialect> {
        Some(self.needed).filter(|needed| !self.dialect.reads(*needed))
    }

    /// Adds a database's keys in `slots`. `progress` receives the number of newly added keys.
    ///
    /// All names are collected and deduplicated first, because SCAN can repeat a name, and servers reject files with
    /// duplicate keys.
    pub fn add_database(
        &mut self,
        reader: &mut KeyReader,
        db: u64,
        slots: &SlotSet,
        progress: &dyn Fn(u64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut all = SpillBuffer::default();
        let mut batch = KeyNames::default();
        reader.select(db)?;
        reader.scan(&|name| slots.contains(Slot::of(name)), &mut |reader, names| {
            reader.pace.take(names.len());
            (0..names.len()).try_for_each(|at| all.push(names.get(at), &[])).and_then(|()| progress(0))
        })?;
        self.writer.select_db(db).map_err(|error| self.unwritable(error))?;
        spill::for_each_name(&[(0, &all)], &mut |name, _| {
            batch.push(name);
            if batch.len() >= BATCH_KEYS.min(reader.pace.step()) {
                self.add_keys(reader, db, &batch)?;
                progress(batch.len() as u64)?;
                batch.clear();
            }
            Ok(())
        })?;
        self.add_keys(reader, db, &batch).and_then(|()| progress(batch.len() as u64))?;
        match reader.finish_scan()? {
            Some(shortfall) => {
                Err(Error::not_ready(reader.client.address(), format!("{shortfall} in database {db}")))
            }
            None => Ok(()),
        }
    }

    fn add_keys(&mut self, reader: &mut KeyReader, db: u64, names: &KeyNames) -> Result<(), Error> {
        let node = reader.client.address().clone();
        let mut head = Vec::new();
        let blessed = reader.blessed(names)?;
        reader.read(names, &mut |at, dump| {
            let key = names.get(at);
            let mut large = Vec::new();
            let (expire_at_ms, payload) = match dump {
                DumpReply::Absent => return Ok(()),
                DumpReply::Unreadable(reason) => return Err(unsaved(&node, key, reason)),
                DumpReply::Small { expire_at_ms, payload } => (expire_at_ms, payload),
                DumpReply::Large { expire_at_ms, payload, .. } => {
                    // Ignore a read error here: `KeyReader::read` reports it after this callback returns.
                    let _ = Read::read_to_end(payload, &mut large);
                    (expire_at_ms, &large[..])
                }
            };
            let payload =
                DumpPayload::parse(payload).and_then(|payload| payload.check_length().map(|()| payload));
            let payload = payload.map_err(|error| unsaved(&node, key, error))?;
            let converted = self.convert(&payload);
            let payload = converted.as_deref().map_or(Ok(payload), DumpPayload::parse);
            let payload = payload.map_err(|error| unsaved(&node, key, error))?;
            self.require(payload.form.oldest_dialect()).map_err(|reason| unsaved(&node, key, reason))?;
            head.clear();
            let is_blessed = blessed.binary_search(&at).is_ok();
            if is_blessed {
                self.require(Dialect::Redis812).map_err(|reason| unsaved(&node, key, reason))?;
            }
            payload.append_key(&mut head, key, expire_at_ms, is_blessed);
            self.keys += 1;
            self.has_checkpoint |= db == 0 && key == CHECKPOINT_KEY;
            let written = self.writer.entries(&head).and_then(|()| self.writer.entries(payload.value));
            written.map_err(|error| self.unwritable(error))
        })
    }

    /// Re-encodes a value if earlier keys have tied the file to the other fork's format. A value that was read in pieces
    /// need not have the format that the node's DUMP uses.
    fn convert(&self, payload: &DumpPayload<'_>) -> Option<Vec<u8>> {
        let DumpPayload { form, value, supplement } = *payload;
        let dialect = form.oldest_dialect();
        let can_convert = form.has_expiring_fields() || self.needed == Dialect::FOR_MIXED_DATA;
        if !can_convert || self.dialect.reads(dialect) || dialect.reads(self.needed) {
            return None;
        }
        form.converted_payload(value, supplement, self.dialect).ok()
    }

    fn require(&mut self, dialect: Dialect) -> Result<(), String> {
        if dialect.reads(self.needed) || dialect == Dialect::FOR_MIXED_DATA {
            self.needed = dialect;
        }
        match self.dialect.reads(dialect) || [self.dialect, self.needed] == [Dialect::FOR_MIXED_DATA; 2] {
            true => Ok(()),
            false => Err(format!(
                "it has the format of {}, which is incompatible with the other keys. A backup without --scan can hold both",
                dialect.server()
            )),
        }
    }

    pub fn finish(self) -> Result<(), Error> {
        self.writer.finish().map(drop).map_err(|error| Error::file("write", self.path, error))
    }

    fn unwritable(&self, error: io::Error) -> Error {
        Error::file("write", self.path, error)
    }
}

fn unsaved(node: &Address, key: &[u8], reason: impl std::fmt::Display) -> Error {
    Error::refused(node, format!("has the key '{}', which cannot be saved: {reason}", printable(key)))
}
