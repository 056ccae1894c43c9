//! Why a node that has restarted refuses writes. Errors, INFO and the tools all name the cause from this list.

/// What a node waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestartWait {
    Sentinels,
    /// Replicas of a server under Sentinel, one of which may have replaced it.
    Successor,
    /// Other nodes of its shard, which may have writes that it has lost.
    Replicas,
    LoadingNode,
    FormerMaster,
    /// A majority of the masters of a cluster.
    Masters,
    /// Nothing ends this wait: another process has the ID of this node.
    DuplicateId,
}

use RestartWait::*;

const WAITS: [(RestartWait, &str, &str); 7] = [
    (Sentinels, "sentinels", "waits for the Sentinels to confirm that it is still the master"),
    (Successor, "successor", "waits for its replicas, because one of them may have replaced it"),
    (Replicas, "replicas", "may have lost writes in a restart, and waits for its replicas"),
    (
        LoadingNode,
        "loading-node",
        "may have lost writes in a restart, and waits for a replica to load its data",
    ),
    (
        FormerMaster,
        "former-master",
        "lost writes in a restart, and waits for the master that it had replaced",
    ),
    (Masters, "masters", "has restarted, and waits for the other nodes to confirm that it is still a master"),
    (DuplicateId, "duplicate-id", "was started with a copy of the nodes.conf of a running node"),
];

impl RestartWait {
    /// The field of INFO that has the [name](RestartWait::name).
    pub const FIELD: &str = "restart_wait";
    /// A write waits for at most this time. Then it gets an error that names the cause.
    pub const PATIENCE_MS: i64 = 5000;

    pub fn parse(name: &str) -> Option<RestartWait> {
        WAITS.iter().find(|(_, other, _)| *other == name).map(|(wait, ..)| *wait)
    }

    pub fn name(self) -> &'static str {
        WAITS[self as usize].1
    }

    /// Returns the cause, as the predicate of a sentence about the node.
    pub fn cause(self) -> &'static str {
        WAITS[self as usize].2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_has_its_row() {
        assert!(WAITS.iter().all(|(wait, ..)| RestartWait::parse(wait.name()) == Some(*wait)));
    }
}
