//! Determines which writes a command's reply and messages reveal, so that this output can be held until those writes
//! are [committed](store), that is, acknowledged by the replicas that the master waits for. A *ticket* is the log
//! offset that must be committed before the output is sent.

use super::Cx;
use command_table::{Command, Flags};
use session::CommitTicket;
use store::{Dataset, KeyspaceAccess};

/// Whether the reply to a command can depend on keys.
#[inline]
pub(crate) fn shows_data(command: &Command) -> bool {
    const READS: Flags =
        Flags::READONLY.union(Flags::WALKS).union(Flags::RUNS_SCRIPT).union(Flags::RUNS_QUEUE);
    !command.spec.keys.is_empty() || command.spec.flags.intersects(READS)
}

/// Extends `ticket` to cover the writes that a command's reply must wait for, and returns it. `end` is the log offset
/// after the command's own effects, if it had any.
#[inline]
pub(super) fn add_awaited(
    mut ticket: CommitTicket,
    data: &Dataset,
    keys: &mut KeyspaceAccess<'_>,
    command: &Command,
    term: u32,
    end: Option<u64>,
) -> CommitTicket {
    let commits = data.commits();
    if commits.holds_reads() {
        return add_shown(ticket, data, keys, command, term, end);
    }
    // A write without effect waits too, because its reply can confirm another client's write, or an earlier attempt.
    // So does a script that may write, even if it has only read or failed.
    if command.has(Flags::WRITE) || keys.effects().has_nested_write() {
        ticket.add(commits.ticket(term, end.unwrap_or_else(|| data.log().end()), true));
    }
    ticket
}

/// Extends `ticket` to cover the writes that a command reveals, attaches it to the command's messages, and returns it.
#[inline(never)]
fn add_shown(
    mut ticket: CommitTicket,
    data: &Dataset,
    keys: &mut KeyspaceAccess<'_>,
    command: &Command,
    term: u32,
    end: Option<u64>,
) -> CommitTicket {
    let has_written = end.is_some() && keys.changes() > 0;
    let offset = match end {
        Some(end) if has_written => end,
        // A transaction that reveals no data need not wait. In particular, a Sentinel's role-change transaction must
        // not wait for unreachable replicas.
        _ if command.has(Flags::RUNS_QUEUE) && !keys.effects().queue_shows_data() => 0,
        // Wait for the latest write that the command observed, including the deletion of any key that it found expired.
        _ if shows_data(command) => keys.last_write_shown(),
        _ => 0,
    };
    ticket.add(data.commits().ticket(term, offset, has_written && !command.has(Flags::READONLY)));
    keys.effects().deliveries().iter_mut().for_each(|delivery| delivery.ticket = ticket.for_readers());
    ticket
}

/// Holds a command's reply and messages until the writes that they must wait for are committed.
#[inline(always)]
pub(super) fn hold_output(cx: &mut Cx<'_>, term: u32, end: Option<u64>) {
    if !cx.session.must_obey() {
        let ticket = add_awaited(cx.session.ticket(), &cx.server.data, &mut cx.keys, cx.command, term, end);
        cx.session.await_commit(ticket);
    }
    if let Some(cluster) = &cx.server.cluster
        && let Some(publications) = cx.keys.effects().take_publications()
    {
        cluster.publish_after(cx.session.ticket().for_readers(), publications);
    }
}
