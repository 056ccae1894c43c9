//! The reasons why a restarted node refuses writes, as reported in errors, INFO and the tools.

/// What a restarted node is waiting for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestartWaitReason {
    Sentinels,
    /// In a Sentinel deployment, the node's replicas, because one of them may have been promoted.
    Successor,
    /// The other nodes in the shard, which may have writes that this node lost in the restart.
    Replicas,
    LoadingNode,
    FormerMaster,
    /// Confirmation from a majority of the cluster's masters that this node is still a master.
    Masters,
    /// Another process has this node's ID. This wait never ends.
    DuplicateId,
}

use RestartWaitReason::*;

const WAITS: [(RestartWaitReason, &str, &str); 7] = [
    (Sentinels, "sentinels", "waits for the Sentinels to confirm that it is still the master"),
    (Successor, "successor", "waits for its replicas, because one of them may have replaced it"),
    (Replicas, "replicas", "may have lost writes in a restart, and waits for its replicas"),
    (
        LoadingNode,
        "starting-replica",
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

impl RestartWaitReason {
    /// The INFO field that reports the [name](RestartWaitReason::name).
    pub const FIELD: &str = "restart_wait";
    /// How long a write waits before it fails with an error that names the cause.
    pub const TIMEOUT_MS: i64 = 5000;

    pub fn parse(name: &str) -> Option<RestartWaitReason> {
        WAITS.iter().find(|(_, other, _)| *other == name).map(|(wait, ..)| *wait)
    }

    pub fn name(self) -> &'static str {
        WAITS[self as usize].1
    }

    /// Returns a description that completes the sentence "The node …".
    pub fn cause(self) -> &'static str {
        WAITS[self as usize].2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_has_its_row() {
        assert!(WAITS.iter().all(|(wait, ..)| RestartWaitReason::parse(wait.name()) == Some(*wait)));
    }

    #[test]
    fn no_name_has_a_word_that_scripts_search_for_in_info() {
        assert!(WAITS.iter().all(|(_, name, _)| !name.contains("role") && !name.contains("loading")));
    }
}
