//! The `TypeCommands` implementation for sorted sets.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::ValueType;
use keyspace::types::zset::ZSetValue;

impl TypeCommands for ZSetValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[
        super::COMMANDS,
        super::algebra::COMMANDS,
        super::moves::COMMANDS,
        super::pop::COMMANDS,
        super::range::COMMANDS,
        super::geo::COMMANDS,
        super::geo::search::COMMANDS,
    ];
    const EVENTS: EventClasses = EventClasses::ZSET;
    const DIGEST_NUMBER: u32 = 3;

    fn encoding_for(&self, identity: Identity) -> &'static str {
        match (self.encoding_name(), identity) {
            ("skiplist", Identity::Valkey) => "btree",
            (name, _) => name,
        }
    }
}
