//! Parses paths by recursive descent, without backtracking.

use super::Path;
use super::syntax::{ComparisonOperator, FilterExpr, FilterOperand, PathStep};
use crate::value::{Number, Value};
use std::borrow::Cow;

/// Maximum nesting depth of filters and parentheses.
const MAX_NESTING: usize = 64;

/// Grammar rule names, as they appear in Redis' error messages.
const NAMES: &str = "'<string>[,<string>,...]'";
const NUMBER: &str = "'<number>'";
const SLICE: &str = "['start:end:steps']";
const CHILDREN: &str = "'*'";
const DESCENDANTS: &str = "'..'";
const COMPARISONS: &str = "ge, gt, le, lt, eq, ne, re";
const TERMS: &str = "decimal, from_current, from_root, boolean_true, boolean_false, null";

#[derive(Debug, thiserror::Error)]
pub enum PathError {
    #[error("Couldn't parse as UTF-8 string")]
    NotUtf8(#[from] std::str::Utf8Error),
    #[error(
        "Error occurred at position {at}, Error at position {at}: expected one of the following: {expected}"
    )]
    Syntax { at: usize, expected: String },
    #[error("ERR the filters of the path are nested too deeply")]
    TooDeep,
}

type ParseResult<T> = Result<T, PathError>;

impl Path {
    pub fn parse(text: &[u8]) -> Result<Path, PathError> {
        let is_legacy = Path::is_legacy_text(text);
        if matches!(text, b"$" | b".") {
            return Ok(Path { steps: Vec::new(), is_legacy });
        }
        let text = match str::from_utf8(text)? {
            text if !is_legacy => Cow::Borrowed(text),
            text if text.starts_with('.') => Cow::Owned(["$", text].concat()),
            text => Cow::Owned(["$.", text].concat()),
        };
        let mut parser =
            Parser { text: &text, at: 1, nesting: 0, could_compare: false, could_continue: None };
        let steps = parser.steps()?;
        if parser.peek().is_some() {
            return Err(expected(parser.at, &["EOI", DESCENDANTS]));
        }
        Ok(Path { steps, is_legacy })
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    nesting: usize,
    /// Whether the last filter test ended without a comparison operator. Used in error messages.
    could_compare: bool,
    /// The grammar rule that could have continued the last term. Used in error messages.
    could_continue: Option<&'static str>,
}

fn expected(at: usize, rules: &[&str]) -> PathError {
    PathError::Syntax { at, expected: rules.join(", ") }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"#$%+-/:^_`~".contains(&byte)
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

    /// Consumes `token`, the parenthesis or bracket that closes a filter.
    fn close_filter(&mut self, token: &str) -> ParseResult<()> {
        let rules = [self.could_compare.then_some(COMPARISONS), Some("and, or"), self.could_continue];
        self.could_compare = false;
        self.could_continue = None;
        if self.eat(token) {
            Ok(())
        } else {
            Err(expected(self.at, &rules.into_iter().flatten().collect::<Vec<_>>()))
        }
    }

    fn steps(&mut self) -> ParseResult<Vec<PathStep>> {
        let mut steps = Vec::new();
        loop {
            if self.eat("..") {
                steps.push(PathStep::Descendants);
            } else if !self.eat(".") && self.peek() != Some(b'[') {
                return Ok(steps);
            }
            steps.push(self.step()?);
        }
    }

    fn step(&mut self) -> ParseResult<PathStep> {
        if self.eat("[") {
            return self.bracket();
        }
        if self.eat("*") {
            return Ok(PathStep::Children);
        }
        match self.take_while(is_in_name) {
            "" => Err(expected(self.at, &["<string>", CHILDREN])),
            name => Ok(PathStep::Name(name.into())),
        }
    }

    /// Parses the rest of a bracketed step, after the `[`.
    fn bracket(&mut self) -> ParseResult<PathStep> {
        let opening = self.at - 1;
        if self.eat("?") {
            let filter = self.filter()?;
            return self.close_filter("]").map(|()| PathStep::Filter(Box::new(filter)));
        }
        let first = self.at;
        if self.eat("*") {
            return self
                .eat("]")
                .then_some(PathStep::Children)
                .ok_or_else(|| expected(first, &[NAMES, NUMBER, SLICE]));
        }
        if let Some(name) = self.string() {
            return self.names(name).ok_or_else(|| expected(first, &[NUMBER, SLICE]));
        }
        let start = self.integer();
        if self.eat(":") {
            return self.slice(start, opening);
        }
        let mut indices = vec![start.ok_or_else(|| expected(first, &[NAMES, NUMBER, SLICE, CHILDREN]))?];
        while self.eat(",") {
            indices.push(self.integer().ok_or_else(|| expected(self.at, &[NUMBER]))?);
        }
        self.eat("]").then_some(PathStep::Indices(indices)).ok_or_else(|| expected(first, &[SLICE]))
    }

    fn names(&mut self, first: Value) -> Option<PathStep> {
        if self.eat("]") {
            return Some(PathStep::Name(first));
        }
        let mut names = vec![first];
        while self.eat(",") {
            names.push(self.string()?);
        }
        self.eat("]").then_some(PathStep::Names(names))
    }

    /// Parses the rest of a slice, after the first colon.
    fn slice(&mut self, start: Option<i64>, opening: usize) -> ParseResult<PathStep> {
        let end = self.integer();
        // If the closing bracket is missing, Redis' error names the last omitted part of `start:end:step`.
        let mut missing =
            end.map_or(Some(self.at), |_| start.is_none().then_some(opening + 1)).map(|at| (at, NUMBER));
        let mut step = 1;
        if self.eat(":") {
            match self.peek().filter(|digit| matches!(digit, b'1'..=b'9')).and_then(|_| self.integer()) {
                Some(given) => step = given as usize,
                None => missing = Some((self.at, "pos_number")),
            }
        }
        if self.eat("]") {
            return Ok(PathStep::Slice { start, end, step });
        }
        let otherwise = || expected(opening, &["EOI", if opening == 1 { "root" } else { DESCENDANTS }]);
        Err(missing.map_or_else(otherwise, |(at, rule)| expected(at, &[rule])))
    }

    /// Consumes an integer literal and returns its text. Leading zeros are not allowed.
    fn digits(&mut self) -> Option<&'a str> {
        let sign = usize::from(self.peek()? == b'-');
        let rest = self.rest();
        let len = match rest.as_bytes().get(sign)? {
            b'0' => sign + 1,
            b'1'..=b'9' => sign + rest[sign..].bytes().take_while(u8::is_ascii_digit).count(),
            _ => return None,
        };
        self.at += len;
        Some(&rest[..len])
    }

    fn integer(&mut self) -> Option<i64> {
        let text = self.digits()?;
        Some(text.parse().unwrap_or(if text.starts_with('-') { i64::MIN } else { i64::MAX }))
    }

    fn number(&mut self) -> Option<Number> {
        let whole = self.digits()?;
        let start = self.at - whole.len();
        if matches!(self.rest().as_bytes(), [b'.', b'0'..=b'9', ..]) {
            self.at += 1;
            self.take_while(|byte| byte.is_ascii_digit());
        }
        let text = &self.text[start..self.at];
        let float = || text.parse().ok().map(|float: f64| Number::Float(float.clamp(f64::MIN, f64::MAX)));
        text.parse().ok().map(Number::Int).or_else(float)
    }

    /// Parses a quoted string. Only the enclosing quote character and the backslash can be escaped.
    fn string(&mut self) -> Option<Value> {
        let quote = char::from(self.peek().filter(|byte| matches!(byte, b'"' | b'\''))?);
        let mut text = String::new();
        let mut rest = self.rest()[1..].chars();
        loop {
            match rest.next()? {
                '\\' => text.push(rest.next().filter(|&escaped| escaped == quote || escaped == '\\')?),
                end if end == quote => break,
                other => text.push(other),
            }
        }
        self.at = self.text.len() - rest.as_str().len();
        Some(text.as_str().into())
    }

    fn filter(&mut self) -> ParseResult<FilterExpr> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(PathError::TooDeep);
        }
        let filter =
            self.list("||", FilterExpr::Any, |parser| parser.list("&&", FilterExpr::All, Parser::test));
        self.nesting -= 1;
        filter
    }

    fn list(
        &mut self,
        operator: &str,
        combine: fn(Vec<FilterExpr>) -> FilterExpr,
        operand: impl Fn(&mut Self) -> ParseResult<FilterExpr>,
    ) -> ParseResult<FilterExpr> {
        let mut operands = vec![operand(self)?];
        while self.eat(operator) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { combine(operands) })
    }

    fn test(&mut self) -> ParseResult<FilterExpr> {
        const OPERATORS: [(&str, ComparisonOperator); 6] = [
            ("==", ComparisonOperator::Equal),
            ("!=", ComparisonOperator::Equal),
            ("<=", ComparisonOperator::LessOrEqual),
            (">=", ComparisonOperator::GreaterOrEqual),
            ("<", ComparisonOperator::Less),
            (">", ComparisonOperator::Greater),
        ];
        if self.eat("(") {
            let inner = self.filter()?;
            return self.close_filter(")").map(|()| inner);
        }
        let left = self.term("single_filter")?;
        if self.eat("=~") {
            return self.pattern(left);
        }
        let operator = OPERATORS.into_iter().find(|(token, _)| self.eat(token));
        let Some((token, comparison)) = operator else {
            self.could_compare = true;
            return Ok(FilterExpr::Exists(left));
        };
        let filter = FilterExpr::Compare(left, comparison, self.term(TERMS)?);
        self.could_compare = false;
        Ok(if token == "!=" { FilterExpr::Not(Box::new(filter)) } else { filter })
    }

    /// Parses the right side of `=~`. As in Redis, the filter never matches if the left side is a literal, or if the
    /// pattern is a literal that contains a backslash.
    fn pattern(&mut self, left: FilterOperand) -> ParseResult<FilterExpr> {
        let start = self.at;
        let right = self.term(TERMS)?;
        self.could_compare = false;
        Ok(match (left, right) {
            (FilterOperand::Literal(_), _) => FilterExpr::NEVER,
            (_, FilterOperand::Literal(_)) if self.text[start..self.at].contains('\\') => FilterExpr::NEVER,
            (left, right) => FilterExpr::Matches(left, right),
        })
    }

    /// Parses a filter operand. If there is none, the error names `rule` as the expected input.
    fn term(&mut self, rule: &str) -> ParseResult<FilterOperand> {
        let is_current = self.eat("@");
        if is_current || self.eat("$") {
            let position = self.at;
            // The dot between `@` or `$` and the first name is optional.
            let has_name = self.peek().is_some_and(|byte| is_in_name(byte) || byte == b'*');
            let first = has_name.then(|| self.step()).transpose()?;
            let steps: Vec<_> = first.into_iter().chain(self.steps()?).collect();
            self.could_continue = Some(if steps.is_empty() { "root" } else { DESCENDANTS });
            return Ok(if is_current {
                FilterOperand::Current(steps)
            } else {
                FilterOperand::Root(steps, position)
            });
        }
        self.could_continue = None;
        let words = [("true", true.into()), ("false", false.into()), ("null", Value::NULL)];
        let word = words.into_iter().find(|(word, _)| self.eat(word)).map(|(_, value)| value);
        let literal = word.or_else(|| self.string()).or_else(|| self.number().map(Value::from));
        literal.map(FilterOperand::Literal).ok_or_else(|| expected(self.at, &[rule]))
    }
}
