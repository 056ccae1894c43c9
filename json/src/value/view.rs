//! `View`: a borrowed JSON value, independent of its in-memory representation.

use super::{Array, Elements, Number, Object, Value};
use std::fmt;

#[derive(Clone, Copy)]
pub enum View<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// Always valid UTF-8.
    String(&'a [u8]),
    Array(Array<'a>),
    Object(Object<'a>),
}

impl<'a> View<'a> {
    pub fn is_null(self) -> bool {
        matches!(self, View::Null)
    }

    pub fn as_bool(self) -> Option<bool> {
        if let View::Bool(value) = self { Some(value) } else { None }
    }

    #[inline]
    pub fn as_f64(self) -> Option<f64> {
        if let View::Number(number) = self { Some(number.as_f64()) } else { None }
    }

    pub fn as_str(self) -> Option<&'a str> {
        if let View::String(text) = self { str::from_utf8(text).ok() } else { None }
    }

    pub fn as_array(self) -> Option<Array<'a>> {
        if let View::Array(array) = self { Some(array) } else { None }
    }

    pub fn as_object(self) -> Option<Object<'a>> {
        if let View::Object(object) = self { Some(object) } else { None }
    }

    /// Returns the elements, if this is an array.
    pub fn elements(self) -> Option<Elements<'a>> {
        if let View::Array(array) = self { Some(array.iter()) } else { None }
    }

    /// Converts to an owned value. Containers share their blocks with the original.
    #[inline]
    pub fn to_value(self) -> Value {
        match self {
            View::Null => Value::NULL,
            View::Bool(value) => value.into(),
            View::Number(number) => number.into(),
            View::String(text) => Value::from_utf8(text),
            View::Array(Array(value)) | View::Object(Object(value)) => value.clone(),
        }
    }

    /// Returns the size of the value in bytes, including its heap allocations.
    pub fn memory_bytes(self) -> usize {
        size_of::<Value>()
            + match self {
                View::String(text) if text.len() > super::MAX_SHORT_BYTES => {
                    (super::block::OVERHEAD_BYTES + text.len()).next_multiple_of(8)
                }
                View::Array(Array(value)) | View::Object(Object(value)) => value.memory_bytes(),
                _ => 0,
            }
    }

    /// Returns the nesting depth of arrays and objects. Visits all values.
    pub fn depth(self) -> usize {
        match self {
            View::Array(array) => 1 + array.iter().map(View::depth).max().unwrap_or(0),
            View::Object(object) => 1 + object.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }
}

/// Compares by content, ignoring the order of object members.
impl PartialEq for View<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (*self, *other) {
            (View::Null, View::Null) => true,
            (View::Bool(left), View::Bool(right)) => left == right,
            (View::Number(left), View::Number(right)) => left == right,
            (View::String(left), View::String(right)) => left == right,
            (View::Array(left), View::Array(right)) => {
                left.len() == right.len() && left.iter().eq(right.iter())
            }
            (View::Object(left), View::Object(right)) => {
                left.len() == right.len() && left.iter().all(|(name, value)| right.get(name) == Some(value))
            }
            _ => false,
        }
    }
}

impl fmt::Debug for View<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            View::Null => f.write_str("null"),
            View::Bool(value) => value.fmt(f),
            View::Number(number) => number.fmt(f),
            View::String(text) => String::from_utf8_lossy(text).fmt(f),
            View::Array(array) => f.debug_list().entries(array.iter()).finish(),
            View::Object(object) => {
                f.debug_map().entries(object.iter().map(|(name, value)| (View::String(name), value))).finish()
            }
        }
    }
}
