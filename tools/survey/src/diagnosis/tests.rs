//! Diagnoses modeled deployments. `tests/tests/tools/problems.rs` checks the model against real processes.

use super::observation::{Attendance, Electorate};
use super::*;
use crate::overview::{DeploymentKind, NodeRole, Severity};
use Fault::{Busy, Partitioned, Silent, Stopped};
use client::topology::SlotRange;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Setup {
    /// The masters `m1` to `m3`, with the replicas `r1` to `r3`.
    Cluster,
    /// The master `m1`, its replicas `r1` and `r2`, and the Sentinels `s1` to `s3`.
    Sentinels,
    /// The members `m1`, `r1` and `r2`.
    Group,
}

/// The words of the remedies that can lose writes.
const LOSSY: [&str; 4] = [" recover", "'balas restore'", "FAILOVER FORCE", "REPLICAOF"];

impl Setup {
    fn names(self) -> &'static [&'static str] {
        match self {
            Setup::Cluster => &["m1", "m2", "m3", "r1", "r2", "r3"],
            Setup::Sentinels => &["m1", "r1", "r2", "s1", "s2", "s3"],
            Setup::Group => &["m1", "r1", "r2"],
        }
    }

    fn voters(self) -> Vec<usize> {
        if self == Setup::Sentinels { vec![3, 4, 5] } else { vec![0, 1, 2] }
    }

    /// Returns each master with its replicas.
    fn shards(self) -> Vec<(usize, Vec<usize>)> {
        if self == Setup::Cluster {
            (0..3).map(|at| (at, vec![at + 3])).collect()
        } else {
            vec![(0, vec![1, 2])]
        }
    }

    /// Returns what a poll sees after all timeouts have passed, and before any failover.
    fn observe(self, faults: &[(&str, Fault)]) -> Observation {
        let names = self.names();
        let fault = |at: usize| faults.iter().find(|(name, _)| *name == names[at]).map(|(_, fault)| *fault);
        let is_connected = |at| matches!(fault(at), None | Some(Busy));
        let has_majority = self.voters().into_iter().filter(|voter| is_connected(*voter)).count() >= 2;
        let contact = |from, to| match (is_connected(from), is_connected(to)) {
            (true, true) if fault(to) == Some(Busy) && self != Setup::Cluster => Contact::Rejected,
            (true, true) => Contact::Reached,
            (true, false) if has_majority && self == Setup::Cluster => Contact::Marked,
            _ => Contact::Missed,
        };
        let node = |(at, name): (usize, &&str)| {
            let master = self
                .shards()
                .into_iter()
                .find(|(_, replicas)| replicas.contains(&at))
                .map(|(master, _)| master);
            let is_linked = master.is_some_and(|master| is_connected(master) && is_connected(at));
            let is_witness = self == Setup::Cluster || self.voters().contains(&at);
            let reports = is_witness && matches!(fault(at), None | Some(Partitioned));
            ObservedNode {
                ids: vec![name.to_string()],
                address: name.to_string(),
                role: match &name[..1] {
                    "m" => NodeRole::Master,
                    "r" => NodeRole::Replica,
                    _ => NodeRole::Sentinel,
                },
                symptom: fault(at)
                    .filter(|fault| *fault != Partitioned)
                    .or((master.is_some() && !is_linked).then_some(Fault::Unlinked)),
                has_failed: has_majority && !is_connected(at),
                contacts: (0..names.len())
                    .filter(|to| reports && *to != at)
                    .map(|to| (to, contact(at, to)))
                    .collect(),
                linked_to: master.filter(|_| is_linked),
                ..ObservedNode::default()
            }
        };
        let shard = |(master, replicas): (usize, Vec<usize>)| ObservedShard {
            slots: Vec::from_iter(
                (self == Setup::Cluster).then_some(SlotRange { first: master as u16, last: master as u16 }),
            ),
            master: Some(master),
            newest_replica: replicas.iter().copied().find(|replica| fault(*replica).is_none()),
            replicas,
            electorate: Some(Electorate { voters: self.voters(), needed: 2 }),
            ..ObservedShard::default()
        };
        Observation {
            kind: if self == Setup::Cluster { DeploymentKind::Cluster } else { DeploymentKind::Sentinel },
            is_group: self == Setup::Group,
            nodes: names.iter().enumerate().map(node).collect(),
            shards: self.shards().into_iter().map(shard).collect(),
            ..Observation::default()
        }
    }
}

fn texts(seen: &Observation) -> Vec<String> {
    Diagnosis::of(seen).problems.into_iter().map(|problem| problem.text).collect()
}

#[test]
fn every_pair_of_faults_is_named_once_and_a_loss_is_the_last_resort() {
    for setup in [Setup::Cluster, Setup::Sentinels, Setup::Group] {
        assert_eq!(texts(&setup.observe(&[])), [""; 0]);
        let all = setup
            .names()
            .iter()
            .flat_map(|name| [Stopped, Silent, Partitioned, Busy].map(|fault| (*name, fault)));
        let all = Vec::from_iter(all.filter(|(name, fault)| !name.starts_with('s') || *fault != Busy));
        for (at, first) in all.iter().enumerate() {
            check(setup, &[*first]);
            all[at..]
                .iter()
                .filter(|second| second.0 != first.0)
                .for_each(|second| check(setup, &[*first, *second]));
        }
    }
}

fn check(setup: Setup, faults: &[(&str, Fault)]) {
    let (diagnosis, names) = (Diagnosis::of(&setup.observe(faults)), setup.names());
    let case = format!("{setup:?} {faults:?}: {:#?}", diagnosis.problems);
    let fault = |at: usize| faults.iter().find(|(name, _)| *name == names[at]).map(|(_, fault)| *fault);
    let is_gone = |at: usize| matches!(fault(at), Some(Stopped | Silent));
    let votes =
        |counts: &dyn Fn(usize) -> bool| setup.voters().into_iter().filter(|voter| counts(*voter)).count();
    let has_majority = votes(&|voter| matches!(fault(voter), None | Some(Busy))) >= 2;
    let has_majority_after_repair = votes(&|voter| !is_gone(voter)) >= 2;

    // Among three members, the one that is left alone cannot be told from one that is isolated.
    let is_symmetric =
        setup == Setup::Group && !has_majority && faults.iter().any(|(_, fault)| *fault == Partitioned);
    for (at, name) in names.iter().enumerate() {
        let expected = fault(at).or(is_symmetric.then_some(Partitioned));
        assert_eq!(diagnosis.fault(name), expected, "{name} in {case}");
        let mentions =
            diagnosis.problems.iter().filter(|problem| problem.nodes.iter().any(|node| node == name));
        assert_eq!(mentions.count(), usize::from(expected.is_some()), "{name} in {case}");
    }
    assert_eq!(diagnosis.lacks_majority, !has_majority, "{case}");
    assert!(has_majority || diagnosis.problems.len() == 1, "{case}");

    let shards = setup.shards();
    let is_outage =
        shards.iter().any(|(master, _)| fault(*master).is_some()) || setup == Setup::Group && !has_majority;
    assert_eq!(
        diagnosis.problems.iter().any(|problem| problem.severity == Severity::Critical),
        is_outage,
        "{case}"
    );

    let is_calm = has_majority && !is_outage && faults.iter().all(|(_, fault)| *fault != Partitioned);
    assert!(is_calm && setup == Setup::Sentinels || !case.contains("RESET"), "{case}");

    let may_need_loss = |(master, replicas): &(usize, Vec<usize>)| {
        let is_blocked = !has_majority || replicas.iter().all(|replica| fault(*replica).is_some());
        let repair_helps = has_majority_after_repair && !replicas.iter().all(|replica| is_gone(*replica));
        // A group cannot be recovered without a majority.
        is_gone(*master) && !(is_blocked && repair_helps) && (setup != Setup::Group || has_majority)
    };
    let sentences = diagnosis.problems.iter().flat_map(|problem| problem.text.rsplit(". ").enumerate());
    let lossy = Vec::from_iter(sentences.filter(|(_, text)| LOSSY.iter().any(|word| text.contains(word))));
    assert_eq!(!lossy.is_empty(), shards.iter().any(may_need_loss), "{case}");
    assert!(lossy.iter().all(|(from_end, text)| *from_end == 0 && text.starts_with("Only if")), "{case}");
}

#[test]
fn an_incident_reads_as_causes_consequences_and_remedies() {
    type Faults = &'static [(&'static str, Fault)];
    let table: [(Setup, Faults, &str); 7] = [
        (
            Setup::Cluster,
            &[("m1", Stopped), ("m2", Partitioned)],
            "master m2 is partitioned: it is running, but cannot reach the other nodes. Master m1 is down. With 1 of 3 \
             masters left to vote, and 2 needed, no replica can be elected. No node serves slots 0-1. Check the network \
             and firewalls between the nodes, the cluster bus port, and their logs for links refused because of a \
             password, cluster-auth or cluster-secret. Restart m1",
        ),
        (
            Setup::Cluster,
            &[("m1", Stopped), ("m2", Stopped)],
            "masters m1 and m2 are down. With 1 of 3 masters left to vote, and 2 needed, no replica can be elected. No \
             node serves slots 0-1. Restart m1 and m2. Only if m1 and m2 are gone for good, force a failover with \
             'balas cluster recover', which can lose writes",
        ),
        (
            Setup::Cluster,
            &[("m1", Busy)],
            "master m1 is busy. No node serves slot 0. Wait, or send SCRIPT KILL or FUNCTION KILL to m1",
        ),
        (
            Setup::Sentinels,
            &[("s1", Partitioned)],
            "Sentinel s1 is partitioned: it is running, but cannot reach the other nodes. Check the network and \
             firewalls between the nodes",
        ),
        (
            Setup::Sentinels,
            &[("s1", Stopped), ("s2", Stopped)],
            "Sentinels s1 and s2 are down. With 1 of 3 Sentinels left to vote, and 2 needed, no failover is possible. \
             Restart s1 and s2",
        ),
        (
            Setup::Sentinels,
            &[("r1", Stopped)],
            "replica r1 is down. Restart r1. Only if r1 is gone for good, send SENTINEL RESET * to all Sentinels, one \
             at a time",
        ),
        (
            Setup::Group,
            &[("m1", Stopped)],
            "master m1 is down. No replica has taken over. Restart m1. Only if m1 is gone for good, and no replica \
             takes over, force a failover with 'balas sentinel recover r1 --data-from r1', which can lose writes",
        ),
    ];
    for (setup, faults, expected) in table {
        assert_eq!(texts(&setup.observe(faults)), [expected]);
    }
}

#[test]
fn the_last_sentinel_is_partitioned_rather_than_all_servers() {
    let seen = Setup::Sentinels.observe(&[("s1", Stopped), ("s2", Stopped), ("s3", Partitioned)]);
    let diagnosis = Diagnosis::of(&seen);
    assert_eq!(["s3", "m1", "r1"].map(|id| diagnosis.fault(id)), [Some(Partitioned), None, None]);
}

#[test]
fn rejected_writes_are_a_consequence_of_lost_replicas() {
    let mut seen = Setup::Sentinels.observe(&[("r1", Stopped), ("r2", Partitioned)]);
    seen.shards[0].needs_replicas = true;
    let Diagnosis { problems, starved, .. } = Diagnosis::of(&seen);
    assert!(
        matches!(&problems[..], [only] if only.is_outage() && only.text.contains("NOREPLICAS")),
        "{problems:?}"
    );
    assert!(starved.contains("m1"));
}

#[test]
fn a_replication_link_that_has_not_timed_out_hides_no_partition() {
    let mut seen = Setup::Group.observe(&[("m1", Partitioned), ("r2", Stopped)]);
    seen.nodes[1].linked_to = Some(0);
    assert_eq!(Diagnosis::of(&seen).fault("m1"), Some(Partitioned));
}

#[test]
fn a_master_alone_tells_its_partition_from_stopped_sentinels() {
    let mut seen = Setup::Sentinels.observe(&[]);
    seen.nodes.truncate(3);
    (seen.kind, seen.shards[0].electorate) = (DeploymentKind::Standalone, None);
    seen.nodes[0].attendance = Some(Attendance::TooFew { heard: 0, needed: 2 });
    assert!(matches!(&texts(&seen)[..], [only] if only.starts_with("the Sentinels have no quorum")));
    seen.shards[0].hears_no_replica = true;
    assert!(matches!(&texts(&seen)[..], [only] if only.starts_with("master m1 is partitioned")));
}

#[test]
fn a_broken_link_blames_neither_end() {
    let mut seen = Setup::Cluster.observe(&[]);
    seen.nodes[1].contacts.insert(0, Contact::Missed);
    assert!(
        matches!(&texts(&seen)[..], [only] if only.starts_with("master m1 has no contact with m2. Check"))
    );
    // One replica is not enough for a master to stay in service.
    seen.nodes[2].contacts.insert(0, Contact::Missed);
    assert_eq!(Diagnosis::of(&seen).fault("m1"), Some(Partitioned));
}

#[test]
fn no_loss_is_advised_before_the_others_miss_the_master() {
    for fault in [Stopped, Silent] {
        let mut seen = Setup::Cluster.observe(&[]);
        (seen.nodes[0].symptom, seen.nodes[0].was_connected) = (Some(fault), true);
        assert_eq!(Diagnosis::of(&seen).fault("m1"), Some(fault));
        assert!(!texts(&seen).concat().contains("Only if"), "{:?}", texts(&seen));
        seen.nodes[0].was_connected = false;
        assert_eq!(Diagnosis::of(&seen).fault("m1"), Some(Fault::Hidden));
    }
}

#[test]
fn a_synchronous_shard_without_a_member_offers_its_newest_replica() {
    let mut seen = Setup::Cluster.observe(&[("m1", Stopped)]);
    seen.shards[0].lacks_in_sync_replica = true;
    assert!(texts(&seen)[0].contains("send CLUSTER FAILOVER FORCE to r1, which loses acknowledged writes"));
}
