//! Errors that occur while loading a dataset.

use config::strerror;
use persistence::aof::{AofError, AofFileNames};
use persistence::rdb;
use protocol::ErrorKind;
use std::io;

/// Why an entry of an RDB file cannot be added to the dataset.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error(
        "FATAL: Data file was created with more than {0} databases. To load it, raise 'databases', or in a \
         cluster 'cluster-databases'. Or use the server that wrote it to move or delete the keys of database {0} \
         and above."
    )]
    Database(u64),
    #[error("Duplicated key '{}' found in RDB file", String::from_utf8_lossy(.0))]
    DuplicateKey(Vec<u8>),
    /// A function library failed to compile. Contains the script engine's error message.
    #[error("{}", String::from_utf8_lossy(.0))]
    Library(Vec<u8>),
}

/// Why a dataset cannot be loaded. The messages match Redis' where an equivalent exists.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("Fatal error: can't {doing} {path}: {source}")]
    File { doing: &'static str, path: String, source: io::Error },
    #[error("Fatal error: can't open the RDB file {path} for reading: {}", strerror(source))]
    Dump { path: String, source: io::Error },
    #[error("Can't open or create append-only dir {name}: {}", strerror(source))]
    AofDir { name: String, source: io::Error },
    #[error("Can't open the append only file: {0}")]
    AofStart(io::Error),
    #[error("Can't restore the data files that were set aside: {0}")]
    OldFiles(io::Error),
    #[error(
        "Found this-backup-is-right, but {0}. Restoring this would empty the whole shard. Check the file, and the \
         directives 'dbfilename' and 'appendonly'. To empty the shard on purpose, use FLUSHALL."
    )]
    EmptyRestore(&'static str),
    #[error(
        "Found this-backup-is-right, but it is unclear whether it means {dump} or {other}. To restore {dump}, move \
         {other} elsewhere. To restore {other}, move {dump} elsewhere."
    )]
    UnclearRestore { dump: String, other: String },
    #[error(
        "{0} was replaced after this node handed over to a replica and stopped, so the new master's data would overwrite \
         it. To restore {0} in the whole shard, create the file this-backup-is-right beside it. To keep the shard's \
         data, move {0} elsewhere."
    )]
    DumpAfterHandover(String),
    #[error(
        "The manifest {} is missing, so the files of the AOF cannot be loaded. Put it back, or write it with the line \
         'file NAME seq NUMBER type b' for the newest base, and one with 'type i' for each increment. To start without \
         the AOF, move {} elsewhere.",
        .0.path(&.0.manifest()), .0.dir
    )]
    NoManifest(AofFileNames),
    #[error("Another server is using the AOF {0}. Give this one its own 'dir' or 'appendfilename'.")]
    AofInUse(String),
    #[error("there is no append only file")]
    NoAof,
    #[error(transparent)]
    Manifest(#[from] persistence::aof::PlanError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Rdb(#[from] rdb::LoadError<EntryError>),
    #[error("Fatal error loading the DB, check server logs. {path}: {source}")]
    Dataset { path: String, source: Box<LoadError> },
    #[error("Error reading the RDB preamble of the AOF file {file}, AOF loading aborted: {source}")]
    Preamble { file: String, source: rdb::LoadError<EntryError> },
    #[error(
        "Unexpected end of file reading the append only file {file} (whole up to offset {valid_up_to}). To \
         drop the incomplete command, copy the AOF directory, then start with 'aof-load-truncated yes' or \
         run 'balas check-aof --fix' on the manifest."
    )]
    Truncated { file: String, valid_up_to: u64 },
    #[error(
        "Bad file format reading the append only file {file}: {source}. Copy the AOF directory before you \
         run 'balas check-aof --fix' on the manifest, which discards everything after the error."
    )]
    AofFormat { file: String, source: AofError },
    #[error(
        "Can't replay a JSON write from another server in the append only file {file}, at offset {offset}: \
         {error} (in the command '{command}')"
    )]
    ForeignJson { file: String, offset: u64, command: String, error: String },
    #[error("Unknown command '{name}' reading the append only file {file}")]
    UnknownCommand { file: String, name: String },
    #[error("Can't load the key '{}' from the append only file {file}: {what}", key.escape_ascii())]
    Unsupported { file: String, key: Vec<u8>, what: rdb::UnsupportedData },
    #[error(
        "Can't apply a command of the append only file {file}, at offset {offset}: {error} (in the command '{command}')"
    )]
    NotApplied { file: String, offset: u64, command: String, error: String, kind: ErrorKind },
    #[error("The append only file {file} has the command '{name}', which a check must not run")]
    NotRehearsed { file: String, name: String },
}

impl LoadError {
    /// Returns advice for the operator, for errors that are not caused by a corrupt file.
    pub fn advice(&self) -> Option<&'static str> {
        let source = match self {
            LoadError::Dataset { source, .. } => return source.advice(),
            LoadError::Rdb(source) | LoadError::Preamble { source, .. } => Some(source),
            LoadError::Unsupported { .. } => None,
            LoadError::NotApplied { kind, .. } => return Some(remedy(*kind)),
            LoadError::ForeignJson { .. } => {
                return Some(
                    "Nothing was changed. Start the server that wrote the file, with its settings, and run \
                     BGREWRITEAOF: this replaces the commands with their result. Or, if that was Valkey with \
                     valkey-json, start with 'json-log-rules valkey', and if it was Redis 8.8 or Balas, with \
                     'json-log-rules redis'.",
                );
            }
            LoadError::Manifest(_) => {
                return Some("Nothing was changed. To start without the AOF, move its directory elsewhere.");
            }
            LoadError::UnknownCommand { .. } => return Some(remedy(ErrorKind::Refused)),
            _ => return None,
        };
        match source {
            Some(rdb::LoadError::Rdb(rdb::RdbError::Version(1..))) => Some(
                "The file has an unknown RDB version, probably from a newer server. This does not indicate \
                 corruption. Nothing was changed, so that server can start again. 'balas check-rdb' verifies the \
                 checksum.",
            ),
            None | Some(rdb::LoadError::Rdb(rdb::RdbError::Unsupported { .. })) => Some(
                "Nothing was changed, so the server that wrote the file can start again. 'balas check-rdb' lists \
                 the keys of a dump that cannot move to Balas.",
            ),
            Some(_) => None,
        }
    }

    /// Whether `check-config` can hit this error even though a real startup would succeed.
    pub fn is_check_only(&self) -> bool {
        matches!(self, LoadError::NotRehearsed { .. } | LoadError::NotApplied { kind: ErrorKind::Memory, .. })
    }

    /// Whether the AOF might load with different `rename-command`, `json-log-rules` or `databases` settings.
    pub fn may_depend_on_settings(&self) -> bool {
        matches!(
            self,
            LoadError::UnknownCommand { .. }
                | LoadError::ForeignJson { .. }
                | LoadError::NotApplied { kind: ErrorKind::Database, .. }
                | LoadError::Preamble { source: rdb::LoadError::Sink(EntryError::Database(_)), .. }
        )
    }

    /// Whether the input ended early or could not be read, as opposed to having invalid contents.
    pub fn is_input_error(&self) -> bool {
        use rdb::RdbError::{Eof, Io};
        matches!(self, LoadError::Io(_) | LoadError::Rdb(rdb::LoadError::Rdb(Eof { .. } | Io { .. })))
    }
}

/// Returns advice on loading an AOF in which a command fails.
fn remedy(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Database => {
            "Nothing was changed. Start with the 'databases', 'cluster-databases' and 'cluster-enabled' under which the \
             file was written. To have fewer databases, empty the others and run BGREWRITEAOF first."
        }
        ErrorKind::Memory => "Nothing was changed. Give the machine or container more memory.",
        _ => {
            "Nothing was changed. Start the server that wrote the file, with its settings, and run BGREWRITEAOF: \
             this replaces the commands with their result."
        }
    }
}
