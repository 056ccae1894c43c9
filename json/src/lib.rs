//! JSON documents for the `JSON.*` commands: a compact in-memory representation, parsing, printing, and the JSONPath
//! dialects of Redis and [Valkey](valkey). This crate does no IO.
//!
//! A [`Value`] owns a document, and a [`View`] borrows a part of it. Start with [`Value::parse`] and [`Path::select`].
//! To modify a document, resolve a [`Path`] to [`Location`]s and call [`Value::update`]. A [`Budget`] limits the work
//! per command.
//!
//! Lookups return views instead of references because numeric arrays are packed: their elements are not stored as
//! `Value`s.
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
pub use change::CopyMode;
pub use parse::ParseError;
pub use path::{Budget, Location, Path, PathError, SetMode, Target, TargetError, TooComplex};
pub use print::{BoundedOutput, Format, SelectedValues};
pub use value::{
    ArithmeticError, Array, DefragPolicy, Elements, FloatType, MAX_DEPTH, Members, Number, Object, Operator,
    Value, View,
};
