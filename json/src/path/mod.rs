//! `Path`: the JSONPath of Redis, and its older dialect without `$`. It is not that of RFC 9535.

mod syntax;
mod parse;
mod select;

pub use parse::PathError;
pub use select::{Location, TooComplex};

use syntax::Step;

#[derive(Clone, Debug)]
pub struct Path {
    steps: Vec<Step>,
    is_legacy: bool,
    /// The length of the text, which bounds the work for each value.
    text_len: usize,
}

impl Path {
    /// Returns whether the path has the older dialect. Commands then reply with one match instead of all.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.steps.is_empty()
    }
}
