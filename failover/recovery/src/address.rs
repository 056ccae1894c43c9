//! The address of a server or Sentinel.

use std::fmt;
use std::net::IpAddr;

/// An IP address or a host name, and a port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    pub fn new(host: impl Into<String>, port: u16) -> Address {
        Address { host: host.into(), port }
    }

    /// Parses and validates `host:port`. The brackets around an IPv6 address are optional.
    pub fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.rsplit_once(':')?;
        let address = Address::new(host.trim_matches(['[', ']']), port.parse().ok()?);
        (address.port != 0 && address.is_well_formed()).then_some(address)
    }

    /// Joins the addresses with commas. Returns `None` if there are none.
    pub fn list<'a>(addresses: impl IntoIterator<Item = &'a Address>) -> Option<String> {
        addresses.into_iter().map(Address::to_string).reduce(|list, address| list + "," + &address)
    }

    /// Returns whether the host is a name rather than an IP address.
    pub fn has_name(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }

    /// Returns whether the host's length and characters are valid for an IP address or a host name.
    pub fn is_well_formed(&self) -> bool {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
        (1..=255).contains(&self.host.len()) && self.host.chars().all(is_allowed)
    }
}

/// Formats as `host:port`, with brackets around an IPv6 address. Sentinel also uses this string as a replica's name.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
