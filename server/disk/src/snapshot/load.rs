//! Loads RDB data from a file or socket, either into the live dataset or into a staged dataset that replaces it later.

use super::inserter::BatchInserter;
use super::open_slots;
use crate::{Disk, EntryError, LoadError};
use config::VersionCheck;
use keyspace::Keyspace;
use keyspace::compression::DictionaryContent;
use keyspace::evict::EvictionPolicy;
use os::{clock, data_clock, log};
use persistence::index_catalog::{self, IndexCatalog};
use persistence::rdb::format::{DICTIONARY_FIELD, RESTORE_FIELD};
use persistence::rdb::{self, Dialect, LoadSink, LoadedEntry, ReadOptions, Reader};
use protocol::Slot;
use scripting::LibrarySet;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::{LoadedItem, SlotImports};
use threads::SoleAccessProof;

/// Stores the keys of an RDB file in a keyspace.
pub struct DatasetLoader<'s> {
    disk: &'s Disk,
    keyspace: &'s Keyspace,
    functions: LibraryDestination<'s>,
    db: usize,
    now_ms: i64,
    policy: EvictionPolicy,
    is_in_cluster: bool,
    /// Whether to skip expired keys. False on a replica, which waits for its master to delete them.
    drops_expired: bool,
    /// If set, a duplicate key overwrites the existing entry. Otherwise, it is an error.
    replaces: bool,
    expired: u64,
    entries: u64,
    delay_micros: i64,
    /// The expired keys that were not loaded, if the caller needs them.
    expired_keys: Option<Vec<(usize, Vec<u8>)>>,
    replication: SavedReplicationPosition,
    imports: SlotImports,
    indexes: IndexCatalog,
    graphs: Vec<Vec<u8>>,
    restore_note: Option<Vec<u8>>,
    open_slots: Vec<u8>,
}

/// Where a [`DatasetLoader`] stores functions.
enum LibraryDestination<'s> {
    /// In the server's live libraries.
    Current(&'s SoleAccessProof<'s>),
    /// In a separate set that will replace the live libraries later.
    StagedDataset(&'s mut LibrarySet),
}

impl<'s> DatasetLoader<'s> {
    /// Creates a loader that adds to the current dataset.
    pub fn new(disk: &'s Disk, sole: &'s SoleAccessProof<'s>) -> DatasetLoader<'s> {
        DatasetLoader::storing_in(disk, disk.data.keyspace(), LibraryDestination::Current(sole))
    }

    fn storing_in(
        disk: &'s Disk,
        keyspace: &'s Keyspace,
        functions: LibraryDestination<'s>,
    ) -> DatasetLoader<'s> {
        DatasetLoader {
            disk,
            keyspace,
            functions,
            db: 0,
            now_ms: data_clock::now_ms(),
            policy: disk.config.settings().maxmemory_policy,
            is_in_cluster: disk.config.settings().cluster_enabled,
            drops_expired: !disk.data.is_replica(),
            replaces: true,
            expired: 0,
            entries: 0,
            delay_micros: 0,
            expired_keys: None,
            replication: SavedReplicationPosition::default(),
            imports: SlotImports::default(),
            indexes: IndexCatalog::default(),
            graphs: Vec::new(),
            restore_note: None,
            open_slots: Vec::new(),
        }
    }

    /// Makes the loader keep expired keys, for cases in which another node is responsible for deleting them.
    pub fn keeping_expired(self) -> DatasetLoader<'s> {
        DatasetLoader { drops_expired: false, ..self }
    }

    /// Sleeps after loading a key, as configured by `key-load-delay`.
    fn delay(&mut self) {
        const KEYS_PER_CHECK: u64 = 256;
        if self.delay_micros != 0 || self.entries.is_multiple_of(KEYS_PER_CHECK) {
            self.delay_micros = self.disk.config.settings().key_load_delay_micros;
        }
        self.entries += 1;
        let micros = match self.delay_micros {
            0 => return,
            delay if delay > 0 => delay as u64,
            every => u64::from(self.entries.is_multiple_of(every.unsigned_abs())),
        };
        std::thread::sleep(Duration::from_micros(micros));
    }

    /// Loads an RDB file, logs a summary, and updates the statistics for INFO. Also records which server wrote the
    /// file, because this node writes its own files in that server's format by default.
    pub fn load(mut self, reader: &mut Reader<'_>) -> Result<RdbMetadata, rdb::LoadError<EntryError>> {
        let report = std::thread::scope(|scope| {
            let keyspace = self.keyspace;
            let inserter = BatchInserter::new(scope, self.replaces);
            let mut loading = LoaderSink { loader: &mut self, keyspace, inserter };
            let report = rdb::load(reader, &mut loading);
            // Finish inserting even after an error: as in Redis, the keys read so far are kept.
            loading.inserter.finish().map_err(rdb::LoadError::Sink).and(report)
        })?;
        self.disk.data.finish_compressing_loaded(self.keyspace);
        if let LibraryDestination::Current(sole) = self.functions {
            self.disk.data.indexes().add_loaded(std::mem::take(&mut self.indexes));
            self.disk.data.restore().replace(self.restore_note.take());
            self.disk.data.record_load(sole);
            self.disk.data.indexes().set_loaded_graphs(std::mem::take(&mut self.graphs));
        }
        self.disk.saves.dialect.note_producer(report.producer);
        self.disk.saves.dialect.note_last_producer(report.producer);
        self.disk.data.imports().replace(self.imports);
        let keys = report.keys - self.expired;
        let saves = &self.disk.saves;
        saves.loaded_keys.store(keys, Ordering::Relaxed);
        saves.loaded_expired.store(self.expired, Ordering::Relaxed);
        let skipped = match report.empty_keys_skipped {
            0 => String::new(),
            skipped => format!(", empty keys skipped: {skipped}"),
        };
        log::notice(&format!(
            "Done loading RDB, keys loaded: {keys}, keys expired: {}{skipped}.",
            self.expired
        ));
        Ok(RdbMetadata {
            producer: report.producer,
            written_in: report.dialect,
            replication: self.replication,
            expired: self.expired_keys.unwrap_or_default(),
            indexes: self.indexes,
            graphs: self.graphs,
            restore_note: self.restore_note,
            open_slots: self.open_slots,
        })
    }
}

/// Logs the key if decoding has repaired its value, or if it has a rule that cannot work in a cluster.
#[inline]
pub fn log_caveats(entry: &keyspace::Entry, is_in_cluster: bool) {
    let Some(object) = entry.object_arc() else { return };
    let key = keyspace::table::TableItem::key(entry);
    if let Some(note) = object.repair_note() {
        log::warning(&format!("Repaired the key '{}': {note}", log::key(key)));
    }
    if is_in_cluster
        && let Some(other) =
            object.dependent_keys().into_iter().find(|other| Slot::of(other) != Slot::of(key))
    {
        log::warning(&format!(
            "The compaction rule from '{}' to '{}' has no effect, because the keys are in different slots. Give them the \
             same hash tag",
            log::key(key),
            log::key(other)
        ));
    }
}

/// The RDB sink of a running [`DatasetLoader`].
struct LoaderSink<'l, 's, 'scope, 'k> {
    loader: &'l mut DatasetLoader<'s>,
    keyspace: &'k Keyspace,
    inserter: BatchInserter<'scope, 'k>,
}

impl LoadSink for LoaderSink<'_, '_, '_, '_> {
    type Error = EntryError;

    #[inline]
    fn entry(&mut self, mut entry: LoadedEntry) -> Result<(), EntryError> {
        let loader = &mut *self.loader;
        let db = self.keyspace.db(loader.db).ok_or(EntryError::Database(loader.db as u64))?;
        let is_expired = entry.expire_at_ms.is_some_and(|at_ms| at_ms <= loader.now_ms);
        // Keep expired keys in a slot that is being imported, because the migration's source can still change their
        // expiry.
        if loader.drops_expired && is_expired && !db.is_hidden(Slot::of(&entry.key)) {
            loader.expired += 1;
            if let Some(keys) = &mut loader.expired_keys {
                keys.push((loader.db, entry.key.to_vec()));
            }
            return Ok(());
        }
        if let Some(filter) = loader.disk.key_filter.get() {
            let Some(kept) = filter(entry) else { return Ok(()) };
            entry = kept;
        }
        entry.value.drop_expired_state(loader.now_ms);
        let mut made = entry.value.into_entry(&entry.key, entry.expire_at_ms);
        log_caveats(&made, loader.is_in_cluster);
        made.set_access(entry.usage.access(loader.policy, loader.now_ms));
        made.set_blessed(entry.usage.is_blessed);
        self.keyspace.compression().convert(&mut made);
        self.inserter.add(db, made)?;
        if loader.disk.data.compress_while_loading(self.keyspace, LoadedItem::Key) {
            self.inserter.finish()?;
            loader.disk.data.review_loaded(self.keyspace);
        }
        loader.delay();
        Ok(())
    }

    fn module_data(&mut self, name: &str) {
        log::warning(&format!("Skipping the data of the module '{name}' that belongs to no key"));
        if index_catalog::is_of_stock(name) {
            log::warning(
                "If that server had search indexes, copy them with 'balas copy-indexes', or create them again with FT.CREATE",
            );
        }
    }

    fn empty_key(&mut self, key: &[u8]) {
        log::warning(&format!("skipping empty key: {}", log::user_data(&String::from_utf8_lossy(key))));
    }

    fn function(&mut self, code: Vec<u8>) -> Result<(), EntryError> {
        let scripts = &self.loader.disk.scripts;
        let loaded = match &mut self.loader.functions {
            LibraryDestination::StagedDataset(set) => {
                scripts.load_library(set, &code, self.loader.replaces, None)
            }
            LibraryDestination::Current(sole) => {
                scripts.install_library(sole, &code, self.loader.replaces, None)
            }
        };
        loaded.map(drop).map_err(EntryError::Library)
    }

    fn select_db(&mut self, db: u64) -> Result<(), EntryError> {
        let found = usize::try_from(db).ok().filter(|&db| self.loader.disk.data.keyspace().db(db).is_some());
        self.loader.db = found.ok_or(EntryError::Database(db))?;
        Ok(())
    }

    fn aux(&mut self, name: &[u8], value: &[u8]) -> Result<(), EntryError> {
        if name == index_catalog::GRAPH_FIELD {
            self.loader.graphs.push(value.to_vec());
            return Ok(());
        }
        let text = String::from_utf8_lossy(value).into_owned();
        match name {
            b"redis-ver" => log::notice(&format!("Loading RDB produced by version {text}")),
            b"valkey-ver" => log::notice(&format!("Loading RDB produced by Valkey version {text}")),
            b"cluster-asm-task" => self.loader.imports.note_redis_task(value),
            open_slots::FIELD => self.loader.open_slots = value.to_vec(),
            index_catalog::AUX_FIELD => match IndexCatalog::decode(value) {
                Some(catalog) => self.loader.indexes = catalog,
                None => log::warning("Skipping the search indexes, whose definitions cannot be read"),
            },
            RESTORE_FIELD => {
                log::warning("The RDB was saved during a restore, so it can lack keys");
                self.loader.restore_note = Some(value.to_vec());
            }
            DICTIONARY_FIELD => match DictionaryContent::decode(value) {
                Some(dictionary) => self.loader.disk.data.load_dictionary(self.keyspace, dictionary),
                None => log::warning("Skipping the compression dictionary, which is invalid"),
            },
            b"ctime" => {
                let saved_s = text.parse().unwrap_or(0);
                log::notice(&format!(
                    "RDB age {} seconds",
                    (clock::now_ms() / 1000).saturating_sub(saved_s).max(0)
                ));
            }
            b"used-mem" => {
                self.loader
                    .disk
                    .saves
                    .loading
                    .used_memory_bytes
                    .store(text.parse().unwrap_or(0), Ordering::Relaxed);
                let megabytes = text.parse().unwrap_or(0.0) / f64::from(1 << 20);
                log::notice(&format!("RDB memory usage when created {megabytes:.2} Mb"));
            }
            b"aof-base" if text == "1" => log::notice("RDB is base AOF"),
            b"repl-id" => self.loader.replication.id = Some(text),
            b"repl-offset" => self.loader.replication.offset = text.parse().ok(),
            b"repl-stream-db" => {
                let db = text.parse().ok().filter(|&db| self.loader.disk.data.keyspace().db(db).is_some());
                self.loader.replication.stream_db = db.unwrap_or(0);
            }
            _ => {}
        }
        Ok(())
    }

    fn slot_import(&mut self, name: &[u8], ranges: &[(u64, u64)]) -> Result<(), EntryError> {
        self.loader.imports.begin(name, ranges.to_vec());
        Ok(())
    }

    fn progress(&mut self, offset: u64) -> Result<(), EntryError> {
        self.loader.disk.saves.loading.loaded_bytes.store(offset, Ordering::Relaxed);
        Ok(())
    }
}

impl Disk {
    /// Returns the options for reading an RDB file with the current settings.
    pub fn read_options(&self) -> ReadOptions {
        let settings = self.config.settings_shared();
        let unverified = self.config.switches.skip_checksums.load(Ordering::Relaxed);
        ReadOptions {
            limits: settings.limits,
            verify_checksum: settings.rdb_checksum && !unverified,
            any_version: settings.rdb_version_check == VersionCheck::Relaxed,
            ..ReadOptions::default()
        }
    }

    /// Loads an RDB file into the current dataset. If `replaces` is set, a duplicate key overwrites the existing one
    /// instead of failing.
    pub fn read_into_dataset(
        &self,
        sole: &SoleAccessProof<'_>,
        path: &Path,
        replaces: bool,
    ) -> Result<(), LoadError> {
        let mut reader = Reader::new(File::open(path)?, self.read_options());
        DatasetLoader { replaces, ..DatasetLoader::new(self, sole) }.load(&mut reader)?;
        Ok(())
    }

    /// Loads an RDB file into the empty dataset.
    pub fn load_file(&self, sole: &SoleAccessProof<'_>, path: &Path) -> Result<RdbMetadata, LoadError> {
        let file = File::open(path)?;
        let len = file.metadata().map_or(0, |metadata| metadata.len());
        let loader = DatasetLoader { expired_keys: Some(Vec::new()), ..DatasetLoader::new(self, sole) };
        self.saves.loading.begin(clock::now_ms(), len);
        Ok(loader.load(&mut Reader::new(self.saves.loading.watch_reads(file), self.read_options()))?)
    }

    /// Reads an RDB file's header to learn which server wrote it. That server's format (its *dialect*) becomes the
    /// default for this node's files, unless an earlier file has already set the default.
    pub fn note_dialect_of(&self, path: &Path) {
        let Ok(file) = File::open(path) else { return };
        let mut reader = Reader::new(file, self.read_options());
        // Read only the first record, which identifies the server that wrote the file.
        if reader.next().is_ok() {
            self.saves.dialect.note_producer(reader.producer());
        }
    }

    /// Checks that an RDB file can be loaded, without storing anything. Returns the number of keys.
    pub fn count_keys(&self, path: &Path) -> Result<u64, LoadError> {
        let mut reader = Reader::new(File::open(path)?, self.read_options());
        Ok(rdb::load(&mut reader, &mut ValidatingSink { disk: self, libraries: LibrarySet::default() })?.keys)
    }

    /// Loads RDB data into a new, staged dataset. Also returns any bytes read from `source` past the end of the RDB
    /// data.
    pub fn load_staged(&self, source: impl Read) -> Result<(StagedDataset, RdbMetadata, Vec<u8>), LoadError> {
        let databases = self.config.settings().databases;
        let keyspace = Keyspace::with_partitions(databases, self.data.keyspace().partitions());
        keyspace.compression().set_mode(self.data.keyspace().compression().mode());
        let mut libraries = LibrarySet::default();
        let mut reader = Reader::new(source, self.read_options());
        let loader =
            DatasetLoader::storing_in(self, &keyspace, LibraryDestination::StagedDataset(&mut libraries))
                .keeping_expired();
        self.saves.loading.begin(clock::now_ms(), 0);
        let loaded = loader.load(&mut reader).inspect_err(|error| {
            log::warning(&format!("Internal error in RDB reading offset {}, -> {error}", reader.offset()));
        })?;
        let (leftover, _) = reader.into_parts();
        Ok((StagedDataset { keyspace, libraries }, loaded, leftover))
    }
}

/// An RDB sink that only validates: it fails where [`DatasetLoader`] would, but stores nothing.
struct ValidatingSink<'s> {
    disk: &'s Disk,
    libraries: LibrarySet,
}

impl LoadSink for ValidatingSink<'_> {
    type Error = EntryError;

    fn entry(&mut self, _: LoadedEntry) -> Result<(), EntryError> {
        Ok(())
    }

    fn select_db(&mut self, db: u64) -> Result<(), EntryError> {
        (db < self.disk.data.keyspace().dbs().len() as u64).then_some(()).ok_or(EntryError::Database(db))
    }

    fn function(&mut self, code: Vec<u8>) -> Result<(), EntryError> {
        let loaded = self.disk.scripts.load_library(&mut self.libraries, &code, true, None);
        loaded.map(drop).map_err(EntryError::Library)
    }
}

/// A loaded dataset that has not yet replaced the current one.
pub struct StagedDataset {
    pub keyspace: Keyspace,
    pub libraries: LibrarySet,
}

/// The metadata of an RDB file.
pub struct RdbMetadata {
    /// The dialect (server family and version range) of the server that wrote the file. `written_in` is the dialect in
    /// the file's header.
    pub producer: Dialect,
    pub written_in: Dialect,
    pub replication: SavedReplicationPosition,
    /// The expired keys that were not loaded, with their databases.
    pub expired: Vec<(usize, Vec<u8>)>,
    /// The search indexes of a [staged](StagedDataset) dataset.
    pub indexes: IndexCatalog,
    pub graphs: Vec<Vec<u8>>,
    /// For a staged dataset: the metadata of the `balas restore` run that was in progress when the file was saved, if
    /// any.
    pub restore_note: Option<Vec<u8>>,
    /// The open slots of the server that wrote the file, for an [`OpenSlotKeeper`](super::OpenSlotKeeper).
    pub open_slots: Vec<u8>,
}

/// The replication position recorded in an RDB file.
#[derive(Default)]
pub struct SavedReplicationPosition {
    id: Option<String>,
    offset: Option<u64>,
    /// The database that is selected in the replication stream after the snapshot.
    pub stream_db: usize,
}

impl SavedReplicationPosition {
    /// Returns the replication ID and offset, if the file has both.
    pub fn point(&self) -> Option<(String, u64)> {
        self.id.clone().zip(self.offset)
    }
}
