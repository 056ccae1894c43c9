//! A blocking connection to another server.

use crate::session::TlsSession;
use rustls::ClientConfig;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

/// A plain TCP or TLS connection. Reads and writes honor the socket's timeouts.
pub struct MaybeTlsStream {
    socket: TcpStream,
    tls: Option<Box<TlsSession>>,
}

impl MaybeTlsStream {
    /// Performs a TLS handshake if `config` is set. The socket's timeouts apply to the handshake.
    pub fn connect(
        mut socket: TcpStream,
        config: Option<&Arc<ClientConfig>>,
        host: &str,
    ) -> io::Result<MaybeTlsStream> {
        let Some(config) = config else { return Ok(MaybeTlsStream { socket, tls: None }) };
        let mut session = TlsSession::client(config, host)?;
        if !session.handshake(&mut socket)? {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(MaybeTlsStream { socket, tls: Some(Box::new(session)) })
    }

    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub fn into_parts(self) -> (TcpStream, Option<Box<TlsSession>>) {
        (self.socket, self.tls)
    }
}

impl Read for MaybeTlsStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(buf),
            Some(session) => session.read(&mut self.socket, buf).map(|received| received.bytes),
        }
    }
}

impl Write for MaybeTlsStream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write(data),
            Some(session) => session.write(&mut self.socket, data),
        }
    }

    /// Sends buffered encrypted data. Fails if the socket times out.
    fn flush(&mut self) -> io::Result<()> {
        let Some(session) = &mut self.tls else { return Ok(()) };
        session.flush(&mut self.socket)?;
        if session.has_unsent() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}
