//! Finds out which writes the reply and the messages of a command show, so that they wait until these are
//! [committed](store).

use super::Cx;
use command_table::{Command, Flags};
use session::Ticket;
use store::{Commits, Keys};

/// Whether the reply to a command can depend on keys.
#[inline]
pub(crate) fn shows_data(command: &Command) -> bool {
    const READS: Flags =
        Flags::READONLY.union(Flags::WALKS).union(Flags::RUNS_SCRIPT).union(Flags::RUNS_QUEUE);
    !command.spec.keys.is_empty() || command.spec.flags.intersects(READS)
}

/// Returns `ticket` with the writes that a command shows, and gives it to the command's messages. Its effects are in the log, up to `end`.
pub(super) fn add_shown(
    mut ticket: Ticket,
    commits: &Commits,
    keys: &mut Keys<'_>,
    command: &Command,
    term: u32,
    end: Option<u64>,
) -> Ticket {
    let has_written = end.is_some() && keys.changes() > 0;
    let offset = match end {
        Some(end) if has_written => end,
        // The transaction with which a Sentinel changes the role must not wait for replicas that are gone.
        _ if command.has(Flags::RUNS_QUEUE) && !keys.effects().queue_shows_data() => 0,
        // The removal of a key that the command has found expired is among these writes.
        _ if shows_data(command) => keys.last_write_shown(),
        _ => 0,
    };
    ticket.add(commits.ticket(term, offset, has_written && !command.has(Flags::READONLY)));
    keys.effects().deliveries().iter_mut().for_each(|delivery| delivery.ticket = ticket.for_readers());
    ticket
}

/// Lets the reply and the messages of a command wait.
#[inline(never)]
pub(super) fn hold_output(cx: &mut Cx<'_>, term: u32, end: Option<u64>) {
    if !cx.session.must_obey() {
        let commits = cx.server.data.commits();
        let ticket = add_shown(cx.session.ticket(), commits, &mut cx.keys, cx.command, term, end);
        cx.session.await_commit(ticket);
    }
    if let Some(cluster) = &cx.server.cluster
        && let Some(publications) = cx.keys.effects().take_publications()
    {
        cluster.publish_after(cx.session.ticket().for_readers(), publications);
    }
}
