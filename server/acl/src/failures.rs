//! Counts failed logins per address, and delays the error reply with exponential backoff.
//!
//! ```text
//!  wrong password ──▶ count of its address + 1 ──▶ the first ones: no delay
//!  right password ──▶ count = 0                └─▶ then 100 ms, 200 ms, 400 ms, … up to `auth-delay-max`
//! ```

use foldhash::HashMap;
use parking_lot::Mutex;
use std::net::IpAddr;

/// Number of failed logins that are answered without delay. This allows for typos, and for a client that retries until
/// its configuration is corrected.
const FREE_FAILURES: u32 = 10;
/// The initial delay, which doubles with each further failure.
const FIRST_DELAY_MS: u64 = 100;
/// How long a table of failure counts (a *generation*) stays current. After this time, the next failed login starts a
/// new generation. An address without failures in two consecutive generations is forgotten.
const GENERATION_MS: i64 = 10 * 60 * 1000;
/// The maximum number of addresses in each of the two generations.
const ADDRESSES_MAX: usize = 4096;

/// The number of failed logins per address since its last successful login.
#[derive(Default)]
pub struct LoginFailures(Mutex<FailureCounts>);

/// Two generations of failure counts. When `new` fills up or ages out, it replaces `old`, whose addresses are
/// forgotten. This bounds memory usage, and keeps the cost of a login independent of the number of addresses.
#[derive(Default)]
struct FailureCounts {
    new: HashMap<IpAddr, u32>,
    old: HashMap<IpAddr, u32>,
    began_ms: i64,
}

impl LoginFailures {
    /// Records a failed login, and returns the reply delay in milliseconds, at most `max_ms`. `now_ms` must come from a
    /// monotonic clock.
    pub fn add(&self, address: IpAddr, now_ms: i64, max_ms: u64) -> u64 {
        let address = network(address);
        let mut tables = self.0.lock();
        // Generations rotate only on a failed login, so after a long quiet period `new` has expired too and must be
        // discarded.
        if now_ms - tables.began_ms > 2 * GENERATION_MS {
            tables.new.clear();
        }
        let is_full = tables.new.len() >= ADDRESSES_MAX && !tables.new.contains_key(&address);
        if is_full || now_ms - tables.began_ms > GENERATION_MS {
            tables.old = std::mem::take(&mut tables.new);
            tables.began_ms = now_ms;
        }
        let before = tables.old.remove(&address).unwrap_or(0);
        let count = tables.new.entry(address).or_insert(before);
        *count = count.saturating_add(1);
        match count.checked_sub(FREE_FAILURES + 1) {
            None => 0,
            Some(doublings) => (FIRST_DELAY_MS << doublings.min(32)).min(max_ms),
        }
    }

    /// Clears the failure counts of all addresses.
    pub fn reset(&self) {
        *self.0.lock() = FailureCounts::default();
    }

    /// Clears an address's failure count after a successful login.
    pub fn forget(&self, address: IpAddr) {
        let address = network(address);
        let mut tables = self.0.lock();
        tables.new.remove(&address);
        tables.old.remove(&address);
    }
}

/// Normalizes an address for per-address limits. An IPv6 address is reduced to its /64 prefix, because its owner
/// usually controls that whole network.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !address.is_loopback() => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn delays(failures: &LoginFailures, from: &str, count: usize) -> Vec<u64> {
        (0..count).map(|_| failures.add(address(from), 0, 1000)).collect()
    }

    #[test]
    fn delays_double_up_to_the_maximum_and_end_with_a_right_password() {
        let failures = LoginFailures::default();
        assert_eq!(delays(&failures, "10.0.0.1", 10), [0; 10]);
        assert_eq!(delays(&failures, "10.0.0.1", 6), [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(delays(&failures, "10.0.0.2", 1), [0]);
        assert_eq!(delays(&failures, "10.0.0.1", 100)[99], 1000);
        failures.forget(address("::ffff:10.0.0.1"));
        assert_eq!(delays(&failures, "10.0.0.1", 11)[10], 100);
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_together() {
        let failures = LoginFailures::default();
        delays(&failures, "2001:db8::1", 10);
        assert_eq!(delays(&failures, "2001:db8::ffff:1", 1), [100]);
        assert_eq!(delays(&failures, "2001:db8:0:1::1", 1), [0]);
        assert_eq!(network(address("::1")), address("::1"));
    }

    #[test]
    fn the_only_failing_address_is_forgotten_too() {
        let failures = LoginFailures::default();
        assert_eq!(delays(&failures, "10.0.0.1", 11)[10], 100);
        assert_eq!(failures.add(address("10.0.0.1"), 2 * GENERATION_MS + 1, 1000), 0);
    }

    #[test]
    fn old_addresses_are_forgotten_and_the_tables_stay_small() {
        let failures = LoginFailures::default();
        delays(&failures, "10.0.0.1", 10);
        // Every failure renews the address.
        assert_eq!(failures.add(address("10.0.0.1"), GENERATION_MS + 1, 1000), 100);
        assert_eq!(failures.add(address("10.0.0.1"), 2 * GENERATION_MS + 2, 1000), 200);
        failures.add(address("10.0.0.2"), 3 * GENERATION_MS + 3, 1000);
        failures.add(address("10.0.0.2"), 4 * GENERATION_MS + 4, 1000);
        assert_eq!(failures.add(address("10.0.0.1"), 4 * GENERATION_MS + 5, 1000), 0);
        for n in 0..3 * ADDRESSES_MAX as u32 {
            failures.add(IpAddr::V4(n.into()), 4 * GENERATION_MS + 5, 1000);
        }
        let tables = failures.0.lock();
        assert!(tables.new.len() <= ADDRESSES_MAX && tables.old.len() <= ADDRESSES_MAX);
    }
}
