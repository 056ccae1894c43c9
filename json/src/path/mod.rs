//! `Path`: the JSONPath of Redis, and its older dialect without `$`. It is not that of RFC 9535.

mod syntax;
mod parse;
mod location;
mod budget;
mod patterns;
mod select;
mod target;

pub use budget::{Budget, TooComplex};
pub use location::Location;
pub use parse::PathError;
pub use target::{SetMode, Target, TargetError};

pub(crate) use location::Edge;
pub(crate) use select::{BYTES_PER_STEP, MAX_RECURSION, children};

use syntax::Step;

#[derive(Clone, Debug)]
pub struct Path {
    steps: Vec<Step>,
    is_legacy: bool,
}

impl Path {
    /// Returns whether this text has the older dialect, even if it is no valid path.
    pub fn is_legacy_text(text: &[u8]) -> bool {
        !matches!(text, b"$" | [b'$', b'.' | b'[', ..])
    }

    /// Returns whether the path has the older dialect. Commands then reply with one match instead of all.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.steps.is_empty()
    }
}
