//! Parses query conditions on a named field, such as `@price:[1 10]` or `@color:{red}`.

use super::parser::{ParseResult, Parser};
use super::scanner::{QueryScanner, unescape};
use super::{QueryNode, TermPattern, TextFieldMask};
use crate::arguments::keyword;
use crate::definition::{FieldKind, SchemaField};
use crate::error::Error;
use crate::words::lower_case;
use keyspace::types::geo::Point;
use keyspace::types::number::parse_double;

/// An `@field` reference in a query.
pub(super) struct FieldRef<'a> {
    /// The position of the `@`.
    start: QueryScanner<'a>,
    name: Vec<u8>,
}

impl<'a> Parser<'a> {
    pub(super) fn name(&mut self) -> Result<FieldRef<'a>, Error> {
        self.input.skip_space();
        let start = self.input;
        self.input.expect("@")?;
        let name = self.input.word();
        if name.is_empty() { Err(start.syntax_error()) } else { Ok(FieldRef { start, name }) }
    }

    /// Looks up the field, and fails unless its type is `kind`.
    pub(super) fn field(
        &self,
        named: &FieldRef<'a>,
        kind: &'static str,
    ) -> Result<(usize, &'a SchemaField), Error> {
        match self.definition.field(&named.name) {
            Some((place, field)) if field.kind.name() == kind => Ok((place, field)),
            Some(_) => Err(Error::ExpectedField(kind, named.start.at, (&named.name).into())),
            None => Err(Error::UnknownField(named.start.at, (&named.name).into())),
        }
    }

    /// Looks up the field. Returns `None` if no document can match, because the field is NOINDEX or, with `DIALECT 1`,
    /// because it is unknown or has the wrong type.
    fn searchable(
        &self,
        named: &FieldRef<'a>,
        kind: &'static str,
    ) -> Result<Option<(usize, &'a SchemaField)>, Error> {
        match self.field(named, kind) {
            Ok(found) => Ok(found.1.is_indexed.then_some(found)),
            Err(_) if self.context.is_dialect_1 => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn condition(&mut self) -> ParseResult {
        let named = self.name()?;
        match self.value_condition(&named)? {
            Some(_) if self.scope.is_some() && !self.context.is_dialect_1 => Err(named.start.syntax_error()),
            Some(node) => Ok(Some(node)),
            None => self.text_condition(named),
        }
    }

    /// Parses a TAG, NUMERIC, GEO or VECTOR_RANGE condition, if one comes next.
    fn value_condition(&mut self, named: &FieldRef<'a>) -> Result<Option<QueryNode>, Error> {
        let mut ahead = self.input;
        if let Some(operator) = ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|text| ahead.token(text))
        {
            self.input = ahead;
            return self.comparison(named, operator).map(Some);
        }
        if !ahead.token(":") {
            return Ok(None);
        }
        if ahead.token("{") {
            self.input = ahead;
            return self.tags(named).map(Some);
        }
        if !ahead.token("[") {
            return Ok(None);
        }
        self.input = ahead;
        if self.input.token("VECTOR_RANGE") { self.vector_range(named) } else { self.bracket(named) }
            .map(Some)
    }

    /// Parses the rest of `@title|body:clause`. An error in the clause takes precedence over an invalid field.
    fn text_condition(&mut self, mut named: FieldRef<'a>) -> ParseResult {
        let mut fields = Ok(0);
        loop {
            fields = fields.and_then(|fields: TextFieldMask| {
                Ok(fields | self.searchable(&named, "TEXT")?.map_or(0, |(_, field)| field.text_bit()))
            });
            if !self.input.token("|") {
                self.input.expect(":")?;
                let node = self.in_fields(*fields.as_ref().unwrap_or(&TextFieldMask::MAX))?;
                return fields.map(|_| node);
            }
            self.count_clause()?;
            self.input.token("@");
            named = FieldRef { start: self.input, name: self.input.word() };
        }
    }

    /// Parses the rest of `ismissing(@field)`.
    pub(super) fn missing(&mut self) -> Result<QueryNode, Error> {
        let FieldRef { start, name } = self.name()?;
        self.input.expect(")")?;
        match self.definition.field(&name) {
            Some((field, SchemaField { indexes_missing: true, .. })) => Ok(QueryNode::Missing { field }),
            Some(_) => Err(Error::NoIndexMissing((&name).into())),
            None => Err(Error::UnknownField(start.at, (&name).into())),
        }
    }

    fn tags(&mut self, named: &FieldRef<'a>) -> Result<QueryNode, Error> {
        let found = self.searchable(named, "TAG")?;
        let mut patterns = Vec::new();
        loop {
            self.count_clause()?;
            patterns.push(self.tag(found.map(|(_, field)| field))?);
            if !self.input.token("|") {
                self.input.expect("}")?;
                while self.context.is_dialect_1 && self.input.token("}") {}
                let node = found.map_or(QueryNode::Nothing, |(field, _)| QueryNode::Tags { field, patterns });
                return Ok(if self.context.has_unscored_tags {
                    QueryNode::Weighted(Box::new(node), 0.0)
                } else {
                    node
                });
            }
        }
    }

    fn tag(&mut self, field: Option<&SchemaField>) -> Result<TermPattern, Error> {
        self.input.skip_space();
        let in_case = |text| match field {
            Some(SchemaField { kind: FieldKind::Tag { is_case_sensitive: false, .. }, .. }) => {
                lower_case(text)
            }
            _ => text,
        };
        if let Some(text) = self.wildcard()? {
            return Ok(TermPattern::Wildcard(in_case(text.to_vec())));
        }
        let is_open_before = self.input.eat("*");
        let text = if let Some(text) = self.input.quoted() {
            unescape(text)
        } else if let Some(value) = self.parameter()? {
            value.to_vec()
        } else {
            self.bare_tag()?
        };
        if text.is_empty() && field.is_some_and(|field| !field.indexes_empty) {
            return Err(Error::NoIndexEmpty);
        }
        Ok(TermPattern::affix(
            in_case(text),
            is_open_before,
            self.input.eat("*"),
            self.context.node.min_affix_bytes,
        ))
    }

    /// Reads an unquoted tag, and trims trailing whitespace.
    fn bare_tag(&mut self) -> Result<Vec<u8>, Error> {
        let mut tag = Vec::new();
        let mut len = 0;
        loop {
            let (byte, width) = match (self.input.escaped(), self.input.peek()) {
                (Some(byte), _) => (byte, 2),
                (None, Some(byte)) if !b"{}|*".contains(&byte) => (byte, 1),
                _ => break,
            };
            self.input.at += width;
            tag.push(byte);
            if width == 2 || byte > b' ' {
                len = tag.len();
            }
        }
        tag.truncate(len);
        if tag.is_empty() { Err(self.input.syntax_error()) } else { Ok(tag) }
    }

    pub(super) fn number(&mut self) -> Result<f64, Error> {
        self.input.skip_space();
        let start = self.input;
        let sign = if self.input.eat("-") { -1.0 } else { 1.0 };
        self.input.eat("+");
        let is_parameter = self.input.peek() == Some(b'$');
        let text = self.value()?;
        let error =
            || if is_parameter { Error::Value("a number", text.into()) } else { start.syntax_error() };
        Ok(sign * parse_double(text).ok_or_else(error)?)
    }

    /// Reads a range bound. The flag is true if a `(` makes it exclusive.
    fn bound(&mut self) -> Result<(f64, bool), Error> {
        let is_exclusive = self.input.token("(");
        let number = self.number()?;
        self.input.token(",");
        Ok((number, is_exclusive))
    }

    /// Parses the rest of `[value]`, `[min max]` or `[longitude latitude radius unit]`.
    fn bracket(&mut self, named: &FieldRef<'a>) -> Result<QueryNode, Error> {
        let first = self.bound()?;
        if !first.1 && self.input.token("]") {
            return self.numbers(named, first, first);
        }
        let second = self.bound()?;
        if self.input.token("]") {
            return self.numbers(named, first, second);
        }
        let (radius, _) = self.bound()?;
        let unit = self.value()?;
        self.input.expect("]")?;
        circle(self.searchable(named, "GEO")?.map(|(field, _)| field), [first.0, second.0, radius], unit)
    }

    fn comparison(&mut self, named: &FieldRef<'a>, operator: &str) -> Result<QueryNode, Error> {
        let bound = (self.number()?, operator.len() == 1);
        match operator {
            "==" => self.numbers(named, bound, bound),
            "!=" => Ok(QueryNode::Not(Box::new(self.numbers(named, bound, bound)?))),
            ">" | ">=" => self.numbers(named, bound, (f64::INFINITY, false)),
            _ => self.numbers(named, (f64::NEG_INFINITY, false), bound),
        }
    }

    fn numbers(&self, named: &FieldRef<'a>, min: (f64, bool), max: (f64, bool)) -> Result<QueryNode, Error> {
        Ok(numbers(self.searchable(named, "NUMERIC")?.map(|(field, _)| field), min, max))
    }
}

/// Builds a numeric range from two `(value, is_exclusive)` bounds. If `field` is `None`, it matches nothing.
pub(crate) fn numbers(field: Option<usize>, min: (f64, bool), max: (f64, bool)) -> QueryNode {
    let range = if min.1 { min.0.next_up() } else { min.0 }..=if max.1 { max.0.next_down() } else { max.0 };
    let is_empty = range.is_empty() || min == (f64::INFINITY, true) || max == (f64::NEG_INFINITY, true);
    field.filter(|_| !is_empty).map_or(QueryNode::Nothing, |field| QueryNode::Numbers { field, range })
}

/// Builds a radius condition on a GEO field. If `field` is `None`, the condition matches nothing.
pub(crate) fn circle(
    field: Option<usize>,
    [longitude, latitude, radius]: [f64; 3],
    unit: &[u8],
) -> Result<QueryNode, Error> {
    let meters = match keyword(unit).as_str() {
        "M" => radius,
        "KM" => radius * 1000.0,
        "MI" => radius * 1609.34,
        "FT" => radius * 0.3048,
        _ => return Err(Error::Geo("unit")),
    };
    let center = Point::new(longitude, latitude).ok_or(Error::Geo("lat/lon"))?;
    if meters <= 0.0 {
        return Err(Error::Geo("radius"));
    }
    Ok(field.map_or(QueryNode::Nothing, |field| QueryNode::Circle { field, center, meters }))
}
