//! Checks command permissions on the voter of a group.
//!
//! A voter shares its server's ACL users, whose rules cannot mention SENTINEL. Every user may therefore ask for the master.
//! Votes and failovers require permission to run SLAVEOF. Commands that would reconfigure the voter are refused.

use super::checks::CheckContext;
use super::permissions::check_permission_now;
use command_table::{Command, Flags};
use protocol::{Argv, ReplyError};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum VoterAccess {
    Everyone,
    /// For users who may run SLAVEOF.
    Members,
    /// The user's rules decide, as on the server.
    ByRules,
    Refused,
}

/// The SENTINEL subcommands that every user may run.
const QUERIES: [&str; 12] = [
    "ckquorum",
    "get-master-addr-by-name",
    "get-primary-addr-by-name",
    "help",
    "master",
    "masters",
    "myid",
    "primaries",
    "primary",
    "replicas",
    "sentinels",
    "slaves",
];

/// The SENTINEL subcommands for members and operators.
const FOR_MEMBERS: [&str; 5] =
    ["failover", "info-cache", "is-master-down-by-addr", "is-primary-down-by-addr", "pending-scripts"];

fn access_to(command: &Command, argv: Argv<'_>, is_witness: bool) -> VoterAccess {
    match (command.container.map(|container| container.name), command.spec.name) {
        (Some("sentinel"), name) if QUERIES.contains(&name) => VoterAccess::Everyone,
        (Some("sentinel"), name) if FOR_MEMBERS.contains(&name) => VoterAccess::Members,
        (Some("sentinel"), "config") if argv.get(2).eq_ignore_ascii_case(b"get") => VoterAccess::Members,
        (Some("sentinel"), _) => VoterAccess::Refused,
        // The server must disconnect the clients of a changed user, and hand over its role before it exits.
        (Some("acl"), _) if command.has(Flags::ADMIN) && !command.has(Flags::CHANGES_NOTHING) => {
            VoterAccess::Refused
        }
        (None, "shutdown") if !is_witness => VoterAccess::Refused,
        (None, "publish") => VoterAccess::Members,
        (None, "role") => VoterAccess::Everyone,
        _ if command.spec.flags.intersects(Flags::WHILE_SUBSCRIBED | Flags::NO_AUTH) => VoterAccess::Everyone,
        _ => VoterAccess::ByRules,
    }
}

/// Replaces the ACL check on a voter. It reads the user's current rules, because changes reach only the server's sessions.
pub(super) fn permitted_on_voter(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let Some(user) = c.session.user().filter(|_| !c.command.has(Flags::NO_AUTH)) else { return Ok(()) };
    if !c.server.acl.user(&user.name).is_some_and(|current| c.session.is_user(&current)) {
        return Err(ReplyError::NO_AUTH);
    }
    let is_witness = c.server.membership.as_ref().is_some_and(|member| member.is_witness());
    let name = &c.command.full_name;
    match access_to(c.command, c.argv, is_witness) {
        VoterAccess::Everyone => Ok(()),
        VoterAccess::Members if user.may_set_role() => Ok(()),
        VoterAccess::Members => {
            Err(ReplyError::new(format!("NOPERM On a voter, '{name}' needs a user who may run SLAVEOF")))
        }
        VoterAccess::ByRules => check_permission_now(c.server, c.session, c.command, c.argv),
        VoterAccess::Refused => Err(ReplyError::new(format!(
            "ERR '{name}' is not available on the voter of a group, which follows its server and the group- directives"
        ))),
    }
}
