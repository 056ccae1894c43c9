//! Reply size limits, and the handling of commands that exceed them.

use super::Cx;
use acl::LimitedResource;
use command_table::Flags;
use config::Settings;
use os::limits::has_memory_for;
use os::log;
use protocol::reply::{ExceededLimit, ReplyLimit};
use protocol::{ReplyError, ReplyWriter};
use session::{
    ClientType, ClientView, DeferredConnAction, IoThreadMessage, SMALL_REPLIES_BYTES, Session, SessionFlags,
};
use stats::ThreadStats;

/// An upper bound on the bytes that a single socket write can accept. A reply may exceed the client's memory limit by
/// this much, because those bytes need not stay buffered.
const SOCKET_BYTES: u64 = 16 << 20;
/// The maximum reply size inside a script. A larger reply would not fit in Lua's memory.
const SCRIPT_BYTES_MAX: usize = 1 << 30;

/// Session flags that can change the reply limit. Sessions with none of them use the [`ordinary`] limit.
pub(super) const SPECIAL: SessionFlags = SessionFlags::MASTER
    .union(SessionFlags::AOF_REPLAY)
    .union(SessionFlags::REPLICA)
    .union(SessionFlags::SUBSCRIBED)
    .union(SessionFlags::LIMITED)
    .union(SessionFlags::NO_EVICT);

/// Returns the reply size at which the client would be disconnected anyway. An argument of 0 means no limit.
#[inline]
fn limit(output_bytes: u64, memory_bytes: u64) -> ReplyLimit {
    let mut bytes_max =
        if output_bytes > 0 { output_bytes.max(SMALL_REPLIES_BYTES as u64) } else { u64::MAX };
    if memory_bytes > 0 {
        bytes_max = bytes_max.min(memory_bytes.saturating_add(SOCKET_BYTES));
    }
    ReplyLimit { bytes_max: bytes_max as usize, has_memory_for }
}

#[inline]
pub(super) fn ordinary(settings: &Settings) -> ReplyLimit {
    limit(settings.buffer_limits.normal.hard_bytes, settings.client_memory_limit_bytes)
}

#[inline]
pub(super) fn of(session: &Session, settings: &Settings) -> ReplyLimit {
    if session.must_obey() { ReplyLimit::NONE } else { of_client(session, settings) }
}

#[cold]
fn of_client(session: &Session, settings: &Settings) -> ReplyLimit {
    let of_user = session.user().map_or(0, |user| user.usage.limit(LimitedResource::Memory));
    let applies = |&bytes: &u64| bytes > 0 && !session.is(SessionFlags::NO_EVICT);
    let memory_bytes = [of_user, settings.client_memory_limit_bytes].into_iter().filter(applies).min();
    limit(ClientType::of(session).output_limit(settings).hard_bytes, memory_bytes.unwrap_or(0))
}

/// Returns the reply limit for a command called from a script. `start` is the reply's offset in the buffer. Client
/// limits do not apply, because the reply goes to the script.
#[inline]
pub(crate) fn in_script(start: usize) -> ReplyLimit {
    ReplyLimit { bytes_max: start + SCRIPT_BYTES_MAX, has_memory_for }
}

/// Discards the incomplete reply that begins at `start`. As in Redis, a client that exceeds its limit is disconnected,
/// and its command or transaction still takes full effect. If the server is short of memory, a read-only command gets
/// an error instead.
#[cold]
#[inline(never)]
pub(super) fn end_overflow(cx: &mut Cx<'_>, start: usize) {
    cx.reply.out.truncate(start);
    if cx.in_transaction && !cx.in_script {
        return;
    }
    cx.reply.out.shrink_to(SMALL_REPLIES_BYTES);
    if let Some(DeferredConnAction::SendStrings(_)) = cx.session.request() {
        cx.session.take_request();
    }
    let is_silent = cx.session.is_any(SessionFlags::REPLY_OFF | SessionFlags::REPLY_SKIP);
    let error = ReplyError::fixed(match cx.reply.overflow.take() {
        Some(ExceededLimit::Length) if cx.in_script => "ERR The reply exceeds the limit of 1 GiB for scripts",
        Some(ExceededLimit::Memory) if cx.in_script || cx.command.has(Flags::READONLY) => {
            "ERR Insufficient memory for the reply"
        }
        _ if is_silent => return,
        _ => return disconnect(cx),
    });
    ReplyWriter::new(cx.reply.out, cx.reply.resp).error(&error);
    cx.server.stats.count_error(error.code());
    cx.stats.error_replies.add(1);
}

/// Disconnects the client, discarding earlier replies in its pipeline and skipping the remaining commands.
fn disconnect(cx: &mut Cx<'_>) {
    note_disconnection(cx.stats, &ClientView::own(cx.session), cx.real_ms());
    cx.reply.out.clear();
    cx.session.take_request();
    cx.session.close_after_reply();
    // Also kill the connection. `close_after_reply` alone would wait for the client to read pending output, and has no
    // effect for a blocked client, whose command runs on a copy of the session.
    cx.server.mailboxes.post(cx.session.thread(), IoThreadMessage::Kill { client: cx.session.id() });
}

/// Logs and counts the disconnection of a client that exceeded its output limit.
pub fn note_disconnection(stats: &ThreadStats, client: &ClientView<'_>, now_ms: i64) {
    stats.output_limit_disconnections.add(1);
    log::warning(&format!(
        "Client {} scheduled to be closed ASAP for overcoming of output buffer limits.",
        log::client_line(&client.line(now_ms))
    ));
}
