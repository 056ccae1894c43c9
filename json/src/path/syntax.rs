//! The parts of a parsed path.

use crate::value::Value;

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// `.name` or `['name']`.
    Name(Value),
    /// `['a','b']`.
    Names(Vec<Value>),
    /// `[0,-1]`.
    Indices(Vec<i64>),
    /// `[start:end:step]`.
    Slice { start: Option<i64>, end: Option<i64>, step: usize },
    /// `*`.
    Children,
    /// `..`: a value and everything in it.
    Descendants,
    /// `[?(…)]`.
    Filter(Box<Filter>),
}

#[derive(Clone, Debug)]
pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    /// `!=` is the negation of `==`.
    Not(Box<Filter>),
    Exists(Term),
    /// True if the comparison holds for any pair of values from the two terms.
    Compare(Term, Comparison, Term),
    /// `=~`. Holds if one of the strings matches one of the patterns.
    Matches(Term, Term),
}

impl Filter {
    pub(super) const NEVER: Filter = Filter::Any(Vec::new());
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Debug)]
pub(super) enum Term {
    Literal(Value),
    /// A path from `@`.
    Current(Vec<Step>),
    /// A path from `$`, and its offset in the path text, which uniquely identifies the term.
    Root(Vec<Step>, usize),
}
