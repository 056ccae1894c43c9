//! Error replies for commands that are rejected before they run.

use super::{BatchContext, ExecutionOutcome, Executor};
use command_table::{Command, Flags};
use protocol::{ReplyError, ReplyWriter};
use session::Session;
use std::sync::atomic::{AtomicI64, Ordering};

/// The minimum time between two warnings about HTTP requests.
const HTTP_WARNING_INTERVAL_MS: i64 = 60_000;

impl Executor {
    /// Rejects a command with `error`. Inside MULTI, this also marks the transaction as aborted.
    #[cold]
    pub(super) fn refuse(
        &self,
        session: &mut Session,
        command: Option<&'static Command>,
        error: &ReplyError,
        out: &mut Vec<u8>,
    ) -> ExecutionOutcome {
        session.note_failure(command, error);
        if command.is_some_and(|command| command.has(Flags::RUNS_QUEUE)) {
            return self.refuse_exec(session, command, error, out);
        }
        session.abort_multi();
        self.count_error(command, error);
        ReplyWriter::new(out, session.resp()).error(error);
        ExecutionOutcome::Done
    }

    /// Rejects EXEC and discards the transaction. As in Redis, the error is wrapped in EXECABORT unless it is a routing
    /// error such as MOVED.
    fn refuse_exec(
        &self,
        session: &mut Session,
        command: Option<&'static Command>,
        error: &ReplyError,
        out: &mut Vec<u8>,
    ) -> ExecutionOutcome {
        if session.take_multi().is_some() {
            self.server.data.unwatch(session);
        }
        self.count_error(command, error);
        let mut reply = ReplyWriter::new(out, session.resp());
        if error.is_about_routing() {
            reply.error(error);
        } else {
            reply.error(&discarded_because(error));
        }
        ExecutionOutcome::Done
    }

    /// Replies with an error to invalid protocol data, and closes the connection after the reply.
    #[cold]
    pub fn refuse_bytes(&self, session: &mut Session, error: &ReplyError, out: &mut Vec<u8>) {
        self.count_error(None, error);
        let start = out.len();
        ReplyWriter::new(out, session.resp()).error(error);
        session.settle_reply(out, start);
        session.close_after_reply();
    }

    fn count_error(&self, command: Option<&'static Command>, error: &ReplyError) {
        self.server.stats.count_error(error.code());
        self.stats.error_replies.add(1);
        self.stats.refused.add(1);
        if let Some(command) = command {
            self.stats.commands[command.id].rejected.add(1);
        }
    }
}

/// Returns the reply to an EXEC that `error` has stopped.
pub(crate) fn discarded_because(error: &ReplyError) -> ReplyError {
    let reason = error.as_bytes().strip_prefix(b"ERR ").unwrap_or(error.as_bytes());
    ReplyError::new([b"EXECABORT Transaction discarded because of: ", reason].concat())
}

/// Whether an unknown command is a line of an HTTP request.
pub(super) fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Closes a connection that has sent an HTTP request. The request may be a cross-protocol scripting attack, in which a
/// web page makes a browser connect to this port.
#[cold]
pub(super) fn close_http(batch: &BatchContext, session: &mut Session) -> ExecutionOutcome {
    session.close_after_reply();
    /// The time of the last warning.
    static WARNED_AT_MS: AtomicI64 = AtomicI64::new(0);
    if batch.real_ms - WARNED_AT_MS.load(Ordering::Relaxed) > HTTP_WARNING_INTERVAL_MS {
        WARNED_AT_MS.store(batch.real_ms, Ordering::Relaxed);
        os::log::warning(
            "Possible SECURITY ATTACK detected: a client sent POST or Host: as a command, which suggests that a \
             web page is making a browser connect to this port (cross protocol scripting). The connection was \
             closed.",
        );
    }
    ExecutionOutcome::Done
}
