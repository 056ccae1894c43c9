//! Blocking IO on a nonblocking socket, so that the caller can cancel at any time.

use nix::poll::{PollFd, PollFlags, poll};
use os::{Socket, clock};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::time::Duration;

/// The maximum interval at which a waiting thread consults its [`TimeoutPolicy`].
pub const TICK: Duration = Duration::from_millis(100);

/// Decides how long a thread waits for a peer.
pub trait TimeoutPolicy {
    /// Returns how much longer to wait for a peer that has made no progress for `silence`. Zero means that the wait has
    /// timed out. Returning an error cancels the IO operation, even if the peer is making progress.
    fn left(&self, silence: Duration) -> io::Result<Duration>;

    /// Called after each read with the number of bytes received.
    fn note_read(&self, _bytes: usize) {}
}

/// A fixed timeout for each IO operation.
impl TimeoutPolicy for Duration {
    fn left(&self, silence: Duration) -> io::Result<Duration> {
        Ok(self.saturating_sub(silence))
    }
}

/// Waits up to `timeout` for a socket to become ready. Errors are left for the next read or write to report.
pub fn wait_for(socket: &Socket, event: PollFlags, timeout: Duration) {
    is_ready(socket, event, timeout);
}

/// Waits up to `timeout` for a socket to have data or end. Returns whether it does.
pub fn is_readable(socket: &Socket, timeout: Duration) -> bool {
    is_ready(socket, PollFlags::POLLIN, timeout)
}

fn is_ready(socket: &Socket, event: PollFlags, timeout: Duration) -> bool {
    let timeout_ms = u16::try_from(timeout.as_micros().div_ceil(1000)).unwrap_or(u16::MAX);
    poll(&mut [PollFd::new(socket.as_fd(), event)], timeout_ms).is_ok_and(|ready| ready > 0)
}

/// Whether a read or write can be retried after this error.
pub fn is_temporary(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

pub struct BlockingSocket<'p> {
    pub(crate) socket: Socket,
    pub(crate) timeout: &'p dyn TimeoutPolicy,
}

impl BlockingSocket<'_> {
    /// Calls `step` until it returns a value, waiting for `event` on the socket between attempts.
    pub(crate) fn repeat<T>(
        &mut self,
        event: PollFlags,
        mut step: impl FnMut(&mut Socket) -> io::Result<Option<T>>,
    ) -> io::Result<T> {
        let started = clock::monotonic();
        loop {
            // Compute the remaining time before trying the operation, so that one attempt always follows the deadline.
            // This keeps a stall of this process from causing a false timeout.
            let left = self.timeout.left(started.elapsed())?;
            match step(&mut self.socket) {
                Ok(Some(result)) => return Ok(result),
                Err(error) if !is_temporary(&error) => return Err(error),
                _ if left.is_zero() => return Err(ErrorKind::TimedOut.into()),
                _ => wait_for(&self.socket, event, left.min(TICK)),
            }
        }
    }

    pub(crate) fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let write = |socket: &mut Socket| Ok(Some(socket.write(bytes)?).filter(|&len| len > 0));
            bytes = &bytes[self.repeat(PollFlags::POLLOUT, write)?..];
        }
        self.repeat(PollFlags::POLLOUT, |socket| {
            socket.flush().map(|()| (!socket.has_unsent()).then_some(()))
        })
    }
}

impl Read for BlockingSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.repeat(PollFlags::POLLIN, |socket| socket.read(buffer).map(Some))?;
        self.timeout.note_read(len);
        Ok(len)
    }
}
