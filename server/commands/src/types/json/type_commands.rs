//! The `TypeCommands` implementation for JSON documents.

use super::{arrays, get, inspect, remove, scalars, set};
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::json::JsonValue;

impl TypeCommands for JsonValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[
        set::COMMANDS,
        get::COMMANDS,
        inspect::COMMANDS,
        remove::COMMANDS,
        scalars::COMMANDS,
        arrays::COMMANDS,
    ];
    const EVENTS: EventClasses = EventClasses::MODULE;
    const DIGEST_NUMBER: u32 = 5;
}
