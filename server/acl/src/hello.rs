//! Protects the channel on which Sentinels announce themselves and their master.
//!
//! Sentinels connect to the addresses in those messages and send their passwords there. Publishing one therefore needs
//! a permission that could redirect the same processes anyway.

use crate::AclRules;
use command_table::{ChannelSpec, Command};
use protocol::Argv;

pub const SENTINEL_HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";

/// A user who may run one of these commands may publish hello messages. The first two exist only on a server, and the
/// others only on a Sentinel.
const SENTINEL_COMMANDS: [(&[u8], &[&str]); 4] = [
    (b"slaveof", &["SLAVEOF", "NO", "ONE"]),
    (b"replicaof", &["REPLICAOF", "NO", "ONE"]),
    (b"sentinel|is-master-down-by-addr", &["SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "host", "1", "1", "*"]),
    (b"sentinel|is-primary-down-by-addr", &["SENTINEL", "IS-PRIMARY-DOWN-BY-ADDR", "host", "1", "1", "*"]),
];

/// Whether a command publishes on the hello channel. Shard channels, which count as keys, are a separate namespace.
pub(crate) fn is_published_by(command: &Command, argv: Argv<'_>) -> bool {
    command.spec.channels == Some(ChannelSpec::FIRST)
        && command.spec.keys.is_empty()
        && argv.iter().nth(1) == Some(SENTINEL_HELLO_CHANNEL)
}

impl AclRules {
    pub(crate) fn may_publish_hello(&self) -> bool {
        SENTINEL_COMMANDS.iter().any(|(name, words)| self.may_run(name, words))
    }
}
