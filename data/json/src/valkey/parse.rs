//! Parses Valkey paths by recursive descent, without backtracking.

use super::Error;
use super::syntax::{ComparisonOperator, FilterExpr, FilterOperand, FilterSubject, Path, PathStep};
use crate::value::Value;

/// Maximum nesting depth of parentheses.
const MAX_NESTING: usize = 64;
/// Characters that terminate an unquoted name.
const AFTER_NAME: &str = ".[]()<>=!'\" |&";
const TWO_CHARACTER_TOKENS: [&str; 7] = ["..", "==", "!=", "<=", ">=", "&&", "||"];

type ParseResult<T> = Result<T, Error>;

impl Path {
    /// Returns whether `text` is a path with a filter that Redis accepts but Valkey rejects.
    pub fn is_only_in_redis(text: &[u8]) -> bool {
        matches!(text, [b'$' | b'.', ..])
            && text.windows(2).any(|pair| pair == b"[?")
            && matches!(Path::parse(text).steps.last(), Some(PathStep::Fail(_)))
            && crate::path::Path::parse(text).is_ok()
    }

    /// Parses a path. As in Valkey, a NUL byte terminates the text.
    pub fn parse(text: &[u8]) -> Path {
        let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
        let mut steps = Vec::new();
        let rest = str::from_utf8(text).map_err(|_| Error::InvalidName);
        if let Err(error) = rest.and_then(|rest| Parser { rest, nesting: 0 }.steps(&mut steps)) {
            steps.push(PathStep::Fail(error));
        }
        Path { steps, is_legacy: !text.starts_with(b"$") }
    }
}

struct Parser<'a> {
    rest: &'a str,
    nesting: usize,
}

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn eat_dot(&mut self) -> bool {
        !self.rest.starts_with("..") && self.eat(".")
    }

    fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_start_matches(' ');
    }

    /// Consumes `token` if it is next, and returns whether it was. Skips spaces before and after it.
    fn eat_spaced(&mut self, token: &str) -> bool {
        self.skip_spaces();
        let is_next = self.eat(token);
        self.skip_spaces();
        is_next
    }

    fn expect(&mut self, token: &str) -> ParseResult<()> {
        self.eat(token).then_some(()).ok_or(Error::InvalidPath)
    }

    fn expect_spaced(&mut self, token: &str) -> ParseResult<()> {
        self.eat_spaced(token).then_some(()).ok_or(Error::InvalidPath)
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|next| !accepts(next)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn steps(&mut self, steps: &mut Vec<PathStep>) -> ParseResult<()> {
        if !self.eat("$") {
            self.eat_dot();
        }
        while !self.rest.is_empty() {
            self.step(steps)?;
            // After a step that can match several values, the remainder is parsed like a complete path, so it may start
            // with `$` or a dot.
            if steps.last().is_some_and(PathStep::branches) {
                if self.eat("$") {
                    steps.push(PathStep::OnlyRoot);
                } else {
                    self.eat_dot();
                }
            }
        }
        Ok(())
    }

    fn step(&mut self, steps: &mut Vec<PathStep>) -> ParseResult<()> {
        if self.eat("..") {
            if self.rest.starts_with('.') {
                return Err(Error::InvalidDots);
            }
            steps.push(PathStep::Containers);
            return Ok(());
        }
        self.eat_dot();
        let step = if self.eat("[") {
            self.bracket(steps)?
        } else if self.eat("*") {
            self.eat_dot();
            if self.rest.starts_with("[?") {
                steps.push(PathStep::OnlyArray(Error::InvalidPath));
            }
            self.after_wildcard()?
        } else {
            let name = self.bare_name()?;
            self.name_step(name)
        };
        steps.push(step);
        Ok(())
    }

    /// Returns the step for a wildcard that was just read. If a filter follows directly, Valkey ignores the wildcard,
    /// so the step is that filter.
    fn after_wildcard(&mut self) -> ParseResult<PathStep> {
        if self.eat("[?") { self.filter_step() } else { Ok(PathStep::Children) }
    }

    /// Creates the step for a member name. Valkey treats a name as the last step if at most one token follows.
    fn name_step(&self, name: Value) -> PathStep {
        PathStep::Name { name, is_last: self.rest.len() <= 1 || TWO_CHARACTER_TOKENS.contains(&self.rest) }
    }

    fn bare_name(&mut self) -> ParseResult<Value> {
        match self.take_while(|next| !AFTER_NAME.contains(next)) {
            "" => Err(Error::InvalidName),
            name => Ok(name.into()),
        }
    }

    /// Parses the step after an opening bracket. May first push a type check onto `steps`.
    fn bracket(&mut self, steps: &mut Vec<PathStep>) -> ParseResult<PathStep> {
        if self.eat_spaced("*") {
            self.expect_spaced("]")?;
            return self.after_wildcard();
        }
        match self.rest.chars().next() {
            None => return Err(Error::EmptyBracket),
            Some(',') => return Err(Error::InvalidPath),
            Some('"' | '\'') => return self.names(),
            _ if self.eat("?") => return self.filter_step(),
            _ => {}
        }
        let first = if self.rest.starts_with(':') { 0 } else { self.integer()? };
        self.skip_spaces();
        if !self.rest.starts_with([':', ',']) {
            return self.expect_spaced("]").map(|()| PathStep::Index(first));
        }
        steps.push(PathStep::OnlyArray(Error::NotArray));
        if self.eat_spaced(":") {
            return self.slice(first);
        }
        let mut indices = vec![first];
        while self.eat_spaced(",") {
            if self.rest.starts_with([',', ']']) {
                return Err(Error::InvalidPath);
            }
            indices.push(self.integer()?);
        }
        self.expect_spaced("]").map(|()| PathStep::Indices(indices))
    }

    fn names(&mut self) -> ParseResult<PathStep> {
        let mut names = vec![self.quoted_name()?];
        while self.eat_spaced(",") {
            names.push(self.quoted_name()?);
        }
        self.expect_spaced("]")?;
        Ok(if names.len() == 1 { self.name_step(names.remove(0)) } else { PathStep::Names(names) })
    }

    /// Parses the rest of a slice, after the first colon.
    fn slice(&mut self, start: i64) -> ParseResult<PathStep> {
        let end = if self.rest.starts_with([':', ']']) { None } else { Some(self.integer()?) };
        let step = if self.eat_spaced(":") && !self.rest.starts_with(']') { self.integer()? } else { 1 };
        self.expect_spaced("]")?;
        if step == 0 { Err(Error::ZeroStep) } else { Ok(PathStep::Slice { start, end, step }) }
    }

    /// Parses a signed integer. As in Valkey, the value wraps around on overflow.
    fn integer(&mut self) -> ParseResult<i64> {
        let sign = if !self.eat("+") && self.eat("-") { -1 } else { 1 };
        let append = |sum: i64, digit: u8| sum.wrapping_mul(10).wrapping_add(i64::from(digit - b'0'));
        match self.take_while(|next| next.is_ascii_digit()) {
            "" => Err(Error::InvalidIndex),
            digits => Ok(digits.bytes().fold(0, append).wrapping_mul(sign)),
        }
    }

    /// Reads up to the next quote that is not preceded by a backslash. Also returns whether that quote was found.
    fn until(&mut self, quote: char) -> (&'a str, bool) {
        let end =
            self.rest.match_indices(quote).map(|(at, _)| at).find(|&at| !self.rest[..at].ends_with('\\'));
        let (text, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest.get(1..).unwrap_or_default();
        (text, end.is_some())
    }

    /// Parses the rest of a JSON string, after the opening double quote.
    fn json_string(&mut self) -> ParseResult<Value> {
        match self.until('"') {
            (text, true) => literal(&format!("\"{text}\"")),
            _ => Err(Error::InvalidJson),
        }
    }

    fn quoted_name(&mut self) -> ParseResult<Value> {
        if self.eat("\"") {
            return self.json_string();
        }
        self.expect("'")?;
        let mut name = String::new();
        let mut rest = self.until('\'').0.chars().peekable();
        while let Some(next) = rest.next() {
            let escaped = rest.peek().filter(|_| next == '\\').and_then(|&letter| unescaped(letter));
            rest.next_if(|_| escaped.is_some());
            name.push(escaped.unwrap_or(next));
        }
        Ok(name.as_str().into())
    }

    /// Parses the rest of a filter step, after `[?`.
    fn filter_step(&mut self) -> ParseResult<PathStep> {
        self.expect("(")?;
        let filter = self.parenthesized()?;
        self.expect_spaced("]").map(|()| PathStep::Filter(filter))
    }

    /// Parses the rest of a parenthesized filter expression, after the `(`.
    fn parenthesized(&mut self) -> ParseResult<FilterExpr> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(Error::PathTooDeep);
        }
        let filter =
            self.list("||", FilterExpr::Any, |parser| parser.list("&&", FilterExpr::All, Parser::test))?;
        self.nesting -= 1;
        self.expect_spaced(")").map(|()| filter)
    }

    fn list(
        &mut self,
        operator: &str,
        combine: fn(Vec<FilterExpr>) -> FilterExpr,
        operand: impl Fn(&mut Self) -> ParseResult<FilterExpr>,
    ) -> ParseResult<FilterExpr> {
        let mut operands = vec![operand(self)?];
        while self.eat_spaced(operator) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { combine(operands) })
    }

    fn test(&mut self) -> ParseResult<FilterExpr> {
        if self.eat_spaced("(") {
            return self.parenthesized();
        }
        if !self.eat("@") {
            let (comparison, operand) = self.before_current()?;
            self.skip_spaces();
            if [")", "&&", "||"].iter().any(|end| self.rest.starts_with(end)) {
                return Ok(FilterExpr::Compare(FilterSubject::Current, comparison, operand));
            }
            let name = self.member()?.ok_or(Error::InvalidPath)?;
            let subject = if self.eat("[") { self.element(name)? } else { FilterSubject::Member(name) };
            return Ok(FilterExpr::Compare(subject, comparison, operand));
        }
        let subject = match self.member()? {
            None => FilterSubject::Current,
            Some(name) if self.eat_spaced("[") => {
                if self.eat_spaced("?") {
                    return self.any_element(name);
                }
                self.element(name)?
            }
            Some(name) if ["<", ">", "==", "!="].iter().any(|start| self.rest.starts_with(start)) => {
                FilterSubject::Member(name)
            }
            Some(name) => return Ok(FilterExpr::Has(name)),
        };
        Ok(FilterExpr::Compare(subject, self.comparison()?, self.operand()?))
    }

    /// Parses the start of a comparison such as `1 < @`, up to and including the `@`. The returned operator is
    /// reversed, as if `@` were on the left.
    fn before_current(&mut self) -> ParseResult<(ComparisonOperator, FilterOperand)> {
        let (operand, comparison) = (self.operand()?, self.comparison()?);
        self.expect("@").map(|()| (comparison.reversed(), operand))
    }

    /// Reads the name after `@`, if there is one.
    fn member(&mut self) -> ParseResult<Option<Value>> {
        let has_dot = self.eat_dot();
        if !self.eat("[") {
            return has_dot.then(|| self.bare_name()).transpose();
        }
        self.skip_spaces();
        let name = self.quoted_name()?;
        self.expect_spaced("]").map(|()| Some(name))
    }

    /// Parses the index and closing bracket after `@.name[`.
    fn element(&mut self, name: Value) -> ParseResult<FilterSubject> {
        self.skip_spaces();
        let index = self.integer()?;
        self.expect("]").map(|()| FilterSubject::Element(name, index))
    }

    /// Parses the rest of a nested filter, after `@.name[?`.
    fn any_element(&mut self, name: Value) -> ParseResult<FilterExpr> {
        self.expect("(")?;
        let (comparison, operand) =
            if self.eat("@") { (self.comparison()?, self.operand()?) } else { self.before_current()? };
        self.expect_spaced(")")?;
        self.expect("]").map(|()| FilterExpr::Compare(FilterSubject::AnyElement(name), comparison, operand))
    }

    fn comparison(&mut self) -> ParseResult<ComparisonOperator> {
        let token = ["==", "!=", "<=", ">=", "<", ">"].into_iter().find(|token| self.eat_spaced(token));
        let token = token.ok_or(Error::InvalidPath)?;
        Ok(ComparisonOperator {
            less: token.starts_with(['<', '!']),
            equal: token.ends_with('=') && token != "!=",
            greater: token.starts_with(['>', '!']),
        })
    }

    fn operand(&mut self) -> ParseResult<FilterOperand> {
        if self.rest.starts_with('$') {
            return self.inner_path().map(FilterOperand::Path);
        }
        let value = if self.eat("\"") {
            self.json_string()
        } else if self.eat("'") {
            literal(&format!("\"{}\"", self.until('\'').0.replace("\\'", "'").replace('"', "\\\"")))
        } else if self.rest.starts_with(['n', 't', 'f']) {
            literal(self.take_while(|next| next.is_ascii_alphanumeric())).map_err(|_| Error::InvalidWord)
        } else {
            match self.take_while(|next| next.is_ascii_digit() || "+-.eE".contains(next)) {
                "" => Err(Error::InvalidNumber),
                number => literal(number),
            }
        };
        value.map(FilterOperand::Literal)
    }

    /// Parses a `$` path used as a filter operand. Brackets in such a path may contain only numbers and quoted names.
    fn inner_path(&mut self) -> ParseResult<Path> {
        let start = self.rest;
        loop {
            self.take_while(|next| next == '.' || !AFTER_NAME.contains(next));
            if !self.eat("[") {
                return Ok(Path::parse(&start.as_bytes()[..start.len() - self.rest.len()]));
            }
            while !self.rest.is_empty() && !self.eat("]") {
                if self.eat("'") {
                    self.until('\'');
                } else if self.eat("\"") {
                    self.until('"');
                } else if self.take_while(|next| next.is_ascii_digit() || "+-".contains(next)).is_empty() {
                    return Err(Error::InvalidPath);
                }
            }
        }
    }
}

fn literal(text: &str) -> ParseResult<Value> {
    Value::parse(text.as_bytes()).map_err(|_| Error::InvalidJson)
}

/// Decodes a backslash escape in a single-quoted string.
fn unescaped(letter: char) -> Option<char> {
    match letter {
        '\\' | '\'' => Some(letter),
        'b' => Some('\u{8}'),
        'f' => Some('\u{c}'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        _ => None,
    }
}
