//! The connected sockets of clients, replicas and the master.

use mio::event::Source;
use mio::net::{TcpStream, UnixStream};
use parking_lot::Mutex;
use socket2::SockRef;
use std::io::{self, IoSlice, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use transport::{ReadOutcome, TlsSession};

pub use transport::write_some;

/// A connected socket. With TLS, all handles for a socket share its session.
pub enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(TcpStream, Arc<Mutex<TlsSession>>),
}

impl Socket {
    /// Creates the handle for an encrypted connection.
    pub fn tls(stream: TcpStream, session: TlsSession) -> Socket {
        Socket::Tls(stream, Arc::new(Mutex::new(session)))
    }

    /// Continues the TLS handshake, if any. Returns whether it is complete.
    pub fn handshake(&mut self) -> io::Result<bool> {
        let Socket::Tls(stream, session) = self else { return Ok(true) };
        session.lock().handshake(stream)
    }

    pub fn source(&mut self) -> &mut dyn Source {
        match self {
            Socket::Tcp(stream) | Socket::Tls(stream, _) => stream,
            Socket::Unix(stream) => stream,
        }
    }

    /// Reads the available data into `buf`, and reports whether there may be more.
    #[inline]
    pub fn receive(&mut self, buf: &mut [u8]) -> io::Result<ReadOutcome> {
        let bytes = match self {
            Socket::Tcp(stream) => stream.read(buf)?,
            Socket::Unix(stream) => stream.read(buf)?,
            Socket::Tls(stream, session) => return session.lock().read(stream, buf),
        };
        Ok(ReadOutcome { bytes, more: bytes == buf.len() })
    }

    /// Whether bytes accepted by [`Write::write`] are still buffered in the TLS session.
    #[inline]
    pub fn has_unsent(&self) -> bool {
        match self {
            Socket::Tcp(_) | Socket::Unix(_) => false,
            Socket::Tls(_, session) => session.lock().has_unsent(),
        }
    }

    /// Closes the connection, even if there are other handles for the socket.
    pub fn shutdown(&self) {
        self.end_tls();
        // Ignore errors: the peer may have closed the connection already.
        let _ = SockRef::from(self).shutdown(Shutdown::Both);
    }

    /// Makes the connection close with a reset, even if the process is killed. Any unsent data is discarded.
    pub fn reset_on_close(&self) -> io::Result<()> {
        match self {
            Socket::Tcp(stream) | Socket::Tls(stream, _) => {
                SockRef::from(stream).set_linger(Some(Duration::ZERO))
            }
            Socket::Unix(_) => Ok(()),
        }
    }

    /// Sends TLS `close_notify` on a best-effort basis. Skipped before a reset, which the peer would otherwise mistake
    /// for an orderly close.
    fn end_tls(&self) {
        if let Socket::Tls(stream, session) = self
            && !SockRef::from(stream).linger().is_ok_and(|linger| linger == Some(Duration::ZERO))
            && let Some(mut session) = session.try_lock()
        {
            session.close(&mut &*stream);
        }
    }

    /// Holds back the last packet until [`Socket::end_output`], so that the client receives the final reply and EOF
    /// together. If they arrived separately, the client might send another command in between and get a connection
    /// reset.
    pub fn cork(&self) {
        if let Socket::Tcp(stream) | Socket::Tls(stream, _) = self {
            platform::server::cork(stream);
        }
    }

    /// Sends any corked data, and shuts down the write side.
    pub fn end_output(&mut self) {
        if let Socket::Tls(stream, session) = self {
            session.lock().close(stream);
        }
        // Ignore errors: the client may have closed the connection already.
        let _ = SockRef::from(&*self).shutdown(Shutdown::Write);
    }

    /// Returns the peer's address, for logging.
    pub fn peer(&self) -> String {
        match self {
            Socket::Tcp(stream) | Socket::Tls(stream, _) => {
                stream.peer_addr().map_or_else(|_| "?".to_owned(), |address| address.to_string())
            }
            Socket::Unix(_) => "a Unix socket".to_owned(),
        }
    }

    /// Returns a second handle to the same socket, for use by another thread.
    pub fn duplicate(&self) -> io::Result<Socket> {
        let fd = self.as_fd().try_clone_to_owned()?;
        Ok(match self {
            Socket::Tcp(_) => Socket::Tcp(TcpStream::from_std(fd.into())),
            Socket::Tls(_, session) => Socket::Tls(TcpStream::from_std(fd.into()), session.clone()),
            Socket::Unix(_) => Socket::Unix(UnixStream::from_std(fd.into())),
        })
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if matches!(self, Socket::Tls(_, session) if Arc::strong_count(session) == 1) {
            self.end_tls();
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Socket::Tcp(stream) | Socket::Tls(stream, _) => stream.as_fd(),
            Socket::Unix(stream) => stream.as_fd(),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.receive(buf).map(|received| received.bytes)
    }
}

impl Write for Socket {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.write(buf),
            Socket::Unix(stream) => stream.write(buf),
            Socket::Tls(stream, session) => session.lock().write(stream, buf),
        }
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.write_vectored(parts),
            Socket::Unix(stream) => stream.write_vectored(parts),
            Socket::Tls(..) => self.write(parts.first().map_or(&[], |part| part)),
        }
    }

    /// Sends as much buffered TLS data as the socket accepts.
    fn flush(&mut self) -> io::Result<()> {
        match self {
            Socket::Tcp(_) | Socket::Unix(_) => Ok(()),
            Socket::Tls(stream, session) => session.lock().flush(stream),
        }
    }
}
