//! The Keyspace section of INFO.

use super::{MetricsContext, RequesterKind};
use ::keyspace::Db;
use config::Identity;

/// Number of databases exported to Prometheus even when empty, matching redis_exporter.
const EMPTY_DATABASES_MAX: usize = 16;

metrics! {
    pub struct Keyspace(source: &MetricsContext<'_>) with {
        let all = source.server.data.keyspace().dbs();
        let first = if source.reader == RequesterKind::Http { all.len().min(EMPTY_DATABASES_MAX) } else { 0 };
    } {
        /// The databases with keys.
        databases: Vec<Database> = all.iter().enumerate().filter(|(_, db)| db.visible_len() > 0)
            .map(|(index, db)| Database::read(source, index, db)).collect()
            => unbounded();
        #[serde(skip)]
        empty_databases: Vec<EmptyDatabase> = (0..first)
            .map(EmptyDatabase::read)
            .filter(|empty| databases.iter().all(|used| used.db != empty.db))
            .collect()
            => plain().not_in_info();
    }

    pub struct Database(source: &MetricsContext<'_>, index: usize, table: &Db) {
        db: String = format!("db{index}") => label("db").names_line("");
        /// Keys in a database.
        keys: usize = table.visible_len() => gauge("redis_db_keys");
        /// Keys with an expiry.
        expires: usize = table.expires() => gauge("redis_db_keys_expiring");
        /// The estimated average time to live of keys with an expiry.
        avg_ttl: i64 = if expires > 0 { source.server.stats.expiry.average_ttl_ms(index) } else { 0 }
            => gauge("redis_db_avg_ttl_seconds").divided_by(1e3);
        /// Hashes with fields that expire, under the name that Valkey uses.
        keys_with_volatile_items: Option<usize> = (source.server.settings().identity == Identity::Valkey).then(|| table.timed());
        /// Hashes with fields that expire, if there are any.
        subexpiry: Option<usize> = Some(table.timed()).filter(|&hashes| hashes > 0);
    }

    pub struct EmptyDatabase(index: usize) {
        db: String = format!("db{index}") => label("db");
        /// Keys in a database.
        keys: usize = 0 => gauge("redis_db_keys");
        /// Keys with an expiry.
        expires: usize = 0 => gauge("redis_db_keys_expiring");
    }
}
