//! The state of each link, for CLUSTER LINKS and INFO.

use cluster_bus::LinkId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of the unsent messages of one link. A message counts from the decision to send it until the socket has
/// accepted it.
#[derive(Default)]
pub struct Unsent(AtomicUsize);

impl Unsent {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Subtracts bytes that the socket has accepted.
    pub fn sent(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// How a link is protected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Protection {
    /// The other node has proved its ID.
    pub is_authenticated: bool,
    pub has_tls: bool,
}

#[derive(Default)]
struct LinkState {
    unsent: Arc<Unsent>,
    protection: Protection,
}

#[derive(Default)]
pub struct LinkStates {
    links: Mutex<HashMap<LinkId, LinkState>>,
}

impl LinkStates {
    /// Returns the counter of a link, which may not be open yet.
    pub fn unsent(&self, link: LinkId) -> Arc<Unsent> {
        self.links.lock().entry(link).or_default().unsent.clone()
    }

    pub fn add(&self, link: LinkId, bytes: usize) {
        self.unsent(link).0.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn set_protection(&self, link: LinkId, protection: Protection) {
        self.links.lock().entry(link).or_default().protection = protection;
    }

    /// Removes a link.
    pub fn forget(&self, link: LinkId) {
        self.links.lock().remove(&link);
    }

    /// Returns the size of the unsent messages of a link.
    pub fn unsent_bytes(&self, link: LinkId) -> usize {
        self.links.lock().get(&link).map_or(0, |state| state.unsent.bytes())
    }

    pub fn protection(&self, link: LinkId) -> Protection {
        self.links.lock().get(&link).map_or_else(Protection::default, |state| state.protection)
    }

    pub fn count(&self) -> usize {
        self.links.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_count_until_they_are_sent_or_their_link_is_closed() {
        let links = LinkStates::default();
        let [one, other] = [1, 2].map(LinkId::incoming);
        links.add(one, 100);
        links.add(other, 10);
        links.unsent(one).sent(40);
        assert_eq!((links.unsent_bytes(one), links.count()), (60, 2));
        links.forget(one);
        assert_eq!((links.unsent_bytes(one), links.count()), (0, 1));
    }
}
