//! The expressions of APPLY and FILTER.

mod value;
mod dates;
mod functions;
mod parser;

pub use value::{Value, significant};

use crate::deadline::Deadline;
use crate::error::{Error, Excerpt};
use crate::limits;
use functions::Function;
use std::borrow::Cow;
use std::cmp::Ordering;

/// The number of bytes read or written that count as one unit of work. A [`Deadline`] counts these units to decide when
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
pub enum Operand {
    /// An index into the row.
    Column(usize),
    Constant(Value),
}

pub type Resolver<'r> = &'r mut dyn FnMut(UnresolvedName<'_>) -> Result<Operand, Error>;

#[derive(Clone, Copy, Debug)]
enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Order(fn(Ordering) -> bool),
    Arithmetic(fn(f64, f64) -> f64),
}

#[derive(Clone, Debug)]
enum Node {
    Constant(Value),
    Column(usize, Excerpt),
    Not(Box<Node>),
    /// Unary plus or minus, represented as a factor of 1 or -1.
    Sign(i16, Box<Node>),
    /// A chain of binary operations, applied from left to right. The flat list keeps a long sum from becoming a deep
    /// tree.
    Chain(Box<Node>, Vec<(Operator, Node)>),
    Exists(Box<Node>),
    Case(Box<[Node; 3]>),
    Call(&'static Function, Vec<Node>),
}

#[derive(Clone, Debug)]
pub struct Expression(Node);

impl Expression {
    pub fn parse(text: &[u8], resolve: Resolver<'_>) -> Result<Expression, Error> {
        parser::parse(text, resolve).map(Expression)
    }

    /// Returns the columns that the expression may read.
    pub fn columns(&self) -> Vec<usize> {
        let mut nodes = vec![&self.0];
        let mut columns = Vec::new();
        while let Some(node) = nodes.pop() {
            match node {
                Node::Constant(_) => {}
                Node::Column(column, _) => columns.push(*column),
                Node::Not(inner) | Node::Sign(_, inner) | Node::Exists(inner) => nodes.push(inner),
                Node::Chain(first, rest) => nodes.extend(rest.iter().map(|(_, node)| node).chain([&**first])),
                Node::Case(parts) => nodes.extend(parts.iter()),
                Node::Call(_, arguments) => nodes.extend(arguments),
            }
        }
        columns
    }

    /// Evaluates the expression on `row`, without a timeout.
    ///
    /// Requires: `row` contains every column that the expression refers to.
    pub fn evaluate(&self, row: &[Value]) -> Result<Value, Error> {
        self.evaluate_until(row, &Deadline::new(&|| false))
    }

    pub fn evaluate_until(&self, row: &[Value], deadline: &Deadline<'_>) -> Result<Value, Error> {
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
    fn value(&mut self, node: &'a Node) -> Result<Cow<'a, Value>, Error> {
        let value = match node {
            Node::Constant(value) => Cow::Borrowed(value),
            Node::Column(column, name) => match &self.row[*column] {
                Value::Missing => return Err(Error::NoValue(name.clone())),
                value => Cow::Borrowed(value),
            },
            Node::Not(inner) => Cow::Owned((!self.value(inner)?.is_true()).into()),
            Node::Sign(sign, inner) => {
                let value = self.value(inner)?;
                let rest = value.rest().map(|rest| rest.saturating_mul(*sign));
                Cow::Owned(Value::from_parts(number(&value)? * f64::from(*sign), rest))
            }
            Node::Chain(first, rest) => {
                let mut value = self.value(first)?;
                for (operator, right) in rest {
                    value = Cow::Owned(self.apply(&value, *operator, right)?);
                }
                value
            }
            Node::Exists(inner) => Cow::Owned(match **inner {
                Node::Column(column, _) => self.row[column].exists().into(),
                _ => self.value(inner)?.exists().into(),
            }),
            Node::Case(parts) => {
                let [condition, if_true, if_false] = &**parts;
                let branch = if self.value(condition)?.is_true() { if_true } else { if_false };
                self.value(branch)?
            }
            Node::Call(function, arguments) => {
                let values = arguments.iter().map(|argument| self.value(argument));
                Cow::Owned(function.call(&values.collect::<Result<Vec<_>, _>>()?)?)
            }
        };
        self.bytes += value.memory_bytes();
        if self.bytes > limits::EXPRESSION_BYTES { Err(TOO_LARGE) } else { Ok(value) }
    }

    fn apply(&mut self, left: &Value, operator: Operator, right: &'a Node) -> Result<Value, Error> {
        let mut right = || self.value(right);
        Ok(match operator {
            Operator::Or => (left.is_true() || right()?.is_true()).into(),
            Operator::And => (left.is_true() && right()?.is_true()).into(),
            Operator::Equal => (compare(left, &*right()?) == Ok(Some(Ordering::Equal))).into(),
            Operator::NotEqual => (compare(left, &*right()?) != Ok(Some(Ordering::Equal))).into(),
            Operator::Order(holds) => compare(left, &*right()?)?.is_some_and(holds).into(),
            Operator::Arithmetic(calculate) => Value::Number(calculate(number(left)?, number(&*right()?)?)),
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
