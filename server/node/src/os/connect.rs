//! Outgoing connections for threads that may wait.

use super::listen::bind_address;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Connects to the first address of `host` that accepts within `timeout`. Otherwise returns the last error.
///
/// `source` is `bind-source-addr`. Addresses of its family are tried first. For the others, and if this machine
/// does not have it, the system chooses the source.
pub fn to_host(host: &str, port: u16, source: &str, timeout: Duration) -> io::Result<TcpStream> {
    let source = if source.is_empty() { None } else { bind_address(source).ok() };
    let source_for = |address: &SocketAddr| source.filter(|source| source.is_ipv4() == address.is_ipv4());
    let mut addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    addresses.sort_by_key(|address| source_for(address).is_none());
    let mut last_error = io::ErrorKind::NotFound.into();
    for address in addresses {
        match to_address(address, source_for(&address), timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn to_address(address: SocketAddr, source: Option<IpAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if let Some(source) = source {
        socket.set_reuse_address(true)?;
        // If this fails, the socket is still usable.
        let _ = socket.bind(&SocketAddr::new(source, 0).into());
    }
    socket.connect_timeout(&address.into(), timeout)?;
    Ok(socket.into())
}
