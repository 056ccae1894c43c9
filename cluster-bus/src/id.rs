//! Node IDs, shard IDs, epochs and addresses.

use std::fmt;

/// The length of a node ID or shard ID in messages and in nodes.conf.
pub const ID_LEN: usize = 40;

macro_rules! id_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; ID_LEN]);

        impl $name {
            /// Parses an ID of 40 characters in `0-9a-z`. Redis accepts that whole range, although it generates only
            /// hexadecimal digits.
            pub fn parse(bytes: &[u8]) -> Option<$name> {
                let id: [u8; ID_LEN] = bytes.try_into().ok()?;
                id.iter().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase()).then_some($name(id))
            }

            /// Returns a new random ID.
            pub fn random(rng: &mut fastrand::Rng) -> $name {
                $name(std::array::from_fn(|_| b"0123456789abcdef"[rng.usize(..16)]))
            }

            pub const fn as_bytes(&self) -> &[u8; ID_LEN] {
                &self.0
            }

            pub fn as_str(&self) -> &str {
                std::str::from_utf8(&self.0).unwrap_or_default()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

id_type! {
    /// The ID of a node: 40 lowercase hexadecimal digits. Only CLUSTER RESET HARD changes it.
    NodeId
}

id_type! {
    /// The ID of a shard (a master and its replicas). Redis 7.2 and later support it.
    ShardId
}

id_type! {
    /// The ID of an atomic slot migration, shared by the source and the target.
    MigrationId
}

/// A cluster-wide logical clock value: `currentEpoch` for elections, or `configEpoch` for slot claims.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    pub const fn next(self) -> Epoch {
        Epoch(self.0.saturating_add(1))
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}", self.0)
    }
}

/// The length of the IP field in messages, including the NUL at the end.
pub(crate) const IP_FIELD_LEN: usize = 46;

/// The IP address or host name that a node announces, as text of at most 45 bytes. Stored inline to avoid allocations,
/// because each heartbeat contains several addresses.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct NodeIp {
    len: u8,
    text: [u8; IP_FIELD_LEN],
}

impl NodeIp {
    pub const EMPTY: NodeIp = NodeIp { len: 0, text: [0; IP_FIELD_LEN] };

    /// Returns `None` if the text is too long for a message, is not ASCII, or contains characters that nodes.conf does
    /// not allow there (control characters, spaces, commas, quotes, `@`).
    pub fn new(text: &str) -> Option<NodeIp> {
        NodeIp::from_bytes(text.as_bytes())
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<NodeIp> {
        let fits = bytes.len() < IP_FIELD_LEN;
        let clean = bytes.iter().all(|b| b.is_ascii_graphic() && !matches!(b, b',' | b'@' | b'"' | b'\''));
        if !fits || !clean {
            return None;
        }
        let mut text = [0; IP_FIELD_LEN];
        text[..bytes.len()].copy_from_slice(bytes);
        Some(NodeIp { len: bytes.len() as u8, text })
    }

    /// Reads the IP field of a message, up to the first NUL.
    pub(crate) fn from_field(field: &[u8; IP_FIELD_LEN]) -> Option<NodeIp> {
        let len = field.iter().position(|&b| b == 0).unwrap_or(IP_FIELD_LEN);
        NodeIp::from_bytes(&field[..len])
    }

    pub(crate) fn field(&self) -> &[u8; IP_FIELD_LEN] {
        &self.text
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.text[..usize::from(self.len)]).unwrap_or_default()
    }
}

impl Default for NodeIp {
    fn default() -> NodeIp {
        NodeIp::EMPTY
    }
}

impl From<std::net::IpAddr> for NodeIp {
    fn from(ip: std::net::IpAddr) -> NodeIp {
        NodeIp::new(&ip.to_string()).unwrap_or_default()
    }
}

impl fmt::Display for NodeIp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for NodeIp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

/// The address of a node. Unused ports are 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeAddress {
    pub ip: NodeIp,
    /// The client port for plain TCP.
    pub tcp_port: u16,
    /// The client port for TLS.
    pub tls_port: u16,
    pub bus_port: u16,
}

impl NodeAddress {
    /// Returns the TLS client port if `uses_tls` is set, and the plain TCP port otherwise.
    pub fn client_port(&self, uses_tls: bool) -> u16 {
        if uses_tls { self.tls_port } else { self.tcp_port }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_exactly_40_lowercase_characters() {
        let id = NodeId::random(&mut fastrand::Rng::with_seed(1));
        assert_eq!(NodeId::parse(id.as_bytes()), Some(id));
        assert_eq!(NodeId::parse(&[b'a'; 39]), None);
        assert_eq!(NodeId::parse(&[b'A'; 40]), None);
        assert_eq!(NodeId::parse(&[0; 40]), None);
    }

    #[test]
    fn an_ip_contains_no_spaces_or_line_breaks() {
        assert_eq!(NodeIp::new("10.0.0.1").unwrap().as_str(), "10.0.0.1");
        assert!(NodeIp::new("::1").is_some());
        assert!(NodeIp::new("a b").is_none());
        assert!(NodeIp::new("a\n").is_none());
        assert!(NodeIp::new(&"x".repeat(46)).is_none());
    }
}
