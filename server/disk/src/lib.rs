//! Decides when and how the dataset is saved and loaded: snapshots, RDB files and the AOF. The `persistence` crate
//! defines the file formats.
//!
//! Start with [`Disk`], which owns the other components:
//!
//! - [`Aof`] copies the write log to the append-only file or the journal, syncs it and rewrites it.
//! - [`Disk::snapshots`] takes snapshots without forking, in a given [`SnapshotFormat`].
//! - [`Disk::saves`] holds the results of recent saves.
//! - [`Disk::current`] records whether the RDB file or the AOF is newer, and [`Disk::plan_start`] acts on that.
//!   It also reports [the origin of the RDB file](StartPlan::provenance).
//!
//! [`DatasetLoader`] loads RDB files, and [`SlotSnapshotter`] serializes single slots for a migration.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod write_back;
mod space;
mod dialect;
mod error;
mod file_names;
mod file_id;
mod dump_file;
mod current;
mod saves;
mod snapshot;
mod aof;
mod old_files;
mod locks;
mod provenance;
mod start;
mod switch;

pub use aof::{Aof, ParsedSeal, RewriteRequestOutcome, SyncMark};
pub use current::{CurrentFiles, DataFile, StopFacts};
pub use dialect::{AofBaseContents, warn_if_ambiguous};
pub use dump_file::has_data;
pub use error::LoadError;
pub use file_id::FileId;
pub use file_names::aof_names;
pub use locks::StartLocks;
pub use old_files::{
    Discarded, OldFileTotals, Preserved, PreservedSet, RestoreMarker, marked_old_files, require_data_files,
    take_marker,
};
pub use persistence::file_sets::{BACKUP_MARK, FileRetention};
pub use snapshot::{
    DatasetLoader, KeyEncodingOptions, OpenSlotKeeper, RdbMetadata, SlotSnapshotter, SnapshotFormat,
    SnapshotPurpose, SnapshotRecipient, StagedDataset, log_caveats,
};
pub use start::{StartKind, StartPlan};

use config::Config;
use dialect::DirDialect;
use error::EntryError;
use file_id::digest_of;
use parking_lot::Mutex;
use persistence::rdb::LoadedEntry;
use scripting::ScriptingState;
use session::{IoThreadGate, SharedHandles, reader};
use std::sync::{Arc, OnceLock};
use store::Dataset;

/// Persistence: writes the dataset to disk.
pub struct Disk {
    data: Arc<Dataset>,
    config: Arc<Config>,
    gate: Arc<IoThreadGate>,
    scripts: Arc<ScriptingState>,
    aof: aof::Aof,
    snapshots: Arc<snapshot::SnapshotService>,
    saves: Arc<saves::SaveState>,
    current: Arc<CurrentFiles>,
    /// Held while the AOF is locked at runtime, which CONFIG SET and BGREWRITEAOF can attempt together.
    claiming: Mutex<()>,
    old_files: old_files::OldFileArchive,
    known_dump: Mutex<recovery::KnownDump>,
    /// A filter for the keys loaded from RDB files. Set only by `check-config`.
    pub key_filter: OnceLock<KeyFilter>,
}

/// Called for each key of an RDB file. Returns the entry to store, or `None` to skip it.
pub type KeyFilter = Box<dyn Fn(LoadedEntry) -> Option<LoadedEntry> + Send + Sync>;

impl Disk {
    reader!(scripts: &Arc<ScriptingState>);
    reader!(aof: &Aof);
    reader!(snapshots: &Arc<snapshot::SnapshotService>);
    reader!(saves: &saves::SaveState);
    reader!(current: &CurrentFiles);

    pub fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        scripts: Arc<ScriptingState>,
        now_ms: i64,
    ) -> Disk {
        let saves = Arc::new(saves::SaveState::new(now_ms));
        let snapshots =
            Arc::new(snapshot::SnapshotService::new(shared, data.clone(), scripts.clone(), saves.clone()));
        let aof = aof::Aof::new(shared, data.clone(), saves.clone(), snapshots.clone());
        Disk {
            data,
            config: shared.config.clone(),
            gate: shared.gate.clone(),
            claiming: Mutex::default(),
            scripts,
            aof,
            snapshots,
            current: saves.current.clone(),
            saves,
            old_files: Default::default(),
            known_dump: Mutex::default(),
            key_filter: OnceLock::new(),
        }
    }
}
