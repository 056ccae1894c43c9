//! Generates `docs/reference/command-line.md`.

use super::{about, full_name, guide, help, tree, walk};
use clap::{Arg, Command};

const TABLE: &str = "| argument | meaning |\n|---|---|\n";

/// Returns all commands and options in Markdown.
pub fn reference_page() -> String {
    let tree = &tree();
    let mut page = String::from(
        "# Command line\n\n\
         All commands and options, as `balas help COMMAND` shows them. [Tools](tools.md) explains what they have in common.\n\n\
         | task | commands |\n|---|---|\n",
    );
    let groups = guide::groups(tree);
    for (title, commands) in &groups {
        let link = |name: &str| format!("[{}](#{})", &name["balas ".len()..], name.replace(' ', "-"));
        let links = Vec::from_iter(commands.iter().map(|command| link(full_name(command))));
        page += &format!("| {title} | {} |\n", links.join(", "));
    }
    let status = walk(tree).into_iter().find(|command| full_name(command) == "balas cluster status").unwrap();
    let shared =
        Vec::from_iter(status.get_arguments().filter(|arg| arg.get_help_heading().is_some()).map(row));
    page += &format!("\n## Connection options\n\n{TABLE}{}", shared.concat());
    for (title, commands) in groups {
        page += &format!("\n## {title}\n");
        page.extend(commands.into_iter().map(|command| section(command, &shared)));
    }
    page
}

/// Renders one command's section. `shared` holds the table rows of the connection options, which are replaced by a
/// link.
fn section(command: &Command, shared: &[String]) -> String {
    let usage = help::usage(command).replace("\n       ", "\n");
    let mut text =
        format!("\n### {}\n\n{}.\n\n```text\n{usage}\n```\n\n", full_name(command), escape(&about(command)));
    let options =
        command.get_arguments().filter(|arg| !arg.is_positional() && arg.get_long() != Some("help"));
    let mut rows = Vec::from_iter(command.get_positionals().chain(options).map(row));
    if shared.iter().all(|row| rows.contains(row)) {
        rows.retain(|row| !shared.contains(row));
        rows.push("| … | The [connection options](#connection-options) |\n".into());
    }
    if !rows.is_empty() {
        text += &format!("{TABLE}{}\n", rows.concat());
    }
    if let Some(notes) = command.get_after_help() {
        text += &format!("{}\n\n", escape(&notes.to_string()));
    }
    text + &format!("```sh\n{}\n```\n", guide::examples(command).join("\n"))
}

fn row(arg: &Arg) -> String {
    let short = arg.get_long().and(arg.get_short()).map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = arg.get_help().map(ToString::to_string).unwrap_or_default().replace('\n', " ");
    let mut add = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            help += &format!(" [{label}: {}]", values.join(", "));
        }
    };
    if arg.get_action().takes_values() {
        add("values", arg.get_possible_values().iter().map(|value| value.get_name().into()).collect());
        add("default", arg.get_default_values().iter().map(|value| value.to_string_lossy().into()).collect());
    }
    add("also", arg.get_visible_aliases().iter().flatten().map(|alias| format!("--{alias}")).collect());
    format!("| `{short}{}` | {} |\n", arg.to_string().replace('|', "\\|"), escape(&help))
}

fn escape(text: &str) -> String {
    ["\\", "|", "<", "*", "~"]
        .iter()
        .fold(text.to_owned(), |text, sign| text.replace(sign, &format!("\\{sign}")))
        .replace("__", "\\_\\_")
}
