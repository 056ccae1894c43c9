//! Opens a connection: resolves the host, connects from `bind-source-addr`, and performs the TLS handshake.

use crate::source::SourceAddresses;
use crate::wait::{BlockingSocket, TimeoutPolicy};
use config::Settings;
use nix::poll::PollFlags;
use os::{ReloadableTlsContext, Socket};
use std::io::{self, ErrorKind};
use std::net::ToSocketAddrs;
use std::time::Duration;
use transport::TlsSession;

/// A server's address, and the options for connecting to it.
pub struct ConnectOptions<'a> {
    pub host: &'a str,
    pub port: u16,
    pub is_encrypted: bool,
    /// The connect timeout for each of the host's addresses.
    pub timeout: Duration,
}

impl<'a> ConnectOptions<'a> {
    /// Returns the options that a replica would use to connect to its master: TLS follows `tls-replication`.
    pub fn to_node(host: &'a str, port: u16, settings: &Settings) -> ConnectOptions<'a> {
        ConnectOptions { host, port, is_encrypted: settings.tls.replication, timeout: Duration::from_secs(5) }
    }

    /// Connects to the first address that accepts, or returns the last error. May block on DNS.
    pub fn connect(
        &self,
        settings: &Settings,
        tls: &ReloadableTlsContext,
        timeout: &dyn TimeoutPolicy,
    ) -> io::Result<Socket> {
        let source = SourceAddresses::resolve(&settings.bind_source_addr).unwrap_or_default();
        let mut connected = Err(ErrorKind::NotFound.into());
        for address in source.order((self.host, self.port).to_socket_addrs()?) {
            connected = source.connect(address, timeout.left(Duration::ZERO)?.min(self.timeout));
            if connected.is_ok() {
                break;
            }
        }
        let stream = connected?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let stream = mio::net::TcpStream::from_std(stream);
        let Some(config) = tls.client(self.is_encrypted)? else { return Ok(Socket::Tcp(stream)) };
        let socket = Socket::tls(stream, TlsSession::client(&config, self.host)?);
        let mut waiting = BlockingSocket { socket, timeout };
        waiting.repeat(PollFlags::POLLIN, |socket| Ok(socket.handshake()?.then_some(())))?;
        Ok(waiting.socket)
    }
}
