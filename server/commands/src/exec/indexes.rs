//! Executor hooks that wait for search indexes to catch up, before and after a command.

use super::{Cx, queue};
use command_table::{Acl, Command, Flags};
use node::Server;
use protocol::Argv;
use scripting::{ScriptSha, ScriptingState, names_search_command};
use session::Session;
use std::sync::Arc;
use store::{IndexSet, LiveIndex, RequiredFields};

/// Delays a transaction or script that may search an index with a backlog of pending updates. If it ran immediately, it
/// would process the backlog under exclusive access and stall replication. Returns whether the command must wait.
///
/// Requires: exclusive access, so that no new backlog can form before the command runs.
#[cold]
pub(super) fn awaits_backlog(
    server: &Server,
    session: &mut Session,
    command: &Command,
    argv: Argv<'_>,
) -> bool {
    // There is no need to wait in cluster mode, where transactions and scripts cannot search.
    if session.must_obey() || server.cluster.is_some() {
        return false;
    }
    let set = server.data.indexes().current();
    let mark = session.stale_mark().unwrap_or_else(store::stale_mark);
    let with_backlog = |command, argv| {
        searched(&server.scripts, &set, command, argv)
            .find(|index| server.data.has_backlog_for(index, RequiredFields::All, mark))
    };
    let index = match queue::run_by(session, command) {
        Some(multi) if multi.aborted() => None,
        Some(multi) => multi.queue().iter().find_map(|queued| with_backlog(queued.command, queued.argv)),
        None => with_backlog(command, argv),
    };
    let Some(index) = index.cloned() else { return false };
    session.set_stale_mark(mark);
    server.searches.clear_backlog(index, session).is_ok()
}

/// Returns the index that a command searches, or all indexes for a script that may search.
fn searched<'s>(
    scripts: &ScriptingState,
    set: &'s IndexSet,
    command: &Command,
    argv: Argv<'_>,
) -> impl Iterator<Item = &'s Arc<LiveIndex>> + use<'s> {
    let searches = command.has(Flags::WALKS) && command.spec.acl.contains(Acl::SEARCH | Acl::READ);
    let named = searches.then(|| set.resolve(argv.get(1 + usize::from(command.is_subcommand())))).flatten();
    let all = (command.has(Flags::RUNS_SCRIPT) && may_search(scripts, command, argv)).then(|| set.iter());
    named.into_iter().chain(all.into_iter().flatten())
}

/// Whether a search command's name appears in a script's code or at the start of one of its arguments.
fn may_search(scripts: &ScriptingState, command: &Command, argv: Argv<'_>) -> bool {
    let text = argv.get(1);
    let is_in_code = if command.has(Flags::RUNS_FUNCTION) {
        scripts.libraries.find(text).is_some_and(|(library, _)| library.may_search)
    } else if command.has(Flags::BY_SHA) {
        ScriptSha::parse(text)
            .and_then(|sha| scripts.cache.peek(&sha))
            .is_some_and(|script| script.may_search)
    } else {
        names_search_command(text)
    };
    is_in_code || argv.tail(3).iter().any(|arg| arg.get(..3).is_some_and(names_search_command))
}

/// Throttles a client that writes faster than the search indexes can keep up.
#[cold]
pub(super) fn await_indexes(cx: &mut Cx<'_>) {
    let lagging = cx.keys.effects().take_lagging();
    let must_wait = cx.may_wait() && (!lagging.is_empty() || cx.server.data.has_too_much_garbage());
    if must_wait && !cx.is_retry && cx.wait.is_none() && cx.session.request().is_none() {
        cx.session.ask(cx.server.searches.await_indexes(lagging, cx.session));
    }
}
