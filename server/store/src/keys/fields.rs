//! Keyspace notifications that list the changed hash fields or set members (`S`, `T`, `I` and `V` in `notify-keyspace-events`).

use super::KeyspaceAccess;
use config::EventClasses;

/// The fields that a command has changed. Their names are kept only if events need them.
pub struct ChangedFields<'f> {
    count: usize,
    names: Option<Vec<&'f [u8]>>,
}

impl<'f> ChangedFields<'f> {
    #[inline]
    pub fn add(&mut self, name: &'f [u8]) {
        self.count += 1;
        if let Some(names) = &mut self.names {
            names.push(name);
        }
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the field names to list in the notification. Empty if notifications do not include field names.
    #[inline]
    pub fn names(&self) -> impl Iterator<Item = &'f [u8]> {
        self.names.iter().flatten().copied()
    }
}

impl KeyspaceAccess<'_> {
    #[inline]
    pub fn no_changed_fields<'f>(&self) -> ChangedFields<'f> {
        ChangedFields { count: 0, names: self.rules.notify.names_fields().then(Vec::new) }
    }

    /// Counts `changes` changes to the hash at `key`, and publishes `event` for the fields in `names`. Zero changes is
    /// equivalent to [`KeyspaceAccess::unchanged`].
    #[inline]
    pub fn changed_fields<'f>(
        &mut self,
        changes: usize,
        key: &[u8],
        event: &str,
        names: impl IntoIterator<Item = &'f [u8]>,
    ) {
        if changes == 0 {
            return self.unchanged();
        }
        self.effects.dirty += changes as u64;
        self.field_event(event, key, names);
    }

    /// Publishes a keyspace notification for a hash, and any enabled subkey notifications, which list the fields in
    /// `names`.
    #[inline]
    pub fn field_event<'f>(&mut self, event: &str, key: &[u8], names: impl IntoIterator<Item = &'f [u8]>) {
        self.subkey_event(EventClasses::HASH, event, key, names);
    }

    /// Like [`KeyspaceAccess::field_event`], for the events of `class`.
    #[inline]
    pub fn subkey_event<'f>(
        &mut self,
        class: EventClasses,
        event: &str,
        key: &[u8],
        names: impl IntoIterator<Item = &'f [u8]>,
    ) {
        if self.rules.notify.contains(class) {
            self.publish_fields(class, event, key, &mut names.into_iter());
        }
    }

    #[cold]
    fn publish_fields(
        &mut self,
        class: EventClasses,
        event: &str,
        key: &[u8],
        names: &mut dyn Iterator<Item = &[u8]>,
    ) {
        self.event(class, event, key);
        let notify = self.rules.notify;
        if notify.names_fields() {
            let names: Vec<&[u8]> = names.collect();
            self.data.notify_fields(notify, self.db, event, key, &names, &mut self.effects.deliveries);
        }
    }
}
