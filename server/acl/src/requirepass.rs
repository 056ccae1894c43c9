//! Keeps `requirepass` and the rules of the `default` user from contradicting each other in files.
//!
//! Both set that user's passwords. In Redis, a `user default` line silently wins, so that an added or changed
//! `requirepass` has no effect. Balas refuses such files.
//!
//! **Invariant:** a save changes the password in both files or in neither, so that they always start. Only the command
//! line is out of its reach.

use crate::file::{read_line, saved_words};
use crate::role::PrincipalKind;
use crate::{Acl, AclRules, DEFAULT, PasswordHash};
use config::text_file;
use config::{Config, Settings, bytes_of, path_of};
use os::log;
use std::io;
use thiserror::Error;

const DIRECTIVES: [&str; 2] = ["requirepass", "requirepass-extra"];

/// How the rules of the `default` user make a password in the settings ineffective.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum PasswordConflict {
    #[error("'requirepass' sets a password, but 'user default' has 'nopass'")]
    Nopass,
    #[error("'requirepass' sets a password that 'user default' does not have")]
    LacksRequirepass,
    #[error("'requirepass-extra' sets a password that 'user default' does not have")]
    LacksExtra,
}

/// The values of `requirepass` and `requirepass-extra`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct RequiredPasswords([String; 2]);

impl RequiredPasswords {
    pub(crate) fn of(settings: &Settings) -> RequiredPasswords {
        RequiredPasswords([settings.requirepass.clone(), settings.requirepass_extra.clone()])
    }

    fn saved(config: &Config) -> RequiredPasswords {
        RequiredPasswords(DIRECTIVES.map(|name| config.saved_text(name)))
    }

    /// Returns what a start would have if the configuration file had these values.
    pub(crate) fn with_command_line(&self, config: &Config) -> RequiredPasswords {
        RequiredPasswords(
            [0, 1].map(|at| config.argument(DIRECTIVES[at]).unwrap_or_else(|| self.0[at].clone())),
        )
    }

    pub(crate) fn directives(&self) -> [(&'static str, &str); 2] {
        [0, 1].map(|at| (DIRECTIVES[at], &*self.0[at]))
    }

    /// Returns the rules of the `default` user if no line declares it. Redis differs: with an ACL file, it ignores
    /// `requirepass` and requires no password.
    pub(crate) fn implied_default(&self) -> AclRules {
        let [password, extra] = &self.0;
        let mut rules = AclRules::of_default();
        rules.require_password(password);
        if !password.is_empty() && !extra.is_empty() {
            rules.add_password(PasswordHash::of(&bytes_of(extra)));
        }
        rules
    }

    /// A `default` user that cannot log in at all is no conflict, because it is stricter than any password.
    pub(crate) fn conflict_with(&self, default: &AclRules) -> Option<PasswordConflict> {
        let [password, extra] = &self.0;
        let lacks = |text: &str| !text.is_empty() && !default.accepts(&PasswordHash::of(&bytes_of(text)));
        if password.is_empty() || !default.is_on {
            None
        } else if default.needs_no_password {
            Some(PasswordConflict::Nopass)
        } else if default.passwords.is_empty() {
            None
        } else if lacks(password) {
            Some(PasswordConflict::LacksRequirepass)
        } else {
            lacks(extra).then_some(PasswordConflict::LacksExtra)
        }
    }

    /// Leaves out the passwords that ACL SETUSER has removed from `default`.
    pub(crate) fn still_valid_for(self, default: &AclRules) -> RequiredPasswords {
        match self.conflict_with(default) {
            None => self,
            Some(PasswordConflict::LacksExtra) => RequiredPasswords([self.0[0].clone(), String::new()]),
            Some(_) => RequiredPasswords::default(),
        }
    }
}

/// Checks the rules that `file` gives the `default` user against `requirepass`.
pub(crate) fn check(settings: &Settings, default: &AclRules, file: &str) -> Result<(), String> {
    let required = RequiredPasswords::of(settings);
    if let Some(conflict) = required.conflict_with(default) {
        return Err(format!(
            "{conflict}. Redis and Balas 0.6 obey the line 'user default' in {file}. To keep that, put its password in \
             the directive, with CONFIG SET on a running server. To use the directive's password, remove the line"
        ));
    }
    if settings.requirepass.is_empty() || !default.is_on {
        return Ok(());
    }
    let effect = match default.passwords.len() {
        0 => "has no password, so that user cannot log in with requirepass",
        count if count > required.implied_default().passwords.len() => {
            "has other passwords than requirepass, too"
        }
        _ => return Ok(()),
    };
    log::warning(&format!("WARNING: the line 'user default' in {file} {effect}."));
    Ok(())
}

/// Replaces the ACL file, and then calls `write_conf`. If that fails, puts the old content back.
pub(crate) fn replace_acl_file(
    settings: &Settings,
    text: &[u8],
    write_conf: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let path = path_of(&settings.aclfile);
    let old = std::fs::read(&path);
    config::replace_file(&path, text)?;
    write_conf().or_else(|error| old.map_or(Ok(()), |old| config::replace_file(&path, &old)).and(Err(error)))
}

/// Returns the ACL file with a line for `default`, or `None` if it already gives that user the same passwords.
fn acl_file_with(settings: &Settings, default: &AclRules, implied: &AclRules) -> io::Result<Option<Vec<u8>>> {
    let text = text_file::read(&path_of(&settings.aclfile))?;
    let rules_in = |line: &[u8]| match read_line(line.trim_ascii(), settings.acl_all_channels()) {
        Ok(Some((PrincipalKind::User, name, rules))) if *name == *DEFAULT => Some(rules),
        _ => None,
    };
    let lines = text.trim_ascii_end().split(|&byte| byte == b'\n');
    if lines.clone().find_map(rules_in).as_ref().unwrap_or(implied).has_passwords_of(default) {
        return Ok(None);
    }
    let line = saved_words(PrincipalKind::User, DEFAULT, default).join(&b' ');
    let others = lines.filter(|line| rules_in(line).is_none());
    Ok(Some(others.chain([&line[..], b""]).collect::<Vec<_>>().join(&b'\n')))
}

impl Acl {
    /// Calls `write_conf` with the passwords for the configuration file. If they are new, updates the ACL file too.
    pub(crate) fn save_passwords(
        &self,
        config: &Config,
        write_conf: impl FnOnce(&RequiredPasswords) -> io::Result<()>,
    ) -> io::Result<()> {
        let (settings, default) = (config.settings_shared(), self.default.rules());
        let (required, saved) = (RequiredPasswords::of(&settings), RequiredPasswords::saved(config));
        let valid = required.clone().still_valid_for(&default);
        if settings.aclfile.is_empty() || valid == saved && self.saved_default().has_passwords_of(&default) {
            return write_conf(&valid);
        }
        // Any change was made with ACL SETUSER, so it is for ACL SAVE to save.
        if required == saved {
            return write_conf(&required);
        }
        match acl_file_with(&settings, &default, &valid.with_command_line(config).implied_default())? {
            Some(text) => replace_acl_file(&settings, &text, || write_conf(&valid)),
            None => write_conf(&valid),
        }
    }

    /// Updates the passwords in the configuration file, if they contradict the users that ACL SAVE writes.
    pub(crate) fn update_passwords_in_conf(&self, config: &Config) -> io::Result<()> {
        let default = self.default.rules();
        let is_outdated = RequiredPasswords::saved(config).conflict_with(&default).is_some()
            && config.argument(DIRECTIVES[0]).is_none();
        let Some(file) = config.file.as_deref().filter(|_| is_outdated) else { return Ok(()) };
        let current = RequiredPasswords::of(&config.settings()).still_valid_for(&default);
        let outcome = config.save_directives(file, &current.directives());
        match outcome {
            Ok(()) => {
                log::notice(&format!("requirepass in {} was updated to match the ACL file.", file.display()))
            }
            Err(_) => log::warning(&format!(
                "ACL SAVE must also replace the old requirepass in {}, but can't. Put the new password into that file \
                 and the ACL file, and restart the server.",
                file.display()
            )),
        }
        outcome
    }

    /// Whether ACL SETUSER has removed the password in `requirepass`, and that was saved. The setting is then obsolete.
    pub(crate) fn is_requirepass_revoked(&self, settings: &Settings) -> bool {
        let required = RequiredPasswords::of(settings);
        [self.default.rules(), self.saved_default()]
            .iter()
            .all(|rules| required.conflict_with(rules).is_some())
    }

    /// Whether the command line contradicts the `default` user, so that no save can make its passwords last. Logs that.
    pub(crate) fn is_default_overruled(&self, config: &Config) -> bool {
        let default = self.default.rules();
        let next =
            RequiredPasswords::of(&config.settings()).still_valid_for(&default).with_command_line(config);
        let Some(conflict) = next.conflict_with(&default) else { return false };
        log::warning(&format!(
            "WARNING: {conflict}. Change it on the command line, or the server will not start again."
        ));
        true
    }
}
