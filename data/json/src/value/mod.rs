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

pub use array::{ArrayRef, ElementIter};
pub use memory::DefragPolicy;
pub use number::{ArithmeticError, ArithmeticOperator, Number};
pub use object::{MemberIter, ObjectRef};
pub use packed::FloatType;
pub(crate) use packed::PackedElementType;
pub(crate) use shape::ShapeBuilder;
pub use view::JsonValueView;

use block::{ContainerSize, SharedAllocation};
use std::fmt;
use triomphe::Arc;

/// Maximum nesting depth of the arrays and objects that commands create.
pub const MAX_DEPTH: usize = 127;
const MAX_SHORT_BYTES: usize = 14;
/// The length from which appending to a string reserves spare capacity. Shorter strings are copied on every append.
const MIN_GROWING_BYTES: usize = 1024;

#[derive(Clone, Default)]
pub struct Value(ValueRepr);

const _: () = assert!(size_of::<Value>() == 16);

#[derive(Clone, Default)]
enum ValueRepr {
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
    Text(SharedAllocation<(), u8>),
    /// A long string that has been appended to. The first field is its length, and the rest of the block is spare
    /// capacity.
    Growing(ContainerSize, SharedAllocation<(), u8>),
    EmptyArray,
    /// A short array, or one leaf of a long array. The first field is the element count, and the rest of the block is
    /// spare capacity.
    Items(u8, ContainerSize, SharedAllocation<(), Value>),
    /// A short array, or one leaf of a long array, that stores numbers of a single type as raw bytes. The second field
    /// is the element count.
    Packed(packed::PackedElementType, u16, SharedAllocation<(), u8>),
    /// A branch node in the tree that represents a long array.
    Branch(ContainerSize, Arc<Vec<array::BranchChild>>),
    EmptyObject,
    /// A small object. The first field is the member count. The names are in a separate block, which objects with the
    /// same names can share.
    Record(u8, ContainerSize, SharedAllocation<shape::ObjectShape, Value>),
    /// An object with too many members, or too long a member name, for `Record`.
    WideObject(ContainerSize, Arc<wide::WideObject>),
}

impl Value {
    pub const NULL: Value = Value(ValueRepr::Null);
    pub const EMPTY_ARRAY: Value = Value(ValueRepr::EmptyArray);
    pub const EMPTY_OBJECT: Value = Value(ValueRepr::EmptyObject);

    /// Creates a string value. Requires: `text` is valid UTF-8.
    #[inline]
    pub(crate) fn from_utf8(text: &[u8]) -> Value {
        if text.len() > MAX_SHORT_BYTES {
            return Value(ValueRepr::Text(intern::text(text)));
        }
        let mut bytes = [0; MAX_SHORT_BYTES];
        bytes[..text.len()].copy_from_slice(text);
        Value(ValueRepr::Short(text.len() as u8, bytes))
    }

    #[inline]
    pub fn view(&self) -> JsonValueView<'_> {
        match &self.0 {
            ValueRepr::Null => JsonValueView::Null,
            ValueRepr::Bool(value) => JsonValueView::Bool(*value),
            ValueRepr::Int(value) => JsonValueView::Number(Number::Int(*value)),
            ValueRepr::UInt(value) => JsonValueView::Number(Number::UInt(*value)),
            ValueRepr::Float(value) => JsonValueView::Number(Number::Float(*value)),
            ValueRepr::Short(len, bytes) => JsonValueView::String(&bytes[..usize::from(*len)]),
            ValueRepr::Text(block) => JsonValueView::String(&block.slice),
            ValueRepr::Growing(len, block) => JsonValueView::String(&block.slice[..len.get()]),
            ValueRepr::EmptyArray | ValueRepr::Items(..) | ValueRepr::Packed(..) | ValueRepr::Branch(..) => {
                JsonValueView::Array(ArrayRef(self))
            }
            ValueRepr::EmptyObject | ValueRepr::Record(..) | ValueRepr::WideObject(..) => {
                JsonValueView::Object(ObjectRef(self))
            }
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

    pub fn elements(&self) -> Option<ElementIter<'_>> {
        self.view().elements()
    }

    /// Appends to a string, and returns its new length in bytes. Returns `None` if this is not a string.
    pub fn push_str(&mut self, suffix: &str) -> Option<usize> {
        let JsonValueView::String(text) = self.view() else { return None };
        let old_len = text.len();
        let len = text.len() + suffix.len();
        match &mut self.0 {
            ValueRepr::Growing(size, block) if len <= block.slice.len() && block::is_unique(block) => {
                block::modify(block, |bytes| bytes[old_len..len].copy_from_slice(suffix.as_bytes()));
                *size = ContainerSize::new(len);
            }
            _ => *self = self.joined(suffix)?,
        }
        Some(len)
    }

    /// Returns a copy of this string with `suffix` appended. A long result gets 12.5% spare capacity.
    fn joined(&self, suffix: &str) -> Option<Value> {
        let JsonValueView::String(text) = self.view() else { return None };
        let len = text.len() + suffix.len();
        if len < MIN_GROWING_BYTES {
            return Some(Value::from_utf8(&[text, suffix.as_bytes()].concat()));
        }
        let bytes = [text, suffix.as_bytes(), &vec![0; len / 8]].concat();
        Some(Value(ValueRepr::Growing(
            ContainerSize::new(len),
            SharedAllocation::from_header_and_slice((), &bytes),
        )))
    }

    /// Returns the size of all blocks, including shared ones, in constant time.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            ValueRepr::Text(block) | ValueRepr::Growing(_, block) | ValueRepr::Packed(.., block) => {
                block::bytes(block)
            }
            ValueRepr::Items(_, size, _)
            | ValueRepr::Branch(size, _)
            | ValueRepr::Record(_, size, _)
            | ValueRepr::WideObject(size, _) => size.get(),
            _ => 0,
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Value {
        Value(ValueRepr::Bool(value))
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
            Number::Int(value) => ValueRepr::Int(value),
            Number::UInt(value) => ValueRepr::UInt(value),
            Number::Float(value) => ValueRepr::Float(value),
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
