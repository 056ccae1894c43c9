//! Tracks which keys a command has changed.
//!
//! Write access to a key is treated as a change unless the handler fails or calls [`KeyspaceAccess::unchanged`], so a handler
//! cannot forget to report a change. When the command ends or unlocks its slots, the changes are
//! [recorded](crate::changes): reported to observers such as WATCH, client-side caching and blocked clients.
//!
//! A handler also *counts* its changes, which adds them to `CommandEffects::dirty`, the equivalent of Redis' `server.dirty`.

use super::KeyspaceAccess;
use crate::changes::KeyspaceChange;
use crate::effects::{CommandEffects, KeyWriteKind, KeyWriteRecord};
use command_table::{Command, Flags, KeyFlags};
use config::EventClasses;
use protocol::Argv;
use std::collections::BTreeSet;

/// The capacity to which the list of write accesses is shrunk after use.
const KEPT_ACCESSES: usize = 64;

impl KeyspaceAccess<'_> {
    /// Records write access to a key. Every mutating method does this automatically, so a handler calls it only to
    /// control the order of its changes.
    #[inline]
    pub fn note_write(&mut self, db: usize, key: &[u8]) {
        let is_observed = self.data.is_observed(self.slot_in(db, key)) || self.rules.tracks_modification_time;
        self.effects.note_write(is_observed, db, key);
    }

    /// Counts one change to `key`, and publishes the keyspace notification.
    #[inline]
    pub fn changed(&mut self, key: &[u8], class: EventClasses, event: &str) {
        self.changed_by(1, key, class, event);
    }

    /// Like [`KeyspaceAccess::changed`], for any number of changes. Zero changes is equivalent to [`KeyspaceAccess::unchanged`].
    #[inline]
    pub fn changed_by(&mut self, changes: usize, key: &[u8], class: EventClasses, event: &str) {
        if changes == 0 {
            return self.unchanged();
        }
        self.effects.dirty += changes as u64;
        self.event(class, event, key);
    }

    /// Counts changes that break a WATCH and invalidate client caches, but wake no blocked client. Zero
    /// changes is equivalent to [`KeyspaceAccess::unchanged`].
    pub fn changed_metadata(&mut self, changes: usize) {
        if changes == 0 {
            return self.unchanged();
        }
        let CommandEffects { writes, dirty, .. } = &mut *self.effects;
        let uncounted = writes.iter_mut().rev().take_while(|write| write.dirty_before == *dirty);
        for write in uncounted {
            write.kind = KeyWriteKind::Metadata;
        }
        *dirty += changes as u64;
    }

    /// Declares that the write accesses since the last counted change modified nothing.
    #[inline]
    pub fn unchanged(&mut self) {
        let CommandEffects { writes, dirty, .. } = &mut *self.effects;
        while writes.pop_if(|write| write.dirty_before == *dirty).is_some() {}
    }

    /// Records the changes of a finished command. `has_counted` is whether it increased [`CommandEffects::dirty`].
    #[inline]
    pub fn end_command(&mut self, command: &Command, argv: Argv<'_>, has_counted: bool, client: u64) {
        if cfg!(debug_assertions) {
            let (name, spec) = (&command.full_name, &command.spec);
            let effects = &self.effects;
            let calls_others = spec.flags.intersects(Flags::RUNS_SCRIPT | Flags::RUNS_QUEUE);
            let is_for_keys = !spec.keys.is_empty() && !calls_others;
            if effects.writes.is_empty() {
                assert!(!(has_counted && is_for_keys), "{name} has counted a change of no key");
            } else {
                assert!(has_counted, "{name} has neither counted a change nor called `unchanged`");
            }
            let is_told = effects.writes.iter().any(|write| write.kind == KeyWriteKind::Written);
            assert!(!is_told || !effects.logged || effects.has_commands(), "{name} has not logged a change");
            assert!(
                !is_told || !is_for_keys || self.are_writes_declared(command, argv),
                "{name} lacks a key spec for a change"
            );
        }
        self.is_unbounded |=
            command.spec.flags.intersects(Flags::EXCLUSIVE | Flags::WALKS | Flags::COUNTS_KEYS);
        if !self.effects.writes.is_empty() {
            self.record_writes(Some(client));
        }
        self.begin_next_use();
    }

    /// Whether the command's key specs, which ACL checks rely on, declare every key that it changed. Keys
    /// of a type that [can be linked](keyspace::Type::can_link) are exempt.
    fn are_writes_declared(&self, command: &Command, argv: Argv<'_>) -> bool {
        let mut declared = BTreeSet::new();
        let _ = command.spec.each_key(argv, |at, flags| {
            let may_change = command.spec.flags_of_call(argv, flags).intersects(KeyFlags::CHANGING);
            declared.extend(may_change.then(|| argv.get(at)));
        });
        let can_link = |key| self.held(key).is_some_and(|entry| entry.type_of().can_link());
        let mut written = self.effects.writes.iter().filter(|write| write.kind == KeyWriteKind::Written);
        written.all(|write| declared.contains(&*write.key) || can_link(&write.key))
    }

    /// Reports all pending write accesses to observers such as WATCH, whether or not the command has counted them as
    /// changes.
    #[inline]
    pub fn record_changes(&mut self) {
        if !self.effects.writes.is_empty() {
            self.record_writes(None);
        }
    }

    #[cold]
    fn record_writes(&mut self, author: Option<u64>) {
        let mut writes = std::mem::take(&mut self.effects.writes);
        writes.dedup_by(|a, b| (a.db, &a.key, a.kind) == (b.db, &b.key, b.kind));
        for KeyWriteRecord { db, key, kind, keeps_access, .. } in writes.drain(..) {
            let slot = self.guards.of(self.data, self.is_exclusive.then_some(self.rules.writes), db, &key);
            if self.rules.tracks_modification_time && !keeps_access {
                slot.get_and_touch(&key, |_| self.rules.access.created());
            }
            let change = match kind {
                KeyWriteKind::Metadata => KeyspaceChange::Metadata { key: &key, author },
                _ => KeyspaceChange::Key(&key, kind),
            };
            self.data.record_change(slot, change, self.effects);
        }
        writes.shrink_to(KEPT_ACCESSES);
        self.effects.writes = writes;
    }
}
