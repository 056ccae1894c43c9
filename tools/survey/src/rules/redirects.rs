//! Finds redirects that clients cannot follow. Nodes do not notice these, because the cluster bus uses separate
//! addresses.

use crate::cluster_view::{ClusterView, NO_HOSTNAME};
use crate::layout::{DeploymentLayout, listed};
use crate::overview::{CheckVerdict, HealthProblem, Severity};
use crate::target::PollTargetsByAddress;
use client::Address;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// A responding node's address and its view of the cluster.
type NodeClusterView<'a> = (&'a Address, &'a ClusterView);

pub(super) fn problems(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> Vec<HealthProblem> {
    let views = layout
        .members()
        .filter_map(|member| Some((&member.address, member.sample(targets)?.view.as_deref()?)));
    find(&layout.view, &views.collect::<Vec<_>>())
}

fn find(shown: &ClusterView, witnesses: &[NodeClusterView<'_>]) -> Vec<HealthProblem> {
    // For each master, the addresses reported for it and the nodes that report each.
    let mut given: HashMap<&str, BTreeMap<Address, Vec<&Address>>> = HashMap::new();
    for (witness, own) in witnesses {
        for master in own.view.members().filter(|node| !node.slots.is_empty()) {
            given.entry(&master.id).or_default().entry(own.redirect_to(master)).or_default().push(witness);
        }
    }
    let mut nameless = Vec::new();
    let mut misleading = Vec::new();
    let mut example = None;
    for master in shown.view.members().filter(|node| !node.slots.is_empty() && !node.is_suspected()) {
        let Some(mut addresses) = given.remove(master.id.as_str()) else { continue };
        let count = addresses.len();
        addresses.retain(|address, _| address.host != NO_HOSTNAME);
        nameless.extend((addresses.len() < count).then(|| master.address.to_string()));
        let is_reached = |address: &Address| witnesses.iter().any(|(witness, _)| *witness == address);
        let usual =
            addresses.iter().min_by_key(|(address, nodes)| Reverse((is_reached(address), nodes.len())));
        let Some((usual, _)) = usual else { continue };
        for (address, nodes) in addresses.iter().filter(|(address, _)| *address != usual) {
            // Skip the master's own report, because a node never redirects to itself.
            for node in nodes.iter().filter(|node| ***node != master.address) {
                misleading.push(node.to_string());
                example.get_or_insert_with(|| format!("{node} reports {address} for the master {usual}"));
            }
        }
    }
    misleading.sort();
    misleading.dedup();
    let mut problems = Vec::new();
    if let Some(example) = example {
        let text =
            format!("clients are redirected to the wrong address by {}: {example}", listed(&misleading));
        problems.push(Severity::Critical.problem(text).on(misleading));
    }
    if !nameless.is_empty() {
        let text = format!(
            "clients are redirected to the host \"{NO_HOSTNAME}\": cluster-preferred-endpoint-type is hostname, but there is no \
             cluster-announce-hostname on {}",
            listed(&nameless)
        );
        problems.push(Severity::Critical.problem(text).on(nameless));
    }
    problems.extend(unresolved(witnesses));
    problems
}

/// Reports hostnames that do not resolve here. This is only a warning, because clients on another network may resolve
/// them.
fn unresolved(witnesses: &[NodeClusterView<'_>]) -> Option<HealthProblem> {
    let masters =
        witnesses.iter().filter(|(_, own)| own.view.myself().is_some_and(|myself| !myself.slots.is_empty()));
    let (nodes, names): (Vec<String>, Vec<&String>) = masters
        .filter_map(|(address, own)| Some((address.to_string(), own.unresolved_name.as_ref()?)))
        .unzip();
    let text = format!(
        "clients cannot follow redirects to {} from here: the hostname {} does not resolve",
        listed(&nodes),
        names.first()?
    );
    Some(Severity::Warning.problem(text).on(nodes).with(CheckVerdict::Fails))
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::Value;

    /// Returns the view of the node on `port`. It knows the first of three masters as `first`, with this endpoint.
    fn view(port: u16, first: &str, endpoint: &str) -> ClusterView {
        let line = |(id, address): (u16, &str)| {
            let myself = if id == port { "myself," } else { "" };
            format!("{id} {address} {myself}master - 0 0 1 connected {id}\n")
        };
        let text: String = (1..).zip([first, "127.0.0.1:2@9", "127.0.0.1:3@9"]).map(line).collect();
        let view = ClusterView::parse(&Value::Bulk(text.into()), &Address::local(port), 0).unwrap();
        let endpoint = Address::new(endpoint, view.view.by_id("1").unwrap().address.port);
        ClusterView { endpoints: [("1".to_owned(), endpoint)].into(), ..view }
    }

    fn texts(views: [ClusterView; 3]) -> Vec<String> {
        let addresses = [1, 2, 3].map(Address::local);
        let witnesses: Vec<NodeClusterView<'_>> = addresses.iter().zip(&views).collect();
        find(&views[1], &witnesses).into_iter().map(|problem| problem.text).collect()
    }

    #[test]
    fn only_a_redirect_to_another_place_is_a_problem() {
        let (named, ip) = ("127.0.0.1:1@9,one", "127.0.0.1");
        let with_third =
            |first, endpoint| texts([view(1, named, ip), view(2, named, ip), view(3, first, endpoint)]);
        for endpoint in [ip, "one", ""] {
            assert_eq!(with_third(named, endpoint), [""; 0], "{endpoint}");
        }
        for (first, endpoint, wrong) in [(named, "0a1b", "0a1b:1"), ("127.0.0.1:7@9", ip, "127.0.0.1:7")] {
            let expected = format!(
                "clients are redirected to the wrong address by 127.0.0.1:3: 127.0.0.1:3 reports {wrong} for the master 127.0.0.1:1"
            );
            assert_eq!(with_third(first, endpoint), [expected]);
        }
        assert!(with_third("127.0.0.1:1@9", "?")[0].ends_with("no cluster-announce-hostname on 127.0.0.1:1"));
        // Behind NAT, a node knows itself under another address.
        assert_eq!(
            texts([view(1, "10.0.0.1:1@9", "10.0.0.1"), view(2, named, ip), view(3, named, ip)]),
            [""; 0]
        );
    }

    #[test]
    fn a_host_name_needs_an_ip_address() {
        let mut views = [1, 2, 3].map(|port| view(port, "127.0.0.1:1@9,one", "one"));
        views[0].unresolved_name = Some("one".into());
        assert!(texts(views)[0].ends_with("to 127.0.0.1:1 from here: the hostname one does not resolve"));
    }
}
