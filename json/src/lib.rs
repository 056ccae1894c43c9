//! JSON documents: compact values, their text, and the paths of Redis and [Valkey](valkey). There is no IO.
//!
//! A [`Value`] owns a document, and a [`View`] borrows a part of it. [`Path::select`] and [`Value::elements`] return views
//! instead of references, because the numbers of an array are packed, and are no `Value`s in memory.
//!
//! docs/internals/json.md describes the layout.

mod value;
mod parse;
mod cbor;
mod print;
mod path;
mod change;
pub mod valkey;
#[cfg(test)]
mod tests;

pub use cbor::InvalidCbor;
pub use change::Copies;
pub use parse::ParseError;
pub use path::{Budget, Location, Path, PathError, SetMode, Target, TargetError, TooComplex};
pub use print::{Format, Output, Selection};
pub use value::{
    ArithmeticError, Array, BlockMover, Elements, FloatType, MAX_DEPTH, Members, Number, Object, Operator,
    Value, View,
};
