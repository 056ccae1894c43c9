//! The table of command handlers.

use super::{Cx, audited};
use command_table::{Command, CommandRow};
use protocol::{Args, ReplyError};
use std::sync::OnceLock;

/// The result of a command handler.
pub(crate) type HandlerResult = Result<(), ReplyError>;
pub(crate) type Handler = fn(&mut Cx<'_>, &mut Args<'_>) -> HandlerResult;

/// A row of a command table.
pub(crate) type CommandSpec = CommandRow<Handler>;

/// The handlers, indexed by [`Command::id`].
static HANDLERS: OnceLock<Box<[Handler]>> = OnceLock::new();
/// The same handlers, without the audit log wrapper.
static UNAUDITED: OnceLock<Box<[Handler]>> = OnceLock::new();

/// Registers all commands. Must be called once, before the first command.
pub(crate) fn register(families: &[&'static [CommandSpec]]) {
    fn collect(rows: &'static [CommandSpec], all: &mut Vec<&'static CommandSpec>) {
        for row in rows {
            all.push(row);
            collect(row.subcommands, all);
        }
    }
    let mut rows = Vec::new();
    families.iter().for_each(|family| collect(family, &mut rows));
    UNAUDITED.get_or_init(|| rows.iter().map(|row| row.handler).collect());
    let handler = |row: &&CommandSpec| if row.spec.is_administrative() { audited::run } else { row.handler };
    HANDLERS.get_or_init(|| rows.iter().map(handler).collect());
    command_table::register(families);
}

#[inline]
pub(crate) fn handler_of(command: &Command) -> Handler {
    HANDLERS.get().expect("the commands are registered when the process starts")[command.id]
}

pub(crate) fn unaudited_handler_of(command: &Command) -> Handler {
    UNAUDITED.get().expect("the commands are registered when the process starts")[command.id]
}
