//! Formats the replies to HELP subcommands.

use crate::common::prelude::*;

/// Replies with a heading, `lines`, and the entry for HELP itself. An indented line explains the one before
/// it.
pub(crate) fn help(cx: &mut Cx<'_>, lines: &[&str]) -> HandlerResult {
    let name = cx.command.full_name.split('|').next().unwrap_or_default().to_ascii_uppercase();
    cx.reply.array(lines.len() + 3);
    cx.reply.simple(&format!("{name} <subcommand> [<argument> ...], with one of these subcommands:"));
    for line in lines {
        cx.reply.simple(line);
    }
    cx.reply.simple("HELP");
    cx.reply.simple("    Lists the subcommands.");
    Ok(())
}
