//! Parses the arguments of JSON write commands as Valkey does.

use super::super::ROOT;
use super::{SYNTAX, arity, error, finish, integer};
use crate::common::prelude::*;
use json::valkey::{Error, WriteCommand, WriteOperation};
use json::{JsonValueView, Number, SetMode, Value};

pub(crate) enum WriteRequest<'a> {
    One((&'a [u8], WriteCommand<'a>)),
    /// JSON.MSET.
    Several(Vec<(&'a [u8], WriteCommand<'a>)>),
}

impl<'a> WriteRequest<'a> {
    pub(super) fn writes(&self) -> impl Iterator<Item = (&'a [u8], &WriteCommand<'a>)> {
        let all = match self {
            WriteRequest::One(one) => std::slice::from_ref(one),
            WriteRequest::Several(all) => all,
        };
        all.iter().map(|(key, write)| (*key, write))
    }
}

/// The result of parsing a write. `Ok(None)` means that the command or one of its options exists only in Redis.
type ParseResult<'a> = Result<Option<WriteRequest<'a>>, ReplyError>;
pub(crate) type ParseFn = for<'a> fn(&mut Args<'a>) -> ParseResult<'a>;

/// Parses the key and the optional path, then calls `operation` to parse the remaining arguments.
fn one<'a>(
    args: &mut Args<'a>,
    operation: impl FnOnce(&mut Args<'a>) -> Result<WriteOperation<'a>, ReplyError>,
) -> ParseResult<'a> {
    let key = args.key()?;
    let path = args.next_opt().unwrap_or(ROOT);
    let operation = operation(args)?;
    finish(args).map(|()| Some(WriteRequest::One((key, WriteCommand { path, operation }))))
}

fn number(args: &mut Args<'_>) -> Result<Number, ReplyError> {
    match Value::parse(args.bytes()?).as_ref().map(Value::view) {
        Ok(JsonValueView::Number(number)) => Ok(number),
        _ => Err(error(Error::OperandNotNumber)),
    }
}

pub(crate) fn only_in_redis<'a>(_: &mut Args<'a>) -> ParseResult<'a> {
    Ok(None)
}

pub(crate) fn set<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    let is_of_redis =
        |word: &[u8]| word.eq_ignore_ascii_case(b"FPHA") || word.eq_ignore_ascii_case(b"FORMAT");
    if args.argv().iter().skip(4).any(is_of_redis) {
        return Ok(None);
    }
    one(args, |args| {
        let text = args.bytes()?;
        let mode = match args.left() {
            1 if args.flag("NX") => SetMode::IfMissing,
            1 if args.flag("XX") => SetMode::IfPresent,
            1 => return Err(SYNTAX),
            _ => SetMode::Always,
        };
        Ok(WriteOperation::Set(text, mode))
    })
}

pub(crate) fn mset<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    if !args.left().is_multiple_of(3) {
        return Err(arity(args));
    }
    let mut writes = Vec::with_capacity(args.left() / 3);
    while !args.is_empty() {
        let key = args.key()?;
        let path = args.bytes()?;
        let text = args.bytes()?;
        writes.push((key, WriteCommand { path, operation: WriteOperation::Set(text, SetMode::Always) }));
    }
    Ok(Some(WriteRequest::Several(writes)))
}

pub(crate) fn del<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |_| Ok(WriteOperation::Delete))
}

pub(crate) fn clear<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |_| Ok(WriteOperation::Clear))
}

pub(crate) fn toggle<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |_| Ok(WriteOperation::Toggle))
}

pub(crate) fn numincrby<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |args| number(args).map(WriteOperation::Add))
}

pub(crate) fn nummultby<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |args| number(args).map(WriteOperation::Multiply))
}

pub(crate) fn strappend<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    if args.left() > 2 {
        return one(args, |args| args.bytes().map(WriteOperation::AppendText));
    }
    let key = args.key()?;
    let operation = WriteOperation::AppendText(args.bytes()?);
    Ok(Some(WriteRequest::One((key, WriteCommand { path: ROOT, operation }))))
}

pub(crate) fn arrappend<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    if args.left() < 3 {
        return Err(arity(args));
    }
    one(args, |args| Ok(WriteOperation::Insert(None, args.rest().collect())))
}

pub(crate) fn arrinsert<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |args| Ok(WriteOperation::Insert(Some(integer(args.bytes()?)?), args.rest().collect())))
}

pub(crate) fn arrpop<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    if args.left() > 2 && args.argv().get(2).eq_ignore_ascii_case(b"FORMAT") {
        return Ok(None);
    }
    one(args, |args| args.next_opt().map_or(Ok(-1), integer).map(WriteOperation::Pop))
}

pub(crate) fn arrtrim<'a>(args: &mut Args<'a>) -> ParseResult<'a> {
    one(args, |args| Ok(WriteOperation::Trim(integer(args.bytes()?)?, integer(args.bytes()?)?)))
}
