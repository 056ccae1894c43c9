//! Determines where JSON.SET writes: to the matches of a path or, if there are none, to a new object member.

use super::syntax::Step;
use super::{Budget, Location, Path, TooComplex};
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
pub enum Target {
    /// Existing values to replace.
    Matches(Vec<Location>),
    /// An object member to create.
    NewMember(Location),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TargetError {
    #[error(transparent)]
    TooComplex(#[from] TooComplex),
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
        budget: &mut Budget,
    ) -> Result<Option<Target>, TargetError> {
        let matches = self.locate(root, budget)?;
        let is_present = !matches.is_empty();
        match mode {
            SetMode::Always | SetMode::IfPresent if is_present => return Ok(Some(Target::Matches(matches))),
            SetMode::IfPresent => return Ok(None),
            _ => {}
        }
        let is_static = |step: &Step| {
            matches!(step, Step::Name(_)) || matches!(step, Step::Indices(all) if all.len() == 1)
        };
        if !self.steps.iter().all(is_static) {
            return Err(TargetError::NotStatic);
        }
        if is_present {
            return Ok(None);
        }
        let Some((Step::Name(name), to_parent)) = self.steps.split_last() else {
            return Err(TargetError::OutOfRange);
        };
        Ok(Path::locate_steps(to_parent, root, budget)?.pop().map(|mut location| {
            location.0.push(name.clone());
            Target::NewMember(location)
        }))
    }
}
