//! Splits the FT.AGGREGATE arguments into clauses. The clauses are interpreted in a separate step, because they can
//! depend on options that follow them, such as PARAMS.

use crate::arguments::{ArgCursor, Args, keyword};
use crate::error::Error;
use crate::limits;

pub(super) enum AggregateClause<'a> {
    Load(Args<'a>),
    LoadAll,
    Apply { expression: &'a [u8], name: &'a [u8] },
    Filter(&'a [u8]),
    Group(Args<'a>, Vec<ReduceClause<'a>>),
    Sort(Args<'a>, Option<usize>),
    Limit { start: usize, end: usize },
}

pub(super) struct ReduceClause<'a> {
    pub function: &'a [u8],
    pub args: Args<'a>,
    pub name: Option<&'a [u8]>,
}

/// The options of WITHCURSOR.
#[derive(Clone, Copy, Default)]
pub struct CursorOptions {
    pub count: Option<usize>,
    pub max_idle_ms: Option<u64>,
}

/// One round of an aggregation that queries the shards twice.
pub(super) enum ShardQueryRound {
    /// The first round: selects rows, and adds a column that holds a reference to each row's document.
    Select,
    /// The second round: loads the rows for these document references, in order.
    Load(Vec<Vec<u8>>),
}

#[derive(Default)]
pub(super) struct AggregateArgs<'a> {
    /// The query and the options shared with FT.SEARCH.
    pub search: Vec<&'a [u8]>,
    pub clauses: Vec<AggregateClause<'a>>,
    pub adds_scores: bool,
    pub is_counted: bool,
    pub cursor: Option<CursorOptions>,
    /// The arguments of the internal option `_FUSED`, through which FT.HYBRID passes its ranking to the pipeline. They
    /// are the names of the text, vector and combined scores, followed by each key and its three scores, in rank order.
    pub fused: Option<Args<'a>>,
    /// The stage count and the round, from the internal option `_SELECT stages` or `_LOAD stages count reference…`.
    pub round: Option<(usize, ShardQueryRound)>,
}

impl<'a> AggregateArgs<'a> {
    pub(super) fn parse(args: Args<'a>) -> Result<AggregateArgs<'a>, Error> {
        let mut cursor = ArgCursor(args);
        let mut syntax =
            AggregateArgs { search: vec![cursor.value("the query")?], ..AggregateArgs::default() };
        while let Some(option) = cursor.next() {
            let name = keyword(option);
            let position = args.len() - cursor.0.len() - 1;
            if let Some(clause) = parse_clause(&name, &mut cursor)? {
                syntax.clauses.push(clause);
            } else if skip_search_option(&name, &mut cursor)? {
                syntax.search.extend(&args[position..args.len() - cursor.0.len()]);
            } else if !syntax.parse_option(&name, &mut cursor)? {
                return Err(Error::UnknownOption(option.into(), position));
            }
            if syntax.clauses.len() > limits::PROPERTIES {
                return Err(Error::Limit { what: "steps", limit: limits::PROPERTIES });
            }
        }
        Ok(syntax)
    }

    fn parse_option(&mut self, name: &str, cursor: &mut ArgCursor<'a>) -> Result<bool, Error> {
        match (name, &mut self.cursor) {
            ("ADDSCORES", _) => self.adds_scores = true,
            ("WITHCOUNT", _) => self.is_counted = true,
            ("WITHOUTCOUNT", _) => self.is_counted = false,
            ("WITHCURSOR", options) => *options = Some(CursorOptions::default()),
            ("COUNT", Some(options)) => options.count = Some(cursor.count_in("COUNT", 1..=usize::MAX)?),
            ("MAXIDLE", Some(options)) => {
                options.max_idle_ms = Some(cursor.count_in("MAXIDLE", 1..=usize::MAX)? as u64)
            }
            ("_FUSED", _) => self.fused = Some(cursor.list("_FUSED")?),
            ("_SELECT", _) => self.round = Some((cursor.count("_SELECT")?, ShardQueryRound::Select)),
            ("_LOAD", _) => {
                let stages = cursor.count("_LOAD")?;
                let references = cursor.list("_LOAD")?;
                self.round = Some((
                    stages,
                    ShardQueryRound::Load(references.iter().map(|bytes| bytes.to_vec()).collect()),
                ));
            }
            // NOSORT allows any order, so it can be ignored.
            ("NOSORT", _) => {}
            ("EXPLAINSCORE" | "WITHSCHEMA", _) => return Err(Error::Unsupported(name.into())),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn skip_search_option(name: &str, cursor: &mut ArgCursor<'_>) -> Result<bool, Error> {
    match name {
        "VERBATIM" | "NOSTOPWORDS" | "INORDER" => {}
        "DIALECT"
        | "TIMEOUT"
        | "SCORER"
        | "BM25STD_TANH_FACTOR"
        | "PAYLOAD"
        | "SLOP"
        | "LANGUAGE"
        | "EXPANDER"
        | "FORMAT" => _ = cursor.next(),
        "PARAMS" => _ = cursor.list("PARAMS")?,
        "INKEYS" => _ = cursor.list("INKEYS")?,
        "INFIELDS" => _ = cursor.list("INFIELDS")?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn parse_clause<'a>(name: &str, cursor: &mut ArgCursor<'a>) -> Result<Option<AggregateClause<'a>>, Error> {
    Ok(Some(match name {
        "LOAD" if cursor.flag("*") => AggregateClause::LoadAll,
        "LOAD" => AggregateClause::Load(cursor.list("LOAD")?),
        "APPLY" => {
            let expression = cursor.value("APPLY")?;
            AggregateClause::Apply { expression, name: alias(cursor)?.unwrap_or(expression) }
        }
        "FILTER" => AggregateClause::Filter(cursor.value("FILTER")?),
        "GROUPBY" => {
            let keys = cursor.list("GROUPBY")?;
            let mut reducers = Vec::new();
            while cursor.flag("REDUCE") {
                reducers.push(ReduceClause {
                    function: cursor.value("REDUCE")?,
                    args: cursor.list("REDUCE")?,
                    name: alias(cursor)?,
                });
            }
            AggregateClause::Group(keys, reducers)
        }
        "SORTBY" => {
            let keys = cursor.list("SORTBY")?;
            let max = cursor.flag("MAX").then(|| cursor.count("MAX")).transpose()?;
            AggregateClause::Sort(keys, max.filter(|&max| max > 0))
        }
        "LIMIT" => match (cursor.count("LIMIT")?, cursor.count("LIMIT")?) {
            (1.., 0) => return Err(Error::OffsetWithoutResults),
            (start, count) => AggregateClause::Limit { start, end: start + count },
        },
        _ => return Ok(None),
    }))
}

pub(super) fn alias<'a>(cursor: &mut ArgCursor<'a>) -> Result<Option<&'a [u8]>, Error> {
    cursor.flag("AS").then(|| cursor.value("AS")).transpose()
}

/// Strips the leading `@`, if any, from a property name.
pub(super) fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}
