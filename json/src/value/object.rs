//! Objects. Members are in the order of their insertion. As in Redis, the last one takes the place of a removed one.

use super::array::{self, Array, Elements};
use super::block::{self, Block, Size};
use super::shape::{self, NameIter, Names, Shape};
use super::wide::{self, Wide};
use super::{Node, Value, View};
use std::{mem, slice};
use triomphe::Arc;

/// A borrowed object. Its names are UTF-8.
#[derive(Clone, Copy)]
pub struct Object<'a>(pub(super) &'a Value);

impl<'a> Object<'a> {
    pub fn len(self) -> usize {
        match &self.0.0 {
            Node::Record(_, record) => record.slice.len(),
            Node::Wide(_, wide) => wide.len(),
            _ => 0,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub fn get(self, name: &[u8]) -> Option<View<'a>> {
        self.entry(name).map(|(_, value)| value)
    }

    /// Returns the stored name and the value of a member.
    pub(crate) fn entry(self, name: &[u8]) -> Option<(&'a [u8], View<'a>)> {
        match &self.0.0 {
            Node::Record(_, record) => {
                let mut members = NameIter(&record.header.header.slice).zip(&record.slice);
                members.find(|(other, _)| *other == name).map(|(name, value)| (name, value.view()))
            }
            Node::Wide(_, wide) => {
                let position = wide.position(name)?;
                Some((wide.name(position), Array(&wide.values).get(position)?))
            }
            _ => None,
        }
    }

    #[inline]
    pub fn iter(self) -> Members<'a> {
        Members(match &self.0.0 {
            Node::Record(_, record) => {
                Source::Record(NameIter(&record.header.header.slice), record.slice.iter())
            }
            Node::Wide(_, wide) => {
                Source::Wide(Box::new([&wide.names, &wide.values].map(|all| Array(all).iter())))
            }
            _ => Source::Record(NameIter(&[]), [].iter()),
        })
    }

    fn position(self, name: &[u8]) -> Option<usize> {
        match &self.0.0 {
            Node::Record(_, record) => NameIter(&record.header.header.slice).position(|other| other == name),
            Node::Wide(_, wide) => wide.position(name),
            _ => None,
        }
    }
}

/// The names and values of an object.
pub struct Members<'a>(Source<'a>);

enum Source<'a> {
    Record(NameIter<'a>, slice::Iter<'a, Value>),
    Wide(Box<[Elements<'a>; 2]>),
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a [u8], View<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Source::Record(names, values) => Some((names.next()?, values.next()?.view())),
            Source::Wide(both) => Some((wide::text(both[0].next()?), both[1].next()?)),
        }
    }
}

impl Value {
    /// Creates an object from the bytes of [`Names`], and leaves nulls in `values`. Of two equal names, the later one has
    /// the value.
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
        let wide = Wide { names: Value::array(&mut names), values: Value::array(&mut values), table };
        Value(Node::Wide(Size::new(wide.memory_bytes()), Arc::new(wide)))
    }

    /// Creates an object. Of two equal names, the later one has the value.
    pub fn from_members<'a>(members: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
        let (names, mut values): (_, Vec<_>) =
            members.into_iter().map(|(name, value)| (name.as_bytes(), value)).unzip();
        Value::object(&list(names).0, &mut values)
    }

    /// Lets `change` change the value of a member. Returns `None` if there is no such member.
    pub fn update_member<R>(&mut self, name: &[u8], change: impl FnOnce(&mut Value) -> R) -> Option<R> {
        let position = Object(self).position(name)?;
        match &mut self.0 {
            Node::Record(size, record) => {
                Some(block::modify(record, |values| array::resized(size, &mut values[position], change)))
            }
            Node::Wide(size, wide) => {
                change_wide(size, wide, |wide| wide.values.update_element(position, change))
            }
            _ => None,
        }
    }

    /// Adds or replaces a member. Does nothing unless this is an object.
    ///
    /// Requires: `name` is UTF-8.
    pub(crate) fn set_member(&mut self, name: &[u8], value: Value) {
        if Object(self).position(name).is_some() {
            self.update_member(name, |old| *old = value);
            return;
        }
        let (mut names, mut values) = match &mut self.0 {
            Node::EmptyObject => (Names::default(), Vec::new()),
            Node::Record(_, record) => (Names(record.header.header.slice.to_vec()), block::take(record)),
            Node::Wide(size, wide) => return change_wide(size, wide, |wide| wide.push(name, value)),
            _ => return,
        };
        names.push(name);
        values.push(value);
        *self = Value::object(&names.0, &mut values);
    }

    /// Removes a member, and returns whether there was one.
    pub fn remove_member(&mut self, name: &[u8]) -> bool {
        let Some(position) = Object(self).position(name) else { return false };
        match &mut self.0 {
            Node::Wide(size, wide) if wide.len() > 1 => {
                change_wide(size, wide, |wide| wide.swap_remove(position))
            }
            Node::Record(_, record) => {
                let mut values = block::take(record);
                let mut names: Vec<_> = NameIter(&record.header.header.slice).collect();
                names.swap_remove(position);
                values.swap_remove(position);
                *self = Value::object(&list(names).0, &mut values);
            }
            _ => *self = Value::EMPTY_OBJECT,
        }
        true
    }
}

fn list(names: Vec<&[u8]>) -> Names {
    let mut list = Names::default();
    names.into_iter().for_each(|name| list.push(name));
    list
}

#[inline]
fn record(shape: Shape, values: &mut [Value]) -> Value {
    let inner = block::bytes(&shape) + values.iter().map(Value::memory_bytes).sum::<usize>();
    let record = Block::from_header_and_iter(shape, values.iter_mut().map(mem::take));
    Value(Node::Record(Size::new(inner + block::bytes(&record)), record))
}

fn change_wide<R>(size: &mut Size, wide: &mut Arc<Wide>, change: impl FnOnce(&mut Wide) -> R) -> R {
    let result = change(Arc::make_mut(wide));
    *size = Size::new(wide.memory_bytes());
    result
}
