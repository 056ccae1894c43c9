//! Finds the matches of a Valkey path, depth first.

use super::Error;
use super::syntax::{ComparisonOperator, FilterExpr, FilterOperand, FilterSubject, Path, PathStep};
use crate::path::{
    BYTES_PER_STEP, BudgetExceeded, EvaluationBudget, LocationStep, MAX_RECURSION, ValueLocation, children,
};
use crate::value::{JsonValueView, Number, Value};
use foldhash::HashSet;

/// The kind of command that is evaluating the path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EvaluationPurpose {
    Read,
    /// JSON.DEL: unlike in `Read`, looking up a name in a non-object is an error.
    Delete,
    /// JSON.SET: like `Delete`, but also records missing members so that they can be created.
    Set,
}

#[derive(Default)]
pub(super) struct PathMatches<'a> {
    pub matches: Vec<(JsonValueView<'a>, Vec<LocationStep<'a>>)>,
    /// Each object that lacks the path's final member, paired with that member's name.
    pub missing: Vec<(ValueLocation, Value)>,
    /// The error that ended the search, if any. Matches found before the error are kept.
    pub error: Option<Error>,
}

impl PathMatches<'_> {
    /// Removes duplicates among the first `count` matches.
    pub(super) fn deduplicate(&mut self, count: usize) {
        if count > 1 {
            let mut seen = HashSet::default();
            let is_kept =
                self.matches.iter().enumerate().map(|(at, (_, trail))| at >= count || seen.insert(trail));
            let mut is_kept = is_kept.collect::<Vec<_>>().into_iter();
            self.matches.retain(|_| is_kept.next() == Some(true));
        }
    }
}

impl Path {
    /// Returns the matches for a read command. A legacy path without matches is an error.
    pub fn select<'a>(
        &self,
        root: &'a Value,
        budget: &mut EvaluationBudget,
    ) -> Result<Vec<JsonValueView<'a>>, Error> {
        let found = self.search(root.view(), EvaluationPurpose::Read, budget);
        match found.error {
            Some(error) if self.is_legacy || error.ends_search() => Err(error),
            _ if self.is_legacy && found.matches.is_empty() => Err(Error::NoPath),
            _ => Ok(found.matches.into_iter().map(|(value, _)| value).collect()),
        }
    }

    pub(super) fn search<'a>(
        &self,
        root: JsonValueView<'a>,
        purpose: EvaluationPurpose,
        budget: &mut EvaluationBudget,
    ) -> PathMatches<'a> {
        let mut search = PathEvaluator {
            root,
            purpose,
            is_legacy: self.is_legacy,
            budget,
            recursion: 0,
            trail: Vec::new(),
            found: PathMatches::default(),
            has_descended: false,
            distinct: 0,
        };
        search.found.error = search.follow(&self.steps, root).err();
        search.found.deduplicate(search.distinct);
        search.found
    }
}

struct PathEvaluator<'a, 'b> {
    root: JsonValueView<'a>,
    purpose: EvaluationPurpose,
    is_legacy: bool,
    budget: &'b mut EvaluationBudget,
    recursion: usize,
    /// The path from the root to the current value.
    trail: Vec<LocationStep<'a>>,
    found: PathMatches<'a>,
    /// Whether the search has passed a `..`, after which missing members are not created.
    has_descended: bool,
    /// The number of matches when the last `..` finished. Duplicates are removed only among these matches.
    distinct: usize,
}

type EvaluationResult = Result<(), Error>;

/// Ignores an error from one branch of a branching step, unless the error ends the whole search.
fn of_branch(result: EvaluationResult) -> EvaluationResult {
    result.or_else(|error| if error.ends_search() { Err(error) } else { Ok(()) })
}

impl<'a> PathEvaluator<'a, '_> {
    fn follow(&mut self, steps: &[PathStep], value: JsonValueView<'a>) -> EvaluationResult {
        self.budget.steps.spend(1)?;
        if self.recursion == MAX_RECURSION {
            return Err(BudgetExceeded::Steps.into());
        }
        let Some((step, rest)) = steps.split_first() else {
            self.budget.pay_for_match(value, &self.trail)?;
            self.found.matches.push((value, self.trail.clone()));
            return Ok(());
        };
        self.recursion += 1;
        let result = match step {
            PathStep::Containers => self.containers(steps, value),
            _ => self.take(step, rest, value),
        };
        self.recursion -= 1;
        result
    }

    fn take(&mut self, step: &PathStep, rest: &[PathStep], value: JsonValueView<'a>) -> EvaluationResult {
        match (step, value) {
            (PathStep::Name { name, is_last }, JsonValueView::Object(_)) => match self.member(value, name)? {
                Some((name, child)) => self.enter(LocationStep::Name(name), rest, child),
                None => self.note_missing(name, *is_last),
            },
            (PathStep::Names(names), JsonValueView::Object(_)) => names.iter().try_for_each(|name| {
                let member = self.member(value, name)?;
                of_branch(
                    member.map_or(Ok(()), |(name, child)| self.enter(LocationStep::Name(name), rest, child)),
                )
            }),
            (PathStep::Name { .. } | PathStep::Names(_), _) if self.purpose == EvaluationPurpose::Read => {
                Ok(())
            }
            (PathStep::Name { .. } | PathStep::Names(_), _) => Err(Error::MemberOfNonObject),
            (PathStep::Index(index), JsonValueView::Array(array)) => {
                self.element(value, from_start(*index, array.len()), rest)
            }
            // Valkey skips out-of-range indices, except that a non-negative index into an empty array is an error.
            (PathStep::Indices(indices), JsonValueView::Array(array)) => {
                self.budget.steps.spend(indices.len())?;
                let len = array.len() as i64;
                let indices = indices.iter().map(|&index| from_start(index, array.len()));
                indices
                    .filter(|&index| index >= 0 && (index < len || len == 0))
                    .try_for_each(|index| self.element(value, index, rest))
            }
            (&PathStep::Slice { start, end, step }, JsonValueView::Array(array)) => {
                let bound = |index| from_start(index, array.len()).clamp(0, array.len() as i64);
                let mut index = bound(start);
                let end = bound(end.unwrap_or(i64::MAX));
                while if step > 0 { index < end } else { index > end } {
                    of_branch(self.element(value, index, rest))?;
                    index = index.saturating_add(step);
                }
                Ok(())
            }
            (PathStep::Index(_) | PathStep::Indices(_) | PathStep::Slice { .. }, _) => Err(Error::NotArray),
            (PathStep::Children, JsonValueView::Array(_) | JsonValueView::Object(_)) => {
                children(value, |edge, child| of_branch(self.enter(edge, rest, child)))
            }
            (PathStep::Children, _) if self.is_legacy => Err(Error::InvalidPath),
            (PathStep::Children, _) => Err(Error::WildcardOfScalar),
            (PathStep::Filter(filter), _) => {
                self.passing(filter, value)?.into_iter().try_for_each(|index| match value {
                    JsonValueView::Array(_) => of_branch(self.element(value, index as i64, rest)),
                    JsonValueView::Object(_) => self.follow(rest, value),
                    _ => of_branch(self.follow(rest, value)),
                })
            }
            (PathStep::OnlyRoot, _) if !self.trail.is_empty() => Err(Error::NotAtRoot),
            (PathStep::OnlyArray(_), JsonValueView::Array(_))
            | (PathStep::OnlyRoot | PathStep::Containers, _) => self.follow(rest, value),
            (PathStep::OnlyArray(error) | PathStep::Fail(error), _) => Err(*error),
        }
    }

    /// Evaluates recursive descent. Requires: `steps` begins with `..`.
    fn containers(&mut self, steps: &[PathStep], value: JsonValueView<'a>) -> EvaluationResult {
        self.has_descended = true;
        if matches!(value, JsonValueView::Array(_) | JsonValueView::Object(_)) {
            of_branch(self.follow(&steps[1..], value))?;
            children(value, |edge, child| self.enter(edge, steps, child))?;
        }
        self.distinct = self.found.matches.len();
        Ok(())
    }

    fn member(
        &mut self,
        parent: JsonValueView<'a>,
        name: &Value,
    ) -> Result<Option<(&'a [u8], JsonValueView<'a>)>, Error> {
        self.budget.steps.spend(1 + name.memory_bytes() / BYTES_PER_STEP)?;
        let (JsonValueView::Object(object), JsonValueView::String(name)) = (parent, name.view()) else {
            return Ok(None);
        };
        Ok(object.entry(name))
    }

    fn note_missing(&mut self, name: &Value, is_last: bool) -> EvaluationResult {
        if self.purpose != EvaluationPurpose::Set || self.has_descended {
            return Ok(());
        }
        if !is_last {
            return Err(Error::NoPath);
        }
        self.budget.pay_for_match(name.view(), &self.trail)?;
        self.found.missing.push((ValueLocation::of(&self.trail), name.clone()));
        Ok(())
    }

    fn element(&mut self, array: JsonValueView<'a>, index: i64, rest: &[PathStep]) -> EvaluationResult {
        let index = usize::try_from(index).map_err(|_| Error::OutOfRange)?;
        let element = array.as_array().and_then(|array| array.get(index)).ok_or(Error::OutOfRange)?;
        self.enter(LocationStep::Index(index), rest, element)
    }

    fn enter(
        &mut self,
        edge: LocationStep<'a>,
        steps: &[PathStep],
        child: JsonValueView<'a>,
    ) -> EvaluationResult {
        self.trail.push(edge);
        let result = self.follow(steps, child);
        self.trail.pop();
        result
    }

    /// Returns the indices of the elements that pass a filter. A non-array value is treated as a one-element array. For
    /// `a || b`, the elements that pass `a` come first, regardless of their order in the array.
    fn passing(&mut self, filter: &FilterExpr, value: JsonValueView<'a>) -> Result<Vec<usize>, Error> {
        self.budget.steps.spend(1 + value.as_array().map_or(0, |array| array.len()))?;
        let mut passing = Vec::new();
        match filter {
            FilterExpr::Any(operands) => {
                let mut seen = HashSet::default();
                for operand in operands {
                    passing.extend(
                        self.passing(operand, value)?.into_iter().filter(|&index| seen.insert(index)),
                    );
                }
            }
            FilterExpr::All(operands) => {
                for (at, operand) in operands.iter().enumerate() {
                    let next = self.passing(operand, value)?;
                    if at == 0 {
                        passing = next;
                    } else {
                        let next = HashSet::from_iter(next);
                        passing.retain(|index| next.contains(index));
                    }
                }
            }
            FilterExpr::Has(_) if !matches!(value, JsonValueView::Array(_) | JsonValueView::Object(_)) => {
                return Err(Error::InvalidPath);
            }
            FilterExpr::Has(name) => {
                for (index, candidate) in candidates(value) {
                    passing.extend(self.member(candidate, name)?.map(|_| index));
                }
            }
            FilterExpr::Compare(subject, comparison, operand) => {
                let operand = self.operand(operand)?;
                for (index, candidate) in candidates(value) {
                    let subjects = self.subjects(subject, candidate, value.as_array().is_some())?;
                    self.budget
                        .steps
                        .spend(subjects.len() * (1 + operand.memory_bytes() / BYTES_PER_STEP))?;
                    if subjects.into_iter().any(|subject| compare(subject, *comparison, operand.view())) {
                        passing.push(index);
                    }
                }
            }
        }
        Ok(passing)
    }

    /// Evaluates the `@` side of a comparison for `candidate`, the value being filtered, and returns the values to
    /// compare.
    fn subjects(
        &mut self,
        subject: &FilterSubject,
        candidate: JsonValueView<'a>,
        is_element: bool,
    ) -> Result<Vec<JsonValueView<'a>>, Error> {
        let mut member = |name| Ok::<_, Error>(self.member(candidate, name)?.map(|(_, value)| value));
        let one = match subject {
            // When the filter is applied directly to an object, Valkey compares the member whose name is empty.
            FilterSubject::Current if !is_element && candidate.as_object().is_some() => member(&"".into())?,
            FilterSubject::Current => Some(candidate),
            FilterSubject::Member(name) => member(name)?,
            _ if !is_element => None,
            FilterSubject::Element(name, index) => member(name)?
                .and_then(JsonValueView::as_array)
                .and_then(|array| array.get(usize::try_from(from_start(*index, array.len())).ok()?)),
            FilterSubject::AnyElement(name) => {
                return Ok(member(name)?.and_then(JsonValueView::elements).into_iter().flatten().collect());
            }
        };
        Ok(Vec::from_iter(one))
    }

    fn operand(&mut self, operand: &FilterOperand) -> Result<Value, Error> {
        let path = match operand {
            FilterOperand::Literal(value) => return Ok(value.clone()),
            FilterOperand::Path(path) => path,
        };
        let found = path.search(self.root, EvaluationPurpose::Read, self.budget);
        match (found.error, &found.matches[..]) {
            (Some(error), _) => Err(error),
            (_, [(JsonValueView::Array(_) | JsonValueView::Object(_), _)]) => Err(Error::InvalidPath),
            (_, [(value, _)]) => Ok(value.to_value()),
            _ => Err(Error::InvalidPath),
        }
    }
}

fn candidates(value: JsonValueView<'_>) -> impl Iterator<Item = (usize, JsonValueView<'_>)> {
    let itself = value.as_array().is_none().then_some(value);
    value.elements().into_iter().flatten().chain(itself).enumerate()
}

/// Resolves a possibly negative index, which counts from the end. The result may be out of range.
pub(super) fn from_start(index: i64, len: usize) -> i64 {
    if index < 0 { index + len as i64 } else { index }
}

/// Evaluates a comparison. For values of different types, every comparison is false, even `!=`.
fn compare(left: JsonValueView, comparison: ComparisonOperator, right: JsonValueView) -> bool {
    let order = match (left, right) {
        (JsonValueView::Number(Number::Int(left)), JsonValueView::Number(Number::Int(right))) => {
            Some(left.cmp(&right))
        }
        (JsonValueView::Number(left), JsonValueView::Number(right)) => {
            left.as_f64().partial_cmp(&right.as_f64())
        }
        (JsonValueView::String(left), JsonValueView::String(right)) => Some(left.cmp(right)),
        (JsonValueView::Bool(left), JsonValueView::Bool(right)) => Some(left.cmp(&right)),
        (JsonValueView::Null, JsonValueView::Null) => return comparison == ComparisonOperator::EQUAL,
        _ => None,
    };
    order.is_some_and(|order| comparison.accepts(order))
}
