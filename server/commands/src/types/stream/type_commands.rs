//! The `TypeCommands` implementation for streams.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::stream::StreamValue;

impl TypeCommands for StreamValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[
        super::add::COMMANDS,
        super::claim::COMMANDS,
        super::delete::COMMANDS,
        super::group::COMMANDS,
        super::idempotency::COMMANDS,
        super::info::COMMANDS,
        super::pending::COMMANDS,
        super::range::COMMANDS,
        super::read::COMMANDS,
        super::nack::COMMANDS,
    ];
    const EVENTS: EventClasses = EventClasses::STREAM;
    const DIGEST_NUMBER: u32 = 6;

    fn log_restored(cx: &mut Cx<'_>, key: &[u8]) {
        super::log::log_restored_state(cx, key);
    }
}
