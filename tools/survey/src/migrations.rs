//! Merges the source's and target's reports on each running atomic migration.

use super::layout::{DeploymentLayout, listed};
use super::overview::RunningMigration;
use super::sample::NodeSample;
use super::target::PollTargetsByAddress;
use crate::migration::{GRANTED, MigrationProgress};
use common::table::plural;
use std::collections::BTreeMap;

/// A slot handover that takes longer than this is considered stuck waiting for a node. It normally takes milliseconds.
const HAND_OVER_S_MAX: u64 = 3;

/// Returns the running migrations, sorted by source and then by target.
pub(crate) fn running(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> Vec<RunningMigration> {
    let address =
        |id: &str| layout.view.view.by_id(id).map_or(id.to_owned(), |node| node.address.to_string());
    let masters = layout.members().filter_map(|member| Some((member, member.sample(targets)?)));
    let mut by_name: BTreeMap<String, RunningMigration> = BTreeMap::new();
    for (member, sample) in masters.filter(|(_, sample)| sample.info.is_master()) {
        add_reports(&mut by_name, &member.address.to_string(), sample, address);
    }
    let mut migrations: Vec<RunningMigration> = by_name.into_values().collect();
    migrations.sort_by(|a, b| (&a.source, &a.target).cmp(&(&b.source, &b.target)));
    migrations
}

/// Adds the reports from the node at `own`. The source's report takes precedence over the target's.
fn add_reports(
    by_name: &mut BTreeMap<String, RunningMigration>,
    own: &str,
    sample: &NodeSample,
    address: impl Fn(&str) -> String,
) {
    let mut add = |name: &str, is_export: bool, peer: &str, state: &str, slots: usize| {
        let migration = by_name.entry(name.to_owned()).or_default();
        if is_export || migration.state.is_empty() {
            let own = own.to_owned();
            let peer = address(peer);
            (migration.source, migration.target) = if is_export { (own, peer) } else { (peer, own) };
            migration.state = state.to_owned();
            migration.slots = slots;
        }
    };
    let lines = MigrationProgress::parse_all(&sample.info);
    let listed = sample.migrations.known().map_or(&[][..], Vec::as_slice);
    for entry in listed {
        add(&entry.name, entry.is_export, &entry.peer, &entry.state, entry.slot_count());
    }
    lines.iter().for_each(|line| add(&line.name, line.is_export, &line.peer, &line.state, line.slots));
    for line in lines {
        let migration = by_name.entry(line.name).or_default();
        if line.is_export || migration.keys.is_none() {
            let per_s =
                |count: u64| (line.elapsed_ms > 0).then(|| count as f64 * 1000.0 / line.elapsed_ms as f64);
            migration.keys = Some(line.keys);
            migration.keys_total = line.keys_total;
            (migration.keys_per_s, migration.bytes_per_s) = (per_s(line.keys), per_s(line.bytes));
        }
    }
    let now_s = sample.info.number("server_time_usec").map(|us| us / 1_000_000);
    for entry in listed.iter().filter(|entry| entry.state == GRANTED) {
        let migration = by_name.entry(entry.name.clone()).or_default();
        let waited_s = now_s.zip(entry.updated_unix_s).map(|(now_s, since_s)| now_s.saturating_sub(since_s));
        migration.hand_over_s = migration.hand_over_s.max(waited_s);
    }
}

/// Returns a message for each migration that is stuck in the handover, leaving its slots unserved.
pub(crate) fn problems(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> Vec<String> {
    let silent = layout.members().filter(|member| member.sample(targets).is_none());
    let silent: Vec<String> = silent.map(|member| member.address.to_string()).collect();
    running(layout, targets).iter().filter_map(|migration| problem(migration, &silent)).collect()
}

fn problem(migration: &RunningMigration, silent: &[String]) -> Option<String> {
    let RunningMigration { source, target, slots, .. } = migration;
    let waited_s = migration.hand_over_s.filter(|&seconds| seconds > HAND_OVER_S_MAX)?;
    let awaited = match [target, source].into_iter().find(|node| silent.contains(node)) {
        Some(node) => format!(": no answer from {node}"),
        None if silent.is_empty() => String::new(),
        None => format!(": no answer from {}", listed(silent)),
    };
    Some(format!(
        "the handover of {} from {source} to {target} has been waiting for {waited_s} s{awaited}",
        plural(slots, "slot")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::MigrationStatus;
    use client::InfoReply;

    fn join(samples: &[(&str, NodeSample)]) -> RunningMigration {
        let mut by_name = BTreeMap::new();
        samples.iter().for_each(|(own, sample)| add_reports(&mut by_name, own, sample, str::to_uppercase));
        assert_eq!(by_name.len(), 1);
        by_name.into_values().next().unwrap()
    }

    #[test]
    fn the_figures_are_those_of_the_source() {
        let sample = |line: &str| NodeSample {
            info: InfoReply::parse(&format!(
                "slot_migrations_running:1\nslot_migration0:name=n,slots=9,elapsed_ms=500,{line}"
            )),
            ..NodeSample::default()
        };
        let source =
            || ("A", sample("operation=export,peer=b,state=snapshotting,keys=30,keys_total=40,bytes=700"));
        let target = || {
            ("B", sample("operation=import,peer=a,state=receiving-snapshot,keys=20,keys_total=0,bytes=600"))
        };
        for samples in [[source(), target()], [target(), source()]] {
            let found = join(&samples);
            assert_eq!((&*found.source, &*found.target, &*found.state), ("A", "B", "snapshotting"));
            assert_eq!(
                (found.done(), found.keys_per_s, found.bytes_per_s),
                (Some(0.75), Some(60.0), Some(1400.0))
            );
        }
        assert_eq!((join(&[target()]).keys, join(&[target()]).done()), (Some(20), None));
    }

    #[test]
    fn only_a_long_hand_over_is_a_problem() {
        let problem_after = |state: &str, seconds: u64| {
            let entry = MigrationStatus {
                is_export: true,
                peer: "b".into(),
                slots: vec![client::topology::SlotRange { first: 0, last: 8 }],
                state: state.into(),
                updated_unix_s: Some(100 - seconds),
                ..MigrationStatus::default()
            };
            let sample = NodeSample {
                info: InfoReply::parse("server_time_usec:100000000"),
                migrations: crate::Fact::Known(vec![entry]),
                ..NodeSample::default()
            };
            problem(&join(&[("A", sample)]), &["C".into(), "B".into()])
        };
        assert_eq!((problem_after("snapshotting", 90), problem_after(GRANTED, 1)), (None, None));
        let expected = "the handover of 9 slots from A to B has been waiting for 7 s: no answer from B";
        assert_eq!(problem_after(GRANTED, 7).unwrap(), expected);
    }
}
