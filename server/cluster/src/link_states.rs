//! Tracks the number of unsent bytes on each link, for CLUSTER LINKS and INFO.

use cluster_bus::LinkId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The total size of one link's unsent messages. A message is counted from when it is queued until it has been written
/// to the socket.
#[derive(Default)]
pub(crate) struct UnsentBytes(AtomicUsize);

impl UnsentBytes {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Subtracts bytes that have been written to the socket.
    pub(crate) fn sent(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct UnsentBytesByLink(Mutex<HashMap<LinkId, Arc<UnsentBytes>>>);

impl UnsentBytesByLink {
    /// Returns a link's counter, creating it if necessary. The link need not be open yet.
    pub(crate) fn unsent(&self, link: LinkId) -> Arc<UnsentBytes> {
        self.0.lock().entry(link).or_default().clone()
    }

    pub(crate) fn add(&self, link: LinkId, bytes: usize) {
        self.unsent(link).0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes a link.
    pub(crate) fn forget(&self, link: LinkId) {
        self.0.lock().remove(&link);
    }

    /// Returns the size of the unsent messages of a link.
    pub(crate) fn unsent_bytes(&self, link: LinkId) -> usize {
        self.0.lock().get(&link).map_or(0, |unsent| unsent.bytes())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_count_until_they_are_sent_or_their_link_is_closed() {
        let links = UnsentBytesByLink::default();
        let [one, other] = [1, 2].map(LinkId::incoming);
        links.add(one, 100);
        links.add(other, 10);
        links.unsent(one).sent(40);
        assert_eq!((links.unsent_bytes(one), links.count()), (60, 2));
        links.forget(one);
        assert_eq!((links.unsent_bytes(one), links.count()), (0, 1));
    }
}
