//! The format of a snapshot: its purpose, its header, and its *dialect* (the RDB variant that a given range of Redis or
//! Valkey versions can read).

use super::SnapshotService;
use super::writer::KeyEncoder;
use config::Settings;
use os::clock;
use persistence::rdb::{
    BacklenEncoding, Dialect, FeatureSummary, ReplicationInfo, SaveMetadata, ServerFamily,
};
use threads::SoleAccessProof;

/// The format of a snapshot.
pub struct SnapshotFormat {
    pub recipient: SnapshotRecipient,
    pub purpose: SnapshotPurpose,
    /// Whether the snapshot is written as commands rather than in RDB format.
    pub is_commands: bool,
}

impl SnapshotFormat {
    /// Returns the format for an AOF base file.
    pub(crate) fn aof_base(settings: &Settings) -> SnapshotFormat {
        SnapshotFormat {
            recipient: SnapshotRecipient::OwnFiles,
            purpose: SnapshotPurpose::AofBase,
            is_commands: !settings.aof_use_rdb_preamble,
        }
    }

    pub(super) fn encoder(&self, encoding: KeyEncodingOptions, settings: &Settings) -> KeyEncoder {
        if self.is_commands { KeyEncoder::Commands } else { KeyEncoder::rdb(encoding, settings) }
    }
}

/// How the keys of a snapshot are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct KeyEncodingOptions {
    pub dialect: Dialect,
    pub backlens: BacklenEncoding,
}

/// The server that will load a snapshot, which determines the dialect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotRecipient {
    /// The server that this node's own files must be compatible with. Also used for backups.
    OwnFiles,
    /// A replica of unknown version with the handshake of Redis 7.0 to 7.4.
    Redis7,
    /// A replica of unknown version with the handshake of Redis 8.
    Redis8,
    /// A Balas replica that reads all dialects.
    Balas,
    Named(Dialect),
}

/// What a snapshot is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SnapshotPurpose {
    /// The RDB file of this node (`dbfilename`).
    Dump,
    /// The base file of the AOF.
    AofBase,
    /// Full syncs.
    Replicas,
    /// Full syncs of replicas that request only functions, no keys (`REPLCONF rdb-filter-only functions`).
    FunctionsForReplicas,
}

impl SnapshotService {
    /// Returns the encoding of a snapshot that begins now.
    pub fn encoding_for(&self, format: &SnapshotFormat) -> KeyEncodingOptions {
        let dialect = self.dialect_for(format);
        let own = self.saves.dialect.get(&self.config.settings_shared());
        let reader = match format.recipient {
            SnapshotRecipient::Named(named) => named,
            // Redis 8.8 changed how listpacks encode the trailing length (backlen) of some elements, but not its
            // handshake. Assume that the replica needs the same encoding as this node's own files.
            SnapshotRecipient::Redis8 if own == Dialect::Redis88 => own,
            SnapshotRecipient::OwnFiles | SnapshotRecipient::Balas if own.reads(dialect) => own,
            _ => dialect,
        };
        // Redis 8.10.4 and later read the short backlens only under the header of the versions that wrote them.
        let dialect = if reader == Dialect::Redis88 && reader.reads(dialect) { reader } else { dialect };
        KeyEncodingOptions { dialect, backlens: reader.backlens() }
    }

    /// Returns the dialect for a snapshot that begins now. Files use the data directory's dialect. Replicas get the
    /// oldest dialect that can represent the dataset.
    fn dialect_for(&self, format: &SnapshotFormat) -> Dialect {
        let settings = self.config.settings_shared();
        let dir = &self.saves.dialect;
        let features = match format.purpose {
            _ if format.is_commands => return dir.get(&settings),
            SnapshotPurpose::Dump | SnapshotPurpose::AofBase => {
                return dir.for_file(&settings, self.data.keyspace());
            }
            SnapshotPurpose::FunctionsForReplicas => FeatureSummary::default(),
            SnapshotPurpose::Replicas => FeatureSummary::of_dataset(self.data.keyspace()),
        };
        let oldest = |fork| Dialect::Redis70.or_newer(features, fork);
        let reader = match format.recipient {
            SnapshotRecipient::OwnFiles => return oldest(dir.fork(&settings)),
            SnapshotRecipient::Redis7 | SnapshotRecipient::Balas => return oldest(ServerFamily::Redis),
            SnapshotRecipient::Redis8 => Dialect::Redis88,
            SnapshotRecipient::Named(dialect) => dialect,
        };
        // Unless the data needs fork-specific types, all replicas get the same dialect and can share a snapshot.
        reader.form_for(features).filter(|form| form.fork().is_some()).unwrap_or(oldest(ServerFamily::Redis))
    }

    /// Returns the auxiliary fields for an RDB header. The replication ID and offset match the dataset, because no
    /// command is running.
    pub(super) fn saved_by(&self, _: &SoleAccessProof<'_>, format: &SnapshotFormat) -> SaveMetadata {
        let history = self.data.history();
        let log = self.data.log();
        // Record the selected database, because after a restart the replication stream can resume at this offset
        // without another SELECT.
        let stream_db =
            if history.is_replica() { history.stream_db() } else { log.selected_db().unwrap_or(0) } as i64;
        // Omit the replication offset if it does not identify the dataset's state. A master's offset advances only
        // while replicas or the AOF consume the write log.
        let has_offset = (log.is_active() || history.is_replica()) && !history.is_unknown();
        let replication =
            has_offset.then(|| ReplicationInfo { id: history.ids().replid, offset: log.end(), stream_db });
        let dialect = self.saves.dialect.get(&self.config.settings_shared());
        if format.purpose == SnapshotPurpose::AofBase
            && (format.is_commands || dialect.fork() == Some(ServerFamily::Valkey))
        {
            self.saves.dialect.require_json_marks();
        }
        SaveMetadata {
            dialect,
            ctime_s: clock::now_ms() / 1000,
            used_memory_bytes: os::memory::used_bytes(),
            replication,
            is_aof_base: format.purpose == SnapshotPurpose::AofBase,
        }
    }
}
