//! `balas change`: makes one change on all nodes of a deployment.
//!
//! ```text
//!  nodes ──▶ directives, users, roles, passwords, libraries ──▶ stages
//!  finds and reads them     plan the steps, and reject             applies, verifies and saves the steps,
//!                           any that lock a client out             and reports which nodes have changed
//! ```
//!
//! Steps are idempotent, so a command can be rerun after any failure.

mod nodes;
mod stages;
mod write_rejection;
mod directives;
mod users;
mod roles;
mod passwords;
mod libraries;
mod preserved_data;

use crate::args::change::ChangeCommand;
use common::{Error, prompt};
use config::text_file;
use nodes::TargetNodes;
use stages::{ChangeStage, NodeChangeStep};
use std::path::Path;
use survey::group::{self, ExpectedSeed};
use survey::setup::SetupCategory;

/// Prefixes of the error replies that `balas cli acl genpass > FILE` may write instead of a password.
const ERROR_CODES: [&str; 7] = ["ERR ", "NOAUTH ", "NOPERM ", "DENIED ", "BUSY ", "LOADING ", "MASTERDOWN "];

const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];

pub(crate) fn run(mut command: ChangeCommand) -> Result<(), Error> {
    let is_for_servers = matches!(
        command,
        ChangeCommand::Set { .. }
            | ChangeCommand::Unset { .. }
            | ChangeCommand::LoadLibrary { .. }
            | ChangeCommand::DeletePreservedData(_)
    );
    if is_for_servers && command.target().sentinels {
        return Err(Error::Usage("--sentinels applies only to users, roles and passwords".into()));
    }
    let mut logins = command.target().login.load()?;
    let input = match &command {
        ChangeCommand::Set { value, .. } if value == "-" => read_secret(Path::new(value), "value")?,
        ChangeCommand::Set { value, .. } => value.clone().into_bytes(),
        ChangeCommand::SetUser { password_file: Some(file), .. } => read_secret(file, "password")?,
        ChangeCommand::AddPassword(args) | ChangeCommand::KeepPassword(args) => {
            read_secret(&args.password_file, "new password")?
        }
        ChangeCommand::LoadLibrary { file, .. } => {
            let code = std::fs::read(file).and_then(|code| Ok(text_file::content(&code)?));
            code.map_err(|error| Error::file("read", file, error))?
        }
        _ => Vec::new(),
    };
    if let ChangeCommand::KeepPassword(args) = &command {
        // Log in with the new password, because an earlier run may have removed the old one from some nodes.
        let auth = if args.target.sentinels { &mut logins.sentinels } else { &mut logins.servers };
        passwords::log_in_with(auth, args.name.as_bytes(), &input);
        // The node named on the command line may or may not be a Sentinel, so the Sentinel credentials are tried on it
        // too. If none were given, make them use the new password as well.
        if logins.sentinels.command().is_none() {
            passwords::log_in_with(&mut logins.sentinels, args.name.as_bytes(), &input);
        }
    }
    let target = command.target();
    target.node = group::enter(&target.node, &mut logins, ExpectedSeed::AnyNode);
    let nodes = &mut TargetNodes::find(command.target(), &logins)?;
    let stages = match &command {
        ChangeCommand::Set { directive, .. } => {
            vec![directives::set(nodes, &directive.to_ascii_lowercase(), Some(&input))?]
        }
        ChangeCommand::Unset { directive, .. } => {
            vec![directives::set(nodes, &directive.to_ascii_lowercase(), None)?]
        }
        ChangeCommand::DeletePreservedData(_) => match preserved_data::delete(nodes)? {
            stage if stage.steps.is_empty() && nodes.absent.is_empty() => {
                common::print_line!("No server has preserved data to delete.");
                return Ok(());
            }
            stage => vec![stage],
        },
        ChangeCommand::SetUser { name, rules, .. } => vec![users::set(nodes, name, rules, &input)?],
        ChangeCommand::DeleteUser { name, .. } => vec![users::delete(nodes, name)?],
        ChangeCommand::SetRole { name, rules, .. } => vec![roles::set(nodes, name, rules)?],
        ChangeCommand::DeleteRole { name, .. } => vec![roles::delete(nodes, name)?],
        ChangeCommand::AddPassword(args) => passwords::add(nodes, &args.name, &input)?,
        ChangeCommand::KeepPassword(args) => passwords::keep(nodes, &args.name, &input)?,
        ChangeCommand::LoadLibrary { .. } => vec![libraries::load(nodes, &input)?],
        ChangeCommand::Save(target) if target.no_save => {
            return Err(Error::Usage("--no-save cannot be used with 'save'".into()));
        }
        ChangeCommand::Save(_) => vec![save(nodes)],
    };
    stages::run(nodes, &stages, command.target(), &logins)
}

fn save(nodes: &TargetNodes) -> ChangeStage {
    let steps = nodes.chosen().map(|(at, node)| {
        let unsaved = node.setup.unsaved(None).map(|names| format!("save, including changes to {names}"));
        NodeChangeStep::new(at, unsaved.unwrap_or_else(|| "save".to_owned()), Vec::new())
    });
    ChangeStage::new(
        "Save the users and directives".to_owned(),
        &[SetupCategory::User, SetupCategory::Directive],
        None,
        steps,
    )
}

/// Reads a secret from a single-line file, or from standard input if `file` is `-`.
fn read_secret(file: &Path, what: &str) -> Result<Vec<u8>, Error> {
    let bytes = if file == Path::new("-") {
        prompt::ask_password(&format!("Enter the {what}: ")).unwrap_or_default().into_bytes()
    } else {
        // Keep the file name out of the error: the user may have passed the password itself by mistake.
        std::fs::read(file).map_err(|error| Error::file("read", "--password-file", error))?
    };
    secret_in(&bytes, what)
}

/// Extracts the secret from a file's contents. Rejects surrounding spaces and invisible characters: it is unclear
/// whether they belong to the secret, and a wrong guess would lock clients out.
fn secret_in(file: &[u8], what: &str) -> Result<Vec<u8>, Error> {
    let refusal = |problem: &str| Error::Usage(format!("the {what} {problem}"));
    let text = text_file::content(file).map_err(|error| refusal(&format!("cannot be read: {error}")))?;
    let text = String::from_utf8_lossy(&text);
    let line = text.trim_end_matches(['\r', '\n']);
    if line.is_empty() || line.contains(['\r', '\n', '\0', char::REPLACEMENT_CHARACTER]) {
        return Err(refusal("must be a single non-empty line of text. Save it as UTF-8"));
    }
    if line.trim() != line || line.contains(|c: char| c.is_control() || text_file::is_false_space(c)) {
        return Err(refusal("begins or ends with a space, or contains an invisible character. Remove it"));
    }
    if line.starts_with(QUOTES) && line.ends_with(QUOTES) {
        // Only warn: quotes are visible in an editor, and generated passwords can contain them.
        common::print_error!(
            "warning: the {what} begins and ends with quotes, which are treated as part of it."
        );
    }
    if let Some(code) = ERROR_CODES.iter().find(|code| line.starts_with(**code)) {
        let code = code.trim_end();
        return Err(Error::Usage(format!("the {what} is an error reply ({code}), which anybody can guess")));
    }
    Ok(line.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_what_an_editor_shows_or_is_refused() {
        let wide: Vec<u8> = "\u{feff}sé cret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in ["sé cret".as_bytes(), "\u{feff}sé cret\r\n".as_bytes(), &wide] {
            assert_eq!(secret_in(file, "password").unwrap(), "sé cret".as_bytes());
        }
        for file in
            ["\u{feff}", "a \r\n", "\ta", "a\rb", "a\n\x1a", "a\u{200b}", "a\u{a0}b", "\u{feff}NOAUTH a"]
        {
            assert!(secret_in(file.as_bytes(), "password").is_err(), "{file:?}");
        }
        assert_eq!(secret_in(b"'a'\n", "password").unwrap(), b"'a'");
        assert!(secret_in(b"s\xe9cret", "password").is_err());
    }
}
