//! `TypeCommands`: the commands of a type of value, and its part in the commands for keys of any type.

use super::prelude::*;
use keyspace::object::TypedValue;
use keyspace::types::Limits;

pub(crate) trait TypeCommands: TypedValue {
    /// The command tables of the files in the type's folder.
    const COMMANDS: &'static [&'static [CommandSpec]];
    /// The class of its keyspace events.
    const EVENTS: Classes;
    /// The number with which stock begins the digest of such a value.
    const DIGEST_NUMBER: u32;

    /// Returns the reply to OBJECT ENCODING.
    fn encoding_for(&self, _: Identity) -> &'static str {
        self.encoding_name()
    }

    /// Returns the end of the reply to DEBUG OBJECT.
    fn debug_details(&self, _: &Limits) -> String {
        String::new()
    }

    /// Returns a payload that all servers can restore, for a value that Redis 7.0 cannot hold.
    fn portable_payload(&self, _compress: bool) -> Option<Vec<u8>> {
        None
    }

    /// Logs the commands that add what stock servers do not find in the logged payload of RESTORE.
    fn log_restored(_: &mut Cx<'_>, _key: &[u8]) {}
}
