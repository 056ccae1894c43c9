//! The nodes of a cluster and their slots, parsed from CLUSTER NODES.

use crate::address::Address;
use crate::text::printable;
use protocol::SLOT_COUNT;
use serde::Serialize;
use std::fmt;

/// The default offset from a node's client port to its cluster bus port.
pub const BUS_PORT_OFFSET: u16 = 10_000;

/// The slots `first..=last`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize)]
pub struct SlotRange {
    pub first: u16,
    pub last: u16,
}

impl SlotRange {
    #[allow(clippy::len_without_is_empty, reason = "a range has at least one slot")]
    pub fn len(self) -> usize {
        usize::from(self.last) + 1 - usize::from(self.first)
    }

    pub fn slots(self) -> impl Iterator<Item = u16> {
        self.first..=self.last
    }

    /// Merges ascending slots into ranges.
    pub fn join(slots: impl IntoIterator<Item = u16>) -> Vec<SlotRange> {
        let mut ranges: Vec<SlotRange> = Vec::new();
        for slot in slots {
            match ranges.last_mut() {
                Some(range) if range.last + 1 == slot => range.last = slot,
                _ => ranges.push(SlotRange { first: slot, last: slot }),
            }
        }
        ranges
    }

    /// Parses `5` or `0-5460`. Returns `None` if the range is invalid.
    pub fn parse(text: &str) -> Option<SlotRange> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let range = SlotRange { first: first.parse().ok()?, last: last.parse().ok()? };
        (range.first <= range.last && usize::from(range.last) < SLOT_COUNT).then_some(range)
    }
}

impl From<SlotRange> for std::ops::RangeInclusive<u16> {
    fn from(range: SlotRange) -> Self {
        range.first..=range.last
    }
}

impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationDirection {
    Migrating,
    Importing,
}

impl MigrationDirection {
    fn arrow(self) -> &'static str {
        match self {
            MigrationDirection::Migrating => "->-",
            MigrationDirection::Importing => "-<-",
        }
    }
}

/// A slot in the migrating or importing state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenSlot {
    pub slot: u16,
    pub direction: MigrationDirection,
    /// The ID of the node at the other end of the migration.
    pub peer: String,
}

impl OpenSlot {
    /// Parses `[93->-ID]` or `[93-<-ID]`.
    fn parse(text: &str) -> Option<OpenSlot> {
        let text = text.strip_prefix('[')?.strip_suffix(']')?;
        [MigrationDirection::Migrating, MigrationDirection::Importing].into_iter().find_map(|direction| {
            let (slot, peer) = text.split_once(direction.arrow())?;
            Some(OpenSlot { slot: SlotRange::parse(slot)?.first, direction, peer: peer.to_owned() })
        })
    }
}

impl fmt::Display for OpenSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}{}{}]", self.slot, self.direction.arrow(), self.peer)
    }
}

/// One line of CLUSTER NODES. Control characters are escaped in all string fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterNode {
    pub id: String,
    pub address: Address,
    pub bus_port: Option<u16>,
    /// The value of `cluster-announce-hostname`.
    pub hostname: Option<String>,
    pub flags: Vec<String>,
    /// The ID of this node's master, if the node is a replica.
    pub master: Option<String>,
    pub config_epoch: u64,
    /// Whether the queried node has a cluster bus link to this node.
    pub is_connected: bool,
    pub slots: Vec<SlotRange>,
    /// The migrating and importing slots. A node reports these only for itself.
    pub open_slots: Vec<OpenSlot>,
    /// The zero-based index of this line in the reply.
    pub position: usize,
}

impl ClusterNode {
    pub fn is(&self, flag: &str) -> bool {
        self.flags.iter().any(|have| have == flag)
    }

    pub fn is_master(&self) -> bool {
        self.is("master")
    }

    /// Whether the node is flagged FAIL or PFAIL.
    pub fn is_suspected(&self) -> bool {
        self.is("fail") || self.is("fail?")
    }

    pub fn slot_count(&self) -> usize {
        self.slots.iter().map(|range| range.len()).sum()
    }

    pub fn owns(&self, slot: u16) -> bool {
        self.slots.iter().any(|range| (range.first..=range.last).contains(&slot))
    }

    pub fn each_slot(&self) -> impl Iterator<Item = u16> {
        self.slots.iter().flat_map(|range| range.slots())
    }

    pub fn slots_text(&self) -> String {
        let ranges: Vec<String> = self.slots.iter().map(SlotRange::to_string).collect();
        ranges.join(" ")
    }

    /// Parses a line of the form `id ip:port@bus[,host] flags master ping pong epoch link slot…`. `from` is the address
    /// of the queried node.
    fn parse(line: &str, position: usize, from: &Address) -> Option<ClusterNode> {
        let line = printable(line);
        let mut words = line.split_ascii_whitespace();
        let id = words.next()?.to_owned();
        let mut endpoint = words.next()?.split(',');
        let mut ports = endpoint.next()?.split('@');
        let (host, port) = ports.next()?.rsplit_once(':')?;
        // Fall back to the queried host: a node does not know its own IP address until it has met another node.
        let host = if host.is_empty() { &from.host } else { host };
        let mut node = ClusterNode {
            id,
            address: Address::new(host, port.parse().ok()?),
            bus_port: ports.next().and_then(|port| port.parse().ok()),
            hostname: endpoint.next().filter(|name| !name.is_empty()).map(str::to_owned),
            flags: words.next()?.split(',').map(str::to_owned).collect(),
            master: words.next().filter(|&id| id != "-").map(str::to_owned),
            config_epoch: words.nth(2)?.parse().ok()?,
            is_connected: words.next()? == "connected",
            slots: Vec::new(),
            open_slots: Vec::new(),
            position,
        };
        for word in words {
            if word.starts_with('[') {
                node.open_slots.push(OpenSlot::parse(word)?);
            } else {
                node.slots.push(SlotRange::parse(word)?);
            }
        }
        node.slots.sort();
        node.slots.windows(2).all(|pair| pair[0].last < pair[1].first).then_some(node)
    }
}

/// One node's view of the cluster, as reported by CLUSTER NODES.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct TopologyView {
    pub nodes: Vec<ClusterNode>,
}

impl TopologyView {
    /// Parses the CLUSTER NODES reply of the node at `from`. Returns `None` if a line is invalid.
    pub fn parse(text: &str, from: &Address) -> Option<TopologyView> {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let nodes = lines.enumerate().map(|(position, line)| ClusterNode::parse(line, position, from));
        let mut nodes: Vec<ClusterNode> = nodes.collect::<Option<_>>()?;
        nodes.sort_by(|a, b| a.address.cmp(&b.address));
        Some(TopologyView { nodes })
    }

    pub fn myself(&self) -> Option<&ClusterNode> {
        self.nodes.iter().find(|node| node.is("myself"))
    }

    /// Returns the nodes that belong to the cluster: those with an address and a finished handshake.
    pub fn members(&self) -> impl Iterator<Item = &ClusterNode> {
        self.nodes.iter().filter(|node| !node.is("noaddr") && !node.is("handshake"))
    }

    /// Returns a node that is still in handshake or whose cluster bus link is not connected, if any.
    ///
    /// A view can list all members and still contain a handshake: if gossip about a node arrives before its CLUSTER
    /// MEET completes, the node is listed twice, as a member and as a handshake. Only a MEET from an unknown node
    /// starts a handshake, so once the view has all members and this returns `None`, no new handshake will appear.
    pub fn connecting(&self) -> Option<&ClusterNode> {
        let is_connecting = |node: &&ClusterNode| node.is("handshake") || !node.is_connected;
        self.nodes.iter().filter(|node| !node.is("noaddr") && !node.is("myself")).find(is_connecting)
    }

    pub fn by_id(&self, id: &str) -> Option<&ClusterNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn master_of(&self, replica: &ClusterNode) -> Option<&ClusterNode> {
        self.by_id(replica.master.as_ref()?)
    }

    pub fn replicas_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a ClusterNode> {
        self.nodes.iter().filter(move |node| node.master.as_deref() == Some(id))
    }

    /// Returns the owner of each slot.
    pub fn owners(&self) -> Vec<Option<&str>> {
        let mut owners = vec![None; SLOT_COUNT];
        for node in &self.nodes {
            for range in &node.slots {
                owners[usize::from(range.first)..=usize::from(range.last)].fill(Some(node.id.as_str()));
            }
        }
        owners
    }

    /// Returns the number of slots that have an owner.
    pub fn covered(&self) -> usize {
        self.owners().iter().flatten().count()
    }

    /// Returns a canonical string that lists each member's ID, master and slots. Two views have the same signature if
    /// they agree on the topology.
    pub fn signature(&self) -> String {
        let mut lines: Vec<String> = self
            .members()
            .map(|node| {
                format!("{} {} {}", node.id, node.master.as_deref().unwrap_or("-"), node.slots_text())
            })
            .collect();
        lines.sort();
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
b2 127.0.0.1:7001@17001,host-b master - 0 1700 2 connected 5461-10922 [93->-a1]
a1 :7000@17000 myself,master - 0 0 1 connected 0-92 94-5460 93
c3 ::1:7002@17002 slave,fail a1 0 1700 1 disconnected
d4 :0@0 master,noaddr - 0 0 3 disconnected
";

    #[test]
    fn cluster_nodes_is_parsed() {
        let view = TopologyView::parse(TEXT, &Address::local(7000)).unwrap();
        let myself = view.myself().unwrap();
        assert_eq!(myself.address, Address::local(7000));
        assert_eq!(myself.slot_count(), 5461);
        assert!(myself.owns(93) && !myself.owns(5461));
        let b2 = view.by_id("b2").unwrap();
        assert_eq!(
            b2.open_slots,
            [OpenSlot { slot: 93, direction: MigrationDirection::Migrating, peer: "a1".into() }]
        );
        assert_eq!(b2.open_slots[0].to_string(), "[93->-a1]");
        assert_eq!((b2.bus_port, b2.hostname.as_deref(), b2.config_epoch), (Some(17001), Some("host-b"), 2));
        assert_eq!(view.by_id("c3").unwrap().address, Address::new("::1", 7002));
        assert!(view.by_id("c3").unwrap().is("fail"));
        assert_eq!(view.replicas_of("a1").count(), 1);
        assert_eq!(view.covered(), 10_923);
        assert_eq!(view.members().count(), 3);
    }

    #[test]
    fn nodes_that_agree_have_the_same_signature() {
        let here = Address::local(7000);
        let a = TopologyView::parse(
            "a 1.1.1.1:1@1 myself,master - 0 0 1 connected 0-3 5\nb 1.1.1.2:1@1 slave a 0 0 1 connected\n",
            &here,
        );
        let b = TopologyView::parse(
            "b 1.1.1.2:1@1 myself,slave a 0 0 1 connected\na 1.1.1.1:1@1 master - 0 9 1 connected 5 0-3\n",
            &here,
        );
        assert_eq!(a.unwrap().signature(), b.unwrap().signature());
    }

    #[test]
    fn invalid_lines_are_an_error() {
        let here = Address::local(1);
        for text in [
            "a",
            "a b c d e f g h",
            "a 1.1.1.1:1@1 master - 0 0 1 connected 9-3",
            "a 1.1.1.1:1@1 master - 0 0 1 connected 0-16384",
            "a 1.1.1.1:1@1 master - 0 0 1 connected 0-5 5",
            "a 1.1.1.1:1@1 master - 0 0 1 connected [16384->-b]",
        ] {
            assert!(TopologyView::parse(text, &here).is_none(), "{text}");
        }
    }
}
