//! `JsonValueView`: a borrowed JSON value, independent of its in-memory representation.

use super::{ArrayRef, ElementIter, Number, ObjectRef, Value};
use std::fmt;

#[derive(Clone, Copy)]
pub enum JsonValueView<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// Always valid UTF-8.
    String(&'a [u8]),
    Array(ArrayRef<'a>),
    Object(ObjectRef<'a>),
}

impl<'a> JsonValueView<'a> {
    pub fn is_null(self) -> bool {
        matches!(self, JsonValueView::Null)
    }

    pub fn as_bool(self) -> Option<bool> {
        if let JsonValueView::Bool(value) = self { Some(value) } else { None }
    }

    #[inline]
    pub fn as_f64(self) -> Option<f64> {
        if let JsonValueView::Number(number) = self { Some(number.as_f64()) } else { None }
    }

    pub fn as_str(self) -> Option<&'a str> {
        if let JsonValueView::String(text) = self { str::from_utf8(text).ok() } else { None }
    }

    pub fn as_array(self) -> Option<ArrayRef<'a>> {
        if let JsonValueView::Array(array) = self { Some(array) } else { None }
    }

    pub fn as_object(self) -> Option<ObjectRef<'a>> {
        if let JsonValueView::Object(object) = self { Some(object) } else { None }
    }

    /// Returns the elements, if this is an array.
    pub fn elements(self) -> Option<ElementIter<'a>> {
        if let JsonValueView::Array(array) = self { Some(array.iter()) } else { None }
    }

    /// Converts to an owned value. Containers share their blocks with the original.
    #[inline]
    pub fn to_value(self) -> Value {
        match self {
            JsonValueView::Null => Value::NULL,
            JsonValueView::Bool(value) => value.into(),
            JsonValueView::Number(number) => number.into(),
            JsonValueView::String(text) => Value::from_utf8(text),
            JsonValueView::Array(ArrayRef(value)) | JsonValueView::Object(ObjectRef(value)) => value.clone(),
        }
    }

    /// Returns the size of the value in bytes, including its heap allocations.
    pub fn memory_bytes(self) -> usize {
        size_of::<Value>()
            + match self {
                JsonValueView::String(text) if text.len() > super::MAX_SHORT_BYTES => {
                    (super::block::OVERHEAD_BYTES + text.len()).next_multiple_of(8)
                }
                JsonValueView::Array(ArrayRef(value)) | JsonValueView::Object(ObjectRef(value)) => {
                    value.memory_bytes()
                }
                _ => 0,
            }
    }

    /// Returns the nesting depth of arrays and objects. Visits all values.
    pub fn depth(self) -> usize {
        match self {
            JsonValueView::Array(array) => 1 + array.iter().map(JsonValueView::depth).max().unwrap_or(0),
            JsonValueView::Object(object) => {
                1 + object.iter().map(|(_, value)| value.depth()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }
}

/// Compares by content, ignoring the order of object members.
impl PartialEq for JsonValueView<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (*self, *other) {
            (JsonValueView::Null, JsonValueView::Null) => true,
            (JsonValueView::Bool(left), JsonValueView::Bool(right)) => left == right,
            (JsonValueView::Number(left), JsonValueView::Number(right)) => left == right,
            (JsonValueView::String(left), JsonValueView::String(right)) => left == right,
            (JsonValueView::Array(left), JsonValueView::Array(right)) => {
                left.len() == right.len() && left.iter().eq(right.iter())
            }
            (JsonValueView::Object(left), JsonValueView::Object(right)) => {
                left.len() == right.len() && left.iter().all(|(name, value)| right.get(name) == Some(value))
            }
            _ => false,
        }
    }
}

impl fmt::Debug for JsonValueView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            JsonValueView::Null => f.write_str("null"),
            JsonValueView::Bool(value) => value.fmt(f),
            JsonValueView::Number(number) => number.fmt(f),
            JsonValueView::String(text) => String::from_utf8_lossy(text).fmt(f),
            JsonValueView::Array(array) => f.debug_list().entries(array.iter()).finish(),
            JsonValueView::Object(object) => f
                .debug_map()
                .entries(object.iter().map(|(name, value)| (JsonValueView::String(name), value)))
                .finish(),
        }
    }
}
