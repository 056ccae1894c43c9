//! The syntax tree of a parsed path.

use crate::value::Value;

#[derive(Clone, Debug)]
pub(super) enum PathStep {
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
    /// `..`: a value and all of its descendants.
    Descendants,
    /// `[?(…)]`.
    Filter(Box<FilterExpr>),
}

#[derive(Clone, Debug)]
pub(super) enum FilterExpr {
    Any(Vec<FilterExpr>),
    All(Vec<FilterExpr>),
    /// Negates a filter. Used to represent `!=` as the negation of `==`.
    Not(Box<FilterExpr>),
    Exists(FilterOperand),
    /// True if the comparison holds for any pair of values from the two terms.
    Compare(FilterOperand, ComparisonOperator, FilterOperand),
    /// `=~`: true if any string from the left term matches any regular expression from the right term.
    Matches(FilterOperand, FilterOperand),
}

impl FilterExpr {
    pub(super) const NEVER: FilterExpr = FilterExpr::Any(Vec::new());
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ComparisonOperator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Debug)]
pub(super) enum FilterOperand {
    Literal(Value),
    /// A path that starts at `@`, the value being filtered.
    Current(Vec<PathStep>),
    /// A path that starts at `$`, the document root. The number is the term's offset in the path text, which serves as
    /// a unique ID.
    Root(Vec<PathStep>, usize),
}
