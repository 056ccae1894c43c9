//! Predicts whether a directive change will make a node reject writes. `maxmemory` is checked in the `directives`
//! module instead, because lowering it can also evict keys.

use super::nodes::TargetNode;
use client::{InfoReply, attribute};
use common::Error;
use common::progress::counted;
use survey::setup::SetupCategory;
use survey::{InSyncStatus, NodeRole, SyncReplicationInfo};

/// A view of a node's configuration with one directive overridden.
struct ProposedConfig<'a> {
    node: &'a TargetNode,
    name: &'a str,
    value: &'a str,
}

impl ProposedConfig<'_> {
    fn text(&self, name: &str) -> String {
        let own = || {
            String::from_utf8_lossy(
                self.node.setup.get(SetupCategory::Directive, name.as_bytes()).unwrap_or_default(),
            )
        };
        if name == self.name { self.value.to_ascii_lowercase() } else { own().into_owned() }
    }

    fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }
}

/// Returns a warning for the plan if this value would make the node refuse writes.
pub(super) fn warning(node: &mut TargetNode, name: &str, value: &str) -> Result<Option<String>, Error> {
    if node.role != NodeRole::Master {
        return Ok(None);
    }
    let name = &name.replace("min-slaves-", "min-replicas-");
    let info = node.client.info()?;
    let is_yes = value.eq_ignore_ascii_case("yes");
    let has_failed_save = info.text("rdb_last_bgsave_status") == "err";
    let reason = match name.as_str() {
        "min-replicas-to-write" | "min-replicas-max-lag" => {
            few_good_replicas(&ProposedConfig { node, name, value }, &info)
        }
        "min-sync-replicas" | "replication-mode" => few_members(&ProposedConfig { node, name, value }, &info),
        "stop-writes-on-bgsave-error" | "save" if has_failed_save => {
            let stops = match name.as_str() {
                "save" => super::directives::read(node, "stop-writes-on-bgsave-error")?
                    .is_some_and(|old| old == b"yes"),
                _ => is_yes,
            };
            let saves = !ProposedConfig { node, name, value }.text("save").trim().is_empty();
            (stops && saves).then(|| "the last snapshot failed".to_owned())
        }
        "cluster-require-full-coverage" if is_yes && node.is_in_cluster => {
            let served = node.client.cluster_info()?.number("cluster_slots_ok");
            served
                .filter(|slots| *slots < protocol::SLOT_COUNT as u64)
                .map(|_| "some slots are not served".to_owned())
        }
        "maxclients" => {
            let is_reached = value.parse().is_ok_and(|limit| info.number("connected_clients") > Some(limit));
            return Ok(is_reached.then(|| {
                "Warning: more clients than that are already connected, so new ones can neither read nor write.".to_owned()
            }));
        }
        _ => None,
    };
    Ok(reason.map(|reason| format!("Warning: {reason}, so writes will fail.")))
}

fn few_good_replicas(changed: &ProposedConfig<'_>, info: &InfoReply) -> Option<String> {
    let needed = changed.number("min-replicas-to-write");
    let lag_max_s = changed.number("min-replicas-max-lag");
    let is_good = |line: &str| {
        let lag_s = attribute(line, ',', "lag").and_then(|lag| lag.parse::<u64>().ok());
        attribute(line, ',', "state") == Some("online") && lag_s.is_none_or(|lag_s| lag_s <= lag_max_s)
    };
    let good = info.numbered("slave").filter(|(_, line)| is_good(line)).count() as u64;
    (lag_max_s > 0 && good < needed).then(|| shortage(good, needed, "min-replicas-to-write"))
}

fn few_members(changed: &ProposedConfig<'_>, info: &InfoReply) -> Option<String> {
    let in_sync = SyncReplicationInfo::of(info);
    let needed = changed.number("min-sync-replicas");
    let members = match in_sync.status {
        InSyncStatus::Off => info.replicas().filter(|replica| replica.is_online).count(),
        _ => in_sync.set.len(),
    } as u64;
    (changed.text("replication-mode") == "sync" && members < needed)
        .then(|| shortage(members, needed, "min-sync-replicas"))
}

fn shortage(have: u64, needed: u64, directive: &str) -> String {
    format!(
        "the master has {}, and {directive} requires {needed}",
        counted(have, "usable replica", "usable replicas")
    )
}
