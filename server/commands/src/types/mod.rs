//! Commands for each data type, with one directory per type.

mod array;
mod bloom;
mod count_min;
mod cuckoo;
pub(crate) mod hash;
mod json;
pub(crate) mod list;
mod path_hash;
pub(crate) mod set;
mod source;
mod stream;
pub(crate) mod string;
mod t_digest;
mod time_series;
mod top_k;
mod vector_set;
mod field_expiry;
pub(crate) mod zset;

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use command_table::Command;
use keyspace::with_type;
use protocol::Argv;

/// Asks [`TypeCommands::reaches_other_locks`] of all types. If it holds, a transaction or script needs exclusive access.
pub(crate) fn reaches_other_locks<'a, I: Iterator<Item = (&'a Command, Argv<'a>)>>(
    cx: &Cx<'_>,
    calls: impl Fn() -> I,
) -> bool {
    Type::ALL.iter().any(|&of| with_type!(of, T => T::reaches_other_locks(cx, calls())))
}
