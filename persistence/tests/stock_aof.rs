//! Exchanges AOFs with a Redis server, and tests preambles and failed writes.

#[macro_use]
extern crate balas_tests;

mod support;

use balas_persistence::aof::*;
use balas_persistence::rdb::*;
use balas_persistence::storage::{DiskStorage, Storage, StorageFile, TemporaryFile, write_atomically};
use balas_tests::dir::TempDir;
use balas_tests::runner::main;
use balas_tests::wait::{SOON, wait_until};
use keyspace::{Entry, NewValue};
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use support::stock::start_stock;

const AOF_ON: &[&str] = &["appendonly yes", "aof-timestamp-enabled yes"];

fn set(key: &str, value: &str) -> Vec<u8> {
    format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n{value}\r\n", key.len(), value.len()).into_bytes()
}

fn write_base(mut file: &mut dyn Write, entries: &[(&str, &str)]) -> io::Result<()> {
    let encoder = Encoder::new(EncodeOptions { dialect: Dialect::Redis70, ..EncodeOptions::default() });
    let mut writer = Writer::new(&mut file, Dialect::Redis70, true)?;
    let info = SaveMetadata {
        dialect: Dialect::Redis70,
        ctime_s: 1_700_000_000,
        used_memory_bytes: 0,
        replication: None,
        is_aof_base: true,
    };
    writer.saved_by(&info)?;
    writer.select_db(0)?;
    let mut encoded = Vec::new();
    for (key, value) in entries {
        encoder.entry(&mut encoded, &Entry::new(key.as_bytes(), NewValue::Str(value.as_bytes()), None));
    }
    writer.entries(&encoded)?;
    writer.finish().map(drop)
}

#[test]
fn redis_continues_our_aof() {
    let write_aof = |dir: &Path| {
        let disk = DiskStorage::new(dir);
        let mut aof =
            AofWriter::open(disk, AofFileNames::default(), Manifest::default(), Some(1000), |file| {
                write_base(file, &[("from-base", "1")])
            })
            .unwrap();
        aof.write(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n").unwrap();
        aof.write(&set("from-incr", "2")).unwrap();
        aof.rotate(Some(1050)).unwrap();
        aof.write(b"#TS:1700000000\r\n").unwrap();
        aof.write(&set("from-second", "3")).unwrap();
        aof.close().unwrap();
    };
    let Some((server, mut client)) = start_stock(AOF_ON, write_aof) else { return };
    for (key, value) in [("from-base", "1"), ("from-incr", "2"), ("from-second", "3")] {
        assert_eq!(client.ask(&["GET", key]), value, "{key}");
    }
    // The AOF that Redis has continued can be loaded.
    client.ok(&["SET", "from-stock", "4"]);
    let names = AofFileNames::default();
    let found = plan(&DiskStorage::new(&*server.dir), &names).unwrap();
    assert_eq!(found.files.len(), 3);
    assert_eq!(load_all(&DiskStorage::new(&*server.dir), &found).last().unwrap(), "SET from-stock 4");
}

#[test]
fn the_aof_of_redis_is_loaded() {
    let Some((server, mut client)) = start_stock(AOF_ON, |_| {}) else { return };
    client.ok(&["SET", "a", "1"]);
    client.call(&["BGREWRITEAOF"]);
    wait_until("the AOF is rewritten", SOON, || {
        server.info("aof_rewrite_in_progress") == "0" && server.info("aof_rewrite_scheduled") == "0"
    });
    for line in ["MULTI", "SET b 2", "INCR b", "EXEC"] {
        client.call_line(line);
    }
    let disk = DiskStorage::new(&*server.dir);
    let found = plan(&disk, &AofFileNames::default()).unwrap();
    assert!(found.files[0].is_base && found.files.last().unwrap().is_last);
    let mut loaded = load_all(&disk, &found);
    assert_eq!(loaded[0], "base a");
    // Redis 7.0 writes it before MULTI, and 7.2 after it.
    loaded.retain(|command| command != "SELECT 0");
    assert_eq!(loaded[loaded.len() - 4..], ["MULTI", "SET b 2", "INCR b", "EXEC"]);
    let text = fs::read_to_string(disk.path("appendonlydir/appendonly.aof.manifest")).unwrap();
    assert_eq!(found.manifest.format(), text);
}

/// Returns the keys in the base and the commands in the increments, one per line.
fn load_all(disk: &DiskStorage, plan: &LoadPlan) -> Vec<String> {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let mut lines = Vec::new();
    for file in &plan.files {
        let mut input = disk.read(&AofFileNames::default().path(&file.name)).unwrap();
        if file.is_base {
            let mut keys = Keys(Vec::new());
            let mut reader = Reader::new(input, ReadOptions::default());
            let report = load(&mut reader, &mut keys).unwrap();
            assert_eq!((report.keys, report.checksum), (keys.0.len() as u64, ChecksumStatus::Ok));
            lines.extend(keys.0.iter().map(|key| format!("base {}", text(key))));
            let (ahead, mut rest) = reader.into_parts();
            assert!(ahead.is_empty() && rest.read(&mut [0]).unwrap() == 0);
            continue;
        }
        let mut reader = AofReader::new(&mut input, 0);
        while let Some(record) = reader.next().unwrap() {
            lines.push(match record {
                AofRecord::Command(command) => command.iter().map(text).collect::<Vec<_>>().join(" "),
                AofRecord::Timestamp(at_s) => format!("at {at_s}"),
                AofRecord::Annotation(line) => text(line),
            });
        }
        assert_eq!(reader.valid_up_to(), file.size_bytes);
    }
    lines
}

struct Keys(Vec<Vec<u8>>);

impl LoadSink for Keys {
    type Error = std::convert::Infallible;

    fn entry(&mut self, entry: LoadedEntry) -> Result<(), Self::Error> {
        self.0.push(entry.key);
        Ok(())
    }

    fn select_db(&mut self, db: u64) -> Result<(), Self::Error> {
        assert_eq!(db, 0);
        Ok(())
    }
}

#[test]
fn commands_after_an_rdb_preamble_are_read() {
    let mut file = Vec::new();
    write_base(&mut file, &[("k", "v")]).unwrap();
    let preamble = file.len() as u64;
    file.extend_from_slice(&set("x", "y"));
    let mut reader = Reader::new(&file[..], ReadOptions::default());
    load(&mut reader, &mut Keys(Vec::new())).unwrap();
    let offset = reader.offset();
    assert_eq!(offset, preamble);
    let (ahead, rest) = reader.into_parts();
    let mut reader = AofReader::new(ahead.chain(rest), offset);
    assert!(matches!(reader.next(), Ok(Some(AofRecord::Command(command))) if command.get(1) == Some(b"x")));
    assert!(matches!(reader.next(), Ok(None)));
    assert_eq!(reader.valid_up_to(), file.len() as u64);
}

#[test]
fn a_file_without_checksum_is_recognized() {
    let writer = Writer::new(Vec::new(), Dialect::Redis72, false).unwrap();
    let file = writer.finish().unwrap();
    assert_eq!(file, b"REDIS0011\xFF\0\0\0\0\0\0\0\0");
    let report = load(&mut Reader::new(&file[..], ReadOptions::default()), &mut Keys(Vec::new())).unwrap();
    assert_eq!((report.checksum, report.bytes, report.version), (ChecksumStatus::Disabled, 18, 11));
}

#[test]
fn files_are_replaced_atomically() {
    let dir = TempDir::new();
    let (name, temporary) = ("dump.rdb", "temp-1.rdb");
    let write = |bytes: &'static [u8]| move |file: &mut dyn Write| file.write_all(bytes);
    write_atomically(&dir, name, temporary, write(b"one")).unwrap();
    write_atomically(&dir, name, temporary, write(b"second")).unwrap();
    let failing = |file: &mut dyn Write| {
        file.write_all(b"third")?;
        Err(io::Error::other("no space"))
    };
    let error = write_atomically(&dir, name, temporary, failing).unwrap_err();
    assert_eq!(error.to_string(), "no space");
    assert_eq!(fs::read(dir.join(name)).unwrap(), b"second");
    assert!(!dir.join(temporary).exists());
}

#[test]
fn a_file_is_not_replaced_if_the_claim_fails() {
    let dir = TempDir::new();
    let (target, path) = (dir.join("dump.rdb"), dir.join("temp-1.rdb"));
    fs::write(&target, "old").unwrap();
    let temporary = TemporaryFile::create(&path).unwrap();
    temporary.file().write_all(b"new").unwrap();
    let error =
        temporary.replace_if(&target, || Err::<(), _>(io::ErrorKind::Interrupted.into())).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::Interrupted);
    assert_eq!(fs::read(&target).unwrap(), b"old");
    assert!(!path.exists());
}

#[test]
fn a_partly_written_command_is_removed() {
    /// A file with limited space: the second field is the number of bytes that still fit.
    struct Full(support::memory::MemoryFile, usize);
    impl Write for Full {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = bytes.len().min(self.1);
            if taken == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.1 -= taken;
            self.0.write(&bytes[..taken])
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    impl StorageFile for Full {
        fn sync(&mut self) -> io::Result<()> {
            self.0.sync()
        }
        fn duplicate(&self) -> Full {
            Full(self.0.duplicate(), self.1)
        }
        fn truncate(&mut self, size: u64) -> io::Result<()> {
            self.0.truncate(size)
        }
    }
    struct Small(support::memory::Memory);
    impl Storage for Small {
        type File = Full;
        fn create(&self, name: &str) -> io::Result<Full> {
            self.0.create(name).map(|file| Full(file, 100))
        }
        fn append(&self, name: &str) -> io::Result<Full> {
            self.0.append(name).map(|file| Full(file, 100))
        }
        fn read(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
            self.0.read(name)
        }
        fn size(&self, name: &str) -> io::Result<Option<u64>> {
            self.0.size(name)
        }
        fn truncate(&self, name: &str, size: u64) -> io::Result<()> {
            self.0.truncate(name, size)
        }
        fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            self.0.rename(from, to)
        }
        fn remove(&self, name: &str) -> io::Result<()> {
            self.0.remove(name)
        }
        fn list(&self, dir: &str) -> io::Result<Vec<String>> {
            self.0.list(dir)
        }
        fn create_dir(&self, dir: &str) -> io::Result<()> {
            self.0.create_dir(dir)
        }
        fn sync_dir(&self, dir: &str) -> io::Result<()> {
            self.0.sync_dir(dir)
        }
    }
    let memory = support::memory::Memory::new();
    let mut aof = AofWriter::open(
        Small(memory.clone()),
        AofFileNames::default(),
        Manifest::default(),
        None,
        |_| Ok(()),
    )
    .unwrap();
    let (command, path) = (set("key", "value"), "appendonlydir/appendonly.aof.1.incr.aof");
    while aof.write(&command).is_ok() {}
    assert!(!aof.is_poisoned());
    let whole = memory.contents(path).unwrap();
    assert!(whole.len() == 100 / command.len() * command.len() && whole.len() as u64 == aof.size_bytes());
}
