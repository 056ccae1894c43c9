//! Handles replies generated on replication links, where no replies may be sent.

use config::OnPropagationError;
use node::Server;
use os::log;
use protocol::{Argv, ErrorKind};
use session::Conn;
use std::sync::atomic::Ordering::Relaxed;

/// Handles a reply to a master or replica, which begins at `start` in `out`. An error reply to the master means that
/// this node failed to apply a write.
#[cold]
pub(super) fn check_unwanted_reply(
    server: &Server,
    conn: &mut Conn,
    argv: Argv<'_>,
    out: &mut Vec<u8>,
    start: usize,
) {
    let name = |conn: &Conn| match conn.session().last_command() {
        Some(command) => command.full_name.to_string(),
        None => String::from_utf8_lossy(argv.name()).to_ascii_lowercase(),
    };
    for failure in conn.session_mut().take_failures(0) {
        let (us, them) = if conn.is_master() { ("replica", "master") } else { ("master", "replica") };
        let text = format!(
            "'{}' after processing the command '{}'",
            log::error_reply(failure.error.as_bytes()),
            failure.command_name(argv)
        );
        server.stats.unexpected_errors.fetch_add(1, Relaxed);
        log::warning(&format!("== CRITICAL == This {us} is sending an error to its {them}: {text}"));
        if conn.is_master() && !conn.is_closing() {
            handle_stream_error(server, conn, failure.error.kind(), text);
        }
    }
    if conn.feed().is_some() {
        log::warning(&format!(
            "Replica generated a reply to command '{}', disconnecting it: id={} addr={}",
            name(conn),
            conn.session().id(),
            conn.session().peer()
        ));
        out.truncate(start);
        conn.close_asap();
    }
}

/// Handles a failed command in the master's replication stream.
fn handle_stream_error(server: &Server, conn: &mut Conn, kind: ErrorKind, reason: String) {
    if server.settings().replica_read_only {
        let is_fatal = server.settings().on_propagation_error == OnPropagationError::Panic;
        assert!(!is_fatal, "This replica panicked sending an error to its master: {reason}");
    } else if kind == ErrorKind::State {
        // Ignore errors that depend on the data, such as WRONGTYPE: local writes can cause them, and the operator
        // accepted that by making the replica writable.
        return;
    }
    server.replication.stream_failed(conn, reason);
}
