//! JSON documents for the `JSON.*` commands: a compact in-memory representation, parsing, printing, and the JSONPath
//! dialects of Redis and [Valkey](valkey). This crate does no IO.
//!
//! A [`Value`] owns a document, and a [`JsonValueView`] borrows a part of it. Start with [`Value::parse`] and [`Path::select`].
//! To modify a document, resolve a [`Path`] to [`ValueLocation`]s and call [`Value::update`]. An [`EvaluationBudget`] limits the work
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
pub use path::{
    BudgetExceeded, EvaluationBudget, Path, PathError, SetMode, SetTarget, SetTargetError, ValueLocation,
};
pub use print::{BoundedOutput, PrintOptions, SelectedValues};
pub use value::{
    ArithmeticError, ArithmeticOperator, ArrayRef, DefragPolicy, ElementIter, FloatType, JsonValueView,
    MAX_DEPTH, MemberIter, Number, ObjectRef, Value,
};
