//! Clients that wait for keys, for replicas, or for the end of a pause.

use super::{Closed, MOST_WAITING_BYTES, Turn};
use crate::net::IoThread;
use commands::exec::dispatch::settle_reply;
use node::client::Conn;
use node::client::conn::Waiting;
use node::client::wait::Wait;
use node::os::clock;
use node::replication::{no_aof, on_disks, reply_on_disks};
use node::server::Server;
use protocol::Reply;
use std::sync::atomic::Ordering::Relaxed;

/// The interval at which waiting clients are checked, in milliseconds.
const TICK_MS: u64 = 100;

impl IoThread {
    pub(super) fn start_waiting(&mut self, turn: &Turn<'_>, conn: &mut Conn, wait: Wait) {
        let deadline_ms = match &wait {
            // The thread that serves these clients counts them.
            Wait::Keys => conn.session.blocked.as_ref().and_then(|waiter| waiter.deadline_ms),
            _ => {
                turn.server.stats.blocked.fetch_add(1, Relaxed);
                None
            }
        };
        self.deadlines.extend(deadline_ms.map(|deadline_ms| (deadline_ms, conn.session.id)));
        conn.waiting = Some(Waiting::new(wait, deadline_ms));
    }

    pub(super) fn note_waiting(&mut self, token: usize, conn: &Conn) {
        if conn.waiting.as_ref().is_some_and(|waiting| waiting.wait.is_polled()) {
            self.waiting.push(token);
        }
    }

    pub(super) fn stop_waiting(&mut self, server: &Server, conn: &mut Conn) -> Option<Wait> {
        let Waiting { wait, deadline_ms, .. } = conn.waiting.take()?;
        if wait.is_polled() {
            server.stats.blocked.fetch_sub(1, Relaxed);
        }
        conn.session.blocked = None;
        if let Some(deadline_ms) = deadline_ms {
            self.deadlines.remove(&(deadline_ms, conn.session.id));
        }
        Some(wait)
    }

    /// Returns the milliseconds until a waiting client must be checked.
    pub(super) fn next_check_ms(&self) -> Option<u64> {
        let tick_ms = (!self.waiting.is_empty()).then_some(TICK_MS);
        let deadline_ms = self.deadlines.first().map(|(deadline_ms, _)| {
            u64::try_from(deadline_ms.saturating_sub(clock::steady_ms())).unwrap_or(0)
        });
        tick_ms.into_iter().chain(deadline_ms).chain(self.delayed.next_ms()).min()
    }

    /// Replies to clients whose wait for replicas, a snapshot or the end of a pause is over.
    pub(super) fn check_waiting(&mut self, turn: &mut Turn<'_>) {
        for token in self.waiting.clone() {
            let Some(mut conn) = turn.state().take(token) else { continue };
            let over = conn.waiting.as_ref().is_none_or(|waiting| wait_is_over(turn.server, &waiting.wait));
            if !over {
                turn.state().put(token, conn);
                continue;
            }
            self.waiting.retain(|&other| other != token);
            self.work_for(&conn.session);
            let wait = self.stop_waiting(turn.server, &mut conn);
            let mut reply = Reply::new(&mut self.out, conn.session.resp);
            match wait {
                Some(Wait::Replicas { offset, disks: None, .. }) => {
                    reply.integer(turn.server.replication.acked_by(offset) as i64);
                }
                Some(Wait::Replicas { disks: Some(disks), .. })
                    if disks.own && !turn.batch.settings.appendonly =>
                {
                    reply.error(&no_aof());
                }
                Some(Wait::Replicas { offset, .. }) => {
                    let (own, replicas) = on_disks(&turn.server.replication, offset);
                    reply_on_disks(&mut reply, own, replicas);
                }
                Some(Wait::Snapshot { .. }) => reply.simple("Background saving started"),
                _ => {}
            }
            // Commands that have arrived meanwhile are run now.
            turn.batch.writes_paused = turn.server.data.are_writes_paused();
            turn.batch.all_paused = turn.server.data.pause.holds_all();
            if conn.input.len() >= MOST_WAITING_BYTES {
                self.unread.insert(token);
            }
            let result = self.run_pending_input(turn, &mut conn);
            if result.is_ok() && conn.waiting.is_some() {
                self.note_waiting(token, &conn);
            }
            self.put_back(turn, token, conn, result);
        }
    }

    /// Replies to clients whose blocking command has reached its timeout, or whose wrong password is answered late.
    pub(super) fn check_timeouts(&mut self, turn: &mut Turn<'_>) {
        let server = turn.server;
        let now_ms = clock::steady_ms();
        while let Some(&(deadline_ms, client)) = self.deadlines.first()
            && deadline_ms <= now_ms
        {
            self.deadlines.pop_first();
            let Some(conn) = turn.state().get_mut(client) else { continue };
            if let Some(Waiting { wait: Wait::LoginFailed, late_reply, .. }) = &mut conn.waiting {
                let reply = std::mem::take(late_reply);
                self.unblock(turn, client, &reply, None);
                continue;
            }
            let Some(waiter) = conn.session.blocked.clone() else { continue };
            // Otherwise, the client has been served, and its reply is in the mailbox.
            if server.data.forget_waiter(&mut conn.session) {
                let reply = node::data::waiters::timeout_reply(conn.session.resp);
                turn.server.data.count_unblocked(&self.executor.stats, &waiter, None);
                self.unblock(turn, client, &reply, None);
            }
        }
    }

    /// Sends the reply to a blocked client, and runs the commands that have arrived meanwhile.
    pub(super) fn unblock(
        &mut self,
        turn: &mut Turn<'_>,
        client: u64,
        reply: &[u8],
        write_offset: Option<u64>,
    ) {
        let Some(token) = turn.state().token_of(client) else { return };
        let Some(mut conn) = turn.state().take(token) else { return };
        self.work_for(&conn.session);
        let wait = self.stop_waiting(turn.server, &mut conn);
        self.waiting.retain(|&other| other != token);
        if let Some(offset) = write_offset {
            conn.session.last_write_offset = offset;
        }
        let start = self.out.len();
        self.out.extend_from_slice(reply);
        self.executor.has_read_keys = true;
        if conn.input.len() >= MOST_WAITING_BYTES || wait.is_some_and(|wait| wait.stops_reading()) {
            self.unread.insert(token);
        }
        settle_reply(&mut conn.session, &mut self.out, start);
        let result = self.run_pending_input(turn, &mut conn);
        if result.is_ok() && conn.waiting.is_some() && !self.waiting.contains(&token) {
            self.note_waiting(token, &conn);
        }
        self.put_back(turn, token, conn, result);
    }

    /// Runs the commands that have arrived while the client was waiting, and sends the replies.
    pub(super) fn run_pending_input(&mut self, turn: &mut Turn<'_>, conn: &mut Conn) -> Result<(), Closed> {
        let input = std::mem::take(&mut conn.input);
        let used = self.run_input(turn, conn, &input)?;
        conn.keep_incomplete(&input[used..]);
        if conn.master.is_some() {
            turn.server.replication.received(conn.unread_bytes());
        }
        self.send(turn, conn)
    }
}

fn wait_is_over(server: &Server, wait: &Wait) -> bool {
    match wait {
        Wait::Replicas { replicas, offset, deadline_ms, disks } => {
            let enough = match disks {
                None => server.replication.acked_by(*offset) >= *replicas,
                Some(disks) => {
                    let (own, others) = on_disks(&server.replication, *offset);
                    let is_impossible = disks.own && !server.settings().appendonly;
                    is_impossible || others >= *replicas && own >= usize::from(disks.own)
                }
            };
            enough || deadline_ms.is_some_and(|deadline_ms| clock::steady_ms() >= deadline_ms)
        }
        Wait::Snapshot { taken } => {
            // A save that has failed does not begin.
            server.disk.snapshots.taken() > *taken || !server.disk.saves.saving.load(Relaxed)
        }
        Wait::Unpaused => !server.data.are_writes_paused(),
        Wait::Keys | Wait::Exclusive | Wait::Delayed | Wait::LoginFailed => false,
    }
}
