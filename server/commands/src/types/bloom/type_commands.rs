//! The command tables of Bloom filters, and their part in the commands for keys of any type.

use crate::common::digest::Digest;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::bloom::BloomValue;

impl TypeCommands for BloomValue {
    const COMMANDS: &'static [&'static [CommandSpec]] =
        &[super::add::COMMANDS, super::chunks::COMMANDS, super::COMMANDS];
    const EVENTS: Classes = Classes::MODULE;
    const DIGEST_NUMBER: u32 = 5;

    /// Stock leaves the contents out.
    fn digest(&self, digest: &mut Digest) {
        digest.mix(&self.header());
        self.layers()
            .iter()
            .flat_map(|layer| layer.bitmap().parts_from(0))
            .for_each(|part| digest.mix(&part));
    }
}
