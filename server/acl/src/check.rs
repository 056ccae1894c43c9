//! The input to a permission check, and the error messages for denied commands.

use crate::DatabaseContext;
use crate::selector::DenialReason;
use command_table::{Command, KeyFlags};
use protocol::{Argv, ReplyError};
use std::cell::OnceCell;

/// A command invocation to check against a user's selectors.
pub struct CommandToCheck<'a> {
    pub(crate) command: &'a Command,
    pub(crate) argv: Argv<'a>,
    pub(crate) scope: DatabaseContext,
    keys: OnceCell<Vec<(usize, KeyFlags)>>,
}

impl<'a> CommandToCheck<'a> {
    pub fn new(command: &'a Command, argv: Argv<'a>, scope: DatabaseContext) -> CommandToCheck<'a> {
        CommandToCheck { command, argv, scope, keys: OnceCell::new() }
    }

    /// Returns the argument index and flags of each key in the command. The result is cached for use by all selectors.
    pub(crate) fn keys(&self) -> &[(usize, KeyFlags)] {
        let &CommandToCheck { command, argv, .. } = self;
        self.keys.get_or_init(|| {
            let mut keys = Vec::new();
            let found = command.spec.each_key(argv, |at, flags| {
                keys.push((at, command.spec.flags_of_call(argv, flags)));
            });
            // Skip the empty placeholder that MIGRATE takes as its key argument when the KEYS option is used.
            if keys.iter().any(|(_, flags)| flags.contains(KeyFlags::INCOMPLETE)) {
                keys.retain(|&(at, _)| !argv.get(at).is_empty());
            }
            // If the keys cannot be determined, check none. This is safe because the handler will reject the command.
            if found.is_err() { Vec::new() } else { keys }
        })
    }
}

/// Returns the error text for a denied command, key or channel.
pub fn refusal(user: &[u8], command: &Command, denied: DenialReason) -> Vec<u8> {
    match denied {
        DenialReason::Database(_) => b"No permissions to access database".to_vec(),
        DenialReason::Command => {
            [b"User ", user, b" has no permissions to run the '", command.full_name.as_bytes(), b"' command"]
                .concat()
        }
        DenialReason::AllKeys | DenialReason::Key(_) => b"No permissions to access a key".to_vec(),
        DenialReason::Channel(_) => b"No permissions to access a channel".to_vec(),
        DenialReason::SentinelHello => {
            b"No permissions to access a channel. Only users with a Sentinel's permissions may publish hello messages"
                .to_vec()
        }
    }
}

/// Returns the denial message for ACL DRYRUN. Unlike `refusal`, it names the denied key or channel.
pub fn explain(user: &[u8], command: &Command, argv: Argv<'_>, denied: DenialReason) -> Vec<u8> {
    let (at, kind) = match denied {
        DenialReason::Database(at) => {
            return [b"User ", user, b" has no permissions to access database ", argv.get(at.unwrap_or(0))]
                .concat();
        }
        DenialReason::Command | DenialReason::SentinelHello => return refusal(user, command, denied),
        DenialReason::AllKeys => return [b"User ", user, b" has no permissions to access all keys"].concat(),
        DenialReason::Key(at) => (at, b"key".as_slice()),
        DenialReason::Channel(at) => (at, b"channel".as_slice()),
    };
    [b"User ", user, b" has no permissions to access the '", argv.get(at), b"' ", kind].concat()
}

pub fn no_perm(text: &[u8]) -> ReplyError {
    ReplyError::new([b"NOPERM ", text].concat())
}

/// Returns EXEC's error for a command that was allowed when it was queued but is now denied.
pub fn no_longer_permitted(denied: DenialReason) -> ReplyError {
    let reason = match denied {
        DenialReason::Database(_) => "no permission",
        DenialReason::Command => "no permission to execute the command or subcommand",
        DenialReason::AllKeys | DenialReason::Key(_) => "no permission to touch the specified keys",
        DenialReason::Channel(_) | DenialReason::SentinelHello => {
            "no permission to access one of the channels used as arguments"
        }
    };
    ReplyError::new(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. A \
         queued command is now denied: {reason}"
    ))
}
