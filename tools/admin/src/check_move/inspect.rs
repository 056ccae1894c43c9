//! Checks which features a single node uses.

use super::keys::{KeyChecks, KeyInspector};
use super::{costs, defaults, replication, rollback, to_cluster};
use crate::args::CheckMoveArgs;
use client::{Client, ClientError, InfoReply, Value, attribute};
use common::DeploymentCredentials;
use protocol::{DataType, Module};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use survey::{NodeOverview, NodeRole};

/// The server versions that Balas has been tested with.
const TESTED: [(&str, RangeInclusive<(u32, u32)>); 2] =
    [("Redis ", (7, 0)..=(8, 12)), ("Valkey ", (8, 0)..=(9, 2))];

/// Modules bundled with Redis or Valkey. They block a migration only if unsupported commands or key types are in use.
const BUNDLED_MODULES: [&str; 2] = ["json", "lua"];

/// The commands after which a replica of Redis can differ from its master, and why.
const INEXACTLY_REPLICATED: [(&str, &str); 3] = [
    ("vadd", "Redis does not replicate it if it replaces a vector"),
    ("ts.incrby", "without TIMESTAMP, a replica of Redis gives the sample its own time"),
    ("ts.decrby", "without TIMESTAMP, a replica of Redis gives the sample its own time"),
];

/// The queries that ask all masters of a cluster, with a protocol that Redis and Balas do not share.
const CROSS_SHARD_QUERIES: [&str; 5] =
    ["ts.mget", "ts.mrange", "ts.mrevrange", "ts.queryindex", "ts.querylabels"];

/// Prefixes of the commands that bundled modules use internally.
const INTERNAL_COMMANDS: [&str; 4] = ["_ft.", "ft.internal_update", "search.", "timeseries."];

/// Returns the errors and warnings that Balas would report at startup, given the directives and ACL LIST lines.
type ConfigCheckFn = fn(&BTreeMap<String, String>, &[String]) -> (Vec<String>, Vec<String>);

/// Checks implemented by the server crates. They are passed as callbacks because the tools cannot depend on those
/// crates.
#[derive(Clone, Copy)]
pub struct CompatibilityCallbacks {
    /// Whether Balas has a command, such as `get` or `config|get`.
    pub has_command: fn(&str) -> bool,
    /// Whether a command can take several keys, which in a cluster must all hash to the same slot.
    pub needs_one_slot: fn(&str) -> bool,
    /// Whether a user may run the replication commands, given the user's ACL LIST line and the full ACL LIST output.
    pub may_replicate: fn(&str, &[String]) -> bool,
    pub review: ConfigCheckFn,
}

/// The severity of a finding, ordered from most to least severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Blocker,
    Unknown,
    Note,
    ChangedDefault,
}

impl Severity {
    pub(super) fn label(self) -> &'static str {
        match self {
            Severity::Blocker => "BLOCKS",
            Severity::Unknown => "NOT CHECKED",
            Severity::Note => "note",
            Severity::ChangedDefault => "new default",
        }
    }
}

#[derive(Default)]
pub(super) struct MoveCheckReport {
    pub findings: BTreeSet<(Severity, String)>,
    pub is_in_cluster: bool,
    pub has_sentinels: bool,
}

pub(super) fn inspect(
    node: &NodeOverview,
    logins: &DeploymentCredentials,
    abilities: CompatibilityCallbacks,
    args: &CheckMoveArgs,
) -> MoveCheckReport {
    let mut report = MoveCheckReport::default();
    if let Some(version) = node.version.as_ref().filter(|version| is_untested(version)) {
        report.add(Severity::Note, format!("Balas has not been tested with {version}: try a replica first"));
    }
    let Some(address) = node.target.as_ref().filter(|_| !node.state.is_silent()) else {
        report.add(
            Severity::Unknown,
            format!("the node: {}", node.reason.as_deref().unwrap_or(node.state.name())),
        );
        return report;
    };
    let is_sentinel = node.role == NodeRole::Sentinel;
    let connect = || Client::connect(address, if is_sentinel { &logins.sentinels } else { &logins.servers });
    let result = connect().and_then(|client| {
        let mut inspector =
            SourceServerInspector { client, connect: &connect, abilities, report: &mut report };
        if !is_sentinel {
            inspector.surroundings()?;
        }
        match &args.to {
            Some(_) => rollback::inspect(&mut inspector.client, node.role, args, inspector.report),
            None if is_sentinel => inspector.sentinel(),
            None => inspector.server(node.role, args.to_cluster),
        }
    });
    if let Err(error) = result {
        report.add(Severity::Unknown, format!("the node: {error}"));
    }
    report
}

/// Returns the commands that have succeeded since the statistics were reset, in lower case.
pub(super) fn used_commands(info: &InfoReply) -> impl Iterator<Item = String> {
    info.prefixed("cmdstat_").filter_map(|(name, metrics)| {
        let count = |field| attribute(metrics, ',', field).and_then(|n| n.parse().ok()).unwrap_or(0u64);
        (count("calls") > count("failed_calls")).then(|| name.to_ascii_lowercase())
    })
}

fn is_untested(version: &str) -> bool {
    TESTED.iter().any(|(program, tested)| {
        let Some(numbers) = version.strip_prefix(program) else { return false };
        let mut numbers = numbers.split('.').map_while(|number| number.parse::<u32>().ok());
        numbers.next().zip(numbers.next()).is_none_or(|found| !tested.contains(&found))
    })
}

impl MoveCheckReport {
    pub(super) fn add(&mut self, weight: Severity, text: impl Into<String>) {
        self.findings.insert((weight, text.into()));
    }
}

struct SourceServerInspector<'a> {
    client: Client,
    connect: &'a dyn Fn() -> CheckResult<Client>,
    abilities: CompatibilityCallbacks,
    report: &'a mut MoveCheckReport,
}

type CheckResult<T = ()> = Result<T, ClientError>;

impl SourceServerInspector<'_> {
    /// Records an error reply as a finding and returns `None`, so that the other checks can continue.
    fn unless_refused<T>(&mut self, what: &str, result: CheckResult<T>) -> CheckResult<Option<T>> {
        let Err(ClientError::Reply(text)) = result else { return result.map(Some) };
        self.report.add(Severity::Unknown, format!("{what}: {}", text.trim_end()));
        Ok(None)
    }

    /// Runs a command. If the node rejects it, records a finding and returns null.
    fn ask(&mut self, command: &[&str]) -> CheckResult<Value> {
        let reply = self.client.call(command);
        Ok(self.unless_refused(&command.join(" "), reply)?.unwrap_or(Value::Null))
    }

    /// Runs an optional command and returns the elements of its reply, or an empty list if the node rejects it.
    fn optional_list(&mut self, command: &[&str]) -> CheckResult<Vec<String>> {
        match self.client.call(command) {
            Err(ClientError::Reply(_)) => Ok(Vec::new()),
            reply => Ok(reply?.items().iter().map(Value::text).collect()),
        }
    }

    /// Notes whether the deployment has further nodes than were found.
    fn surroundings(&mut self) -> CheckResult {
        self.report.is_in_cluster = InfoReply::parse(&self.ask(&["INFO", "cluster"])?.text()).is_in_cluster();
        self.report.has_sentinels =
            !self.optional_list(&["PUBSUB", "CHANNELS", "__sentinel__:hello"])?.is_empty();
        Ok(())
    }

    fn sentinel(&mut self) -> CheckResult {
        let options =
            InfoReply::from_pairs(&self.ask(&["SENTINEL", "CONFIG", "GET", "tls-verify-hostnames"])?);
        if options.text("tls-verify-hostnames") == "yes" {
            self.report.add(
                Severity::Note,
                "Balas verifies hostnames only with 'sentinel tls-verify-hostnames yes'",
            );
        }
        Ok(())
    }

    fn server(&mut self, role: NodeRole, to_cluster: bool) -> CheckResult {
        let info = InfoReply::parse(&self.ask(&["INFO", "all"])?.text());
        let checks =
            KeyChecks { is_stock: !info.is_balas(), to_cluster: to_cluster && !info.is_in_cluster() };
        if checks.to_cluster {
            to_cluster::inspect(&info, self.abilities, self.report);
            to_cluster::inspect_clients(&mut self.client, &info, self.report)?;
        }
        if info.is_balas() {
            return if checks.to_cluster && role == NodeRole::Master {
                self.keys(&info, checks)
            } else {
                Ok(())
            };
        }
        self.commands(&info);
        self.modules()?;
        let (acl_lines, masteruser) = self.configuration(&info)?;
        if info.has_aof() {
            let text = "its AOF may contain commands and keys that the server no longer shows. Before starting Balas on it, \
                run 'balas check-config --load-data' on that machine, then BGREWRITEAOF if that fails";
            self.report.add(Severity::Note, text);
        }
        if role != NodeRole::Master {
            return Ok(());
        }
        replication::inspect(&mut self.client, &acl_lines, &masteruser, self.abilities, self.report)?;
        let commands = self.optional_list(&["COMMAND", "LIST"])?;
        // Every data type has its own commands, so only a server with unknown commands or module types needs a scan.
        let is_of_module = |name: &str| {
            DataType::ALL
                .iter()
                .any(|of| of.info().module.is_some() && of.info().probe.eq_ignore_ascii_case(name))
        };
        let is_plain = |name: &String| (self.abilities.has_command)(name) && !is_of_module(name);
        if !commands.is_empty() && commands.iter().all(is_plain) { Ok(()) } else { self.keys(&info, checks) }
    }

    fn commands(&mut self, info: &InfoReply) {
        for name in used_commands(info) {
            let is_internal = INTERNAL_COMMANDS.iter().any(|start| name.starts_with(start));
            if !is_internal && !(self.abilities.has_command)(&name) {
                let remedy = costs::replacement_of(&name).map(|text| format!(": {text}")).unwrap_or_default();
                let name = name.to_ascii_uppercase().replace('|', " ");
                self.report.add(Severity::Blocker, format!("the command {name} is in use{remedy}"));
            }
            if info.is_in_cluster() && CROSS_SHARD_QUERIES.contains(&name.as_str()) {
                let text = "it fails while the cluster has masters of both Redis and Balas. See \"Time series in a cluster\" in \
                    docs/tasks/migrating.md";
                self.report
                    .add(Severity::Blocker, format!("{} is in use: {text}", name.to_ascii_uppercase()));
            }
            if let Some((_, text)) = INEXACTLY_REPLICATED.iter().find(|(known, _)| *known == name) {
                let name = name.to_ascii_uppercase();
                self.report
                    .add(Severity::Note, format!("{name} is in use: {text}. 'balas diff' finds such keys"));
            }
        }
    }

    fn modules(&mut self) -> CheckResult {
        for module in self.ask(&["MODULE", "LIST"])?.items().iter().map(InfoReply::from_pairs) {
            let name = module.text("name");
            match Module::named(name.as_bytes()) {
                Some(Module::Search) => {
                    for index in self.ask(&["FT._LIST"])?.items() {
                        self.report.add(
                            Severity::Note,
                            format!(
                                "the index '{}' must be recreated in Balas: use 'balas copy-indexes'",
                                index.text()
                            ),
                        );
                    }
                }
                None if !BUNDLED_MODULES.contains(&name) => {
                    self.report.add(Severity::Blocker, format!("the module '{name}' is loaded"))
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the directives and ACLs. Returns the lines of ACL LIST and the value of `masteruser`.
    fn configuration(&mut self, info: &InfoReply) -> CheckResult<(Vec<String>, String)> {
        let directives = self.ask(&["CONFIG", "GET", "*"])?;
        let directives = client::pairs(&directives).map(|(name, value)| (name.text(), value.text()));
        let acl_lines: Vec<String> = self.ask(&["ACL", "LIST"])?.items().iter().map(Value::text).collect();
        let mut directives = BTreeMap::from_iter(directives);
        let (errors, warnings) = (self.abilities.review)(&directives, &acl_lines);
        errors.into_iter().for_each(|text| self.report.add(Severity::Blocker, text));
        warnings.into_iter().for_each(|text| self.report.add(Severity::Note, text));
        defaults::changed(info, &directives, self.report.has_sentinels)
            .for_each(|text| self.report.add(Severity::ChangedDefault, text));
        self.report.findings.extend(costs::findings(info, &directives, &Vec::from_iter(used_commands(info))));
        let masteruser = ["masteruser", "primaryuser"].into_iter().find_map(|name| directives.remove(name));
        Ok((acl_lines, masteruser.unwrap_or_default()))
    }

    fn keys(&mut self, info: &InfoReply, checks: KeyChecks) -> CheckResult {
        let mut inspector = KeyInspector::new(checks, self.connect);
        for (db, _) in info.databases() {
            let found = inspector.inspect(&mut self.client, db);
            for (problem, (count, key)) in self.unless_refused("key types", found)?.unwrap_or_default().0 {
                self.report
                    .add(Severity::Blocker, format!("{problem}: {count} in database {db}, such as '{key}'"));
            }
        }
        Ok(())
    }
}
