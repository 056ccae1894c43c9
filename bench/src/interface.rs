//! The ways in which a client can send its commands to a server.

use crate::error::BenchError;
use crate::server::{Server, Setup};
use balas_tests::certificates::Authority;
use balas_tests::ports::ReservedPort;
use client::{Address, Connection, Endpoint, SocketOptions, TlsFlags};
use std::path::Path;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    Tcp,
    Tls,
    UnixSocket,
    Resp3,
    /// Each command is called by a script.
    Script,
}

impl Interface {
    pub const ALL: [Interface; 5] =
        [Interface::Tcp, Interface::Tls, Interface::UnixSocket, Interface::Resp3, Interface::Script];

    pub fn name(self) -> &'static str {
        match self {
            Interface::Tcp => "TCP",
            Interface::Tls => "TLS",
            Interface::UnixSocket => "Unix socket",
            Interface::Resp3 => "RESP3",
            Interface::Script => "in a script",
        }
    }
}

/// A server that listens on an interface.
pub struct Listener {
    pub server: Server,
    pub interface: Interface,
    endpoint: Endpoint,
    options: SocketOptions,
    _files: Authority,
    _tls_port: ReservedPort,
}

impl Listener {
    pub fn start(program: &Path, interface: Interface) -> Result<Listener, BenchError> {
        let (files, tls_port) = (Authority::new(), ReservedPort::choose());
        let mut options = SocketOptions::default();
        let (arguments, endpoint) = match interface {
            Interface::Tls => {
                let flags = TlsFlags { cacert: files.dir.file("ca.crt"), ..TlsFlags::default() };
                options.tls = Some(flags.load().map_err(|error| BenchError::Failed(error.to_string()))?);
                let directives = files.directives().join(" --");
                let arguments = format!("--tls-port {} --tls-auth-clients no --{directives}", tls_port.port);
                (arguments, Some(Endpoint::Tcp(Address::local(tls_port.port))))
            }
            Interface::UnixSocket => {
                let path = files.dir.file("socket");
                (format!("--unixsocket {path}"), Some(Endpoint::Unix(path.into())))
            }
            Interface::Tcp | Interface::Resp3 | Interface::Script => (String::new(), None),
        };
        let server = Server::start_with(program, &Setup::with(&arguments))?;
        let endpoint = endpoint.unwrap_or_else(|| Endpoint::Tcp(server.address.clone()));
        Ok(Listener { server, interface, endpoint, options, _files: files, _tls_port: tls_port })
    }

    pub fn connect(&self) -> Result<Connection, BenchError> {
        let failed = BenchError::client(&self.server.name);
        let mut connection = Connection::open(&self.endpoint, &self.options).map_err(&failed)?;
        let version = if self.interface == Interface::Resp3 { "3" } else { "2" };
        connection.call(&["HELLO", version]).map_err(&failed)?;
        Ok(connection)
    }
}
