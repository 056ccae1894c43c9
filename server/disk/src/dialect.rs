//! The dialect of the files that this node writes.
//!
//! It is that of the server whose RDB file this process has loaded first, so that this server can come back to the
//! folder. `rdb-dialect` chooses another one. Each file names the dialect, so it survives restarts.

use config::{Identity, Settings};
use keyspace::{Keyspace, ValueRef};
use os::{clock, log};
use parking_lot::Mutex;
use persistence::rdb::{Backlens, depends_on_reader};
use persistence::{Dialect, Features, Fork};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub struct FolderDialect {
    found: OnceLock<Dialect>,
    /// The newer dialect in which the last file had to be written.
    exceeded_by: Mutex<Option<Dialect>>,
    last_producer: Mutex<Option<Dialect>>,
    /// This process has loaded or written an AOF base that does not show that Balas has logged what follows it.
    needs_json_marks: AtomicBool,
}

impl FolderDialect {
    /// Records the server that has written a file or a master's snapshot. Only the first one counts.
    pub(crate) fn note_producer(&self, dialect: Dialect) {
        self.found.get_or_init(|| dialect);
    }

    /// Records the server that has written the dataset that was loaded last.
    pub(crate) fn note_last_producer(&self, dialect: Dialect) {
        *self.last_producer.lock() = Some(dialect);
    }

    pub fn last_producer(&self) -> Dialect {
        self.last_producer.lock().unwrap_or(Dialect::Redis72)
    }

    /// Whether JSON writes with the rules of Redis need a [mark](protocol::json_rules) in the AOF.
    #[inline]
    pub fn needs_json_marks(&self) -> bool {
        self.needs_json_marks.load(Ordering::Relaxed)
    }

    pub fn require_json_marks(&self) {
        self.needs_json_marks.store(true, Ordering::Relaxed);
    }

    pub fn get(&self, settings: &Settings) -> Dialect {
        settings.rdb_dialect.or(self.found.get().copied()).unwrap_or(match settings.identity {
            Identity::Redis => Dialect::Redis72,
            Identity::Valkey => Dialect::Valkey8,
        })
    }

    /// Returns the fork whose types are used if those that both forks have are not sufficient.
    pub fn fork(&self, settings: &Settings) -> Fork {
        self.get(settings).fork().unwrap_or(match settings.identity {
            Identity::Redis => Fork::Redis,
            Identity::Valkey => Fork::Valkey,
        })
    }

    /// Returns the dialect in which a file is written. A file never lacks data, so it may get a newer dialect than the
    /// folder has.
    pub(crate) fn for_file(&self, settings: &Settings, keyspace: &Keyspace) -> Dialect {
        let own = self.get(settings);
        let dialect = own.or_newer(Features::of_dataset(keyspace), self.fork(settings));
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

/// Warns, at most once a minute, if a value is written in a form on which the newer servers crash. The other form is only written
/// for a server that is known to need it.
pub fn warn_if_ambiguous(key: &[u8], value: &ValueRef<'_>, backlens: Backlens) {
    const INTERVAL_MS: i64 = 60_000;
    static WARNED_AT_MS: Mutex<Option<i64>> = Mutex::new(None);
    if backlens == Backlens::Short || !depends_on_reader(value) {
        return;
    }
    let (mut warned_at_ms, now_ms) = (WARNED_AT_MS.lock(), clock::steady_ms());
    if warned_at_ms.is_none_or(|at_ms| now_ms - at_ms > INTERVAL_MS) {
        *warned_at_ms = Some(now_ms);
        log::warning(&format!(
            "The stream '{}' has a field or value of 16378, 2097146 or 268435450 bytes. It is written for Balas, Redis up \
             to 8.6 and Valkey up to 9.0. Newer servers crash on it. For them, set rdb-dialect to redis-8.8 or valkey-9.",
            log::key(key)
        ));
    }
}
