//! What the executor does for the search indexes around each command.

use super::Cx;
use session::{Session, SessionFlags};
use store::Effects;

/// Tells the indexes whose changes the next command makes.
#[cold]
pub(super) fn note_writer(effects: &mut Effects, session: &Session) {
    effects.payer.set(session.metered_usage());
    effects.is_copying = session.must_obey();
}

/// Slows a client or the master down that writes faster than the search indexes follow.
#[cold]
pub(super) fn await_indexes(cx: &mut Cx<'_>) {
    // An import has a thread of its own, which helps the indexes.
    if cx.session.is(SessionFlags::IMPORT) {
        return;
    }
    let mut lagging = std::mem::take(&mut cx.keys.effects.lagging);
    let must_wait = if cx.session.is(SessionFlags::MASTER) {
        // A lack of memory does not stop the stream.
        lagging.retain(|index| {
            let Some(index) = index.upgrade() else { return false };
            if cx.server.replication.must_catch_up(cx.settings) {
                index.allow_backlog();
            }
            index.is_behind()
        });
        !lagging.is_empty()
    } else {
        cx.may_wait() && (!lagging.is_empty() || cx.server.data.has_too_much_garbage())
    };
    if must_wait && !cx.is_retry && cx.wait.is_none() && cx.session.request.is_none() {
        cx.session.request = Some(Box::new(cx.server.searches.await_indexes(lagging, cx.session)));
    }
}
