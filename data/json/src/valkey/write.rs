//! Computes the edits and results of a write, with Valkey's semantics.

use super::edit::{DocumentEdit, EditList};
use super::select::{EvaluationPurpose, from_start};
use super::syntax::Path;
use super::{Error, pointer};
use crate::parse::MAX_STORED_DEPTH;
use crate::path::{EvaluationBudget, SetMode, ValueLocation};
use crate::value::{ArithmeticOperator, JsonValueView, MAX_DEPTH, Number, Value};
use std::ops::Range;

/// The magnitude below which a whole floating-point sum becomes an integer. Valkey formats results with 17 significant
/// digits, so it prints smaller whole numbers without an exponent, and they read back as integers.
const PLAIN_DIGITS_LIMIT: f64 = 1e17;
/// 2 to the power of 63.
const INTEGER_LIMIT: f64 = -(i64::MIN as f64);

/// A write command without its key. Values are kept as unparsed text, because path errors take precedence over value
/// errors.
#[derive(Clone, Debug)]
pub struct WriteCommand<'a> {
    pub path: &'a [u8],
    pub operation: WriteOperation<'a>,
}

#[derive(Clone, Debug)]
pub enum WriteOperation<'a> {
    Set(&'a [u8], SetMode),
    Delete,
    Clear,
    Add(Number),
    Multiply(Number),
    Toggle,
    AppendText(&'a [u8]),
    /// Inserts values before the given index, or appends them if the index is `None`.
    Insert(Option<i64>, Vec<&'a [u8]>),
    Pop(i64),
    Trim(i64, i64),
}

/// Selects the limits for a write, depending on whether it comes from a client or is replayed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitMode {
    OfClients,
    /// For replaying a write that Valkey has already executed. The write must either produce the same result here or
    /// fail.
    OfReplay,
}

/// The edits that a write will make, and the results for its reply.
#[derive(Debug, Default)]
pub struct WritePlan {
    pub edits: EditList,
    /// For each match: the new number, boolean or length, or the removed element. `None` if the match has the wrong
    /// type.
    pub results: Vec<Option<Value>>,
    /// The number of values that are deleted or cleared.
    pub count: usize,
    /// Whether the write was skipped because its NX or XX condition was not met.
    pub is_prevented: bool,
    pub is_legacy: bool,
    /// The matches, without duplicates.
    pub(super) locations: Vec<ValueLocation>,
}

impl LimitMode {
    fn max_depth(self) -> usize {
        if self == LimitMode::OfClients { MAX_DEPTH } else { MAX_STORED_DEPTH }
    }

    /// Parses a value that will be stored at nesting level `depth`. As in Valkey, a NUL byte terminates the text.
    pub fn parse(self, text: &[u8], depth: usize) -> Result<Value, Error> {
        let parse = |text| Value::parse_within(text, self.max_depth().saturating_sub(depth));
        let value = parse(text).or_else(|error| match text.iter().position(|&byte| byte == 0) {
            Some(end) => parse(&text[..end]),
            None => Err(error),
        });
        match value {
            Ok(value) if depth <= self.max_depth() => Ok(value),
            Err(error) if !error.is_too_deep() => Err(Error::InvalidJson),
            _ => Err(Error::DocumentTooDeep),
        }
    }
}

impl WriteCommand<'_> {
    /// Computes the write's edits and results without modifying the document.
    ///
    /// Requires: for JSON.SET and JSON.DEL, the path is not the [root](Path::is_root).
    pub fn plan(
        &self,
        root: &Value,
        limits: LimitMode,
        budget: &mut EvaluationBudget,
    ) -> Result<WritePlan, Error> {
        let path = Path::parse(self.path);
        let purpose = match self.operation {
            WriteOperation::Set(..) => EvaluationPurpose::Set,
            WriteOperation::Delete => EvaluationPurpose::Delete,
            _ => EvaluationPurpose::Read,
        };
        let mut found = path.search(root.view(), purpose, budget);
        // JSON.TOGGLE handles path errors like a read command.
        let is_lenient = matches!(self.operation, WriteOperation::Toggle) && !path.is_legacy;
        if let Some(error) = found.error.filter(|error| !is_lenient || error.ends_search()) {
            return Err(error);
        }
        found.deduplicate(found.matches.len());
        let (values, locations): (Vec<_>, _) =
            found.matches.iter().map(|(value, trail)| (*value, ValueLocation::of(trail))).unzip();
        let mut plan = WritePlan { is_legacy: path.is_legacy, locations, ..WritePlan::default() };
        match self.operation {
            WriteOperation::Set(text, mode) => plan.set(root, found.missing, (text, mode), limits, budget)?,
            WriteOperation::Delete => plan.delete(),
            WriteOperation::Clear => plan.clear(&values),
            _ => plan.change_each(&self.operation, &values, limits)?,
        }
        Ok(plan)
    }
}

impl WritePlan {
    fn set(
        &mut self,
        root: &Value,
        mut missing: Vec<(ValueLocation, Value)>,
        (text, mode): (&[u8], SetMode),
        limits: LimitMode,
        budget: &mut EvaluationBudget,
    ) -> Result<(), Error> {
        self.is_prevented = match mode {
            SetMode::Always => false,
            SetMode::IfMissing => !self.locations.is_empty(),
            SetMode::IfPresent => !missing.is_empty(),
        };
        if self.is_prevented {
            return Ok(());
        }
        missing.sort_by(|(left, _), (right, _)| left.change_order(right));
        missing.dedup();
        let tokens =
            missing.first().and_then(|(_, name)| pointer::tokens(name.as_str()?)).unwrap_or_default();
        let depths = missing.iter().map(|(parent, _)| parent.depth() + tokens.len());
        let depth = self.locations.iter().map(ValueLocation::depth).chain(depths).max();
        let new = limits.parse(text, depth.unwrap_or(0))?;
        self.edits.0.extend(self.locations.iter().map(|at| (at.clone(), DocumentEdit::Replace(new.clone()))));
        let Some((name, inner)) = tokens.split_first() else { return Ok(()) };
        // Emulate a Valkey quirk: with exactly one match, Valkey swaps the new value into place instead of copying it.
        // Any members added afterward therefore receive the match's old value.
        let swapped = if let [only] = &self.locations[..] { root.at(only) } else { None };
        if swapped.is_some_and(|old| old.depth() + depth.unwrap_or(0) > limits.max_depth()) {
            return Err(Error::DocumentTooDeep);
        }
        let new = swapped.map_or(new, JsonValueView::to_value);
        for (mut location, _) in missing {
            location.0.push(name.as_str().into());
            let old = root.at(&location);
            let mut member = old.map_or(Value::NULL, JsonValueView::to_value);
            // A name such as `a/1000` creates an array padded with nulls up to that index. Limit the padding even
            // during replay, when the caller's budget is unlimited.
            let mut limited = (limits == LimitMode::OfReplay).then(EvaluationBudget::default);
            pointer::create(&mut member, inner, &new, limited.as_mut().unwrap_or(budget))?;
            self.edits.0.push((
                location,
                if old.is_some() { DocumentEdit::Replace(member) } else { DocumentEdit::Add(member) },
            ));
        }
        Ok(())
    }

    /// Plans JSON.DEL. Matches nested in other matches are counted too. The document is kept even if it becomes empty.
    fn delete(&mut self) {
        let mut locations: Vec<_> = self.locations.iter().filter(|at| at.depth() > 0).cloned().collect();
        self.count = locations.len();
        ValueLocation::keep_outermost(&mut locations);
        // Sort deepest first, so that the members of each object are adjacent and no removal shifts a later location.
        locations.sort_by_key(|location| std::cmp::Reverse(location.depth()));
        for mut parent in locations {
            let Some(edge) = parent.0.pop() else { continue };
            match (edge.view(), self.edits.0.last_mut()) {
                (JsonValueView::Number(Number::Int(index)), _) => {
                    self.edits.0.push((parent, DocumentEdit::RemoveElement(index as usize)));
                }
                (_, Some((last, DocumentEdit::RemoveMembers(names)))) if *last == parent => names.push(edge),
                _ => self.edits.0.push((parent, DocumentEdit::RemoveMembers(vec![edge]))),
            }
        }
    }

    fn clear(&mut self, values: &[JsonValueView<'_>]) {
        let changes =
            self.locations.iter().zip(values).filter_map(|(at, value)| Some((at, cleared(*value)?)));
        self.edits.0 = changes.map(|(at, new)| (at.clone(), DocumentEdit::Replace(new))).collect();
        self.edits.0.sort_by(|(left, _), (right, _)| right.change_order(left));
        self.edits.0.dedup_by(|(inner, _), (outer, _)| inner.0.starts_with(&outer.0));
        self.count = self.edits.0.len();
    }

    /// Plans an operation that applies only to matches of a particular JSON type, such as numbers or arrays.
    fn change_each(
        &mut self,
        operation: &WriteOperation<'_>,
        values: &[JsonValueView<'_>],
        limits: LimitMode,
    ) -> Result<(), Error> {
        let (applies_to, other_type): (fn(&JsonValueView<'_>) -> bool, _) = match operation {
            WriteOperation::Add(_) | WriteOperation::Multiply(_) => {
                (|value| value.as_f64().is_some(), Error::NotNumber)
            }
            WriteOperation::Toggle => (|value| value.as_bool().is_some(), Error::NotBool),
            WriteOperation::AppendText(_) => {
                (|value| matches!(value, JsonValueView::String(_)), Error::NotString)
            }
            _ => (|value| value.as_array().is_some(), Error::NotArray),
        };
        if self.is_legacy && !values.iter().any(applies_to) {
            return Err(if values.is_empty() { Error::NoPath } else { other_type });
        }
        let changed = self.locations.iter().zip(values).filter(|(_, value)| applies_to(value));
        let depth = changed.map(|(location, _)| location.depth() + 1).max().unwrap_or(0);
        let operand = match operation {
            WriteOperation::AppendText(text) => {
                before_zero(limits.parse(text, 0)?.as_str().ok_or(Error::OperandNotString)?).into()
            }
            WriteOperation::Insert(_, texts) => {
                let new = texts.iter().map(|text| limits.parse(text, depth));
                Value::array(&mut new.collect::<Result<Vec<_>, _>>()?)
            }
            _ => Value::NULL,
        };
        for (location, value) in self.locations.iter().zip(values) {
            let (edit, result) = change(operation, &operand, *value)?;
            self.edits.0.extend(edit.map(|edit| (location.clone(), edit)));
            self.results.push(result);
        }
        self.edits.0.sort_by(|(left, _), (right, _)| left.change_order(right));
        if limits == LimitMode::OfReplay && self.moves_a_changed_array(values) {
            return Err(Error::Undefined);
        }
        Ok(())
    }

    /// Returns whether the write has an undefined result in Valkey, which keeps raw pointers to its matches. If Valkey
    /// moves an array's elements and later changes one of them, it writes to the wrong element or to freed memory.
    ///
    /// Requires: the edits are sorted.
    fn moves_a_changed_array(&self, values: &[JsonValueView<'_>]) -> bool {
        let arrays =
            self.locations.iter().zip(values).filter_map(|(at, value)| Some((at, value.as_array()?)));
        if arrays.clone().nth(1).is_none() {
            return false;
        }
        let mut matches: Vec<_> = self.locations.iter().enumerate().collect();
        matches.sort_by(|(_, left), (_, right)| left.change_order(right));
        let position = |location: &ValueLocation| {
            let found = matches.binary_search_by(|(_, other)| other.change_order(location));
            found.ok().map(|at| matches[at].0)
        };
        arrays.into_iter().any(|(location, array)| {
            let edit = self.edits.0.binary_search_by(|(other, _)| other.change_order(location));
            let moved = match edit.map(|at| &self.edits.0[at].1) {
                Ok(DocumentEdit::Insert(..)) => 0..array.len(),
                Ok(DocumentEdit::RemoveElement(at)) if at + 1 < array.len() => *at..array.len(),
                Ok(DocumentEdit::Keep(range)) if range.start > 0 => 0..range.end,
                _ => return false,
            };
            let is_later_match = |index: usize| {
                let element = ValueLocation([&location.0[..], &[Number::from(index as u64).into()]].concat());
                position(&element) > position(location)
            };
            array.range(moved.clone()).any(|element| element.as_array().is_some())
                && moved.into_iter().any(is_later_match)
        })
    }
}

/// Returns the edit and the result for one match.
fn change(
    operation: &WriteOperation<'_>,
    operand: &Value,
    value: JsonValueView<'_>,
) -> Result<(Option<DocumentEdit>, Option<Value>), Error> {
    let replace = |new: Value| (Some(DocumentEdit::Replace(new.clone())), Some(new));
    let length = |len: usize| Some(Number::from(len as u64).into());
    Ok(match (operation, value) {
        (WriteOperation::Add(addend), JsonValueView::Number(old)) => replace(add(old, *addend)?.into()),
        (WriteOperation::Multiply(factor), JsonValueView::Number(old)) => {
            replace(multiply(old, *factor)?.into())
        }
        (WriteOperation::Toggle, JsonValueView::Bool(old)) => replace((!old).into()),
        (WriteOperation::AppendText(_), JsonValueView::String(old)) => {
            let suffix = operand.as_str().unwrap_or_default();
            if old.contains(&0) {
                let new = [before_zero(value.as_str().unwrap_or_default()), suffix].concat();
                (Some(DocumentEdit::Replace(new.as_str().into())), length(new.len()))
            } else {
                (Some(DocumentEdit::Append(operand.clone())), length(old.len() + suffix.len()))
            }
        }
        (WriteOperation::Insert(index, new), JsonValueView::Array(array)) => {
            let len = array.len();
            let at = match *index {
                None => Some(len),
                Some(..0) if len == 0 => Some(0),
                Some(index) => usize::try_from(from_start(index, len)).ok().filter(|&at| at <= len),
            };
            (
                Some(DocumentEdit::Insert(at.ok_or(Error::OutOfRange)?, operand.clone())),
                length(len + new.len()),
            )
        }
        (WriteOperation::Pop(index), JsonValueView::Array(array)) if !array.is_empty() => {
            let at = array.nearest(*index);
            (Some(DocumentEdit::RemoveElement(at)), array.get(at).map(JsonValueView::to_value))
        }
        (WriteOperation::Trim(start, stop), JsonValueView::Array(array)) => {
            match kept(*start, *stop, array.len()) {
                kept if kept.len() == array.len() => (None, length(kept.len())),
                kept if kept.is_empty() => (Some(DocumentEdit::Replace(Value::EMPTY_ARRAY)), length(0)),
                kept => (Some(DocumentEdit::Keep(kept.clone())), length(kept.len())),
            }
        }
        _ => (None, None),
    })
}

/// Truncates `text` at the first NUL byte, as Valkey's JSON.STRAPPEND does with both strings.
fn before_zero(text: &str) -> &str {
    text.split('\0').next().unwrap_or_default()
}

/// Returns the range of elements that JSON.ARRTRIM keeps. Unlike in Redis, negative indices do not count from the end.
pub(super) fn kept(start: i64, stop: i64, len: usize) -> Range<usize> {
    let start = start.max(0);
    let end = stop.saturating_add(1).min(len as i64);
    if start < end { start as usize..end as usize } else { 0..0 }
}

/// Returns the result of JSON.CLEAR on `value`, or `None` if the value would not change.
pub(super) fn cleared(value: JsonValueView<'_>) -> Option<Value> {
    match value {
        JsonValueView::Bool(true) => Some(false.into()),
        JsonValueView::String([_, ..]) => Some("".into()),
        JsonValueView::Number(number @ (Number::Float(_) | Number::UInt(_))) if number.as_f64() != 0.0 => {
            Some(Number::Float(0.0).into())
        }
        _ => value.cleared(),
    }
}

/// Adds two numbers. If an integer sum overflows, the result is a double.
fn add(left: Number, right: Number) -> Result<Number, Error> {
    let exact = left.apply(ArithmeticOperator::Add, right).ok().filter(|sum| matches!(sum, Number::Int(_)));
    exact.or_else(|| stored(left.as_f64() + right.as_f64(), PLAIN_DIGITS_LIMIT)).ok_or(Error::SumOverflow)
}

/// Multiplies as doubles, even if both operands are integers.
fn multiply(left: Number, right: Number) -> Result<Number, Error> {
    match left.as_f64() * right.as_f64() {
        product if product == -INTEGER_LIMIT => Ok(Number::Int(i64::MIN)),
        product => stored(product, INTEGER_LIMIT).ok_or(Error::ProductOverflow),
    }
}

/// Converts an arithmetic result to a `Number`, or returns `None` if it is not finite. A whole result with a magnitude
/// below `limit` becomes an integer.
fn stored(result: f64, limit: f64) -> Option<Number> {
    let is_integer = result.fract() == 0.0 && result.abs() < limit;
    result.is_finite().then_some(if is_integer { Number::Int(result as i64) } else { Number::Float(result) })
}
