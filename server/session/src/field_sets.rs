//! The field sets that a client has named with HIMPORT PREPARE.

use std::collections::HashMap;

/// The estimated overhead of a field set, besides its name and fields.
const SET_BYTES: usize = 96;

/// The fields of the hashes that HIMPORT SET creates.
pub struct FieldSet {
    /// Each field, with the position of its value among the arguments. As in Redis, shorter fields come first.
    fields: Box<[(Box<[u8]>, usize)]>,
}

impl FieldSet {
    /// Returns `None` if a field is repeated.
    pub fn new<'f>(names: impl Iterator<Item = &'f [u8]>) -> Option<FieldSet> {
        let mut fields: Box<[(Box<[u8]>, usize)]> = names.map(Box::from).zip(0..).collect();
        fields.sort_unstable_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
        fields.is_sorted_by(|(a, _), (b, _)| a != b).then_some(FieldSet { fields })
    }

    /// Returns each field, with the position of its value among the arguments.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], usize)> {
        self.fields.iter().map(|(name, at)| (&**name, *at))
    }

    fn memory_bytes(&self, name: &[u8]) -> usize {
        let names = self.fields.iter().map(|(field, _)| field.len().next_multiple_of(size_of::<usize>()));
        SET_BYTES + name.len() + size_of_val(&*self.fields) + names.sum::<usize>()
    }
}

/// The field sets of a connection or a script, by name.
#[derive(Default)]
pub struct FieldSets {
    by_name: HashMap<Box<[u8]>, FieldSet, foldhash::fast::RandomState>,
    memory_bytes: usize,
}

impl FieldSets {
    pub fn get(&self, name: &[u8]) -> Option<&FieldSet> {
        self.by_name.get(name)
    }

    pub fn count(&self) -> usize {
        self.by_name.len()
    }

    /// Adds a field set, replacing any with the same name.
    pub fn insert(&mut self, name: &[u8], set: FieldSet) {
        self.remove(name);
        self.memory_bytes += set.memory_bytes(name);
        self.by_name.insert(name.into(), set);
    }

    /// Returns whether the field set existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(set) = self.by_name.remove(name) else { return false };
        self.memory_bytes -= set.memory_bytes(name);
        self.by_name.shrink_to(4 * self.by_name.len());
        true
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}
