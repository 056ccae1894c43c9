//! The table of parameters: all directives of Redis 7.2 to 8.12 and Valkey 8 to 9.2, and those of Balas.
//! Each has one row, in the file for its topic. The rows use the imports of this file.
//!
//! ```text
//! /// The seconds of silence after which …          its description; without a field, why it has no effect
//! Param::int("tcp-keepalive", 300, 0..=I32_MAX)     type, name, default and range
//!     .on_change(&[SetKeepalive]) =>                what CONFIG SET does besides storing the value
//!     tcp_keepalive_seconds: u64;                   its field of `Settings`
//! ```
//!
//! A parameter without a field has no effect in Balas. It is accepted, stored and shown, but a non-default value logs a
//! warning unless the row is marked `harmless`. Most other parameters need no [`ApplyAction`](super::ApplyAction), because
//! their field is read on every use. The cluster receives its settings after every CONFIG SET.
//!
//! Names, ranges and defaults match Redis, except for the defragmentation defaults. CONFIG REWRITE writes a parameter's
//! name rather than its alias, so the name is the spelling that most servers accept. CONFIG GET with a pattern lists
//! the same parameters as Redis or Valkey, and hides those specific to Balas.
//!
//! `docs/reference/directives.md` is generated from the rows, so the links in descriptions are relative to that page.

mod cluster;
mod connections;
mod data_types;
mod memory;
mod disk;
mod process;
mod replication;
mod search;
mod security;
mod tls;

use crate::apply_action::ApplyAction::*;
use crate::custom;
use crate::events::EventClasses;
use crate::field::KeywordEnum;
use crate::io_threads::{self, IoThreadsSetting};
use crate::no_failover::NoFailoverMode;
use crate::settings::table;
use crate::slot_metrics::SlotMetrics;
use crate::subnet::{self, Subnet};
use crate::tls::TlsSettings;
use crate::types::*;
use crate::value::{Param, RewriteFormat};
use keyspace::compression::CompressionMode;
use keyspace::evict::EvictionPolicy;
use keyspace::types::{bloom, cuckoo};
use persistence::Dialect;
use protocol::json_rules::JsonSemantics;
use series::{DefaultRule, DuplicatePolicy};
use std::path::PathBuf;
use transport::{CertificateUserField, ClientAuth};

const I32_MIN: i64 = i32::MIN as i64;
const I32_MAX: i64 = i32::MAX as i64;
const U32_MAX: i64 = u32::MAX as i64;

const SYSLOG_FACILITIES: &[&str] =
    &["user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"];
const BUFFER_LIMITS: &str = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60";

table! {
    [process, connections, security, memory, disk, replication, cluster, data_types, search, tls]
    shared {
        journal: crate::JournalState,
        /// Whether writes are appended to a file: the AOF or the journal. `aof_enabled` is the directive `appendonly`.
        appendonly: bool,
        /// Protected mode is off only by the preset of the container image, so it still refuses public addresses.
        admits_only_private: bool,
        /// This server's entry in `group-members`.
        member_address: Option<(String, u16)>,
        tls: TlsSettings,
        limits: keyspace::types::EncodingLimits,
        /// The memory that all clients together may use; 0 for no limit.
        client_memory_limit_bytes: u64,
        /// The memory limit for scripts cached by EVAL; 0 for no limit.
        script_memory_limit_bytes: u64,
        /// A command whose request and reply total less than this cannot qualify for either size-based COMMANDLOG.
        large_command_bytes: usize,
        /// Equal to `large_command_bytes`, or 0 if CLUSTER SLOT-STATS needs every command's size.
        recorded_from_bytes: usize,
    }
}
