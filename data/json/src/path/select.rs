//! Finds the matches of a path, depth first.

use super::budget::{BudgetCounter, BudgetExceeded, EvaluationBudget};
use super::patterns::PatternCache;
use super::syntax::{ComparisonOperator, FilterExpr, FilterOperand, PathStep};
use super::{LocationStep, Path, ValueLocation};
use crate::value::{JsonValueView, Value};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Comparing this many bytes costs one step of the command's budget.
pub(crate) const BYTES_PER_STEP: usize = 16;
pub(crate) const MAX_RECURSION: usize = 800;

impl Path {
    /// Returns all matches, or an empty vector if the path is [`BudgetExceeded`].
    pub fn select<'a>(&self, root: &'a Value) -> Vec<JsonValueView<'a>> {
        self.try_select(root, EvaluationBudget::default().with(root)).unwrap_or_default()
    }

    pub fn try_select<'a>(
        &self,
        root: &'a Value,
        budget: &mut EvaluationBudget,
    ) -> Result<Vec<JsonValueView<'a>>, BudgetExceeded> {
        let mut matches = Vec::new();
        Path::search(&self.steps, root, budget, false, |value, _| matches.push(value))?;
        Ok(matches)
    }

    /// Returns the first match.
    pub fn first<'a>(
        &self,
        root: &'a Value,
        budget: &mut EvaluationBudget,
    ) -> Result<Option<JsonValueView<'a>>, BudgetExceeded> {
        let mut first = None;
        Path::search(&self.steps, root, budget, false, |value, _| first = first.or(Some(value)))?;
        Ok(first)
    }

    /// Returns the locations of all matches.
    pub fn locate(
        &self,
        root: &Value,
        budget: &mut EvaluationBudget,
    ) -> Result<Vec<ValueLocation>, BudgetExceeded> {
        Path::locate_steps(&self.steps, root, budget)
    }

    pub(super) fn locate_steps(
        steps: &[PathStep],
        root: &Value,
        budget: &mut EvaluationBudget,
    ) -> Result<Vec<ValueLocation>, BudgetExceeded> {
        let mut matches = Vec::new();
        Path::search(steps, root, budget, true, |_, trail| matches.push(ValueLocation::of(trail)))?;
        Ok(matches)
    }

    fn search<'a>(
        steps: &[PathStep],
        root: &'a Value,
        budget: &mut EvaluationBudget,
        has_trail: bool,
        mut found: impl FnMut(JsonValueView<'a>, &[LocationStep<'a>]),
    ) -> Result<(), BudgetExceeded> {
        let mut search = PathEvaluator {
            root: root.view(),
            work: budget.steps,
            recursion: 0,
            trail: Vec::new(),
            has_trail,
            root_terms: BTreeMap::new(),
            values_left: budget.matches,
            patterns: budget.patterns.take(),
        };
        let result = search.follow(steps, root.view(), &mut |value, trail| {
            budget.pay_for_match(value, trail)?;
            found(value, trail);
            Ok(())
        });
        budget.steps = search.work;
        budget.patterns = search.patterns;
        result
    }
}

type MatchCallback<'f, 'a> =
    &'f mut dyn FnMut(JsonValueView<'a>, &[LocationStep<'a>]) -> Result<(), BudgetExceeded>;

struct PathEvaluator<'a> {
    root: JsonValueView<'a>,
    work: BudgetCounter,
    recursion: usize,
    /// The path from the root to the current value. Only maintained if `has_trail` is set.
    trail: Vec<LocationStep<'a>>,
    has_trail: bool,
    /// Cached results of filter terms that start with `$`, keyed by their offset in the path text.
    root_terms: BTreeMap<usize, Rc<[JsonValueView<'a>]>>,
    /// How many values a term may produce. Values cached in `root_terms` count against this limit.
    values_left: BudgetCounter,
    patterns: Option<Box<PatternCache>>,
}

impl<'a> PathEvaluator<'a> {
    fn follow(
        &mut self,
        steps: &[PathStep],
        value: JsonValueView<'a>,
        found: MatchCallback<'_, 'a>,
    ) -> Result<(), BudgetExceeded> {
        self.work.spend(1)?;
        let Some((step, rest)) = steps.split_first() else { return found(value, &self.trail) };
        match (step, value) {
            (PathStep::Name(name), _) => self.member(name, rest, value, found),
            (PathStep::Names(names), _) => {
                names.iter().try_for_each(|name| self.member(name, rest, value, found))
            }
            (PathStep::Indices(indices), JsonValueView::Array(array)) => {
                self.work.spend(indices.len())?;
                indices.iter().try_for_each(|&index| {
                    let index = from_start(index, array.len());
                    array
                        .get(index)
                        .map_or(Ok(()), |child| self.enter(LocationStep::Index(index), rest, child, found))
                })
            }
            (PathStep::Slice { start, end, step }, JsonValueView::Array(array)) => {
                let start = start.map_or(0, |start| from_start(start, array.len())).min(array.len());
                let end = end.map_or(array.len(), |end| from_start(end, array.len()));
                let elements = array.range(start..end);
                self.work.spend(elements.len())?;
                let mut chosen = (start..).zip(elements).step_by(*step);
                chosen
                    .try_for_each(|(index, child)| self.enter(LocationStep::Index(index), rest, child, found))
            }
            (PathStep::Children, _) => children(value, |edge, child| self.enter(edge, rest, child, found)),
            (PathStep::Descendants, _) => {
                self.follow(rest, value, found)?;
                children(value, |edge, child| self.enter(edge, steps, child, found))
            }
            (PathStep::Filter(filter), _) => children(value, |edge, child| {
                if self.test(filter, child)? { self.enter(edge, rest, child, found) } else { Ok(()) }
            }),
            _ => Ok(()),
        }
    }

    fn member(
        &mut self,
        name: &Value,
        rest: &[PathStep],
        parent: JsonValueView<'a>,
        found: MatchCallback<'_, 'a>,
    ) -> Result<(), BudgetExceeded> {
        self.work.spend(1 + name.memory_bytes() / BYTES_PER_STEP)?;
        let (JsonValueView::Object(object), JsonValueView::String(name)) = (parent, name.view()) else {
            return Ok(());
        };
        object
            .entry(name)
            .map_or(Ok(()), |(name, child)| self.enter(LocationStep::Name(name), rest, child, found))
    }

    fn enter(
        &mut self,
        edge: LocationStep<'a>,
        steps: &[PathStep],
        child: JsonValueView<'a>,
        found: MatchCallback<'_, 'a>,
    ) -> Result<(), BudgetExceeded> {
        if self.has_trail {
            self.trail.push(edge);
        }
        let result = self.nested(|search| search.follow(steps, child, found));
        self.trail.pop();
        result
    }

    fn nested<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<T, BudgetExceeded>,
    ) -> Result<T, BudgetExceeded> {
        if self.recursion == MAX_RECURSION {
            return Err(BudgetExceeded::Steps);
        }
        self.recursion += 1;
        let result = run(self);
        self.recursion -= 1;
        result
    }

    fn test(&mut self, filter: &FilterExpr, current: JsonValueView<'a>) -> Result<bool, BudgetExceeded> {
        self.work.spend(1)?;
        match filter {
            FilterExpr::Any(operands) | FilterExpr::All(operands) => {
                let decisive = matches!(filter, FilterExpr::Any(_));
                for operand in operands {
                    if self.nested(|search| search.test(operand, current))? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            FilterExpr::Exists(term) => self.any(term, current, &mut |_, _| Ok(true)),
            FilterExpr::Not(inner) => Ok(!self.test(inner, current)?),
            FilterExpr::Matches(left, right) => self.any(left, current, &mut |search, text| {
                search.any(right, current, &mut |search, pattern| {
                    let strings =
                        [text, pattern].into_iter().filter(|value| matches!(value, JsonValueView::String(_)));
                    search.work.spend(
                        1 + strings.map(JsonValueView::memory_bytes).sum::<usize>() / BYTES_PER_STEP,
                    )?;
                    let (Some(text), Some(pattern)) = (text.as_str(), pattern.as_str()) else {
                        return Ok(false);
                    };
                    search.patterns.get_or_insert_default().is_match(pattern, text, &mut search.work)
                })
            }),
            FilterExpr::Compare(left, comparison, right) => self.any(left, current, &mut |search, left| {
                search.any(right, current, &mut |search, right| {
                    search.work.spend(left.memory_bytes().min(right.memory_bytes()) / BYTES_PER_STEP)?;
                    Ok(compare(left, *comparison, right))
                })
            }),
        }
    }

    /// Returns whether any value of `term` satisfies `accepts`.
    fn any(
        &mut self,
        term: &FilterOperand,
        current: JsonValueView<'a>,
        accepts: &mut dyn FnMut(&mut Self, JsonValueView<'_>) -> Result<bool, BudgetExceeded>,
    ) -> Result<bool, BudgetExceeded> {
        // A `$` term's values are cached, so evaluating it again would otherwise be free if it has none. Charge a step
        // anyway, because the term is tried once for each value on the other side of the comparison.
        self.work.spend(matches!(term, FilterOperand::Root(..)).into())?;
        let mut first_accepted = |search: &mut Self, values: &[JsonValueView<'a>]| {
            values
                .iter()
                .map(|value| accepts(search, *value))
                .find(|result| *result != Ok(false))
                .unwrap_or(Ok(false))
        };
        match term {
            FilterOperand::Literal(value) => accepts(self, value.view()),
            FilterOperand::Current(steps) => {
                let (earlier, last) = self.values(steps, current)?;
                Ok(first_accepted(self, &earlier)? || first_accepted(self, last.as_slice())?)
            }
            FilterOperand::Root(steps, position) => {
                let values = self.root_values(steps, *position)?;
                first_accepted(self, &values)
            }
        }
    }

    /// Returns the values of a filter term. The last value is returned separately so that the common single-value case
    /// does not allocate.
    fn values(
        &mut self,
        steps: &[PathStep],
        start: JsonValueView<'a>,
    ) -> Result<(Vec<JsonValueView<'a>>, Option<JsonValueView<'a>>), BudgetExceeded> {
        let mut earlier = Vec::new();
        let mut last = None;
        let mut values_left = self.values_left;
        self.nested(|search| {
            search.follow(steps, start, &mut |value, _| {
                earlier.extend(last.replace(value));
                values_left.spend(1)
            })
        })?;
        Ok((earlier, last))
    }

    /// Returns the values of a filter term that starts with `$`. They do not depend on the value being filtered, so
    /// they are computed once and cached.
    fn root_values(
        &mut self,
        steps: &[PathStep],
        position: usize,
    ) -> Result<Rc<[JsonValueView<'a>]>, BudgetExceeded> {
        if let Some(values) = self.root_terms.get(&position) {
            return Ok(Rc::clone(values));
        }
        let (earlier, last) = self.values(steps, self.root)?;
        let values: Rc<[_]> = earlier.into_iter().chain(last).collect();
        self.values_left.spend(values.len())?;
        self.root_terms.insert(position, Rc::clone(&values));
        Ok(values)
    }
}

/// Resolves a possibly negative index. An index before the start is clamped to 0.
fn from_start(index: i64, len: usize) -> usize {
    usize::try_from(index).unwrap_or_else(|_| len.saturating_sub(index.unsigned_abs() as usize))
}

pub(crate) fn children<'a, E>(
    parent: JsonValueView<'a>,
    mut visit: impl FnMut(LocationStep<'a>, JsonValueView<'a>) -> Result<(), E>,
) -> Result<(), E> {
    match parent {
        JsonValueView::Array(array) => {
            array.iter().enumerate().try_for_each(|(at, child)| visit(LocationStep::Index(at), child))
        }
        JsonValueView::Object(object) => {
            object.iter().try_for_each(|(name, child)| visit(LocationStep::Name(name), child))
        }
        _ => Ok(()),
    }
}

fn compare(left: JsonValueView, comparison: ComparisonOperator, right: JsonValueView) -> bool {
    let order = match (left, right) {
        (JsonValueView::Number(left), JsonValueView::Number(right)) => left.compare(right),
        (JsonValueView::String(left), JsonValueView::String(right)) => Some(left.cmp(right)),
        (JsonValueView::Bool(left), JsonValueView::Bool(right)) => Some(left.cmp(&right)),
        (JsonValueView::Null, JsonValueView::Null) => Some(Ordering::Equal),
        _ => None,
    };
    match comparison {
        ComparisonOperator::Equal => order.map_or_else(|| left == right, Ordering::is_eq),
        ComparisonOperator::Less => order.is_some_and(Ordering::is_lt),
        ComparisonOperator::LessOrEqual => order.is_some_and(Ordering::is_le),
        ComparisonOperator::Greater => order.is_some_and(Ordering::is_gt),
        ComparisonOperator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
    }
}
