//! The state of a cluster as reported by one node.

use super::link::{NodeConnection, count};
use client::topology::{ClusterNode, TopologyView};
use client::{Address, ClientError, InfoReply, Value, field, printable};
use std::collections::HashMap;

/// The endpoint reported for a node without a hostname when `cluster-preferred-endpoint-type` is `hostname`.
pub(crate) const NO_HOSTNAME: &str = "?";

/// CLUSTER SLOTS is skipped if there are more slot ranges than this, because it repeats a shard's nodes for every
/// range.
const RANGES_MAX: usize = 1000;

#[derive(Default)]
pub struct ClusterView {
    pub at_ms: u64,
    pub view: TopologyView,
    pub signature: String,
    /// A fingerprint of all node addresses, for comparing views.
    pub addresses: String,
    /// `INFO bus`, which only Balas has.
    pub bus: InfoReply,
    /// Whether the node is known to listen only on loopback addresses.
    pub is_loopback_only: bool,
    /// The master addresses that this node advertises to clients, keyed by node ID. Empty if CLUSTER SLOTS was skipped
    /// or refused.
    pub endpoints: HashMap<String, Address>,
    /// The node IDs in each shard, from CLUSTER SHARDS. Fetched only if a failed master has lost its slots, because
    /// CLUSTER NODES does not show which node replaced it.
    pub shards: Vec<Vec<String>>,
    /// The hostname that this node announces to clients, if it does not resolve on this machine.
    pub unresolved_name: Option<String>,
    /// The Unix time of the first unanswered ping to each node, by node ID.
    pub unanswered_since_ms: HashMap<String, u64>,
}

impl ClusterView {
    /// Parses CLUSTER NODES. Returns `None` if it is invalid.
    pub fn parse(nodes: &Value, from: &Address, at_ms: u64) -> Option<ClusterView> {
        let text = nodes.text();
        let view = TopologyView::parse(&text, from)?;
        let unanswered = |line: &str| {
            let mut words = line.split_ascii_whitespace();
            Some((words.next()?.to_owned(), words.nth(3)?.parse().ok().filter(|unix_ms| *unix_ms > 0)?))
        };
        Some(ClusterView {
            at_ms,
            signature: view.signature(),
            addresses: view.members().map(|node| format!("{} {}\n", node.id, node.address)).collect(),
            unanswered_since_ms: text.lines().filter_map(unanswered).collect(),
            view,
            ..ClusterView::default()
        })
    }

    /// Fetches the bus links, endpoints and shards. `info` is the node's INFO.
    pub fn complete(&mut self, link: &mut NodeConnection, info: &InfoReply) -> Result<(), ClientError> {
        let listeners = info.numbered("listener").filter(|(_, line)| !line.starts_with("name=unix"));
        let fields = listeners.flat_map(|(_, line)| line.split(','));
        let addresses: Vec<&str> = fields.filter_map(|field| field.strip_prefix("bind=")).collect();
        self.is_loopback_only = !addresses.is_empty() && addresses.into_iter().all(crate::is_loopback);
        if info.is_balas()
            && let Ok(reply) = link.optional(&["INFO", "bus"])?
        {
            self.bus = InfoReply::parse(&reply.text());
        }
        // Skip CLUSTER SLOTS on a node that knows no other nodes, because it never redirects clients.
        let ranges: usize = self.view.nodes.iter().map(|node| node.slots.len()).sum();
        if self.view.nodes.len() > 1
            && ranges <= RANGES_MAX
            && let Ok(reply) = link.optional(&["CLUSTER", "SLOTS"])?
        {
            self.endpoints = reply.items().iter().filter_map(master_endpoint).collect();
        }
        let is_replaced = |node: &ClusterNode| node.is("fail") && node.is_master() && node.slots.is_empty();
        if self.view.nodes.iter().any(is_replaced)
            && !may_crash_on_shards(info)
            && let Ok(reply) = link.optional(&["CLUSTER", "SHARDS"])?
        {
            self.shards = reply.items().iter().map(node_ids).collect();
        }
        let own = self.view.myself().and_then(|myself| self.endpoints.get(&myself.id));
        let named = own.filter(|own| !["", NO_HOSTNAME].contains(&own.host.as_str()));
        self.unresolved_name = named.filter(|own| own.ip().is_err()).map(|own| own.host.clone());
        Ok(())
    }

    /// Returns the address to which this node redirects clients for `master`. The master's hostname is replaced by its
    /// IP address, so that results are comparable between nodes with different `cluster-preferred-endpoint-type`
    /// settings.
    pub fn redirect_to(&self, master: &ClusterNode) -> Address {
        let given = self.endpoints.get(&master.id).unwrap_or(&master.address);
        let is_alias = given.host.is_empty() || Some(&given.host) == master.hostname.as_ref();
        Address::new(if is_alias { &master.address.host } else { &given.host }, given.port)
    }

    /// Returns the master that owns the slots of `node`'s shard.
    pub fn owner_in_shard_of(&self, node: &ClusterNode) -> Option<&ClusterNode> {
        let shard = self.shards.iter().find(|ids| ids.contains(&node.id))?;
        shard.iter().filter_map(|id| self.view.by_id(id)).find(|other| !other.slots.is_empty())
    }
}

/// Returns the ID and the address of the master in an entry of CLUSTER SLOTS.
fn master_endpoint(range: &Value) -> Option<(String, Address)> {
    let [host, port, id, ..] = range.items().get(2)?.items() else { return None };
    let address = Address::new(&printable(host.bytes().unwrap_or_default()), count(port)?.try_into().ok()?);
    Some((printable(id.bytes()?), address))
}

/// Returns the IDs in an entry of CLUSTER SHARDS.
fn node_ids(shard: &Value) -> Vec<String> {
    let nodes = field(shard, "nodes").map_or(&[][..], Value::items);
    nodes.iter().filter_map(|node| Some(printable(field(node, "id")?.bytes()?))).collect()
}

/// Whether the node may be Redis 7.2, which can crash on CLUSTER SHARDS if the cluster also has Redis 7.0 nodes.
fn may_crash_on_shards(info: &InfoReply) -> bool {
    let is_redis = ["balas_version", "valkey_version"].into_iter().all(|name| info.text(name).is_empty());
    let version = info.text("redis_version");
    is_redis && (version.is_empty() || version.starts_with("7.2."))
}
