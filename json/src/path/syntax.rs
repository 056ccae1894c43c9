//! The parts of a parsed path.

use crate::value::Value;
use regex_lite::Regex;

#[derive(Clone, Debug)]
pub enum Step {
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
pub enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    /// `!=` is the negation of `==`.
    Not(Box<Filter>),
    Exists(Term),
    /// Holds if it holds for one pair of the values of its terms.
    Compare(Term, Comparison, Term),
    /// `=~` with a literal. An invalid expression matches nothing.
    Matches(Term, Option<Regex>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
}

#[derive(Clone, Debug)]
pub enum Term {
    Literal(Value),
    /// A path from `@`.
    Current(Vec<Step>),
    /// A path from `$`.
    Root(Vec<Step>),
}

/// Compiles the right side of `=~`. Matching takes time in proportion to the text and to the limited size of the automaton.
pub fn regex(pattern: &str) -> Option<Regex> {
    regex_lite::RegexBuilder::new(pattern).size_limit(256 << 10).build().ok()
}
