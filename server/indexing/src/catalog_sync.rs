//! Propagates the index catalog (index definitions, aliases and word lists) to all masters. Replicas receive it through
//! the replication stream.
//!
//! A master sends its catalog to the other masters after each change, and to any master that it discovers. Once a
//! second, it also compares catalogs with one other master, in case that master has restarted without its data.

use crate::calls::PendingCall;
use crate::{Deadline, Result, SearchError, SearchService};
use cluster::Routing;
use cluster_bus::{NodeId, RouteNode};
use parking_lot::Mutex;
use persistence::aof::wrapped;
use persistence::index_catalog::{FIRST_CLUSTER_VERSION, IndexCatalog};
use std::collections::BTreeMap;
use std::time::Duration;
use store::IndexSet;
use threads::SoleAccessProof;

const TICK: Duration = Duration::from_millis(200);
const TICKS_PER_COMPARISON: usize = 5;
/// The timeout for sending the catalog to one master. After a timeout, the catalog is sent again later.
pub(crate) const TIMEOUT_MS: u64 = 1000;

/// The checksum of the last catalog that each master accepted or refused.
pub(crate) type SentChecksums = Mutex<BTreeMap<NodeId, u64>>;

fn other_masters(routing: &Routing) -> impl Iterator<Item = &RouteNode> + Clone {
    routing.nodes.iter().filter(|node| node.is_master && node.id != routing.myself().id)
}

impl SearchService {
    pub(crate) fn run_spread(&self) {
        let mut last_version = 0;
        for tick in 0..usize::MAX {
            std::thread::sleep(TICK);
            self.idle.close_old();
            self.drop_idle_indexes();
            let Some(routing) = self.routing() else { continue };
            if !routing.myself().is_master || self.data.loading().is_alone() {
                continue;
            }
            // Skip this tick if the catalog has just changed with this node's vote. The master that made the change
            // will propagate it, and during a burst of changes, every comparison would find a difference.
            let version = self.data.indexes().current().catalog.last_version();
            if std::mem::replace(&mut last_version, version) != version && self.turns.has_granted(version) {
                continue;
            }
            let masters: Vec<NodeId> = other_masters(&routing).map(|node| node.id).collect();
            let compared = masters.get(tick / TICKS_PER_COMPARISON % masters.len().max(1));
            let compared = compared.filter(|_| tick % TICKS_PER_COMPARISON == 0);
            self.sent.lock().retain(|id, _| masters.contains(id) && Some(id) != compared);
            self.spread_catalog();
        }
    }

    /// Sends the catalog to the masters that may lack it, and waits for those that answer.
    pub(crate) fn spread_catalog(&self) {
        let Some(routing) = self.routing() else { return };
        let set = self.data.indexes().current();
        let lacks = |node: &&RouteNode| {
            !node.failed && self.sent.lock().get(&node.id) != Some(&set.catalog.checksum())
        };
        for node in other_masters(&routing).filter(lacks) {
            let result = self.send_catalog(node, &set, &Deadline::after(TIMEOUT_MS));
            if let Ok(()) | Err(SearchError::Refused { .. } | SearchError::NoSearch { .. }) = result {
                self.sent.lock().insert(node.id, set.catalog.checksum());
            }
        }
    }

    /// Sends the catalog to a node, unless that node's catalog already has the same digest.
    pub(crate) fn send_catalog(&self, node: &RouteNode, set: &IndexSet, deadline: &Deadline) -> Result<()> {
        if self
            .ask_about_catalog(node, &[], deadline)
            .reply(|digest| Some(digest.bytes()? == set.digest()))?
        {
            return Ok(());
        }
        self.send(node, &peers::command(&[b"FT._MERGE", &set.catalog.encode()]), deadline).reply(|_| Some(()))
    }

    /// Sends `FT._SHARD DIGEST` to `node`, followed by this node's ID and `words`. Without `words`, the reply is the
    /// digest of the receiver's catalog. [`SearchService::answer_about_catalog`] handles the request.
    pub(crate) fn ask_about_catalog<'p>(
        &'p self,
        node: &RouteNode,
        words: &[&[u8]],
        deadline: &'p Deadline,
    ) -> PendingCall<'p> {
        let sender = self.routing().map(|routing| routing.myself().id.to_string()).unwrap_or_default();
        self.send(
            node,
            &peers::command(&[&[&b"FT._SHARD"[..], b"DIGEST", sender.as_bytes()], words].concat()),
            deadline,
        )
    }

    pub fn has_other_masters(&self) -> bool {
        self.routing().is_some_and(|routing| other_masters(&routing).next().is_some())
    }

    /// Whether this node could join any cluster: it has no slots, and knows no other node.
    pub(crate) fn is_unattached(&self) -> bool {
        self.routing()
            .is_some_and(|routing| routing.nodes.len() == 1 && self.claims.of(routing).owners.is_empty())
    }

    /// Resets the versions of all catalog records if this node has left a cluster but still has that cluster's records.
    /// The higher version wins when catalogs merge, so those records could otherwise override the ones in the next
    /// cluster that the node joins. Returns whether the catalog changed.
    pub fn demote_foreign_catalog(&self) -> bool {
        let is_foreign = || {
            self.is_unattached()
                && !self.data.loading().is_alone()
                && self.data.indexes().current().catalog.last_version() >= FIRST_CLUSTER_VERSION
        };
        let Some(exclusive) = is_foreign().then(|| self.gate.enter_exclusive()).filter(|_| is_foreign())
        else {
            return false;
        };
        let catalog = &self.data.indexes().current().catalog;
        self.replace_catalog(&exclusive.proof().into(), catalog.with_version(catalog, 0));
        true
    }

    pub fn replace_catalog(&self, sole: &SoleAccessProof<'_>, catalog: IndexCatalog) {
        let encoded = catalog.encode();
        self.data.indexes().replace(catalog);
        self.data.log_own(sole, [&b""[..], &encoded].map(|bytes| (0, wrapped::merge_catalog(bytes))));
    }
}
