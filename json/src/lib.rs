//! JSON documents: compact values, their text, and the paths of Redis. There is no IO.
//!
//! A [`Value`] owns a document, and a [`View`] borrows a part of it. [`Path::select`] and [`Value::elements`] return views
//! instead of references, because the numbers of an array are packed, and are no `Value`s in memory.
//!
//! docs/internals/json.md describes the layout.

mod value;
mod parse;
mod print;
mod path;

pub use parse::ParseError;
pub use path::{Location, Path, PathError, TooComplex};
pub use print::Format;
pub use value::{Array, Elements, FloatType, MAX_DEPTH, Members, Number, Object, Value, View};
