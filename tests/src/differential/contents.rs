//! What a server has stored, as the replies to reads that are the same in Balas and in Redis 8 or Valkey 9.

use super::dataset::with_key;
use super::peer::{Peer, name};
use super::{Argv, line};
use crate::compare::{Compare, agree, sorted, without_fields, without_times};
use crate::generate::DATABASES;
use crate::resp::{Client, Value};
use crate::server::{Kind, Server};
use std::collections::{BTreeMap, BTreeSet};

/// A database, and a name in it.
type Key = (usize, Vec<u8>);

pub(super) struct Contents {
    kind: Kind,
    keys: BTreeMap<Key, Vec<Read>>,
}

struct Read {
    argv: Argv,
    reply: Value,
}

/// A key that differs between two servers.
pub(super) struct Mismatch {
    pub key: Vec<u8>,
    /// The type, and the name of the first read that differs.
    pub topic: String,
    pub details: String,
}

impl Contents {
    pub(super) fn of(server: &Server, peer: &Peer) -> Contents {
        let (mut client, mut keys) = (server.client(), BTreeMap::new());
        for db in 0..DATABASES {
            client.ok(&["SELECT", &db.to_string()]);
            for key in client.call(&["KEYS", "*"]).items().iter().filter_map(Value::bytes) {
                let mut reader = Reader { client: &mut client, peer, key, reads: Vec::new() };
                reader.read_key();
                keys.insert((db, key.to_vec()), reader.reads);
            }
        }
        Contents { kind: server.kind, keys }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.keys()
    }

    /// Returns the keys that differ in `other`, whose expiries may be off by `skew_ms`.
    pub(super) fn mismatches(&self, other: &Contents, skew_ms: i64) -> Vec<Mismatch> {
        let all = BTreeSet::from_iter(self.keys().chain(other.keys()));
        all.into_iter().filter_map(|key| self.mismatch(other, key, skew_ms)).collect()
    }

    fn mismatch(&self, other: &Contents, key: &Key, skew_ms: i64) -> Option<Mismatch> {
        let differs = |(expected, found): &(&Read, &Read)| {
            let is_time = name(&expected.argv).ends_with("expiretime");
            !agree(
                if is_time { Compare::Near(skew_ms) } else { Compare::Exactly },
                &expected.reply,
                &found.reply,
            )
        };
        let (topic, details) = match (self.keys.get(key), other.keys.get(key)) {
            (Some(expected), Some(found)) => {
                let (one, another) = expected.iter().zip(found).find(differs)?;
                let replies =
                    format!("{:?}: {:?}\n{:?}: {:?}", self.kind, one.reply, other.kind, another.reply);
                (
                    format!("{} of a {}", name(&one.argv), expected[0].reply),
                    format!("{}\n{replies}", line(&one.argv)),
                )
            }
            (Some(reads), None) => (format!("a missing {}", reads[0].reply), line(&reads[0].argv)),
            (None, Some(reads)) => (format!("an unexpected {}", reads[0].reply), line(&reads[0].argv)),
            (None, None) => return None,
        };
        Some(Mismatch { key: key.1.clone(), topic, details: format!("in database {}: {details}", key.0) })
    }
}

/// Reads one key. The first read is TYPE.
struct Reader<'r> {
    client: &'r mut Client,
    peer: &'r Peer,
    key: &'r [u8],
    reads: Vec<Read>,
}

impl Reader<'_> {
    fn read_key(&mut self) {
        let kind = self.read("TYPE KEY").to_string();
        self.read("PEXPIRETIME KEY");
        self.read("BLESS GET KEY");
        let reads: &[&str] = match kind.as_str() {
            "string" => &["GET KEY"],
            "list" => &["LRANGE KEY 0 -1"],
            "zset" => &["ZRANGE KEY 0 -1 WITHSCORES"],
            "array" => &["ARSCAN KEY 0 9223372036854775807", "ARNEXT KEY"],
            "MBbloom--" => &["BF.DEBUG KEY", "BF.SCANDUMP KEY 1"],
            "MBbloomCF" => &["CF.DEBUG KEY", "CF.SCANDUMP KEY 1"],
            "TopK-TYPE" => &["TOPK.INFO KEY"],
            "TDIS-TYPE" => &["TDIGEST.MIN KEY", "TDIGEST.MAX KEY"],
            "hash" => return self.read_elements("HGETALL KEY", 2, "HPEXPIRETIME KEY FIELDS"),
            "set" => return self.read_elements("SMEMBERS KEY", 1, "SPEXPIRETIME KEY MEMBERS"),
            "stream" => return self.read_stream(),
            "CMSk-TYPE" => return self.read_count_min(),
            "TSDB-TYPE" => return self.read_series(),
            "vectorset" => return self.read_vector_set(),
            "pathhash" => return self.read_path_hash(),
            kind => unreachable!("no command makes a {kind}"),
        };
        reads.iter().for_each(|read| _ = self.read(read));
    }

    fn read(&mut self, command: &str) -> Value {
        self.read_with(command, &[], Value::clone)
    }

    /// Runs a command with `more` arguments, and keeps the comparable part of its reply. A command that one of the
    /// servers lacks has an empty reply.
    fn read_with(&mut self, command: &str, more: &[&Value], comparable: impl Fn(&Value) -> Value) -> Value {
        let mut argv = with_key(self.key, &Vec::from_iter(command.split(' ')));
        argv.extend(more.iter().filter_map(|word| word.bytes()).map(<[u8]>::to_vec));
        if !self.peer.has(&argv) || !self.peer.is_in_balas(&argv) {
            return list(Vec::new());
        }
        let reply = comparable(&self.client.call(&argv));
        self.reads.push(Read { argv, reply: reply.clone() });
        reply
    }

    /// Reads a set or a hash, whose elements have `size` items each, and their expiries.
    fn read_elements(&mut self, all: &str, size: usize, times: &str) {
        let elements = self.read_with(all, &[], |reply| list(sorted(reply.items(), size).concat()));
        let names = Vec::from_iter(elements.items().iter().step_by(size));
        self.read_with(&format!("{times} {}", names.len()), &names, Value::clone);
    }

    fn read_stream(&mut self) {
        let entries = self.read("XRANGE KEY - +");
        let is_newest = self.peer.is_newest();
        // Only the pending entries that still exist have the same owner and count on an older replica.
        let is_compared = |pending: &&Value| {
            is_newest || entries.items().iter().any(|entry| entry.items()[0] == pending.items()[0])
        };
        for group in ["g1", "g2"] {
            self.read_with(&format!("XPENDING KEY {group} - + 10000"), &[], |reply| {
                list(reply.items().iter().filter(is_compared).map(without_times).collect())
            });
        }
        if is_newest {
            let names = ["name", "consumers", "pending", "last-delivered-id"];
            self.read_with("XINFO GROUPS KEY", &[], |reply| {
                list(reply.items().iter().map(|group| fields(group, &names)).collect())
            });
            self.read_with("XINFO STREAM KEY", &[], |reply| {
                fields(reply, &["last-generated-id", "max-deleted-entry-id", "entries-added"])
            });
        }
    }

    fn read_count_min(&mut self) {
        let lacking: &[&str] = if self.peer.kind == Kind::Redis812 { &[] } else { &["cell_size"] };
        self.read_with("CMS.INFO KEY", &[], |reply| without_fields(reply, lacking));
        self.read("CMS.QUERY KEY a b c d e f 7");
    }

    fn read_series(&mut self) {
        self.read("TS.RANGE KEY - +");
        self.read_with("TS.INFO KEY", &[], |reply| fields(reply, &["retentionTime", "labels", "rules"]));
    }

    fn read_vector_set(&mut self) {
        for member in self.read("VRANGE KEY - +").items() {
            self.read_with("VEMB KEY", &[member], Value::clone);
            // Balas stores an empty attribute as none.
            self.read_with("VGETATTR KEY", &[member], |reply| {
                Value::Blob(b'$', reply.bytes().unwrap_or_default().to_vec())
            });
        }
    }

    fn read_path_hash(&mut self) {
        let scan = self.read("PHPATHSCAN KEY 0 COUNT 10000");
        for path in scan.items().get(1).map_or(&[][..], Value::items) {
            self.read_with("PHGETALL KEY", &[path], |reply| list(sorted(reply.items(), 2).concat()));
        }
    }
}

fn list(items: Vec<Value>) -> Value {
    Value::List(b'*', items)
}

/// Only these fields of a reply, with their values.
fn fields(reply: &Value, names: &[&str]) -> Value {
    let named = reply.items().chunks(2).filter(|pair| names.contains(&pair[0].to_string().as_str()));
    list(named.flatten().cloned().collect())
}
