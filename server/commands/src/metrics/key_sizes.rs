//! The Keysizes section of INFO.

use super::values::NamedCounters;
use super::{MetricsContext, RequesterKind};
use ::keyspace::{Db, Type};

/// The counted types, each with the end of its field name in INFO.
const FIELDS: [(Type, &str); 5] = [
    (Type::String, "strings_sizes"),
    (Type::List, "lists_items"),
    (Type::Set, "sets_items"),
    (Type::ZSet, "zsets_items"),
    (Type::Hash, "hashes_items"),
];

metrics! {
    /// The lengths of the values of one type in one database.
    pub struct Distribution(db: usize, of: (Type, &str), classes: &[(u64, u64)], reader: RequesterKind) {
        name: String = format!("db{db}_distrib_{}", of.1) => plain().names_line("");
        keys: NamedCounters = NamedCounters(classes.iter().map(|&(length, keys)| (short(length), keys)).collect());
        #[serde(skip)]
        series: Vec<SizeClass> = if reader == RequesterKind::Http {
            classes.iter().map(|&class| SizeClass::read(db, of.0, class)).collect()
        } else {
            Vec::new()
        } => plain().not_in_info();
    }

    pub struct SizeClass(index: usize, of: Type, class: (u64, u64)) {
        db: String = format!("db{index}") => label("db");
        kind: &'static str = of.name() => label("type");
        min_length: u64 = class.0 => label("min_length");
        /// Keys by the length of their value, rounded down to a power of two, as in INFO keysizes. The length is in
        /// bytes for strings, and in elements for lists, sets, sorted sets and hashes.
        keys: u64 = class.1 => gauge("balas_db_keys_by_length");
    }
}

impl Distribution {
    /// Returns a distribution for each database and type with keys.
    pub fn all(source: &MetricsContext<'_>) -> Vec<Distribution> {
        let used = source.server.data.keyspace().dbs().iter().enumerate().filter(|(_, db)| !db.is_empty());
        let distribution = |((index, db), of): ((usize, &Db), (Type, &str))| {
            let classes = db.key_sizes()?.of_type(of.0);
            (!classes.is_empty()).then(|| Distribution::read(index, of, &classes, source.reader))
        };
        used.flat_map(|db| FIELDS.map(|of| (db, of))).filter_map(distribution).collect()
    }
}

/// Formats 0 or a power of two, such as `512`, `1K` or `2M`.
fn short(length: u64) -> String {
    let power = length.checked_ilog2().unwrap_or(0) / 10;
    format!("{}{}", length >> (10 * power), ["", "K", "M", "G", "T", "P", "E"][power as usize])
}
