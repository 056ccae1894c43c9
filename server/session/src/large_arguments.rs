//! Arguments of 32 KB or more. Each is received into its own allocation, which the command shares with the keyspace and
//! the write log, so a large value is never copied.
//!
//! ```text
//!  socket ──▶ PartialArgument ──▶ LargeArgument ──┬──▶ Argv, for the command's handler
//!                                                 ├──▶ keyspace, if the handler stores it as a string
//!                                                 └──▶ write log ──▶ AOF, replicas
//! ```
//!
//! The rest of the request stays in the connection's query buffer, with the large arguments' contents left out.

use keyspace::SharedObject;
use keyspace::object::Object;
use protocol::args::{ArgRange, LargeArgumentSource, large_range};
use rustix::buffer::spare_capacity;
use std::io;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use transport::ReadOutcome;
use write_log::{RangeHandling, SharedBytes};

/// The minimum length of a large argument, as in Redis.
pub(crate) const LARGE_ARGUMENT_BYTES: usize = 32 * 1024;
/// The maximum allocation based only on the length in the RESP header, since the client may never send that much. Once
/// it fills up, the buffer grows directly to the full length, because incremental growth can use twice the memory.
const AHEAD_BYTES: usize = 1 << 20;
/// The buffer also grows to the full length once `1 / FULL_ALLOCATION_DIVISOR` of the argument has arrived, while there
/// is still little to copy.
const FULL_ALLOCATION_DIVISOR: usize = 256;

/// An argument that has arrived completely.
#[derive(Clone)]
pub(crate) struct LargeArgument {
    /// The argument as a string object, which the keyspace can store without copying.
    object: SharedObject,
    /// The offset in the buffered request where this argument's contents belong.
    at: usize,
}

impl AsRef<[u8]> for LargeArgument {
    fn as_ref(&self) -> &[u8] {
        self.object.as_contiguous().expect("an argument is a string")
    }
}

/// The large arguments of one command, or of a transaction's commands.
#[derive(Default)]
pub struct LargeArguments {
    arguments: Vec<LargeArgument>,
    total_bytes: usize,
    /// The index at which the next lookup starts. Commands read their arguments in order, so it usually matches.
    next: AtomicUsize,
}

impl Clone for LargeArguments {
    fn clone(&self) -> LargeArguments {
        let arguments = self.arguments.clone();
        LargeArguments { arguments, total_bytes: self.total_bytes, next: AtomicUsize::new(0) }
    }
}

impl LargeArgumentSource for LargeArguments {
    fn bytes(&self, index: usize) -> &[u8] {
        self.arguments[index].as_ref()
    }
}

impl LargeArguments {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.arguments.is_empty()
    }

    /// Returns the total size of the arguments in bytes.
    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    /// Returns the last argument's size if its request offset is `at`, and 0 otherwise.
    pub(crate) fn bytes_at(&self, at: usize) -> usize {
        self.arguments.last().filter(|last| last.at == at).map_or(0, |last| last.as_ref().len())
    }

    fn push(&mut self, argument: LargeArgument) {
        self.total_bytes += argument.as_ref().len();
        self.arguments.push(argument);
    }

    /// Returns the shared value that backs `argument`, if any. Compares by address, not by contents.
    #[cold]
    pub fn object(&self, argument: &[u8]) -> Option<SharedObject> {
        let index = self.position(argument)?;
        Some(self.arguments[index].object.clone())
    }

    /// Returns a shared handle to `argument` for the write log, or `None` if it is not one of these arguments.
    pub fn shared(&self, argument: &[u8]) -> Option<SharedBytes> {
        let index = self.position(argument)?;
        Some(Box::new(self.arguments[index].clone()))
    }

    /// Appends `argument` of a queued command if it is one of the large arguments in `others`. Returns its new index.
    pub fn adopt(&mut self, others: &LargeArguments, argument: &[u8]) -> Option<usize> {
        let index = others.position(argument)?;
        self.push(others.arguments[index].clone());
        Some(self.arguments.len() - 1)
    }

    fn position(&self, argument: &[u8]) -> Option<usize> {
        if argument.len() < LARGE_ARGUMENT_BYTES {
            return None;
        }
        let next = self.next.load(Relaxed);
        let len = self.arguments.len();
        let mut places = (next..len).chain(0..next);
        let index = places.find(|&index| std::ptr::eq(self.arguments[index].as_ref(), argument))?;
        self.next.store(index + 1, Relaxed);
        Some(index)
    }

    /// Replaces the parser's empty placeholder ranges with references to the large arguments.
    pub fn mark(&self, ranges: &mut [ArgRange]) {
        let mut large = self.arguments.iter().enumerate().peekable();
        for range in ranges {
            if let Some((index, _)) = large.next_if(|(_, argument)| range.0 as usize == argument.at) {
                *range = large_range(index);
            }
        }
    }

    /// Returns the parts that the write log must splice into the rest of the request to reconstruct it.
    pub fn parts(&self) -> impl Iterator<Item = (std::ops::Range<usize>, RangeHandling)> {
        self.arguments.iter().map(|argument| {
            let shared: SharedBytes = Box::new(argument.clone());
            (argument.at..argument.at, RangeHandling::Shared(shared))
        })
    }

    /// Appends the complete command to `out`. `bytes` is the request without its large arguments.
    pub(crate) fn append_command(&self, bytes: &[u8], out: &mut Vec<u8>) {
        let mut at = 0;
        for argument in &self.arguments {
            out.extend_from_slice(&bytes[at..argument.at]);
            out.extend_from_slice(argument.as_ref());
            at = argument.at;
        }
        out.extend_from_slice(&bytes[at..]);
    }
}

/// The large arguments received so far for the first command in a connection's query buffer.
#[derive(Default)]
pub(crate) struct IncomingLargeArguments {
    pub(crate) whole: LargeArguments,
    arriving: Option<PartialArgument>,
}

struct PartialArgument {
    bytes: Vec<u8>,
    len: usize,
    at: usize,
}

impl IncomingLargeArguments {
    /// Begins receiving an argument of `len` bytes at request offset `at`.
    pub(crate) fn begin(&mut self, at: usize, len: usize) {
        self.arriving = Some(PartialArgument { bytes: Vec::new(), len, at });
    }

    /// Appends bytes to the argument in progress. Returns any bytes beyond its end.
    pub(crate) fn receive<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let Some(arriving) = &mut self.arriving else { return bytes };
        let (own, rest) = bytes.split_at(bytes.len().min(arriving.len - arriving.bytes.len()));
        arriving.push(own);
        self.finish();
        rest
    }

    /// Reads from a socket directly into the argument in progress. Returns `None` if there is none, or if it is nearly
    /// complete, because reading its tail together with the following data is faster.
    pub(crate) fn read_from(&mut self, socket: impl AsFd) -> Option<io::Result<ReadOutcome>> {
        let arriving = self.arriving.as_mut()?;
        if arriving.len - arriving.bytes.len() < LARGE_ARGUMENT_BYTES {
            return None;
        }
        arriving.make_room(1);
        if arriving.bytes.capacity() > arriving.len {
            // Fall back to a buffered read: filling the spare capacity could read past the end of the argument.
            return None;
        }
        let room = arriving.bytes.capacity() - arriving.bytes.len();
        let result = rustix::io::read(socket, spare_capacity(&mut arriving.bytes));
        self.finish();
        Some(result.map(|bytes| ReadOutcome { bytes, more: bytes == room }).map_err(io::Error::from))
    }

    /// Moves the argument in progress to `whole` if it is complete.
    fn finish(&mut self) {
        if let Some(arriving) = self.arriving.take_if(|arriving| arriving.bytes.len() == arriving.len) {
            let object = SharedObject::new(Object::string(arriving.bytes));
            self.whole.push(LargeArgument { object, at: arriving.at });
        }
    }

    /// If the last argument's request offset is `at`, returns how many of its bytes have yet to arrive.
    pub(crate) fn missing_at(&self, at: usize) -> Option<usize> {
        match &self.arriving {
            Some(arriving) => (arriving.at == at).then(|| arriving.len - arriving.bytes.len()),
            None => (self.whole.bytes_at(at) > 0).then_some(0),
        }
    }

    /// Frees the spare capacity of the argument in progress.
    pub(crate) fn shrink(&mut self) {
        if let Some(arriving) = &mut self.arriving {
            arriving.bytes.shrink_to_fit();
        }
    }

    /// Returns the number of bytes received for the argument in progress, and the capacity of its buffer.
    pub(crate) fn arriving_bytes(&self) -> (usize, usize) {
        self.arriving.as_ref().map_or((0, 0), |arriving| (arriving.bytes.len(), arriving.bytes.capacity()))
    }

    /// Returns the size of everything received.
    pub(crate) fn total_bytes(&self) -> usize {
        self.whole.total_bytes() + self.arriving_bytes().0
    }
}

impl PartialArgument {
    fn push(&mut self, bytes: &[u8]) {
        self.make_room(bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    /// Reserves space for at least `more` additional bytes. Requires: they do not extend past the end of the argument.
    fn make_room(&mut self, more: usize) {
        let have = self.bytes.len();
        let allocates_all = have + more > AHEAD_BYTES.min(self.len / FULL_ALLOCATION_DIVISOR);
        let room = if allocates_all { self.len } else { self.len.min(AHEAD_BYTES) };
        if more > 0 && self.bytes.capacity() < room {
            self.bytes.reserve_exact(room - have);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Conn, Session};
    use mio::net::UnixStream;
    use os::Socket;
    use protocol::Argv;
    use protocol::reply::write_command;
    use protocol::request::{ParseOutcome, RequestLimits};
    use std::io::{Read, Write};
    use std::mem;

    const LIMITS: RequestLimits = RequestLimits { bulk_max: 512 << 20, unauthenticated: false };

    fn connection() -> Conn {
        let (ours, _) = UnixStream::pair().expect("two sockets");
        Conn::new(Socket::Unix(ours), Session::new(1, String::new(), String::new(), 0))
    }

    /// A command, how many of its arguments came as large ones, and its bytes put together again.
    type Taken = (Vec<Vec<u8>>, usize, Vec<u8>);

    /// Takes whole commands from the front of what the connection has kept, as an IO thread does. Each is read a second time
    /// before it is done, as one that has to wait.
    fn take_commands(conn: &mut Conn, commands: &mut Vec<Taken>) {
        let input = mem::take(&mut conn.input);
        let mut progress = conn.progress.take().unwrap_or_default();
        let mut at = 0;
        while let ParseOutcome::Command { consumed } = progress.resume(&input[at..], &LIMITS).unwrap() {
            let bytes = &input[at..at + consumed];
            let large = conn.large.take().map(|large| large.whole).unwrap_or_default();
            large.mark(&mut progress.ranges);
            assert_eq!(progress.resume(&input[at..], &LIMITS), Ok(ParseOutcome::Command { consumed }));
            large.mark(&mut progress.ranges);
            let argv = Argv::new(bytes, &progress.ranges).with_large(&large);
            let mut whole = Vec::new();
            large.append_command(bytes, &mut whole);
            commands.push((argv.iter().map(<[u8]>::to_vec).collect(), large.arguments.len(), whole));
            at += consumed;
            progress.reset();
        }
        conn.input = input[at..].to_vec();
        conn.progress = (!progress.is_fresh()).then_some(progress);
        conn.keep_incomplete(&[]);
    }

    #[test]
    fn commands_are_whole_wherever_their_bytes_were_parted() {
        let text = |len: usize| (0..len).map(|i| (i % 251) as u8).collect::<Vec<u8>>();
        let (short, long, longer) =
            (text(LARGE_ARGUMENT_BYTES - 1), text(LARGE_ARGUMENT_BYTES), text(LARGE_ARGUMENT_BYTES + 1));
        let commands: [&[&[u8]]; 5] = [
            &[b"PING"],
            &[b"SET", b"a", &long],
            &[b"MSET", b"", &short, &longer, b"", b"c", &long],
            &[b"SET", b"b", &longer, b"EX", b"10"],
            &[b"GET", b"a"],
        ];
        let (mut bytes, mut ends, mut edges) = (Vec::new(), Vec::new(), Vec::new());
        for command in commands {
            write_command(&mut bytes, command.iter().copied());
            ends.push(bytes.len());
        }
        // Around all that is not within an argument: the heads and line ends.
        for (at, pair) in bytes.windows(2).enumerate() {
            if pair == b"\r\n" {
                edges.extend([at, at + 1, at + 2, at + 3]);
            }
        }
        edges.retain(|&at| at < bytes.len());
        edges.dedup();
        let expected: Vec<Vec<Vec<u8>>> =
            commands.iter().map(|command| command.iter().map(|arg| arg.to_vec()).collect()).collect();
        let mut most_large = 0;
        for (index, &first) in edges.iter().enumerate() {
            // The second cut is near or far.
            for second in [first + 1, edges[(index * 7 + 11) % edges.len()], bytes.len()] {
                let (mut conn, mut read) = (connection(), Vec::new());
                let mut from = 0;
                for to in [first, second.clamp(first, bytes.len()), bytes.len()] {
                    conn.keep(&bytes[from..to]);
                    take_commands(&mut conn, &mut read);
                    from = to;
                }
                assert_eq!((conn.unread_bytes(), read.len()), (0, commands.len()), "{first} {second}");
                let mut start = 0;
                for (index, (args, large, whole)) in read.into_iter().enumerate() {
                    assert!(args == expected[index], "command {index}, parted at {first} and {second}");
                    assert!(
                        whole == bytes[start..ends[index]],
                        "bytes of {index}, parted at {first} and {second}"
                    );
                    start = ends[index];
                    most_large = most_large.max(large);
                }
            }
        }
        assert_eq!(most_large, 1);
    }

    #[test]
    fn room_is_made_for_what_arrives_and_not_for_what_is_announced() {
        let (mut conn, piece) = (connection(), vec![b'x'; 64 << 10]);
        conn.keep(b"*2\r\n$3\r\nGET\r\n$400000000\r\n");
        take_commands(&mut conn, &mut Vec::new());
        let room = |conn: &Conn| conn.large.as_ref().map(|large| large.arriving_bytes().1);
        assert_eq!(room(&conn), Some(0));
        for _ in 0..AHEAD_BYTES / piece.len() {
            conn.keep(&piece);
            assert_eq!(room(&conn), Some(AHEAD_BYTES));
        }
        conn.keep(&piece);
        assert_eq!(room(&conn), Some(400_000_000));
        assert_eq!(conn.unread_bytes(), conn.input.len() + AHEAD_BYTES + piece.len());
    }

    #[test]
    fn an_argument_is_read_up_to_its_end() {
        let (mut client, mut server) = std::os::unix::net::UnixStream::pair().expect("two sockets");
        let text: Vec<u8> = (0..AHEAD_BYTES + 70_000).map(|i| (i % 251) as u8).collect();
        let mut input = IncomingLargeArguments::default();
        assert!(input.read_from(&server).is_none());
        input.begin(7, text.len());
        let mut parts = text.chunks(10_000);
        client.write_all(parts.next().unwrap()).unwrap();
        let mut left = text.len();
        while let Some(received) = input.read_from(&server) {
            left -= received.unwrap().bytes;
            client.write_all(parts.next().unwrap()).unwrap();
        }
        // The end is read together with what follows it.
        assert!((1..LARGE_ARGUMENT_BYTES).contains(&left));
        parts.chain([&b"\r\n"[..]]).for_each(|part| client.write_all(part).unwrap());
        let mut rest = vec![0; left + 2];
        server.read_exact(&mut rest).unwrap();
        assert_eq!(input.receive(&rest), b"\r\n");
        assert!(input.whole.bytes(0) == text);
    }

    #[test]
    fn little_is_read_beyond_an_argument() {
        let (ours, mut client) = UnixStream::pair().expect("two sockets");
        let mut conn = Conn::new(Socket::Unix(ours), Session::default());
        conn.keep(b"*9\r\n$4\r\nMSET\r\n$40000\r\n");
        take_commands(&mut conn, &mut Vec::new());
        client.write_all(&[0; 30_000]).unwrap();
        // Before the end of the argument, at its end, and after it.
        let read = [39_000, 1000, 1].map(|len| {
            conn.keep(&vec![0; len]);
            conn.receive(&mut [0; 10_000]).unwrap().bytes
        });
        assert_eq!(read, [2024, 1024, 10_000]);
    }

    #[test]
    fn an_argument_is_known_by_its_place_in_memory() {
        let mut input = IncomingLargeArguments::default();
        for (at, letter) in [(10, b'a'), (20, b'b')] {
            input.begin(at, LARGE_ARGUMENT_BYTES);
            assert_eq!(input.receive(&vec![letter; LARGE_ARGUMENT_BYTES + 1]), [letter]);
        }
        let large = input.whole;
        let is_shared = |argument: &[u8]| large.object(argument).is_some();
        for index in [1, 0, 0, 1] {
            assert!(is_shared(large.bytes(index)) && large.shared(large.bytes(index)).is_some());
            let copy = large.bytes(index).to_vec();
            assert!(!is_shared(&copy));
            assert!(!is_shared(&large.bytes(index)[1..]));
        }
    }
}
