//! The other servers that a server outside a cluster has replicated with.

use crate::address::Address;

/// The maximum number of entries in each list.
pub(crate) const ADDRESSES_MAX: usize = 6;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Peers {
    /// Its past and current masters and replicas, oldest first.
    pub former: Vec<Address>,
    /// The former peers that have not connected since an operator declared this server's dataset authoritative.
    pub overruled: Vec<Address>,
    /// Its most recent replicas.
    pub replicas: Vec<Address>,
}

impl Peers {
    /// Remembers a master or replica. The first entry is never evicted, because configuration files that were never
    /// rewritten still point to that server.
    pub(crate) fn remember(&mut self, address: &str) {
        let Some(address) = Address::parse(address) else { return };
        self.overruled.retain(|overruled| *overruled != address);
        self.former.extend(Some(address).filter(|address| !self.former.contains(address)));
        if self.former.len() > ADDRESSES_MAX {
            self.former.remove(1);
        }
    }

    pub(crate) fn remember_replica(&mut self, address: &str) {
        self.remember(address);
        self.replicas.extend(Address::parse(address).filter(|address| !self.replicas.contains(address)));
        self.replicas.drain(..self.replicas.len().saturating_sub(ADDRESSES_MAX));
    }
}
