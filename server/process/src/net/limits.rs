//! Per-connection limits on buffer sizes and idle time.

use super::ConnectionClosed;
use commands::{BatchContext, note_disconnection};
use config::{BufferLimit, Settings};
use os::{clock, log};
use session::{ClientType, ClientView, Conn, SMALL_REPLIES_BYTES, SessionFlags, WaitCondition};
use stats::ThreadStats;

/// The buffers of a connection are shrunk after this idle time.
const SPARE_ROOM_MS: i64 = 2_000;
/// The maximum size of unread replies before authentication.
const UNAUTHENTICATED_OUTPUT_BYTES: usize = SMALL_REPLIES_BYTES + 1024;
/// The time allowed for authentication while connections are scarce.
const LOGIN_MS: i64 = 10_000;
/// How long a half-closed connection is kept without progress.
const LINGER_MS: i64 = 10_000;
/// A shorter `LINGER_MS` for a client that is waiting for a search, because the search keeps a core busy.
const SEARCH_LINGER_MS: i64 = 1_000;
/// The query buffer limit before authentication: enough for an AUTH with the longest user name and password.
const UNAUTHENTICATED_INPUT_BYTES: usize = 33 * 1024;

/// Whether the output buffer of a client exceeds its limits.
pub(super) fn is_over_limit(batch: &BatchContext, conn: &mut Conn) -> bool {
    if !conn.session().is(SessionFlags::AUTHENTICATED) && conn.output().len() > UNAUTHENTICATED_OUTPUT_BYTES {
        return true;
    }
    conn.exceeds(limit_of(&batch.settings, conn), batch.real_ms)
}

/// Whether `bytes` of output exceed the hard limit, in which case none of it is sent.
pub(super) fn is_over_hard_limit(batch: &BatchContext, conn: &Conn, bytes: usize) -> bool {
    let limit_bytes = limit_of(&batch.settings, conn).hard_bytes;
    limit_bytes > 0 && bytes as u64 > limit_bytes
}

/// Logs and counts the disconnection of a client that exceeded its output buffer limit.
#[cold]
pub(super) fn close_for_output(batch: &BatchContext, stats: &ThreadStats, conn: &Conn) -> ConnectionClosed {
    note_disconnection(stats, &ClientView::of(conn), batch.real_ms);
    ConnectionClosed
}

/// Logs and counts the disconnection of a client that exceeded the query buffer limit.
#[cold]
pub(super) fn close_for_query(batch: &BatchContext, stats: &ThreadStats, conn: &Conn) -> ConnectionClosed {
    const SHOWN_BYTES: usize = 64;
    stats.query_limit_disconnections.add(1);
    let first = &conn.input()[..conn.input().len().min(SHOWN_BYTES)];
    log::warning(&format!(
        "Closing client that reached max query buffer length: {} (qbuf initial bytes: \"{}\")",
        log::client_line(&ClientView::of(conn).line(batch.real_ms)),
        log::user_data(&first.escape_ascii().to_string())
    ));
    ConnectionClosed
}

/// Whether a client's query buffer and its queued transaction exceed their limit.
#[inline]
pub(super) fn is_query_too_large(conn: &Conn, limit_bytes: usize) -> bool {
    let bytes = conn.unread_bytes() + conn.session().multi().map_or(0, |multi| multi.queue().request_bytes());
    bytes > UNAUTHENTICATED_INPUT_BYTES && (bytes > limit_bytes || conn.session().is_anonymous())
}

fn limit_of<'s>(settings: &'s Settings, conn: &Conn) -> &'s BufferLimit {
    ClientType::of(conn.session()).output_limit(settings)
}

/// Whether a client must be disconnected for staying idle, unauthenticated or half-closed for too long. `is_full` means
/// that `maxclients` has been reached.
pub(super) fn has_timed_out(batch: &BatchContext, conn: &Conn, is_full: bool) -> bool {
    let idle_ms = batch.settings.timeout_seconds as i64 * 1000;
    is_idle(conn, batch.real_ms, idle_ms)
        || has_login_timed_out(conn, batch.real_ms, is_full)
        || has_lingered(conn, batch.real_ms, is_full)
}

/// Whether a half-closed connection has waited too long for its last replies. Replies can be held indefinitely, for
/// example while the AOF's disk hangs. Clients then time out, close their connections and reconnect, so keeping the old
/// connections would exhaust `maxclients`.
fn has_lingered(conn: &Conn, now_ms: i64, is_full: bool) -> bool {
    if conn.peer_closed()
        && matches!(
            conn.wait(),
            Some(WaitCondition::Delayed | WaitCondition::Search | WaitCondition::Backlog)
        )
    {
        return is_full || is_abandoned(conn, now_ms);
    }
    conn.peer_closed()
        && conn.session().is(SessionFlags::CLOSE_AFTER_REPLY)
        && conn.is_held()
        && (is_full || now_ms - conn.session().last_used_ms() > LINGER_MS)
}

/// Returns whether a waiting client has closed its side and its remaining commands should be dropped.
///
/// A client such as `printf … | nc` closes its side right after sending, and still expects its commands to run. They
/// are therefore kept during short waits that Redis does not have, such as for indexing.
pub(super) fn is_abandoned(conn: &Conn, now_ms: i64) -> bool {
    let idle_ms = now_ms - conn.session().last_used_ms();
    conn.peer_closed()
        && match conn.wait() {
            Some(WaitCondition::Indexing | WaitCondition::Compression | WaitCondition::Decoding) => false,
            Some(WaitCondition::Search | WaitCondition::Backlog) => idle_ms > SEARCH_LINGER_MS,
            Some(WaitCondition::Delayed) => conn.session().metered_usage().is_some_and(|usage| {
                usage.is_at_connection_limit()
                    || idle_ms + usage.wait_ms(clock::steady_ms()).unwrap_or(0) > LINGER_MS
            }),
            _ => true,
        }
}

/// Whether a client has exceeded `timeout`. Replicas, monitors, subscribers and blocked clients may be idle.
fn is_idle(conn: &Conn, now_ms: i64, idle_ms: i64) -> bool {
    const SILENT: SessionFlags = SessionFlags::REPLICA
        .union(SessionFlags::MONITOR)
        .union(SessionFlags::MASTER)
        .union(SessionFlags::SUBSCRIBED);
    idle_ms > 0
        && now_ms - conn.session().last_used_ms() > idle_ms
        && !conn.session().is_any(SILENT)
        && !conn.is_waiting()
        && conn.feed().is_none()
}

/// Whether a client has taken too long to authenticate, and must be closed to make room for others. The deadline
/// applies only to reserved connections, or when `maxclients` has been reached.
fn has_login_timed_out(conn: &Conn, now_ms: i64, is_full: bool) -> bool {
    now_ms - conn.session().created_ms() > LOGIN_MS
        && (conn.session().is(SessionFlags::RESERVED) || is_full && conn.session().is_anonymous())
}

/// Frees the sent part of a long reply and, if the connection is idle, its spare buffer capacity.
pub(super) fn shrink_if_idle(conn: &mut Conn, now_ms: i64) {
    conn.shrink(now_ms - conn.session().last_used_ms() > SPARE_ROOM_MS);
}
