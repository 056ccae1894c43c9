//! Lazy expiry: a master deletes an expired key when a command accesses it, while a replica only hides the key.

use super::hashes::has_overdue_fields;
use crate::KeyspaceAccess;

impl KeyspaceAccess<'_> {
    /// Removes `key` if it has expired and this node is a master. Returns false if the key has expired.
    #[inline]
    pub(super) fn check_expiry(&mut self, key: &[u8]) -> bool {
        let slot = self.slot(key);
        // Fast path: most slots contain no expiring keys or fields.
        slot.expires() == 0 && !slot.has_timed() || self.check_expiry_of(key)
    }

    /// The slow path of [`KeyspaceAccess::check_expiry`], for a slot with keys or fields that expire.
    fn check_expiry_of(&mut self, key: &[u8]) -> bool {
        let rules = self.rules;
        if rules.ignores_expiry {
            return true;
        }
        let slot = self.slot(key);
        let has_timed = slot.has_timed();
        let Some(entry) = slot.get(key) else { return true };
        if !entry.is_expired(rules.now_ms) {
            return !(has_timed && has_overdue_fields(entry, rules.now_ms)) || self.check_field_expiry(key);
        }
        if rules.removes_expired {
            self.remove_expired(key);
        }
        false
    }

    #[cold]
    fn remove_expired(&mut self, key: &[u8]) {
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(self.rules.writes), self.db, key);
        self.data.remove_expired(slot, key, self.effects);
    }

    /// On a writable replica, records that a local client has set an expiry on `key`. The master is unaware of that
    /// expiry, so the replica must expire the key itself.
    #[inline]
    pub(super) fn note_own_expiry(&self, db: usize, key: &[u8]) {
        if !self.rules.removes_expired && !self.rules.ignores_expiry {
            self.data.own_expiries.note(db, key);
        }
    }
}
