//! Finds the reasons why a failover could fail, and settings that may not be intended.

use super::refusals::RejectedCommandFindings;
use super::{in_sync, protection};
use crate::layout::sentinel::SentinelGroup;
use crate::machines;
use crate::overview::{CheckVerdict, HealthProblem, Severity};
use crate::protection::{FailoverProtection, ProtectionCause};
use crate::sample::NodeSample;
use crate::sentinel::{MonitoredMasterView, address_of, has_flag};
use client::{Address, InfoReply, printable};
use common::Error;
use common::table::plural;

/// The minimum number of Sentinels. With fewer, losing a single Sentinel can prevent a failover.
pub const SENTINELS_MIN: usize = 3;

/// User-facing messages about a Sentinel group.
#[derive(Default)]
pub struct SentinelFindings {
    pub problems: Vec<String>,
    /// Risks that do not prevent a failover while all machines are running.
    pub warnings: Vec<String>,
    /// Unusual settings that may be intentional.
    pub notes: Vec<String>,
}

impl SentinelFindings {
    pub fn of(group: &SentinelGroup) -> SentinelFindings {
        let mut findings = SentinelFindings::of_failover(group);
        findings.problems.splice(0..0, incidents(group));
        let in_sync = in_sync::SyncReplicationFindings::of_sentinels(group).summary();
        let unconfirmed = protection::problems(&protection::monitored_masters(group));
        let found = in_sync.chain(unconfirmed.into_iter().filter(HealthProblem::is_outage));
        for finding in found.filter(|finding| !group.diagnosis.has_as_symptom(finding)) {
            let passes = finding.verdict == CheckVerdict::Passes;
            (if passes { &mut findings.notes } else { &mut findings.problems }).push(finding.text);
        }
        findings.problems.extend(RejectedCommandFindings::of(group).problems);
        findings
    }

    /// Runs the checks that are specific to Sentinel failover. The diagnosis, synchronous replication and protection are
    /// left out, because `rules::problems` has them for every kind of deployment and would otherwise report them twice.
    fn of_failover(group: &SentinelGroup) -> SentinelFindings {
        let mut findings = SentinelFindings::default();
        findings.problems.extend(no_master(group));
        findings.problems.extend(super::group::problems(group));
        findings.check_sentinels(group);
        for view in group.first.views.iter().filter(|view| !view.is_joining()) {
            findings.check_views(view, group);
            findings.check_number_of_sentinels(view);
            findings.check_addresses(view, group);
            findings.warnings.extend(machines::sentinel_warnings(&placement(view, group)));
            findings.check_master(view, group);
            findings.check_replicas(view, group);
        }
        findings
    }

    fn problem(&mut self, text: String) {
        self.problems.push(text);
    }

    fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    /// Reports Sentinels that have a new ID, or are in TILT mode.
    fn check_sentinels(&mut self, group: &SentinelGroup) {
        for other in &group.others {
            if other.answer.as_ref().is_ok_and(|answer| answer.id != other.id) {
                // A reset Sentinel would forget the servers during an outage, and voters refuse the command.
                let advice = if group.has_voters() || !group.diagnosis.problems.is_empty() {
                    ""
                } else {
                    ". If that lasts, send SENTINEL RESET * to the others, one at a time"
                };
                self.problem(format!("Sentinel {} has a new ID and is counted twice{advice}", other.address));
            }
        }
        for (address, _) in group.answers().filter(|(_, answer)| answer.is_in_tilt()) {
            self.problem(format!("Sentinel {address} is in TILT mode: its clock jumped, or it was stopped"));
        }
    }

    /// Checks that all Sentinels agree about a master. `first` is the view of the first Sentinel queried.
    fn check_views(&mut self, first: &MonitoredMasterView, group: &SentinelGroup) {
        let name = first.name();
        let seed = &group.seed;
        let master = first.master_address();
        for (address, answer) in group.answers() {
            let Some(view) = answer.view(name) else {
                self.problem(format!("{name}: Sentinel {address} does not monitor this master"));
                continue;
            };
            if view.is_in_doubt() || group.is_explained(address) {
                continue;
            }
            let other_master = view.master_address();
            let other_quorum = view.quorum();
            if other_master != master {
                self.problem(format!(
                    "{name}: the master is {master} for Sentinel {seed}, but {other_master} for {address}"
                ));
            }
            if other_quorum != first.quorum() {
                let quorum = first.quorum();
                self.problem(format!(
                    "{name}: the quorum is {quorum} for Sentinel {seed}, but {other_quorum} for {address}"
                ));
            }
            for (other, other_answer) in group.answers().filter(|(other, _)| *other != address) {
                if view.sentinel(&other_answer.id).is_none() && other_answer.view(name).is_some() {
                    self.problem(format!("{name}: Sentinel {address} does not know Sentinel {other}"));
                }
            }
            if let Some(error) = view.quorum_error.as_ref().filter(|_| !group.diagnosis.lacks_majority) {
                self.problem(format!("{name}: Sentinel {address} cannot start a failover: {error}"));
            }
        }
    }

    fn check_number_of_sentinels(&mut self, view: &MonitoredMasterView) {
        let name = view.name();
        let count = view.sentinel_count();
        let quorum = view.quorum();
        if count < SENTINELS_MIN {
            self.problem(format!(
                "{name}: the number of Sentinels is {count}. At least {SENTINELS_MIN} are required so that a \
                 majority remains when one fails"
            ));
        } else if count.is_multiple_of(2) {
            self.problem(format!(
                "{name}: the number of Sentinels is even: {count}. They tolerate no more failures than {}",
                count - 1
            ));
        }
        if quorum > count {
            self.problem(format!(
                "{name}: the quorum is {quorum}, but the group has only {}, so failover is impossible",
                plural(count, "Sentinel")
            ));
        } else if quorum == 1 && count > 1 {
            self.note(format!(
                "{name}: the quorum is 1, so a single Sentinel without a connection to the master starts a failover"
            ));
        }
    }

    /// Finds addresses that only clients on the same machine can use.
    fn check_addresses(&mut self, view: &MonitoredMasterView, group: &SentinelGroup) {
        let is_local = |address: &Address| address.ip().is_ok_and(|ip| ip.is_loopback());
        let master = view.master_address();
        if is_local(&master) && !is_local(&group.seed) {
            let directive = if group.has_voters() { "group-members" } else { "sentinel monitor" };
            self.problem(format!(
                "{}: clients on other machines get the address {master}: use the master's network address in '{directive}'",
                view.name()
            ));
        }
    }

    fn check_master(&mut self, view: &MonitoredMasterView, group: &SentinelGroup) {
        let name = view.name();
        let address = view.master_address();
        if has_flag(&view.master, "failover_in_progress") && !group.diagnosis.lacks_majority {
            self.problem(format!("{name}: a failover is in progress"));
        }
        let Some(answer) = working_server(group, &address) else { return };
        if !answer.info.is_master() {
            self.problem(format!("{name}: {address} should be the master, but is a replica"));
        }
        self.check_password(view, &address, answer);
        if answer.info.text("sentinel_watch").contains("early_failover=0") {
            let timeout = if group.has_voters() { "group-timeout" } else { "down-after-milliseconds" };
            self.note(format!(
                "{name}: a crash of {address} is detected only after {timeout}. An early failover \
                 requires crash-detection, a writable directory, and a master that can become a replica"
            ));
        }
        if has_setting(answer, "min-replicas-to-write", "0") && acknowledges_when_partitioned(&answer.info) {
            self.note(format!(
                "{name}: min-replicas-to-write is 0, so a partitioned master accepts writes that are lost later"
            ));
        }
    }

    fn check_replicas(&mut self, view: &MonitoredMasterView, group: &SentinelGroup) {
        let name = view.name();
        let master = view.master_address();
        if view.replicas.is_empty() {
            self.problem(format!("{name}: the master has no replica"));
        } else if view.replicas.iter().all(|replica| replica.number("slave-priority") == Some(0)) {
            self.problem(format!(
                "{name}: all replicas have replica-priority 0, so none can become the master"
            ));
        }
        for replica in &view.replicas {
            let address = address_of(replica);
            let Some(answer) = working_server(group, &address) else { continue };
            if let Some(problem) =
                replication_problem(&answer.info, &master).filter(|_| !group.is_explained(&master))
            {
                self.problem(format!("{name}: the replica {address} {problem}"));
            }
            self.check_password(view, &address, answer);
        }
    }

    /// Checks for a missing `masterauth`, which goes unnoticed until a failover makes the master a replica. In a group,
    /// it defaults to `requirepass`.
    fn check_password(&mut self, view: &MonitoredMasterView, address: &Address, answer: &NodeSample) {
        let name = view.name();
        let has_password = answer.setting("requirepass").is_some_and(|password| !password.is_empty());
        let uses_own_password =
            view.group().is_some() || answer.info.text("sentinel_watch").contains("early_failover=1");
        if has_password && has_setting(answer, "masterauth", "") && !uses_own_password {
            self.problem(format!(
                "{name}: {address} has requirepass but no masterauth, so it cannot become a replica of another master"
            ));
        }
    }
}

/// Returns the replies of a server, unless it is out of service.
fn working_server<'a>(group: &'a SentinelGroup, address: &Address) -> Option<&'a NodeSample> {
    group.servers.get(address)?.as_deref().ok().filter(|_| !group.is_explained(address))
}

/// Returns the texts of the diagnosis. For a node that rejects the login or is not a Sentinel, returns its error
/// instead, which names the option to change.
fn incidents(group: &SentinelGroup) -> Vec<String> {
    let servers = group.servers.iter().map(|(address, answer)| (address, answer.as_ref().err()));
    let sentinels = group.others.iter().map(|other| (&other.address, other.answer.as_ref().err()));
    let (mut addresses, mut refusals) = (Vec::new(), Vec::new());
    for (address, error) in servers.chain(sentinels).filter(|(address, _)| !group.is_explained(address)) {
        if let Some(error) = error.filter(|error| error.is_reply() || matches!(error, Error::Refused { .. }))
        {
            addresses.push(address.to_string());
            refusals.push(error.to_string());
        }
    }
    let is_new = |problem: &&HealthProblem| {
        problem.is_outage()
            || problem.nodes.is_empty()
            || !problem.nodes.iter().all(|node| addresses.contains(node))
    };
    group
        .diagnosis
        .problems
        .iter()
        .filter(is_new)
        .map(HealthProblem::with_all_nodes)
        .chain(refusals)
        .collect()
}

/// Returns the problems for an overview.
pub fn summary(mut group: SentinelGroup) -> Vec<HealthProblem> {
    group.others.retain(|other| other.answer.as_ref().is_ok_and(|answer| answer.id == other.id));
    // Skip servers that did not return INFO, because their replication state is unknown.
    group
        .servers
        .retain(|_, answer| answer.as_ref().is_ok_and(|sample| sample.info.number("used_memory").is_some()));
    let SentinelFindings { problems, warnings, notes } = SentinelFindings::of_failover(&group);
    let problems = problems.iter().chain(&warnings).map(|text| Severity::Warning.problem(printable(text)));
    problems.chain(notes.iter().map(|text| Severity::Note.problem(printable(text)))).collect()
}

/// Returns the problems that are evident from the first Sentinel's replies alone.
pub fn outages(group: &SentinelGroup) -> Vec<String> {
    let mut problems = Vec::from_iter(no_master(group));
    problems.extend(super::group::problems(group));
    // A partitioned voter may name a master that has long been replaced.
    let found = group
        .diagnosis
        .problems
        .iter()
        .filter(|problem| problem.is_outage() && !group.is_explained(&group.seed));
    problems.extend(found.map(HealthProblem::with_all_nodes));
    let errors = group.first.views.iter().filter_map(|view| view.quorum_error.as_ref());
    problems.extend(errors.map(|error| format!("{error}. 'balas sentinel check' finds the cause")));
    problems
}

fn placement<'a>(view: &'a MonitoredMasterView, group: &SentinelGroup) -> machines::GroupPlacement<'a> {
    let can_be_promoted = |replica: &&InfoReply| replica.number("slave-priority") != Some(0);
    machines::GroupPlacement {
        name: view.name(),
        master: view.master_address(),
        replicas: view.replicas.iter().filter(can_be_promoted).map(address_of).collect(),
        sentinels: group.sentinel_entries(view).map(address_of).collect(),
        spare_sentinels: view
            .sentinel_count()
            .saturating_sub(view.quorum().max(view.sentinel_count() / 2 + 1)),
    }
}

fn no_master(group: &SentinelGroup) -> Option<String> {
    group.first.views.is_empty().then(|| format!("{} monitors no master", group.seed))
}

/// Whether a master keeps acknowledging writes in a partition, even if all its replicas were keeping up before.
fn acknowledges_when_partitioned(master: &InfoReply) -> bool {
    use ProtectionCause::{Async, Distant, NoVoters, NotBalas};
    FailoverProtection::of(master)
        .is_none_or(|protection| matches!(protection.cause, Some(Async | Distant | NoVoters | NotBalas)))
}

/// Returns whether a setting has this value, or `false` if it is unknown.
fn has_setting(server: &NodeSample, name: &str, value: &str) -> bool {
    server.setting(name) == Some(value)
}

/// Returns why a server is not a working replica of `master`, phrased to follow the server's address in a message.
fn replication_problem(info: &InfoReply, master: &Address) -> Option<String> {
    let Some(followed) = info.master() else { return Some("reports that it is a master".to_owned()) };
    if !is_same(&followed, master) {
        return Some(format!("replicates {followed} instead of {master}"));
    }
    info.refuses_master().then(|| {
        format!(
            "keeps its data because the master has lost its own. REPLICAOF {} {} discards it",
            followed.host, followed.port
        )
    })
}

/// Whether two addresses refer to the same endpoint, resolving hostnames if necessary.
pub fn is_same(a: &Address, b: &Address) -> bool {
    a == b || a.port == b.port && a.ip().is_ok_and(|ip| b.ip().is_ok_and(|other| ip == other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::sentinel::PeerSentinel;
    use crate::sentinel::SentinelReplies;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    const MASTER: u16 = 6379;

    fn entry(port: u16, more: &str) -> InfoReply {
        InfoReply::parse(&format!("name:m\nip:127.0.0.1\nport:{port}\nrunid:id-{port}\nquorum:2\n{more}"))
    }

    /// What the Sentinel on port `me` reports if all is well. The Sentinels have the ports 1, 2 and 3.
    fn sentinel(me: u16) -> SentinelReplies {
        let view = MonitoredMasterView {
            master: entry(MASTER, "flags:master"),
            replicas: [6380, 6381].map(|port| entry(port, "flags:slave\nslave-priority:100")).into(),
            sentinels: (1..4).filter(|port| *port != me).map(|port| entry(port, "flags:sentinel")).collect(),
            quorum_error: None,
        };
        SentinelReplies {
            id: format!("id-{me}"),
            info: InfoReply::default(),
            views: vec![view],
            abilities: Default::default(),
        }
    }

    fn server(info: &str) -> Result<Arc<NodeSample>, Error> {
        let config = BTreeMap::from([("min-replicas-to-write", "1".to_owned())]);
        Ok(Arc::new(NodeSample {
            info: InfoReply::parse(info),
            config: crate::Fact::Known(config),
            ..NodeSample::default()
        }))
    }

    fn group() -> SentinelGroup {
        let other = |port| PeerSentinel {
            id: format!("id-{port}"),
            address: Address::local(port),
            answer: Ok(sentinel(port)),
        };
        let replica = "role:slave\nmaster_host:127.0.0.1\nmaster_port:6379\nmaster_link_status:up";
        let servers = [(MASTER, "role:master"), (6380, replica), (6381, replica)]
            .map(|(port, info)| (Address::local(port), server(info)))
            .into();
        SentinelGroup {
            seed: Address::local(1),
            first: sentinel(1),
            others: vec![other(2), other(3)],
            servers,
            diagnosis: Default::default(),
        }
    }

    /// Changes a healthy deployment, and checks that there is one problem with this text.
    #[track_caller]
    fn assert_problem(expected: &str, change: impl FnOnce(&mut SentinelGroup)) {
        let mut group = group();
        change(&mut group);
        let problems = SentinelFindings::of(&group).problems;
        assert!(problems.len() == 1 && problems[0].contains(expected), "no {expected:?} in {problems:#?}");
    }

    fn other(group: &mut SentinelGroup) -> &mut SentinelReplies {
        group.others[0].answer.as_mut().expect("it has replied")
    }

    #[test]
    fn a_healthy_deployment_has_no_findings() {
        let findings = SentinelFindings::of(&group());
        assert!(findings.problems.is_empty() && findings.notes.is_empty(), "{:#?}", findings.problems);
    }

    #[test]
    fn min_replicas_to_write_is_suggested_only_if_a_partition_loses_writes() {
        let notes = |fields: &str| {
            let mut group = group();
            let config = BTreeMap::from([("min-replicas-to-write", "0".to_owned())]);
            let info = InfoReply::parse(&format!("role:master\n{fields}"));
            group.servers.insert(
                Address::local(MASTER),
                Ok(Arc::new(NodeSample {
                    info,
                    config: crate::Fact::Known(config),
                    ..NodeSample::default()
                })),
            );
            SentinelFindings::of(&group).notes.len()
        };
        let stock_sentinels = "failover_protection:crash\nprotection_cause:no-voters";
        assert_eq!(["", stock_sentinels, "failover_protection:full"].map(notes), [1, 1, 0]);
    }

    #[test]
    fn disagreements_between_sentinels_are_problems() {
        assert_problem("but 127.0.0.1:6380 for 127.0.0.1:2", |group| {
            other(group).views[0].master = entry(6380, "flags:master");
        });
        assert_problem("the quorum is 2 for Sentinel 127.0.0.1:1, but 3", |group| {
            other(group).views[0].master = entry(MASTER, "quorum:3");
        });
        assert_problem("127.0.0.1:2 does not know Sentinel 127.0.0.1:1", |group| {
            other(group).views[0].sentinels.remove(0);
        });
        assert_problem("127.0.0.1:2 does not monitor", |group| other(group).views.clear());
        assert_problem("cannot start a failover: NOQUORUM", |group| {
            other(group).views[0].quorum_error = Some("NOQUORUM 1 usable Sentinels".into());
        });
        assert_problem("counted twice", |group| group.others[0].id = "old".into());
    }

    #[test]
    fn too_few_sentinels_are_a_problem() {
        assert_problem("number of Sentinels is 2", |group| {
            group.others.clear();
            group.first.views[0].sentinels.pop();
        });
        assert_problem("number of Sentinels is even: 4", |group| {
            group.first.views[0].sentinels.push(entry(4, "flags:sentinel"));
        });
        assert_problem("the quorum is 9, but the group has only 3 Sentinels", |group| {
            group.first.views[0].master = entry(MASTER, "quorum:9");
            group.others.clear();
        });
    }

    #[test]
    fn replicas_that_cannot_replace_the_master_are_problems() {
        let set = |port, info: &'static str| {
            move |group: &mut SentinelGroup| drop(group.servers.insert(Address::local(port), server(info)))
        };
        assert_problem("6380 reports that it is a master", set(6380, "role:master"));
        assert_problem("6380 replicates 127.0.0.1:1 instead", {
            set(6380, "role:slave\nmaster_host:127.0.0.1\nmaster_port:1\nmaster_link_status:up")
        });
        assert_problem("should be the master, but is a replica", set(MASTER, "role:slave"));
        assert_problem("has no replica", |group| group.first.views[0].replicas.clear());
        assert_problem("replica-priority 0", |group| {
            group.first.views[0].replicas = vec![entry(6380, "slave-priority:0")];
        });
        assert_problem("no masterauth", |group| {
            let master = group.servers.get_mut(&Address::local(MASTER)).expect("it is there");
            let config =
                &mut Arc::get_mut(master.as_mut().expect("it has replied")).expect("it is not shared").config;
            *config = crate::Fact::Known(
                [("requirepass", "secret".to_owned()), ("masterauth", String::new())].into(),
            );
        });
    }
}
