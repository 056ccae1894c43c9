//! A non-blocking socket. Connecting is also non-blocking, because `-k 0` opens many connections concurrently.

use crate::node::TargetNode;
use client::{Endpoint, TlsClientConfig};
use mio::event::Source;
use mio::net::{TcpStream, UnixStream};
use mio::{Interest, Registry, Token};
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;
use transport::{ReadOutcome, TlsSession};

/// The idle time before the kernel sends TCP keepalive probes.
const TCP_KEEPALIVE: Duration = Duration::from_secs(15);

trait Socket: Read + Write + Source {
    /// Returns false while the socket is still connecting, or an error if the connection attempt failed.
    fn is_connected(&self) -> io::Result<bool>;
}

impl Socket for TcpStream {
    fn is_connected(&self) -> io::Result<bool> {
        if self.peer_addr().is_ok() { Ok(true) } else { self.take_error()?.map_or(Ok(false), Err) }
    }
}

impl Socket for UnixStream {
    fn is_connected(&self) -> io::Result<bool> {
        Ok(true)
    }
}

pub(crate) struct MaybeTlsStream {
    socket: Box<dyn Socket>,
    tls: Option<Box<TlsSession>>,
}

impl MaybeTlsStream {
    /// Begins to connect. The stream is usable when [`MaybeTlsStream::establish`] returns true.
    pub(crate) fn open(
        node: &TargetNode,
        tls: Option<&TlsClientConfig>,
        registry: &Registry,
        token: Token,
    ) -> io::Result<MaybeTlsStream> {
        let (mut socket, host): (Box<dyn Socket>, &str) = match &node.endpoint {
            Endpoint::Tcp(address) => {
                let ip = node.ip.ok_or(ErrorKind::NotConnected)?;
                let tcp = TcpStream::connect(SocketAddr::new(ip, address.port))?;
                tcp.set_nodelay(true)?;
                SockRef::from(&tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_KEEPALIVE))?;
                (Box::new(tcp), &address.host)
            }
            Endpoint::Unix(path) => {
                // Use a blocking connect. It waits only if the server's listen backlog is full, in which case a
                // non-blocking connect to a Unix socket would fail.
                let unix = std::os::unix::net::UnixStream::connect(path)?;
                unix.set_nonblocking(true)?;
                (Box::new(UnixStream::from_std(unix)), "localhost")
            }
        };
        registry.register(&mut *socket, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(MaybeTlsStream { socket, tls: tls.map(|tls| tls.session(host).map(Box::new)).transpose()? })
    }

    /// Advances the connection attempt. Returns true once the socket is connected and any TLS handshake is complete.
    pub(crate) fn establish(&mut self) -> io::Result<bool> {
        if !self.socket.is_connected()? {
            return Ok(false);
        }
        self.tls.as_mut().map_or(Ok(true), |session| session.handshake(&mut self.socket))
    }

    /// Reads the available data. Returns `None` if the read would block.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> io::Result<Option<ReadOutcome>> {
        unless_blocked(match &mut self.tls {
            Some(session) => session.read(&mut self.socket, buffer),
            None => self.socket.read(buffer).map(|bytes| ReadOutcome { bytes, more: bytes == buffer.len() }),
        })
    }

    /// Writes as much of `data` as the socket accepts, and returns the number of bytes written. Must be called whenever
    /// the socket becomes writable, even with empty `data`, to flush output buffered by TLS.
    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if let Some(session) = &mut self.tls {
            session.flush(&mut self.socket)?;
        }
        let mut sent = 0;
        while sent < data.len() {
            let written = match &mut self.tls {
                Some(session) => session.write(&mut self.socket, &data[sent..]),
                None => self.socket.write(&data[sent..]),
            };
            let Some(bytes @ 1..) = unless_blocked(written)? else { break };
            sent += bytes;
        }
        Ok(sent)
    }
}

impl Drop for MaybeTlsStream {
    /// Shuts down the TLS session cleanly, so that the server does not log an error.
    fn drop(&mut self) {
        if let Some(session) = &mut self.tls {
            session.close(&mut self.socket);
        }
    }
}

fn unless_blocked<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        other => other.map(Some),
    }
}
