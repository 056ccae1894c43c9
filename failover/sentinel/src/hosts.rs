//! Host names and their IP addresses.
//!
//! An instance can be known by its IP address and by several names. For example, `sentinel monitor` may use one name
//! for a master while a replica reports another. This module only caches lookups; the state machine's caller performs
//! them.

use recovery::Address;
use std::collections::HashMap;
use std::net::IpAddr;

/// The resolved host names, and whether names are shown (`announce-hostnames`).
#[derive(Clone, Default, Debug)]
pub struct HostCache {
    /// The last successful lookup of each name. An entry is kept if later lookups fail.
    names: HashMap<String, ResolvedName>,
    shows_names: bool,
}

#[derive(Clone, Debug)]
struct ResolvedName {
    /// The addresses that the name resolves to. Never empty. Connections use the first address.
    ips: Vec<IpAddr>,
    /// The first IP address, as text.
    shown: String,
}

impl HostCache {
    /// Sets `announce-hostnames`.
    pub fn show_names(&mut self, shows_names: bool) {
        self.shows_names = shows_names;
    }

    /// Stores a host name's current IP addresses. The address in use stays first as long as the name resolves to it.
    pub fn resolved(&mut self, name: &str, mut ips: Vec<IpAddr>) {
        ips.iter_mut().for_each(|ip| *ip = ip.to_canonical());
        let old = self.names.get(name).map(|old| old.ips[0]);
        match ips.iter().position(|ip| Some(*ip) == old) {
            Some(at) => ips.swap(0, at),
            // This name now resolves to a different address, which may have belonged to another host whose name no
            // longer resolves. Drop other names cached with that address, so that the two hosts are not confused. A
            // name that is just an alias of this host is restored by its next lookup.
            None if old.is_some() => self.names.retain(|_, other| !ips.contains(&other.ips[0])),
            None => {}
        }
        if let Some(shown) = ips.first().map(IpAddr::to_string) {
            self.names.insert(name.to_owned(), ResolvedName { ips, shown });
        }
    }

    /// Forgets the names that are not in use.
    pub fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        self.names.retain(|name, _| is_used(name));
    }

    /// Returns the name or IP address to use for a host in replies, events and messages to other instances.
    pub fn shown<'a>(&'a self, host: &'a str) -> &'a str {
        self.names.get(host).filter(|_| !self.shows_names).map_or(host, |resolved| &resolved.shown)
    }

    /// Returns the IP address to connect to, or `None` for a name that has not been resolved.
    pub fn ip(&self, host: &str) -> Option<IpAddr> {
        self.ips(host).next()
    }

    fn ips(&self, host: &str) -> impl Iterator<Item = IpAddr> {
        let resolved = self.names.get(host).into_iter().flat_map(|resolved| resolved.ips.iter().copied());
        host.parse().ok().map(|ip: IpAddr| ip.to_canonical()).into_iter().chain(resolved)
    }

    /// Returns whether two addresses belong to the same instance, however they are spelled.
    pub fn are_same(&self, a: &Address, b: &Address) -> bool {
        let share_an_ip = || self.ips(&a.host).any(|ip| self.ips(&b.host).any(|other| other == ip));
        a.port == b.port && (a.host.eq_ignore_ascii_case(&b.host) || share_an_ip())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(hosts: &mut HostCache, name: &str, ips: &[&str]) {
        hosts.resolved(name, ips.iter().map(|ip| ip.parse().expect("an IP address")).collect());
    }

    fn same(hosts: &HostCache, a: &str, b: &str) -> bool {
        hosts.are_same(&Address::new(a, 1), &Address::new(b, 1))
    }

    #[test]
    fn all_spellings_of_an_address_are_the_same_host() {
        let mut hosts = HostCache::default();
        assert!(!same(&hosts, "one", "10.0.0.1"));
        resolve(&mut hosts, "one", &["10.0.0.1", "fd00::1"]);
        resolve(&mut hosts, "one.example", &["10.0.0.1"]);
        for other in ["ONE", "one.example", "10.0.0.1", "::ffff:10.0.0.1", "FD00:0:0::1"] {
            assert!(same(&hosts, "one", other), "{other}");
        }
        assert!(!hosts.are_same(&Address::new("one", 1), &Address::new("one", 2)));
        assert_eq!(hosts.shown("one"), "10.0.0.1");
        hosts.show_names(true);
        assert_eq!(hosts.shown("one"), "one");
    }

    #[test]
    fn a_name_keeps_its_address_until_it_has_another_or_another_name_takes_it() {
        let mut hosts = HostCache::default();
        resolve(&mut hosts, "one", &["10.0.0.1"]);
        resolve(&mut hosts, "two", &["10.0.0.2"]);
        resolve(&mut hosts, "one", &[]);
        resolve(&mut hosts, "one", &["10.0.0.9", "10.0.0.1"]);
        assert_eq!(hosts.shown("one"), "10.0.0.1");
        resolve(&mut hosts, "two", &["10.0.0.1"]);
        assert_eq!((hosts.ip("one"), hosts.shown("two")), (None, "10.0.0.1"));
    }
}
