//! A dataset with everything that the dialects write differently, and the comparison of two servers.

use balas_tests::dataset::{Dataset, assert_same, dataset, fill};
use balas_tests::resp::{Client, Value, split_line};
use balas_tests::server::{Kind, Server};
use std::collections::BTreeMap;

/// The stock servers that have fields that expire.
pub(super) const NEWER: [Kind; 6] =
    [Kind::Redis74, Kind::Redis8, Kind::Valkey9, Kind::Redis810, Kind::Redis812, Kind::Valkey92];
/// A time long after the test.
pub(super) const LATER: &str = "4102444800000";
pub(super) const LIBRARY: &str = "#!lua name=sample\nredis.register_function('one', function() return 1 end)";

/// Runs commands that must not fail.
#[track_caller]
pub(super) fn run(server: &Server, lines: &[&str]) {
    let mut client = server.client();
    for line in lines {
        let reply = client.call_line(&line.replace("LATER", LATER));
        assert!(!reply.is_error(), "{:?}: {line}: {reply:?}", server.kind);
    }
}

/// Writes `count` groups of keys of all common types, with consumer groups. `call` gets the key first.
pub(super) fn fill_common(count: usize, mut call: impl FnMut(&str, &[&str]) -> Value) {
    fill("sample", count, &mut call);
    let lines = [
        "XADD KEY 1-1 a 1",
        "XADD KEY 2-1 b 2",
        "XADD KEY 3-1 c 3",
        "XGROUP CREATE KEY group 0",
        "XREADGROUP GROUP group reader COUNT 2 STREAMS KEY >",
        "XDEL KEY 1-1",
    ];
    for_each_key("stream", count, &lines, call);
}

/// Writes `count` hashes with fields that expire.
pub(super) fn fill_timed(count: usize, call: impl FnMut(&str, &[&str]) -> Value) {
    let lines = [
        "HSET KEY a 1 b 2 c 3",
        "HPEXPIREAT KEY LATER FIELDS 1 a",
        "HPEXPIREAT KEY 4102444800777 FIELDS 1 b",
    ];
    for_each_key("timed", count, &lines, call);
}

fn for_each_key(name: &str, count: usize, lines: &[&str], mut call: impl FnMut(&str, &[&str]) -> Value) {
    for key in (0..count).map(|n| format!("{{sample{n}}}:{name}")) {
        for line in lines.iter().map(|line| line.replace("KEY", &key).replace("LATER", LATER)) {
            let reply = call(&key, &split_line(&line));
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
    }
}

/// Writes all of the sample to a server that is not a cluster node.
pub(super) fn fill_all(server: &Server) {
    let mut client = server.client();
    fill_common(1, |_, argv| client.call(argv));
    fill_timed(1, |_, argv| client.call(argv));
    client.call(&["FUNCTION", "LOAD", LIBRARY]);
}

/// What a server has stored, in a form that is the same in all of them.
#[derive(Default)]
pub(super) struct Contents {
    pub keys: Dataset,
    /// The expiry of fields, the consumer groups, and the names of the libraries.
    details: BTreeMap<String, Vec<String>>,
}

impl Contents {
    pub(super) fn of(server: &Server) -> Contents {
        let mut client = server.client();
        let keys = dataset(&mut client);
        let mut details = BTreeMap::new();
        for (key, entry) in &keys {
            match entry.kind.as_str() {
                "hash" => details.insert(key.clone(), field_expiry(&mut client, key, &entry.value)),
                "stream" => details.insert(key.clone(), groups(&mut client, key)),
                _ => None,
            };
        }
        let libraries = client.call(&["FUNCTION", "LIST"]);
        let names = libraries.items().iter().map(|library| library.items()[1].to_string());
        details.insert("the libraries".to_owned(), names.collect());
        Contents { keys, details }
    }

    /// Adds the contents of another shard.
    pub(super) fn join(mut self, other: Contents) -> Contents {
        self.keys.extend(other.keys);
        self.details.extend(other.details);
        self
    }

    /// Removes the keys that begin with `prefix`.
    pub(super) fn without(mut self, prefix: &str) -> Contents {
        self.keys.retain(|key, _| !key.starts_with(prefix));
        self.details.retain(|key, _| !key.starts_with(prefix));
        self
    }

    #[track_caller]
    pub(super) fn assert_same(&self, what: &str, found: &Contents) {
        assert_same(what, &self.keys, &found.keys);
        for (key, expected) in &self.details {
            assert_eq!(found.details.get(key), Some(expected), "{what}: {key}");
        }
    }
}

fn field_expiry(client: &mut Client, key: &str, pairs: &Value) -> Vec<String> {
    let fields: Vec<String> = pairs.texts().into_iter().step_by(2).collect();
    let head = ["HPEXPIRETIME", key, "FIELDS", &fields.len().to_string()].map(str::to_owned);
    // A server without the command gives no times.
    let times = client.call(&[&head[..], &fields].concat()).texts();
    fields
        .iter()
        .zip(times)
        .filter(|(_, time)| time != "-1")
        .map(|(field, time)| format!("{field} {time}"))
        .collect()
}

fn groups(client: &mut Client, key: &str) -> Vec<String> {
    let mut found = Vec::new();
    for group in client.call(&["XINFO", "GROUPS", key]).items() {
        // Its name, its numbers of consumers and of pending entries, and its last ID.
        let facts = &group.texts()[..8];
        found.push(facts.join(" "));
        let pending = client.call(&["XPENDING", key, &facts[1], "-", "+", "1000"]);
        found.extend(pending.items().iter().map(|entry| entry.texts()[..2].join(" ")));
    }
    found
}

/// Waits until a replica is in sync, and asserts that it has the same contents as its master.
#[track_caller]
pub(super) fn assert_follows(master: &Server, replica: &Server) {
    replica.wait_until_in_sync(master);
    let what = format!("{:?} and its replica {:?}", master.kind, replica.kind);
    Contents::of(master).assert_same(&what, &Contents::of(replica));
    assert!(!replica.log().contains("CRITICAL"), "{what}: a command has failed");
}
