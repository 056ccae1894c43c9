//! Says what the operator can do about an incident.

use super::causes::{Causes, Votes};
use super::incidents::Incident;
use super::observation::{Fault, ObservedShard};
use crate::overview::{DeploymentKind, NodeRole};

impl Causes<'_> {
    pub(super) fn check_network(&self) -> String {
        self.seen.lockout.clone().unwrap_or_else(|| {
            let more = match self.seen.kind {
                DeploymentKind::Cluster => {
                    ", the cluster bus port, and their logs for links refused because of a password, cluster-auth or cluster-secret"
                }
                _ => "",
            };
            format!("check the network and firewalls between the nodes{more}")
        })
    }

    /// Returns the remedy that loses nothing, or `None` if the fault passes by itself.
    pub(super) fn remedy(&self, fault: Fault, nodes: &[usize], is_last_replica: bool) -> Option<String> {
        let names = self.names(nodes);
        Some(match fault {
            Fault::Partitioned => self.check_network(),
            Fault::Busy => format!("wait, or send SCRIPT KILL or FUNCTION KILL to {names}"),
            Fault::Silent if !nodes.iter().any(|node| self.is_missed(*node)) => {
                format!(
                    "a slow command or script has this effect, so wait a few seconds. Then check the process, the machine and the network of {names}"
                )
            }
            Fault::Silent => format!("check the process, the machine and the network of {names}"),
            Fault::Stopped if self.seen.kind == DeploymentKind::Unknown => return None,
            Fault::Stopped if is_last_replica && self.seen.kind == DeploymentKind::Cluster => {
                format!("restart {names}, or add a replica with 'balas cluster add-node --replica'")
            }
            Fault::Stopped => format!("restart {names}"),
            Fault::Displaced => format!(
                "start {names} with the old nodes.conf, or else use 'balas cluster remove-node' and 'add-node'"
            ),
            Fault::Unlisted | Fault::Unlinked => format!("check the log of {names}"),
            Fault::DiskFailed => format!("free up disk space on {names}, or see the log for another cause"),
            Fault::RejectsPings => {
                format!("check the password with which the Sentinels log in, and the log of {names}")
            }
            Fault::Hidden
                if nodes
                    .iter()
                    .any(|node| self.seen.shards.iter().any(|shard| shard.master == Some(*node))) =>
            {
                "clients in this network cannot reach it either, so check the announced address".to_owned()
            }
            Fault::Loading | Fault::Returning | Fault::Hidden | Fault::Refused | Fault::Syncing => {
                return None;
            }
        })
    }

    /// Returns what to do if the nodes that seem to be gone do not return.
    pub(super) fn further_steps(&self, incident: &Incident<'_>) -> Option<String> {
        let gone = Vec::from_iter(incident.nodes.iter().copied().filter(|node| self.is_gone(*node)));
        if incident.stuck.iter().any(|shard| shard.electorate.is_none()) {
            return Some(
                "run 'balas sentinel check' to see which Sentinels are down or partitioned".to_owned(),
            );
        }
        let condition = format!(
            "only if {} {} gone for good",
            self.names(&gone),
            if gone.len() == 1 { "is" } else { "are" }
        );
        if self.seen.is_group && incident.missing_votes.is_some_and(|votes| votes.after_repair < votes.needed)
        {
            return Some(format!(
                "{condition}, start replacements with empty directories, and run this check again"
            ));
        }
        let mut steps = Vec::from_iter(
            incident.lost.iter().filter_map(|shard| self.last_resort(shard, incident.missing_votes)),
        );
        steps.sort();
        steps.dedup();
        if steps.is_empty() && incident.missing_votes.is_some_and(|votes| votes.after_repair < votes.needed) {
            let masters = incident.stuck.iter().filter(|shard| shard.is_unconfirmed && !self.is_lost(shard));
            steps.extend(masters.filter_map(|shard| shard.master).map(|master| {
                format!(
                    "send CONFIG SET replication-mode async to {}, which can lose writes",
                    self.names(&[master])
                )
            }));
        }
        if !steps.is_empty() {
            return Some(format!("{condition}, {}", steps.join(", and ")));
        }
        // A reset Sentinel learns the other nodes from the master, so it would forget those that are only out of reach.
        let has_separate_sentinels = self.seen.kind == DeploymentKind::Sentinel && !self.seen.is_group;
        let is_working = |(shard, missing_votes): (&ObservedShard, &Option<Votes>)| {
            shard.electorate.is_some() && missing_votes.is_none() && !self.is_lost(shard) && !shard.is_waiting
        };
        let is_calm =
            self.partitioned.is_empty() && self.seen.shards.iter().zip(&self.missing_votes).all(is_working);
        (has_separate_sentinels && is_calm && !gone.is_empty())
            .then(|| format!("{condition}, send SENTINEL RESET * to all Sentinels, one at a time"))
    }

    /// Returns the way out of an outage that can lose writes, or `None` if there is no reason to consider it.
    fn last_resort(&self, shard: &ObservedShard, missing_votes: Option<Votes>) -> Option<String> {
        let master = shard.master.filter(|master| self.is_gone(*master))?;
        let is_cluster = self.seen.kind == DeploymentKind::Cluster;
        // A master that is silent only for us may just be slow.
        let has_witness = self.is_missed(master)
            || shard.replicas.iter().any(|at| self.seen.nodes[*at].symptom == Some(Fault::Unlinked));
        if self.seen.kind == DeploymentKind::Unknown
            || self.faults[master] == Some(Fault::Silent) && !has_witness
        {
            return None;
        }
        if shard.replicas.iter().all(|replica| self.is_gone(*replica)) {
            let first = if is_cluster {
                "give up the keys with 'balas cluster fix --abandon-unreachable', and "
            } else {
                ""
            };
            return Some(format!("{first}load a backup with 'balas restore'"));
        }
        let has_successor = shard.replicas.iter().any(|replica| !self.is_disabled(*replica));
        let repair_suffices =
            missing_votes.map_or(!has_successor, |votes| votes.after_repair >= votes.needed);
        // Until the voters have agreed on the failure, they have not had their chance to replace the master.
        let has_voters = self.seen.kind != DeploymentKind::Standalone;
        let is_too_early = has_voters && missing_votes.is_none() && !self.seen.nodes[master].has_failed;
        if repair_suffices || is_too_early {
            return None;
        }
        let newest = shard.newest_replica.map_or("HOST:PORT", |replica| &self.seen.nodes[replica].address);
        let sentinel = || {
            let mut all = self.seen.nodes.iter().enumerate();
            let found = all.find(|(at, node)| {
                (self.seen.is_group || node.role == NodeRole::Sentinel)
                    && self.faults[*at].is_none()
                    && node.answers()
            });
            found.map_or("SENTINEL", |(_, node)| &node.address)
        };
        let command = match self.seen.kind {
            DeploymentKind::Cluster if shard.lacks_in_sync_replica && missing_votes.is_none() => {
                return Some(format!(
                    "send CLUSTER FAILOVER FORCE to {newest}, which loses acknowledged writes: no reachable replica is in the in-sync set"
                ));
            }
            DeploymentKind::Cluster => "'balas cluster recover'".to_owned(),
            DeploymentKind::Sentinel => {
                format!("'balas sentinel recover {} --data-from {newest}'", sentinel())
            }
            _ if shard.replicas.iter().any(|replica| self.seen.nodes[*replica].attendance.is_some()) => {
                return Some("and no replica takes over, run 'balas sentinel check'".to_owned());
            }
            _ => format!("REPLICAOF NO ONE on {newest}"),
        };
        let unless = if missing_votes.is_some() { "" } else { "and no replica takes over, " };
        Some(format!("{unless}force a failover with {command}, which can lose writes"))
    }
}
