//! The `TypeCommands` implementation for Bloom filters.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::bloom::BloomValue;

impl TypeCommands for BloomValue {
    const COMMANDS: &'static [&'static [CommandSpec]] =
        &[super::add::COMMANDS, super::chunks::COMMANDS, super::COMMANDS];
    const EVENTS: EventClasses = EventClasses::MODULE;
    const DIGEST_NUMBER: u32 = 5;
}
