//! Connections to the master and to replicas.

use super::{Ready, Turn};
use crate::net::IoThread;
use node::client::Conn;
use node::os::clock;
use node::server::Server;
use protocol::Argv;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The longest time for which [`IoThread::catch_up`] makes clients wait.
const MAX_CATCH_UP: Duration = Duration::from_millis(100);

impl IoThread {
    /// Continues to read from the master, for as long as the clients of this batch took. With one read per batch, a
    /// replica with many or slow readers would fall behind.
    pub(super) fn catch_up(&mut self, turn: &mut Turn<'_>, link: usize, clients_took: Duration) {
        let begin = clock::monotonic();
        while begin.elapsed() < clients_took.min(MAX_CATCH_UP) && self.unread.remove(&link) {
            self.serve(turn, link, Ready::READABLE);
        }
    }

    /// Sends the write log to all replicas. This must happen before the replies to writes.
    pub(super) fn feed_replicas(&self, turn: &Turn<'_>) {
        let server = turn.server;
        if server.replication.has_replicas() {
            server.replication.feed(
                &server.data.log,
                &turn.batch.settings,
                turn.batch.now_ms,
                &self.executor.stats,
            );
        }
    }

    /// Appends commands of the master's stream unchanged to the log, for the AOF and the replicas of this
    /// node.
    #[inline]
    pub(super) fn applied(&mut self, server: &Server, conn: &mut Conn, bytes: &[u8]) {
        if let Some(master) = &mut conn.master {
            let (db, in_transaction) = (conn.session.db, conn.session.multi.is_some());
            let large = self.executor.large_arguments();
            server.replication.applied(&server.data.log, master, bytes, large, db, in_transaction);
            // A master gets no replies, except those it has asked for.
            if !std::mem::take(&mut master.reply_wanted) {
                self.out.clear();
            }
        }
    }

    /// Handles a reply to the master or a replica, which must not get any. It begins at `start`. An error
    /// means that the datasets may differ from now on.
    #[cold]
    pub(super) fn check_unwanted_reply(
        &mut self,
        server: &Server,
        conn: &mut Conn,
        argv: Argv<'_>,
        start: usize,
    ) {
        let (us, them) = if conn.master.is_some() { ("replica", "master") } else { ("master", "replica") };
        let name = conn.session.last_command.map_or_else(
            || String::from_utf8_lossy(argv.name()).to_ascii_lowercase(),
            |command| command.full_name.to_string(),
        );
        if self.out[start] == b'-' {
            let line = self.out[start + 1..].split(|b| *b == b'\r').next().unwrap_or_default();
            server.stats.unexpected_errors.fetch_add(1, Relaxed);
            node::os::log::warning(&format!(
                "== CRITICAL == This {us} is sending an error to its {them}: '{}' after processing the command '{name}'",
                String::from_utf8_lossy(line),
            ));
        }
        if conn.feed.is_some() {
            node::os::log::warning(&format!(
                "Replica generated a reply to command '{name}', disconnecting it: id={} addr={}",
                conn.session.id, conn.session.peer
            ));
            self.out.truncate(start);
            conn.close_asap = true;
        }
    }
}
