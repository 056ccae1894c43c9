//! Converts a hash to a table, so that a search index can [share](crate::types::hash::LiveFields::share) its vectors.

use super::SlotData;
use crate::entry::Entry;
use crate::object::ValueType;
use crate::types::hash::HashValue;

/// The minimum size of a field value that is shared with a search index. Below this, copying the value takes less
/// memory than converting the hash to a table.
const MIN_SHARED_BYTES: usize = 128;

impl SlotData {
    /// See [`Entry::make_fields_shareable`]. The contents stay the same, so a snapshot need not save the key first.
    pub fn make_fields_shareable<'n>(&mut self, key: &[u8], names: impl Iterator<Item = &'n [u8]>) {
        let mut names = names.peekable();
        if names.peek().is_some()
            && let Some(entry) = self.entry_to_move(key)
        {
            entry.make_fields_shareable(names);
        }
    }
}

impl Entry {
    /// Converts a hash to a table if one of these fields is worth sharing, unless that would change OBJECT ENCODING.
    pub fn make_fields_shareable<'n>(&mut self, mut names: impl Iterator<Item = &'n [u8]>) {
        let needs_table = self.collection::<HashValue>().is_some_and(|hash| {
            hash.is_flat_hashtable()
                && names.any(|name| hash.get(name).is_some_and(|value| value.text_len() >= MIN_SHARED_BYTES))
        });
        if needs_table && let Some(mut hash) = self.collection_mut::<HashValue>() {
            hash.pin_as_table();
        }
    }
}
