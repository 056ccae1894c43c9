//! The RDB format, for files, full syncs, and the payloads of DUMP and RESTORE.
//!
//! ```text
//!  keyspace ──▶ Encoder (entry ▶ bytes, in any thread) ──▶ Writer (header … chunks … checksum) ──▶ file, socket
//!  keyspace ◀── Sink ◀── load ◀── Reader (bytes ▶ events)  ◀───────────────────────────────────── file, socket
//!  RESTORE  ◀── RawEncoding ◀── Scanner (bytes ▶ keys with encoded values) ◀──────────────────── file, socket
//! ```
//!
//! **Invariant:** corrupt or malicious input cannot cause a panic or a huge allocation. Memory for a string is
//! allocated as its bytes arrive, and each value is fully validated before it is returned. The one exception to the
//! allocation rule is a valid Roaring bitmap, which can expand to the largest string that SETBIT can create.

mod backlens;
mod decode;
mod dialect;
mod dump;
mod encode;
mod error;
mod feature;
pub mod format;
pub mod functions;
mod input;
pub mod library;
mod load;
mod module_value;
mod parts;
mod raw;
mod reader;
mod scan;
mod skip;
mod source;
mod staged;
mod strings;
mod supplement;
pub mod types;
mod walk;
mod writer;
mod ziplist;

pub use backlens::{backlens_in_payload, depends_on_reader};
pub use decode::DecodedValue;
pub use dialect::{Dialect, ServerFamily};
pub use dump::{
    RestoreError, dump, dump_as, expanded_bytes, restore, restore_unverified, version_of, with_blessing,
    with_known_version, without_blessing,
};
pub use encode::{EncodeOptions, Encoder, EvictionMetadata, EvictionMetadataKind};
pub use error::{RdbError, UnsupportedData};
pub use feature::{BLESSED, Capability, CapabilitySet, DialectFeature, FeatureSummary, IncompatibleKey};
pub use keyspace::listpack::BacklenEncoding;
pub use load::{LoadError, LoadReport, LoadSink, load};
pub(crate) use module_value::rebuild_in_parts;
pub use parts::{DumpPayload, ValuePart};
pub use raw::{RawEncoding, TargetServer, ValueSummary};
pub use reader::{
    AccessInfo, ChecksumStatus, LoadedEntry, RdbReadEvent, ReadOptions, ReadPhase, Reader, has_magic,
};
pub use scan::{LargeValueInfo, LargeValueMode, RawKeyRecord, RdbScanner, ScannedRecord, ValueBody};
pub use staged::{STAGED_PART_BYTES, expanded_bytes_of_parts, restore_parts};
pub(crate) use writer::JSON_FIELD;
pub use writer::{ReplicationInfo, SaveMetadata, Writer};
