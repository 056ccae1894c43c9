//! A private copy of the dataset for a script that is being debugged with SCRIPT DEBUG YES.
//!
//! Redis forks for this. Here, the script gets a server of its own, which has no clients, replicas or files. A key
//! is copied there when a command of the script first needs it. Large values are shared until one side changes
//! them.
//!
//! **Invariant:** the script's commands never access the real server, and this module only reads from it.

use command_table::{Command, Flags};
use keyspace::Entry;
use keyspace::table::TableItem;
use node::Server;
use protocol::{Argv, Slot};
use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::Arc;
use store::KeyspaceAccess;

/// The size of the largest database that can be copied in full, in keys.
const WHOLE_KEYS_MAX: usize = 100_000;

pub(super) struct Sandbox {
    original: Arc<Server>,
    pub server: Arc<Server>,
    /// The keys that were copied or found missing, with their databases.
    copied_keys: RefCell<HashSet<(usize, Vec<u8>)>>,
    copied_dbs: RefCell<HashSet<usize>>,
}

/// Why a command cannot run in a sandbox.
pub(super) enum SandboxError {
    Command,
    TooManyKeys,
}

impl SandboxError {
    pub(super) fn text(&self) -> &'static str {
        match self {
            SandboxError::Command => "This command can be debugged only with SCRIPT DEBUG SYNC",
            SandboxError::TooManyKeys => "The database has too many keys to debug this command on a copy",
        }
    }
}

impl Sandbox {
    pub(super) fn new(original: Arc<Server>) -> Sandbox {
        let server = Arc::new(original.empty_twin());
        Sandbox { original, server, copied_keys: RefCell::default(), copied_dbs: RefCell::default() }
    }

    /// Copies the keys that a command can access into `copy`, the sandbox's keyspace.
    pub(super) fn prepare(
        &self,
        copy: &mut KeyspaceAccess<'_>,
        command: &Command,
        argv: Argv<'_>,
    ) -> Result<(), SandboxError> {
        let copied = lock_order::apart(|| self.copy_for(copy, command, argv));
        copy.record_changes();
        copied
    }

    fn copy_for(
        &self,
        copy: &mut KeyspaceAccess<'_>,
        command: &Command,
        argv: Argv<'_>,
    ) -> Result<(), SandboxError> {
        let affects_server = command.has(Flags::EXCLUSIVE) && command.spec.keys.is_empty();
        if affects_server || command.spec.flags.intersects(Flags::MOVES_KEYS | Flags::ADMIN) {
            return Err(SandboxError::Command);
        }
        let reads_any_key = command.has(Flags::READONLY) && command.spec.keys.is_empty()
            || command.has(Flags::PATTERNS) && argv.tail(2).iter().any(|arg| arg.contains(&b'*'));
        if reads_any_key {
            return self.copy_db(copy);
        }
        let mut names = Vec::new();
        // Ignore invalid arguments here: the command's handler reports them.
        let _ = command.spec.each_key(argv, |at, _| names.push(argv.get(at)));
        let all = 0..self.original.data.keyspace().dbs().len();
        let dbs = if command.has(Flags::TWO_DATABASES) { all } else { copy.db()..copy.db() + 1 };
        let _no_exclusive = self.original.gate.enter_background();
        dbs.for_each(|db| self.copy_keys(copy, db, names.iter().copied()));
        Ok(())
    }

    /// Copies keys that were not copied before.
    ///
    /// Requires: no other thread has exclusive access to the real server.
    pub(super) fn copy_keys<'k>(
        &self,
        copy: &mut KeyspaceAccess<'_>,
        db: usize,
        names: impl Iterator<Item = &'k [u8]>,
    ) {
        let Some(original) = self.original.data.keyspace().db(db) else { return };
        for key in names.filter(|key| self.is_first_access(db, key)) {
            let entry = original.lock(Slot::of(key)).get(key).map(|entry| entry.copied(key));
            if let Some(entry) = entry {
                copy.insert_entry(db, entry);
            }
        }
    }

    /// Copies the keys of the selected database that were not copied before.
    fn copy_db(&self, copy: &mut KeyspaceAccess<'_>) -> Result<(), SandboxError> {
        let db = copy.db();
        let _no_exclusive = self.original.gate.enter_background();
        let Some(original) = self.original.data.keyspace().db(db) else { return Ok(()) };
        if self.copied_dbs.borrow().contains(&db) {
            return Ok(());
        }
        if original.len() > WHOLE_KEYS_MAX {
            return Err(SandboxError::TooManyKeys);
        }
        for slot in self.original.data.keyspace().used_slots(&[db]) {
            let entries: Vec<Entry> =
                original.lock(slot).iter().map(|entry| entry.copied(entry.key())).collect();
            let new = entries.into_iter().filter(|entry| self.is_first_access(db, entry.key()));
            new.for_each(|entry| copy.insert_entry(db, entry));
        }
        self.copied_dbs.borrow_mut().insert(db);
        Ok(())
    }

    fn is_first_access(&self, db: usize, key: &[u8]) -> bool {
        !self.copied_dbs.borrow().contains(&db) && self.copied_keys.borrow_mut().insert((db, key.to_vec()))
    }
}
