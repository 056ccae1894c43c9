//! Keeps users and directives consistent across a cluster when a node joins.

use backup::usable_bytes;
use client::{Address, Value};
use common::approval::PlanApproval;
use common::{Error, print_line};
use operations::cluster::{ConnectedCluster, ConnectedNode};
use survey::setup::alignment::{self, MissingSetting};
use survey::setup::rules::Credentials;
use survey::setup::{
    CommandArgv, NodeSetup, SetupCategory, bytes_of, command, include_warning, rules, without_arguments,
};

fn setups(cluster: &mut ConnectedCluster) -> Result<Vec<(Address, NodeSetup)>, Error> {
    let read =
        |member: &mut ConnectedNode| Ok((member.node.address.clone(), NodeSetup::of(&mut member.client)?));
    cluster.members.iter_mut().map(read).collect()
}

/// The settings to copy from the existing nodes to a new one.
#[derive(Default)]
pub(super) struct SettingsCopyPlan {
    /// The lines of the plan.
    pub steps: Vec<String>,
    changes: Vec<SettingChange>,
    saves: Vec<CommandArgv>,
}

struct SettingChange {
    topic: SetupCategory,
    name: Vec<u8>,
    /// The value before the change.
    old: Option<Vec<u8>>,
    wanted: Vec<u8>,
    command: CommandArgv,
}

/// The name of the [`SettingChange`] that sets `masteruser` and `masterauth`.
const LINK: &[u8] = b"masterauth";

/// Directives whose values have several equivalent spellings. Two nodes may report the same setting differently, so an
/// unchanged value after CONFIG SET does not mean that the command failed.
const SPELLED_FREELY: [&[u8]; 4] =
    [b"maxmemory", b"maxmemory-clients", b"client-output-buffer-limit", b"notify-keyspace-events"];

impl SettingsCopyPlan {
    /// Plans to copy the settings that most nodes share to the member at index `new`, unless `keeps_own` is set. Adds a
    /// warning for each setting that is not copied.
    ///
    /// No node is changed. However, the directives to copy are recorded in [`ConnectedNode::planned`], so that slot moves are
    /// planned with the node's future settings, such as its `maxmemory`.
    pub(super) fn plan(
        cluster: &mut ConnectedCluster,
        new: usize,
        keeps_own: bool,
    ) -> Result<SettingsCopyPlan, Error> {
        let all = setups(cluster)?;
        let mut others = Vec::from_iter(all.iter().map(|(address, setup)| (address, setup)));
        let (address, own) = others.remove(new);
        let (kept, gaps): (Vec<_>, Vec<_>) =
            alignment::gaps(own, &others).into_iter().partition(|gap| keeps_own || protects_node(gap));
        let mut plan = SettingsCopyPlan::default();
        let give = |what: &str| format!("Copy {what} from the other nodes to {address}.");
        for gap in &gaps {
            plan.steps.push(give(&gap.describe()));
            let name = gap.name.to_vec();
            let old = gap.own.map(Vec::from);
            let wanted = gap.wanted.to_vec();
            plan.changes.push(SettingChange { topic: gap.topic, name, old, wanted, command: gap.command() });
        }
        note_directives(&mut cluster.members[new], own, &gaps);
        let can_link = |setup: &NodeSetup| {
            setup.link.as_ref().map(|link| others.iter().all(|(_, other)| !other.refuses(link)))
        };
        if !keeps_own
            && can_link(own) == Some(false)
            && let Some(model) = all.iter().position(|(_, setup)| can_link(setup) == Some(true))
        {
            let reply = cluster.members[model].request(&["CONFIG", "GET", "masteruser", "masterauth"])?;
            let [user, password] = ["masteruser", "masterauth"].map(|name| bytes_of(&reply, name));
            let command = command(&[&"CONFIG", &"SET", &"masteruser", &user, &"masterauth", &password]);
            plan.steps.push(give("masteruser and masterauth"));
            plan.changes.push(SettingChange {
                topic: SetupCategory::Directive,
                name: LINK.to_vec(),
                old: None,
                wanted: password.to_vec(),
                command,
            });
        }
        let topics = Vec::from_iter(plan.changes.iter().map(|change| change.topic));
        plan.saves = own.save_commands(&topics);
        plan.steps.extend(own.may_repeat_users(&topics).then(|| include_warning(&address.to_string())));
        let warnings = kept
            .iter()
            .map(|gap| format!("Warning: {address} does not get {} from the other nodes.", gap.describe()));
        plan.steps.extend(warnings);
        let extra = alignment::extra_users(own, &others);
        if !extra.is_empty() {
            plan.steps.push(format!("Warning: only {address} has {}.", SetupCategory::User.naming(&extra)));
        }
        for (topic, what, command) in [
            (SetupCategory::User, "users", "ACL LIST"),
            (SetupCategory::Directive, "directives", "CONFIG GET"),
        ] {
            let tells = |setup: &NodeSetup| setup.topics.contains_key(&topic);
            let silent = if tells(own) { "the other nodes reject" } else { "it rejects" };
            if !tells(own) || !others.iter().any(|(_, other)| tells(other)) {
                plan.steps
                    .push(format!("Warning: no {what} are copied to {address} because {silent} {command}."));
            }
        }
        Ok(plan)
    }

    /// Applies and saves the changes in one pipeline, so that an interruption cannot leave them unsaved. Then verifies
    /// them.
    pub(super) fn apply(&self, member: &mut ConnectedNode, _: &PlanApproval) -> Result<(), Error> {
        member.planned.clear();
        if self.changes.is_empty() {
            return Ok(());
        }
        let replies =
            member.pipeline(self.changes.iter().map(|change| &change.command).chain(&self.saves))?;
        let refusal = |replies: &[Value]| {
            Some(without_arguments(&member.refusal(replies.iter().find_map(Value::error)?)))
        };
        if let Some(error) = refusal(&replies[..self.changes.len()]) {
            return Err(Error::Usage(format!("{error}. To add the node as it is, pass --keep-settings")));
        }
        if let Some(error) = refusal(&replies) {
            print_line!("Warning: a restart would lose this. {error}");
        }
        member.reread()?;
        let setup = NodeSetup::of(&mut member.client)?;
        match self.changes.iter().find(|change| !change.is_in(&setup)) {
            Some(change) => Err(Error::refused(
                &member.node.address,
                format!("did not apply {}", change.topic.naming(&[&change.name])),
            )),
            None => Ok(()),
        }
    }
}

impl SettingChange {
    /// Whether `setup` reflects this change. The check is lenient, because server versions format rules and values
    /// differently. Settings that the node does not report count as applied.
    fn is_in(&self, setup: &NodeSetup) -> bool {
        let new = setup.get(self.topic, &self.name);
        match self.topic {
            _ if !setup.topics.contains_key(&self.topic) => true,
            SetupCategory::Directive if self.name == LINK => {
                setup.link.as_ref().is_none_or(|link| *link == Credentials::new(&link.name, &self.wanted))
            }
            SetupCategory::Directive => new != self.old.as_deref() || SPELLED_FREELY.contains(&&*self.name),
            _ => new.is_some_and(|new| rules::passwords(new) == rules::passwords(&self.wanted)),
        }
    }
}

/// Records the directive values that the node will receive in [`ConnectedNode::planned`].
fn note_directives(member: &mut ConnectedNode, own: &NodeSetup, gaps: &[MissingSetting<'_>]) {
    for gap in gaps.iter().filter(|gap| gap.topic == SetupCategory::Directive) {
        let mut value = String::from_utf8_lossy(gap.wanted).into_owned();
        if let (b"maxmemory", Some(Ok(percent))) = (gap.name, value.strip_suffix('%').map(str::parse::<u64>))
        {
            value = (usable_bytes(&member.facts.info) / 100).saturating_mul(percent).to_string();
        }
        member.planned.insert(String::from_utf8_lossy(gap.name).into_owned(), value);
    }
    // The observed cluster has only the limits that are in effect already.
    for name in ["min-replicas-to-write", "min-replicas-max-lag", "min-sync-replicas"] {
        if let Some(value) =
            own.get(SetupCategory::Directive, name.as_bytes()).filter(|_| !member.planned.is_empty())
        {
            member.planned.entry(name.into()).or_insert_with(|| String::from_utf8_lossy(value).into_owned());
        }
    }
}

/// Whether the new node should keep its own value for this setting. An existing `maxmemory` is kept because it is sized
/// for the node's machine, and copying must never disable the AOF or stop requiring authentication.
fn protects_node(gap: &MissingSetting<'_>) -> bool {
    match (gap.topic, gap.own) {
        (SetupCategory::Directive, Some(own)) => match gap.name {
            b"maxmemory" => own != b"0",
            b"appendonly" => own == b"yes",
            b"cluster-auth" => own == b"required",
            _ => false,
        },
        (SetupCategory::User, Some(own)) => {
            rules::has(gap.wanted, b"on") && rules::has(gap.wanted, b"nopass") && !rules::has(own, b"nopass")
        }
        _ => false,
    }
}
