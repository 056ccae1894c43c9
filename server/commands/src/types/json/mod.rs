//! JSON commands and their shared helpers.
//!
//! For a JSONPath, which begins with `$`, the reply has one entry per match. For a legacy path, the reply describes a
//! single match, and each command has its own error if there is none.
//!
//! The handlers next to the command tables implement Redis' semantics, and [`valkey`] implements Valkey's. [`rules`]
//! chooses between them.

mod arrays;
mod budget;
mod get;
mod inspect;
mod matches;
mod remove;
mod rules;
mod scalars;
mod set;
mod type_commands;
mod valkey;
mod values;

use crate::common::prelude::*;
use json::Path;
use keyspace::types::json::JsonValue;
use keyspace::{CollectionMut, Ref};
use protocol::number::parse_i64;
use std::fmt::Display;
use store::KeyspaceAccess;

/// The key spec for read commands. Even length and type queries need `ACCESS`, because a path filter can test any
/// value.
const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];
const WRITES: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | UPDATE))];
/// The key spec for write commands whose reply reveals the old or the new value.
const READS_AND_WRITES: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))];

const WRONG_TYPE: ReplyError = ReplyError::of_state("Existing key has wrong Redis type");
const NO_KEY: ReplyError =
    ReplyError::of_state("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: ReplyError = ReplyError::of_state("ERR Path does not exist");
const NO_ARRAY: ReplyError = ReplyError::of_state("ERR Path does not exist or not an array");
const EXPECTED_STRING: ReplyError =
    ReplyError::of_state("WRONGTYPE wrong type of path value - expected string");

/// The default path.
const ROOT: &[u8] = b".";

/// Converts an error from the `json` crate. Its message is used unchanged as the error reply.
fn error(error: impl Display) -> ReplyError {
    ReplyError::new(error.to_string())
}

/// Parses a JSON argument, and adds the `ERR` prefix that some commands put on syntax errors.
fn operand(text: &[u8]) -> Result<json::Value, ReplyError> {
    json::Value::parse(text).map_err(|reason| match reason {
        json::ParseError::NotUtf8(_) => error(reason),
        json::ParseError::Syntax(_) => ReplyError::new(format!("ERR {reason}")),
    })
}

fn parse_path(text: &[u8]) -> Result<Path, ReplyError> {
    Path::parse(text).map_err(error)
}

fn integer(text: &[u8]) -> Result<i64, ReplyError> {
    parse_i64(text).ok_or(ReplyError::fixed("Couldn't parse as integer"))
}

fn document<'k>(
    keys: &'k mut KeyspaceAccess<'_>,
    key: &[u8],
) -> Result<Option<Ref<'k, JsonValue>>, ReplyError> {
    keys.typed(key).map_err(|_| WRONG_TYPE)
}

fn document_mut<'k>(
    keys: &'k mut KeyspaceAccess<'_>,
    key: &[u8],
) -> Result<Option<CollectionMut<'k, JsonValue>>, ReplyError> {
    keys.typed_mut(key).map_err(|_| WRONG_TYPE)
}
