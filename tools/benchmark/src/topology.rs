//! The servers under test: a single server, or a cluster's masters and their slots.

use crate::error::{Error, name};
use crate::node::{self, TargetNode};
use arc_swap::ArcSwap;
use client::topology::TopologyView;
use client::{Address, ConnectConfig, Endpoint};
use parking_lot::Mutex;
use protocol::{SLOT_COUNT, Slot};
use std::sync::Arc;

pub(crate) struct Master {
    /// The cluster node ID. Empty for a standalone server.
    pub id: String,
    pub node: Arc<TargetNode>,
    /// The master's slots. Empty if and only if it is not in a cluster.
    pub slots: Vec<Slot>,
}

/// A shared list of masters. Never empty.
pub(crate) type SharedMasterList = Arc<Vec<Master>>;

/// The list of masters, shared by all threads.
pub(crate) struct Topology {
    masters: ArcSwap<Vec<Master>>,
    /// Held during a refresh, so that only one thread at a time reloads the topology.
    refreshing: Mutex<()>,
}

impl Topology {
    pub(crate) fn standalone(node: TargetNode) -> Topology {
        Topology::new(vec![Master { id: String::new(), node: Arc::new(node), slots: Vec::new() }])
    }

    /// Discovers a cluster's masters through the node `entry`. Also returns the addresses of masters that are skipped
    /// because they have no slots.
    pub(crate) fn of_cluster(
        entry: &Endpoint,
        auth: &ConnectConfig,
    ) -> Result<(Topology, Vec<String>), Error> {
        let (empty, listed): (Vec<_>, Vec<_>) =
            list_masters(entry, auth)?.into_iter().partition(ListedMaster::is_empty);
        let masters = visit(listed, &[], auth)?;
        Ok((Topology::new(masters), empty.iter().map(|master| name(&master.endpoint)).collect()))
    }

    fn new(masters: Vec<Master>) -> Topology {
        Topology { masters: ArcSwap::from_pointee(masters), refreshing: Mutex::new(()) }
    }

    pub(crate) fn masters(&self) -> SharedMasterList {
        self.masters.load_full()
    }

    /// Reloads the list of masters from `node`, unless another thread has already replaced `known`. Returns whether
    /// this call changed the list.
    pub(crate) fn refresh(
        &self,
        known: &SharedMasterList,
        node: &TargetNode,
        auth: &ConnectConfig,
    ) -> Result<bool, Error> {
        let _only_thread = self.refreshing.lock();
        if !Arc::ptr_eq(known, &self.masters()) {
            return Ok(false);
        }
        let mut listed = list_masters(&node.endpoint, auth)?;
        listed.retain(|master| !master.is_empty());
        // Connections are assigned to masters by position in this list, but each node lists the masters in a different
        // order. Keep the old order, so that most connections keep their master.
        listed.sort_by_key(|new| known.iter().position(|old| old.id == new.id).unwrap_or(usize::MAX));
        let masters = visit(listed, known, auth)?;
        let is_same =
            |(new, old): (&Master, &Master)| Arc::ptr_eq(&new.node, &old.node) && new.slots == old.slots;
        let has_changed = masters.len() != known.len() || !masters.iter().zip(known.iter()).all(is_same);
        if has_changed {
            self.masters.store(Arc::new(masters));
        }
        Ok(has_changed)
    }
}

/// Builds the list of masters, connecting to those that are not already `known`.
fn visit(listed: Vec<ListedMaster>, known: &[Master], auth: &ConnectConfig) -> Result<Vec<Master>, Error> {
    if listed.is_empty() {
        return Err(Error::NoMasters);
    }
    let master = |ListedMaster { id, endpoint, slots }| {
        let node = match known.iter().find(|old| old.id == id) {
            Some(old) => old.node.clone(),
            None => Arc::new(TargetNode::visit(&endpoint, auth)?),
        };
        Ok(Master { id, node, slots })
    };
    listed.into_iter().map(master).collect()
}

/// A master's line of CLUSTER NODES.
#[derive(PartialEq, Debug)]
struct ListedMaster {
    id: String,
    endpoint: Endpoint,
    slots: Vec<Slot>,
}

impl ListedMaster {
    fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

fn list_masters(node: &Endpoint, auth: &ConnectConfig) -> Result<Vec<ListedMaster>, Error> {
    let failed = |reason| Error::Cluster(node.clone(), reason);
    let reply =
        node::log_in(node, auth)?.call(&["CLUSTER", "NODES"]).map_err(|error| failed(error.to_string()))?;
    if let Some(text) = reply.error() {
        return Err(failed(text));
    }
    parse_masters(&reply.text(), node).ok_or_else(|| failed("invalid reply to CLUSTER NODES".into()))
}

/// Parses the masters from the CLUSTER NODES reply sent by `from`, preserving their order.
fn parse_masters(text: &str, from: &Endpoint) -> Option<Vec<ListedMaster>> {
    // Leave missing hosts empty instead of defaulting to `from`, which can be a Unix socket.
    let mut nodes = TopologyView::parse(text, &Address::default())?.nodes;
    nodes.retain(|node| node.is_master());
    nodes.sort_by_key(|node| node.position);
    if nodes.iter().map(|node| node.slot_count()).sum::<usize>() > SLOT_COUNT {
        return None;
    }
    let listed = nodes.into_iter().map(|node| {
        // For the replying node, use the address that we connected to, unless the node reports a different host. A node
        // does not know its own IP until it has met another node, and is unaware of port forwarding.
        let host = &node.address.host;
        let is_from = node.is("myself")
            && (host.is_empty() || matches!(from, Endpoint::Tcp(given) if given.host == *host));
        let slots = node.each_slot().filter_map(Slot::new).collect();
        ListedMaster {
            endpoint: if is_from { from.clone() } else { Endpoint::Tcp(node.address) },
            id: node.id,
            slots,
        }
    });
    Some(listed.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_and_their_slots_are_read() {
        let from = Endpoint::Tcp(Address::new("entry", 1));
        let text = "a :7000@17000 myself,master - 0 0 1 connected 0-1 5 [5->-b]\n\
                    r 10.0.0.3:7002@17002 slave a 0 0 1 connected\n\
                    b\x1b ::1:7001@17001,name,shard-id=x master,fail? - 0 0 2 connected\n";
        let slots = [0, 1, 5].map(|number| Slot::new(number).unwrap()).to_vec();
        let expected = vec![
            ListedMaster { id: "a".into(), endpoint: from.clone(), slots },
            ListedMaster {
                id: r"b\x1b".into(),
                endpoint: Endpoint::Tcp(Address::new("::1", 7001)),
                slots: vec![],
            },
        ];
        assert_eq!(parse_masters(text, &from), Some(expected));
        for slots in ["16384", "x", "0-16383 0"] {
            assert_eq!(parse_masters(&format!("a :1@2 master - 0 0 1 connected {slots}"), &from), None);
        }
    }
}
