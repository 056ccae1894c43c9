//! `Path`: Redis' JSONPath dialect, and its legacy syntax without `$`. The dialect differs from RFC 9535.

mod syntax;
mod parse;
mod location;
mod budget;
mod patterns;
mod select;
mod target;

pub use budget::{BudgetExceeded, EvaluationBudget};
pub use location::ValueLocation;
pub use parse::PathError;
pub use target::{SetMode, SetTarget, SetTargetError};

pub(crate) use location::LocationStep;
pub(crate) use select::{BYTES_PER_STEP, MAX_RECURSION, children};

use syntax::PathStep;

#[derive(Clone, Debug)]
pub struct Path {
    steps: Vec<PathStep>,
    is_legacy: bool,
}

impl Path {
    /// Returns whether `text` uses the legacy syntax, even if it is not a valid path.
    pub fn is_legacy_text(text: &[u8]) -> bool {
        !matches!(text, b"$" | [b'$', b'.' | b'[', ..])
    }

    /// Returns whether the path uses the legacy syntax, for which commands reply with one match instead of all.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.steps.is_empty()
    }
}
