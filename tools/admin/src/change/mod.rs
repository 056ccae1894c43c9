//! `balas change`: makes one change on all nodes of a deployment.
//!
//! ```text
//!  nodes ──▶ directives, users, passwords, libraries ──▶ stages
//!  finds and reads them     plan the steps, and refuse      apply, verify and save them, and tell
//!                           those that lock somebody out    which nodes have the change
//! ```
//!
//! Each step names the final state, so a command can be run again after any failure.

mod nodes;
mod stages;
mod directives;
mod users;
mod passwords;
mod libraries;

use crate::args::change::ChangeCommand;
use nodes::Nodes;
use stages::{Stage, Step};
use std::path::Path;
use survey::setup::Topic;
use survey::{Error, prompt};

/// How the errors begin that `balas cli acl genpass > FILE` can write in place of a password.
const ERROR_CODES: [&str; 7] = ["ERR ", "NOAUTH ", "NOPERM ", "DENIED ", "BUSY ", "LOADING ", "MASTERDOWN "];

pub fn run(mut command: ChangeCommand) -> Result<(), Error> {
    let is_for_servers = matches!(command, ChangeCommand::Set { .. } | ChangeCommand::LoadLibrary { .. });
    if is_for_servers && command.target().sentinels {
        return Err(Error::Usage("--sentinels is only for users and their passwords".into()));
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
            std::fs::read(file).map_err(|error| Error::file("read", file, error))?
        }
        _ => Vec::new(),
    };
    if let ChangeCommand::KeepPassword(args) = &command {
        // An earlier run may have removed the old password from some nodes.
        let auth = if args.target.sentinels { &mut logins.sentinels } else { &mut logins.servers };
        passwords::log_in_with(auth, args.name.as_bytes(), &input);
        // The first node gets this login before its kind is known.
        if logins.sentinels.command().is_none() {
            passwords::log_in_with(&mut logins.sentinels, args.name.as_bytes(), &input);
        }
    }
    let nodes = &mut Nodes::find(command.target(), &logins)?;
    let stages = match &command {
        ChangeCommand::Set { directive, .. } => {
            vec![directives::set(nodes, &directive.to_ascii_lowercase(), &input)?]
        }
        ChangeCommand::SetUser { name, rules, .. } => vec![users::set(nodes, name, rules, &input)?],
        ChangeCommand::DeleteUser { name, .. } => vec![users::delete(nodes, name)?],
        ChangeCommand::AddPassword(args) => passwords::add(nodes, &args.name, &input)?,
        ChangeCommand::KeepPassword(args) => passwords::keep(nodes, &args.name, &input)?,
        ChangeCommand::LoadLibrary { .. } => vec![libraries::load(nodes, &input)?],
        ChangeCommand::Save(target) if target.no_save => {
            return Err(Error::Usage("'save' has no --no-save".into()));
        }
        ChangeCommand::Save(_) => vec![save(nodes)],
    };
    stages::run(nodes, &stages, command.target())
}

fn save(nodes: &Nodes) -> Stage {
    let steps = nodes.chosen().map(|(at, node)| {
        let unsaved = node.setup.unsaved(None).map(|names| format!("save, with the changes of {names}"));
        Step::new(at, unsaved.unwrap_or_else(|| "save".to_owned()), Vec::new())
    });
    Stage::new("Save the users and directives".to_owned(), &[Topic::User, Topic::Directive], None, steps)
}

/// Returns the only line of a file, or for `-`, a line of the standard input.
fn read_secret(file: &Path, what: &str) -> Result<Vec<u8>, Error> {
    let text = if file == Path::new("-") {
        prompt::ask_password(&format!("Type the {what}: ")).unwrap_or_default()
    } else {
        // The name is not shown, because it may be the password itself.
        std::fs::read_to_string(file).map_err(|error| Error::file("read", "--password-file", error))?
    };
    let line = text.trim_end_matches(['\r', '\n']);
    if line.is_empty() || line.contains(['\n', '\0', char::REPLACEMENT_CHARACTER]) {
        return Err(Error::Usage(format!("the {what} must be one line of text, and not empty")));
    }
    if let Some(code) = ERROR_CODES.iter().find(|code| line.starts_with(**code)) {
        let code = code.trim_end();
        return Err(Error::Usage(format!("the {what} is an error reply ({code}), which anybody can guess")));
    }
    Ok(line.into())
}
