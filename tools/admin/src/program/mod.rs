//! The top-level command line. Help, completions, man pages and the reference are all generated from one command tree.
//!
//! ```text
//!  args       the definitions for clap        ─┐            ┌─▶ help, suggest
//!  stock      the Redis-compatible commands    ├─▶ tree() ──┼─▶ completions, man
//!  guide      the groups and the examples     ─┘            └─▶ reference
//! ```

mod guide;
pub(crate) mod stock;
mod help;
pub(crate) mod suggest;
pub(crate) mod man;
mod parse;
pub(crate) mod reference;
#[cfg(test)]
mod tests;

use crate::args;
use clap::{Arg, Command, CommandFactory};
use clap_complete::Shell;
use std::process::ExitCode;

pub(crate) use parse::parse;

/// Returns the tree of all user-visible commands and options.
fn tree() -> Command {
    let mut tree = visible(&definitions(), |_, _| true);
    tree.build();
    tree
}

fn definitions() -> Command {
    args::AdminCommand::command()
        .mut_subcommand("backup", backup::args::with_verbs)
        .subcommands(stock::commands())
        .arg(
            stock::flag("version", "Print the version in the format of redis-server. -V prints a short form")
                .short('v'),
        )
}

/// Copies a command without its hidden subcommands and arguments, which clap would otherwise offer in shell
/// completions. Arguments that `keeps` rejects are omitted too.
fn visible(command: &Command, keeps: fn(&Command, &Arg) -> bool) -> Command {
    let inner = command.get_subcommands().filter(|inner| !inner.is_hide_set());
    let mut copy = Command::new(command.get_name().to_owned())
        .about(command.get_about().cloned().unwrap_or_default())
        .visible_aliases(command.get_visible_aliases().map(str::to_owned))
        .disable_help_subcommand(true)
        .disable_help_flag(command.is_disable_help_flag_set())
        .subcommand_required(command.is_subcommand_required_set())
        .subcommand_negates_reqs(!command.is_subcommand_required_set())
        .args(command.get_arguments().filter(|arg| !arg.is_hide_set() && keeps(command, arg)))
        .subcommands(inner.map(|inner| visible(inner, keeps)));
    if let Some(usage) = command.get_overridden_usage() {
        copy = copy.override_usage(usage.clone());
    }
    if let Some(notes) = command.get_after_help() {
        copy = copy.after_help(notes.clone());
    }
    copy
}

/// Returns a command and all commands below it.
fn walk(command: &Command) -> Vec<&Command> {
    std::iter::once(command).chain(command.get_subcommands().flat_map(walk)).collect()
}

/// Returns a name such as `balas cluster up`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Whether `balas WORDS…` names a command or requests help.
pub fn is_command(words: &[&str]) -> bool {
    let mut names = words.iter().take_while(|word| **word != "help");
    names.try_fold(&definitions(), |command, name| command.find_subcommand(name)).is_some()
}

pub(crate) fn completion_script(shell: Shell) -> String {
    // Omit the positional arguments of commands with subcommands, or zsh would complete a subcommand only after them.
    let mut tree =
        visible(&definitions(), |command, arg| !(command.has_subcommands() && arg.is_positional()));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut tree, "balas", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Prints the help for a Redis-compatible command from [`stock::commands`].
pub(crate) fn print_help(command: &Command) -> ExitCode {
    help::print(&command.clone().bin_name(format!("balas {}", command.get_name())))
}
