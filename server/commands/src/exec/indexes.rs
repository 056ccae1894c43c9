//! What the executor does for the search indexes after each command.

use super::Cx;

/// Slows a client down that writes faster than the search indexes follow.
#[cold]
pub(super) fn await_indexes(cx: &mut Cx<'_>) {
    let lagging = cx.keys.effects().take_lagging();
    let must_wait = cx.may_wait() && (!lagging.is_empty() || cx.server.data.has_too_much_garbage());
    if must_wait && !cx.is_retry && cx.wait.is_none() && cx.session.request().is_none() {
        cx.session.ask(cx.server.searches.await_indexes(lagging, cx.session));
    }
}
