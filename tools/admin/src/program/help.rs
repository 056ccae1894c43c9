//! The text of `--help`.

use super::{about, full_name, guide};
use clap::Command;
use std::process::ExitCode;

/// The maximum width of the help, in columns. It applies even on wider terminals, because long lines are hard to read.
const WIDTH_MAX: usize = 100;

pub(super) fn print(command: &Command) -> ExitCode {
    // Ignore errors: printing fails only if stdout is closed.
    let _ = of(command).print_help();
    ExitCode::SUCCESS
}

/// Returns a copy of `command` whose help shows examples and lists the subcommands in groups.
pub(super) fn of(command: &Command) -> Command {
    let style = command.get_styles().get_header();
    let mut sections = format!("{style}Examples:{style:#}\n  {}\n\n", guide::examples(command).join("\n  "));
    let row = |inner: &Command| {
        Command::new(format!("{:<22}", &full_name(inner)[full_name(command).len() + 1..])).about(about(inner))
    };
    for (title, commands) in guide::groups(command) {
        // clap has one list of subcommands per command, so each group is laid out as a command of its own.
        let mut group = Command::new(title)
            .subcommands(commands.into_iter().map(row))
            .disable_help_subcommand(true)
            .max_term_width(WIDTH_MAX)
            .help_template(format!("{style}{title}:{style:#}\n{{subcommands}}"));
        sections += &format!("{}\n", group.render_help().ansi());
    }
    let template = ["{about}\n\n{usage-heading} {usage}\n\n", &sections, "{all-args}{after-help}"].concat();
    command
        .clone()
        .override_usage(usage(command))
        .mut_subcommands(|inner| inner.hide(true))
        .max_term_width(WIDTH_MAX)
        .help_template(template)
}

/// Returns the command's usage lines, without the `Usage: ` prefix. All lines but the first are indented.
pub(super) fn usage(command: &Command) -> String {
    command.clone().render_usage().to_string().trim_start_matches("Usage: ").to_owned()
}
