//! The command tables of JSON documents, and their part in the commands for keys of any type.

use super::{arrays, get, inspect, remove, scalars, set};
use crate::common::digest::Digest;
use crate::common::prelude::*;
use crate::common::room::Room;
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
    const EVENTS: Classes = Classes::MODULE;
    const DIGEST_NUMBER: u32 = 5;

    fn separate_copy(cx: &mut Cx<'_>, db: usize, key: &[u8]) {
        let (room, selected) = (Room::of(cx), std::mem::replace(&mut cx.keys.db, db));
        let touches = std::mem::replace(&mut cx.keys.rules.touches, false);
        // The COPY of a client has been admitted like any write.
        if let Ok(Some(mut copy)) = cx.keys.typed_mut::<JsonValue>(key)
            && room.for_copies(copy.root().memory_bytes() as u64) != Ok(false)
        {
            copy.root_mut().unshare();
        }
        (cx.keys.db, cx.keys.rules.touches) = (selected, touches);
    }

    /// Stock leaves the contents out.
    fn digest(&self, digest: &mut Digest) {
        digest.mix(&self.to_text());
    }
}
