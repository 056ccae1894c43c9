//! Free ports, which neither other test processes nor `balas cluster run` choose.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Mutex;

/// The distance from a node's port to the port of its cluster bus.
pub const BUS_PORT_OFFSET: u16 = 10_000;
/// The ports of servers. Neither they nor their bus ports are in the range from which the system takes the ports of
/// outgoing connections, so a server that is restarted finds its port still free.
const PORTS: Range<u16> = 10_100..20_000;
/// The distance from the port of a group's member to its voter's.
pub const VOTER_PORT_OFFSET: u16 = 20_000;
/// The ports whose voter ports are outside that range too.
const MEMBER_PORTS: Range<u16> = PORTS.start..32_768 - VOTER_PORT_OFFSET;

/// A free port whose bus port is free too. Other processes may choose it when this value is dropped.
pub struct ReservedPort {
    pub port: u16,
    _lock: OwnedFd,
}

impl ReservedPort {
    pub fn choose() -> ReservedPort {
        choose_consecutive(1, PORTS).remove(0)
    }

    /// Returns `None` if the port is reserved or in use.
    pub fn of(port: u16) -> Option<ReservedPort> {
        let lock = platform::tools::lock_port(port)?;
        // A listening socket could be inherited by a process that another test starts at this moment.
        let is_free = |port: u16| TcpStream::connect(("127.0.0.1", port)).is_err();
        (is_free(port) && is_free(port + BUS_PORT_OFFSET)).then_some(ReservedPort { port, _lock: lock })
    }
}

/// A free port whose bus port is free too. It stays reserved until this process ends.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// As [`free_port`], for so many consecutive ports. Returns the first one.
pub fn free_ports(count: u16) -> u16 {
    choose_consecutive(count, PORTS).leak()[0].port
}

/// As [`free_port`], for a member of a group.
pub fn free_member_port() -> u16 {
    let is_free = |port: &u16| TcpStream::connect(("127.0.0.1", port + VOTER_PORT_OFFSET)).is_err();
    let mut ports = std::iter::repeat_with(|| choose_consecutive(1, MEMBER_PORTS).leak()[0].port);
    ports.find(is_free).expect("the search has no end")
}

/// Each port is returned only once in this process.
fn choose_consecutive(count: u16, range: Range<u16>) -> Vec<ReservedPort> {
    static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut taken = TAKEN.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    // Test processes that run at the same time try different ports.
    let mut rng = fastrand::Rng::with_seed(u64::from(std::process::id()) << 16 | taken.len() as u64);
    for _ in range.clone() {
        let first = rng.u16(range.start..range.end - count);
        let reserve = |port| if taken.contains(&port) { None } else { ReservedPort::of(port) };
        if let Some(ports) = (first..first + count).map(reserve).collect() {
            taken.extend(first..first + count);
            return ports;
        }
    }
    panic!("found no {count} free ports in {range:?}, or this process may open no more files");
}

/// Returns an address of this machine besides loopback. Ends the test if there is none.
pub fn own_address() -> std::net::Ipv4Addr {
    let listed = std::process::Command::new("hostname").arg("-I").output().map(|output| output.stdout);
    let own =
        String::from_utf8_lossy(&listed.unwrap_or_default()).split(' ').find_map(|word| word.parse().ok());
    own.unwrap_or_else(|| crate::missing::skip("an address besides loopback"))
}
