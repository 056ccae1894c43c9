//! Detects failovers, restarts and outages by comparing consecutive poll results. Events from before the first poll are
//! derived from each node's start time and last failover, and from how long the cluster has been unable to reach a
//! node.

use super::layout::{DeploymentLayout, listed};
use super::overview::{DeploymentEvent, DeploymentOverview, NodeOverview, NodeRole, NodeState};
use super::sample::NodeSample;
use super::target::PollTargetsByAddress;
use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};

const EVENTS_MAX: usize = 100;

/// The maximum age of an event from before the first poll. Events are shown with a time of day but no date, so the
/// limit is less than 24 hours.
const AGE_MAX_MS: u64 = 23 * 3_600_000;

/// Nodes that started within this interval of each other are reported in a single event, unless another lies between.
const TOGETHER_MS: u64 = 5000;

/// If two observations of a node are further apart than this, an event says that its time is not exact.
const GAP_MS: u64 = 10_000;

/// Whether a node answers the survey, and whether the other nodes can reach it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reachability {
    Reachable,
    Partitioned,
    Silent,
}

impl Reachability {
    /// Returns `None` while the node's first reply is pending.
    fn of(node: &NodeOverview, has_answered: bool) -> Option<Reachability> {
        match node.state {
            NodeState::Connecting => None,
            NodeState::Partitioned => Some(Reachability::Partitioned),
            state if state.is_silent() && !has_answered => Some(Reachability::Silent),
            _ => Some(Reachability::Reachable),
        }
    }

    /// Describes the change to this state.
    fn change(self) -> &'static str {
        match self {
            Reachability::Reachable => "is back",
            Reachability::Partitioned => "has lost contact with the other nodes",
            Reachability::Silent => "has stopped answering",
        }
    }
}

/// A node as of one poll.
struct ObservedNode {
    address: String,
    role: NodeRole,
    /// The last known state.
    reachability: Option<Reachability>,
    /// The address of the first node in this node's shard, normally the master.
    master: String,
    /// The last run ID that the node reported.
    run_id: Option<String>,
    /// The time of the last poll that did not end with the node's first reply pending.
    unix_ms: u64,
}

#[derive(Default)]
pub(crate) struct EventDetector {
    nodes: HashMap<String, ObservedNode>,
    events: VecDeque<DeploymentEvent>,
}

impl EventDetector {
    /// Records the changes since the previous poll and returns all events, newest first.
    pub(crate) fn update(
        &mut self,
        overview: &DeploymentOverview,
        layout: &DeploymentLayout,
        targets: &PollTargetsByAddress,
    ) -> Vec<DeploymentEvent> {
        let servers = overview.shards.iter().flat_map(|s| s.nodes.iter().map(|node| (node, &s.nodes[0])));
        let nodes = servers.chain(overview.sentinels.iter().map(|node| (node, node)));
        let mut seen = HashMap::new();
        let mut starts = Vec::new();
        for ((node, master), member) in nodes.zip(layout.members()) {
            let before = self.nodes.remove(&node.id);
            let sample = member.sample(targets);
            let mut now = ObservedNode {
                address: node.address.clone(),
                role: node.role,
                reachability: Reachability::of(node, sample.is_some()),
                master: master.address.clone(),
                run_id: sample
                    .map(|sample| sample.info.text("run_id").to_owned())
                    .filter(|id| !id.is_empty()),
                unix_ms: overview.unix_ms,
            };
            let when = match before.as_ref().map(|before| now.unix_ms.saturating_sub(before.unix_ms)) {
                Some(gap_ms) if gap_ms > GAP_MS => format!(" (within the preceding {} s)", gap_ms / 1000),
                _ => String::new(),
            };
            for change in before.iter().flat_map(|before| changes(before, &now)) {
                let text = format!("{} {change}{when}", node.address);
                self.events.push_front(DeploymentEvent { unix_ms: overview.unix_ms, text });
            }
            if let Some(sample) = sample
                && now.run_id.is_some()
                && before.as_ref().is_none_or(|before| before.run_id.is_none())
            {
                let age_ms = sample.metrics.uptime_s.map(|seconds| seconds.saturating_mul(1000));
                starts.extend(age_ms.map(|age_ms| (Reverse(age_ms), node.address.clone())));
                let was_replica = before.as_ref().is_some_and(|before| before.role == NodeRole::Replica);
                if let Some((age_ms, change)) = last_failover(sample).filter(|_| !was_replica) {
                    self.add_earlier(overview, age_ms, format!("{} {change}", node.address));
                }
            }
            if let Some(state) = now.reachability.filter(|state| *state != Reachability::Reachable)
                && before.as_ref().is_none_or(|before| before.reachability.is_none())
                && let Some(since_ms) = layout.view.unanswered_since_ms.get(&node.id)
            {
                let text = format!("{} {}", node.address, state.change());
                self.add_earlier(overview, overview.unix_ms.saturating_sub(*since_ms), text);
            }
            if let Some(before) = before {
                if now.reachability.is_none() {
                    now.unix_ms = before.unix_ms;
                }
                now.reachability = now.reachability.or(before.reachability);
                now.run_id = now.run_id.or(before.run_id);
            }
            seen.insert(node.id.clone(), now);
        }
        self.nodes = seen;
        self.add_starts(overview, starts);
        self.events.make_contiguous().sort_by_key(|event| Reverse(event.unix_ms));
        self.events.truncate(EVENTS_MAX);
        self.events.iter().cloned().collect()
    }

    fn add_earlier(&mut self, overview: &DeploymentOverview, age_ms: u64, text: String) {
        if age_ms <= AGE_MAX_MS {
            self.events.push_back(DeploymentEvent { unix_ms: overview.unix_ms.saturating_sub(age_ms), text });
        }
    }

    /// Adds startup events. `starts` has each node's uptime and address.
    fn add_starts(&mut self, overview: &DeploymentOverview, mut starts: Vec<(Reverse<u64>, String)>) {
        starts.sort();
        let mut rest = &starts[..];
        while let Some(&(Reverse(age_ms), _)) = rest.first() {
            let ages = self.events.iter().map(|event| overview.unix_ms.saturating_sub(event.unix_ms));
            let next_ms = ages.filter(|other_ms| *other_ms < age_ms).max().unwrap_or(0);
            let youngest_ms = next_ms.max(age_ms.saturating_sub(TOGETHER_MS));
            let (together, later) = rest.split_at(rest.partition_point(|(other, _)| other.0 >= youngest_ms));
            let nodes: Vec<String> = together.iter().map(|(_, address)| address.clone()).collect();
            let verb = if nodes.len() == 1 { "has" } else { "have" };
            self.add_earlier(overview, age_ms, format!("{} {verb} started", listed(&nodes)));
            rest = later;
        }
    }
}

/// Returns the age in milliseconds and a description of the last failover that promoted this node.
fn last_failover(sample: &NodeSample) -> Option<(u64, String)> {
    let seconds = sample.dashboard.number("last_failover_duration_ms")? as f64 / 1000.0;
    let change = format!("has become master after a failover that took {seconds:.1} s");
    Some((sample.dashboard.number("last_failover_age_ms")?, change))
}

fn changes(before: &ObservedNode, now: &ObservedNode) -> Vec<String> {
    let mut changes = Vec::new();
    if before.address != now.address {
        changes.push(format!("was previously {}", before.address));
    }
    if before.run_id.as_ref().zip(now.run_id.as_ref()).is_some_and(|(old, new)| old != new) {
        changes.push("has restarted".to_owned());
    } else if let Some((_, new)) = before.reachability.zip(now.reachability).filter(|(old, new)| old != new) {
        changes.push(new.change().to_owned());
    }
    if before.role == NodeRole::Replica && now.role == NodeRole::Master {
        changes.push(format!("has become master in place of {}", before.master));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_are_one_event_only_if_nothing_lies_between_them() {
        let overview = DeploymentOverview { unix_ms: 100_000, ..DeploymentOverview::default() };
        let mut detector = EventDetector::default();
        detector.add_earlier(&overview, 29_000, "failover".into());
        let starts = [(90_000, "a"), (89_000, "b"), (30_000, "c"), (28_000, "d")];
        detector
            .add_starts(&overview, starts.map(|(age_ms, name)| (Reverse(age_ms), name.to_owned())).into());
        let texts = Vec::from_iter(detector.events.iter().map(|event| event.text.as_str()));
        assert_eq!(texts, ["failover", "a and b have started", "c has started", "d has started"]);
    }
}
