//! The path hash commands of Valkey 9.2.

mod read;
mod scan;
mod write;

use crate::common::bounded;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::path_hash::PathHashValue;
use protocol::Argv;

const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];

impl TypeCommands for PathHashValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[write::COMMANDS, read::COMMANDS, scan::COMMANDS];
    const EVENTS: EventClasses = EventClasses::PATH_HASH;
    const DIGEST_NUMBER: u32 = 7;
}

/// Reads the number after an option's name.
fn option_number(args: &mut Args<'_>, min: i64) -> Result<usize, ReplyError> {
    args.peek().ok_or(ReplyError::SYNTAX)?;
    bounded(args, min, i64::MAX).map(|number| number as usize)
}

/// Reads `FIELDS numfields`, and returns the `width` arguments that follow for each field.
fn field_list<'a>(args: &mut Args<'a>, width: usize) -> Result<Argv<'a>, ReplyError> {
    if !args.flag("FIELDS") {
        return Err(ReplyError::SYNTAX);
    }
    let count = option_number(args, 1)?;
    (count <= args.left() / width).then(|| args.take(count * width)).flatten().ok_or(ReplyError::SYNTAX)
}

/// Validates the remaining arguments as groups of a path and a [field list](field_list). Returns the total number of
/// fields, and the groups.
fn path_groups<'a>(
    args: &mut Args<'a>,
    width: usize,
) -> Result<(usize, impl Iterator<Item = (&'a [u8], Argv<'a>)> + use<'a>), ReplyError> {
    let (mut groups, mut count) = (args.clone(), 0);
    while args.next_opt().is_some() {
        count += field_list(args, width)?.len() / width;
    }
    Ok((count, std::iter::from_fn(move || Some((groups.next_opt()?, field_list(&mut groups, width).ok()?)))))
}
