//! Chooses the *dialect* of this node's data files: the format variant that a given range of Redis or Valkey versions
//! can read.
//!
//! By default, this is the dialect of the first RDB file that the process loaded, so that an operator can roll back to
//! the server that wrote it. `rdb-dialect` overrides it, and becomes the default once a file is written. Each file
//! records the dialect, so it survives restarts.

use config::{Identity, Settings};
use keyspace::{Keyspace, ValueRef};
use os::{clock, log};
use parking_lot::Mutex;
use persistence::rdb::{BacklenEncoding, depends_on_reader, library};
use persistence::{Dialect, FeatureSummary, ServerFamily};
use protocol::DataType;
use scripting::LibrarySet;
use std::sync::atomic::{AtomicBool, Ordering};

/// What decides whether another server can load the base file of the AOF.
#[derive(Clone)]
pub struct AofBaseContents {
    /// The dialect that the node was to use, and the one that the keys needed.
    pub dialects: [Dialect; 2],
    /// The optional types that some key has.
    pub types: Vec<DataType>,
    /// Whether a library needs Valkey's global `server` in order to load.
    pub has_valkey_library: bool,
}

#[derive(Default)]
pub struct DirDialect {
    found: Mutex<Option<Dialect>>,
    /// Describes the last AOF rewrite that has begun since startup or CONFIG RESETSTAT.
    pub(crate) aof_base: Mutex<Option<AofBaseContents>>,
    /// The dialect of the last file written, if its data required a newer dialect than the node normally uses.
    exceeded_by: Mutex<Option<Dialect>>,
    last_producer: Mutex<Option<Dialect>>,
    /// Whether JSON writes in the AOF must be marked with the semantics they follow, because the same command can
    /// produce different documents in Redis and Valkey. Set once this process loads or writes an AOF base file that
    /// does not identify Balas as the writer of the subsequent commands.
    needs_json_marks: AtomicBool,
}

impl DirDialect {
    /// Records which server wrote a file or a master's snapshot. Only the first call has an effect.
    pub(crate) fn note_producer(&self, dialect: Dialect) {
        self.found.lock().get_or_insert(dialect);
    }

    /// Records which server wrote the most recently loaded dataset.
    pub(crate) fn note_last_producer(&self, dialect: Dialect) {
        *self.last_producer.lock() = Some(dialect);
    }

    pub fn last_producer(&self) -> Dialect {
        self.last_producer.lock().unwrap_or(Dialect::Redis72)
    }

    /// Whether JSON writes that follow Redis' semantics must be [marked as such](protocol::json_rules) in the AOF.
    #[inline]
    pub fn needs_json_marks(&self) -> bool {
        self.needs_json_marks.load(Ordering::Relaxed)
    }

    pub fn require_json_marks(&self) {
        self.needs_json_marks.store(true, Ordering::Relaxed);
    }

    pub fn get(&self, settings: &Settings) -> Dialect {
        settings.rdb_dialect.or_else(|| *self.found.lock()).unwrap_or(match settings.identity {
            Identity::Redis => Dialect::Redis72,
            Identity::Valkey => Dialect::Valkey8,
        })
    }

    /// Records that a file is written with these settings.
    pub(crate) fn note_file(&self, settings: &Settings) {
        if settings.rdb_dialect.is_some() {
            *self.found.lock() = settings.rdb_dialect;
        }
    }

    /// Records the contents of an AOF base file that is written now. Requires: the caller holds no slot lock.
    pub(crate) fn note_aof_base(&self, settings: &Settings, keyspace: &Keyspace, libraries: &LibrarySet) {
        let own = self.get(settings);
        let needed = own.or_newer(FeatureSummary::of_dataset(keyspace), self.fork(settings));
        let optional = DataType::ALL.iter().copied().filter(|of| of.info().capability.is_some());
        let types = optional.filter(|&of| keyspace.first_of(of).is_some()).collect();
        let has_valkey_library = libraries.iter().any(|it| library::needs_server_global(&it.body));
        *self.aof_base.lock() = Some(AofBaseContents { dialects: [own, needed], types, has_valkey_library });
    }

    pub fn aof_base(&self) -> Option<AofBaseContents> {
        self.aof_base.lock().clone()
    }

    /// Returns the fork (Redis or Valkey) whose RDB types to use when the types shared by both cannot represent a
    /// value.
    pub fn fork(&self, settings: &Settings) -> ServerFamily {
        self.get(settings).fork().unwrap_or(match settings.identity {
            Identity::Redis => ServerFamily::Redis,
            Identity::Valkey => ServerFamily::Valkey,
        })
    }

    /// Returns the dialect for a new file. If the node's usual dialect cannot represent all the data, returns a newer
    /// one rather than omit anything.
    pub(crate) fn for_file(&self, settings: &Settings, keyspace: &Keyspace) -> Dialect {
        let own = self.get(settings);
        let dialect = own.or_newer(FeatureSummary::of_dataset(keyspace), self.fork(settings));
        let newer = Some(dialect).filter(|&dialect| dialect != own);
        let is_news = std::mem::replace(&mut *self.exceeded_by.lock(), newer) != newer;
        if is_news && let Some(unfit) = own.first_unfit_key(keyspace) {
            log::warning(&format!(
                "The {}, so RDB files are written for {}. {} cannot load them.",
                unfit.feature.describe(log::key(&unfit.key)),
                dialect.server(),
                own.server()
            ));
        }
        dialect
    }
}

/// Warns, at most once per minute, if a stream is written in an encoding that crashes some Redis and Valkey versions.
///
/// Each listpack element ends with its own length, the *backlen*. For three element sizes, Redis 8.8 to 8.10.3 and
/// Valkey 9.1 use a shorter backlen. Balas writes the long one unless it knows that the reader needs the short one.
pub fn warn_if_ambiguous(key: &[u8], value: &ValueRef<'_>, backlens: BacklenEncoding) {
    const INTERVAL_MS: i64 = 60_000;
    static WARNED_AT_MS: Mutex<Option<i64>> = Mutex::new(None);
    if backlens == BacklenEncoding::Short || !depends_on_reader(value) {
        return;
    }
    let mut warned_at_ms = WARNED_AT_MS.lock();
    let now_ms = clock::steady_ms();
    if warned_at_ms.is_none_or(|at_ms| now_ms - at_ms > INTERVAL_MS) {
        *warned_at_ms = Some(now_ms);
        log::warning(&format!(
            "The stream '{}' has a field or value of 16378, 2097146 or 268435450 bytes. Redis 8.8 to 8.10.3 and Valkey 9.1 \
             crash on it as it is written. For these versions, set rdb-dialect to redis-8.8 or valkey-9.",
            log::key(key)
        ));
    }
}
