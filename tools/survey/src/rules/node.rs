//! Finds problems that affect the clients of a reachable node, in any kind of deployment.
//!
//! Some causes are visible in INFO before any client gets an error. The rest are detected from recent error replies.

use crate::diagnosis::Diagnosis;
use crate::in_sync::{InSyncStatus, SyncReplicationInfo};
use crate::layout::sentinel::SentinelGroup;
use crate::layout::{by_text, listed};
use crate::overview::{HealthProblem, Severity};
use crate::protection::FailoverProtection;
use crate::sample::NodeSample;
use client::{Address, RestoreState, attribute, printable};
use std::collections::BTreeMap;

/// The fraction of `maxmemory` or `maxclients` that triggers a warning.
pub const NEARLY_FULL: f64 = 0.9;

/// The minimum rate for an eviction storm. Evictions are normal in a cache, so they are reported only if they reach
/// this rate and also remove `STORM_SHARE_PER_MINUTE` of all keys per minute.
const STORM_PER_S: f64 = 100.0;
const STORM_SHARE_PER_MINUTE: f64 = 0.1;

/// Client errors are reported only if they reach this count and make up at least `ERRORS_SHARE` of all commands.
const ERRORS_MIN: u64 = 10;
const ERRORS_SHARE: f64 = 0.05;

/// The error codes that `frequent_errors` ignores, because they have their own rule, result from another error, or are
/// normal when using scripts.
const EXPLAINED_CODES: [&str; 10] = [
    "OOM",
    "MISCONF",
    "NOREPLICAS",
    "READONLY",
    "MASTERDOWN",
    "CLUSTERDOWN",
    "LOADING",
    "BUSY",
    "EXECABORT",
    "NOSCRIPT",
];

const REFUSED: &str = "writes are rejected";

/// A problem on one node. Identical findings from several nodes are merged.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct NodeFinding {
    severity: Severity,
    effect: &'static str,
    cause: String,
    /// The unit of the finding's rate, such as `keys` or `OOM errors`.
    unit: String,
}

/// A finding and its rate per second, or 0 if no rate applies.
type FindingWithRate = (NodeFinding, f64);

fn finding(severity: Severity, effect: &'static str, cause: &str) -> FindingWithRate {
    (NodeFinding { severity, effect, cause: cause.to_owned(), unit: String::new() }, 0.0)
}

/// Returns the nodes' problems. If `has_outage`, another problem already explains why the cluster is down.
pub(super) fn problems<'a>(
    samples: impl Iterator<Item = (&'a Address, &'a NodeSample)>,
    has_outage: bool,
    diagnosis: &Diagnosis,
) -> Vec<HealthProblem> {
    let (mut found, mut notes) = (BTreeMap::<NodeFinding, (Vec<String>, f64)>::new(), Vec::new());
    for (address, sample) in samples.filter(|(address, _)| !diagnosis.hides_node_problems(address)) {
        notes.extend(sample.notes.iter().map(|note| (note, address)));
        for (finding, rate) in sample.findings(has_outage, diagnosis.starved.contains(&address.to_string())) {
            let (nodes, sum) = found.entry(finding).or_default();
            nodes.push(address.to_string());
            *sum += rate;
        }
    }
    let problem = |(NodeFinding { severity, effect, cause, unit }, (nodes, rate)): (
        NodeFinding,
        (Vec<String>, f64),
    )| {
        let decimals = usize::from(rate < 10.0);
        let rate = if rate > 0.0 { format!(" ({rate:.decimals$} {unit}/s)") } else { String::new() };
        severity.problem(format!("{effect} on {}: {cause}{rate}", listed(&nodes))).on(nodes)
    };
    let notes = by_text(notes).map(|(text, nodes)| Severity::Note.problem(format!("{nodes}: {text}")));
    found.into_iter().map(problem).chain(notes).collect()
}

/// Returns the problems of the servers that Sentinels monitor.
pub fn of_sentinels(group: &SentinelGroup) -> Vec<HealthProblem> {
    let samples =
        group.servers.iter().filter_map(|(address, answer)| Some((address, &**answer.as_ref().ok()?)));
    [super::restarts::of_sentinels(group), problems(samples, false, &group.diagnosis)].concat()
}

impl NodeSample {
    fn findings(&self, has_outage: bool, is_starved: bool) -> impl Iterator<Item = FindingWithRate> {
        let has_failed = |name| self.info.text(name) == "err";
        let replied = |code, effect, cause| self.has_replied(code).then(|| self.refusal(code, effect, cause));
        let findings = [
            self.memory(),
            self.disk(),
            self.too_few_replicas().filter(|_| !is_starved),
            replied("READONLY", REFUSED, "clients send them to a replica"),
            replied(
                "MASTERDOWN",
                "reads are rejected",
                "replica-serve-stale-data is no, and the link to the master is down",
            ),
            replied("CLUSTERDOWN", "commands were rejected", "the cluster was down a moment ago")
                .filter(|_| !has_outage),
            self.pause(),
            self.restore(),
            self.clients(),
            self.evictions(),
            has_failed("aof_last_bgrewrite_status")
                .then(|| finding(Severity::Warning, "the AOF keeps growing", "its last rewrite failed")),
        ];
        findings.into_iter().flatten().chain(self.frequent_errors())
    }

    fn has_replied(&self, code: &str) -> bool {
        self.recent.errors.contains_key(code)
    }

    /// Returns a critical finding, with the rate of the errors with this code.
    fn refusal(&self, code: &str, effect: &'static str, cause: &str) -> FindingWithRate {
        let rate = self.recent.errors.get(code).map_or(0.0, |count| *count as f64 / self.recent.seconds);
        (
            NodeFinding {
                severity: Severity::Critical,
                effect,
                cause: cause.to_owned(),
                unit: format!("{code} errors"),
            },
            rate,
        )
    }

    fn is_master(&self) -> bool {
        self.info.is_master()
    }

    fn memory(&self) -> Option<FindingWithRate> {
        let number = |name| self.info.number(name).unwrap_or(0);
        let limits = [
            (number("maxmemory"), "maxmemory"),
            (number("container_maxmemory"), "the container's memory limit"),
        ];
        let (limit, name) = limits.into_iter().filter(|(limit, _)| *limit > 0).min().unwrap_or(limits[0]);
        let policy = printable(self.info.text("maxmemory_policy"));
        let has_expiring =
            self.info.numbered("db").any(|(_, line)| attribute(line, ',', "expires") != Some("0"));
        let obstacle = match &*policy {
            "noeviction" => Some("maxmemory-policy is noeviction".to_owned()),
            _ if policy.starts_with("volatile") && !has_expiring => {
                Some(format!("{policy} finds no keys with a TTL to evict"))
            }
            _ => None,
        };
        // Memory usage matters only on a master that cannot evict: an evicting cache is meant to be full, and a replica
        // ignores the limit.
        let is_limited = limit > 0 && obstacle.is_some() && self.is_master();
        let counted = self.info.counted_bytes();
        let share = if is_limited { counted as f64 / limit as f64 } else { 0.0 };
        let obstacle = obstacle.unwrap_or_else(|| "eviction does not free enough memory".to_owned());
        if share >= 1.0 || self.has_replied("OOM") && limit > 0 {
            return Some(self.refusal("OOM", REFUSED, &format!("{name} is reached, and {obstacle}")));
        }
        if self.has_replied("OOM") {
            return Some(self.refusal("OOM", "writes were rejected", "memory was full a moment ago"));
        }
        let cause = format!("{name} is nearly reached, and {obstacle}");
        (share >= NEARLY_FULL).then(|| finding(Severity::Warning, "writes will soon be rejected", &cause))
    }

    fn restore(&self) -> Option<FindingWithRate> {
        let cause = match self.info.restore().filter(|_| self.is_master())? {
            RestoreState::Running => "it is running, and backups are rejected",
            RestoreState::Unfinished => {
                "backups are rejected. Run it again, or run 'balas restore --abandon'"
            }
            RestoreState::Saving => "its keys are not on disk",
        };
        Some(finding(Severity::Warning, "a restore is unfinished", cause))
    }

    fn disk(&self) -> Option<FindingWithRate> {
        let has_failed = |name| self.info.text(name) == "err";
        let (effect, cause) = match (has_failed("rdb_last_bgsave_status"), self.has_replied("MISCONF")) {
            _ if has_failed("aof_last_write_status") => {
                (REFUSED, "the AOF cannot be written. See the log for details")
            }
            (true, true) => (REFUSED, "the last snapshot could not be saved. See the log for details"),
            (true, false) => (
                "saves are failing",
                "the last snapshot could not be saved, which can stop writes. See the log for details",
            ),
            (false, true) => ("writes were rejected", "the disk could not be written a moment ago"),
            (false, false) => return None,
        };
        Some(self.refusal("MISCONF", effect, cause))
    }

    fn too_few_replicas(&self) -> Option<FindingWithRate> {
        // Assume 1 if the setting is unknown: INFO includes `min_slaves_good_slaves` only if the setting is at least 1.
        let needed = self.setting("min-replicas-to-write").and_then(|text| text.parse().ok()).unwrap_or(1);
        let good = self.info.number("min_slaves_good_slaves");
        let lacks_replicas = self.is_master() && good.is_some_and(|good| good < needed);
        // NOREPLICAS errors caused by `min-sync-replicas` or a missing confirmation have their own rules.
        let is_explained = SyncReplicationInfo::of(&self.info).status == InSyncStatus::TooFew
            || FailoverProtection::of(&self.info).is_some_and(|protection| protection.is_unconfirmed());
        if !lacks_replicas && (!self.has_replied("NOREPLICAS") || is_explained) {
            return None;
        }
        Some(match good {
            Some(_) => self.refusal(
                "NOREPLICAS",
                REFUSED,
                "fewer replicas than min-replicas-to-write are keeping up",
            ),
            None => {
                self.refusal("NOREPLICAS", "writes were rejected", "there were too few replicas a moment ago")
            }
        })
    }

    fn pause(&self) -> Option<FindingWithRate> {
        (self.info.text("paused_actions") == "write").then(|| match self.info.text("paused_reason") {
            "client_pause" if self.is_master() => {
                finding(Severity::Critical, "writes are paused", "a client has sent CLIENT PAUSE")
            }
            "client_pause" => {
                finding(Severity::Warning, "writes are paused", "a client has sent CLIENT PAUSE")
            }
            _ => finding(
                Severity::Warning,
                "writes are paused",
                "a failover, a migration or a shutdown is in progress",
            ),
        })
    }

    fn clients(&self) -> Option<FindingWithRate> {
        let connected = self.info.number("connected_clients")?;
        let limit = self.info.number("maxclients")?;
        let is_nearly_full = connected as f64 >= NEARLY_FULL * limit as f64;
        if self.recent.rejected_clients > 0 {
            let cause = if is_nearly_full {
                "maxclients is reached"
            } else {
                "maxclients or protected-mode forbids them"
            };
            return Some(finding(Severity::Critical, "new clients are rejected", cause));
        }
        is_nearly_full.then(|| {
            finding(Severity::Warning, "new clients will soon be rejected", "maxclients is nearly reached")
        })
    }

    fn evictions(&self) -> Option<FindingWithRate> {
        let rate = self.recent.evictions as f64 / self.recent.seconds;
        let is_storm = rate >= STORM_PER_S && rate * 60.0 >= STORM_SHARE_PER_MINUTE * self.info.keys() as f64;
        let cause = "there is not enough memory for the keys that clients write".to_owned();
        let effect = "the eviction rate is very high";
        is_storm.then(|| {
            (NodeFinding { severity: Severity::Warning, effect, cause, unit: "keys".to_owned() }, rate)
        })
    }

    fn frequent_errors(&self) -> impl Iterator<Item = FindingWithRate> {
        let least = ERRORS_MIN.max((ERRORS_SHARE * self.recent.commands as f64) as u64);
        let errors = self
            .recent
            .errors
            .iter()
            .filter(move |(code, count)| **count >= least && !EXPLAINED_CODES.contains(&code.as_str()))
            // Ignore TRYAGAIN outside cluster mode. It comes from a master that is waiting after a restart, which the
            // `restarts` rules report.
            .filter(|(code, _)| *code != "TRYAGAIN" || self.info.is_in_cluster());
        errors.map(|(code, _)| {
            let cause = match code.as_str() {
                "NOAUTH" | "WRONGPASS" => "clients have no password, or a wrong one",
                "NOPERM" => "ACL rules deny them. ACL LOG lists the users",
                "CROSSSLOT" => "their keys are in different slots",
                "TRYAGAIN" => "their keys are in a slot that is being moved",
                "WRONGTYPE" => "their keys have the wrong type",
                _ => "INFO commandstats shows which",
            };
            let (finding, rate) = self.refusal(code, "many commands are failing", cause);
            (NodeFinding { severity: Severity::Warning, ..finding }, rate)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rates::RecentActivity;
    use client::InfoReply;

    /// Returns the problems of two masters with these fields, and these errors among 1,000 commands in 2 seconds.
    fn texts(fields: &str, errors: &[(&str, u64)], evictions: u64) -> Vec<String> {
        let errors = errors.iter().map(|(code, count)| (code.to_string(), *count)).collect();
        let recent =
            RecentActivity { seconds: 2.0, commands: 1000, errors, evictions, ..RecentActivity::default() };
        let info = InfoReply::parse(&format!("role:master {fields}").replace(' ', "\n"));
        let (sample, addresses) = (
            NodeSample { info, recent, ..NodeSample::default() },
            [1, 2].map(|port| Address::new("a", port)),
        );
        let problems =
            problems(addresses.iter().map(|address| (address, &sample)), false, &Diagnosis::default());
        problems.into_iter().map(|problem| format!("{:?} {}", problem.severity, problem.text)).collect()
    }

    #[track_caller]
    fn assert_one(texts: Vec<String>, beginning: &str, end: &str) {
        assert!(texts.len() == 1 && texts[0].starts_with(beginning) && texts[0].ends_with(end), "{texts:?}");
    }

    #[test]
    fn full_memory_is_a_problem_only_if_nothing_can_be_evicted() {
        let with = |used: u64, policy: &str, expires: u64| {
            let fields = format!(
                "maxmemory:100 used_memory:{used} maxmemory_policy:{policy} db0:keys=9,expires={expires}"
            );
            texts(&fields, &[], 0)
        };
        for none in [with(89, "noeviction", 0), with(101, "allkeys-lru", 0), with(101, "volatile-ttl", 1)] {
            assert_eq!(none, [""; 0]);
        }
        assert_one(with(90, "noeviction", 0), "Warning writes will soon be rejected", "is noeviction");
        assert_one(
            with(101, "noeviction", 0),
            "Critical writes are rejected on a:1 and a:2",
            "is noeviction",
        );
        assert_one(with(101, "volatile-ttl", 0), "Critical writes are rejected", "TTL to evict");
    }

    #[test]
    fn each_cause_of_refused_writes_is_one_problem() {
        for (fields, code, cause) in [
            ("maxmemory:100 used_memory:95 maxmemory_policy:noeviction", "OOM", "is noeviction"),
            (
                "container_maxmemory:9 maxmemory_policy:allkeys-lru",
                "OOM",
                "memory limit is reached, and eviction does not free enough memory",
            ),
            ("rdb_last_bgsave_status:err", "MISCONF", "could not be saved. See the log for details"),
            ("aof_last_write_status:err", "MISCONF", "cannot be written. See the log for details"),
            ("min_slaves_good_slaves:1", "NOREPLICAS", "min-replicas-to-write are keeping up"),
            ("role:slave", "READONLY", "to a replica"),
        ] {
            let found = texts(fields, &[(code, 300), ("EXECABORT", 300)], 0);
            assert_one(found, "Critical writes are rejected", &format!("{cause} (300 {code} errors/s)"));
        }
        assert_one(
            texts("min_slaves_good_slaves:0", &[], 0),
            "Critical writes are rejected",
            "are keeping up",
        );
        assert_eq!(texts("min_slaves_good_slaves:0 role:slave", &[], 0), [""; 0]);
    }

    #[test]
    fn evictions_and_errors_of_clients_count_only_if_they_are_many() {
        assert_eq!(texts("db0:keys=1000000", &[("NOPERM", 49), ("NOSCRIPT", 500)], 2000), [""; 0]);
        assert_eq!(texts("db0:keys=10", &[], 100), [""; 0]);
        assert_one(
            texts("db0:keys=100000", &[], 2000),
            "Warning the eviction rate is very high",
            "(2000 keys/s)",
        );
        assert_one(
            texts("", &[("NOPERM", 50)], 0),
            "Warning many commands are failing",
            "(50 NOPERM errors/s)",
        );
    }
}
