//! Hashes without expiring fields.

use super::{HashEncoding, Pair};
use crate::mover::Mover;
use crate::types::bytes::PackBytes;
use crate::types::flat::{self, Flat};
use crate::types::listpack::{Element, Listpack};
use crate::types::packed::{self, Builder, Packed};
use crate::types::pairs::check_unique;
use crate::types::random::{Selection, distinct_indices};
use crate::types::{Corrupt, Limits};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub struct PlainHash {
    repr: Repr,
}

#[derive(Clone, Debug)]
enum Repr {
    Flat(Flat<2>),
    Table(Box<Packed<2>>),
}

impl Default for PlainHash {
    fn default() -> Self {
        PlainHash { repr: Repr::Flat(Flat::default()) }
    }
}

impl PlainHash {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn encoding(&self) -> HashEncoding<'_> {
        match &self.repr {
            Repr::Flat(flat) => HashEncoding::Listpack(flat),
            Repr::Table(_) => HashEncoding::Table,
        }
    }

    pub fn encoding_name(&self) -> &'static str {
        match self.repr {
            Repr::Flat(_) => "listpack",
            Repr::Table(_) => "hashtable",
        }
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Flat(flat) => flat.len(),
            Repr::Table(table) => table.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match &self.repr {
            Repr::Flat(flat) => flat.is_empty(),
            Repr::Table(table) => table.is_empty(),
        }
    }

    /// Returns the memory in use.
    pub fn memory_bytes(&self) -> usize {
        match &self.repr {
            Repr::Flat(flat) => flat.capacity(),
            Repr::Table(table) => table.memory_bytes(),
        }
    }

    /// See [`crate::Object::unshared_bytes`].
    pub(crate) fn unshared_bytes(&self) -> usize {
        match &self.repr {
            Repr::Flat(flat) => flat.capacity(),
            Repr::Table(table) => table.unshared_bytes(),
        }
    }

    /// Returns the number of allocations.
    pub fn free_effort(&self) -> usize {
        match &self.repr {
            Repr::Flat(_) => 1,
            Repr::Table(table) => table.block_count(),
        }
    }
}

// ---- Loading ---------------------------------------------------------------------------------------------

impl PlainHash {
    pub fn pack(&self) -> Option<&PackBytes> {
        match &self.repr {
            Repr::Flat(flat) => Some(flat.pack_bytes()),
            Repr::Table(_) => None,
        }
    }

    pub fn from_pack(bytes: PackBytes) -> Self {
        PlainHash { repr: Repr::Flat(Flat::from_valid(bytes)) }
    }

    /// Creates an empty hash for `len` fields from an RDB file.
    pub fn for_loading(len: usize, limits: &Limits) -> Self {
        let mut hash = PlainHash::new();
        hash.expect(len, limits);
        hash
    }

    /// Creates a hash from an untrusted listpack. A duplicate field, an odd number of elements, or an empty
    /// listpack is an error.
    pub fn from_listpack(pack: Listpack, limits: &Limits) -> Result<Self, Corrupt> {
        check_unique(&pack, 2)?;
        let mut hash = PlainHash { repr: Repr::Flat(Flat::from_listpack(&pack)) };
        hash.convert_if(|flat| flat.len() > limits.hash_max_listpack_entries);
        Ok(hash)
    }
}

// ---- Conversions -----------------------------------------------------------------------------------------

impl PlainHash {
    fn convert_if(&mut self, is_too_large: impl FnOnce(&Flat<2>) -> bool) {
        let Repr::Flat(flat) = &self.repr else { return };
        if is_too_large(flat) {
            let mut table = Builder::default();
            for [name, value] in flat.iter() {
                let (mut name_text, mut value_text) = (itoa::Buffer::new(), itoa::Buffer::new());
                table.push([name.text(&mut name_text), value.text(&mut value_text)]);
            }
            self.repr = Repr::Table(Box::new(table.build()));
        }
    }

    /// Chooses the encoding before `count` fields are set.
    fn expect(&mut self, count: usize, limits: &Limits) {
        self.convert_if(|_| count > limits.hash_max_listpack_entries);
    }
}

// ---- Operations ------------------------------------------------------------------------------------------

impl PlainHash {
    /// Sets several fields. Returns how many were new.
    pub fn set_all<F: AsRef<[u8]>, V: AsRef<[u8]>>(&mut self, fields: &[(F, V)], limits: &Limits) -> usize {
        self.expect(fields.len(), limits);
        let is_long = |text: &[u8]| text.len() > limits.hash_max_listpack_value_bytes;
        let (mut bytes, mut any_long) = (0usize, false);
        for (name, value) in fields {
            bytes = bytes.saturating_add(name.as_ref().len()).saturating_add(value.as_ref().len());
            any_long |= is_long(name.as_ref()) || is_long(value.as_ref());
        }
        self.convert_if(|flat| any_long || !flat.has_room_for(bytes));
        let is_new = |(name, value): &&(F, V)| self.set(name.as_ref(), value.as_ref(), limits);
        fields.iter().filter(is_new).count()
    }

    /// Sets a field. Returns `true` if it is new.
    pub fn set(&mut self, name: &[u8], value: &[u8], limits: &Limits) -> bool {
        let longest = name.len().max(value.len());
        self.convert_if(|flat| {
            longest > limits.hash_max_listpack_value_bytes || !flat.has_room_for(name.len() + value.len())
        });
        let is_new = match &mut self.repr {
            Repr::Flat(flat) => flat.insert([name, value]),
            Repr::Table(table) => return table.insert([name, value]),
        };
        self.convert_if(|flat| flat.len() > limits.hash_max_listpack_entries);
        is_new
    }

    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        match &self.repr {
            Repr::Flat(flat) => flat.find(name).map(|[_, value]| value),
            Repr::Table(table) => table.find(name).map(|[_, value]| Element::Bytes(value)),
        }
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    pub fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        if let Repr::Table(table) = &self.repr {
            table.prefetch(names.map(crate::hash::hash));
        }
    }

    /// Removes a field. Returns `false` if it does not exist.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        match &mut self.repr {
            Repr::Flat(flat) => flat.remove(name),
            Repr::Table(table) => table.remove(name),
        }
    }

    pub fn iter(&self) -> Fields<'_> {
        Fields(match &self.repr {
            Repr::Flat(flat) => FieldsRepr::Flat(flat.iter()),
            Repr::Table(table) => FieldsRepr::Table(table.iter()),
        })
    }

    /// Visits a part of the fields, for HSCAN. Returns the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, mut visit: impl FnMut(Element<'_>, Element<'_>)) -> u64 {
        match &self.repr {
            Repr::Flat(flat) => {
                flat.iter().for_each(|[name, value]| visit(name, value));
                0
            }
            Repr::Table(table) => {
                table.scan(cursor, |[name, value]| visit(Element::Bytes(name), Element::Bytes(value)))
            }
        }
    }
}

// ---- Random fields ---------------------------------------------------------------------------------------

impl PlainHash {
    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<Pair<'_>> {
        match &self.repr {
            Repr::Flat(flat) => flat.random(rng).map(Pair::from),
            Repr::Table(table) => table.random(rng).map(pair),
        }
    }

    /// Returns `count` random fields, which can include duplicates.
    pub fn random_with_repeats(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<Pair<'_>> {
        match &self.repr {
            Repr::Flat(flat) => {
                let pairs: Vec<_> = flat.iter().map(Pair::from).collect();
                (0..count).filter_map(|_| rng.choice(&pairs).copied()).collect()
            }
            Repr::Table(_) => (0..count).filter_map(|_| self.random(rng)).collect(),
        }
    }

    /// Returns up to `count` different random fields.
    pub fn random_distinct(&self, count: usize, rng: &mut fastrand::Rng) -> Vec<Pair<'_>> {
        let table = match &self.repr {
            Repr::Flat(flat) => {
                let chosen = distinct_indices(flat.len(), count, rng);
                let mut chosen = chosen.into_iter().peekable();
                let pairs = flat.iter().map(Pair::from).enumerate();
                return pairs
                    .filter(|(index, _)| chosen.next_if_eq(index).is_some())
                    .map(|(_, pair)| pair)
                    .collect();
            }
            Repr::Table(table) => table,
        };
        if count >= table.len() / 4 {
            let mut selection = Selection::new(table.len(), count);
            return table.iter().filter(|_| selection.takes_next(rng)).map(pair).collect();
        }
        let mut drawn = BTreeMap::new();
        while drawn.len() < count {
            let Some(field) = table.random(rng) else { break };
            drawn.insert(field[0], field);
        }
        drawn.into_values().map(pair).collect()
    }
}

/// An iterator over the fields and values of a hash.
pub struct Fields<'a>(FieldsRepr<'a>);

enum FieldsRepr<'a> {
    Flat(flat::Iter<'a, 2>),
    Table(packed::Iter<'a, 2>),
}

impl<'a> Iterator for Fields<'a> {
    type Item = Pair<'a>;

    fn next(&mut self) -> Option<Pair<'a>> {
        match &mut self.0 {
            FieldsRepr::Flat(iter) => iter.next().map(Pair::from),
            FieldsRepr::Table(iter) => iter.next().map(pair),
        }
    }
}

fn pair<'a>([name, value]: [&'a [u8]; 2]) -> Pair<'a> {
    (Element::Bytes(name), Element::Bytes(value))
}

impl PlainHash {
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        match &mut self.repr {
            // The expiry times can need more steps.
            Repr::Flat(flat) => mover.once(|mover| flat.defragment(mover)),
            Repr::Table(table) => mover.boxed(table).defragment(mover),
        }
    }
}
