//! Logs error replies from instances, so that a missing permission or a renamed command is not mistaken for a timeout.

use super::event::{Cx, InstanceReply, LogLevel, SentinelAction};
use std::collections::BTreeMap;

/// The minimum interval between log lines for the same error, because some commands are sent every second.
const REPEAT_MS: i64 = 60_000;
/// The maximum number of distinct errors logged per instance within `REPEAT_MS`.
const REFUSALS_MAX: usize = 32;
/// The maximum number of characters logged from an error reply.
const REPLY_LEN_MAX: usize = 300;
/// Error codes that only reflect a server's state. They are not logged for periodic commands, because the Sentinel
/// already tracks these states.
const STATE_CODES: [&str; 3] = ["LOADING", "BUSY", "MASTERDOWN"];

/// An instance's recently logged errors: maps each command and error to the time at which it was logged.
#[derive(Default, Debug)]
pub(super) struct ErrorReplyLog(BTreeMap<(&'static str, String), i64>);

impl ErrorReplyLog {
    /// Logs a reply that is an error or, for EXEC, contains one. `command` is the command's original name, ignoring
    /// `rename-command`.
    pub(super) fn note(
        &mut self,
        cx: &mut Cx<'_>,
        instance: &str,
        command: &'static str,
        reply: &InstanceReply,
    ) {
        let Some(error) = first_error(reply) else { return };
        let is_periodic = ["PING", "INFO", "PUBLISH"].contains(&command);
        if is_periodic && STATE_CODES.iter().any(|code| error.starts_with(code)) {
            return;
        }
        // Strip the details from an unknown-command error: it echoes the command name and arguments, which may be
        // secret.
        let error = if error.starts_with("ERR unknown command") { "ERR unknown command" } else { error };
        let error: String = error.chars().filter(|c| !c.is_control()).take(REPLY_LEN_MAX).collect();
        let text = format!("{instance} has refused {command}: {error}");
        self.0.retain(|_, at_ms| cx.steady_ms - *at_ms < REPEAT_MS);
        let refusal = (command, error);
        if self.0.len() < REFUSALS_MAX && !self.0.contains_key(&refusal) {
            self.0.insert(refusal, cx.steady_ms);
            cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
        }
    }
}

pub(super) fn first_error(reply: &InstanceReply) -> Option<&str> {
    match reply {
        InstanceReply::Error(text) => Some(text),
        InstanceReply::Array(replies) => replies.iter().find_map(first_error),
        _ => None,
    }
}
