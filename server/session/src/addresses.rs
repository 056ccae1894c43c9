//! Connection counts per IP address, for `maxclients-per-address` and `priority-subnets`.

use acl::network;
use foldhash::HashMap;
use os::ShrinkIfSparse;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;

type CountByIp = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// The number of open connections from each address.
#[derive(Default)]
pub struct ConnectionsByAddress {
    counts: CountByIp,
    /// Each connection from `priority-subnets` holds a clone, so the reference count tracks the number of such
    /// connections.
    priority: Arc<()>,
}

impl ConnectionsByAddress {
    /// Counts a new connection. Returns `None` if the address has `max` connections already; 0 means no limit.
    pub fn connect(&self, address: IpAddr, max: usize) -> Option<AddressPermit> {
        let address = network(address);
        let mut counts = self.counts.lock();
        let count = counts.get(&address).copied().unwrap_or(0);
        if max > 0 && count >= max {
            return None;
        }
        counts.insert(address, count + 1);
        Some(AddressPermit { counts: self.counts.clone(), address, _priority: None })
    }

    /// Marks a connection as coming from `priority-subnets`, so that [`ConnectionsByAddress::with_priority`] counts it.
    pub fn prioritize(&self, mut count: AddressPermit) -> AddressPermit {
        count._priority = Some(self.priority.clone());
        count
    }

    /// Returns the number of connections that were in `priority-subnets` when they were opened.
    pub fn with_priority(&self) -> usize {
        Arc::strong_count(&self.priority) - 1
    }
}

/// Counts a connection against its address until dropped.
pub struct AddressPermit {
    counts: CountByIp,
    address: IpAddr,
    _priority: Option<Arc<()>>,
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
                counts.shrink_if_sparse();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_count_until_they_are_dropped() {
        let (addresses, [one, other]) =
            (ConnectionsByAddress::default(), ["10.0.0.1", "10.0.0.2"].map(|a| a.parse().unwrap()));
        let mut open: Vec<_> = (0..2).map(|_| addresses.connect(one, 2)).collect();
        assert!(open.iter().all(Option::is_some));
        assert!(addresses.connect(one, 2).is_none());
        assert!(addresses.connect(other, 2).is_some());
        open.pop();
        open.push(addresses.connect(one, 2));
        assert!(open[1].is_some() && addresses.connect(one, 2).is_none());
        // Without a limit, connections still count, because there can be one later.
        assert!(addresses.connect(one, 0).is_some());
        open.clear();
        assert!(addresses.counts.lock().is_empty());
    }
}
