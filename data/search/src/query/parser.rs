//! The query parser. Its grammar is:
//!
//! ```text
//!  query     union [ "=>" "[" KNN … "]" [ attributes ] ]
//!  union     sequence { "|" sequence }
//!  sequence  unary { unary }                                    all must match
//!  unary     ( "-" | "~" ) unary  |  atom [ attributes ]
//!  atom      "(" union ")"  |  "*"  |  words  |  "@" field ":" ( unary | "{" … "}" | "[" … "]" )  |  ismissing(@field)
//! ```
//!
//! The legacy syntax, `DIALECT 1`, has the same atoms but different operator precedence.

use super::scanner::QueryScanner;
use super::{ProximityConstraint, Query, QueryNode, TextFieldMask, VectorRangeClause};
use crate::definition::IndexDefinition;
use crate::error::Error;
use crate::limits;
use crate::node_options::NodeOptions;
use crate::words::{Language, is_word_byte};
use std::collections::BTreeMap;

/// The request options that affect query parsing.
#[derive(Default)]
pub(crate) struct ParseOptions<'a> {
    pub parameters: BTreeMap<&'a [u8], &'a [u8]>,
    pub is_dialect_1: bool,
    pub is_verbatim: bool,
    pub keeps_stop_words: bool,
    /// Set by FT.HYBRID, where tags filter documents without affecting scores.
    pub has_unscored_tags: bool,
    pub language: Option<Language>,
    /// The TEXT fields to which INFIELDS restricts the search.
    pub fields: Option<TextFieldMask>,
    pub proximity: ProximityConstraint,
    pub node: NodeOptions,
}

pub(super) struct Parser<'a> {
    pub definition: &'a IndexDefinition,
    pub context: &'a ParseOptions<'a>,
    pub input: QueryScanner<'a>,
    pub ranges: Vec<VectorRangeClause>,
    /// The fields selected by the enclosing `@field:` modifiers.
    pub scope: Option<TextFieldMask>,
    pub stemmed: TextFieldMask,
    pub phonetic: TextFieldMask,
    /// Caches each word's synonyms. A lookup scans every synonym group that contains the word, so it can be expensive
    /// even if the result is small.
    pub synonyms: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    depth: usize,
    clauses: usize,
    parameter_bytes: usize,
}

/// The result of parsing a clause. `None` means that it had only stop words, and is omitted.
pub(super) type ParseResult = Result<Option<QueryNode>, Error>;

pub(crate) fn parse(
    text: &[u8],
    definition: &IndexDefinition,
    context: &ParseOptions<'_>,
) -> Result<Query, Error> {
    let mut parser = Parser {
        definition,
        context,
        input: QueryScanner::new(text, context.is_dialect_1),
        ranges: Vec::new(),
        scope: None,
        stemmed: definition.stemmed_fields(),
        phonetic: definition.text_fields(|field| field.is_phonetic),
        synonyms: BTreeMap::new(),
        depth: 0,
        clauses: 0,
        parameter_bytes: 0,
    };
    parser.input.skip_separators();
    let filter = if parser.input.peek().is_some() { parser.group()? } else { None };
    let knn = if parser.input.token("=>") { Some(parser.knn()?) } else { None };
    parser.input.skip_space();
    if parser.input.peek().is_some() {
        return Err(parser.input.syntax_error());
    }
    let mut filter = filter.unwrap_or(QueryNode::Nothing);
    filter.walk(&mut |node| node.require(context.proximity))?;
    Ok(Query { filter, knn, ranges: parser.ranges, clauses: parser.clauses })
}

pub(super) fn combine(
    mut nodes: Vec<QueryNode>,
    combined: fn(Vec<QueryNode>) -> QueryNode,
) -> Option<QueryNode> {
    if nodes.len() > 1 { Some(combined(nodes)) } else { nodes.pop() }
}

impl<'a> Parser<'a> {
    /// Parses the top-level expression, or the contents of a pair of parentheses.
    fn group(&mut self) -> ParseResult {
        if self.context.is_dialect_1 { self.intersection(b"") } else { self.union() }
    }

    pub(super) fn is_at_end_of_group(&mut self) -> bool {
        self.input.skip_separators();
        // A `=` here must start `=>`, which ends the group, because `skip_separators` skips any other `=`.
        matches!(self.input.peek(), None | Some(b')' | b'='))
    }

    fn union(&mut self) -> ParseResult {
        let mut alternatives = Vec::new();
        let mut sequence = Vec::new();
        loop {
            sequence.extend(self.unary()?);
            if self.is_at_end_of_group() {
                alternatives.extend(combine(sequence, QueryNode::And));
                return Ok(combine(alternatives, QueryNode::Or));
            }
            if self.input.eat("|") {
                alternatives.extend(combine(std::mem::take(&mut sequence), QueryNode::And));
            }
        }
    }

    /// Parses a clause, restricting its words to `fields`.
    pub(super) fn in_fields(&mut self, fields: TextFieldMask) -> ParseResult {
        let outer = self.scope;
        self.scope = Some(fields & outer.unwrap_or(TextFieldMask::MAX));
        let node = if self.context.is_dialect_1 { self.alternatives(true) } else { self.unary() };
        self.scope = outer;
        node
    }

    pub(super) fn unary(&mut self) -> ParseResult {
        if self.depth == limits::NESTING {
            return Err(Error::Limit { what: "levels of nesting", limit: limits::NESTING });
        }
        self.count_clause()?;
        self.depth += 1;
        self.input.skip_separators();
        let node = if self.input.eat("-") {
            self.operand(b"~-\"")?.map(|node| QueryNode::Not(Box::new(node)))
        } else if self.input.eat("~") {
            self.operand(b"~")?.map(|node| QueryNode::Optional(Box::new(node)))
        } else {
            let node = self.atom()?;
            self.with_attributes(node)?
        };
        self.depth -= 1;
        Ok(node)
    }

    fn operand(&mut self, ends_in_dialect_1: &[u8]) -> ParseResult {
        if self.context.is_dialect_1 { self.intersection(ends_in_dialect_1) } else { self.unary() }
    }

    fn atom(&mut self) -> ParseResult {
        if self.input.eat("(") {
            let node = self.group()?;
            self.input.expect(")")?;
            return Ok(node);
        }
        if self.input.peek() == Some(b'@') {
            return self.condition();
        }
        if self.input.call("ismissing") {
            return self.missing().map(Some);
        }
        if self.context.is_dialect_1 && self.is_at_plain_word() { self.plain_words() } else { self.words() }
    }

    /// Whether this is a dialect 1 query without PARAMS, in which `$name` is a syntax error. Unlike Redis, this parser
    /// accepts parameters in dialect 1 if PARAMS is given, so that KNN queries work in any dialect.
    fn is_pure_dialect_1(&self) -> bool {
        self.context.is_dialect_1 && self.context.parameters.is_empty()
    }

    /// Whether the match-all `*` is allowed here.
    pub(super) fn allows_asterisk(&self) -> bool {
        self.scope.is_none()
    }

    pub(super) fn count_clause(&mut self) -> Result<(), Error> {
        self.clauses += 1;
        if self.clauses > limits::CLAUSES {
            return Err(Error::Limit { what: "clauses in the query", limit: limits::CLAUSES });
        }
        Ok(())
    }

    /// Consumes a `$name` parameter reference if one comes next, and returns its value.
    pub(super) fn parameter(&mut self) -> Result<Option<&'a [u8]>, Error> {
        if !self.input.eat("$") {
            return Ok(None);
        }
        let name = self.input.take_while(is_word_byte);
        if name.is_empty() || self.is_pure_dialect_1() {
            return Err(self.input.syntax_error());
        }
        self.parameter_named(name).map(Some)
    }

    pub(super) fn parameter_named(&mut self, name: &[u8]) -> Result<&'a [u8], Error> {
        let value = *self.context.parameters.get(name).ok_or_else(|| Error::NoParameter(name.into()))?;
        self.count_copy(value).map(|()| value)
    }

    /// Counts a substituted parameter or synonym against the size limit.
    pub(super) fn count_copy(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.parameter_bytes += bytes.len();
        if self.parameter_bytes > limits::PARAMETER_BYTES {
            return Err(Error::Limit {
                what: "bytes from parameters and synonyms",
                limit: limits::PARAMETER_BYTES,
            });
        }
        Ok(())
    }

    /// Reads a parameter, a number or a name.
    pub(super) fn value(&mut self) -> Result<&'a [u8], Error> {
        self.input.skip_space();
        if let Some(value) = self.parameter()? {
            return Ok(value);
        }
        match self.input.take_while(|byte| is_word_byte(byte) || b"+-.".contains(&byte)) {
            [] => Err(self.input.syntax_error()),
            value => Ok(value),
        }
    }
}
