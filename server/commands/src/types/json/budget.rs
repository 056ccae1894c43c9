//! The [`EvaluationBudget`] that limits a JSON command's work across all its keys and paths.

use super::error;
use crate::common::memory_check::MemoryCheck;
use crate::common::prelude::*;
use foldhash::HashSet;
use json::{CopyMode, EvaluationBudget, Value};

/// Returns a command's budget. Commands from the master or the AOF were already accepted once, so they are unlimited.
pub(super) fn of(cx: &Cx<'_>) -> EvaluationBudget {
    if cx.session.must_obey() { EvaluationBudget::unlimited() } else { EvaluationBudget::default() }
}

/// The budget of a multi-key command. Each document raises the budget in proportion to its size, but only once, so that
/// repeating a key does not allow more work.
pub(super) struct MultiKeyBudget<'k> {
    pub budget: EvaluationBudget,
    seen: HashSet<&'k [u8]>,
}

impl<'k> MultiKeyBudget<'k> {
    pub(super) fn new(cx: &Cx<'_>) -> MultiKeyBudget<'k> {
        MultiKeyBudget { budget: of(cx), seen: HashSet::default() }
    }

    pub(super) fn with(&mut self, key: &'k [u8], document: &Value) -> &mut EvaluationBudget {
        if self.seen.insert(key) { self.budget.with(document) } else { &mut self.budget }
    }
}

/// Checks memory and charges the budget for writing a value to several matches. The normal OOM check covers the first
/// match, so only the other copies count here. They total `bytes`, and replace values totaling `freed_bytes`.
pub(super) fn pay_for_copies(
    budget: &mut EvaluationBudget,
    room: MemoryCheck<'_>,
    bytes: usize,
    freed_bytes: usize,
) -> Result<CopyMode, ReplyError> {
    let has_room = room.for_copies(bytes.saturating_sub(freed_bytes) as u64)?;
    budget.spend_bytes(bytes).map_err(error)?;
    Ok(if has_room && bytes > 0 { CopyMode::Separate } else { CopyMode::Shared })
}
