//! A connection: its socket, its session and its buffers.
//!
//! An idle connection has no buffers, because IO goes through its thread's buffers. Only incomplete commands and unsent
//! replies are copied into the connection.

mod input;
mod output;
mod waiting;

pub use waiting::WaitState;

use crate::large_arguments::IncomingLargeArguments;
use crate::master_link::MasterLink;
use crate::uncommitted::UncommittedOutput;
use crate::{AddressPermit, OutputBuffer, ReplicaFeed, Session, SessionFlags, SharedLink};
use os::Socket;
use protocol::link::CloseKind;
use protocol::request::RequestParser;
use std::io;
use std::sync::Arc;

/// The minimum capacity of a thread's buffer for replies.
pub const REPLIES_BYTES: usize = 64 * 1024;

/// Replies up to this size do not count toward output buffer limits. This matches Redis, where each client has a fixed
/// buffer of this size.
pub const SMALL_REPLIES_BYTES: usize = 16 * 1024;

/// Transferring this many bytes takes about as long as a simple command.
const BYTES_PER_COMMAND: u64 = 1024;

pub struct Conn {
    socket: Socket,
    pub(crate) session: Box<Session>,
    /// The connection's index in its thread's [`ConnectionTable`](crate::ConnectionTable). Reused after it closes.
    pub(crate) token: usize,
    /// The query buffer: input that has been read but not yet executed.
    pub(crate) input: Vec<u8>,
    /// Whether a pipeline was interrupted for other work. If so, the commands in `input` must run before the socket is
    /// read again.
    is_interrupted: bool,
    /// The parser state for the incomplete command at the start of `input`.
    pub(crate) progress: Option<Box<RequestParser>>,
    /// The large arguments of the first buffered command, which are stored outside `input`.
    pub(crate) large: Option<Box<IncomingLargeArguments>>,
    /// The output buffer: replies waiting for the socket to become writable, for an AOF write, or for replica
    /// acknowledgments.
    pub(crate) output: OutputBuffer,
    /// The write log offset that the AOF must reach before `output` can be sent, or 0 if the output is not waiting for
    /// the AOF.
    held_until: u64,
    /// How much of `output` was there before it had to wait for the AOF.
    bytes_before_hold: usize,
    uncommitted: UncommittedOutput,
    /// Set while the client waits for something other than its socket.
    waiting: Option<WaitState>,
    peer: PeerRole,
    /// The time when the output buffer exceeded its soft limit.
    soft_limit_since_ms: Option<i64>,
    /// The bytes currently charged to this connection in [`ClientMemory`](crate::memory::ClientMemory).
    pub(crate) counted_bytes: u64,
    /// Counts this connection against its address. `None` for Unix sockets and outgoing connections.
    _address_count: Option<AddressPermit>,
    /// Whether the client has closed or half-closed the connection. The socket may still contain unread input.
    peer_closed: bool,
    /// [`CloseKind::Closed`] once a read or write has shown that the peer closed the connection gracefully.
    end: CloseKind,
    /// The connection is marked for closing: no more commands run, and nothing more is sent.
    is_closing: bool,
    /// Whether the connection was moved here from another IO thread.
    pub(crate) has_moved: bool,
    /// The part of [`Conn::work`] that no longer counts as recent. `age_work` adds half of the remainder every second.
    old_work: u64,
}

/// The kind of peer on a connection. The only possible transition is from `Client` to `Replica`.
enum PeerRole {
    Client,
    Replica(Arc<ReplicaFeed>),
    Master(Box<MasterLink>, Arc<SharedLink>),
}

impl Conn {
    reader!(socket: &Socket);
    reader!(session: &Session);
    reader!(token: usize);
    reader!(counted_bytes: u64);
    reader!(peer_closed: bool);
    reader!(end: CloseKind);
    reader!(is_closing: bool);

    pub(crate) fn new(socket: Socket, session: Session) -> Conn {
        Conn {
            socket,
            session: Box::new(session),
            token: usize::MAX,
            input: Vec::new(),
            is_interrupted: false,
            progress: None,
            large: None,
            output: OutputBuffer::default(),
            held_until: 0,
            bytes_before_hold: 0,
            uncommitted: UncommittedOutput::default(),
            waiting: None,
            peer: PeerRole::Client,
            soft_limit_since_ms: None,
            counted_bytes: 0,
            _address_count: None,
            peer_closed: false,
            end: CloseKind::Broken,
            is_closing: false,
            has_moved: false,
            old_work: 0,
        }
    }

    pub fn accepted(socket: Socket, session: Session, address_count: Option<AddressPermit>) -> Conn {
        Conn { _address_count: address_count, ..Conn::new(socket, session) }
    }

    /// Creates the connection to the master.
    pub fn to_master(socket: Socket, mut session: Session, link: Arc<SharedLink>) -> Conn {
        session.flags = SessionFlags::MASTER | SessionFlags::AUTHENTICATED;
        Conn { peer: PeerRole::Master(Box::default(), link), ..Conn::new(socket, session) }
    }

    /// Turns the client into a replica. From now on, `feed` writes to the socket.
    pub fn become_replica(&mut self, feed: Arc<ReplicaFeed>) {
        debug_assert!(!self.is_master(), "the master becomes a replica");
        self.session.flags.insert(SessionFlags::REPLICA);
        self.peer = PeerRole::Replica(feed);
    }

    /// Returns the outgoing replication stream, if the peer is a replica.
    #[inline]
    pub fn feed(&self) -> Option<&ReplicaFeed> {
        if let PeerRole::Replica(feed) = &self.peer { Some(feed) } else { None }
    }

    #[inline]
    pub fn is_master(&self) -> bool {
        matches!(self.peer, PeerRole::Master(..))
    }

    #[inline]
    pub fn master_link(&mut self) -> Option<(&mut MasterLink, &Session)> {
        if let PeerRole::Master(link, _) = &mut self.peer { Some((link, &self.session)) } else { None }
    }

    /// Returns the state that is shared with the `replication` thread, if the peer is the master.
    #[inline]
    pub fn shared_link(&self) -> Option<&Arc<SharedLink>> {
        if let PeerRole::Master(_, link) = &self.peer { Some(link) } else { None }
    }

    /// Prepares to close the connection, and returns whether it may close now. The link to the master stops reading, but
    /// stays open until its reported writes are applied.
    #[inline]
    pub fn prepare_close(&self) -> bool {
        self.is_closing || self.shared_link().is_none_or(|link| link.end())
    }

    #[inline]
    pub fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    /// Returns the socket for registration with the poller.
    pub fn source(&mut self) -> &mut dyn mio::event::Source {
        self.socket.source()
    }

    /// Resets the idle timer.
    #[inline]
    pub fn note_use(&mut self, now_ms: i64) {
        self.session.last_used_ms = now_ms;
    }

    /// Marks the connection to be closed when its IO thread next serves it. No more commands run, and no more output is
    /// sent.
    pub fn close_asap(&mut self) {
        self.is_closing = true;
    }

    /// Like [`Conn::close_asap`], but also frees the buffers immediately.
    pub fn abort(&mut self) {
        self.close_asap();
        (self.input, self.large, self.output) = Default::default();
    }

    /// Records that the peer has closed its side. `end` says how, if known.
    pub fn note_peer_closed(&mut self, end: Option<CloseKind>) {
        (self.peer_closed, self.end) = (true, end.unwrap_or(self.end));
    }

    /// Discards the output after a failed write. The commands that were read can still run.
    pub fn abandon_output(&mut self) {
        // Shut down the socket. If a later write succeeded, the client would mistake those replies for the discarded
        // ones.
        self.socket.shutdown();
        (self.peer_closed, self.output) = (true, OutputBuffer::default());
    }

    /// Whether the server may close the connection gracefully. If not, the connection must be dropped, which sends a
    /// TCP reset.
    pub fn may_close_gracefully(&self) -> bool {
        !self.session.is(SessionFlags::RESET_ON_CLOSE)
    }

    /// Gracefully shuts down the sending side, if that is allowed.
    pub fn end_output(&mut self) {
        if self.may_close_gracefully() {
            self.socket.end_output();
        }
    }

    /// Records why a write failed. EPIPE means that the peer closed gracefully; a bare reset causes ECONNRESET.
    pub fn note_write_error(&mut self, error: &io::Error) {
        if error.kind() == io::ErrorKind::BrokenPipe {
            self.end = CloseKind::Closed;
        }
    }

    /// Whether this connection can be moved to another IO thread. The connection to the master stays on the first IO
    /// thread.
    pub fn is_movable(&self) -> bool {
        !self.is_master() && !self.is_closing
    }

    /// Estimates the total work done for this client. The unit is one simple command, or about a microsecond.
    fn work(&self) -> u64 {
        let totals = &self.session.totals;
        totals.commands + totals.slow_micros + (totals.in_bytes + totals.out_bytes) / BYTES_PER_COMMAND
    }

    /// Estimates the work done for this client in the last few seconds, in units of one simple command.
    pub fn recent_work(&self) -> u64 {
        self.work().saturating_sub(self.old_work)
    }

    /// Halves the recent work. Must be called once a second.
    pub fn age_work(&mut self) {
        self.old_work += self.recent_work().div_ceil(2);
    }

    /// Frees the sent part of a long reply and, if `is_idle`, all spare buffer capacity.
    pub fn shrink(&mut self, is_idle: bool) {
        self.output.trim();
        if is_idle {
            self.input.shrink_to_fit();
            if let Some(large) = &mut self.large {
                large.shrink();
            }
            self.output.shrink_to_fit();
            self.uncommitted.shrink_to_fit();
        }
    }
}
