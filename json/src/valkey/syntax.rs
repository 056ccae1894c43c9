//! The parts of a parsed path of Valkey.

use super::Error;
use crate::value::Value;
use std::cmp::Ordering;

/// Valkey reads a path while it follows it, so an error in the text counts only if the search gets there. Each text is
/// therefore a `Path`, whose last step may be an error.
#[derive(Clone, Debug)]
pub struct Path {
    pub(super) steps: Vec<Step>,
    pub(super) is_legacy: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// `.name` or `['name']`. JSON.SET adds a missing member if it `is_last`.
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
    /// `..`: an array or object, and all of these in it.
    Containers,
    /// `[?(…)]`: the elements of an array that pass, or any other value itself if it passes.
    Filter(Filter),
    /// Fails with this error unless the value is an array.
    OnlyArray(Error),
    /// A `$` that is not at the beginning.
    OnlyRoot,
    Fail(Error),
}

#[derive(Clone, Debug)]
pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    /// `@.name`.
    Has(Value),
    Compare(Subject, Comparison, Operand),
}

#[derive(Clone, Debug)]
pub(super) enum Subject {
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
pub(super) enum Operand {
    Literal(Value),
    /// A path from `$` with exactly one match, which is no container.
    Path(Path),
}

/// The orders of subject and operand that pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Comparison {
    pub less: bool,
    pub equal: bool,
    pub greater: bool,
}

impl Comparison {
    pub(super) const EQUAL: Comparison = Comparison { less: false, equal: true, greater: false };

    pub(super) fn reversed(self) -> Comparison {
        Comparison { less: self.greater, greater: self.less, ..self }
    }

    pub(super) fn accepts(self, order: Ordering) -> bool {
        match order {
            Ordering::Less => self.less,
            Ordering::Equal => self.equal,
            Ordering::Greater => self.greater,
        }
    }
}

impl Step {
    /// Whether the step can have several matches.
    pub(super) fn branches(&self) -> bool {
        use Step::*;
        matches!(self, Names(_) | Indices(_) | Slice { .. } | Children | Containers | Filter(_))
    }
}

impl Path {
    /// Returns whether the path has the older dialect. Commands then reply with one match instead of all.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Gives a path the newer dialect, as JSON.GET does if one of its other paths has it.
    pub fn modernized(self) -> Path {
        Path { is_legacy: false, ..self }
    }

    /// Whether the text names the whole document, so that JSON.SET and JSON.DEL replace or delete the key.
    pub fn is_root(text: &[u8]) -> bool {
        matches!(text, b"$" | b".")
    }
}
