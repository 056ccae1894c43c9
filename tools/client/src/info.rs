//! Parses the `name:value` lines of INFO and CLUSTER INFO, as well as array replies of name-value pairs.

use protocol::Value;
use std::collections::{BTreeMap, HashMap};

#[derive(Clone, Default, Debug)]
pub struct InfoReply(HashMap<String, String>);

impl InfoReply {
    pub fn parse(text: &str) -> InfoReply {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        InfoReply(fields.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
    }

    /// Parses an array of alternating names and values, as found in CONFIG GET and SENTINEL MASTERS replies.
    pub fn from_pairs(reply: &Value) -> InfoReply {
        let text = |value: &Value| value.integer().map_or_else(|| value.text(), |number| number.to_string());
        InfoReply(pairs(reply).map(|(name, value)| (name.text(), text(value))).collect())
    }

    /// Returns the value of a field, or an empty string if the field does not exist.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// Returns the fields whose names start with `prefix`, in arbitrary order and with the prefix stripped.
    pub fn prefixed<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, &**value)))
    }

    /// Returns the numeric suffix and value of fields such as `db0` and `db11`, sorted by suffix.
    pub fn numbered(&self, prefix: &str) -> impl Iterator<Item = (u32, &str)> + use<'_> {
        let fields = self
            .0
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.parse().ok()?, &**value)));
        fields.collect::<BTreeMap<u32, &str>>().into_iter()
    }

    /// Returns the index and key count of each database, parsed from the `dbN:keys=…,expires=…` lines.
    pub fn databases(&self) -> impl Iterator<Item = (u64, u64)> {
        self.numbered("db")
            .filter_map(|(db, value)| Some((db.into(), attribute(value, ',', "keys")?.parse().ok()?)))
    }

    /// Returns the number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.databases().map(|(_, keys)| keys).sum()
    }
}

/// Returns the names and values of a map, or of an array in which they alternate.
pub fn pairs(reply: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    reply.items().as_chunks().0.iter().map(|[name, value]| (name, value))
}

/// Looks up `name` among the [`pairs`] of a reply.
pub fn field<'a>(reply: &'a Value, name: &str) -> Option<&'a Value> {
    pairs(reply).find(|(own, _)| own.bytes() == Some(name.as_bytes())).map(|(_, value)| value)
}

/// Parses a FUNCTION LIST WITHCODE reply into a map from library name to source code.
pub fn libraries(reply: &Value) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let bytes = |library, name| field(library, name)?.bytes().map(Vec::from);
    reply
        .items()
        .iter()
        .filter_map(|one| bytes(one, "library_name").zip(bytes(one, "library_code")))
        .collect()
}

/// Looks up `name` in a string such as `calls=1,usec=2`.
pub fn attribute<'a>(text: &'a str, separator: char, name: &str) -> Option<&'a str> {
    text.split(separator).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_parsed() {
        let texts = ["ip", "::1", "port", "6379", "odd"].map(|text| Value::Bulk(text.into()));
        let info = InfoReply::from_pairs(&Value::Array(texts.to_vec()));
        assert_eq!((info.text("ip"), info.number("port"), info.text("odd")), ("::1", Some(6379), ""));
        let pair = Value::Array(vec![Value::Bulk("time".into()), Value::Integer(7)]);
        assert_eq!(InfoReply::from_pairs(&pair).number("time"), Some(7));
        assert_eq!(InfoReply::from_pairs(&Value::Null).text("ip"), "");
    }

    #[test]
    fn info_is_parsed() {
        let info = InfoReply::parse(
            "# Server\r\nrole:master\r\nused_memory:12\r\n\r\n# Keyspace\r\ndb0:keys=3,expires=0,avg_ttl=0\r\ndb11:keys=4,expires=1\r\n",
        );
        assert_eq!(info.text("role"), "master");
        assert_eq!(info.number("used_memory"), Some(12));
        assert_eq!(info.number("role"), None);
        assert_eq!(info.text("absent"), "");
        assert_eq!(info.keys(), 7);
        assert_eq!(info.numbered("db").map(|(db, _)| db).collect::<Vec<_>>(), [0, 11]);
    }
}
