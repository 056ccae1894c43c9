//! Writes a snapshot in one of two formats: an RDB file, or the commands that create the keys.
//!
//! The format is an enum and not a trait, because the configuration can change at runtime.

use super::KeyEncodingOptions;
use crate::warn_if_ambiguous;
use config::Settings;
use keyspace::compression::DictionaryContent;
use keyspace::table::TableItem;
use keyspace::{Entry, ValueRef};
use persistence::aof::{self, commands};
use persistence::rdb::format::{DICTIONARY_FIELD, RESTORE_FIELD};
use persistence::rdb::{
    Dialect, EncodeOptions, Encoder, EvictionMetadata, EvictionMetadataKind, SaveMetadata, Writer,
};
use persistence::streaming_buffer::StreamingBuffer;
use persistence::{index_catalog, migration, rebuild};
use std::io::{self, Write};

/// Encodes keys in a snapshot's format. Can be used from any thread.
#[derive(Clone, Copy)]
pub(super) enum KeyEncoder {
    Rdb(Encoder),
    /// The commands that create the keys.
    Commands,
    /// Like `Commands`, for the target of a slot migration.
    Migration {
        restores_parts: bool,
    },
}

impl KeyEncoder {
    /// Creates an RDB encoder. As in Redis, it writes idle times or access frequencies only if the eviction policy
    /// needs them.
    pub(super) fn rdb(
        KeyEncodingOptions { dialect, backlens }: KeyEncodingOptions,
        settings: &Settings,
    ) -> KeyEncoder {
        let now_ms = os::data_clock::now_ms();
        let access = match settings.maxmemory_policy {
            policy if policy.is_lfu() => EvictionMetadataKind::Freq { now_ms, config: settings.lfu_config() },
            policy if policy.uses_access_bits() => EvictionMetadataKind::Idle { now_ms },
            _ => EvictionMetadataKind::None,
        };
        let options = EncodeOptions { dialect, compress: settings.rdb_compression, access };
        KeyEncoder::Rdb(Encoder::new(options).with_backlens(backlens))
    }

    /// Encodes `entries`, which must all belong to one slot, and appends them to `out`.
    pub(super) fn entries<'e>(&self, out: &mut Vec<u8>, entries: impl Iterator<Item = &'e Entry>) {
        match self {
            KeyEncoder::Rdb(encoder) => entries.for_each(|entry| {
                if entry.object_arc().is_some() {
                    warn_if_ambiguous(entry.key(), &entry.value(), encoder.backlens());
                }
                encoder.entry(out, entry)
            }),
            KeyEncoder::Commands => entries.for_each(|entry| rebuild::entry(out, entry)),
            KeyEncoder::Migration { .. } => migration::entries(out, entries),
        }
    }

    /// Like [`KeyEncoder::entries`], but for a single large value whose slot is no longer locked. Only the RDB format
    /// stores the key's LRU or LFU bits.
    pub(super) fn parts(
        &self,
        out: &mut StreamingBuffer<'_, '_>,
        key: &[u8],
        expire_at_ms: Option<i64>,
        eviction: EvictionMetadata,
        value: ValueRef<'_>,
    ) {
        match self {
            KeyEncoder::Rdb(encoder) => {
                warn_if_ambiguous(key, &value, encoder.backlens());
                return encoder.parts_in_pieces(out, key, expire_at_ms, eviction, value);
            }
            KeyEncoder::Commands => rebuild::parts_in_pieces(out, key, expire_at_ms, value),
            KeyEncoder::Migration { restores_parts } => {
                migration::parts_in_pieces(out, key, expire_at_ms, value, *restores_parts)
            }
        }
        if eviction.is_blessed {
            protocol::reply::write_command(out, rebuild::blessing(key).into_iter());
        }
    }
}

/// Writes a snapshot. Call the methods in this order:
///
/// 1. [`SnapshotWriter::head`].
/// 2. [`SnapshotWriter::function`] for each library.
/// 3. [`SnapshotWriter::select_db`] and [`SnapshotWriter::entries`] for each database.
/// 4. [`SnapshotWriter::finish`].
pub(super) enum SnapshotWriter<W> {
    Rdb(Writer<W>),
    Commands(W),
}

impl<W: Write> SnapshotWriter<W> {
    /// Creates a writer for keys encoded by `encoder`. `sum` enables the trailing checksum. Both `dialect` (the RDB
    /// variant) and `sum` apply only to the RDB format.
    pub(super) fn new(
        encoder: KeyEncoder,
        out: W,
        dialect: Dialect,
        sum: bool,
    ) -> io::Result<SnapshotWriter<W>> {
        match encoder {
            KeyEncoder::Rdb(_) => Writer::new(out, dialect, sum).map(SnapshotWriter::Rdb),
            KeyEncoder::Commands | KeyEncoder::Migration { .. } => Ok(SnapshotWriter::Commands(out)),
        }
    }

    /// Writes the header. The command format has no header, apart from a timestamp annotation if `timestamped` is set.
    pub(super) fn head(&mut self, info: &SaveMetadata, timestamped: bool) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.saved_by(info),
            SnapshotWriter::Commands(out) if timestamped => write!(out, "#TS:{}\r\n", info.ctime_s),
            SnapshotWriter::Commands(_) => Ok(()),
        }
    }

    /// Writes the encoded catalog of search indexes, in a form that Redis and Valkey skip.
    pub(super) fn indexes(&mut self, catalog: &[u8]) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.aux(index_catalog::AUX_FIELD, catalog),
            SnapshotWriter::Commands(out) => write_commands(out, |bytes| commands::indexes(bytes, catalog)),
        }
    }

    /// Writes the metadata of an unfinished `balas restore`, in a form that Redis and Valkey skip.
    pub(super) fn restore_note(&mut self, note: &[u8]) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.aux(RESTORE_FIELD, note),
            SnapshotWriter::Commands(out) => write_commands(out, |bytes| commands::restore_note(bytes, note)),
        }
    }

    /// Writes the `value-compression` dictionary, in a form that Redis and Valkey skip.
    pub(super) fn dictionary(&mut self, dictionary: &DictionaryContent) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.aux(DICTIONARY_FIELD, &dictionary.encode()),
            SnapshotWriter::Commands(out) => {
                write_commands(out, |bytes| aof::dictionary::write(bytes, dictionary))
            }
        }
    }

    /// Writes a function library.
    pub(super) fn function(&mut self, code: &[u8]) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.function(code),
            SnapshotWriter::Commands(out) => write_commands(out, |bytes| commands::function(bytes, code)),
        }
    }

    /// Selects the database of the keys that follow.
    pub(super) fn select_db(&mut self, db: u64) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.select_db(db),
            SnapshotWriter::Commands(out) => write_commands(out, |bytes| commands::select_db(bytes, db)),
        }
    }

    /// Writes keys that were encoded with a [`KeyEncoder`].
    pub(super) fn entries(&mut self, encoded: &[u8]) -> io::Result<()> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.entries(encoded),
            SnapshotWriter::Commands(out) => out.write_all(encoded),
        }
    }

    /// Writes the trailer, if the format has one, and returns the underlying writer. Does not fsync.
    pub(super) fn finish(self) -> io::Result<W> {
        match self {
            SnapshotWriter::Rdb(writer) => writer.finish(),
            SnapshotWriter::Commands(out) => Ok(out),
        }
    }
}

fn write_commands(out: &mut impl Write, make: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
    let mut bytes = Vec::new();
    make(&mut bytes);
    out.write_all(&bytes)
}
