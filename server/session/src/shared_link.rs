//! The part of a replica's link to its master that two threads share. IO thread 0 applies the stream. While it is held
//! up, the `replication` thread *reads ahead* into a buffer, and reports the received offset to the master.
//!
//! ```text
//!  stream ── applied ──┬── with IO thread 0 ──┬──────── in the buffer ────────┬── in the socket
//!                  processed                             ▲                received
//!                                                    reported
//! ```
//!
//! The master may confirm writes to its clients up to the reported offset.
//!
//! **Invariant:** reported bytes are applied before the link ends or the role changes, even during a pause.
//!
//! Both threads have a handle to the socket. They use it only through this type, which keeps the bytes in order.

use os::work_memory::{MemoryCharge, QUEUED};
use os::{Socket, write_some};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use transport::ReadOutcome;

/// The size limit of the buffer.
const BUFFER_BYTES: usize = 64 << 20;
/// The size of one read into the buffer, and the capacity that an empty buffer may keep.
const PIECE_BYTES: usize = 32 * 1024;
/// How long a requested role change holds back reports, unless the request is repeated.
const REQUEST_MS: i64 = 1000;

pub struct SharedLink(Mutex<SharedLinkInner>);

struct SharedLinkInner {
    buffer: VecDeque<u8>,
    /// Keeps the buffer from causing evictions.
    charge: MemoryCharge,
    received: u64,
    processed: u64,
    reported: u64,
    /// Whether the socket may have data that no event will report.
    may_have_more: bool,
    /// The socket has ended, or must not be read anymore.
    is_ended: bool,
    /// Whether the master understands REPLCONF RECEIVED.
    takes_reports: bool,
    is_reading_ahead: bool,
    /// IO thread 0 has a long backlog of reported writes, which must not grow.
    is_backlogged: bool,
    role_change: RoleChange,
    /// Acknowledgments, each with the offset that the AOF must reach before it is sent.
    held: VecDeque<(u64, Vec<u8>)>,
    /// Output that the socket has not accepted yet.
    unsent: Vec<u8>,
}

/// Only processed bytes are reported in any state but `None`.
///
/// ```text
///  None ─▶ Requested ── the writes are applied ──▶ Allowed ── the exclusive access has ended ──▶ None
///              ╰── not repeated in time ──▶ None
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RoleChange {
    None,
    Requested { until_ms: i64 },
    Allowed,
}

/// The state of a [`SharedLink`] at one moment.
#[derive(Clone, Copy, Debug)]
pub struct SharedLinkStatus {
    /// The offset after the last byte that was read from the socket.
    pub received: u64,
    /// The offset up to which every complete command has run.
    pub processed: u64,
    /// The highest offset that was reported to the master.
    pub reported: u64,
    pub buffered_bytes: u64,
    /// Whether more can be read even if the socket is not readable, as from a TLS session.
    pub may_have_more: bool,
    pub is_ended: bool,
    /// Whether reported writes must be applied now, even during a pause.
    pub must_apply: bool,
}

impl SharedLinkStatus {
    /// Whether reported writes are still to be applied.
    pub fn has_reported_writes(&self) -> bool {
        self.reported > self.processed
    }

    /// Whether reading ahead can continue.
    pub fn has_room(&self) -> bool {
        !self.is_ended && self.buffered_bytes < BUFFER_BYTES as u64
    }

    /// Whether IO thread 0 has read bytes whose commands have not finished.
    pub fn has_unprocessed_input(&self) -> bool {
        self.received - self.buffered_bytes > self.processed
    }
}

impl SharedLink {
    /// Creates the state of a stream that continues at `offset`. `input` is the part that has already been read.
    pub fn new(offset: u64, input: Vec<u8>, takes_reports: bool) -> SharedLink {
        SharedLink(Mutex::new(SharedLinkInner {
            charge: QUEUED.charge(input.capacity()),
            received: offset + input.len() as u64,
            buffer: input.into(),
            processed: offset,
            reported: offset,
            may_have_more: false,
            is_ended: false,
            takes_reports,
            is_reading_ahead: false,
            is_backlogged: false,
            role_change: RoleChange::None,
            held: VecDeque::new(),
            unsent: Vec::new(),
        }))
    }

    pub fn status(&self) -> SharedLinkStatus {
        self.0.lock().status()
    }

    /// Lets reports continue if no role change is pending, and returns the status.
    ///
    /// Requires: IO thread 0 is starting a batch, so no thread has exclusive access.
    pub fn begin_batch(&self, now_ms: impl FnOnce() -> i64) -> SharedLinkStatus {
        let mut link = self.0.lock();
        if !matches!(link.role_change, RoleChange::Requested { until_ms } if now_ms() < until_ms) {
            link.role_change = RoleChange::None;
        }
        link.status()
    }

    /// Stops reporting unapplied writes, and has the reported ones applied. Returns whether they all are.
    pub fn request_role_change(&self, now_ms: i64) -> bool {
        let mut link = self.0.lock();
        link.role_change = RoleChange::Requested { until_ms: now_ms + REQUEST_MS };
        !link.status().has_reported_writes()
    }

    /// Withdraws [`SharedLink::request_role_change`] as soon as the current exclusive access ends.
    pub fn allow_role_change(&self, _: threads::ExclusiveProof<'_>) {
        self.0.lock().role_change = RoleChange::Allowed;
    }

    /// Stops reading from the socket for good. Returns whether the connection may close now. If not, IO thread 0 closes
    /// it after applying the buffer.
    pub fn end(&self) -> bool {
        let mut link = self.0.lock();
        link.is_ended = true;
        !link.status().has_reported_writes()
    }

    /// Records that IO thread 0 has run every complete command that it has read.
    pub fn note_processed(&self) {
        let mut link = self.0.lock();
        link.processed = link.received - link.buffer.len() as u64;
    }

    pub fn set_reading_ahead(&self, is_reading_ahead: bool) {
        self.0.lock().is_reading_ahead = is_reading_ahead;
    }

    pub fn set_backlogged(&self, is_backlogged: bool) {
        self.0.lock().is_backlogged = is_backlogged;
    }

    /// Makes the next output wait until the socket has been read empty.
    pub fn expect_input(&self) {
        self.0.lock().may_have_more = true;
    }

    /// Moves the available data from the socket to the buffer, as far as it fits.
    pub fn read_ahead(&self, socket: &mut Socket) {
        // Lock for each piece, so that IO thread 0 can take data in between.
        while self.0.lock().read_piece(socket) {}
    }

    /// Reports the received offset if the link is being read ahead. With `is_applying`, also tells the master that
    /// one of its writes is running.
    pub fn report_received(&self, socket: &mut Socket, is_applying: bool) {
        let mut link = self.0.lock();
        if link.is_reading_ahead {
            let may_add = link.role_change == RoleChange::None && !link.is_backlogged;
            let offset = if may_add { link.received } else { link.processed };
            link.report(socket, offset, is_applying);
        }
    }

    /// Reads the next bytes of the stream.
    pub(crate) fn read(&self, socket: &mut Socket, into: &mut [u8]) -> io::Result<ReadOutcome> {
        let mut link = self.0.lock();
        if link.buffer.is_empty() {
            let read =
                if link.is_ended { Ok(ReadOutcome { bytes: 0, more: false }) } else { socket.receive(into) };
            return link.note_read(read);
        }
        let bytes = link.buffer.read(into)?;
        if link.buffer.is_empty() && link.buffer.capacity() > PIECE_BYTES {
            link.buffer = VecDeque::new();
            link.charge.set(0);
        }
        Ok(ReadOutcome { bytes, more: true })
    }

    /// Lets `read` take the next bytes of the stream from the socket. Returns `None` if they are not there.
    pub(crate) fn read_in_place(
        &self,
        read: impl FnOnce() -> Option<io::Result<ReadOutcome>>,
    ) -> Option<io::Result<ReadOutcome>> {
        let mut link = self.0.lock();
        (link.buffer.is_empty() && !link.is_ended).then(read)?.map(|read| link.note_read(read))
    }

    /// Queues `acks` until the AOF has reached `offset`, and sends those that need not wait. Returns the offset that the
    /// next one waits for. `may_read` allows reading the socket empty first.
    pub(crate) fn acknowledge(
        &self,
        socket: &mut Socket,
        (offset, acks): (u64, Vec<u8>),
        may_read: bool,
        awaits_disk: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let link = &mut *self.0.lock();
        if !acks.is_empty() {
            link.held.push_back((offset, acks));
        }
        while let Some((_, acks)) = link.held.pop_front_if(|(offset, _)| !awaits_disk(*offset)) {
            link.unsent.extend_from_slice(&acks);
        }
        if !link.unsent.is_empty() || socket.has_unsent() {
            // If the master has crashed, its kernel keeps delivering writes, but discards them as soon as any data
            // arrives.
            while may_read && link.may_have_more && link.read_piece(socket) {}
            link.flush(socket);
        }
        let awaited = link.held.front()?.0;
        link.report(socket, link.processed, false);
        Some(awaited)
    }
}

impl SharedLinkInner {
    fn status(&self) -> SharedLinkStatus {
        let is_awaited = self.is_ended || self.role_change != RoleChange::None;
        SharedLinkStatus {
            received: self.received,
            processed: self.processed,
            reported: self.reported,
            buffered_bytes: self.buffer.len() as u64,
            may_have_more: self.may_have_more,
            is_ended: self.is_ended,
            must_apply: is_awaited && self.reported > self.processed,
        }
    }

    fn note_read(&mut self, read: io::Result<ReadOutcome>) -> io::Result<ReadOutcome> {
        self.may_have_more = match &read {
            Ok(read) if read.bytes > 0 => {
                self.received += read.bytes as u64;
                read.more
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => false,
            Err(error) if error.kind() == ErrorKind::Interrupted => true,
            _ => {
                self.is_ended = true;
                false
            }
        };
        read
    }

    /// Reads once from the socket into the buffer. Returns whether to read again.
    fn read_piece(&mut self, socket: &mut Socket) -> bool {
        if !self.status().has_room() {
            return false;
        }
        let mut piece = [0; PIECE_BYTES];
        let piece = &mut piece[..PIECE_BYTES.min(BUFFER_BYTES - self.buffer.len())];
        if let Ok(ReadOutcome { bytes, .. }) = self.note_read(socket.receive(piece)) {
            // Grow to a power of two, so that the capacity stays within the limit too.
            let len = self.buffer.len();
            self.buffer.reserve_exact((len + bytes).next_power_of_two() - len);
            self.buffer.extend(&piece[..bytes]);
            self.charge.set(self.buffer.capacity());
        }
        self.may_have_more
    }

    /// Reports `offset`, unless the master knows it already, or is not reading.
    fn report(&mut self, socket: &mut Socket, offset: u64, is_applying: bool) {
        let is_news = offset > self.reported || is_applying;
        if !is_news || !self.takes_reports || self.is_ended {
            return;
        }
        self.flush(socket);
        if !self.unsent.is_empty() {
            return;
        }
        self.reported = self.reported.max(offset);
        let mut digits = itoa::Buffer::new();
        let words = ["REPLCONF", "RECEIVED", digits.format(self.reported), "APPLYING", "1"];
        let words = &words[..if is_applying { 5 } else { 3 }];
        protocol::reply::write_command(&mut self.unsent, words.iter().map(|word| word.as_bytes()));
        self.flush(socket);
    }

    fn flush(&mut self, socket: &mut Socket) {
        // Discard the output after an error. A read reports the failure, after the data that has already arrived.
        let written = socket.flush().and_then(|()| write_some(socket, &self.unsent));
        self.unsent.drain(..written.unwrap_or(self.unsent.len()));
        self.unsent.shrink_to(PIECE_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::net::UnixStream;

    /// A link whose stream continues at offset 100.
    struct Pair {
        link: SharedLink,
        socket: Socket,
        master: UnixStream,
    }

    impl Pair {
        fn new(input: &str, takes_reports: bool) -> Pair {
            let (socket, master) = UnixStream::pair().expect("two sockets");
            let link = SharedLink::new(100, input.into(), takes_reports);
            link.set_reading_ahead(true);
            Pair { link, socket: Socket::Unix(socket), master }
        }

        /// Sends `stream`, and lets the replica read it ahead. Returns what the replica sends.
        fn receive(&mut self, stream: &str) -> String {
            self.master.write_all(stream.as_bytes()).expect("room in the socket");
            self.link.read_ahead(&mut self.socket);
            self.link.report_received(&mut self.socket, false);
            self.output()
        }

        /// Returns the words that the replica has sent.
        fn output(&mut self) -> String {
            let mut bytes = Vec::new();
            let _ = self.master.read_to_end(&mut bytes);
            let text = String::from_utf8(bytes).expect("text");
            Vec::from_iter(text.lines().filter(|line| !line.starts_with(['*', '$']))).join(" ")
        }

        /// Reads and processes all that is available, like IO thread 0.
        fn apply(&mut self) -> String {
            let (mut all, mut piece) = (Vec::new(), [0; 1024]);
            while let Ok(ReadOutcome { bytes: bytes @ 1.., .. }) =
                self.link.read(&mut self.socket, &mut piece)
            {
                all.extend_from_slice(&piece[..bytes]);
            }
            self.link.note_processed();
            String::from_utf8(all).expect("text")
        }

        fn acknowledge(&mut self, offset: u64, ack: &str, on_disk: u64) -> Option<u64> {
            self.link.acknowledge(&mut self.socket, (offset, ack.into()), true, |offset| offset > on_disk)
        }
    }

    #[test]
    fn the_stream_keeps_its_order_whichever_thread_reads_it() {
        let mut pair = Pair::new("ab", true);
        assert_eq!(pair.receive("cd"), "REPLCONF RECEIVED 104");
        assert_eq!(pair.receive(""), "");
        pair.master.write_all(b"ef").expect("room in the socket");
        assert!(pair.link.read_in_place(|| unreachable!()).is_none());
        assert_eq!(pair.apply(), "abcdef");
        assert_eq!(pair.receive("g"), "REPLCONF RECEIVED 107");
    }

    #[test]
    fn a_master_without_the_capability_gets_no_report() {
        let mut pair = Pair::new("", false);
        assert_eq!(pair.receive("abc"), "");
        assert!(pair.link.end());
    }

    #[test]
    fn a_link_ends_only_after_its_reported_writes_are_applied() {
        let mut pair = Pair::new("", true);
        pair.receive("abc");
        assert!(!pair.link.status().must_apply && !pair.link.end() && pair.link.status().must_apply);
        assert_eq!(pair.receive("def"), "");
        assert_eq!(pair.apply(), "abc");
        assert!(pair.link.end() && !pair.link.status().must_apply);
    }

    #[test]
    fn a_requested_role_change_stops_reports_until_it_is_abandoned() {
        let mut pair = Pair::new("", true);
        pair.receive("abc");
        assert!(!pair.link.request_role_change(0) && pair.link.begin_batch(|| 0).must_apply);
        pair.apply();
        assert_eq!(pair.receive("def"), "");
        assert!(pair.link.request_role_change(0));
        pair.link.begin_batch(|| REQUEST_MS - 1);
        assert_eq!(pair.receive(""), "");
        pair.link.begin_batch(|| REQUEST_MS);
        assert_eq!(pair.receive(""), "REPLCONF RECEIVED 106");
    }

    #[test]
    fn a_backlogged_replica_only_says_that_it_is_applying() {
        let mut pair = Pair::new("", true);
        pair.link.set_backlogged(true);
        assert_eq!(pair.receive("abc"), "");
        pair.link.report_received(&mut pair.socket, true);
        assert_eq!(pair.output(), "REPLCONF RECEIVED 100 APPLYING 1");
    }

    #[test]
    fn the_buffer_has_a_limit() {
        let mut pair = Pair::new("odd", true);
        while write_some(&mut pair.master, &[b'x'; 50_000]).expect("a connection") > 0 {
            pair.link.read_ahead(&mut pair.socket);
        }
        assert_eq!(pair.receive(""), format!("REPLCONF RECEIVED {}", 100 + BUFFER_BYTES));
        assert_eq!(pair.link.0.lock().charge.bytes(), BUFFER_BYTES);
        assert!(pair.apply().len() > BUFFER_BYTES);
        assert_eq!(pair.link.0.lock().charge.bytes(), 0);
    }

    #[test]
    fn each_acknowledgment_waits_only_for_its_own_sync() {
        let mut pair = Pair::new("abc", true);
        pair.apply();
        assert_eq!(pair.acknowledge(101, "first\n", 100), Some(101));
        assert_eq!(pair.output(), "REPLCONF RECEIVED 103");
        assert_eq!(pair.acknowledge(103, "second\n", 101), Some(103));
        assert_eq!(pair.output(), "first");
        assert_eq!((pair.acknowledge(0, "", 103), pair.output()), (None, "second".to_owned()));
    }

    #[test]
    fn the_socket_is_read_empty_before_an_acknowledgment() {
        let mut pair = Pair::new("", false);
        pair.master.write_all(&[b'x'; 5000]).expect("room in the socket");
        pair.link.read(&mut pair.socket, &mut [0; 1000]).expect("data");
        pair.acknowledge(0, "ack\n", 0);
        assert_eq!((pair.link.status().buffered_bytes, pair.output()), (4000, "ack".to_owned()));
    }
}
