//! Lookups of hashes and sets, which may still contain expired fields.
//!
//! A command pays only for the fields that it accesses. Reads skip expired fields. A write first removes the expired
//! fields that it accesses, so that replicas compute the same result. Other expired fields are left to the expire
//! cycle, unless there are only a few.

use super::KeyspaceAccess;
use keyspace::types::ExpiringFields;
use keyspace::types::hash::{HashValue, LiveFields};
use keyspace::types::set::{LiveMembers, SetValue};
use keyspace::{Entry, ExpiringFieldsMut, Ref};
use protocol::ReplyError;

/// A lookup on a master removes all of a value's expired fields if there are at most this many.
const FEW_FIELDS: usize = 32;

/// A read-only view of a hash that hides expired fields.
pub struct VisibleHash<'a> {
    hash: Ref<'a, HashValue>,
    now_ms: i64,
}

impl VisibleHash<'_> {
    #[inline]
    pub fn fields(&self) -> LiveFields<'_> {
        self.hash.live(self.now_ms)
    }
}

/// A read-only view of a set that hides expired members.
pub struct VisibleSet<'a> {
    set: Ref<'a, SetValue>,
    now_ms: i64,
}

impl VisibleSet<'_> {
    #[inline]
    pub fn members(&self) -> LiveMembers<'_> {
        self.set.live(self.now_ms)
    }
}

impl KeyspaceAccess<'_> {
    /// Returns the cutoff time: fields that expire before it are hidden from the command.
    #[inline]
    pub fn hides_before_ms(&self) -> i64 {
        if self.rules.ignores_expiry { i64::MIN } else { self.rules.now_ms }
    }

    /// Returns the hash at `key` for reading, with its expired fields hidden.
    #[inline]
    pub fn hash(&mut self, key: &[u8]) -> Result<Option<VisibleHash<'_>>, ReplyError> {
        let now_ms = self.hides_before_ms();
        Ok(self.typed(key)?.map(|hash| VisibleHash { hash, now_ms }))
    }

    /// Returns the set at `key` for reading, with its expired members hidden.
    #[inline]
    pub fn set(&mut self, key: &[u8]) -> Result<Option<VisibleSet<'_>>, ReplyError> {
        let now_ms = self.hides_before_ms();
        Ok(self.typed(key)?.map(|set| VisibleSet { set, now_ms }))
    }

    /// Returns the hash or set at `key` for writing, after removing any expired fields among `names`. The caller may
    /// access only those fields, because others may have expired but still be present.
    #[inline]
    pub fn timed_mut<'k, 'n, T: ExpiringFields>(
        &'k mut self,
        key: &'k [u8],
        names: impl IntoIterator<Item = &'n [u8]>,
    ) -> Result<Option<ExpiringFieldsMut<'k, T>>, ReplyError> {
        self.expire_fields(key, names);
        self.get_mut(key).map(|entry| entry.into_timed_mut(key).ok_or(ReplyError::WRONG_TYPE)).transpose()
    }

    /// Like [`KeyspaceAccess::timed_mut`], but creates the key if necessary. The caller must add a field.
    #[inline]
    pub fn get_or_create_timed<'k, 'n, T: ExpiringFields>(
        &'k mut self,
        key: &'k [u8],
        names: impl IntoIterator<Item = &'n [u8]>,
    ) -> Result<ExpiringFieldsMut<'k, T>, ReplyError> {
        self.expire_fields(key, names);
        self.entry_or_new::<T>(key).into_timed_mut(key).ok_or(ReplyError::WRONG_TYPE)
    }

    /// Removes any of the named fields that have expired. A write must call this for every field that its result
    /// depends on, because replicas and AOF loading replay the write without checking expiry.
    #[inline]
    pub fn expire_fields<'n>(&mut self, key: &[u8], names: impl IntoIterator<Item = &'n [u8]>) {
        if self.slot(key).has_timed() {
            self.remove_if_expired(key, &mut names.into_iter());
        }
    }

    /// Removes all expired fields of `key`. A write whose result depends on every field must call this first.
    pub fn expire_all_fields(&mut self, key: &[u8]) {
        const PER_COMMAND: usize = 1024;
        let now_ms = self.hides_before_ms();
        let Some(fields) = self.peek(key).and_then(Entry::timed_fields) else { return };
        for names in fields.overdue(now_ms, usize::MAX).chunks(PER_COMMAND) {
            self.expire_fields(key, names.iter().map(|name| &**name));
        }
    }

    /// Records a field expiry, so that a writable replica can enforce it. Must be called whenever a command sets an
    /// expiry on a field.
    pub fn note_field_expiry(&self, key: &[u8]) {
        self.note_own_expiry(self.db, key);
    }

    /// The slow path of [`KeyspaceAccess::expire_fields`]. It also runs on a writable replica, for writes from the replica's own
    /// clients.
    fn remove_if_expired(&mut self, key: &[u8], names: &mut dyn Iterator<Item = &[u8]>) {
        let now_ms = self.hides_before_ms();
        if !self.slot(key).get(key).is_some_and(|entry| has_overdue_fields(entry, now_ms))
            || !self.check_expiry(key)
        {
            return;
        }
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(self.rules.writes), self.db, key);
        let Some(hash) = slot.get(key).and_then(Entry::timed_fields) else { return };
        let overdue = names.filter(|name| hash.expires_at(name).is_some_and(|at_ms| at_ms < now_ms));
        let overdue: Vec<Box<[u8]>> = overdue.map(Box::from).collect();
        self.data.remove_expired_fields(slot, key, overdue, self.effects);
    }

    /// Applies lazy expiry to a hash or set that has expired fields. Returns false if all its fields have expired, in
    /// which case the key counts as missing.
    #[cold]
    pub(super) fn check_field_expiry(&mut self, key: &[u8]) -> bool {
        let rules = self.rules;
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(rules.writes), self.db, key);
        let Some(hash) = slot.get(key).and_then(Entry::timed_fields) else { return true };
        let overdue_len = hash.overdue_len(rules.now_ms);
        let has_others = overdue_len < hash.len();
        if rules.removes_expired && overdue_len <= FEW_FIELDS {
            let overdue = hash.overdue(rules.now_ms, FEW_FIELDS);
            self.data.remove_expired_fields(slot, key, overdue, self.effects);
        } else if rules.removes_expired && rules.writes && !has_others {
            // Delete the whole key and propagate the deletion: this write treats the key as missing, so replicas must
            // too.
            self.data.remove_expired_hash(slot, key, self.effects);
        }
        has_others
    }
}

#[inline]
pub(super) fn has_overdue_fields(entry: &Entry, now_ms: i64) -> bool {
    entry.first_field_expiry_ms().is_some_and(|first_ms| first_ms < now_ms)
}
