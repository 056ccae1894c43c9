//! Structured and enumerated setting types, and their keywords.

use crate::field::{KeywordEnum, SettingType, choice_enums, choices, numbers};
use crate::value::ParamValue;
use keyspace::compression::CompressionMode;
use keyspace::evict::EvictionPolicy;
use persistence::Dialect;
use protocol::json_rules::JsonSemantics;
use series::{DefaultRule, DuplicatePolicy};

/// A `save` point: take a snapshot after this many seconds if there were at least this many changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SavePoint {
    pub seconds: i64,
    pub changes: u64,
}

impl SettingType for Vec<SavePoint> {
    fn of(value: &ParamValue) -> Vec<SavePoint> {
        let point = |&[seconds, changes]: &[u64; 2]| SavePoint { seconds: seconds as i64, changes };
        numbers(value).as_chunks().0.iter().map(point).collect()
    }
}

/// The output buffer limits for a class of clients. 0 means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BufferLimit {
    pub hard_bytes: u64,
    pub soft_bytes: u64,
    pub soft_seconds: u64,
}

impl BufferLimit {
    /// Whether a client with `bytes` in its output buffer must be disconnected. Updates `soft_since_ms`, which records
    /// when the buffer went over the soft limit.
    pub fn is_exceeded(&self, bytes: u64, now_ms: i64, soft_since_ms: &mut Option<i64>) -> bool {
        if self.hard_bytes > 0 && bytes > self.hard_bytes {
            return true;
        }
        if self.soft_bytes == 0 || bytes <= self.soft_bytes {
            *soft_since_ms = None;
            return false;
        }
        now_ms - *soft_since_ms.get_or_insert(now_ms) > (self.soft_seconds as i64).saturating_mul(1000)
    }

    /// Returns a copy with each nonzero size limit raised to at least `bytes`.
    pub fn at_least(&self, bytes: u64) -> BufferLimit {
        let raised = |limit: u64| if limit == 0 { 0 } else { limit.max(bytes) };
        BufferLimit { hard_bytes: raised(self.hard_bytes), soft_bytes: raised(self.soft_bytes), ..*self }
    }
}

/// `client-output-buffer-limit`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BufferLimits {
    pub normal: BufferLimit,
    pub replica: BufferLimit,
    pub pubsub: BufferLimit,
}

impl SettingType for BufferLimits {
    fn of(value: &ParamValue) -> BufferLimits {
        let n = numbers(value);
        let limit = |at| BufferLimit { hard_bytes: n[at], soft_bytes: n[at + 1], soft_seconds: n[at + 2] };
        BufferLimits { normal: limit(0), replica: limit(3), pubsub: limit(6) }
    }
}

choice_enums! {
    pub enum SeriesEncoding {
        Compressed = "compressed",
        Uncompressed = "uncompressed",
    }

    pub enum AppendFsync {
        Everysec = "everysec",
        Always = "always",
        No = "no",
    }

    /// `replication-mode`: whether a master waits for its in-sync replicas before it replies.
    pub enum ReplicationMode {
        Auto = "auto",
        Async = "async",
        Sync = "sync",
    }

    /// `repl-diskless-load`: whether a full sync is loaded directly from the socket.
    pub enum DisklessLoad {
        Disabled = "disabled",
        OnEmptyDb = "on-empty-db",
        /// Keeps the old dataset until the new one has loaded completely.
        SwapDb = "swapdb",
        /// Flushes the old dataset first. Accepts both the Redis 8 and the Valkey keyword.
        FlushFirst = "flushdb" | "flush-before-load",
    }

    /// `rdb-version-check`: how to handle a file or payload with an unknown version.
    pub enum VersionCheck {
        /// Reject the data.
        Strict = "strict",
        /// Load the data if it contains only known types.
        Relaxed = "relaxed",
    }

    /// The value of an `enable-*` directive: which clients may use the protected commands or parameters.
    pub enum Access {
        No = "no",
        Yes = "yes",
        /// Connections from this machine only.
        Local = "local",
    }

    /// The meaning of `oom-score-adj-values`.
    pub enum OomScore {
        /// The values are ignored, and the process keeps its score.
        Untouched = "no",
        /// The values are added to the process's original score.
        Relative = "yes" | "relative",
        Absolute = "absolute",
    }

    /// Whether nodes must authenticate on the cluster bus.
    pub enum ClusterAuth {
        /// Required if `cluster-secret` is set.
        Auto = "auto",
        /// Also accepts Redis and Valkey nodes, which cannot authenticate.
        Optional = "optional",
        Required = "required",
    }

    /// `server-identity`: whether Balas presents itself as Redis or Valkey. Where the two behave differently, Balas
    /// follows the selected server.
    pub enum Identity {
        Redis = "redis",
        Valkey = "valkey",
    }

    /// `log-format`.
    pub enum LogFormat {
        Legacy = "legacy",
        Logfmt = "logfmt",
        Json = "json",
    }

    /// `log-timestamp-format`.
    pub enum LogTimestamps {
        Legacy = "legacy",
        Iso8601 = "iso8601",
        Milliseconds = "milliseconds",
    }

    /// How redirects name a node (`cluster-preferred-endpoint-type`).
    pub enum Endpoint {
        Ip = "ip",
        Hostname = "hostname",
        Unknown = "unknown-endpoint",
    }

    /// `acl-pubsub-default`: the channels that a new user may use.
    pub enum PubsubDefault {
        AllChannels = "allchannels",
        NoChannels = "resetchannels",
    }

    /// `sanitize-dump-payload`. Payloads are always validated; `No` only stops INFO from counting the checks.
    pub enum Sanitize {
        No = "no",
        Yes = "yes",
        Clients = "clients",
    }

    /// `propagation-error-behavior`: what a replica does if a command from its master fails.
    pub enum OnPropagationError {
        Ignore = "ignore",
        Panic = "panic" | "panic-on-replicas",
    }
}

// `json-log-rules`: whose semantics apply when replaying JSON writes from an AOF or a master, since Redis and Valkey
// differ. `None` follows the server that originally executed the writes.
choices!(Option<JsonSemantics> {
    "auto" => None,
    "redis" => Some(JsonSemantics::Redis),
    "valkey" => Some(JsonSemantics::Valkey),
});

// `rdb-dialect`: the server version whose file format is written. `None` keeps the format that the data directory
// already uses.
choices!(Option<Dialect> {
    "auto" => None,
    "redis-7.0" => Some(Dialect::Redis70),
    "redis-7.2" => Some(Dialect::Redis72),
    "redis-7.4" => Some(Dialect::Redis74),
    "redis-8.8" => Some(Dialect::Redis88),
    "redis-8.12" => Some(Dialect::Redis812),
    "valkey-8" => Some(Dialect::Valkey8),
    "valkey-9" => Some(Dialect::Valkey9),
    "valkey-9.0" => Some(Dialect::Valkey90),
    "valkey-9.2" => Some(Dialect::Valkey92),
});

impl ReplicationMode {
    pub fn name(self) -> &'static str {
        ReplicationMode::NAMES[self as usize]
    }
}

impl Identity {
    /// Returns `redis` or `valkey`.
    pub fn name(self) -> &'static str {
        Identity::NAMES[self as usize]
    }

    /// Returns `Redis` or `Valkey`.
    pub fn title(self) -> &'static str {
        match self {
            Identity::Redis => "Redis",
            Identity::Valkey => "Valkey",
        }
    }
}

impl KeywordEnum for EvictionPolicy {
    const NAMES: &[&str] = &{
        let mut names = [""; EvictionPolicy::ALL.len()];
        let mut at = 0;
        while at < names.len() {
            names[at] = EvictionPolicy::ALL[at].name();
            at += 1;
        }
        names
    };
    const VALUES: &[EvictionPolicy] = &EvictionPolicy::ALL;
}

impl KeywordEnum for CompressionMode {
    const NAMES: &[&str] = &[Self::Off.name(), Self::Strings.name(), Self::All.name()];
    const VALUES: &[CompressionMode] = &CompressionMode::ALL;
}

choices!(DuplicatePolicy {
    "block" => Self::Block, "last" => Self::Last, "first" => Self::First, "min" => Self::Min, "max" => Self::Max, "sum" => Self::Sum,
});

/// The default CHUNK_SIZE of a time series.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkBytes(pub u32);

impl SettingType for ChunkBytes {
    fn of(value: &ParamValue) -> ChunkBytes {
        ChunkBytes(value.text().parse().expect("checked when it was set"))
    }
}

impl SettingType for Vec<DefaultRule> {
    fn of(value: &ParamValue) -> Vec<DefaultRule> {
        series::parse_policy(value.text()).expect("checked when it was set")
    }
}
