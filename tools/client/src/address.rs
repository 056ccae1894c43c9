//! The address of a node.

use crate::secrets;
use crate::text::printable;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::str::FromStr;

/// A node's host name or IP address, and its client port.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    pub fn new(host: &str, port: u16) -> Address {
        Address { host: host.to_owned(), port }
    }

    pub fn local(port: u16) -> Address {
        Address::new("127.0.0.1", port)
    }

    /// Resolves the host name, listing addresses of the `preferred` family first.
    pub fn resolve(&self, preferred: Option<IpFamily>) -> io::Result<Vec<SocketAddr>> {
        let mut found: Vec<SocketAddr> = (self.host.as_str(), self.port).to_socket_addrs()?.collect();
        if let Some(family) = preferred {
            found.sort_by_key(|address| address.is_ipv4() != (family == IpFamily::V4));
        }
        Ok(found)
    }

    /// Returns the first IP address of the host.
    pub fn ip(&self) -> io::Result<IpAddr> {
        self.resolve(None)?.first().map(SocketAddr::ip).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IpFamily {
    V4,
    V6,
}

/// Where a server listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Endpoint {
    Tcp(Address),
    Unix(PathBuf),
}

impl FromStr for Address {
    type Err = String;

    /// Parses `host:port`. Brackets around an IPv6 address are optional, because nodes omit them in their replies.
    fn from_str(text: &str) -> Result<Address, String> {
        let error = || format!("'{text}' is not HOST:PORT");
        let (host, port) = text.rsplit_once(':').ok_or_else(error)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match port.parse() {
            Ok(port) if port != 0 && !host.is_empty() => Ok(Address::new(host, port)),
            _ => Err(error()),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Sanitize the host: it may come from a server, or be a misplaced URL that contains a password.
        let host = printable(secrets::hide(&self.host));
        let port = self.port;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_begins_after_the_last_colon() {
        for (text, host, port) in
            [("127.0.0.1:7000", "127.0.0.1", 7000), ("[::1]:6379", "::1", 6379), ("::1:6379", "::1", 6379)]
        {
            assert_eq!(text.parse::<Address>(), Ok(Address::new(host, port)));
        }
        for text in ["", "7000", "host", ":7000", "host:", "host:0", "host:65536", "host:port"] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
        assert_eq!(Address::new("::1", 1).to_string().parse(), Ok(Address::new("::1", 1)));
    }
}
