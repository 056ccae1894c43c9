//! The `TypeCommands` implementation for hashes.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use crate::types::field_expiry::log_all_times;
use keyspace::ValueType;
use keyspace::types::hash::HashValue;
use persistence::rdb::types::hash::dump_fields;

impl TypeCommands for HashValue {
    const COMMANDS: &'static [&'static [CommandSpec]] =
        &[super::COMMANDS, super::access::COMMANDS, super::expire::COMMANDS, super::import::COMMANDS];
    const EVENTS: EventClasses = EventClasses::HASH;
    const DIGEST_NUMBER: u32 = 4;

    fn encoding_for(&self, identity: Identity) -> &'static str {
        match (self.encoding_name(), identity) {
            ("listpackex", Identity::Valkey) => "listpack",
            (name, _) => name,
        }
    }

    fn portable_payload(&self, compress: bool) -> Option<Vec<u8>> {
        self.expires().then(|| dump_fields(self, compress))
    }

    /// Propagates the field TTLs of a restored hash as HPEXPIREAT commands. Redis and Valkey encode these TTLs
    /// differently in a RESTORE payload, but both accept that command.
    fn log_restored(cx: &mut Cx<'_>, key: &[u8]) {
        log_all_times::<Self>(cx, key);
    }
}
