//! The `TypeCommands` implementation for strings.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::string::StringValue;

impl TypeCommands for StringValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[
        super::COMMANDS,
        super::bitmap::COMMANDS,
        super::bitop::COMMANDS,
        super::hyperloglog::COMMANDS,
        super::lcs::COMMANDS,
        super::compare::COMMANDS,
        super::counter::COMMANDS,
        super::increx::COMMANDS,
        super::options::COMMANDS,
        super::range::COMMANDS,
    ];
    const EVENTS: EventClasses = EventClasses::STRING;
    const DIGEST_NUMBER: u32 = 0;
}
