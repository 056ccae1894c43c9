//! Parses an expression by precedence climbing.

use super::functions::BuiltinFunction;
use super::{
    BinaryOperator, ExpressionNode, NameResolver, ResolvedOperand, TOO_LARGE, UnresolvedName, Value,
};
use crate::error::Error;
use crate::limits;
use std::cmp::Ordering;

/// The precedence of comparisons. `!` binds less tightly, so `!a == b` parses as `!(a == b)`.
const COMPARISON: u8 = 3;
/// The precedence of `^`, the only right-associative operator.
const POWER: u8 = 6;
const SIGN: u8 = 7;

/// The operators and their precedence. A token must be listed before its prefixes: `<=` before `<`.
const OPERATORS: &[(&str, u8, BinaryOperator)] = &[
    ("||", 1, BinaryOperator::Or),
    ("&&", 2, BinaryOperator::And),
    ("==", COMPARISON, BinaryOperator::Equal),
    ("!=", COMPARISON, BinaryOperator::NotEqual),
    ("<=", COMPARISON, BinaryOperator::Order(Ordering::is_le)),
    (">=", COMPARISON, BinaryOperator::Order(Ordering::is_ge)),
    ("<", COMPARISON, BinaryOperator::Order(Ordering::is_lt)),
    (">", COMPARISON, BinaryOperator::Order(Ordering::is_gt)),
    ("+", 4, BinaryOperator::Arithmetic(|a, b| a + b)),
    ("-", 4, BinaryOperator::Arithmetic(|a, b| a - b)),
    ("*", 5, BinaryOperator::Arithmetic(|a, b| a * b)),
    ("/", 5, BinaryOperator::Arithmetic(|a, b| if b == 0.0 { f64::NAN } else { a / b })),
    ("%", 5, BinaryOperator::Arithmetic(|a, b| a % b)),
    ("^", POWER, BinaryOperator::Arithmetic(f64::powf)),
];

pub(super) fn parse(text: &[u8], resolve: NameResolver<'_>) -> Result<ExpressionNode, Error> {
    let mut parser = Parser { text, at: 0, resolve, depth: 0, operands: 0, parameter_bytes: 0 };
    let node = parser.expression(0)?;
    debug_assert_eq!(parser.depth, 0);
    if parser.rest().is_empty() { Ok(node) } else { Err(parser.error_at(parser.at, "expected an operator")) }
}

struct Parser<'a, 'r> {
    text: &'a [u8],
    at: usize,
    resolve: NameResolver<'r>,
    depth: usize,
    operands: usize,
    parameter_bytes: usize,
}

impl<'a> Parser<'a, '_> {
    fn error_at(&self, at: usize, reason: &'static str) -> Error {
        Error::Expression(at, (&self.text[at..]).into(), reason)
    }

    /// Skips whitespace and returns the remaining input.
    fn rest(&mut self) -> &'a [u8] {
        self.take_while(|byte| byte.is_ascii_whitespace());
        &self.text[self.at..]
    }

    fn token(&mut self, token: u8) -> bool {
        let is_next = self.rest().first() == Some(&token);
        self.at += usize::from(is_next);
        is_next
    }

    fn close(&mut self) -> Result<(), Error> {
        if self.token(b')') { Ok(()) } else { Err(self.error_at(self.at, "expected `)`")) }
    }

    fn take_while(&mut self, mut belongs: impl FnMut(u8) -> bool) -> &'a [u8] {
        let start = self.at;
        self.at += self.text[start..].iter().take_while(|&&byte| belongs(byte)).count();
        &self.text[start..self.at]
    }

    /// Like [`Parser::take_while`], but also accepts backslash-escaped punctuation and whitespace, and removes the
    /// backslashes.
    fn unescape_while(&mut self, belongs: impl Fn(u8) -> bool) -> Vec<u8> {
        let mut text = Vec::new();
        loop {
            let (byte, len) = match self.text[self.at..] {
                [b'\\', byte, ..] if byte.is_ascii_punctuation() || byte.is_ascii_whitespace() => (byte, 2),
                [byte, ..] if belongs(byte) => (byte, 1),
                _ => return text,
            };
            text.push(byte);
            self.at += len;
        }
    }

    /// Parses an expression whose operators have a precedence of at least `weakest`.
    fn expression(&mut self, weakest: u8) -> Result<ExpressionNode, Error> {
        if self.depth == limits::NESTING {
            return Err(self.error_at(self.at, "the expression is nested too deeply"));
        }
        self.depth += 1;
        let first = self.operand()?;
        let mut chain = Vec::new();
        loop {
            let rest = self.rest();
            let next = OPERATORS.iter().find(|(token, ..)| rest.starts_with(token.as_bytes()));
            let Some(&(token, precedence, operator)) = next.filter(|next| next.1 >= weakest) else { break };
            self.at += token.len();
            chain.push((operator, self.expression(POWER.min(precedence + 1))?));
        }
        self.depth -= 1;
        Ok(if chain.is_empty() { first } else { ExpressionNode::Chain(Box::new(first), chain) })
    }

    fn operand(&mut self) -> Result<ExpressionNode, Error> {
        let first = self.rest().first().copied();
        let start = self.at;
        self.operands += 1;
        if self.operands > limits::CLAUSES {
            return Err(self.error_at(start, "the expression has too many operands"));
        }
        match first {
            Some(b'0'..=b'9' | b'.') => return self.number(),
            Some(byte) if is_name_byte(byte) => return self.word(),
            _ => self.at += usize::from(first.is_some()),
        }
        match first {
            Some(b'(') => self.expression(0).and_then(|node| self.close().map(|()| node)),
            Some(b'!') => Ok(ExpressionNode::Not(Box::new(self.expression(COMPARISON)?))),
            Some(b'+') => Ok(ExpressionNode::Sign(1, Box::new(self.expression(SIGN)?))),
            Some(b'-') => Ok(ExpressionNode::Sign(-1, Box::new(self.expression(SIGN)?))),
            Some(quote @ (b'"' | b'\'')) => {
                let node = ExpressionNode::Constant(Value::Text(self.unescape_while(|byte| byte != quote)));
                if self.token(quote) { Ok(node) } else { Err(self.error_at(start, "the string has no end")) }
            }
            Some(sigil @ (b'@' | b'$')) => match &self.unescape_while(is_name_byte)[..] {
                [] => Err(self.error_at(start, "expected a name")),
                name if sigil == b'@' => self.named(UnresolvedName::Property(name), name),
                name => self.named(UnresolvedName::Parameter(name), name),
            },
            _ => Err(self.error_at(start, "expected a value")),
        }
    }

    fn named(&mut self, name: UnresolvedName<'_>, text: &[u8]) -> Result<ExpressionNode, Error> {
        match (self.resolve)(name)? {
            ResolvedOperand::Column(column) => Ok(ExpressionNode::Column(column, text.into())),
            ResolvedOperand::Constant(value) => {
                self.parameter_bytes += value.memory_bytes();
                (self.parameter_bytes <= limits::EXPRESSION_BYTES)
                    .then_some(ExpressionNode::Constant(value))
                    .ok_or(TOO_LARGE)
            }
        }
    }

    fn number(&mut self) -> Result<ExpressionNode, Error> {
        let start = self.at;
        let mut last = 0;
        let text = self.take_while(|byte| {
            let is_in_exponent = b"eE".contains(&std::mem::replace(&mut last, byte));
            byte.is_ascii_alphanumeric() || byte == b'.' || is_in_exponent && b"+-".contains(&byte)
        });
        Value::parse_number(text)
            .map(ExpressionNode::Constant)
            .ok_or_else(|| self.error_at(start, "expected a number"))
    }

    /// Parses a named constant or a function call.
    fn word(&mut self) -> Result<ExpressionNode, Error> {
        let start = self.at;
        let name = self.take_while(is_name_byte).to_ascii_lowercase();
        if !self.token(b'(') {
            return match &name[..] {
                b"inf" => Ok(ExpressionNode::Constant(Value::Number(f64::INFINITY))),
                b"null" => Ok(ExpressionNode::Constant(Value::Null)),
                _ => Err(self.error_at(start, "unknown symbol; a property begins with `@`")),
            };
        }
        let mut arguments = self.arguments()?;
        if name == b"matched_terms" {
            arguments.insert(0, self.named(UnresolvedName::MatchedTerms, &name)?);
        }
        let call = match &name[..] {
            b"exists" => <[ExpressionNode; 1]>::try_from(arguments)
                .ok()
                .map(|[inner]| ExpressionNode::Exists(Box::new(inner))),
            b"case" => arguments.try_into().ok().map(ExpressionNode::Case),
            _ => {
                let function =
                    BuiltinFunction::named(&name).ok_or_else(|| self.error_at(start, "unknown function"))?;
                function.arity.contains(&arguments.len()).then_some(ExpressionNode::Call(function, arguments))
            }
        };
        call.ok_or_else(|| self.error_at(start, "wrong number of arguments"))
    }

    fn arguments(&mut self) -> Result<Vec<ExpressionNode>, Error> {
        if self.token(b')') {
            return Ok(Vec::new());
        }
        let mut arguments = vec![self.expression(0)?];
        while self.token(b',') {
            arguments.push(self.expression(0)?);
        }
        self.close().map(|()| arguments)
    }
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}
