//! Exchanges RDB files and DUMP payloads with a Redis server. The tests are skipped if none is installed.

#[macro_use]
extern crate balas_tests;

mod support;

use balas_persistence::rdb::*;
use balas_tests::dir::TempDir;
use balas_tests::missing::tool;
use balas_tests::resp::Value;
use balas_tests::runner::main;
use keyspace::object::TypedValue;
use keyspace::types::EncodingLimits;
use keyspace::types::hash::HashValue;
use keyspace::types::list::{ListEnd, ListValue};
use keyspace::types::set::SetValue;
use keyspace::types::zset::ZSetValue;
use keyspace::{Entry, NewValue};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use support::content::{Content, content, encoding_name};
use support::stock::{dump_of, start_stock};

/// An expire time in the year 2100.
const EXPIRE_AT_MS: i64 = 4_102_444_800_000;

/// Returns commands that create keys of all types and encodings.
fn samples() -> Vec<Vec<String>> {
    let mut commands: Vec<Vec<String>> = Vec::new();
    let mut add = |line: &str| commands.push(line.split(' ').map(str::to_owned).collect());
    for number in
        ["0", "-1", "127", "-128", "300", "-40000", "2147483647", "-2147483649", "9223372036854775807"]
    {
        add(&format!("SET int:{number} {number}"));
    }
    add("SET str:short hello");
    add("SET str:empty-ish 007");
    add(&format!("SET str:compressible {}", "abc".repeat(1000)));
    add(&format!(
        "SET str:long {}",
        (0..3000).map(|n| char::from(33 + (n * 7 % 90) as u8)).collect::<String>()
    ));
    add(&format!("SET str:expiring soon PXAT {EXPIRE_AT_MS}"));
    let many =
        |count: usize, each: &dyn Fn(usize) -> String| (0..count).map(each).collect::<Vec<_>>().join(" ");
    add("RPUSH list:small a 1 -5000 b");
    add(&format!("RPUSH list:quick {}", many(3000, &|n| format!("element:{n}"))));
    add("SADD set:ints 5 -70000 9999999999");
    add("SADD set:pack a b 17");
    add(&format!("SADD set:table {}", many(1000, &|n| format!("member:{n}"))));
    add("HSET hash:pack f1 v1 f2 12345");
    add(&format!("HSET hash:table {}", many(1000, &|n| format!("field:{n} {n}"))));
    add("ZADD zset:pack 1 a 2.5 b -inf c inf d 3 3");
    add(&format!("ZADD zset:skip {}", many(500, &|n| format!("{}.25 member:{n}", n as i64 - 250))));
    commands
}

/// Returns the keys of [`samples`] as entries.
fn our_entries() -> Vec<Entry> {
    let limits = EncodingLimits::default();
    samples().into_iter().map(|command| entry_of(&command, &limits)).collect()
}

fn entry_of(command: &[String], limits: &EncodingLimits) -> Entry {
    let (key, rest) = (command[1].as_bytes(), &command[2..]);
    let object = |object| Entry::new(key, NewValue::Object(object), None);
    match command[0].as_str() {
        "SET" => {
            let expire_at_ms = (rest.len() > 1).then_some(EXPIRE_AT_MS);
            Entry::new(key, NewValue::Str(rest[0].as_bytes()), expire_at_ms)
        }
        "RPUSH" => {
            let mut list = ListValue::new();
            list.push_all(ListEnd::Tail, rest, limits);
            object(list.into_object())
        }
        "SADD" => {
            let mut set = SetValue::new();
            set.insert_all(rest, limits);
            object(set.into_object())
        }
        "HSET" => {
            let fields: Vec<_> = rest.chunks(2).map(|pair| (&pair[0], &pair[1])).collect();
            let mut hash = HashValue::new();
            hash.set_all(&fields, limits);
            object(hash.into_object())
        }
        _ => {
            let mut zset = ZSetValue::new();
            for pair in rest.chunks(2) {
                zset.insert(pair[1].as_bytes(), pair[0].parse().unwrap(), limits);
            }
            object(zset.into_object())
        }
    }
}

fn contents(entries: &[Entry]) -> BTreeMap<Vec<u8>, (Content, &'static str, Option<i64>)> {
    use keyspace::table::TableItem;
    let describe = |entry: &Entry| (content(entry.value()), encoding_name(entry), entry.expire_at_ms());
    entries.iter().map(|entry| (entry.key().to_vec(), describe(entry))).collect()
}

fn load_entries(bytes: &[u8]) -> Vec<Entry> {
    let mut reader = Reader::new(bytes, ReadOptions::default());
    let mut entries = Vec::new();
    loop {
        match reader.next().unwrap() {
            RdbReadEvent::Entry(entry) => {
                entries.push(entry.value.into_entry(&entry.key, entry.expire_at_ms))
            }
            RdbReadEvent::Eof(checksum) => {
                assert_eq!(checksum, ChecksumStatus::Ok);
                return entries;
            }
            _ => {}
        }
    }
}

fn our_file() -> Vec<u8> {
    let version = Dialect::Redis70;
    let encoder = Encoder::new(EncodeOptions { dialect: version, ..EncodeOptions::default() });
    let mut encoded = Vec::new();
    our_entries().iter().for_each(|entry| encoder.entry(&mut encoded, entry));
    let mut writer = Writer::new(Vec::new(), version, true).unwrap();
    let replication = ReplicationInfo { id: "0123456789".repeat(4), offset: 77, stream_db: 0 };
    let ctime_s = 1_700_000_000;
    writer
        .saved_by(&SaveMetadata {
            dialect: Dialect::Redis72,
            ctime_s,
            used_memory_bytes: 1 << 20,
            replication: Some(replication),
            is_aof_base: false,
        })
        .unwrap();
    writer.select_db(0).unwrap();
    writer.resize(our_entries().len() as u64, 1).unwrap();
    writer.entries(&encoded).unwrap();
    writer.finish().unwrap()
}

#[test]
fn files_of_redis_are_loaded() {
    let Some((server, mut client)) = start_stock(&[], |_| {}) else { return };
    for command in samples() {
        client.call(&command);
    }
    client.ok(&["SAVE"]);
    let loaded = load_entries(&fs::read(server.dir.join("dump.rdb")).unwrap());
    let (loaded, expected) = (contents(&loaded), our_entries());
    for (key, expected) in contents(&expected) {
        assert_eq!(loaded.get(&key), Some(&expected), "{}", key.escape_ascii());
    }
    assert_eq!(loaded.len(), expected.len());
}

#[test]
fn redis_loads_our_files() {
    let write_file = |dir: &Path| fs::write(dir.join("dump.rdb"), our_file()).unwrap();
    let Some((_server, mut client)) = start_stock(&[], write_file) else { return };
    for entry in our_entries() {
        use keyspace::table::TableItem;
        let payload = dump_of(&mut client, entry.key());
        let back = restore(&payload, &EncodingLimits::default()).unwrap().into_entry(entry.key(), None);
        assert_eq!(content(back.value()), content(entry.value()), "{entry:?}");
    }
    assert_eq!(client.call(&["PEXPIRETIME", "str:expiring"]).as_i64(), Some(EXPIRE_AT_MS));
    assert_eq!(client.call(&["DBSIZE"]).as_i64(), Some(our_entries().len() as i64));
}

#[test]
fn redis_restores_our_payloads() {
    let Some((_server, mut client)) = start_stock(&["rdbcompression no"], |_| {}) else { return };
    for (entry, command) in our_entries().iter().zip(samples()) {
        use keyspace::table::TableItem;
        let payload = dump(entry.value(), true);
        client.ok(&[b"RESTORE", entry.key(), b"0", &payload]);
        let theirs = dump_of(&mut client, entry.key());
        let back = restore(&theirs, &EncodingLimits::default()).unwrap().into_entry(entry.key(), None);
        assert_eq!(content(back.value()), content(entry.value()), "{}", command[1]);
    }
}

#[test]
fn streams_can_be_exchanged_with_redis() {
    let Some((_server, mut client)) = start_stock(&[], |_| {}) else { return };
    for n in 1..=250 {
        client.call(&["XADD", "s", &format!("{n}-7"), "field", &format!("value:{n}"), "n", &n.to_string()]);
    }
    for line in [
        "XADD s 300-1 other fields in here",
        "XDEL s 17-7 300-1",
        "XGROUP CREATE s g 0",
        "XGROUP CREATE s untouched 100-0 ENTRIESREAD 99",
        "XREADGROUP GROUP g alice COUNT 20 STREAMS s >",
        "XREADGROUP GROUP g bob COUNT 30 STREAMS s >",
        "XACK s g 1-7 30-7",
        "XGROUP CREATECONSUMER s g carol",
    ] {
        let reply = client.call_line(line);
        assert!(!reply.is_error(), "{line}: {reply:?}");
    }
    let theirs = dump_of(&mut client, b"s");
    let value = restore(&theirs, &EncodingLimits::default()).unwrap().into_entry(b"s", None);
    let ours = dump(value.value(), true);
    client.ok(&[b"RESTORE", &b"copy"[..], b"0", &ours]);
    for command in ["XPENDING {} g - + 100", "XINFO GROUPS {}", "XRANGE {} - +"] {
        let mut reply_for = |key| client.call_line(&command.replace("{}", key));
        let (original, copy) = (reply_for("s"), reply_for("copy"));
        if command.starts_with("XPENDING") {
            // The idle times increase between the two commands.
            assert_eq!(without_times(&original), without_times(&copy));
        } else {
            assert_eq!(original, copy, "{command}");
        }
    }
    let again = dump_of(&mut client, b"copy");
    let again = restore(&again, &EncodingLimits::default()).unwrap().into_entry(b"s", None);
    assert_eq!(content(again.value()), content(value.value()));
}

/// Returns the entries in the reply of XPENDING without their idle times.
fn without_times(reply: &Value) -> Vec<[&Value; 3]> {
    assert_eq!(reply.items().len(), 48);
    reply.items().iter().map(|entry| [0, 1, 3].map(|field: usize| &entry.items()[field])).collect()
}

#[test]
fn redis_check_rdb_accepts_our_files() {
    let dir = TempDir::new();
    let path = dir.join("dump.rdb");
    fs::write(&path, our_file()).unwrap();
    let output = tool("redis-check-rdb").arg(&path).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("RDB looks OK!"), "{text}");
}
