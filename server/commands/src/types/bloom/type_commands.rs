//! The command tables of Bloom filters, and their part in the commands for keys of any type.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::bloom::BloomValue;

impl TypeCommands for BloomValue {
    const COMMANDS: &'static [&'static [CommandSpec]] =
        &[super::add::COMMANDS, super::chunks::COMMANDS, super::COMMANDS];
    const EVENTS: Classes = Classes::MODULE;
    const DIGEST_NUMBER: u32 = 5;
}
