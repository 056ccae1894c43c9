//! Finds problems with synchronous replication, in any kind of deployment. A master's *in-sync set* consists of the
//! replicas that must acknowledge each write.

use crate::in_sync::{InSyncStatus, ReplicationMode, SyncReplicationInfo};
use crate::layout::sentinel::SentinelGroup;
use crate::layout::{DeploymentLayout, DiscoveredNode, by_text};
use crate::overview::{CheckVerdict, HealthProblem, NodeRole, Severity, ShardOverview};
use crate::sentinel::address_of;
use crate::target::PollTargetsByAddress;
use client::{Address, InfoReply};
use common::table::plural;
use recovery::RestartWaitReason;
use std::cmp::Reverse;

/// User-facing messages about synchronous replication, grouped by severity.
#[derive(Default, Debug)]
pub struct SyncReplicationFindings {
    /// Conditions that cause clients to get errors or no reply.
    outages: Vec<String>,
    /// Masters that reject writes for lack of in-sync replicas. This may be permanent, so the tools do not wait for it
    /// to clear.
    refusals: Vec<String>,
    /// Replicas that should be in the in-sync set, but are not. The tools wait for them to join.
    outsiders: Vec<String>,
    /// Reasons why acknowledged writes could be lost. These conditions may be permanent.
    warnings: Vec<String>,
    /// Reasons why acknowledged writes could be lost that are inherent to running without cluster mode.
    notes: Vec<String>,
}

/// A node whose INFO is known.
struct NodeInfo<'a> {
    id: &'a str,
    address: Address,
    info: &'a InfoReply,
    in_sync: SyncReplicationInfo,
}

impl<'a> NodeInfo<'a> {
    /// Returns `None` if INFO was refused.
    fn of(id: &'a str, address: Address, info: &'a InfoReply) -> Option<NodeInfo<'a>> {
        info.number("used_memory").map(|_| NodeInfo {
            id,
            address,
            info,
            in_sync: SyncReplicationInfo::of(info),
        })
    }

    fn is_linked(&self) -> bool {
        self.info.is_linked()
    }
}

/// The responding nodes of a shard.
struct ShardInfo<'a> {
    master: Option<NodeInfo<'a>>,
    replicas: Vec<NodeInfo<'a>>,
}

impl<'a> ShardInfo<'a> {
    fn of(shard: &'a ShardOverview<DiscoveredNode>, targets: &'a PollTargetsByAddress) -> ShardInfo<'a> {
        let with_role = |role| {
            let members = shard.nodes.iter().filter(move |member| member.role == role);
            members.filter_map(|m| NodeInfo::of(&m.id, m.address.clone(), &m.sample(targets)?.info))
        };
        ShardInfo {
            master: with_role(NodeRole::Master).next(),
            replicas: with_role(NodeRole::Replica).collect(),
        }
    }

    fn all(&self) -> impl Iterator<Item = &NodeInfo<'a>> {
        self.master.iter().chain(&self.replicas)
    }

    fn sync_master(&self) -> Option<&NodeInfo<'a>> {
        self.master.as_ref().filter(|master| master.in_sync.is_used())
    }
}

impl SyncReplicationFindings {
    pub fn of(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> SyncReplicationFindings {
        let mut findings = SyncReplicationFindings::default();
        let view = &layout.view.view;
        let shards: Vec<ShardInfo<'_>> =
            layout.shards.iter().map(|shard| ShardInfo::of(shard, targets)).collect();
        if view.nodes.is_empty() {
            findings.check_plain(&shards);
            return findings;
        }
        let with_slots = || layout.shards.iter().zip(&shards).filter(|(shard, _)| !shard.slots.is_empty());
        // A change to an in-sync set takes effect only after a majority of the cluster's masters have stored it. If any
        // master does not support synchronous replication, replicas may therefore never be able to join a set.
        let mut masters = with_slots().filter_map(|(_, answers)| answers.master.as_ref());
        let stores_sets = masters.all(|master| SyncReplicationInfo::is_supported(master.info));
        let can_join = |replica: &NodeInfo<'_>| {
            stores_sets
                && SyncReplicationInfo::is_supported(replica.info)
                && view.by_id(replica.id).is_some_and(|node| !node.is("nofailover"))
        };
        for (_, answers) in with_slots() {
            findings.check_master(answers);
            findings.check_members(answers, can_join);
        }
        findings
            .warnings
            .extend(shards_without_sync(with_slots().filter_map(|(_, answers)| answers.master.as_ref())));
        findings.warnings.extend(shards.iter().filter_map(different_modes));
        findings.warnings.extend(own_warnings(shards.iter().flat_map(ShardInfo::all)));
        findings
    }

    pub fn of_sentinels(group: &SentinelGroup) -> SyncReplicationFindings {
        let answer = |entry: &InfoReply| NodeInfo::of("", address_of(entry), group.info(&address_of(entry))?);
        let shards = group.first.views.iter().map(|view| ShardInfo {
            master: answer(&view.master),
            replicas: view.replicas.iter().filter_map(answer).collect(),
        });
        let mut findings = SyncReplicationFindings::default();
        findings.check_plain(&shards.collect::<Vec<_>>());
        findings
    }

    /// Returns all findings, for an overview.
    pub fn summary(self) -> impl Iterator<Item = HealthProblem> {
        let levels = [
            (Severity::Critical, CheckVerdict::Unsettled, self.outages),
            (Severity::Critical, CheckVerdict::Fails, self.refusals),
            (Severity::Warning, CheckVerdict::Unsettled, self.outsiders),
            (Severity::Warning, CheckVerdict::Passes, self.warnings),
            (Severity::Note, CheckVerdict::Passes, self.notes),
        ];
        levels.into_iter().flat_map(|(level, verdict, texts)| {
            texts.into_iter().map(move |text| level.problem(text).with(verdict))
        })
    }

    /// Checks shards that are not in cluster mode, where replicas do not know whether they are in the in-sync set.
    fn check_plain(&mut self, shards: &[ShardInfo<'_>]) {
        for answers in shards {
            self.check_master(answers);
            self.warnings.extend(different_modes(answers));
            let Some(master) = answers.sync_master() else { continue };
            // Estimate the number of direct replicas as the lower of two counts, because each can be too high: `linked`
            // includes replicas of replicas, and `connected_slaves` includes tools that connect as a replica, such as a
            // backup.
            let linked = answers.replicas.iter().filter(|replica| replica.is_linked()).count() as u64;
            let replicas = linked.min(master.info.number("connected_slaves").unwrap_or(0));
            let address = &master.address;
            let members = master.in_sync.set.len() as u64;
            if members < replicas {
                self.outsiders.push(format!(
                    "master {address} has {members} of {} in its in-sync set",
                    plural(replicas, "replica")
                ));
            }
        }
        self.notes.extend(own_warnings(shards.iter().flat_map(ShardInfo::all)));
    }

    fn check_master(&mut self, answers: &ShardInfo<'_>) {
        let Some(master) = &answers.master else { return };
        let (list, predicate) = match master.in_sync.status {
            InSyncStatus::Waiting => {
                (&mut self.outages, "serves no keys because it is waiting for other nodes")
            }
            InSyncStatus::TooFew => (
                &mut self.refusals,
                "rejects writes because fewer replicas than min-sync-replicas are in sync",
            ),
            InSyncStatus::Alone => {
                (&mut self.warnings, "is alone: it acknowledges writes without an in-sync replica")
            }
            _ => return,
        };
        list.push(format!("master {} {predicate}", master.address));
    }

    /// Reports cluster replicas that are connected to their master but not in its in-sync set.
    fn check_members(&mut self, answers: &ShardInfo<'_>, can_join: impl Fn(&NodeInfo<'_>) -> bool) {
        let Some(master) = answers.sync_master() else { return };
        let is_member = |replica: &NodeInfo<'_>| {
            replica.in_sync.status == InSyncStatus::Member
                && master.in_sync.set.iter().any(|id| id == replica.id)
        };
        for replica in answers.replicas.iter().filter(|replica| replica.is_linked() && !is_member(replica)) {
            let list = if can_join(replica) { &mut self.outsiders } else { &mut self.warnings };
            list.push(format!(
                "replica {} is outside the in-sync set of {}",
                replica.address, master.address
            ));
        }
    }
}

/// Returns a warning that lists the masters in other modes, if the cluster also has synchronous masters.
fn shards_without_sync<'a>(masters: impl Iterator<Item = &'a NodeInfo<'a>>) -> Option<String> {
    let (sync, others): (Vec<_>, Vec<_>) = masters.partition(|master| master.in_sync.is_used());
    (!sync.is_empty() && !others.is_empty()).then(|| {
        format!(
            "replication-mode is {}, unlike on the other masters, so a failover can lose writes there",
            modes(others.into_iter()).join(", and ")
        )
    })
}

fn different_modes(answers: &ShardInfo<'_>) -> Option<String> {
    // Redis and Valkey count only beside `sync`. Beside `auto`, the protection rules report them.
    let has_sync = answers.all().any(|node| node.in_sync.mode == ReplicationMode::Sync);
    let modes = modes(answers.all().filter(|node| has_sync || SyncReplicationInfo::is_supported(node.info)));
    let (first, others) = modes.split_first().filter(|(_, others)| !others.is_empty())?;
    Some(format!(
        "replication-mode is {first}, but {}, so a failover can change the mode of their shard",
        others.join(", and ")
    ))
}

/// Returns a phrase such as `sync on a:1 and b:1` for each mode in use, the strictest first.
fn modes<'a>(nodes: impl Iterator<Item = &'a NodeInfo<'a>>) -> Vec<String> {
    let found = nodes.map(|node| (Reverse(node.in_sync.mode), &node.address));
    by_text(found.collect()).map(|(Reverse(mode), nodes)| format!("{} on {nodes}", mode.name())).collect()
}

/// Returns the nodes' own warnings verbatim, grouping identical ones.
fn own_warnings<'a>(nodes: impl Iterator<Item = &'a NodeInfo<'a>>) -> impl Iterator<Item = String> {
    // Skip nodes that are waiting after a restart: the restart rules explain that, and suggest the fix.
    let wait = |node: &NodeInfo<'_>| RestartWaitReason::parse(node.info.text(RestartWaitReason::FIELD));
    let nodes = nodes.filter(move |node| matches!(wait(node), None | Some(RestartWaitReason::Masters)));
    let found = nodes.filter_map(|node| Some((node.in_sync.warning.as_ref()?, &node.address)));
    by_text(found.collect()).map(|(text, nodes)| format!("{nodes}: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn infos<const N: usize>(fields: [&str; N]) -> [InfoReply; N] {
        fields.map(|fields| InfoReply::parse(&format!("used_memory:1\n{}", fields.replace(' ', "\n"))))
    }

    /// The replicas have the ports 2 and up.
    fn answers<'a>(master: Option<&'a InfoReply>, replicas: &'a [InfoReply]) -> ShardInfo<'a> {
        let answer = |(port, info)| NodeInfo::of("id", Address::local(port), info);
        let replicas = (2..).zip(replicas).filter_map(answer).collect();
        ShardInfo { master: master.and_then(|info| answer((1, info))), replicas }
    }

    #[test]
    fn a_node_without_the_fields_is_asynchronous() {
        let nodes = infos(["replication_mode:sync", "replication_mode:async", ""]);
        assert_eq!(different_modes(&answers(Some(&nodes[1]), &nodes[2..])), None);
        let text = different_modes(&answers(Some(&nodes[0]), &nodes[2..])).unwrap();
        assert!(text.contains("sync on 127.0.0.1:1, but async on 127.0.0.1:2"), "{text}");
    }

    #[test]
    fn auto_differs_from_async_on_balas_only() {
        let nodes = infos([
            "replication_mode:auto in_sync_status:off",
            "replication_mode:async in_sync_status:off",
            "",
        ]);
        assert_eq!(different_modes(&answers(Some(&nodes[0]), &nodes[2..])), None);
        let text = different_modes(&answers(Some(&nodes[0]), &nodes[1..])).unwrap();
        assert!(text.contains("auto on 127.0.0.1:1, but async on 127.0.0.1:2, so"), "{text}");
    }
}
