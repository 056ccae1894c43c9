//! JSON objects. Members are kept in insertion order, except that a Redis-style removal moves the last member into the
//! vacated position.

use super::array::{self, ArrayRef, ElementIter};
use super::block::{self, ContainerSize, SharedAllocation};
use super::shape::{self, NameIter, ObjectShape, ShapeBuilder};
use super::wide::{self, WideObject};
use super::{JsonValueView, Value, ValueRepr};
use blocks::shrink::with_room;
use std::{mem, slice};
use triomphe::Arc;

/// A borrowed object. Its names are UTF-8.
#[derive(Clone, Copy)]
pub struct ObjectRef<'a>(pub(super) &'a Value);

impl<'a> ObjectRef<'a> {
    pub fn len(self) -> usize {
        match &self.0.0 {
            ValueRepr::Record(len, ..) => usize::from(*len),
            ValueRepr::WideObject(_, wide) => wide.len(),
            _ => 0,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub fn get(self, name: &[u8]) -> Option<JsonValueView<'a>> {
        self.entry(name).map(|(_, value)| value)
    }

    /// Returns the stored name and the value of a member.
    pub(crate) fn entry(self, name: &[u8]) -> Option<(&'a [u8], JsonValueView<'a>)> {
        match &self.0.0 {
            ValueRepr::Record(.., record) => {
                let (position, name) = shape::find(&record.header.header, name)?;
                Some((name, record.slice[position].view()))
            }
            ValueRepr::WideObject(_, wide) => {
                let position = wide.position(name)?;
                Some((wide.name(position), ArrayRef(&wide.values).get(position)?))
            }
            _ => None,
        }
    }

    #[inline]
    pub fn iter(self) -> MemberIter<'a> {
        MemberIter(match &self.0.0 {
            ValueRepr::Record(.., record) => {
                MemberIterRepr::Record(NameIter(&record.header.header.slice), record.slice.iter())
            }
            ValueRepr::WideObject(_, wide) => MemberIterRepr::WideObject(Box::new(
                [&wide.names, &wide.values].map(|all| ArrayRef(all).iter()),
            )),
            _ => MemberIterRepr::Record(NameIter(&[]), [].iter()),
        })
    }

    /// Calls `visit` for each member. This is faster than [`ObjectRef::iter`].
    #[inline]
    pub fn for_each(self, mut visit: impl FnMut(&'a [u8], JsonValueView<'a>)) {
        if let ValueRepr::Record(.., record) = &self.0.0 {
            let members = NameIter(&record.header.header.slice).zip(&record.slice);
            members.for_each(|(name, value)| visit(name, value.view()));
        } else {
            self.iter().for_each(|(name, value)| visit(name, value));
        }
    }

    pub(crate) fn position(self, name: &[u8]) -> Option<usize> {
        match &self.0.0 {
            ValueRepr::Record(.., record) => {
                shape::find(&record.header.header, name).map(|(position, _)| position)
            }
            ValueRepr::WideObject(_, wide) => wide.position(name),
            _ => None,
        }
    }
}

/// An iterator over an object's members, as `(name, value)` pairs.
pub struct MemberIter<'a>(MemberIterRepr<'a>);

enum MemberIterRepr<'a> {
    Record(NameIter<'a>, slice::Iter<'a, Value>),
    WideObject(Box<[ElementIter<'a>; 2]>),
}

impl<'a> Iterator for MemberIter<'a> {
    type Item = (&'a [u8], JsonValueView<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            MemberIterRepr::Record(names, values) => Some((names.next()?, values.next()?.view())),
            MemberIterRepr::WideObject(both) => Some((wide::text(both[0].next()?), both[1].next()?)),
        }
    }
}

impl Value {
    /// Creates an object from `names`, as encoded by [`ShapeBuilder`], and `values`. Moves the values out, leaving
    /// nulls behind. If a name is repeated, the last value wins.
    pub(crate) fn object(names: &[u8], values: &mut [Value]) -> Value {
        if values.is_empty() {
            return Value::EMPTY_OBJECT;
        }
        if let Some(shape) = shape::shape(names, values.len()) {
            return record(shape, values);
        }
        let count = values.len();
        let members = NameIter(names).zip(values.iter_mut().map(mem::take));
        let (names, mut values, table) = wide::without_duplicates(members, count);
        if names.len() < count {
            return Value::object(&list(names).0, &mut values);
        }
        let mut names: Vec<_> = names.into_iter().map(Value::from_utf8).collect();
        let wide = WideObject { names: Value::array(&mut names), values: Value::array(&mut values), table };
        Value(ValueRepr::WideObject(ContainerSize::new(wide.memory_bytes()), Arc::new(wide)))
    }

    /// Creates an object. If a name is repeated, the last value wins.
    #[cfg(test)]
    pub fn from_members<'a>(members: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
        let (names, mut values): (_, Vec<_>) =
            members.into_iter().map(|(name, value)| (name.as_bytes(), value)).unzip();
        Value::object(&list(names).0, &mut values)
    }

    /// Applies `change` to a member's value. Returns `None` if there is no such member.
    pub fn update_member<R>(&mut self, name: &[u8], change: impl FnOnce(&mut Value) -> R) -> Option<R> {
        let position = ObjectRef(self).position(name)?;
        match &mut self.0 {
            ValueRepr::Record(_, size, record) => {
                Some(block::modify(record, |values| array::resized(size, &mut values[position], change)))
            }
            ValueRepr::WideObject(size, wide) => {
                change_wide(size, wide, |wide| wide.values.update_element(position, change))
            }
            _ => None,
        }
    }

    /// Appends members, taking the same arguments as [`Value::object`]. Does nothing unless `self` is an object.
    ///
    /// Requires: the names are UTF-8, distinct, and not already in the object.
    pub(crate) fn add_members(&mut self, names: &[u8], values: &mut [Value]) {
        let old_len = ObjectRef(self).len();
        match &mut self.0 {
            _ if values.is_empty() => {}
            ValueRepr::EmptyObject => *self = Value::object(names, values),
            ValueRepr::Record(len, size, record)
                if old_len + values.len() <= shape::MAX_NAMES && shape::are_short(names) =>
            {
                let before = own_bytes(record);
                let added = array::memory_bytes(values);
                block::splice(record, old_len, shape::MAX_NAMES, old_len..old_len, values.len(), |gap| {
                    gap.swap_with_slice(values);
                });
                block::set_header(record, shape::extended(&record.header.header, names));
                size.adjust(before, own_bytes(record) + added);
                *len += values.len() as u8;
            }
            ValueRepr::Record(len, _, record) => {
                let mut all = block::take(record, *len);
                all.extend(values.iter_mut().map(mem::take));
                *self = Value::object(&[&record.header.header.slice, names].concat(), &mut all);
            }
            ValueRepr::WideObject(size, wide) => change_wide(size, wide, |wide| {
                NameIter(names).zip(values).for_each(|(name, value)| wide.push(name, mem::take(value)));
            }),
            _ => {}
        }
    }

    /// Removes the named members while preserving the order of the rest, as Valkey does. Takes time linear in the size
    /// of the object.
    pub(crate) fn remove_members_in_order(&mut self, names: &[Value]) {
        /// With at least this many removals, rebuilding a large object is faster than renumbering its members after
        /// each one.
        const MANY: usize = 64;
        let position = |object: &Value, name: &Value| ObjectRef(object).position(wide::text(name.view()));
        if matches!(self.0, ValueRepr::WideObject(..)) && names.len() < MANY.min(ObjectRef(self).len()) {
            for name in names {
                if let (Some(position), ValueRepr::WideObject(size, wide)) =
                    (position(self, name), &mut self.0)
                {
                    change_wide(size, wide, |wide| wide.shift_remove(position));
                }
            }
            return self.narrow_if_small();
        }
        let mut is_removed = vec![false; ObjectRef(self).len()];
        names.iter().filter_map(|name| position(self, name)).for_each(|position| is_removed[position] = true);
        let kept = ObjectRef(self).iter().zip(is_removed).filter(|(_, is_removed)| !is_removed);
        let (names, mut values): (_, Vec<_>) =
            kept.map(|((name, value), _)| (name, value.to_value())).unzip();
        *self = Value::object(&list(names).0, &mut values);
    }

    /// Removes a member and moves the last member into its position, as Redis does. Returns whether the member existed.
    pub fn remove_member(&mut self, name: &[u8]) -> bool {
        let Some(position) = ObjectRef(self).position(name) else { return false };
        let last = ObjectRef(self).len() - 1;
        match &mut self.0 {
            ValueRepr::WideObject(size, wide) if last > 0 => {
                change_wide(size, wide, |wide| wide.swap_remove(position));
                self.narrow_if_small();
            }
            ValueRepr::Record(len, size, record) if last > 0 => {
                let before = own_bytes(record) + record.slice[position].memory_bytes();
                block::modify(record, |values| values.swap(position, last));
                block::splice(record, last + 1, shape::MAX_NAMES, last..last + 1, 0, |_| {});
                block::set_header(record, shape::swap_removed(&record.header.header, position));
                size.adjust(before, own_bytes(record));
                *len -= 1;
            }
            _ => *self = Value::EMPTY_OBJECT,
        }
        true
    }

    /// Turns a wide object into a record, if its members fit.
    fn narrow_if_small(&mut self) {
        let names = || ObjectRef(self).iter().map(|(name, _)| name);
        if let ValueRepr::WideObject(_, wide) = &self.0
            && with_room(wide.len()) <= shape::MAX_NAMES
            && names().all(shape::is_short)
        {
            *self = Value::object(&list(names().collect()).0, &mut array::into_elements(wide.values.clone()));
        }
    }
}

fn list(names: Vec<&[u8]>) -> ShapeBuilder {
    let mut list = ShapeBuilder::default();
    names.into_iter().for_each(|name| list.push(name));
    list
}

#[inline]
fn record(shape: ObjectShape, values: &mut [Value]) -> Value {
    let inner = array::memory_bytes(values);
    let record = SharedAllocation::from_header_and_iter(shape, values.iter_mut().map(mem::take));
    Value(ValueRepr::Record(values.len() as u8, ContainerSize::new(inner + own_bytes(&record)), record))
}

/// Returns the size in bytes of an object's value block and name block, excluding allocations owned by the values.
#[inline]
fn own_bytes(record: &SharedAllocation<ObjectShape, Value>) -> usize {
    block::bytes(record) + block::bytes(&record.header.header)
}

fn change_wide<R>(
    size: &mut ContainerSize,
    wide: &mut Arc<WideObject>,
    change: impl FnOnce(&mut WideObject) -> R,
) -> R {
    let result = change(Arc::make_mut(wide));
    *size = ContainerSize::new(wide.memory_bytes());
    result
}
