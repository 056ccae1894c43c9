//! DEBUG DIGEST: a 20-byte hash of the dataset. It uses the same algorithm as Redis and Valkey, so datasets can be
//! compared across servers.

use crate::common::digest::Digest;
use crate::common::prelude::Identity;
use crate::common::type_commands::TypeCommands;
use keyspace::table::TableItem;
use keyspace::types::content::ContentItem;
use keyspace::types::number::shortest_double_text;
use keyspace::{Entry, Keyspace, ValueRef, with_type};
use os::identity;

/// Redis hashes each unused index of an array, which can take forever. Arrays with a longer gap get another digest than in Redis.
const MIXED_GAP_MAX: u64 = 4096;

impl Digest {
    /// Mixes an entry into the digest: its type, its value, and whether it has a TTL.
    pub(crate) fn mix_value(&mut self, entry: &Entry) {
        self.mix(&with_type!(entry.type_of(), T => T::DIGEST_NUMBER).to_be_bytes());
        match entry.value() {
            ValueRef::String(string) => self.mix(&string.to_bytes()),
            ValueRef::Int(n) => self.mix(itoa::Buffer::new().format(n).as_bytes()),
            ValueRef::Object(object) => object.visit_content(|item| self.add(item)),
        }
        if entry.expire_at_ms().is_some() {
            self.xor(b"!!expire!!");
        }
    }

    /// Mixes one part of a value, such as a list element or hash field, into the digest. Unlike Redis and Valkey, Balas
    /// includes the contents of JSON documents and Bloom filters.
    fn add(&mut self, item: ContentItem<'_>) {
        match item {
            ContentItem::String(bytes) | ContentItem::Bytes(bytes) => self.mix(bytes),
            ContentItem::Sketch(_) | ContentItem::Estimate(_) => {}
            ContentItem::ListElement(element) => self.mix(&element.to_text()),
            ContentItem::Member { name, .. } => self.xor(&name.to_text()),
            ContentItem::ScoredMember { name, score } => {
                self.xor(&Digest::of_pair(&name.to_text(), &shortest_double_text(score)).0);
            }
            ContentItem::Field(field) => {
                let mut pair = Digest::of_pair(&field.name.to_text(), &field.value.to_text());
                // Match the server that Balas identifies as: Redis hashes whether a field has a TTL, while Valkey
                // ignores field TTLs.
                if identity::own() == Identity::Redis && field.expires_at_ms.is_some() {
                    pair.xor(b"!!hexpire!!");
                }
                self.xor(&pair.0);
            }
            ContentItem::StreamEntry(entry) => {
                self.mix(format!("{}.{}", entry.id.ms, entry.id.seq).as_bytes());
                for (field, value) in entry.fields() {
                    self.mix(&field.to_text());
                    self.mix(&value.to_text());
                }
            }
            ContentItem::ArrayElement { index, gap, value } => {
                match gap {
                    ..=MIXED_GAP_MAX => (0..gap).for_each(|_| self.mix(b"(null)")),
                    _ => self.mix(&index.to_be_bytes()),
                }
                self.mix(&value.to_text());
            }
            ContentItem::PathField { path, name, value } => {
                let mut field = Digest::of_pair(path, &name.to_text());
                field.mix(&value.to_text());
                self.xor(&field.0);
            }
            ContentItem::Json(document) => self.mix(&document.to_text()),
        }
    }
}

/// Returns the digest of all databases. A point-in-time result requires exclusive access.
pub(super) fn of_dataset(keyspace: &Keyspace) -> Digest {
    let mut all = Digest::default();
    for db in keyspace.dbs().iter().filter(|db| !db.is_empty()) {
        all.mix(&(db.index() as u32).to_be_bytes());
        let Some(key_counts) = db.key_counts() else { continue };
        let mut from = 0;
        while let Some(slot) = key_counts.next(from) {
            for entry in db.lock(slot).iter() {
                let mut one = Digest::default();
                one.mix(entry.key());
                one.mix_value(entry);
                all.xor(&one.0);
            }
            from = slot.index() + 1;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::{NewValue, Object};
    use protocol::Slot;

    fn keyspace(keys: &[(&str, &str)]) -> Keyspace {
        let keyspace = Keyspace::new(1);
        for (key, value) in keys {
            let db = keyspace.db(0).unwrap();
            let mut slot = db.lock_write(Slot::of(key.as_bytes()));
            slot.upsert(key.as_bytes(), NewValue::Str(value.as_bytes()), None);
        }
        keyspace
    }

    #[test]
    fn order_does_not_matter_but_contents_do() {
        let digest = |keys: &[(&str, &str)]| of_dataset(&keyspace(keys)).to_string();
        assert_eq!(digest(&[]), "0".repeat(40));
        // From a stock server.
        assert_eq!(digest(&[("a", "1"), ("b", "two")]), "aee16f808fe8d4687ee30488c22193d44b345216");
        assert_eq!(digest(&[("a", "1"), ("b", "two")]), digest(&[("b", "two"), ("a", "1")]));
        assert_ne!(digest(&[("a", "1"), ("b", "two")]), digest(&[("a", "two"), ("b", "1")]));
    }

    /// A key of every type, in database 0, and one in database 3; the digests are a stock server's.
    #[test]
    fn every_type_digests_as_in_stock() {
        use keyspace::types::EncodingLimits;
        use keyspace::types::hash::HashValue;
        use keyspace::types::list::{ListEnd, ListValue};
        use keyspace::types::set::SetValue;
        use keyspace::types::zset::ZSetValue;

        let limits = EncodingLimits::default();
        let mut list = ListValue::new();
        list.push_all(ListEnd::Tail, &["a", "2", "ccc"], &limits);
        let (mut ints, mut set) = (SetValue::new(), SetValue::new());
        ints.insert_all(&["1", "2", "3"], &limits);
        set.insert_all(&["a", "b", "3"], &limits);
        let mut zset = ZSetValue::new();
        for (member, score) in [("a", 1.5), ("b", -2.0), ("c", 1e20)] {
            zset.insert(member.as_bytes(), score, &limits);
        }
        let mut hash = HashValue::new();
        hash.set_all(&[("f", "v"), ("1", "2")], &limits);
        let keyspace = Keyspace::new(4);
        let put = |db: usize, key: &str, value: NewValue<'_>, expire_at_ms: Option<i64>| {
            let mut slot = keyspace.db(db).unwrap().lock_write(Slot::of(key.as_bytes()));
            slot.upsert(key.as_bytes(), value, expire_at_ms);
        };
        let object = NewValue::Object;
        put(0, "s", NewValue::Str(b"hello"), None);
        put(0, "n", NewValue::Str(b"12"), None);
        put(0, "l", object(Object::List(list)), None);
        put(0, "is", object(Object::Set(ints)), None);
        put(0, "ss", object(Object::Set(set)), None);
        put(0, "z", object(Object::ZSet(zset)), None);
        put(0, "h", object(Object::Hash(hash)), None);
        put(0, "e", NewValue::Str(b"x"), Some(i64::MAX / 2));
        assert_eq!(of_dataset(&keyspace).to_string(), "978900dbf1caee70bf4734c2872b6e5a816a8639");
        put(3, "other", NewValue::Str(b"db"), None);
        assert_eq!(of_dataset(&keyspace).to_string(), "e7ea501b6ea00e42f0ee362744a23ff30ee78fda");
    }
}
