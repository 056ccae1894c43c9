//! Replies to the read-only SENTINEL subcommands.

use super::event::Cx;
use super::failover::{FailoverAttempt, FailoverKind, FailoverStage};
use super::instance::{
    DownState, MonitoredMaster, MonitoredReplica, MonitoredServer, PeerMasterView, ReconfigState,
};
use super::link::InstanceLink;
use super::{CommandError, PeerSentinel, SentinelGlobals, SentinelMachine};
use crate::info::ReportedRole;
use recovery::Address;
use std::collections::BTreeSet;
use std::fmt;

/// The fields that describe an instance, in the same order as in Redis. All values are bulk strings.
pub type InstanceFields = Vec<(&'static str, String)>;

/// The reply to SENTINEL CKQUORUM. `Display` produces the reply text, without the leading `+` or `-`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumCheck {
    /// The number of Sentinels that are not down, including this one.
    pub usable: usize,
    /// Enough Sentinels are usable to agree that the master is down.
    pub has_quorum: bool,
    /// Enough Sentinels are usable to elect a leader.
    pub has_majority: bool,
}

impl QuorumCheck {
    /// Returns whether a failover is possible. If it is not, SENTINEL CKQUORUM replies with an error.
    pub fn is_ok(self) -> bool {
        self.has_quorum && self.has_majority
    }
}

impl fmt::Display for QuorumCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_ok() {
            let usable = self.usable;
            return write!(
                f,
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            );
        }
        write!(f, "NOQUORUM {} usable Sentinels. ", self.usable)?;
        if !self.has_quorum {
            f.write_str("That is below the quorum of this master")?;
        }
        if !self.has_quorum && !self.has_majority {
            f.write_str(". ")?;
        }
        if !self.has_majority {
            f.write_str("That is not the majority that a failover needs")?;
        }
        Ok(())
    }
}

impl SentinelMachine {
    /// SENTINEL MASTERS.
    pub fn masters_view(&self, cx: &Cx<'_>) -> Vec<InstanceFields> {
        self.masters.values().map(|master| master.view(cx, &self.shared)).collect()
    }

    /// SENTINEL MASTER.
    pub fn master_view(&self, cx: &Cx<'_>, name: &str) -> Result<InstanceFields, CommandError> {
        self.masters.get(name).map(|master| master.view(cx, &self.shared)).ok_or(CommandError::UnknownMaster)
    }

    /// SENTINEL REPLICAS. Replicas with `replica-announced no` are not listed.
    pub fn replicas_view(&self, cx: &Cx<'_>, name: &str) -> Result<Vec<InstanceFields>, CommandError> {
        let master = self.masters.get(name).ok_or(CommandError::UnknownMaster)?;
        let announced = master.replicas.iter().filter(|(_, replica)| replica.announced);
        Ok(announced.map(|(address, replica)| master.replica_view(cx, address, replica)).collect())
    }

    /// SENTINEL SENTINELS.
    pub fn sentinels_view(&self, cx: &Cx<'_>, name: &str) -> Result<Vec<InstanceFields>, CommandError> {
        let master = self.masters.get(name).ok_or(CommandError::UnknownMaster)?;
        let view = |(id, watcher): (&String, &PeerMasterView)| {
            let peer = self.shared.peers.get(id)?;
            let users = self.masters.values().filter(|master| master.sentinels.contains_key(id)).count();
            Some(master.sentinel_view(cx, id, watcher, peer, users))
        };
        Ok(master.sentinels.iter().filter_map(view).collect())
    }

    /// SENTINEL CKQUORUM.
    pub fn check_quorum(&self, name: &str) -> Result<QuorumCheck, CommandError> {
        self.masters.get(name).map(MonitoredMaster::check_quorum).ok_or(CommandError::UnknownMaster)
    }

    /// Returns each instance's last INFO reply, for SENTINEL INFO-CACHE. `names` selects the masters; an empty list
    /// selects all masters.
    pub fn cached_info(&self, cx: &Cx<'_>, names: &[&str]) -> Vec<(String, Vec<CachedInfo>)> {
        let is_selected = |name: &str| names.is_empty() || names.contains(&name);
        let cached = |server: &MonitoredServer| CachedInfo {
            age_ms: server.info_ms.map_or(0, |at_ms| cx.steady_ms - at_ms),
            text: server.info_text.clone(),
        };
        let servers = |master: &MonitoredMaster| {
            let replicas = master.replicas.values().map(|replica| &replica.server);
            std::iter::once(&master.server).chain(replicas).map(cached).collect()
        };
        let selected = self.masters.iter().filter(|(name, _)| is_selected(name));
        selected.map(|(name, master)| (name.clone(), servers(master))).collect()
    }

    /// Returns the original names of the commands that `sentinel rename-command` renames for any master.
    pub fn renamed_commands(&self) -> BTreeSet<String> {
        self.masters
            .values()
            .filter(|_| self.shared.voter.is_none())
            .flat_map(|master| master.profile.options.renamed_commands.keys().cloned())
            .collect()
    }

    /// Returns the names of the masters.
    pub fn master_names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.masters.keys().map(String::as_str)
    }
}

/// An instance's most recent INFO reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CachedInfo {
    pub age_ms: i64,
    pub text: Option<String>,
}

/// Builds the field list that describes an instance.
struct FieldsBuilder {
    now_ms: i64,
    fields: InstanceFields,
}

impl FieldsBuilder {
    /// Creates a builder with the fields common to all instances.
    fn new(
        cx: &Cx<'_>,
        name: &str,
        address: &Address,
        run_id: &str,
        flags: &[(bool, &str)],
    ) -> FieldsBuilder {
        let flags: Vec<&str> = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| *flag).collect();
        let mut view = FieldsBuilder { now_ms: cx.steady_ms, fields: Vec::new() };
        view.add("name", name);
        view.add("ip", cx.hosts.shown(&address.host));
        view.add("port", address.port);
        view.add("runid", run_id);
        view.add("flags", flags.join(","));
        view
    }

    fn add(&mut self, name: &'static str, value: impl ToString) {
        self.fields.push((name, value.to_string()));
    }

    /// Adds the time elapsed since `at_ms`, or 0 if it is `None`.
    fn add_age(&mut self, name: &'static str, at_ms: Option<i64>) {
        self.add(name, at_ms.map_or(0, |at_ms| self.now_ms - at_ms));
    }

    fn add_link(&mut self, link: &InstanceLink, users: usize, stage: Option<&FailoverStage>) {
        self.add("link-pending-commands", link.pending());
        self.add("link-refcount", users);
        if let Some(stage) = stage {
            self.add("failover-state", stage.name());
        }
        self.add_age("last-ping-sent", link.unanswered_since_ms());
        self.add_age("last-ok-ping-reply", Some(link.available_ms));
        self.add_age("last-ping-reply", Some(link.ponged_ms()));
    }

    fn add_down(&mut self, name: &'static str, down: &DownState) {
        if down.is_down {
            self.add_age(name, down.last_ms);
        }
    }

    fn add_role(&mut self, server: &MonitoredServer) {
        self.add_age("info-refresh", server.info_ms);
        self.add("role-reported", server.role.unwrap_or(ReportedRole::Replica).name());
        self.add_age("role-reported-time", Some(server.role_since_ms));
    }
}

impl MonitoredMaster {
    pub(super) fn check_quorum(&self) -> QuorumCheck {
        let usable = 1 + self.sentinels.values().filter(|watcher| !watcher.down.is_down).count();
        let voters = self.sentinels.len() + 1;
        QuorumCheck {
            usable,
            has_quorum: usable >= self.profile.options.quorum,
            has_majority: usable > voters / 2,
        }
    }

    fn view(&self, cx: &Cx<'_>, shared: &SentinelGlobals) -> InstanceFields {
        let MonitoredMaster { profile, failover, .. } = self;
        let options = &profile.options;
        let server = self.current_server();
        let is_replaced = self.current_address() != &profile.address;
        let objectively_down = if is_replaced { DownState::default() } else { self.objectively_down };
        let flags = [
            (server.down.is_down || self.is_withheld(cx, shared), "s_down"),
            (objectively_down.is_down, "o_down"),
            (true, "master"),
            (!server.link.is_connected(), "disconnected"),
            (failover.is_some(), "failover_in_progress"),
            (
                failover.as_ref().is_some_and(|failover| failover.kind == FailoverKind::Forced),
                "force_failover",
            ),
            (self.is_coordinated(), "coordinated_failover"),
            (server.script_killed, "script_kill_sent"),
            (self.restarted_ms.is_some() && !is_replaced, "master_reboot"),
        ];
        let run_id = server.run_id.as_deref().unwrap_or_default();
        let mut view = FieldsBuilder::new(cx, &profile.name, self.current_address(), run_id, &flags);
        view.add_link(&server.link, 1, failover.as_ref().map(|failover| &failover.stage));
        view.add_down("s-down-time", &server.down);
        view.add_down("o-down-time", &objectively_down);
        view.add("down-after-milliseconds", options.down_after_ms);
        view.add_role(server);
        view.add("config-epoch", self.config_epoch);
        view.add("num-slaves", self.replicas.len());
        view.add("num-other-sentinels", self.sentinels.len());
        view.add("quorum", options.quorum);
        view.add("failover-timeout", options.failover_timeout_ms);
        view.add("parallel-syncs", options.parallel_syncs);
        if let Some(path) = &options.notification_script {
            view.add("notification-script", path);
        }
        if let Some(path) = &options.client_reconfig_script {
            view.add("client-reconfig-script", path);
        }
        if let Some(voter) = &shared.voter {
            view.fields.extend(voter.fields(self.is_in_doubt(cx, shared), shared.current_epoch));
        }
        view.fields
    }

    fn replica_view(&self, cx: &Cx<'_>, address: &Address, replica: &MonitoredReplica) -> InstanceFields {
        let server = &replica.server;
        let name = Address::new(cx.hosts.shown(&address.host), address.port).to_string();
        let is_promoted = self.failover.as_ref().and_then(FailoverAttempt::promoted) == Some(address);
        let progress = replica.reconfiguration;
        let flags = [
            (server.down.is_down, "s_down"),
            (true, "slave"),
            (!server.link.is_connected(), "disconnected"),
            (is_promoted, "promoted"),
            (matches!(progress, ReconfigState::Sent { .. }), "reconf_sent"),
            (progress == ReconfigState::InProgress, "reconf_inprog"),
            (progress == ReconfigState::Done, "reconf_done"),
            (server.script_killed, "script_kill_sent"),
        ];
        let run_id = server.run_id.as_deref().unwrap_or_default();
        let mut view = FieldsBuilder::new(cx, &name, address, run_id, &flags);
        view.add_link(&server.link, 1, None);
        view.add_down("s-down-time", &server.down);
        view.add("down-after-milliseconds", self.profile.options.down_after_ms);
        view.add_role(server);
        view.add("master-link-down-time", replica.master_link_down_ms);
        view.add("master-link-status", if replica.master_link_up { "ok" } else { "err" });
        let master = replica.reported_master.as_ref();
        view.add("master-host", master.map_or("?", |master| &master.host));
        view.add("master-port", master.map_or(0, |master| master.port));
        view.add("slave-priority", replica.priority);
        view.add("slave-repl-offset", replica.offset);
        view.add("replica-announced", u8::from(replica.announced));
        view.fields
    }

    fn sentinel_view(
        &self,
        cx: &Cx<'_>,
        id: &str,
        watcher: &PeerMasterView,
        peer: &PeerSentinel,
        users: usize,
    ) -> InstanceFields {
        let flags = [
            (watcher.down.is_down, "s_down"),
            (true, "sentinel"),
            (!peer.link.is_connected(), "disconnected"),
            (watcher.says_down, "master_down"),
        ];
        let mut view = FieldsBuilder::new(cx, id, &peer.address, id, &flags);
        view.add_link(&peer.link, users, None);
        view.add_down("s-down-time", &watcher.down);
        view.add("down-after-milliseconds", self.profile.options.down_after_ms);
        view.add_age("last-hello-message", Some(watcher.hello_ms));
        view.add("voted-leader", watcher.vote.leader.as_deref().unwrap_or("?"));
        view.add("voted-leader-epoch", watcher.vote.epoch);
        view.fields
    }
}
