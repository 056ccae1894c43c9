//! SENTINEL SET.

use super::SentinelMachine;
use super::event::{Cx, LogLevel};
use super::instance::MonitoredMaster;
use super::profile::EventSubject;
use crate::conf::{directive_name, set_master_option};
use std::fmt;

/// An error from SENTINEL SET. `Display` produces Redis' message, without the `ERR ` prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SentinelSetError {
    UnknownMaster,
    UnknownOption(String),
    InvalidArgument { option: String, argument: String },
    ScriptsDenied,
    NotificationScript,
    ReconfigScript,
}

impl fmt::Display for SentinelSetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SentinelSetError::UnknownMaster => f.write_str("No such master with that name"),
            SentinelSetError::UnknownOption(option) => {
                write!(f, "Unknown option or number of arguments for SENTINEL SET '{option}'")
            }
            SentinelSetError::InvalidArgument { option, argument } => {
                write!(f, "Invalid argument '{argument}' for SENTINEL SET '{option}'")
            }
            SentinelSetError::ScriptsDenied => f.write_str(
                "Reconfiguration of scripts path is denied for security reasons. To allow it, set \
                 deny-scripts-reconfig no in sentinel.conf.",
            ),
            SentinelSetError::NotificationScript => {
                f.write_str("Notification script seems non existing or non executable")
            }
            SentinelSetError::ReconfigScript => {
                f.write_str("Client reconfiguration script seems non existing or non executable")
            }
        }
    }
}

impl std::error::Error for SentinelSetError {}

impl SentinelMachine {
    /// SENTINEL SET. `words` are the options and their values. As in Redis, options applied before an error are not
    /// rolled back. `is_executable` returns whether a file exists and can be run.
    pub fn set(
        &mut self,
        cx: &mut Cx<'_>,
        name: &str,
        words: &[&str],
        is_executable: impl Fn(&str) -> bool,
    ) -> Result<(), SentinelSetError> {
        let start = cx.out.len();
        let deny_scripts = self.shared.options.deny_scripts_reconfig;
        let master = self.masters.get_mut(name).ok_or(SentinelSetError::UnknownMaster)?;
        let mut rest = words;
        let mut result = Ok(());
        while !rest.is_empty() && result.is_ok() {
            result = master.set_next(cx, rest, deny_scripts, &is_executable).map(|used| {
                self.shared.save = true;
                rest = &rest[used..];
            });
        }
        self.finish_call(cx, start);
        result
    }
}

impl MonitoredMaster {
    /// Applies the first option in `words`, and returns the number of words consumed.
    fn set_next(
        &mut self,
        cx: &mut Cx<'_>,
        words: &[&str],
        deny_scripts: bool,
        is_executable: &dyn Fn(&str) -> bool,
    ) -> Result<usize, SentinelSetError> {
        let option = directive_name(words[0]);
        let unknown = || SentinelSetError::UnknownOption(words[0].to_owned());
        let value = *words.get(1).ok_or_else(unknown)?;
        let invalid = |argument: &str| SentinelSetError::InvalidArgument {
            option: words[0].to_owned(),
            argument: argument.to_owned(),
        };
        let at_least = |minimum: i64| {
            value.parse::<i64>().ok().filter(|number| *number >= minimum).ok_or_else(|| invalid(value))
        };
        let mut used = 2;
        match option.as_str() {
            "quorum" => self.profile.options.quorum = at_least(1)? as usize,
            "rename-command" => {
                let new = *words.get(2).ok_or_else(unknown)?;
                if value.is_empty() || new.is_empty() {
                    return Err(invalid(""));
                }
                let renamed = &mut self.profile.options.renamed_commands;
                renamed.remove(&value.to_ascii_uppercase());
                if !value.eq_ignore_ascii_case(new) {
                    renamed.insert(value.to_ascii_uppercase(), new.to_owned());
                }
                used = 3;
            }
            name => {
                match name {
                    "down-after-milliseconds" | "failover-timeout" | "parallel-syncs" => drop(at_least(1)?),
                    "master-reboot-down-after-period" => drop(at_least(0)?),
                    "notification-script" | "client-reconfig-script" if deny_scripts => {
                        return Err(SentinelSetError::ScriptsDenied);
                    }
                    "notification-script" if !value.is_empty() && !is_executable(value) => {
                        return Err(SentinelSetError::NotificationScript);
                    }
                    "client-reconfig-script" if !value.is_empty() && !is_executable(value) => {
                        return Err(SentinelSetError::ReconfigScript);
                    }
                    _ => {}
                }
                let changed =
                    set_master_option(&mut self.profile.options, name, value).ok_or_else(unknown)?;
                changed.map_err(|_| invalid(value))?;
            }
        }
        if option == "auth-pass" || option == "auth-user" {
            self.server.link.close(cx);
            self.replicas.values_mut().for_each(|replica| replica.server.link.close(cx));
        }
        let shown = if option == "auth-pass" { "******".to_owned() } else { words[1..used].join(" ") };
        let details = format!("{} {shown}", words[0]);
        self.profile.emit(cx, LogLevel::Warning, "+set", EventSubject::Master, &details);
        Ok(used)
    }
}
