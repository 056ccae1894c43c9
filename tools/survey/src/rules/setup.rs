//! Warns about configuration that works now, but would break after a failover, restart or reconnect.

use crate::layout::{DeploymentLayout, DiscoveredNode};
use crate::overview::{DeploymentKind, HealthProblem, Severity};
use crate::setup::differences::{self, SetupFinding};
use crate::target::PollTargetsByAddress;

pub(crate) fn problems(layout: &DeploymentLayout, targets: &PollTargetsByAddress) -> Vec<HealthProblem> {
    const OF_SERVERS: &str = "masteruser and masterauth";
    let mut found = compare(layout.sentinels.iter(), targets, "sentinel-user and sentinel-pass");
    if layout.kind == DeploymentKind::Cluster {
        found.extend(compare(layout.members(), targets, OF_SERVERS));
    } else {
        found.extend(layout.shards.iter().flat_map(|shard| compare(shard.nodes.iter(), targets, OF_SERVERS)));
    }
    found.extend(super::compression::findings(layout, targets));
    found.into_iter().map(|(text, nodes)| Severity::Warning.problem(text).on(nodes)).collect()
}

fn compare<'a>(
    members: impl Iterator<Item = &'a DiscoveredNode>,
    targets: &PollTargetsByAddress,
    credentials: &str,
) -> Vec<SetupFinding> {
    let nodes =
        Vec::from_iter(members.filter_map(|member| Some((&member.address, &*member.sample(targets)?.setup))));
    let mut found = differences::refused_links(&nodes, credentials);
    found.extend(differences::refused_sentinels(&nodes));
    found.extend(differences::between(&nodes));
    found.extend(differences::unsaved(&nodes));
    found
}
