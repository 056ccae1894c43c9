//! Parses paths by recursive descent, without backtracking.

use super::Path;
use super::syntax::{self, Comparison, Filter, Step, Term};
use crate::value::{Number, Value};
use std::borrow::Cow;

/// The most filters and parentheses within each other.
const MAX_NESTING: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum PathError {
    #[error("{0}")]
    NotUtf8(#[from] std::str::Utf8Error),
    #[error(
        "Error occurred on position {}, \"{before} ---->>>> {after}\", expected one of the following: {expected}",
        before.len()
    )]
    Syntax { before: String, after: String, expected: &'static str },
    #[error("ERR the filters of the path are nested too deeply")]
    TooDeep,
}

type Parsed<T> = Result<T, PathError>;

impl Path {
    pub fn parse(text: &[u8]) -> Result<Path, PathError> {
        let is_legacy = !matches!(text, b"$" | [b'$', b'.' | b'[', ..]);
        if matches!(text, b"$" | b".") {
            return Ok(Path { steps: Vec::new(), is_legacy, text_len: 1 });
        }
        let text = match str::from_utf8(text)? {
            text if !is_legacy => Cow::Borrowed(text),
            text if text.starts_with('.') => Cow::Owned(["$", text].concat()),
            text => Cow::Owned(["$.", text].concat()),
        };
        let mut parser = Parser { text: &text, at: 1, nesting: 0 };
        let steps = parser.steps()?;
        if parser.peek().is_some() {
            return Err(parser.expected("EOI, full_scan"));
        }
        Ok(Path { steps, is_legacy, text_len: text.len() })
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    nesting: usize,
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"-_`#$%/:;@^\\~+".contains(&byte)
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips spaces, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.take_while(|byte| byte == b' ');
        self.rest().bytes().next()
    }

    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'a str {
        let rest = self.rest();
        let len = rest.bytes().position(|byte| !accepts(byte)).unwrap_or(rest.len());
        self.at += len;
        &rest[..len]
    }

    fn eat(&mut self, token: &str) -> bool {
        self.peek();
        let is_next = self.rest().starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn expect(&mut self, token: &str, expected: &'static str) -> Parsed<()> {
        if self.eat(token) { Ok(()) } else { Err(self.expected(expected)) }
    }

    fn expected(&self, expected: &'static str) -> PathError {
        PathError::Syntax { before: self.text[..self.at].into(), after: self.rest().into(), expected }
    }

    fn steps(&mut self) -> Parsed<Vec<Step>> {
        let mut steps = Vec::new();
        loop {
            if self.eat("..") {
                steps.push(Step::Descendants);
            } else if !self.eat(".") && self.peek() != Some(b'[') {
                return Ok(steps);
            }
            steps.push(self.step()?);
        }
    }

    fn step(&mut self) -> Parsed<Step> {
        if self.eat("[") {
            let step = self.bracket()?;
            self.expect("]", "number")?;
            return Ok(step);
        }
        if self.eat("*") {
            return Ok(Step::Children);
        }
        match self.take_while(is_in_name) {
            "" => Err(self.expected("literal, all")),
            name => Ok(Step::Name(name.into())),
        }
    }

    fn bracket(&mut self) -> Parsed<Step> {
        if self.eat("*") {
            return Ok(Step::Children);
        }
        if self.eat("?") {
            return Ok(Step::Filter(Box::new(self.filter()?)));
        }
        if let Some(b'"' | b'\'') = self.peek() {
            let mut names = vec![self.string()?];
            while self.eat(",") {
                names.push(self.string()?);
            }
            return Ok(if names.len() == 1 { Step::Name(names.remove(0)) } else { Step::Names(names) });
        }
        let start = self.integer();
        if self.eat(":") {
            let end = self.integer();
            let step = if self.eat(":") { self.integer().unwrap_or(1) } else { 1 };
            let step = usize::try_from(step).ok().filter(|&step| step > 0);
            return Ok(Step::Slice { start, end, step: step.ok_or_else(|| self.expected("pos_number"))? });
        }
        let mut indices = vec![start.ok_or_else(|| self.expected("string, number, all"))?];
        while self.eat(",") {
            indices.push(self.integer().ok_or_else(|| self.expected("number"))?);
        }
        Ok(Step::Indices(indices))
    }

    fn integer(&mut self) -> Option<i64> {
        let is_negative = self.peek()? == b'-';
        let start = self.at;
        self.at += usize::from(is_negative);
        if self.take_while(|byte| byte.is_ascii_digit()).is_empty() {
            self.at = start;
            return None;
        }
        Some(self.text[start..self.at].parse().unwrap_or(if is_negative { i64::MIN } else { i64::MAX }))
    }

    /// Reads a quoted string. Only its quote and the backslash can be escaped.
    fn string(&mut self) -> Parsed<Value> {
        let Some(quote @ (b'"' | b'\'')) = self.peek() else { return Err(self.expected("string")) };
        self.at += 1;
        let mut text = String::new();
        loop {
            text += self.take_while(|byte| byte != quote && byte != b'\\');
            match *self.rest().as_bytes() {
                [] => return Err(self.expected("string")),
                [b'\\', escaped, ..] if escaped == quote || escaped == b'\\' => {
                    text.push(escaped.into());
                    self.at += 2;
                }
                [b'\\', ..] => {
                    text.push('\\');
                    self.at += 1;
                }
                _ => break,
            }
        }
        self.at += 1;
        Ok(text.as_str().into())
    }

    fn filter(&mut self) -> Parsed<Filter> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(PathError::TooDeep);
        }
        let filter = self.list("||", Filter::Any, |parser| parser.list("&&", Filter::All, Parser::test));
        self.nesting -= 1;
        filter
    }

    fn list(
        &mut self,
        operator: &str,
        combine: fn(Vec<Filter>) -> Filter,
        operand: impl Fn(&mut Self) -> Parsed<Filter>,
    ) -> Parsed<Filter> {
        let mut operands = vec![operand(self)?];
        while self.eat(operator) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { combine(operands) })
    }

    fn test(&mut self) -> Parsed<Filter> {
        const OPERATORS: [(&str, Comparison); 7] = [
            ("==", Comparison::Equal),
            ("!=", Comparison::NotEqual),
            ("<=", Comparison::LessOrEqual),
            (">=", Comparison::GreaterOrEqual),
            ("<", Comparison::Less),
            (">", Comparison::Greater),
            ("=~", Comparison::Matches),
        ];
        if self.eat("(") {
            let inner = self.filter()?;
            self.expect(")", "and, or")?;
            return Ok(inner);
        }
        let left = self.term()?;
        let Some((_, comparison)) = OPERATORS.into_iter().find(|(token, _)| self.eat(token)) else {
            return Ok(Filter::Exists(left));
        };
        Ok(match (comparison, self.term()?) {
            (Comparison::Matches, Term::Literal(pattern)) => {
                Filter::Matches(left, pattern.as_str().and_then(syntax::regex))
            }
            (comparison, right) => Filter::Compare(left, comparison, right),
        })
    }

    fn term(&mut self) -> Parsed<Term> {
        if self.eat("@") {
            return Ok(Term::Current(self.steps()?));
        }
        if self.eat("$") {
            return Ok(Term::Root(self.steps()?));
        }
        if let Some(b'"' | b'\'') = self.peek() {
            return Ok(Term::Literal(self.string()?));
        }
        let words = [("true", true.into()), ("false", false.into()), ("null", Value::NULL)];
        if let Some((_, value)) = words.into_iter().find(|(word, _)| self.eat(word)) {
            return Ok(Term::Literal(value));
        }
        let start = self.at;
        let text = self.take_while(|byte| byte.is_ascii_digit() || b"-.".contains(&byte));
        let number = text.parse().map(Number::Int).or_else(|_| text.parse().map(Number::Float));
        number.map(|number| Term::Literal(number.into())).map_err(|_| {
            self.at = start;
            self.expected("single_filter")
        })
    }
}
