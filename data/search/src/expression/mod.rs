//! The expressions of APPLY and FILTER.

mod value;
mod dates;
mod functions;
mod parser;

pub use value::{Value, significant};

use crate::deadline::TimeoutChecker;
use crate::error::{Error, InputExcerpt};
use crate::limits;
use functions::BuiltinFunction;
use std::borrow::Cow;
use std::cmp::Ordering;

/// The number of bytes read or written that count as one unit of work. A [`TimeoutChecker`] counts these units to decide when
/// to check for a timeout.
pub const BYTES_PER_WORK: usize = 64;
const TOO_LARGE: Error =
    Error::Limit { what: "bytes in the values of an expression", limit: limits::EXPRESSION_BYTES };

/// A name in an expression that the caller must resolve.
#[derive(Clone, Copy)]
pub enum UnresolvedName<'a> {
    Property(&'a [u8]),
    Parameter(&'a [u8]),
    MatchedTerms,
}

/// What an [`UnresolvedName`] resolves to.
pub enum ResolvedOperand {
    /// An index into the row.
    Column(usize),
    Constant(Value),
}

pub type NameResolver<'r> = &'r mut dyn FnMut(UnresolvedName<'_>) -> Result<ResolvedOperand, Error>;

#[derive(Clone, Copy, Debug)]
enum BinaryOperator {
    Or,
    And,
    Equal,
    NotEqual,
    Order(fn(Ordering) -> bool),
    Arithmetic(fn(f64, f64) -> f64),
}

#[derive(Clone, Debug)]
enum ExpressionNode {
    Constant(Value),
    Column(usize, InputExcerpt),
    Not(Box<ExpressionNode>),
    /// Unary plus or minus, represented as a factor of 1 or -1.
    Sign(i16, Box<ExpressionNode>),
    /// A chain of binary operations, applied from left to right. The flat list keeps a long sum from becoming a deep
    /// tree.
    Chain(Box<ExpressionNode>, Vec<(BinaryOperator, ExpressionNode)>),
    Exists(Box<ExpressionNode>),
    Case(Box<[ExpressionNode; 3]>),
    Call(&'static BuiltinFunction, Vec<ExpressionNode>),
}

#[derive(Clone, Debug)]
pub struct Expression(ExpressionNode);

impl Expression {
    pub fn parse(text: &[u8], resolve: NameResolver<'_>) -> Result<Expression, Error> {
        parser::parse(text, resolve).map(Expression)
    }

    /// Returns the columns that the expression may read.
    pub fn columns(&self) -> Vec<usize> {
        let mut nodes = vec![&self.0];
        let mut columns = Vec::new();
        while let Some(node) = nodes.pop() {
            match node {
                ExpressionNode::Constant(_) => {}
                ExpressionNode::Column(column, _) => columns.push(*column),
                ExpressionNode::Not(inner)
                | ExpressionNode::Sign(_, inner)
                | ExpressionNode::Exists(inner) => nodes.push(inner),
                ExpressionNode::Chain(first, rest) => {
                    nodes.extend(rest.iter().map(|(_, node)| node).chain([&**first]))
                }
                ExpressionNode::Case(parts) => nodes.extend(parts.iter()),
                ExpressionNode::Call(_, arguments) => nodes.extend(arguments),
            }
        }
        columns
    }

    /// Evaluates the expression on `row`, without a timeout.
    ///
    /// Requires: `row` contains every column that the expression refers to.
    pub fn evaluate(&self, row: &[Value]) -> Result<Value, Error> {
        self.evaluate_until(row, &TimeoutChecker::new(&|| false))
    }

    pub fn evaluate_until(&self, row: &[Value], deadline: &TimeoutChecker<'_>) -> Result<Value, Error> {
        let mut evaluation = Evaluator { row, bytes: 0 };
        let value = evaluation.value(&self.0)?.into_owned();
        deadline.spend(1 + evaluation.bytes / BYTES_PER_WORK).map(|()| value)
    }
}

struct Evaluator<'a> {
    row: &'a [Value],
    /// The total size in bytes of the values evaluated so far, used as an estimate of both time and memory.
    bytes: usize,
}

impl<'a> Evaluator<'a> {
    fn value(&mut self, node: &'a ExpressionNode) -> Result<Cow<'a, Value>, Error> {
        let value = match node {
            ExpressionNode::Constant(value) => Cow::Borrowed(value),
            ExpressionNode::Column(column, name) => match &self.row[*column] {
                Value::Missing => return Err(Error::NoValue(name.clone())),
                value => Cow::Borrowed(value),
            },
            ExpressionNode::Not(inner) => Cow::Owned((!self.value(inner)?.is_true()).into()),
            ExpressionNode::Sign(sign, inner) => {
                let value = self.value(inner)?;
                let rest = value.rest().map(|rest| rest.saturating_mul(*sign));
                Cow::Owned(Value::from_parts(number(&value)? * f64::from(*sign), rest))
            }
            ExpressionNode::Chain(first, rest) => {
                let mut value = self.value(first)?;
                for (operator, right) in rest {
                    value = Cow::Owned(self.apply(&value, *operator, right)?);
                }
                value
            }
            ExpressionNode::Exists(inner) => Cow::Owned(match **inner {
                ExpressionNode::Column(column, _) => self.row[column].exists().into(),
                _ => self.value(inner)?.exists().into(),
            }),
            ExpressionNode::Case(parts) => {
                let [condition, if_true, if_false] = &**parts;
                let branch = if self.value(condition)?.is_true() { if_true } else { if_false };
                self.value(branch)?
            }
            ExpressionNode::Call(function, arguments) => {
                let values = arguments.iter().map(|argument| self.value(argument));
                Cow::Owned(function.call(&values.collect::<Result<Vec<_>, _>>()?)?)
            }
        };
        self.bytes += value.memory_bytes();
        if self.bytes > limits::EXPRESSION_BYTES { Err(TOO_LARGE) } else { Ok(value) }
    }

    fn apply(
        &mut self,
        left: &Value,
        operator: BinaryOperator,
        right: &'a ExpressionNode,
    ) -> Result<Value, Error> {
        let mut right = || self.value(right);
        Ok(match operator {
            BinaryOperator::Or => (left.is_true() || right()?.is_true()).into(),
            BinaryOperator::And => (left.is_true() && right()?.is_true()).into(),
            BinaryOperator::Equal => (compare(left, &*right()?) == Ok(Some(Ordering::Equal))).into(),
            BinaryOperator::NotEqual => (compare(left, &*right()?) != Ok(Some(Ordering::Equal))).into(),
            BinaryOperator::Order(holds) => compare(left, &*right()?)?.is_some_and(holds).into(),
            BinaryOperator::Arithmetic(calculate) => {
                Value::Number(calculate(number(left)?, number(&*right()?)?))
            }
        })
    }
}

fn number(value: &Value) -> Result<f64, Error> {
    value.number().ok_or_else(|| Error::NotANumber((&*value.shown()).into()))
}

/// Compares two values. When a string is compared with a number, the string is parsed as a number, and a parse failure
/// is an error. Returns `None` if a numeric comparison involves NaN.
fn compare(left: &Value, right: &Value) -> Result<Option<Ordering>, Error> {
    let is_converted = |a: &Value, b: &Value| a.is_number() && (b.is_number() || b.text().is_some());
    if !is_converted(left, right) && !is_converted(right, left) {
        return Ok(Some(left.cmp(right)));
    }
    let exact = |value: &Value| number(value).map(|nearest| (nearest, value.rest().unwrap_or(0)));
    Ok(exact(left)?.partial_cmp(&exact(right)?))
}
