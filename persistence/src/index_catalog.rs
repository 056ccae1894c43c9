//! The search catalog: index definitions, aliases, synonyms and dictionaries, as saved to files and sent to other
//! nodes.
//!
//! Each name has a versioned record. In a merge, the higher version wins and ties are broken by contents, so nodes can
//! merge their catalogs in any order. Dropping a name leaves an empty record as a tombstone.
//!
//! ```text
//! catalog: a RESP array of records
//! record:  | "index" or "alias" | name | version | the arguments of FT.CREATE after the name, or the alias' index |
//! ```
//!
//! Dictionaries and synonyms are encoded as aliases with a reserved name prefix, so that earlier releases, which do not
//! know these kinds, still store and forward them.

mod word_list;

pub use word_list::WordPairSet;

use protocol::number::parse_u64;
use protocol::reply::write_command;
use protocol::{DecodeLimits, Decoder};
use protocol::{ReplyWriter, RespVersion, Value};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// The RDB AUX field that holds the catalog.
pub const AUX_FIELD: &[u8] = b"balas-indexes";
/// The RDB AUX field that holds part of a VECTOR field's nearest-neighbor (HNSW) graph.
pub const GRAPH_FIELD: &[u8] = b"balas-graph";

/// Returns whether `module` is the RDB name of Redis' or Valkey's search module.
pub fn is_of_stock(module: &str) -> bool {
    ["ft_index0", "Vk-Search"].contains(&module)
}

/// Maximum number of tombstones. Beyond this, the oldest are discarded. Once a name's tombstone is gone, merging with a
/// node that missed the drop brings the name back.
const DROPPED_MAX: usize = 1000;

/// The lowest record version used within a cluster. A node uses lower versions until it joins a cluster, so that the
/// cluster's records win over its own.
pub const FIRST_CLUSTER_VERSION: u64 = 1 << 32;

/// The prefix of alias names reserved for internal records, such as dictionaries and synonyms. User-defined aliases
/// sort before all reserved names.
pub const FIRST_RESERVED_ALIAS: &[u8] = b"\xff\xff";

/// A change to one record: its kind, name and new contents. Empty contents drop the name.
pub type CatalogEdit = (RecordKind, Vec<u8>, Vec<Vec<u8>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RecordKind {
    Index,
    Alias,
    /// One part of the [`WordPairSet`] that holds an FT.SPELLCHECK dictionary.
    Dictionary,
    /// One part of the [`WordPairSet`] that holds an index's synonyms.
    Synonyms,
}

impl RecordKind {
    /// Returns the first word of an encoded record, and the prefix of its name.
    fn marks(self) -> (&'static [u8], &'static [u8]) {
        match self {
            RecordKind::Index => (b"index", b""),
            RecordKind::Alias => (b"alias", b""),
            RecordKind::Dictionary => (b"alias", b"\xff\xffdictionary:"),
            RecordKind::Synonyms => (b"alias", b"\xff\xffsynonyms:"),
        }
    }

    fn read<'n>(word: &[u8], name: &'n [u8]) -> Option<(RecordKind, &'n [u8])> {
        let kinds =
            [RecordKind::Synonyms, RecordKind::Dictionary, RecordKind::Alias, RecordKind::Index].into_iter();
        kinds
            .filter(|kind| kind.marks().0 == word)
            .find_map(|kind| Some((kind, name.strip_prefix(kind.marks().1)?)))
    }
}

/// A versioned catalog entry. Field order determines the derived ordering, which decides the winner of a merge.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CatalogRecord {
    pub version: u64,
    /// The record's contents, such as the arguments of FT.CREATE. Empty for a tombstone.
    pub words: Vec<Vec<u8>>,
}

type RecordKey = (RecordKind, Vec<u8>);

/// All records, stored in immutable maps with structural sharing. Cloning and then changing a catalog is cheap, however
/// large it is.
#[derive(Clone, Default, Debug)]
pub struct IndexCatalog {
    records: RedBlackTreeMapSync<RecordKey, Arc<CatalogRecord>>,
    /// The version and name of each tombstone, oldest first.
    dropped: RedBlackTreeSetSync<(u64, RecordKey)>,
    last_version: u64,
    checksum: u64,
}

impl PartialEq for IndexCatalog {
    fn eq(&self, other: &IndexCatalog) -> bool {
        self.records == other.records
    }
}

impl Eq for IndexCatalog {}

fn checksum_of((kind, name): &RecordKey, record: &CatalogRecord) -> u64 {
    let head = [&[*kind as u8][..], &record.version.to_le_bytes(), name];
    head.into_iter().chain(record.words.iter().map(Vec::as_slice)).fold(0, XxHash3_64::oneshot_with_seed)
}

impl IndexCatalog {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the record of a name, unless it was dropped.
    pub fn get(&self, kind: RecordKind, name: &[u8]) -> Option<&CatalogRecord> {
        self.records.get(&(kind, name.to_vec())).map(Arc::as_ref).filter(|record| !record.words.is_empty())
    }

    /// Returns the names and records of one kind, skipping tombstones.
    pub fn iter(&self, wanted: RecordKind) -> impl Iterator<Item = (&[u8], &CatalogRecord)> {
        let found = self.records_of(wanted).filter(|(_, record)| !record.words.is_empty());
        found.map(|((_, name), record)| (&name[..], &**record))
    }

    /// Returns the names of one kind, including dropped ones.
    pub fn names(&self, kind: RecordKind) -> impl Iterator<Item = &[u8]> {
        self.records_of(kind).map(|((_, name), _)| &name[..])
    }

    fn records_of(&self, wanted: RecordKind) -> impl Iterator<Item = (&RecordKey, &Arc<CatalogRecord>)> {
        self.records.range((wanted, Vec::new())..).take_while(move |((kind, _), _)| *kind == wanted)
    }

    /// Returns the names of one kind that belong to an index.
    pub fn names_for(&self, kind: RecordKind, index: &[u8]) -> impl Iterator<Item = &[u8]> {
        self.iter(kind).filter(move |(_, record)| record.words[0] == index).map(|(name, _)| name)
    }

    /// Returns the edits that drop an index with its aliases and synonyms.
    pub fn dropping(&self, index: &[u8]) -> Vec<CatalogEdit> {
        let mut edits = vec![(RecordKind::Index, index.to_vec(), Vec::new())];
        for kind in [RecordKind::Alias, RecordKind::Synonyms] {
            edits.extend(self.names_for(kind, index).map(|name| (kind, name.to_vec(), Vec::new())));
        }
        edits
    }

    /// Returns the edit that records FT.ALTER SKIPINITIALSCAN for an index with `fields` fields. It is encoded as the
    /// tombstone of a reserved alias, which earlier releases forward without displaying it.
    pub fn skipping_scan(index: &[u8], fields: usize) -> CatalogEdit {
        let name = [FIRST_RESERVED_ALIAS, format!("altered:{fields}:").as_bytes(), index].concat();
        (RecordKind::Alias, name, Vec::new())
    }

    /// Returns whether the index's last change was an FT.ALTER with SKIPINITIALSCAN, as recorded by
    /// [`IndexCatalog::skipping_scan`].
    pub fn skips_scan(&self, index: &[u8], fields: usize) -> bool {
        let (kind, name, _) = IndexCatalog::skipping_scan(index, fields);
        let both = self.records.get(&(kind, name)).zip(self.get(RecordKind::Index, index));
        both.is_some_and(|(mark, record)| mark.version == record.version)
    }

    /// Returns the highest version of any record ever inserted.
    pub fn last_version(&self) -> u64 {
        self.last_version
    }

    /// Returns a hash of all records, in constant time.
    pub fn checksum(&self) -> u64 {
        self.checksum
    }

    pub fn of_edits(edits: impl IntoIterator<Item = CatalogEdit>, version: u64) -> IndexCatalog {
        let mut catalog = IndexCatalog::default();
        for (kind, name, words) in edits {
            catalog.insert((kind, name), Arc::new(CatalogRecord { version, words }));
        }
        catalog
    }

    /// Returns this catalog's records for the names in `names`, with their version set to `version`.
    pub fn with_version(&self, names: &IndexCatalog, version: u64) -> IndexCatalog {
        let words = |key| self.records.get(key).map(|record| record.words.clone()).unwrap_or_default();
        IndexCatalog::of_edits(names.records.keys().map(|key| (key.0, key.1.clone(), words(key))), version)
    }

    fn insert(&mut self, name: RecordKey, record: Arc<CatalogRecord>) {
        self.remove(&name);
        if record.words.is_empty() {
            self.dropped.insert_mut((record.version, name.clone()));
        }
        self.last_version = self.last_version.max(record.version);
        self.checksum ^= checksum_of(&name, &record);
        self.records.insert_mut(name, record);
    }

    fn remove(&mut self, name: &RecordKey) {
        let Some(record) = self.records.get(name) else { return };
        self.dropped.remove_mut(&(record.version, name.clone()));
        self.checksum ^= checksum_of(name, record);
        self.records.remove_mut(name);
    }

    /// Merges in the records of `other` that are new or win over the local ones, and returns those records.
    pub fn merge(&mut self, other: IndexCatalog) -> IndexCatalog {
        let mut taken = IndexCatalog::default();
        for (name, record) in &other.records {
            if self.records.get(name).is_none_or(|own| own < record) {
                self.insert(name.clone(), record.clone());
                taken.insert(name.clone(), record.clone());
            }
        }
        self.keep_last_dropped(DROPPED_MAX);
        taken
    }

    /// Removes all tombstones. They are needed only in cluster mode, where they keep a merge with another node's
    /// catalog from restoring a dropped name.
    pub fn forget_dropped(&mut self) {
        self.keep_last_dropped(0);
    }

    fn keep_last_dropped(&mut self, count: usize) {
        while let Some((_, name)) = self.dropped.first().filter(|_| self.dropped.size() > count).cloned() {
            self.remove(&name);
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        ReplyWriter::new(&mut out, RespVersion::V2).array(self.records.size());
        for ((kind, name), record) in &self.records {
            let version = record.version.to_string();
            let (word, prefix) = kind.marks();
            let name = [prefix, name].concat();
            let mut all = vec![word, &name, version.as_bytes()];
            all.extend(record.words.iter().map(Vec::as_slice));
            write_command(&mut out, all.into_iter());
        }
        out
    }

    /// Decodes a catalog. Returns `None` if the bytes are invalid.
    pub fn decode(mut bytes: &[u8]) -> Option<IndexCatalog> {
        let limits =
            DecodeLimits { line_bytes: 32, bulk_bytes: bytes.len(), elements: bytes.len(), depth: 3 };
        let Value::Array(records) = Decoder::new(limits).decode(&mut bytes).ok()?? else { return None };
        let mut catalog = IndexCatalog::default();
        for record in &records {
            let words: Vec<&[u8]> = record.items().iter().map(Value::bytes).collect::<Option<_>>()?;
            let [kind, name, version, words @ ..] = &words[..] else { return None };
            let (kind, name) = RecordKind::read(kind, name)?;
            let words = words.iter().map(|word| word.to_vec()).collect();
            catalog.insert(
                (kind, name.to_vec()),
                Arc::new(CatalogRecord { version: parse_u64(version)?, words }),
            );
        }
        bytes.is_empty().then_some(catalog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, version: u64, words: &str) -> IndexCatalog {
        let words = words.split_whitespace().map(Vec::from).collect();
        IndexCatalog::of_edits([(RecordKind::Index, name.into(), words)], version)
    }

    fn merged(parts: impl IntoIterator<Item = IndexCatalog>) -> IndexCatalog {
        let mut catalog = IndexCatalog::default();
        parts.into_iter().for_each(|part| drop(catalog.merge(part)));
        catalog
    }

    #[test]
    fn the_order_of_merges_does_not_matter() {
        let parts = [
            one("a", 1, "SCHEMA x TAG"),
            one("a", 2, ""),
            one("b", 3, "SCHEMA x TAG"),
            one("b", 3, "SCHEMA y TAG"),
        ];
        let catalog = merged(parts.clone());
        assert_ne!(catalog.checksum(), merged(parts[..3].to_vec()).checksum());
        let reversed = merged(parts.into_iter().rev());
        assert_eq!((&catalog, catalog.checksum()), (&reversed, reversed.checksum()));
        assert_eq!(catalog.iter(RecordKind::Index).map(|(name, _)| name).collect::<Vec<_>>(), [b"b"]);
        assert!(
            catalog.clone().merge(one("a", 1, "SCHEMA x TAG")).is_empty(),
            "a dropped index stays dropped"
        );
        assert_eq!(catalog.last_version(), 3);
    }

    #[test]
    fn only_the_last_dropped_names_are_kept() {
        let catalog = merged((0..DROPPED_MAX as u64 + 5).map(|n| one(&n.to_string(), n, "")));
        assert_eq!(catalog.records.values().map(|record| record.version).min(), Some(5));
    }

    #[test]
    fn a_catalog_is_read_back_and_a_part_of_it_is_refused() {
        let catalog = merged([one("a", 1, "SCHEMA x TAG"), one("b", 2, "")]);
        let bytes = catalog.encode();
        assert_eq!(IndexCatalog::decode(&bytes), Some(catalog));
        assert!((0..bytes.len()).all(|len| IndexCatalog::decode(&bytes[..len]).is_none()));
    }
}
