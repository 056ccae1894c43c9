//! The append-only file (AOF): a base, increments (Redis' INCR files), and the manifest that lists them.
//!
//! ```text
//!  appendonlydir/appendonly.aof.manifest     file appendonly.aof.1.base.rdb seq 1 type b
//!                                            file appendonly.aof.1.incr.aof seq 1 type i
//!                appendonly.aof.1.base.rdb   the dataset when the AOF was last rewritten
//!                appendonly.aof.1.incr.aof   all writes since then, as commands in RESP
//! ```
//!
//! **Invariant:** a file is synced before any manifest that lists it. A file is removed only after the synced manifest
//! has stopped listing it as a base or increment.

mod checksum;
pub mod commands;
pub mod dictionary;
pub mod wrapped;
mod manifest;
mod plan;
mod reader;
mod writer;

pub use checksum::{AofChecksum, ChecksumWriter};
pub use manifest::{AofFileKind, AofFileNames, Manifest, ManifestEntry, ManifestError};
pub use plan::{LoadPlan, PlanError, PlannedFile, plan};
pub use reader::{AofCommand, AofError, AofReader, AofRecord};
pub use writer::{AofWriter, BackgroundSync, PoisonedError, RewriteCommit, SyncOutcome};
