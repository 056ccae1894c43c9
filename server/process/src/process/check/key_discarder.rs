//! Lets a check load a dataset that does not fit in memory alongside the running server.
//!
//! A loaded key is needed again only if a later AOF command uses it. So when memory becomes scarce, all other keys are
//! decoded and built as usual, to validate and measure them, and then discarded.

use command_table::table;
use keyspace::hash::hash;
use os::memory;
use persistence::aof::{AofFileNames, AofReader, AofRecord, plan};
use persistence::rdb::{LoadedEntry, RdbReadEvent, ReadOptions, Reader, has_magic};
use persistence::storage::{OverlayStorage, Storage};
use protocol::ArgVec;
use std::collections::HashSet;
use std::io::{self, Read};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

pub(super) struct KeyDiscarder {
    /// The AOF, if the server has one.
    aof: Option<(OverlayStorage, AofFileNames)>,
    options: ReadOptions,
    is_on: AtomicBool,
    /// Whether a key has been kept since discarding began. At least one must be, because the loader treats an empty
    /// dataset differently.
    has_kept_one: AtomicBool,
    /// Hashes of the keys that AOF commands reference. Computed on first use.
    named: OnceLock<HashSet<u64>>,
    freed_keys: AtomicU64,
    freed_bytes: AtomicU64,
}

impl KeyDiscarder {
    pub(super) fn new(aof: Option<(OverlayStorage, AofFileNames)>, options: ReadOptions) -> KeyDiscarder {
        let (is_on, has_kept_one, named, freed_keys, freed_bytes) = Default::default();
        KeyDiscarder { aof, options, is_on, has_kept_one, named, freed_keys, freed_bytes }
    }

    pub(super) fn switch_on(&self) {
        self.is_on.store(true, Relaxed);
    }

    /// Returns the number of discarded keys and their total size in bytes.
    pub(super) fn freed(&self) -> (u64, u64) {
        (self.freed_keys.load(Relaxed), self.freed_bytes.load(Relaxed))
    }

    /// Returns the entry if it must be stored. Otherwise, measures and discards it.
    pub(super) fn filter(&self, entry: LoadedEntry) -> Option<LoadedEntry> {
        if !self.is_on.load(Relaxed)
            || !self.has_kept_one.swap(true, Relaxed)
            || self.named.get_or_init(|| self.find_named()).contains(&hash(&entry.key))
        {
            return Some(entry);
        }
        memory::use_own_counter();
        let built = entry.value.into_entry(&entry.key, entry.expire_at_ms);
        let before_bytes = memory::allocated_by_thread();
        drop(built);
        self.freed_bytes.fetch_add((before_bytes - memory::allocated_by_thread()).max(0) as u64, Relaxed);
        self.freed_keys.fetch_add(1, Relaxed);
        None
    }

    /// Collects the hashes of all keys that AOF commands reference. Stops at each file's first error, as loading does.
    fn find_named(&self) -> HashSet<u64> {
        let mut named = HashSet::new();
        let Some((view, names)) = &self.aof else { return named };
        let files = plan(view, names).map(|found| found.files).unwrap_or_default();
        for file in files {
            let Some(commands) = self.commands_of(view, &names.path(&file.name)) else { continue };
            let mut reader = AofReader::new(commands, 0);
            while let Ok(Some(record)) = reader.next() {
                let AofRecord::Command(command) = record else { continue };
                let words: ArgVec = command.iter().collect();
                let argv = words.as_argv();
                let command = table().resolve(argv).or_else(|| table().find_logged(argv));
                if let Some(command) = command.filter(|command| command.spec.arity_fits(argv)) {
                    let _ = command.spec.each_key(argv, |at, _| named.extend([hash(argv.get(at))]));
                }
            }
        }
        named
    }

    /// Returns a reader for the commands in an AOF file, skipping any RDB preamble.
    fn commands_of(&self, view: &OverlayStorage, path: &str) -> Option<Box<dyn Read>> {
        let mut head = Vec::new();
        view.read(path).ok()?.take(9).read_to_end(&mut head).ok()?;
        let file = view.read(path).ok()?;
        if !has_magic(&head) {
            return Some(file);
        }
        let mut reader = Reader::new(file, self.options);
        while !matches!(reader.next().ok()?, RdbReadEvent::Eof { .. }) {}
        let (buffered, rest) = reader.into_parts();
        Some(Box::new(io::Cursor::new(buffered).chain(rest)))
    }
}
