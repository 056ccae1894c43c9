//! JSON commands with Valkey's semantics and replies. Path evaluation and write planning are in the `json` crate.

pub(super) mod read;
pub(super) mod syntax;
mod write;

pub(super) use syntax::ParseFn;
pub(super) use write::{ValkeyBehavior, compare, write};

use crate::common::prelude::*;
use json::valkey::Error;

const WRONG_TYPE: ReplyError = ReplyError::of_state("WRONGTYPE Not a JSON document key");
const NO_KEY: ReplyError = ReplyError::of_state("NONEXISTENT Document key does not exist");
const SYNTAX: ReplyError = ReplyError::fixed("SYNTAXERR Command syntax error");

fn error(error: Error) -> ReplyError {
    let kind = if error.depends_on_document() { ErrorKind::State } else { ErrorKind::Refused };
    super::error(error).with_kind(kind)
}

/// Returns an arity error if any arguments remain.
fn finish(args: &Args<'_>) -> HandlerResult {
    if args.is_empty() { Ok(()) } else { Err(arity(args)) }
}

fn arity(args: &Args<'_>) -> ReplyError {
    ReplyError::arity(&String::from_utf8_lossy(args.argv().name()).to_ascii_lowercase())
}

fn integer(text: &[u8]) -> Result<i64, ReplyError> {
    protocol::number::parse_i64(text).ok_or(ReplyError::fixed("WRONGTYPE Value is not an integer"))
}
