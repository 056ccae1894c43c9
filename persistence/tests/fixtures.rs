//! Loads RDB files of several Redis versions and compares their contents with the `.txt` files.
//!
//! With `UPDATE_FIXTURES=1`, writes the `.txt` files, and also `redis-7.0.rdb` if a Redis server is installed. The
//! other `.rdb` files are from the test suite of Redis.

mod support;

use balas_persistence::rdb::*;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use support::content::{content, encoding_name};
use support::stock::{dump_of, start_stock};

fn dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures")
}

fn is_updating() -> bool {
    std::env::var_os("UPDATE_FIXTURES").is_some()
}

/// Returns a text with one line for each record of the file.
fn describe(file: &[u8]) -> String {
    let mut reader = Reader::new(file, ReadOptions::default());
    let mut text = String::new();
    loop {
        match reader.next() {
            Ok(RdbReadEvent::Entry(entry)) => {
                let (key, expire_at_ms, usage) = (entry.key, entry.expire_at_ms, entry.usage);
                let entry = entry.value.into_entry(&key, expire_at_ms);
                let (kind, encoding) = (entry.type_of().name(), encoding_name(&entry));
                write!(text, "{} {kind} {encoding}", key.escape_ascii()).unwrap();
                expire_at_ms.inspect(|at_ms| write!(text, " until {at_ms}").unwrap());
                usage.idle_s.inspect(|idle_s| write!(text, " idle {idle_s}").unwrap());
                usage.freq.inspect(|freq| write!(text, " freq {freq}").unwrap());
                writeln!(text, " {}", content(entry.value())).unwrap();
            }
            Ok(RdbReadEvent::Eof(checksum)) => {
                writeln!(text, "version {}, checksum {checksum:?}", reader.version()).unwrap();
                return text;
            }
            Ok(RdbReadEvent::EmptyKey { key, kind }) => {
                writeln!(text, "{} empty, of type {kind}", key.escape_ascii()).unwrap();
            }
            Ok(RdbReadEvent::Aux { name, value }) => {
                writeln!(text, "aux {}={}", name.escape_ascii(), value.escape_ascii()).unwrap();
            }
            Ok(RdbReadEvent::Function(code)) => writeln!(text, "function {}", code.escape_ascii()).unwrap(),
            Ok(other) => writeln!(text, "{other:?}").unwrap(),
            Err(error) => {
                writeln!(text, "{error}").unwrap();
                return text;
            }
        }
    }
}

#[test]
fn fixtures_have_the_expected_contents() {
    if is_updating() {
        make_stock_file();
    }
    let mut files: Vec<_> = fs::read_dir(dir()).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "rdb"));
    assert!(files.len() >= 8, "{files:?}");
    for path in files {
        let text = describe(&fs::read(&path).unwrap());
        let expected = path.with_extension("txt");
        if is_updating() {
            fs::write(&expected, &text).unwrap();
        }
        let expected = fs::read_to_string(&expected).unwrap_or_default();
        assert_eq!(text, expected, "{}", path.display());
    }
}

/// All values that are loaded from a damaged file must be valid: they can be saved and loaded again.
#[test]
fn values_from_damaged_files_are_errors_or_valid() {
    let files = ["redis-7.0", "encodings", "hash-zipmap", "list-quicklist", "hash-ziplist", "zset-ziplist"];
    let mut accepted = 0;
    for name in files {
        let file = fs::read(dir().join(format!("{name}.rdb"))).unwrap();
        for seed in 0..1500u64 {
            let mut damaged = file.clone();
            for round in 0..=seed % 3 {
                let drawn = mix(seed << 8 | round);
                let at = 9 + drawn as usize % (file.len() - 9);
                damaged[at] = match drawn >> 60 {
                    0..8 => (drawn >> 32) as u8,
                    8..12 => 0xFF,
                    _ => damaged[at] ^ (1 << ((drawn >> 40) % 8)),
                };
            }
            accepted += use_all(&damaged, &format!("{name}, seed {seed}"));
        }
    }
    assert!(accepted > 1000, "{accepted}");
}

/// Reads the file up to its end or first error, and saves and restores each entry. Returns the number of entries.
fn use_all(file: &[u8], story: &str) -> usize {
    let options = ReadOptions { verify_checksum: false, ..ReadOptions::default() };
    let mut reader = Reader::new(file, options);
    let mut count = 0;
    loop {
        match reader.next() {
            Ok(RdbReadEvent::Entry(entry)) => {
                let entry = entry.value.into_entry(&entry.key, entry.expire_at_ms);
                let restored = restore(&dump(entry.value(), true), &options.limits);
                let restored = restored.unwrap_or_else(|error| panic!("{story}: {entry:?}: {error:?}"));
                let restored = restored.into_entry(b"", None);
                assert_eq!(content(restored.value()), content(entry.value()), "{story}");
                count += 1;
            }
            Ok(RdbReadEvent::Eof(_)) | Err(_) => return count,
            Ok(_) => {}
        }
    }
}

/// SplitMix64.
fn mix(seed: u64) -> u64 {
    let mixed = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ mixed >> 31
}

/// Lets the installed Redis server save keys of all types and encodings, and copies its file to the fixtures.
fn make_stock_file() {
    let Some((server, mut client)) = start_stock(&["maxmemory-policy allkeys-lfu"], |_| {}) else { return };
    let numbered = |count: usize, each: &str| {
        (0..count).map(|n| each.replace("{}", &n.to_string())).collect::<Vec<_>>().join(" ")
    };
    let lines = [
        "SET int8 -5".to_owned(),
        "SET int16 3000".to_owned(),
        "SET int32 -100000".to_owned(),
        "SET int64 12345678901".to_owned(),
        "SET short hello".to_owned(),
        format!("SET compressed {}", "abcdef".repeat(100)),
        "SET expiring v PXAT 4102444800000".to_owned(),
        "RPUSH list a 5 b -70000".to_owned(),
        format!("RPUSH quicklist {}", numbered(900, "element-{}")),
        "SADD intset 1 70000 -5".to_owned(),
        "SADD set a b 5".to_owned(),
        "HSET hash f v n 5".to_owned(),
        format!("HSET table field {}", "v".repeat(100)),
        "ZADD zset 1 a 2.5 b -inf c +inf d".to_owned(),
        format!("ZADD skiplist {}", numbered(150, "{}.5 member-{}")),
        "XADD stream 1-1 f v g w".to_owned(),
        "XADD stream 2-1 f x g y".to_owned(),
        "XADD stream 3-1 other z".to_owned(),
        "XDEL stream 2-1".to_owned(),
        "XGROUP CREATE stream group 0".to_owned(),
        "XGROUP CREATECONSUMER stream group idle".to_owned(),
        "XREADGROUP GROUP group reader STREAMS stream >".to_owned(),
        "XACK stream group 1-1".to_owned(),
        "SELECT 3".to_owned(),
        "SET elsewhere yes".to_owned(),
        "SAVE".to_owned(),
    ];
    client.call(&[
        "FUNCTION",
        "LOAD",
        "#!lua name=lib\nredis.register_function('f', function() return 1 end)",
    ]);
    for line in lines {
        client.call_line(&line);
    }
    fs::copy(server.dir.join("dump.rdb"), dir().join("redis-7.0.rdb")).unwrap();
}

/// Redis loads the files, and the DUMP of each key must have the same content as the entry that this crate has loaded.
#[test]
fn redis_loads_the_same_contents() {
    for name in ["encodings", "hash-ziplist", "hash-zipmap", "list-quicklist", "zset-ziplist", "redis-7.0"] {
        let file = fs::read(dir().join(format!("{name}.rdb"))).unwrap();
        let write_file = |dir: &Path| fs::write(dir.join("dump.rdb"), &file).unwrap();
        let Some((_server, mut client)) = start_stock(&[], write_file) else { return };
        let mut reader = Reader::new(&file[..], ReadOptions::default());
        let mut compared = 0;
        loop {
            match reader.next().unwrap() {
                RdbReadEvent::SelectDb(db) => client.ok(&["SELECT", &db.to_string()]),
                RdbReadEvent::Entry(entry) => {
                    let payload = dump_of(&mut client, &entry.key);
                    let theirs = restore(&payload, &Default::default()).unwrap().into_entry(b"", None);
                    let ours = entry.value.into_entry(b"", None);
                    assert_eq!(content(ours.value()), content(theirs.value()), "{name}");
                    compared += 1;
                }
                RdbReadEvent::Eof(_) => break,
                _ => {}
            }
        }
        assert!(compared > 0);
    }
}
