//! `EvaluationBudget`: limits the total cost of evaluating the paths of one command.
//!
//! A limit is needed because the number of matches can grow exponentially with the length of a path, as in `$..*..*..*`
//! or `$[0,0][0,0]…`. It covers the whole command because a command can repeat a path or a key. The budget is a
//! constant plus a multiple of the size of the documents.

use super::LocationStep;
use super::patterns::PatternCache;
use crate::value::{JsonValueView, MAX_DEPTH, Value};

const BASE_STEPS: usize = 1 << 23;
const BASE_MATCHES: usize = 1 << 20;
const BASE_BYTES: usize = 256 << 20;
const STEPS_PER_BYTE: usize = 32;
/// Deep matches cost more: each costs `1 + depth / LEVELS_PER_MATCH` from the match budget.
const LEVELS_PER_MATCH: usize = 8;

/// The error returned when a command exhausts its budget. The variant names the limit that was reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BudgetExceeded {
    #[error(
        "ERR the path has too many matches, or takes too many steps: the limit of steps per command is reached"
    )]
    Steps,
    #[error(
        "ERR the path has too many matches, or takes too many steps: the limit of matches per command is reached"
    )]
    Matches,
    #[error(
        "ERR the path has too many matches, or takes too many steps: the limit of bytes per command is reached"
    )]
    Bytes,
}

/// The unspent amount of one limit, and the error to return when it runs out.
#[derive(Clone, Copy)]
pub(crate) struct BudgetCounter {
    left: usize,
    limit: BudgetExceeded,
}

impl BudgetCounter {
    #[inline]
    pub(crate) fn spend(&mut self, amount: usize) -> Result<(), BudgetExceeded> {
        self.left = self.left.checked_sub(amount).ok_or(self.limit)?;
        Ok(())
    }
}

/// The steps, matches and bytes that a command may still spend on evaluating paths.
pub struct EvaluationBudget {
    /// One step is roughly the cost of visiting one value.
    pub(crate) steps: BudgetCounter,
    pub(crate) matches: BudgetCounter,
    /// Covers the size of the matches, and any copies or output produced from them.
    bytes: BudgetCounter,
    pub(super) patterns: Option<Box<PatternCache>>,
}

impl Default for EvaluationBudget {
    fn default() -> EvaluationBudget {
        EvaluationBudget::new(BASE_STEPS, BASE_MATCHES, BASE_BYTES)
    }
}

impl EvaluationBudget {
    fn new(steps: usize, matches: usize, bytes: usize) -> EvaluationBudget {
        EvaluationBudget {
            steps: BudgetCounter { left: steps, limit: BudgetExceeded::Steps },
            matches: BudgetCounter { left: matches, limit: BudgetExceeded::Matches },
            bytes: BudgetCounter { left: bytes, limit: BudgetExceeded::Bytes },
            patterns: None,
        }
    }

    /// Returns an unlimited budget, for replaying a command that another server has already accepted.
    pub fn unlimited() -> EvaluationBudget {
        EvaluationBudget::new(usize::MAX, usize::MAX, usize::MAX)
    }

    /// Increases the budget in proportion to the size of `document`. Call at most once per document.
    pub fn with(&mut self, document: &Value) -> &mut EvaluationBudget {
        let size = document.view().memory_bytes();
        for (part, factor) in
            [(&mut self.steps, STEPS_PER_BYTE), (&mut self.matches, 1), (&mut self.bytes, MAX_DEPTH)]
        {
            part.left = part.left.saturating_add(size.saturating_mul(factor));
        }
        self
    }

    #[inline]
    pub(crate) fn pay_for_match(
        &mut self,
        value: JsonValueView<'_>,
        trail: &[LocationStep<'_>],
    ) -> Result<(), BudgetExceeded> {
        self.matches.spend(1 + trail.len() / LEVELS_PER_MATCH)?;
        self.spend_bytes(value.memory_bytes() + trail.iter().map(LocationStep::bytes).sum::<usize>())
    }

    /// Charges the budget for bytes that the command reads, copies or prints.
    #[inline]
    pub fn spend_bytes(&mut self, bytes: usize) -> Result<(), BudgetExceeded> {
        self.bytes.spend(bytes)
    }
}
