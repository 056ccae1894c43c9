//! Parses the addresses in the `cluster-seeds` directive.

use std::net::IpAddr;

/// A host to contact in order to discover the other nodes of the cluster (`cluster-seeds`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeedHost {
    /// An IP address, or a hostname that may resolve to several addresses.
    pub host: String,
    /// The seed's cluster bus port, or `None` to assume the same port as this node.
    pub bus_port: Option<u16>,
}

impl SeedHost {
    /// Parses `host`, `host:port` or `host:port@bus-port`. An IPv6 address with a port must be in brackets.
    pub fn parse(text: &str) -> Option<SeedHost> {
        if text.parse::<IpAddr>().is_ok() {
            return Some(SeedHost { host: text.to_owned(), bus_port: None });
        }
        let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port != 0);
        let (host, bus_port) = match text.rsplit_once(':') {
            None => (text, None),
            Some((host, ports)) => match ports.split_once('@') {
                None => (host, Some(port(ports)?.checked_add(10_000)?)),
                Some((client, bus)) => (host, Some(port(client).and(port(bus))?)),
            },
        };
        let is_name =
            !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let host = if is_name { host } else { in_brackets.filter(|ip| ip.parse::<IpAddr>().is_ok())? };
        Some(SeedHost { host: host.to_owned(), bus_port })
    }
}

#[cfg(test)]
mod tests {
    use super::SeedHost;

    #[test]
    fn seeds_have_a_host_and_optional_ports() {
        let parse = |text| SeedHost::parse(text).map(|seed| (seed.host, seed.bus_port));
        assert_eq!(parse("redis.default.svc"), Some(("redis.default.svc".into(), None)));
        assert_eq!(parse("10.0.0.1:7000"), Some(("10.0.0.1".into(), Some(17000))));
        assert_eq!(parse("redis_1:7000@7100"), Some(("redis_1".into(), Some(7100))));
        assert_eq!(parse("fd00::1"), Some(("fd00::1".into(), None)));
        assert_eq!(parse("[fd00::1]:7000"), Some(("fd00::1".into(), Some(17000))));
        for text in ["", ":7000", "a:0", "a:60000", "a:x@1", "a:1@", "a,b", "[a]:1"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
