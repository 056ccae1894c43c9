//! The syntax tree of a Valkey path.

use super::Error;
use crate::value::Value;
use std::cmp::Ordering;

/// A parsed Valkey path.
///
/// Valkey parses a path while evaluating it, so a syntax error is reported only if evaluation gets that far. To match
/// this behavior, parsing never fails here: a syntax error is stored as a final `PathStep::Fail`.
#[derive(Clone, Debug)]
pub struct Path {
    pub(super) steps: Vec<PathStep>,
    pub(super) is_legacy: bool,
}

#[derive(Clone, Debug)]
pub(super) enum PathStep {
    /// `.name` or `['name']`. JSON.SET creates a missing member only if `is_last` is true.
    Name {
        name: Value,
        is_last: bool,
    },
    /// `['a','b']`.
    Names(Vec<Value>),
    /// `[0]`.
    Index(i64),
    /// `[0,-1]`.
    Indices(Vec<i64>),
    /// `[start:end:step]`.
    Slice {
        start: i64,
        end: Option<i64>,
        step: i64,
    },
    /// `*`.
    Children,
    /// `..`: an array or object, and all arrays and objects nested in it.
    Containers,
    /// `[?(…)]`: tests each element of an array, or the value itself if it is not an array.
    Filter(FilterExpr),
    /// Fails with this error unless the value is an array.
    OnlyArray(Error),
    /// A `$` in the middle of a path. Fails unless the current value is the root.
    OnlyRoot,
    Fail(Error),
}

#[derive(Clone, Debug)]
pub(super) enum FilterExpr {
    Any(Vec<FilterExpr>),
    All(Vec<FilterExpr>),
    /// `@.name`: true if the member exists.
    Has(Value),
    Compare(FilterSubject, ComparisonOperator, FilterOperand),
}

#[derive(Clone, Debug)]
pub(super) enum FilterSubject {
    /// `@`.
    Current,
    /// `@.name`.
    Member(Value),
    /// `@.name[0]`.
    Element(Value, i64),
    /// `@.name[?(@…)]`.
    AnyElement(Value),
}

#[derive(Clone, Debug)]
pub(super) enum FilterOperand {
    Literal(Value),
    /// A path from `$`, which must match exactly one scalar.
    Path(Path),
}

/// A comparison operator, represented as the set of orderings that it accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ComparisonOperator {
    pub less: bool,
    pub equal: bool,
    pub greater: bool,
}

impl ComparisonOperator {
    pub(super) const EQUAL: ComparisonOperator =
        ComparisonOperator { less: false, equal: true, greater: false };

    pub(super) fn reversed(self) -> ComparisonOperator {
        ComparisonOperator { less: self.greater, greater: self.less, ..self }
    }

    pub(super) fn accepts(self, order: Ordering) -> bool {
        match order {
            Ordering::Less => self.less,
            Ordering::Equal => self.equal,
            Ordering::Greater => self.greater,
        }
    }
}

impl PathStep {
    /// Whether the step can have several matches.
    pub(super) fn branches(&self) -> bool {
        use PathStep::*;
        matches!(self, Names(_) | Indices(_) | Slice { .. } | Children | Containers | Filter(_))
    }
}

impl Path {
    /// Returns whether the path uses the legacy syntax, for which commands reply with one match instead of all.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Marks the path as non-legacy, as JSON.GET does if any of its other paths starts with `$`.
    pub fn modernized(self) -> Path {
        Path { is_legacy: false, ..self }
    }

    /// Returns whether `text` is the root path, for which JSON.SET replaces the key and JSON.DEL deletes it.
    pub fn is_root(text: &[u8]) -> bool {
        matches!(text, b"$" | b".")
    }
}
