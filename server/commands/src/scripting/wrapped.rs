//! Runs [wrapped commands](persistence::aof::wrapped) from the AOF or the master, without Lua.
//!
//! A command that some Redis or Valkey versions lack is propagated inside an EVAL whose script ignores errors, so that
//! those servers skip it. Balas recognizes that script and calls the command directly.

use crate::common::prelude::*;
use crate::exec::call;
use command_table::table;
use persistence::aof::wrapped::WrappedCommand;
use protocol::Argv;

/// Emulates the wrapper script. Requires: the slot of the script's declared key is locked.
pub(super) fn run(cx: &mut Cx<'_>, plan: WrappedCommand) -> HandlerResult {
    let result = match (attempt(cx, plan.first.as_argv()), plan.on_success, plan.on_failure) {
        (Ok(()), Some(next), _) | (Err(_), _, Some(next)) => attempt(cx, next.as_argv()),
        (result, ..) => result,
    };
    cx.keys.effects().keep_out_of_log();
    cx.reply.null();
    // The wrapper script ignores all errors, so that servers without these commands can skip them. Balas has the
    // commands, so it ignores only errors caused by the dataset's state.
    result.or_else(|error| if error.kind() == ErrorKind::State { Ok(()) } else { Err(error) })
}

/// Calls a command by its original name, regardless of `rename-command`, and discards its reply.
fn attempt(cx: &mut Cx<'_>, argv: Argv<'_>) -> HandlerResult {
    let command =
        table().original(argv.name()).map(|command| command.subcommand(argv.get(1)).unwrap_or(command));
    let command = command.filter(|command| command.spec.arity_fits(argv)).ok_or(ReplyError::SYNTAX)?;
    let start = cx.reply.out.len();
    let earlier_failures = cx.session.failures().len();
    let outer = std::mem::replace(&mut cx.command, command);
    call(cx, command, argv);
    cx.keys.focus(None);
    cx.command = outer;
    cx.reply.out.truncate(start);
    cx.session.take_failures(earlier_failures).into_iter().next().map_or(Ok(()), |failure| Err(failure.error))
}
