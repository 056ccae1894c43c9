//! Reads input from client sockets.

use super::ConnectionClosed;
use super::guard::BatchGuard;
use super::lookahead::LookaheadQueue;
use protocol::link::CloseKind;
use protocol::request::RequestParser;
use session::{Conn, SessionFlags};
use stats::ThreadStats;
use std::collections::BTreeSet;
use std::io;
use transport::ReadOutcome;

/// The maximum size of one read from a socket.
const READ_BYTES: usize = 64 * 1024;
/// Reading from a waiting client is suspended once this much input is buffered.
const MOST_WAITING_BYTES: usize = 1 << 20;

/// A thread's read buffer and parser, and its connections with pending input.
#[derive(Default)]
pub(super) struct InputReader {
    pub buffer: Box<[u8]>,
    /// The thread's reusable parser, or `None` while it is in use.
    parser: Option<Box<InputParser>>,
    /// Tokens of connections with an interrupted pipeline, or whose sockets may have more data. The next batch serves
    /// these connections anyway, so readable events for them are ignored.
    pub unread: BTreeSet<usize>,
}

/// The parser state for one connection's input.
#[derive(Default)]
pub(super) struct InputParser {
    pub progress: RequestParser,
    pub ahead: LookaheadQueue,
}

impl InputReader {
    /// Returns the read buffer, allocating it on first use.
    #[inline]
    pub(super) fn room(&mut self) -> &mut [u8] {
        if self.buffer.is_empty() {
            self.buffer = vec![0; READ_BYTES].into();
        }
        &mut self.buffer
    }

    /// Reads once from the socket, and returns the number of new bytes in `buffer`. If the connection already has
    /// buffered input, appends the bytes there instead and returns 0.
    #[inline]
    pub(super) fn receive(
        &mut self,
        conn: &mut Conn,
        stats: &ThreadStats,
        guard: &BatchGuard<'_>,
    ) -> Result<usize, ConnectionClosed> {
        let large = conn.receive_large();
        let is_in_place = large.is_some();
        let ReadOutcome { bytes, more } = match large.unwrap_or_else(|| conn.receive(self.room())) {
            Ok(received) if received.bytes > 0 => received,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(0),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.unread.insert(conn.token());
                return Ok(0);
            }
            ended => {
                conn.note_peer_closed(Some(if ended.is_ok() {
                    CloseKind::Closed
                } else {
                    CloseKind::Broken
                }));
                return Err(ConnectionClosed);
            }
        };
        // Schedule another read: events are edge-triggered, so no event will report the remaining data or EOF.
        if more || conn.peer_closed() {
            self.unread.insert(conn.token());
        }
        let counter = if conn.is_master() { &stats.repl_in_bytes } else { &stats.net_in_bytes };
        counter.add(bytes as u64);
        stats.reads.add(1);
        if guard.server.gate.threads() > 1 {
            stats.threaded_reads.add(1);
        }
        conn.note_received(bytes, guard.batch.real_ms);
        guard.server.data.limits().note_input(bytes as u64);
        if conn.input().is_empty() {
            return Ok(bytes);
        }
        if !is_in_place {
            conn.keep(&self.buffer[..bytes]);
        }
        Ok(0)
    }

    /// Takes the thread's parser, and restores its state if the connection has a partially parsed command.
    #[inline]
    pub(super) fn begin_parsing(&mut self, conn: &mut Conn) -> Box<InputParser> {
        let mut parser = self.parser.take().unwrap_or_default();
        parser.ahead.clear();
        if let Some(progress) = conn.resume_parsing() {
            parser.progress = *progress;
        }
        parser
    }

    /// Puts the parser back for reuse. The state of a partially parsed command is saved in the connection.
    #[inline]
    pub(super) fn end_parsing(&mut self, conn: &mut Conn, mut parser: Box<InputParser>) {
        if parser.progress.is_fresh() || conn.session().is(SessionFlags::CLOSE_AFTER_REPLY) {
            parser.progress.reset();
            parser.progress.give_back_room();
        } else {
            conn.suspend_parsing(std::mem::take(&mut parser.progress));
        }
        self.parser = Some(parser);
    }
}

/// Whether reading from a waiting client, such as one blocked in BLPOP, is suspended until its wait ends.
#[inline]
pub(super) fn is_suspended(conn: &Conn) -> bool {
    let has_sent_much = || conn.input().len() >= MOST_WAITING_BYTES;
    conn.wait().is_some_and(|wait| {
        wait.stops_reading() || has_sent_much() || conn.peer_closed() && wait.is_for_search()
    })
}
