//! Finds nodes that would have to store a compressed dataset with less compression.

use crate::compression::{CompressionMode, mode_of, savings_of};
use crate::layout::{DeploymentLayout, DiscoveredNode};
use crate::overview::NodeRole;
use crate::setup::SetupCategory;
use crate::setup::differences::SetupFinding;
use crate::target::PollTargetsByAddress;
use client::InfoReply;
use common::table::bytes;

const LIMITS: [&str; 3] = ["maxmemory", "container_memory_limit", "total_system_memory"];

pub(crate) fn findings(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> Vec<SetupFinding> {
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
            let list_depth = sample.setup.get(SetupCategory::Directive, b"list-compress-depth");
            let text = finding(&address, &sample.info, list_depth == Some(b"0"), &master.info);
            found.extend(text.map(|text| (text, vec![address])));
        }
    }
    found
}

/// Returns a warning if `node` would have to store some of `master`'s compressed values uncompressed. `node` may be the
/// master itself, if its compression has been turned off.
fn finding(address: &str, node: &InfoReply, has_plain_lists: bool, master: &InfoReply) -> Option<String> {
    let (savings, mode) = (savings_of(master), mode_of(node));
    let value_bytes = savings.lost_bytes(mode.unwrap_or_default());
    let list_bytes = if has_plain_lists { savings.saved_list_bytes } else { 0 };
    let of_values = match mode {
        None => "does not support value-compression",
        Some(CompressionMode::Off) => "has value-compression off",
        Some(_) => "compresses no hashes or streams",
    };
    let cause = match (value_bytes, list_bytes) {
        (0, 0) => return None,
        (_, 0) => of_values.to_owned(),
        (0, _) => "has list-compress-depth 0".to_owned(),
        _ => format!("{of_values} and has list-compress-depth 0"),
    };
    // Redis and Valkey can need several times as much as Balas for the same values, which a synced replica shows.
    let estimate = master.counted_bytes().saturating_add(value_bytes).saturating_add(list_bytes);
    let plain_bytes = estimate.max(node.counted_bytes());
    let amount = format!("{} {}", if mode.is_some() { "about" } else { "at least" }, bytes(plain_bytes));
    let text = format!("{address} {cause}, so it needs {amount} for the uncompressed dataset");
    let limits = LIMITS.iter().filter_map(|name| Some((node.number(name).filter(|limit| *limit > 0)?, name)));
    match limits.min().filter(|(limit, _)| *limit < plain_bytes) {
        Some((limit, name)) => Some(format!(
            "{text}, but has {} ({name}): after a failover or a restart, it loses keys or rejects writes",
            bytes(limit)
        )),
        // The uncompressed dataset fits, so warn only if the master compresses and this node cannot. If
        // a directive merely differs between nodes, the `setup` rules already report that.
        None => (mode.is_none() && value_bytes > 0 && mode_of(master) > Some(CompressionMode::Off))
            .then_some(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(fields: &str) -> InfoReply {
        InfoReply::parse(&fields.replace(' ', "\r\n"))
    }

    #[test]
    fn each_node_is_charged_for_the_types_that_it_does_not_compress() {
        let master = info(
            "used_memory:100 compression_mode:all compression_saved_bytes:730 \
             compression_saved_string_bytes:200 compression_saved_list_bytes:30",
        );
        for (fields, has_plain_lists, needed) in [
            ("compression_mode:all", false, None),
            ("compression_mode:all", true, Some(130)),
            ("compression_mode:yes", false, Some(600)),
            ("compression_mode:yes", true, Some(630)),
            ("compression_mode:no", false, Some(800)),
            ("", true, Some(830)),
        ] {
            let found = finding("a", &info(&format!("maxmemory:120 {fields}")), has_plain_lists, &master);
            assert_eq!(found.is_some(), needed.is_some(), "{fields}");
            found
                .zip(needed)
                .inspect(|(text, needed)| assert!(text.contains(&format!("{needed} B")), "{text}"));
        }
    }

    #[test]
    fn a_node_that_does_not_compress_is_compared_with_the_plain_size() {
        let master = info(
            "used_memory:300 compression_mode:yes compression_saved_bytes:600 compression_saved_string_bytes:600",
        );
        let found = |fields| finding("a", &info(fields), true, &master);
        assert_eq!(found("maxmemory:400 compression_mode:yes"), None);
        assert_eq!(found("maxmemory:900 compression_mode:no"), None);
        assert!(found("maxmemory:899 compression_mode:no").is_some_and(|text| text.contains("(maxmemory)")));
        assert!(found("maxmemory:0 total_system_memory:500").is_some_and(|text| text.contains("loses keys")));
        assert!(
            found("maxmemory:0").is_some_and(|text| text.ends_with("900 B for the uncompressed dataset"))
        );
        assert!(found("maxmemory:950 used_memory:990").is_some_and(|text| text.contains("at least 990 B")));
        assert_eq!(finding("a", &info("maxmemory:1"), true, &info("compression_saved_bytes:0")), None);
    }
}
