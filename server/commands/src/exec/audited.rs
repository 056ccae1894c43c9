//! Runs administrative commands, and records them in the audit log. Other commands bypass this module.

use super::handlers::{HandlerResult, unaudited_handler_of};
use super::{Cx, needs_exclusive};
use protocol::Args;
use std::sync::Arc;

/// Wraps the handler of every administrative command to add audit logging.
pub(super) fn run(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let argv = args.argv();
    let command = cx.server.commands.resolve(argv).unwrap_or(cx.command);
    let handler = unaudited_handler_of(command);
    let before = cx.server.audit.file();
    let user = cx.session.user().cloned();
    let result = handler(cx, args);
    // Commands from the master or the AOF were already audited where they first ran.
    if cx.session.must_obey() || needs_exclusive(&result) {
        return result;
    }
    // A command that switches the audit log off, or to another file, is recorded in the old file, too.
    let after = cx.server.audit.file();
    let is_same = |after: &Arc<_>| before.as_ref().is_some_and(|before| Arc::ptr_eq(before, after));
    for file in before.iter().chain(after.iter().filter(|after| !is_same(after))) {
        let user = user.as_ref().map_or(&b""[..], |user| &user.name);
        cx.server.audit.administered(file, (cx.session, user), (command, argv), &result);
    }
    result
}
