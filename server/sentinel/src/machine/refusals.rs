//! Logs the error replies of instances. Without them, a missing permission or a renamed command looks like a timeout.

use super::event::{Action, Cx, LogLevel, Reply};
use std::collections::BTreeMap;

/// The same refusal is logged again after this time. Some commands are sent every second.
const REPEAT_MS: i64 = 60_000;
/// The most refusals of one instance that are logged in that time.
const REFUSALS_MAX: usize = 32;
/// The number of characters of a reply that the log shows.
const REPLY_LEN_MAX: usize = 300;
/// The codes of a server that is loading, busy or without its master. The Sentinel notices these states with PING and INFO.
const STATE_CODES: [&str; 3] = ["LOADING", "BUSY", "MASTERDOWN"];

/// The commands and replies of one instance that were logged recently, with the time.
#[derive(Default, Debug)]
pub(super) struct Refusals(BTreeMap<(&'static str, String), i64>);

impl Refusals {
    /// Logs a reply that is an error or, for EXEC, contains one. `command` is its name before any `rename-command`.
    pub(super) fn note(&mut self, cx: &mut Cx<'_>, instance: &str, command: &'static str, reply: &Reply) {
        let Some(error) = first_error(reply) else { return };
        let is_periodic = ["PING", "INFO", "PUBLISH"].contains(&command);
        if is_periodic && STATE_CODES.iter().any(|code| error.starts_with(code)) {
            return;
        }
        // The reply to an unknown command quotes its name and arguments, which can be secrets.
        let error = if error.starts_with("ERR unknown command") { "ERR unknown command" } else { error };
        let error: String = error.chars().filter(|c| !c.is_control()).take(REPLY_LEN_MAX).collect();
        let text = format!("{instance} has refused {command}: {error}");
        self.0.retain(|_, at_ms| cx.steady_ms - *at_ms < REPEAT_MS);
        let refusal = (command, error);
        if self.0.len() < REFUSALS_MAX && !self.0.contains_key(&refusal) {
            self.0.insert(refusal, cx.steady_ms);
            cx.out.push(Action::Log { level: LogLevel::Warning, text });
        }
    }
}

pub(super) fn first_error(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(text) => Some(text),
        Reply::Array(replies) => replies.iter().find_map(first_error),
        _ => None,
    }
}
