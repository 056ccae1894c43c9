//! What the executor does for the search indexes after each command.

use super::Cx;
use config::{ReplicationMode, Settings};
use session::SessionFlags;

/// On a master, each waiting client has a key in the queue, and further writes to these keys cost no indexing. A replica gets all
/// writes from one connection. It would fall behind for ever if that could not have as many keys in the queue.
const STREAM_KEYS: usize = 64;

/// Returns the most keys that a replica takes in without waiting for an index.
fn backlog_keys(settings: &Settings) -> usize {
    // A stream that waits loses writes in a failover, or holds those of a synchronous master. In a cluster, it would not even
    // help the searches, which go to the master during a backlog.
    let must_keep_up = settings.cluster_enabled || settings.replication_mode == ReplicationMode::Sync;
    if must_keep_up { usize::MAX } else { STREAM_KEYS }
}

/// Slows a client or the master down that writes faster than the search indexes follow.
#[cold]
pub(super) fn await_indexes(cx: &mut Cx<'_>) {
    // An import has a thread of its own, which helps the indexes.
    if cx.session.is(SessionFlags::IMPORT) {
        return;
    }
    let mut lagging = cx.keys.effects().take_lagging();
    let must_wait = if cx.session.is(SessionFlags::MASTER) {
        // A lack of memory does not stop the stream.
        lagging.retain(|index| {
            let Some(index) = index.upgrade() else { return false };
            index.allow_backlog(backlog_keys(cx.settings));
            index.is_behind()
        });
        !lagging.is_empty()
    } else {
        cx.may_wait() && (!lagging.is_empty() || cx.server.data.has_too_much_garbage())
    };
    if must_wait && !cx.is_retry && cx.wait.is_none() && cx.session.request().is_none() {
        cx.session.ask(cx.server.searches.await_indexes(lagging, cx.session));
    }
}
