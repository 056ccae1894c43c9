//! Parses the command line, and prints help and usage errors.

use super::{full_name, help, suggest, tree};
use crate::args::AdminCommand;
use clap::Parser;
use clap::error::{ContextKind, ErrorKind};
use client::printable;
use common::invocation::program;
use common::print_error;
use std::ffi::OsString;
use std::process::ExitCode;

/// Parses `args`, which start with the subcommand. If they are invalid or ask for help, prints a message and returns
/// the exit code. `server_has` checks whether a word is a server command, such as `ping`.
pub(crate) fn parse(args: &[OsString], server_has: fn(&str) -> bool) -> Result<AdminCommand, ExitCode> {
    try_parse(args).map_err(|error| explain(error, args, server_has))
}

pub(super) fn try_parse(args: &[OsString]) -> Result<AdminCommand, clap::Error> {
    let parse = |args: &[OsString]| AdminCommand::try_parse_from([&["balas".into()], args].concat());
    parse(args).or_else(|error| {
        let retried = with_host_option(args).filter(|_| error.kind() == ErrorKind::DisplayHelp);
        match retried.map(|args| parse(&args)) {
            Some(Err(other)) if text_of(&other, ContextKind::InvalidArg) == "--host" => Err(error),
            Some(result) => result,
            None => Err(error),
        }
    })
}

/// Rewrites `-h VALUE` to `--host VALUE`, to match `redis-cli`. Returns `None` if no `-h` is followed by a value.
fn with_host_option(args: &[OsString]) -> Option<Vec<OsString>> {
    let at =
        args.windows(2).position(|pair| pair[0] == "-h" && !pair[1].as_encoded_bytes().starts_with(b"-"))?;
    Some([&args[..at], &["--host".into()], &args[at + 1..]].concat())
}

fn text_of(error: &clap::Error, kind: ContextKind) -> String {
    error.get(kind).map(ToString::to_string).unwrap_or_default()
}

fn explain(mut error: clap::Error, args: &[OsString], server_has: fn(&str) -> bool) -> ExitCode {
    let tree = tree();
    let mut words = args.iter().map(|arg| arg.to_string_lossy()).filter(|word| word != "help").peekable();
    let mut command = &tree;
    while let Some(inner) = words.peek().and_then(|word| command.find_subcommand(&**word)) {
        command = inner;
        words.next();
    }
    let unknown = words.next().filter(|word| command.is_subcommand_required_set() && !word.starts_with('-'));
    let begins_with = |word: &str| args.first().is_some_and(|first| first == word);
    let asks_for_overview = begins_with("help") && std::ptr::eq(command, &tree);
    match (error.kind(), unknown) {
        (ErrorKind::InvalidSubcommand, Some(word)) if !asks_for_overview => {
            print_error!("{}", unknown_command(&tree, command, &word, server_has));
        }
        // `InvalidSubcommand` also means help here. Commands with their own parsers, such as `cli`, are unknown to
        // clap. `main` runs them directly, so they get here only through a request such as `balas help cli`.
        (ErrorKind::DisplayHelp | ErrorKind::InvalidSubcommand, _) => return help::print(command),
        (ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, _) => {
            print_error!("{}", help::of(command).render_help().to_string().trim_end());
        }
        (ErrorKind::UnknownArgument | ErrorKind::ValueValidation, _) if begins_with("change") => {
            let given = text_of(&error, ContextKind::InvalidArg);
            let similar = given.strip_prefix("--").and_then(|name| suggest::option(command, name));
            print_error!(
                "error: an argument is unexpected or invalid. It is not shown because it may be a \
                 password.{}\nPut ACL rules and values with spaces in quotes. For more information, try '--help'.",
                similar.map(|name| format!(" Did you mean --{name}?")).unwrap_or_default()
            );
        }
        _ => {
            // Remove clap's suggestion if it names a hidden option.
            if let Some(name) = text_of(&error, ContextKind::SuggestedArg).strip_prefix("--")
                && !command.get_arguments().any(|arg| arg.get_long() == Some(name))
            {
                error.remove(ContextKind::SuggestedArg);
                error.remove(ContextKind::Usage);
            }
            print_error!("{}", error.to_string().trim_end());
        }
    }
    // These use a different exit code for errors, because 1 means that they have found a difference.
    if begins_with("diff") || begins_with("replay") {
        ExitCode::from(backup::diff::ERROR_EXIT_CODE)
    } else {
        ExitCode::FAILURE
    }
}

fn unknown_command(
    tree: &clap::Command,
    parent: &clap::Command,
    word: &str,
    server_has: fn(&str) -> bool,
) -> String {
    let mut meant = suggest::commands(parent, word);
    if meant.is_empty() {
        meant = suggest::commands(tree, word);
    }
    let name = full_name(parent);
    let with_cli = format!("balas cli {word}");
    if name == "balas" && server_has(&word.to_lowercase()) {
        meant.insert(0, &with_cli);
    }
    let mut text = format!("error: '{name}' has no command '{}'", printable(word));
    if matches!(name, "balas" | "balas sentinel") {
        text += ", and there is no config file with that name";
    }
    if !meant.is_empty() {
        let meant = Vec::from_iter(meant.iter().map(|line| line.replacen("balas", program(), 1)));
        text += &format!("\n\nDid you mean:\n  {}", meant.join("\n  "));
    }
    format!("{text}\n\nRun '{name} --help' for a list of commands.")
}
