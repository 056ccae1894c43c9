//! Datasets: writing keys of all types, reading back what a server has stored, and comparing that.

use crate::cluster::Cluster;
use crate::compare::sorted;
use crate::generate::DATABASES;
use crate::resp::{Client, Value};
use std::collections::BTreeMap;

/// The keys of a database.
pub type Dataset = BTreeMap<String, Entry>;

/// A key's value. Members of sets and fields of hashes are sorted, because their order differs between servers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The reply of TYPE.
    pub kind: String,
    pub value: Value,
    /// The reply of PEXPIRETIME: a Unix time, or -1 if the key does not expire.
    pub expires_ms: i64,
}

/// Writes `count` groups of keys of all types and encodings, some of which expire long after the test. All keys of a
/// group have the same hash tag, `prefix` and a number. `call` gets the key first, so that it can choose the node.
pub fn fill(prefix: &str, count: usize, mut call: impl FnMut(&str, &[&str]) -> Value) {
    for n in 0..count {
        let tag = format!("{{{prefix}{n}}}");
        let mut run = |name: &str, command: &str, args: &[&str]| {
            let key = format!("{tag}:{name}");
            let mut argv = vec![command, &key];
            argv.extend(args);
            let reply = call(&key, &argv);
            assert!(!reply.is_error(), "{}: {reply:?}", argv.join(" "));
        };
        let number = n.to_string();
        let long = "long ".repeat(500);
        let many: Vec<String> = (0..300).map(|i| format!("member-{i}-{n}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        let scored: Vec<String> =
            (0..300).flat_map(|i| [format!("{}.25", i * 7 % 31), format!("m{i}")]).collect();
        let scored: Vec<&str> = scored.iter().map(String::as_str).collect();
        run("int", "SET", &[&number]);
        run("embstr", "SET", &["short\r\n\"text\""]);
        run("raw", "SET", &[&long]);
        run("expires", "SET", &["soon", "EX", "100000"]);
        run("list", "RPUSH", &["a", "1", "-7", "b"]);
        run("biglist", "RPUSH", &many);
        run("widelist", "RPUSH", &[&long, &long, &long, &long, &long]);
        run("intset", "SADD", &["1", "-70000", "5000000000"]);
        run("set", "SADD", &["a", "b", &number]);
        run("bigset", "SADD", &many);
        run("hash", "HSET", &["field", "value", "n", &number]);
        run("hash", "PEXPIRE", &["200000000"]);
        run("bighash", "HSET", &many);
        run("zset", "ZADD", &["1.5", "one", "-inf", "least", "1024", "most"]);
        run("bigzset", "ZADD", &scored);
    }
}

/// As [`fill`], for a server that is not a cluster node.
pub fn fill_server(client: &mut Client, prefix: &str, count: usize) {
    fill(prefix, count, |_, argv| client.call(argv));
}

/// Reads all keys of the selected database.
pub fn dataset(client: &mut Client) -> Dataset {
    // Lets replicas in a cluster serve reads. An error elsewhere, which has no effect.
    client.call(&["READONLY"]);
    let keys = client.call(&["KEYS", "*"]);
    let mut dataset = Dataset::new();
    for key in keys.texts() {
        let kind = client.ask(&["TYPE", &key]);
        let value = match kind.as_str() {
            "string" => client.call(&["GET", &key]),
            "list" => client.call(&["LRANGE", &key, "0", "-1"]),
            "set" => sorted_list(&client.call(&["SMEMBERS", &key]), 1),
            "hash" => sorted_list(&client.call(&["HGETALL", &key]), 2),
            "zset" => client.call(&["ZRANGE", &key, "0", "-1", "WITHSCORES"]),
            "stream" => client.call(&["XRANGE", &key, "-", "+"]),
            "ReJSON-RL" => client.call(&["JSON.GET", &key]),
            // Its dump has the graph, which differs between copies.
            "vectorset" => {
                let names = client.call(&["VRANGE", &key, "-", "+"]).texts();
                let mut describe = |name: &str| {
                    [client.call(&["VEMB", &key, name, "RAW"]), client.call(&["VGETATTR", &key, name])]
                };
                let members = names.iter().flat_map(|name| {
                    [Value::Blob(b'$', name.clone().into())].into_iter().chain(describe(name))
                });
                Value::List(b'*', members.collect())
            }
            // Its dump has the key's name, and chunks that differ from Redis'.
            "TSDB-TYPE" => {
                let mut info = client.call(&["TS.INFO", &key]).items().to_vec();
                // The values of `memoryUsage` and `chunkCount`.
                [11, 3].into_iter().for_each(|at| _ = info.remove(at));
                info.push(client.call(&["TS.RANGE", &key, "-", "+", "LATEST"]));
                Value::List(b'*', info)
            }
            // The order of the fields in its dump differs between servers.
            "pathhash" => {
                let paths = client.call(&["PHPATHSCAN", &key, "0", "COUNT", "1000000000"]).items()[1].clone();
                let fields = paths.items().iter().flat_map(|path| {
                    let fields = client.call(&[b"PHGETALL", key.as_bytes(), path.bytes().expect("a path")]);
                    [path.clone(), sorted_list(&fields, 2)]
                });
                Value::List(b'*', fields.collect())
            }
            // It has expired since KEYS.
            "none" => continue,
            _ => client.call(&["DUMP", &key]),
        };
        let expires_ms = client.call(&["PEXPIRETIME", &key]).as_i64().expect("a time");
        dataset.insert(key, Entry { kind, value, expires_ms });
    }
    dataset
}

/// Reads all databases that random commands use, and selects database 0.
pub fn databases(client: &mut Client) -> Vec<Dataset> {
    let read = |db: usize| {
        client.ok(&["SELECT", &db.to_string()]);
        dataset(client)
    };
    let databases = (0..DATABASES).map(read).collect();
    client.ok(&["SELECT", "0"]);
    databases
}

/// Reads all keys of a cluster from its masters.
pub fn cluster_dataset(cluster: &Cluster) -> Dataset {
    let masters = cluster.running().filter(|node| node.is_master());
    masters.flat_map(|node| dataset(&mut node.client())).collect()
}

/// Sorts a list by groups of `size` items.
fn sorted_list(list: &Value, size: usize) -> Value {
    Value::List(b'*', sorted(list.items(), size).concat())
}

/// Asserts that two datasets are equal. Panics with the first key that differs.
#[track_caller]
pub fn assert_same(what: &str, expected: &Dataset, found: &Dataset) {
    assert_same_within(what, expected, found, 0);
}

/// As [`assert_same`], for keys that were moved with MIGRATE. It sends the remaining time to live, so a key expires
/// later by the time that the command took.
#[track_caller]
pub fn assert_same_after_migrate(what: &str, expected: &Dataset, found: &Dataset) {
    assert_same_within(what, expected, found, 5_000);
}

#[track_caller]
fn assert_same_within(what: &str, expected: &Dataset, found: &Dataset, later_ms: i64) {
    for (key, entry) in expected {
        let other = found.get(key).unwrap_or_else(|| panic!("{what}: {key} is missing"));
        assert_eq!((&other.kind, &other.value), (&entry.kind, &entry.value), "{what}: {key}");
        let (expires_ms, expected_ms) = (other.expires_ms, entry.expires_ms);
        assert!(
            (0..=later_ms).contains(&(expires_ms - expected_ms)),
            "{what}: {key} expires at {expires_ms} instead of {expected_ms}"
        );
    }
    let unexpected = found.keys().find(|key| !expected.contains_key(*key));
    assert!(unexpected.is_none(), "{what}: unexpected key {unexpected:?}");
}
