//! Determines where JSON.SET writes: to the matches of a path or, if there are none, to a new object member.

use super::syntax::PathStep;
use super::{BudgetExceeded, EvaluationBudget, Path, ValueLocation};
use crate::value::Value;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetMode {
    Always,
    /// NX.
    IfMissing,
    /// XX.
    IfPresent,
}

#[derive(Clone, Debug)]
pub enum SetTarget {
    /// Existing values to replace.
    Matches(Vec<ValueLocation>),
    /// An object member to create.
    NewMember(ValueLocation),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SetTargetError {
    #[error(transparent)]
    TooComplex(#[from] BudgetExceeded),
    /// The path can match several values, so the location of the new member is ambiguous.
    #[error("Err wrong static path")]
    NotStatic,
    #[error("ERR array index out of range")]
    OutOfRange,
}

impl Path {
    /// Returns where JSON.SET should write, or `None` if there is nothing to write.
    pub fn target(
        &self,
        root: &Value,
        mode: SetMode,
        budget: &mut EvaluationBudget,
    ) -> Result<Option<SetTarget>, SetTargetError> {
        let matches = self.locate(root, budget)?;
        let is_present = !matches.is_empty();
        match mode {
            SetMode::Always | SetMode::IfPresent if is_present => {
                return Ok(Some(SetTarget::Matches(matches)));
            }
            SetMode::IfPresent => return Ok(None),
            _ => {}
        }
        let is_static = |step: &PathStep| {
            matches!(step, PathStep::Name(_)) || matches!(step, PathStep::Indices(all) if all.len() == 1)
        };
        if !self.steps.iter().all(is_static) {
            return Err(SetTargetError::NotStatic);
        }
        if is_present {
            return Ok(None);
        }
        let Some((PathStep::Name(name), to_parent)) = self.steps.split_last() else {
            return Err(SetTargetError::OutOfRange);
        };
        Ok(Path::locate_steps(to_parent, root, budget)?.pop().map(|mut location| {
            location.0.push(name.clone());
            SetTarget::NewMember(location)
        }))
    }
}
