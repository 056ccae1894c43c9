//! Node flags, in messages and in CLUSTER NODES.

use std::fmt;

/// A set of node flags. The bit values match the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeFlags(u16);

impl NodeFlags {
    pub const NONE: NodeFlags = NodeFlags(0);
    pub const MASTER: NodeFlags = NodeFlags(1);
    pub const REPLICA: NodeFlags = NodeFlags(2);
    /// Possible failure: the local node cannot reach the flagged node.
    pub const PFAIL: NodeFlags = NodeFlags(4);
    /// A majority of the masters cannot reach the node.
    pub const FAIL: NodeFlags = NodeFlags(8);
    pub const MYSELF: NodeFlags = NodeFlags(16);
    /// The node has not replied yet, so it has a random placeholder ID.
    pub const HANDSHAKE: NodeFlags = NodeFlags(32);
    pub const NOADDR: NodeFlags = NodeFlags(64);
    /// Every new link to the node starts with MEET, until the node replies.
    pub const MEET: NodeFlags = NodeFlags(128);
    /// Replicas of other masters may migrate to this master when it has no working replica.
    pub const MIGRATE_TO: NodeFlags = NodeFlags(256);
    /// A replica with `cluster-replica-no-failover yes`.
    pub const NOFAILOVER: NodeFlags = NodeFlags(512);
    /// Set in a message header if the sender supports Valkey 8's light header. Only Valkey sets this flag.
    pub(crate) const VALKEY: NodeFlags = NodeFlags(2048);

    /// PFAIL or FAIL.
    pub const FAILING: NodeFlags = NodeFlags(4 | 8);
    /// MASTER or REPLICA.
    pub const ROLE: NodeFlags = NodeFlags(1 | 2);
    /// The flags that are copied from a gossip entry when it introduces a new node.
    pub(crate) const GOSSIPED: NodeFlags = NodeFlags(1 | 2 | 4 | 8 | 256 | 512);

    pub const fn from_bits(bits: u16) -> NodeFlags {
        NodeFlags(bits)
    }

    pub const fn bits(self) -> u16 {
        self.0
    }

    /// Returns whether at least one of the flags in `other` is set.
    pub const fn any(self, other: NodeFlags) -> bool {
        self.0 & other.0 != 0
    }

    pub const fn with(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 | other.0)
    }

    pub const fn without(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 & !other.0)
    }

    /// Returns the intersection with `mask`.
    pub const fn only(self, mask: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 & mask.0)
    }

    pub fn insert(&mut self, other: NodeFlags) {
        *self = self.with(other);
    }

    pub fn remove(&mut self, other: NodeFlags) {
        *self = self.without(other);
    }

    /// Returns the flag with this name in nodes.conf. `noflags` is the empty set.
    pub(crate) fn from_word(word: &str) -> Option<NodeFlags> {
        if word == "noflags" {
            return Some(NodeFlags::NONE);
        }
        WORDS.iter().find(|(_, w)| *w == word).map(|(flag, _)| *flag)
    }
}

/// The flag names, in the order in which Redis prints them.
const WORDS: [(NodeFlags, &str); 8] = [
    (NodeFlags::MYSELF, "myself"),
    (NodeFlags::MASTER, "master"),
    (NodeFlags::REPLICA, "slave"),
    (NodeFlags::PFAIL, "fail?"),
    (NodeFlags::FAIL, "fail"),
    (NodeFlags::HANDSHAKE, "handshake"),
    (NodeFlags::NOADDR, "noaddr"),
    (NodeFlags::NOFAILOVER, "nofailover"),
];

impl fmt::Display for NodeFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = WORDS.iter().filter(|(flag, _)| self.any(*flag)).map(|(_, word)| *word);
        f.write_str(words.next().unwrap_or("noflags"))?;
        words.try_for_each(|word| write!(f, ",{word}"))
    }
}

impl fmt::Debug for NodeFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
