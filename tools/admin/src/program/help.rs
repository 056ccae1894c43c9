//! The text of `--help`.

use super::{about, full_name, guide};
use clap::Command;
use std::process::ExitCode;

pub(super) fn print(command: &Command) -> ExitCode {
    // Printing fails only if the output is closed.
    let _ = of(command).print_help();
    ExitCode::SUCCESS
}

/// Returns a command whose help has the groups of its subcommands, and its examples.
pub(super) fn of(command: &Command) -> Command {
    let style = command.get_styles().get_header();
    let section =
        |title: &str, lines: Vec<String>| format!("{style}{title}:{style:#}\n  {}\n\n", lines.join("\n  "));
    let line = |inner: &Command| {
        format!("{:<24}{}", &full_name(inner)[full_name(command).len() + 1..], about(inner))
    };
    let mut sections = section("Examples", guide::examples(command));
    for (title, commands) in guide::groups(command) {
        sections += &section(title, commands.into_iter().map(line).collect());
    }
    let template = ["{about}\n\n{usage-heading} {usage}\n\n", &sections, "{all-args}{after-help}"].concat();
    command
        .clone()
        .override_usage(usage(command))
        .mut_subcommands(|inner| inner.hide(true))
        .help_template(template)
}

/// Returns a line for each form of a command. All but the first are indented.
pub(super) fn usage(command: &Command) -> String {
    command.clone().render_usage().to_string().trim_start_matches("Usage: ").to_owned()
}
