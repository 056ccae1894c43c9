//! Simulates a crash at every file operation of the AOF, with different losses, and a restart after it.
//!
//! After a restart, the dataset must be the result of the first writes, without a gap, and must contain all writes that
//! were synced.

mod support;

use balas_persistence::aof::*;
use balas_persistence::storage::{Storage, StorageFile};
use std::io::{self, Read, Write};
use support::memory::{Loss, Memory};

/// The number of writes in [`Server::write`].
const BATCH: usize = 3;

/// A server whose dataset is a list of the numbers 0, 1, 2 … A base contains all numbers so far, as commands.
#[derive(Default)]
struct Server {
    written: usize,
    /// The number of synced writes.
    synced: usize,
}

fn command(number: usize) -> Vec<u8> {
    let text = number.to_string();
    format!("*2\r\n$3\r\nADD\r\n${}\r\n{text}\r\n", text.len()).into_bytes()
}

fn base(numbers: usize) -> Vec<u8> {
    (0..numbers).flat_map(command).collect()
}

impl Server {
    fn write(&mut self, aof: &mut AofWriter<Memory>) -> io::Result<()> {
        for _ in 0..BATCH {
            aof.write(&command(self.written))?;
            self.written += 1;
        }
        Ok(())
    }

    fn write_and_sync(&mut self, aof: &mut AofWriter<Memory>) -> io::Result<()> {
        self.write(aof)?;
        aof.sync()?;
        self.synced = self.written;
        Ok(())
    }

    fn rewrite(&mut self, aof: &mut AofWriter<Memory>) -> io::Result<()> {
        aof.rotate(None)?;
        self.synced = self.written;
        let snapshot = base(self.written);
        self.write_and_sync(aof)?;
        let mut file = aof.create_base()?;
        for part in snapshot.chunks(40) {
            file.write_all(part)?;
        }
        file.sync()?;
        self.write(aof)?;
        aof.finish_rewrite(None)?;
        self.synced = self.written;
        Ok(())
    }

    /// Starts the server, runs all operations of the AOF twice, and stops it.
    fn run(&mut self, storage: &Memory) -> io::Result<()> {
        let mut aof = start(storage, self.written)?;
        for _ in 0..2 {
            self.write_and_sync(&mut aof)?;
            self.write(&mut aof)?;
            self.rewrite(&mut aof)?;
            self.write(&mut aof)?;
        }
        aof.close()?;
        self.synced = self.written;
        Ok(())
    }
}

/// Loads the AOF, truncates an incomplete command at its end, and opens it for writing.
fn start(storage: &Memory, expected: usize) -> io::Result<AofWriter<Memory>> {
    let names = AofFileNames::default();
    let plan = plan(storage, &names).map_err(io::Error::other)?;
    let loaded = load(storage, &names, &plan, true)?;
    assert_eq!(loaded, expected, "the start must load all writes");
    AofWriter::open(storage.clone(), names, plan.manifest, None, |file| file.write_all(&base(loaded)))
}

/// Loads the AOF and returns the length of the dataset. Checks that the numbers are 0, 1, 2 …
fn load(storage: &Memory, names: &AofFileNames, plan: &LoadPlan, truncate: bool) -> io::Result<usize> {
    let mut next = 0;
    for file in &plan.files {
        let path = names.path(&file.name);
        let mut reader = AofReader::new(storage.read(&path)?, 0);
        loop {
            match reader.next() {
                Ok(Some(AofRecord::Command(command))) => {
                    let number: usize =
                        std::str::from_utf8(command.get(1).unwrap()).unwrap().parse().unwrap();
                    assert_eq!(number, next, "{path}: a write is missing or duplicated\n{plan:?}");
                    next += 1;
                }
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(AofError::Truncated { valid_up_to }) => {
                    assert!(file.is_last, "{path} is truncated, but not the last file\n{plan:?}");
                    if truncate {
                        storage.truncate(&path, valid_up_to)?;
                    }
                    break;
                }
                Err(error) => panic!("{path}: {error}\n{plan:?}"),
            }
        }
    }
    Ok(next)
}

fn losses(seed: u64) -> impl Iterator<Item = Loss> {
    [Loss::Nothing, Loss::Everything].into_iter().chain((0..6).map(move |n| Loss::Some(seed * 100 + n)))
}

/// Loads the AOF after a crash and checks that all synced writes are there. Returns the length of the dataset.
fn check(storage: &Memory, server: &Server, story: &str) -> usize {
    let names = AofFileNames::default();
    let plan = plan(storage, &names).unwrap_or_else(|error| panic!("{story}: {error}"));
    let loaded = load(storage, &names, &plan, true).unwrap();
    // The write that failed can be on disk, too.
    assert!(
        (server.synced..=server.written + 1).contains(&loaded),
        "{story}: {loaded} loaded, {} synced, {} written",
        server.synced,
        server.written
    );
    loaded
}

#[test]
fn synced_writes_survive_a_crash_at_any_operation() {
    let storage = Memory::new();
    Server::default().run(&storage).unwrap();
    let operations = storage.operations();
    assert!(operations > 80, "{operations}");
    for at in 0..operations {
        let storage = Memory::new();
        storage.crash_at(at);
        let mut server = Server::default();
        server.run(&storage).unwrap_err();
        for loss in losses(at) {
            let story = format!("crash at operation {at}, {loss:?}");
            let rebooted = storage.after_crash(loss);
            let loaded = check(&rebooted, &server, &story);
            // The restarted server must be able to run all operations again.
            let mut server = Server { written: loaded, synced: loaded };
            server.run(&rebooted).unwrap_or_else(|error| panic!("{story}: {error}"));
            assert_eq!(check(&rebooted.after_crash(Loss::Everything), &server, &story), server.written);
        }
    }
}

#[test]
fn synced_writes_survive_a_second_crash_during_recovery() {
    for first in (20..90).step_by(7) {
        let storage = Memory::new();
        storage.crash_at(first);
        let mut server = Server::default();
        server.run(&storage).unwrap_err();
        for second in 0..30 {
            let rebooted = storage.after_crash(Loss::Some(first));
            let loaded = check(&rebooted.after_crash(Loss::Nothing), &server, "first crash");
            rebooted.crash_at(second);
            let mut again = Server { written: loaded, synced: server.synced };
            if again.run(&rebooted).is_err() {
                for loss in losses(second) {
                    let story = format!("crashes at operations {first} and {second}, {loss:?}");
                    check(&rebooted.after_crash(loss), &again, &story);
                }
            }
        }
    }
}

#[test]
fn all_operations_fail_after_a_failed_sync() {
    let storage = Memory::new();
    let mut server = Server::default();
    let mut aof = start(&storage, 0).unwrap();
    server.write_and_sync(&mut aof).unwrap();
    server.write(&mut aof).unwrap();
    storage.fail_sync_at(storage.operations());
    aof.sync().unwrap_err();
    assert!(aof.is_poisoned());
    let size = aof.size_bytes();
    // The next sync of the file would succeed, but that does not mean that the data is on disk.
    for result in [aof.sync(), aof.write(b"x"), aof.rotate(None), aof.finish_rewrite(None).map(drop)] {
        assert!(result.unwrap_err().to_string().contains("unknown state"));
    }
    assert_eq!(aof.size_bytes(), size);
}

#[test]
fn a_background_sync_covers_earlier_writes() {
    let storage = Memory::new();
    let mut server = Server::default();
    let mut aof = start(&storage, 0).unwrap();
    server.write(&mut aof).unwrap();
    let (sync, written) = (aof.begin_sync().unwrap(), aof.size_bytes());
    server.write(&mut aof).unwrap();
    aof.end_sync(sync.run()).unwrap();
    assert_eq!((aof.synced_bytes(), aof.is_poisoned()), (written, false));
    // After a failed background sync, all further writes fail.
    let sync = aof.begin_sync().unwrap();
    server.write(&mut aof).unwrap();
    storage.fail_sync_at(storage.operations());
    aof.end_sync(sync.run()).unwrap_err();
    assert!(aof.is_poisoned() && aof.write(b"x").is_err() && aof.begin_sync().is_err());
}

#[test]
fn an_aof_created_at_runtime_is_valid_after_its_first_rewrite() {
    let run = |crash_at: Option<u64>| {
        let storage = Memory::new();
        // An AOF from an earlier run, which the new one replaces.
        let mut old = Server::default();
        old.run(&storage).unwrap();
        let before = old.written;
        let begun = storage.operations();
        if let Some(at) = crash_at {
            storage.crash_at(begun + at);
        }
        let mut server = Server { written: before, synced: before };
        let mut live = || -> io::Result<()> {
            let names = AofFileNames::default();
            let plan = plan(&storage, &names).map_err(io::Error::other)?;
            let mut aof = AofWriter::open_waiting(storage.clone(), names, plan.manifest)?;
            server.write(&mut aof)?;
            aof.rotate(None)?;
            let snapshot = base(server.written);
            server.write(&mut aof)?;
            let mut file = aof.create_base()?;
            file.write_all(&snapshot)?;
            file.sync()?;
            aof.finish_rewrite(None)?;
            server.synced = server.written;
            server.write_and_sync(&mut aof)
        };
        let result = live();
        (storage, server, result, begun)
    };
    let (storage, server, result, begun) = run(None);
    result.unwrap();
    let operations = storage.operations() - begun;
    assert_eq!(check(&storage, &server, "no crash"), server.written);
    for at in 0..operations {
        let (storage, server, result, _) = run(Some(at));
        result.unwrap_err();
        for loss in losses(at) {
            check(&storage.after_crash(loss), &server, &format!("crash at operation {at}, {loss:?}"));
        }
    }
}

#[test]
fn the_upgrade_of_an_old_aof_survives_a_crash_at_any_operation() {
    let prepare = || {
        let storage = Memory::new();
        let mut file = storage.create("appendonly.aof").unwrap();
        file.write_all(&base(5)).unwrap();
        file.sync().unwrap();
        storage.sync_dir("").unwrap();
        let done = storage.operations();
        (storage, done)
    };
    let names = AofFileNames::default();
    let (storage, begun) = prepare();
    let found = plan(&storage, &names).unwrap();
    let operations = storage.operations() - begun;
    assert!(found.was_upgraded);
    assert_eq!(load(&storage, &names, &found, false).unwrap(), 5);
    assert!(!plan(&storage, &names).unwrap().was_upgraded);
    for at in 0..operations {
        let (storage, begun) = prepare();
        storage.crash_at(begun + at);
        let _ = plan(&storage, &names);
        for loss in losses(at) {
            let rebooted = storage.after_crash(loss);
            let found = plan(&rebooted, &names).unwrap_or_else(|error| panic!("{at} {loss:?}: {error}"));
            assert_eq!(load(&rebooted, &names, &found, false).unwrap(), 5, "{at} {loss:?}");
        }
    }
}

#[test]
fn a_missing_file_of_the_manifest_is_an_error() {
    let storage = Memory::new();
    start(&storage, 0).unwrap();
    storage.remove("appendonlydir/appendonly.aof.1.base.rdb").unwrap();
    let error = plan(&storage, &AofFileNames::default()).unwrap_err();
    assert!(matches!(&error, PlanError::Missing { name } if name == "appendonly.aof.1.base.rdb"), "{error}");
}

#[test]
fn the_aof_works_with_the_file_system() {
    use balas_persistence::storage::DiskStorage;
    let dir = std::env::temp_dir().join(format!("balas-aof-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let (disk, names) = (DiskStorage::new(&dir), AofFileNames::default());
    let mut aof = AofWriter::open(disk.clone(), names.clone(), Manifest::default(), Some(10), |file| {
        file.write_all(&base(1))
    })
    .unwrap();
    aof.write(&command(1)).unwrap();
    aof.rotate(Some(47)).unwrap();
    let mut file = aof.create_base().unwrap();
    file.write_all(&base(2)).unwrap();
    file.sync().unwrap();
    aof.write(&command(2)).unwrap();
    let removed = aof.finish_rewrite(None).unwrap();
    assert_eq!(removed, ["appendonly.aof.1.incr.aof", "appendonly.aof.1.base.rdb"]);
    aof.close().unwrap();
    let text = std::fs::read_to_string(dir.join("appendonlydir/appendonly.aof.manifest")).unwrap();
    assert_eq!(
        text,
        "file appendonly.aof.2.base.rdb seq 2 type b\n\
         file appendonly.aof.2.incr.aof seq 2 type i startoffset 47\n"
    );
    let mut left = disk.list("appendonlydir").unwrap();
    left.sort();
    assert_eq!(left, ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof", "appendonly.aof.manifest"]);
    let mut bytes = Vec::new();
    disk.read("appendonlydir/appendonly.aof.2.incr.aof").unwrap().read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes, command(2));
    std::fs::remove_dir_all(dir).unwrap();
}
