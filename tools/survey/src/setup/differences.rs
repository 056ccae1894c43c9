//! Compares node configurations. Messages never contain a password or its hash.

use super::rules::{self, Credentials};
use super::{NodeSetup, SetupCategory};
use client::{Address, printable};
use common::table::listed;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub type NodeSetups<'a> = [(&'a Address, &'a NodeSetup)];

/// A user-facing message, and the addresses of the nodes that need attention.
pub type SetupFinding = (String, Vec<String>);

/// One value of a configuration item (`None` if the item is missing), and the addresses of the nodes with that value.
pub type ValueWithNodes<'a> = (Option<&'a [u8]>, Vec<String>);

/// Returns the category and name of every configuration item that exists on at least one node.
pub fn items<'a>(nodes: &NodeSetups<'a>) -> BTreeSet<(SetupCategory, &'a [u8])> {
    let topics = nodes.iter().flat_map(|(_, setup)| &setup.topics);
    topics.flat_map(|(topic, items)| items.keys().map(|name| (*topic, &name[..]))).collect()
}

/// Returns an item's distinct values, most common first. For directives and index definitions, nodes that lack the item
/// are ignored.
pub fn variants<'a>(nodes: &NodeSetups<'a>, topic: SetupCategory, name: &[u8]) -> Vec<ValueWithNodes<'a>> {
    let knowing = nodes.iter().filter(|(_, setup)| setup.topics.contains_key(&topic));
    let values = knowing.map(|&(address, setup)| (setup.get(topic, name), address));
    let mut all = Vec::from_iter(grouped(values.filter(|(value, _)| {
        value.is_some() || !matches!(topic, SetupCategory::Directive | SetupCategory::Definition)
    })));
    all.sort_by_key(|(value, addresses)| (Reverse(addresses.len()), value.is_none()));
    all
}

/// Groups addresses by key.
pub fn grouped<'a, K: Ord>(found: impl Iterator<Item = (K, &'a Address)>) -> BTreeMap<K, Vec<String>> {
    let mut groups = BTreeMap::<K, Vec<String>>::new();
    found.for_each(|(key, address)| groups.entry(key).or_default().push(address.to_string()));
    groups
}

/// Returns the differences between nodes. Items that differ in the same way share one finding.
pub fn between(nodes: &NodeSetups<'_>) -> Vec<SetupFinding> {
    let mut found = BTreeMap::<(SetupCategory, SetupFinding), Vec<&[u8]>>::new();
    // Skip `replication-mode`, because the synchronous replication rules already report a mismatch.
    for (topic, name) in
        items(nodes).into_iter().filter(|item| *item != (SetupCategory::Directive, b"replication-mode"))
    {
        if let [usual, others @ ..] = &variants(nodes, topic, name)[..]
            && !others.is_empty()
        {
            let addresses = others.iter().flat_map(|(_, addresses)| addresses.clone()).collect();
            found.entry((topic, (describe(topic, usual, others), addresses))).or_default().push(name);
        }
    }
    let findings = found.into_iter().map(|((topic, (how, addresses)), names)| {
        (format!("the nodes differ in {}: {how}", topic.naming(&names)), addresses)
    });
    findings.collect()
}

fn describe(topic: SetupCategory, usual: &ValueWithNodes<'_>, others: &[ValueWithNodes<'_>]) -> String {
    let part = |(value, addresses): &ValueWithNodes<'_>| {
        let what = match (topic, *value, usual.0) {
            (_, None, _) => "missing".to_owned(),
            (SetupCategory::Directive, Some(value), _) => format!("'{}'", printable(value)),
            (_, _, None) => "present only".to_owned(),
            (SetupCategory::Definition, ..) => "a different definition or aliases".to_owned(),
            (SetupCategory::Library, ..) => "different code".to_owned(),
            (_, Some(a), Some(b)) if rules::permissions(a) == rules::permissions(b) => {
                "different passwords".to_owned()
            }
            _ => "different rules".to_owned(),
        };
        format!("{what} on {}", listed(addresses))
    };
    Vec::from_iter(others.iter().chain((topic == SetupCategory::Directive).then_some(usual)).map(part))
        .join("; ")
}

pub fn unsaved(nodes: &NodeSetups<'_>) -> Vec<SetupFinding> {
    let found = grouped(nodes.iter().filter_map(|&(address, setup)| Some((setup.unsaved(None)?, address))));
    let finding = |(names, addresses): (String, Vec<String>)| {
        let loss = format!("a restart of {} would lose unsaved changes to {names}", listed(&addresses));
        // Qualify the warning, because a running node cannot tell whether its files have been edited.
        (format!("{loss}, unless you have made them in the files too"), addresses)
    };
    found.into_iter().map(finding).collect()
}

/// Finds connections between nodes that could not be reestablished. `directives` names the settings that hold their
/// credentials.
pub fn refused_links(nodes: &NodeSetups<'_>, directives: &str) -> Vec<SetupFinding> {
    let finding = |(link, callers): (&Credentials, Vec<String>)| {
        let forbids = |setup: &NodeSetup| setup.forbids_replication && setup.link.as_ref() == Some(link);
        let others = nodes.iter().filter(|(address, _)| callers != [address.to_string()]);
        let refusing = others.filter(|(_, setup)| setup.refuses(link) || forbids(setup));
        let (may_log_in, refusing) =
            grouped(refusing.map(|&(at, setup)| (!setup.refuses(link), at))).pop_first()?;
        let reason = match (may_log_in, &link.hash) {
            (true, _) => format!("the user '{}' may not run PSYNC", printable(link.user())),
            (false, Some(_)) => format!("{directives} are not accepted"),
            (false, None) => "masterauth is not set".to_owned(),
        };
        Some((
            format!("a new link from {} to {} would fail: {reason}", listed(&callers), listed(&refusing)),
            callers,
        ))
    };
    let links = grouped(nodes.iter().filter_map(|&(address, setup)| Some((setup.link.as_ref()?, address))));
    links.into_iter().filter_map(finding).collect()
}

pub fn refused_sentinels(nodes: &NodeSetups<'_>) -> Option<SetupFinding> {
    let refusing = nodes.iter().filter(|(_, setup)| setup.report.text("sentinel_login_outdated") == "1");
    let addresses = Vec::from_iter(refusing.map(|(address, _)| address.to_string()));
    let is_group = nodes.iter().any(|(_, setup)| setup.is_in_group);
    let (caller, password) = if is_group { ("voter", "password") } else { ("Sentinel", "auth-pass") };
    let text = format!(
        "a new link from a {caller} to {} would fail: its {password} is not accepted",
        listed(&addresses)
    );
    (!addresses.is_empty()).then_some((text, addresses))
}
