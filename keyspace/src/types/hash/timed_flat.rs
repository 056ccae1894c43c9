//! A small hash with expiring fields: flat records of a field, its value and its expiry. They are searched from the start.

use super::Field;
use crate::mover::Mover;
use crate::types::flat::Flat;
use crate::types::listpack::Element;

/// The third part of a record whose field does not expire.
const NO_EXPIRY: Element<'static> = Element::Bytes(&[]);

#[derive(Clone, Default, Debug)]
pub struct TimedFlat {
    records: Flat<3>,
    /// The earliest expiry in `records`.
    first_ms: Option<i64>,
}

fn field([name, value, expiry]: [Element<'_>; 3]) -> Field<'_> {
    Field { name, value, expires_at_ms: expiry.as_i64() }
}

impl TimedFlat {
    pub fn of(plain: &Flat<2>) -> TimedFlat {
        let mut records = Flat::default();
        plain.iter().for_each(|[name, value]| records.push([name, value, NO_EXPIRY]));
        TimedFlat { records, first_ms: None }
    }

    pub fn without_expiries(&self) -> Flat<2> {
        let mut plain = Flat::default();
        self.records.iter().for_each(|[name, value, _]| plain.push([name, value]));
        plain
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.records.capacity()
    }

    pub fn has_room_for(&self, extra_bytes: usize) -> bool {
        self.records.has_room_for(extra_bytes)
    }

    pub fn first_ms(&self) -> Option<i64> {
        self.first_ms
    }

    pub fn find(&self, name: &[u8]) -> Option<Field<'_>> {
        self.records.find(name).map(field)
    }

    pub fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.records.iter().map(field)
    }

    /// Sets a field with its expiry. Returns `true` if it is new.
    pub fn set(&mut self, name: &[u8], value: &[u8], at_ms: Option<i64>) -> bool {
        let old = self.find(name).map(|old| old.expires_at_ms);
        let record = [Element::of(name), Element::of(value), at_ms.map_or(NO_EXPIRY, Element::Int)];
        match old {
            Some(_) => drop(self.records.insert_elements(record)),
            None => self.records.push(record),
        }
        self.expiry_changed(old.flatten(), at_ms);
        old.is_none()
    }

    /// Changes the expiry of a field, and returns the one before. Returns `None` if the field does not exist.
    pub fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>) -> Option<Option<i64>> {
        let Field { value, expires_at_ms, .. } = self.find(name)?;
        if expires_at_ms != at_ms {
            self.set(name, &value.to_vec(), at_ms);
        }
        Some(expires_at_ms)
    }

    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(Field { expires_at_ms, .. }) = self.find(name) else { return false };
        self.records.remove(name);
        self.expiry_changed(expires_at_ms, None);
        true
    }

    fn expiry_changed(&mut self, old_ms: Option<i64>, new_ms: Option<i64>) {
        self.first_ms = if old_ms.is_some() && old_ms == self.first_ms {
            self.iter().filter_map(|field| field.expires_at_ms).min()
        } else {
            self.first_ms.into_iter().chain(new_ms).min()
        };
    }

    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        self.records.defragment(mover);
    }
}
