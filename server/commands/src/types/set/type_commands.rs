//! The `TypeCommands` implementation for sets.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use crate::types::field_expiry::log_all_times;
use keyspace::types::ExpiringFields;
use keyspace::types::set::SetValue;
use persistence::rdb::types::set::dump_members;

impl TypeCommands for SetValue {
    const COMMANDS: &'static [&'static [CommandSpec]] =
        &[super::COMMANDS, super::algebra::COMMANDS, super::expire::COMMANDS];
    const EVENTS: EventClasses = EventClasses::SET;
    const DIGEST_NUMBER: u32 = 2;

    fn portable_payload(&self, compress: bool) -> Option<Vec<u8>> {
        self.timed_fields().map(|_| dump_members(self, compress))
    }

    fn log_restored(cx: &mut Cx<'_>, key: &[u8]) {
        log_all_times::<Self>(cx, key);
    }
}
