//! Which facts a command needs from the nodes, and what a node has said about each.

use client::ClientError;

bitflags::bitflags! {
    /// What a survey reads besides INFO and a Sentinel's masters. A user needs permissions only for these.
    #[derive(Clone, Copy, PartialEq, Eq)]
    pub struct Needs: u8 {
        /// All nodes of any kind of deployment, by the newest topology, with the metrics that the user may read. Without
        /// this, the topology is the one that the seed reports.
        const OVERVIEW = 1;
        /// The view, state and migrations of each node. Fails outside a cluster.
        const CLUSTER = 1 << 1;
        /// What the health rules compare: all Sentinels, the nodes' setups, and the commands that a failover sends.
        const HEALTH = 1 << 2;
        /// The connections stay open.
        const CONNECTIONS = 1 << 3;
        /// The settings of the servers that affect a failover by Sentinels.
        const FAILOVER = 1 << 4;
    }
}

#[derive(Clone, Default, Debug)]
pub enum Fact<T> {
    /// No command needed it, or INFO has shown that it does not apply.
    #[default]
    NotAsked,
    /// The node has refused to tell, for this reason.
    Refused(String),
    Known(T),
}

impl<T> Fact<T> {
    /// Tells a refusal from a failure, after which nothing is known about the node.
    pub(crate) fn of(reply: Result<T, ClientError>) -> Result<Fact<T>, ClientError> {
        match reply {
            Err(error) if error.is_refusal() => Ok(Fact::Refused(client::printable(error.to_string()))),
            reply => reply.map(Fact::Known),
        }
    }

    pub fn known(&self) -> Option<&T> {
        if let Fact::Known(value) = self { Some(value) } else { None }
    }
}
