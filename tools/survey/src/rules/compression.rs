//! Finds nodes that would have to store a compressed dataset without compression.

use crate::layout::{DeploymentLayout, DiscoveredNode};
use crate::overview::NodeRole;
use crate::setup::differences::SetupFinding;
use crate::table::bytes;
use crate::target::PollTargetsByAddress;
use client::InfoReply;

const LIMITS: [&str; 3] = ["maxmemory", "container_memory_limit", "total_system_memory"];

pub(super) fn findings(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> Vec<SetupFinding> {
    let mut found = Vec::new();
    for shard in &layout.shards {
        let answering = || {
            shard.nodes.iter().filter_map(|member: &DiscoveredNode| Some((member, member.sample(targets)?)))
        };
        let Some((_, master)) = answering().find(|(member, _)| member.role == NodeRole::Master) else {
            continue;
        };
        for (member, sample) in answering() {
            let address = member.address.to_string();
            let text = finding(&address, &sample.info, &master.info);
            found.extend(text.map(|text| (text, vec![address])));
        }
    }
    found
}

/// Returns a warning if `node` would have to store `master`'s dataset uncompressed. `node` may be the master itself, if
/// its compression has been turned off.
fn finding(address: &str, node: &InfoReply, master: &InfoReply) -> Option<String> {
    let saved_bytes = master.number("compression_saved_bytes").filter(|bytes| *bytes > 0)?;
    let plain_bytes = master.counted_bytes().saturating_add(saved_bytes);
    let cause = match node.number("compression_enabled") {
        Some(0) => "has value-compression off",
        Some(_) => return None,
        None => "does not support value-compression",
    };
    let text =
        format!("{address} {cause}, so it needs about {} for the uncompressed dataset", bytes(plain_bytes));
    let limits = LIMITS.iter().filter_map(|name| Some((node.number(name).filter(|limit| *limit > 0)?, name)));
    match limits.min().filter(|(limit, _)| *limit < plain_bytes) {
        Some((limit, name)) => Some(format!(
            "{text}, but has {} ({name}): after a failover or a restart, it loses keys or rejects writes",
            bytes(limit)
        )),
        // The uncompressed dataset fits, so warn only if the master compresses and this node cannot. If
        // `value-compression` is merely turned off here, the `setup` rules already report that the directive differs
        // between nodes.
        None => (node.number("compression_enabled").is_none()
            && master.number("compression_enabled") == Some(1))
        .then_some(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_compress_is_compared_with_the_plain_size() {
        let info = |fields: &str| InfoReply::parse(&fields.replace(' ', "\r\n"));
        let master = info("used_memory:300 compression_saved_bytes:600 compression_enabled:1");
        let found = |fields| finding("a", &info(fields), &master);
        assert_eq!(found("maxmemory:400 compression_enabled:1"), None);
        assert_eq!(found("maxmemory:900 compression_enabled:0"), None);
        assert!(
            found("maxmemory:899 compression_enabled:0").is_some_and(|text| text.contains("(maxmemory)"))
        );
        assert!(found("maxmemory:0 total_system_memory:500").is_some_and(|text| text.contains("loses keys")));
        assert!(
            found("maxmemory:0").is_some_and(|text| text.ends_with("900 B for the uncompressed dataset"))
        );
        assert_eq!(finding("a", &info("maxmemory:1"), &info("compression_saved_bytes:0")), None);
    }
}
