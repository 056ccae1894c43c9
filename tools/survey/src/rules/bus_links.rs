//! Finds unauthenticated cluster bus links in `INFO bus`.

use crate::cluster_view::ClusterView;
use client::attribute;
use client::topology::ClusterNode;
use std::collections::BTreeSet;

/// A link between two nodes, as one of them reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct BusLink {
    /// The IDs of the reporting node and its peer.
    nodes: [String; 2],
    is_authenticated: bool,
    has_tls: bool,
}

impl BusLink {
    /// Parses the value of a field `bus_linkN`: `node=ID,direction=to,authenticated=1,tls=0`.
    fn parse(reporter: &str, value: &str) -> Option<BusLink> {
        let field = |name| attribute(value, ',', name);
        Some(BusLink {
            nodes: [reporter.to_owned(), field("node")?.to_owned()],
            is_authenticated: field("authenticated")? == "1",
            has_tls: field("tls")? == "1",
        })
    }
}

/// Returns a warning about unauthenticated links. Returns `None` if there are none, or if no node reports its links, as
/// in a cluster of Redis nodes.
pub(super) fn warning<'a>(
    views: impl Iterator<Item = &'a ClusterView>,
    nodes: &[ClusterNode],
) -> Option<String> {
    let mut links = Vec::new();
    let mut is_loopback_only = true;
    for own in views {
        is_loopback_only &= own.is_loopback_only;
        let Some(reporter) = own.view.myself() else { continue };
        links.extend(
            own.bus.numbered("bus_link").filter_map(|(_, value)| BusLink::parse(&reporter.id, value)),
        );
    }
    // Do not warn about a loopback-only bus, which no other machine can reach, unless it is partly secured.
    if is_loopback_only && !links.iter().any(|link| link.is_authenticated || link.has_tls) {
        return None;
    }
    describe(&links, nodes)
}

fn describe(links: &[BusLink], nodes: &[ClusterNode]) -> Option<String> {
    if links.iter().all(|link| link.is_authenticated) {
        return None;
    }
    if !links.iter().any(|link| link.is_authenticated || link.has_tls) {
        return Some(
            "The nodes do not authenticate each other: to enable this, set the same password or cluster-secret on all of \
             them, or use TLS with tls-cluster."
                .to_owned(),
        );
    }
    let name = |id: &str| {
        nodes.iter().find(|node| node.id == id).map_or(id.to_owned(), |node| node.address.to_string())
    };
    let names: Vec<String> = unauthenticated(links).into_iter().map(name).collect();
    Some(format!(
        "Not authenticated by the other nodes, like all Redis and Valkey nodes: {}",
        names.join(", ")
    ))
}

/// Returns the nodes responsible for unauthenticated links: those with no authenticated link. If that does not single
/// out one end of a link, the reporter's peer is blamed.
fn unauthenticated(links: &[BusLink]) -> BTreeSet<&str> {
    let proved: BTreeSet<&str> = links
        .iter()
        .filter(|link| link.is_authenticated)
        .flat_map(|link| &link.nodes)
        .map(String::as_str)
        .collect();
    let mut found = BTreeSet::new();
    for BusLink { nodes: [reporter, other], .. } in links.iter().filter(|link| !link.is_authenticated) {
        let is_reporter = !proved.contains(reporter.as_str()) && proved.contains(other.as_str());
        found.insert(if is_reporter { reporter.as_str() } else { other.as_str() });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::Address;
    use client::topology::TopologyView;

    /// Parses links such as `a-b`, with a `!` if the link is not authenticated.
    fn links(text: &str, has_tls: bool) -> Vec<BusLink> {
        let link = |word: &str| {
            let (reporter, other) = word.trim_end_matches('!').split_once('-').unwrap();
            let (authenticated, tls) = (u8::from(!word.ends_with('!')), u8::from(has_tls));
            let value = format!("node={other},direction=to,authenticated={authenticated},tls={tls}");
            BusLink::parse(reporter, &value).unwrap()
        };
        text.split_ascii_whitespace().map(link).collect()
    }

    #[test]
    fn nodes_without_authentication_are_named() {
        let line = |id: &str, port: u16| format!("{id} 127.0.0.1:{port}@1 master - 0 0 1 connected\n");
        let text = [line("a", 1), line("b", 2), line("c", 3), line("d", 4)].concat();
        let view = TopologyView::parse(&text, &Address::local(1)).unwrap();
        let describe = |text, has_tls| describe(&links(text, has_tls), &view.nodes);
        assert_eq!(describe("", false), None);
        assert_eq!(describe("a-b b-a", false), None);
        assert!(describe("a-b! b-a!", false).unwrap().contains("cluster-secret"));
        // `c` is a stock node, which reports nothing, or a node without the secret.
        for text in ["a-b b-a a-c! b-c!", "a-b b-a a-c! b-c! c-a! c-b!"] {
            assert!(describe(text, false).unwrap().ends_with(": 127.0.0.1:3"), "{text}");
        }
        // The only Balas node in a cluster with TLS.
        assert!(describe("a-b! a-c!", true).unwrap().ends_with(": 127.0.0.1:2, 127.0.0.1:3"));
    }
}
