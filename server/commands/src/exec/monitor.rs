//! The output of MONITOR.

use super::Cx;
use command_table::secrets::{self, REDACTED};
use command_table::{Command, Flags};
use os::clock;
use protocol::Argv;
use protocol::quoting::append_quoted;
use session::SessionFlags;
use std::io::Write;
use threads::LoadingMode;

/// Sends a command to all monitors, unless it must be hidden.
#[cold]
pub(super) fn show(cx: &Cx<'_>, command: &Command, argv: Argv<'_>) {
    let hidden = Flags::ADMIN | Flags::SKIP_MONITOR;
    let is_hidden = command.spec.flags.intersects(hidden) && !command.has(Flags::RUNS_SCRIPT);
    if is_hidden
        || cx.is_retry
        || cx.batch.loading == LoadingMode::Alone
        || cx.session.is(SessionFlags::AOF_REPLAY)
    {
        return;
    }
    cx.server.monitors.send(|thread, mail| cx.server.mailboxes.post(thread, mail), line(cx, command, argv));
}

fn line(cx: &Cx<'_>, command: &Command, argv: Argv<'_>) -> Vec<u8> {
    let micros = clock::now_micros();
    let mut line = Vec::with_capacity(64);
    let db = cx.session.db();
    // Writing to a vector cannot fail.
    let _ = write!(line, "+{}.{:06} [{db} ", micros / 1_000_000, micros % 1_000_000);
    match () {
        () if cx.in_script => line.extend_from_slice(b"lua"),
        () if cx.session.is(SessionFlags::UNIX_SOCKET) => {
            let _ = write!(line, "unix:{}", cx.settings.unixsocket);
        }
        () => line.extend_from_slice(cx.session.peer().as_bytes()),
    }
    line.push(b']');
    let hidden = secrets::of(command, argv);
    for (at, arg) in argv.iter().enumerate() {
        line.push(b' ');
        append_quoted(&mut line, if hidden.contains(&at) { REDACTED } else { arg });
    }
    line.extend_from_slice(b"\r\n");
    line
}
