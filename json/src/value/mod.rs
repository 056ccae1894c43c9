//! `Value`: a 16-byte, copy-on-write JSON value. Heap data lives in reference-counted *blocks*, which clones share. A
//! change copies only the shared blocks between the root and the changed value.

mod block;
mod intern;
mod number;
mod packed;
mod array;
mod shape;
mod wide;
mod object;
mod view;
mod memory;

pub use array::{Array, Elements};
pub use memory::DefragPolicy;
pub use number::{ArithmeticError, Number, Operator};
pub use object::{Members, Object};
pub use packed::FloatType;
pub(crate) use packed::PackedType;
pub(crate) use shape::ShapeBuilder;
pub use view::View;

use block::{Block, ContainerSize};
use std::fmt;
use triomphe::Arc;

/// Maximum nesting depth of the arrays and objects that commands create.
pub const MAX_DEPTH: usize = 127;
const MAX_SHORT_BYTES: usize = 14;
/// The length from which appending to a string reserves spare capacity. Shorter strings are copied on every append.
const MIN_GROWING_BYTES: usize = 1024;

#[derive(Clone, Default)]
pub struct Value(Node);

const _: () = assert!(size_of::<Value>() == 16);

#[derive(Clone, Default)]
enum Node {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    /// An integer greater than `i64::MAX`.
    UInt(u64),
    /// A double that is neither infinite nor NaN.
    Float(f64),
    /// A short string stored inline, with its length. Every string variant holds valid UTF-8.
    Short(u8, [u8; MAX_SHORT_BYTES]),
    Text(Block<(), u8>),
    /// A long string that has been appended to. The first field is its length, and the rest of the block is spare
    /// capacity.
    Growing(ContainerSize, Block<(), u8>),
    EmptyArray,
    /// A short array, or one leaf of a long array. The first field is the element count, and the rest of the block is
    /// spare capacity.
    Items(u8, ContainerSize, Block<(), Value>),
    /// A short array, or one leaf of a long array, that stores numbers of a single type as raw bytes. The second field
    /// is the element count.
    Packed(packed::PackedType, u16, Block<(), u8>),
    /// A branch node in the tree that represents a long array.
    Branch(ContainerSize, Arc<Vec<array::BranchChild>>),
    EmptyObject,
    /// A small object. The first field is the member count. The names are in a separate block, which objects with the
    /// same names can share.
    Record(u8, ContainerSize, Block<shape::Shape, Value>),
    /// An object with too many members, or too long a member name, for `Record`.
    WideObject(ContainerSize, Arc<wide::WideObject>),
}

impl Value {
    pub const NULL: Value = Value(Node::Null);
    pub const EMPTY_ARRAY: Value = Value(Node::EmptyArray);
    pub const EMPTY_OBJECT: Value = Value(Node::EmptyObject);

    /// Creates a string value. Requires: `text` is valid UTF-8.
    #[inline]
    pub(crate) fn from_utf8(text: &[u8]) -> Value {
        if text.len() > MAX_SHORT_BYTES {
            return Value(Node::Text(intern::text(text)));
        }
        let mut bytes = [0; MAX_SHORT_BYTES];
        bytes[..text.len()].copy_from_slice(text);
        Value(Node::Short(text.len() as u8, bytes))
    }

    #[inline]
    pub fn view(&self) -> View<'_> {
        match &self.0 {
            Node::Null => View::Null,
            Node::Bool(value) => View::Bool(*value),
            Node::Int(value) => View::Number(Number::Int(*value)),
            Node::UInt(value) => View::Number(Number::UInt(*value)),
            Node::Float(value) => View::Number(Number::Float(*value)),
            Node::Short(len, bytes) => View::String(&bytes[..usize::from(*len)]),
            Node::Text(block) => View::String(&block.slice),
            Node::Growing(len, block) => View::String(&block.slice[..len.get()]),
            Node::EmptyArray | Node::Items(..) | Node::Packed(..) | Node::Branch(..) => {
                View::Array(Array(self))
            }
            Node::EmptyObject | Node::Record(..) | Node::WideObject(..) => View::Object(Object(self)),
        }
    }

    pub fn is_null(&self) -> bool {
        self.view().is_null()
    }

    pub fn as_bool(&self) -> Option<bool> {
        self.view().as_bool()
    }

    pub fn as_f64(&self) -> Option<f64> {
        self.view().as_f64()
    }

    pub fn as_str(&self) -> Option<&str> {
        self.view().as_str()
    }

    pub fn elements(&self) -> Option<Elements<'_>> {
        self.view().elements()
    }

    /// Appends to a string, and returns its new length in bytes. Returns `None` if this is not a string.
    pub fn push_str(&mut self, suffix: &str) -> Option<usize> {
        let View::String(text) = self.view() else { return None };
        let old_len = text.len();
        let len = text.len() + suffix.len();
        match &mut self.0 {
            Node::Growing(size, block) if len <= block.slice.len() && block::is_unique(block) => {
                block::modify(block, |bytes| bytes[old_len..len].copy_from_slice(suffix.as_bytes()));
                *size = ContainerSize::new(len);
            }
            _ => *self = self.joined(suffix)?,
        }
        Some(len)
    }

    /// Returns a copy of this string with `suffix` appended. A long result gets 12.5% spare capacity.
    fn joined(&self, suffix: &str) -> Option<Value> {
        let View::String(text) = self.view() else { return None };
        let len = text.len() + suffix.len();
        if len < MIN_GROWING_BYTES {
            return Some(Value::from_utf8(&[text, suffix.as_bytes()].concat()));
        }
        let bytes = [text, suffix.as_bytes(), &vec![0; len / 8]].concat();
        Some(Value(Node::Growing(ContainerSize::new(len), Block::from_header_and_slice((), &bytes))))
    }

    /// Returns the size of all blocks, including shared ones, in constant time.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            Node::Text(block) | Node::Growing(_, block) | Node::Packed(.., block) => block::bytes(block),
            Node::Items(_, size, _)
            | Node::Branch(size, _)
            | Node::Record(_, size, _)
            | Node::WideObject(size, _) => size.get(),
            _ => 0,
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Value {
        Value(Node::Bool(value))
    }
}

impl From<&str> for Value {
    #[inline]
    fn from(text: &str) -> Value {
        Value::from_utf8(text.as_bytes())
    }
}

impl From<Number> for Value {
    #[inline]
    fn from(number: Number) -> Value {
        Value(match number {
            Number::Int(value) => Node::Int(value),
            Number::UInt(value) => Node::UInt(value),
            Number::Float(value) => Node::Float(value),
        })
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.view() == other.view()
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}
