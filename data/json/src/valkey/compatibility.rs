//! Predicts whether a write produces the same document in Redis as in Valkey, without applying it.

use super::edit::DocumentEdit;
use super::syntax::{self, PathStep};
use super::write::{self, WriteCommand, WriteOperation, WritePlan};
use crate::path::{EvaluationBudget, Path, SetTarget, ValueLocation};
use crate::value::{ArithmeticOperator, JsonValueView, Value};

/// The longest path that Valkey accepts.
const MAX_PATH_BYTES: usize = 128 << 10;

/// How closely the result of a write in Redis matches its result in Valkey. Ordered from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RedisCompatibility {
    /// The resulting documents may differ.
    None,
    /// The documents are equal, except possibly for the order of object members.
    ExceptOrder,
    Full,
}

impl WriteCommand<'_> {
    /// Compares the results of this write in Redis and Valkey.
    ///
    /// Requires: `plan` was made from this write and `root`, and has not been applied.
    pub fn agreement(
        &self,
        plan: &WritePlan,
        root: &Value,
        budget: &mut EvaluationBudget,
    ) -> RedisCompatibility {
        if !is_within_limits(self.path) || self.has_same_values(plan, root, budget) != Some(true) {
            return RedisCompatibility::None;
        }
        let keeps_order = plan.edits.0.iter().all(|(at, edit)| edit.keeps_order_in_redis(root, at));
        if keeps_order { RedisCompatibility::Full } else { RedisCompatibility::ExceptOrder }
    }

    /// Returns whether Redis would produce the same values, or `None` if it would reject the write.
    fn has_same_values(&self, plan: &WritePlan, root: &Value, budget: &mut EvaluationBudget) -> Option<bool> {
        let path = Path::parse(self.path).ok()?;
        if let WriteOperation::Set(text, mode) = self.operation {
            let depth = Value::parse(text).ok()?.view().depth();
            let has_room = plan.edits.0.iter().all(|(at, _)| at.has_room_for(depth));
            let is_same = match (path.target(root, mode, budget).ok()?, &plan.edits.0[..]) {
                (None, edits) => edits.is_empty(),
                (Some(SetTarget::NewMember(location)), [(at, DocumentEdit::Add(_))]) => location == *at,
                (Some(SetTarget::NewMember(_)), _) => false,
                (Some(SetTarget::Matches(all)), edits) => {
                    edits.len() == all.len() && plan.has_matches(all) && !plan.has_nested_matches()
                }
            };
            return Some(has_room && is_same);
        }
        if !plan.has_matches(path.locate(root, budget).ok()?) {
            return Some(false);
        }
        let mut values = plan.locations.iter().filter_map(|location| root.at(location));
        let mut calculates = |operator, operand| {
            values.by_ref().zip(&plan.results).all(|(old, new)| match (old, new) {
                (JsonValueView::Number(old), Some(new)) => {
                    old.apply(operator, operand).is_ok_and(|own| *new == own.into())
                }
                _ => true,
            })
        };
        Some(match &self.operation {
            WriteOperation::Add(addend) => calculates(ArithmeticOperator::Add, *addend),
            WriteOperation::Multiply(factor) => calculates(ArithmeticOperator::Multiply, *factor),
            WriteOperation::Delete => {
                plan.locations.iter().all(|at| at.depth() > 0)
                    && !ValueLocation::empty_the_root(&plan.locations, root)
            }
            WriteOperation::Clear => {
                !plan.has_nested_matches() && values.all(|value| value.cleared() == write::cleared(value))
            }
            WriteOperation::AppendText(text) => {
                !Value::parse(text).ok()?.as_str()?.contains('\0')
                    && plan.edits.0.iter().all(|(_, edit)| matches!(edit, DocumentEdit::Append(_)))
            }
            WriteOperation::Insert(index, texts) => {
                let depths = texts.iter().map(|text| Some(1 + Value::parse(text).ok()?.view().depth()));
                let depth = depths.collect::<Option<Vec<_>>>()?.into_iter().max()?;
                let is_from_end = index.is_some_and(|index| index < 0);
                plan.edits.0.iter().all(|(at, _)| at.has_room_for(depth))
                    && !plan.has_nested_arrays()
                    && !(is_from_end
                        && values.filter_map(JsonValueView::as_array).any(|array| array.is_empty()))
            }
            WriteOperation::Trim(start, stop) => {
                !plan.has_nested_arrays()
                    && values
                        .filter_map(JsonValueView::as_array)
                        .all(|array| array.trimmed(*start, *stop) == write::kept(*start, *stop, array.len()))
            }
            WriteOperation::Pop(_) => !plan.has_nested_arrays(),
            WriteOperation::Toggle | WriteOperation::Set(..) => true,
        })
    }
}

impl WritePlan {
    /// Returns whether the writes of one JSON.MSET to the same document could affect each other. Redis resolves all
    /// paths before the first write, whereas Valkey resolves each path after the preceding writes.
    pub fn may_interfere<'a>(plans: impl Iterator<Item = (&'a WriteCommand<'a>, &'a WritePlan)>) -> bool {
        let mut places = Vec::new();
        for (write, plan) in plans {
            if plan.edits.is_empty() || syntax::Path::parse(write.path).steps.iter().any(PathStep::branches) {
                return true;
            }
            places.extend(plan.edits.0.iter().map(|(at, _)| at));
        }
        are_nested(places)
    }

    fn has_matches(&self, mut others: Vec<ValueLocation>) -> bool {
        let mut own: Vec<_> = self.locations.iter().collect();
        own.sort_by(|left, right| left.change_order(right));
        others.sort_by(ValueLocation::change_order);
        own.into_iter().eq(&others)
    }

    fn has_nested_matches(&self) -> bool {
        are_nested(self.locations.iter().collect())
    }

    /// Returns whether one edited array is nested inside another. The result is then unpredictable: Valkey keeps raw
    /// pointers to its matches, and editing the outer array can move the inner array before that is changed.
    fn has_nested_arrays(&self) -> bool {
        are_nested(self.edits.0.iter().map(|(at, _)| at).collect())
    }
}

/// Returns whether any location is equal to, or nested inside, another.
fn are_nested(mut locations: Vec<&ValueLocation>) -> bool {
    locations.sort_by(|left, right| left.change_order(right));
    locations.windows(2).any(|two| two[0].0.starts_with(&two[1].0))
}

/// Returns whether a path is certain to stay within Valkey's limits. Valkey allows 20 `..` steps, but counts a step
/// again for each branch that reaches it, so any `..` after a branching step is assumed to exceed the limit.
fn is_within_limits(path: &[u8]) -> bool {
    let steps = syntax::Path::parse(path).steps;
    let mut within_branches = steps.iter().skip_while(|step| !step.branches()).skip(1);
    path.len() <= MAX_PATH_BYTES && !within_branches.any(|step| matches!(step, PathStep::Containers))
}
