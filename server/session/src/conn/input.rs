//! The query buffer of a connection.

use super::{Conn, PeerRole};
use crate::large_arguments::{LARGE_ARGUMENT_BYTES, LargeArguments};
use os::Socket;
use protocol::request::RequestParser;
use std::io::{self, Read};
use std::mem;
use transport::ReadOutcome;

/// Maximum number of bytes to read past the end of a large argument. Another large argument often follows, and leaving
/// most of it in the socket lets [`Conn::receive_large`] read it without a copy.
const BEYOND_LARGE_BYTES: usize = 1024;

impl Conn {
    reader!(input: &[u8]);
    reader!(is_interrupted: bool);

    /// Reads from the socket directly into a partially received large argument. Returns `None` if a direct read is not
    /// possible, for example with TLS.
    pub fn receive_large(&mut self) -> Option<io::Result<ReadOutcome>> {
        let large = self.large.as_mut()?;
        let mut read = || match &self.socket {
            Socket::Tcp(stream) => large.read_from(stream),
            Socket::Unix(stream) => large.read_from(stream),
            Socket::Tls(..) => None,
        };
        if let PeerRole::Master(_, link) = &self.peer { link.read_in_place(read) } else { read() }
    }

    /// Reads from the socket into `buffer`.
    #[inline]
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<ReadOutcome> {
        let mut len = buffer.len();
        if let Some(missing) = self.large.as_ref().and_then(|large| large.missing_at(self.input.len()))
            && !matches!(self.socket, Socket::Tls(..))
        {
            len = len.min(missing + BEYOND_LARGE_BYTES);
        }
        match &self.peer {
            PeerRole::Master(_, link) => link.read(&mut self.socket, &mut buffer[..len]),
            _ => self.socket.receive(&mut buffer[..len]),
        }
    }

    /// Buffers received bytes. They first fill the large argument in progress, if any, and the rest goes to the query
    /// buffer.
    pub fn keep(&mut self, bytes: &[u8]) {
        let rest = match &mut self.large {
            Some(large) => large.receive(bytes),
            None => bytes,
        };
        self.input.extend_from_slice(rest);
    }

    /// Appends an incomplete command to the query buffer. If it contains the start of a large argument, moves that
    /// argument to its own allocation.
    pub fn keep_incomplete(&mut self, rest: &[u8]) {
        let begun = self.progress.as_mut().and_then(|progress| {
            let len = progress.take_large(LARGE_ARGUMENT_BYTES)?;
            Some((progress.parsed_len(), len))
        });
        let Some((at, len)) = begun else { return self.input.extend_from_slice(rest) };
        self.large.get_or_insert_default().begin(at, len);
        if self.input.is_empty() {
            self.input = rest[..at].to_vec();
            self.keep(&rest[at..]);
        } else {
            self.input.extend_from_slice(rest);
            let argument = self.input.split_off(at);
            self.input.shrink_to_fit();
            self.keep(&argument);
        }
    }

    /// Returns the number of bytes received but not yet executed.
    #[inline]
    pub fn unread_bytes(&self) -> usize {
        self.input.len() + self.large.as_ref().map_or(0, |large| large.total_bytes())
    }

    /// Reads from the socket into the query buffer without running any commands. `buffer` is scratch space.
    pub fn read_ahead(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.read(buffer).inspect(|&len| self.input.extend_from_slice(&buffer[..len]))
    }

    #[inline]
    pub fn note_received(&mut self, bytes: usize, now_ms: i64) {
        self.session.totals.in_bytes += bytes as u64;
        self.note_use(now_ms);
    }

    /// Passes the query buffer to `run`, which returns the number of bytes consumed. Keeps the rest.
    #[inline]
    pub fn consume<E>(&mut self, run: impl FnOnce(&mut Conn, &[u8]) -> Result<usize, E>) -> Result<(), E> {
        let mut input = mem::take(&mut self.input);
        let used = run(self, &input)?;
        if used < input.len() {
            input.drain(..used);
            self.input = input;
            self.keep_incomplete(&[]);
        }
        Ok(())
    }

    #[inline]
    pub fn has_large_arguments(&self) -> bool {
        self.large.is_some()
    }

    /// Passes the large arguments to `run`, which returns whether it executed their command. If it did not, the
    /// arguments are kept for the next attempt.
    pub fn consume_large(&mut self, run: impl FnOnce(&mut Conn, &LargeArguments) -> bool) -> bool {
        let Some(large) = self.large.take() else { return true };
        let has_run = run(self, &large.whole);
        self.large = (!has_run).then_some(large);
        has_run
    }

    /// Saves the parser state of an incomplete command for [`Conn::resume_parsing`].
    pub fn suspend_parsing(&mut self, progress: RequestParser) {
        self.progress = Some(Box::new(progress));
    }

    #[inline]
    pub fn resume_parsing(&mut self) -> Option<Box<RequestParser>> {
        self.progress.take()
    }

    /// Interrupts a pipeline: the commands in the query buffer must run before more is read.
    #[inline]
    pub fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Clears the interrupted flag, and returns whether it was set.
    #[inline]
    pub fn end_interruption(&mut self) -> bool {
        mem::take(&mut self.is_interrupted)
    }
}
