//! Finds the matches of a Valkey path, depth first.

use super::Error;
use super::syntax::{Comparison, Filter, FilterSubject, Operand, Path, Step};
use crate::path::{BYTES_PER_STEP, Budget, Location, LocationStep, MAX_RECURSION, TooComplex, children};
use crate::value::{Number, Value, View};
use foldhash::HashSet;

/// The kind of command that is evaluating the path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchMode {
    Read,
    /// JSON.DEL: unlike in `Read`, looking up a name in a non-object is an error.
    Delete,
    /// JSON.SET: like `Delete`, but also records missing members so that they can be created.
    Set,
}

#[derive(Default)]
pub(super) struct SearchMatches<'a> {
    pub matches: Vec<(View<'a>, Vec<LocationStep<'a>>)>,
    /// Each object that lacks the path's final member, paired with that member's name.
    pub missing: Vec<(Location, Value)>,
    /// The error that ended the search, if any. Matches found before the error are kept.
    pub error: Option<Error>,
}

impl SearchMatches<'_> {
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
    pub fn select<'a>(&self, root: &'a Value, budget: &mut Budget) -> Result<Vec<View<'a>>, Error> {
        let found = self.search(root.view(), SearchMode::Read, budget);
        match found.error {
            Some(error) if self.is_legacy || error.ends_search() => Err(error),
            _ if self.is_legacy && found.matches.is_empty() => Err(Error::NoPath),
            _ => Ok(found.matches.into_iter().map(|(value, _)| value).collect()),
        }
    }

    pub(super) fn search<'a>(
        &self,
        root: View<'a>,
        purpose: SearchMode,
        budget: &mut Budget,
    ) -> SearchMatches<'a> {
        let mut search = PathEvaluator {
            root,
            purpose,
            is_legacy: self.is_legacy,
            budget,
            recursion: 0,
            trail: Vec::new(),
            found: SearchMatches::default(),
            has_descended: false,
            distinct: 0,
        };
        search.found.error = search.follow(&self.steps, root).err();
        search.found.deduplicate(search.distinct);
        search.found
    }
}

struct PathEvaluator<'a, 'b> {
    root: View<'a>,
    purpose: SearchMode,
    is_legacy: bool,
    budget: &'b mut Budget,
    recursion: usize,
    /// The path from the root to the current value.
    trail: Vec<LocationStep<'a>>,
    found: SearchMatches<'a>,
    /// Whether the search has passed a `..`, after which missing members are not created.
    has_descended: bool,
    /// The number of matches when the last `..` finished. Duplicates are removed only among these matches.
    distinct: usize,
}

type SearchResult = Result<(), Error>;

/// Ignores an error from one branch of a branching step, unless the error ends the whole search.
fn of_branch(result: SearchResult) -> SearchResult {
    result.or_else(|error| if error.ends_search() { Err(error) } else { Ok(()) })
}

impl<'a> PathEvaluator<'a, '_> {
    fn follow(&mut self, steps: &[Step], value: View<'a>) -> SearchResult {
        self.budget.steps.spend(1)?;
        if self.recursion == MAX_RECURSION {
            return Err(TooComplex::Steps.into());
        }
        let Some((step, rest)) = steps.split_first() else {
            self.budget.pay_for_match(value, &self.trail)?;
            self.found.matches.push((value, self.trail.clone()));
            return Ok(());
        };
        self.recursion += 1;
        let result = match step {
            Step::Containers => self.containers(steps, value),
            _ => self.take(step, rest, value),
        };
        self.recursion -= 1;
        result
    }

    fn take(&mut self, step: &Step, rest: &[Step], value: View<'a>) -> SearchResult {
        match (step, value) {
            (Step::Name { name, is_last }, View::Object(_)) => match self.member(value, name)? {
                Some((name, child)) => self.enter(LocationStep::Name(name), rest, child),
                None => self.note_missing(name, *is_last),
            },
            (Step::Names(names), View::Object(_)) => names.iter().try_for_each(|name| {
                let member = self.member(value, name)?;
                of_branch(
                    member.map_or(Ok(()), |(name, child)| self.enter(LocationStep::Name(name), rest, child)),
                )
            }),
            (Step::Name { .. } | Step::Names(_), _) if self.purpose == SearchMode::Read => Ok(()),
            (Step::Name { .. } | Step::Names(_), _) => Err(Error::MemberOfNonObject),
            (Step::Index(index), View::Array(array)) => {
                self.element(value, from_start(*index, array.len()), rest)
            }
            // Valkey skips out-of-range indices, except that a non-negative index into an empty array is an error.
            (Step::Indices(indices), View::Array(array)) => {
                self.budget.steps.spend(indices.len())?;
                let len = array.len() as i64;
                let indices = indices.iter().map(|&index| from_start(index, array.len()));
                indices
                    .filter(|&index| index >= 0 && (index < len || len == 0))
                    .try_for_each(|index| self.element(value, index, rest))
            }
            (&Step::Slice { start, end, step }, View::Array(array)) => {
                let bound = |index| from_start(index, array.len()).clamp(0, array.len() as i64);
                let mut index = bound(start);
                let end = bound(end.unwrap_or(i64::MAX));
                while if step > 0 { index < end } else { index > end } {
                    of_branch(self.element(value, index, rest))?;
                    index = index.saturating_add(step);
                }
                Ok(())
            }
            (Step::Index(_) | Step::Indices(_) | Step::Slice { .. }, _) => Err(Error::NotArray),
            (Step::Children, View::Array(_) | View::Object(_)) => {
                children(value, |edge, child| of_branch(self.enter(edge, rest, child)))
            }
            (Step::Children, _) if self.is_legacy => Err(Error::InvalidPath),
            (Step::Children, _) => Err(Error::WildcardOfScalar),
            (Step::Filter(filter), _) => {
                self.passing(filter, value)?.into_iter().try_for_each(|index| match value {
                    View::Array(_) => of_branch(self.element(value, index as i64, rest)),
                    View::Object(_) => self.follow(rest, value),
                    _ => of_branch(self.follow(rest, value)),
                })
            }
            (Step::OnlyRoot, _) if !self.trail.is_empty() => Err(Error::NotAtRoot),
            (Step::OnlyArray(_), View::Array(_)) | (Step::OnlyRoot | Step::Containers, _) => {
                self.follow(rest, value)
            }
            (Step::OnlyArray(error) | Step::Fail(error), _) => Err(*error),
        }
    }

    /// Evaluates recursive descent. Requires: `steps` begins with `..`.
    fn containers(&mut self, steps: &[Step], value: View<'a>) -> SearchResult {
        self.has_descended = true;
        if matches!(value, View::Array(_) | View::Object(_)) {
            of_branch(self.follow(&steps[1..], value))?;
            children(value, |edge, child| self.enter(edge, steps, child))?;
        }
        self.distinct = self.found.matches.len();
        Ok(())
    }

    fn member(&mut self, parent: View<'a>, name: &Value) -> Result<Option<(&'a [u8], View<'a>)>, Error> {
        self.budget.steps.spend(1 + name.memory_bytes() / BYTES_PER_STEP)?;
        let (View::Object(object), View::String(name)) = (parent, name.view()) else { return Ok(None) };
        Ok(object.entry(name))
    }

    fn note_missing(&mut self, name: &Value, is_last: bool) -> SearchResult {
        if self.purpose != SearchMode::Set || self.has_descended {
            return Ok(());
        }
        if !is_last {
            return Err(Error::NoPath);
        }
        self.budget.pay_for_match(name.view(), &self.trail)?;
        self.found.missing.push((Location::of(&self.trail), name.clone()));
        Ok(())
    }

    fn element(&mut self, array: View<'a>, index: i64, rest: &[Step]) -> SearchResult {
        let index = usize::try_from(index).map_err(|_| Error::OutOfRange)?;
        let element = array.as_array().and_then(|array| array.get(index)).ok_or(Error::OutOfRange)?;
        self.enter(LocationStep::Index(index), rest, element)
    }

    fn enter(&mut self, edge: LocationStep<'a>, steps: &[Step], child: View<'a>) -> SearchResult {
        self.trail.push(edge);
        let result = self.follow(steps, child);
        self.trail.pop();
        result
    }

    /// Returns the indices of the elements that pass a filter. A non-array value is treated as a one-element array. For
    /// `a || b`, the elements that pass `a` come first, regardless of their order in the array.
    fn passing(&mut self, filter: &Filter, value: View<'a>) -> Result<Vec<usize>, Error> {
        self.budget.steps.spend(1 + value.as_array().map_or(0, |array| array.len()))?;
        let mut passing = Vec::new();
        match filter {
            Filter::Any(operands) => {
                let mut seen = HashSet::default();
                for operand in operands {
                    passing.extend(
                        self.passing(operand, value)?.into_iter().filter(|&index| seen.insert(index)),
                    );
                }
            }
            Filter::All(operands) => {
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
            Filter::Has(_) if !matches!(value, View::Array(_) | View::Object(_)) => {
                return Err(Error::InvalidPath);
            }
            Filter::Has(name) => {
                for (index, candidate) in candidates(value) {
                    passing.extend(self.member(candidate, name)?.map(|_| index));
                }
            }
            Filter::Compare(subject, comparison, operand) => {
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
        candidate: View<'a>,
        is_element: bool,
    ) -> Result<Vec<View<'a>>, Error> {
        let mut member = |name| Ok::<_, Error>(self.member(candidate, name)?.map(|(_, value)| value));
        let one = match subject {
            // When the filter is applied directly to an object, Valkey compares the member whose name is empty.
            FilterSubject::Current if !is_element && candidate.as_object().is_some() => member(&"".into())?,
            FilterSubject::Current => Some(candidate),
            FilterSubject::Member(name) => member(name)?,
            _ if !is_element => None,
            FilterSubject::Element(name, index) => member(name)?
                .and_then(View::as_array)
                .and_then(|array| array.get(usize::try_from(from_start(*index, array.len())).ok()?)),
            FilterSubject::AnyElement(name) => {
                return Ok(member(name)?.and_then(View::elements).into_iter().flatten().collect());
            }
        };
        Ok(Vec::from_iter(one))
    }

    fn operand(&mut self, operand: &Operand) -> Result<Value, Error> {
        let path = match operand {
            Operand::Literal(value) => return Ok(value.clone()),
            Operand::Path(path) => path,
        };
        let found = path.search(self.root, SearchMode::Read, self.budget);
        match (found.error, &found.matches[..]) {
            (Some(error), _) => Err(error),
            (_, [(View::Array(_) | View::Object(_), _)]) => Err(Error::InvalidPath),
            (_, [(value, _)]) => Ok(value.to_value()),
            _ => Err(Error::InvalidPath),
        }
    }
}

fn candidates(value: View<'_>) -> impl Iterator<Item = (usize, View<'_>)> {
    let itself = value.as_array().is_none().then_some(value);
    value.elements().into_iter().flatten().chain(itself).enumerate()
}

/// Resolves a possibly negative index, which counts from the end. The result may be out of range.
pub(super) fn from_start(index: i64, len: usize) -> i64 {
    if index < 0 { index + len as i64 } else { index }
}

/// Evaluates a comparison. For values of different types, every comparison is false, even `!=`.
fn compare(left: View, comparison: Comparison, right: View) -> bool {
    let order = match (left, right) {
        (View::Number(Number::Int(left)), View::Number(Number::Int(right))) => Some(left.cmp(&right)),
        (View::Number(left), View::Number(right)) => left.as_f64().partial_cmp(&right.as_f64()),
        (View::String(left), View::String(right)) => Some(left.cmp(right)),
        (View::Bool(left), View::Bool(right)) => Some(left.cmp(&right)),
        (View::Null, View::Null) => return comparison == Comparison::EQUAL,
        _ => None,
    };
    order.is_some_and(|order| comparison.accepts(order))
}
