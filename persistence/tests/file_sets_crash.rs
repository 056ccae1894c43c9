//! Simulates a crash at every file operation that creates, restores or removes a set of preserved files.

mod support;

use balas_persistence::aof::AofFileNames;
use balas_persistence::file_sets::{BACKUP_MARK, FileRetention, FileSets};
use balas_persistence::storage::{Storage, StorageFile, dir_of};
use std::io::{self, Write};
use support::memory::{Loss, Memory};

const NEWEST: &str = "replaced-data-1";
const OLD: [&str; 3] =
    ["dump.rdb", "appendonlydir/appendonly.aof.1.base.rdb", "appendonlydir/appendonly.aof.manifest"];
const NEW: [&str; 3] =
    ["dump.rdb", "appendonlydir/appendonly.aof.2.base.rdb", "appendonlydir/appendonly.aof.manifest"];
const OF_OTHER_SERVER: &str = "appendonlydir/appendonly.aof2.manifest";

fn sets_in(storage: Memory) -> FileSets<Memory> {
    FileSets { storage, newest: NEWEST.into(), dump: "dump.rdb".into(), aof: Some(AofFileNames::default()) }
}

fn put(storage: &Memory, name: &str, text: &str) {
    let mut file = storage.create(name).unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file.sync().unwrap();
    storage.sync_dir(dir_of(name)).unwrap();
}

/// Returns a node whose data files contain `new`, and whose only set contains `old`.
fn node() -> FileSets<Memory> {
    let storage = Memory::new();
    OLD.iter().for_each(|name| put(&storage, &format!("{NEWEST}/{name}"), "old"));
    NEW.iter().for_each(|name| put(&storage, name, "new"));
    put(&storage, OF_OTHER_SERVER, "other");
    sets_in(storage)
}

/// Returns which dataset a directory holds. Panics if it is incomplete or mixed.
fn dataset(sets: &FileSets<Memory>, dir: &str) -> &'static str {
    let names = sets.data_files(dir).unwrap();
    let (text, expected) = if names == OLD { ("old", OLD) } else { ("new", NEW) };
    assert_eq!(names, expected, "in '{dir}'");
    for name in names {
        let contents = sets.storage.contents(format!("{dir}/{name}").trim_start_matches('/'));
        assert_eq!(contents.unwrap(), text.as_bytes(), "{name} in '{dir}'");
    }
    text
}

/// Returns the dataset of the node, followed by those of its sets.
fn datasets(sets: &FileSets<Memory>) -> Vec<&'static str> {
    assert!(sets.storage.contents(OF_OTHER_SERVER).is_some());
    let dirs = sets.list().unwrap().into_iter().map(|set| set.dir);
    [String::new()].into_iter().chain(dirs).map(|dir| dataset(sets, &dir)).collect()
}

/// Crashes `change` at each operation, and once after its end. `check` gets the files that remain, and whether
/// `change` has succeeded.
fn crash_everywhere(
    change: impl Fn(&FileSets<Memory>) -> io::Result<()>,
    check: impl Fn(&FileSets<Memory>, bool),
) {
    for operation in 0.. {
        let sets = node();
        sets.storage.crash_at(sets.storage.operations() + operation);
        let is_done = change(&sets).is_ok();
        for loss in [Loss::Nothing, Loss::Everything].into_iter().chain((0..8).map(Loss::Some)) {
            println!("operation {operation}, {loss:?}");
            check(&sets_in(sets.storage.after_crash(loss)), is_done);
        }
        if is_done {
            assert!(operation > 3);
            return;
        }
    }
}

#[test]
fn a_new_set_is_complete_or_absent_and_a_retry_creates_no_second_one() {
    let add = |sets: &FileSets<Memory>| sets.add("", &sets.data_files("")?, None);
    crash_everywhere(add, |sets, is_done| {
        let found = datasets(sets);
        assert!(found == ["new", "old", "new"] || found == ["new", "old"] && !is_done, "{found:?}");
        add(sets).unwrap();
        assert_eq!(datasets(sets), ["new", "old", "new"]);
    });
}

#[test]
fn a_superseded_set_is_not_reused_for_unique_data() {
    let add = |sets: &FileSets<Memory>| sets.add("", &sets.data_files("")?, Some(1));
    crash_everywhere(add, |sets, _| {
        add(sets).unwrap();
        sets.add("", &sets.data_files("").unwrap(), None).unwrap();
        assert_eq!(datasets(sets), ["new", "new", "old", "new"]);
        let retentions = Vec::from_iter(sets.list().unwrap().iter().map(|set| set.retention));
        assert_eq!(retentions, [FileRetention::Superseded, FileRetention::Unique, FileRetention::Unique]);
    });
}

#[test]
fn an_interrupted_revert_has_changed_nothing_or_is_finished_by_the_next_start() {
    crash_everywhere(
        |sets| sets.revert(NEWEST).map(drop),
        |sets, is_done| {
            let marked = sets.list().unwrap().into_iter().find(|set| set.is_marked);
            assert!(!is_done || marked.is_none());
            if let Some(set) = &marked {
                sets.storage.remove(&format!("{}/{BACKUP_MARK}", set.dir)).unwrap();
                assert_eq!(dataset(sets, &set.dir), "old");
                sets.revert(&set.dir).unwrap();
            }
            match datasets(sets)[..] {
                ["old", "new"] | ["old", "old", "new"] => {}
                ["new", "old"] => assert!(!is_done && marked.is_none()),
                ref found => panic!("{found:?}"),
            }
        },
    );
}

#[test]
fn a_set_is_removed_completely_or_not_at_all() {
    crash_everywhere(
        |sets| sets.remove(NEWEST),
        |sets, _| assert!(matches!(datasets(sets)[..], ["new"] | ["new", "old"])),
    );
}
