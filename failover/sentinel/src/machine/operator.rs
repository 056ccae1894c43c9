//! The SENTINEL subcommands that modify state or cast a vote.

use super::SentinelMachine;
use super::event::{Cx, LogLevel, SentinelAction};
use super::failover::FailoverKind;
use super::profile::EventSubject;
use crate::settings::{Epoch, MasterConf, SentinelId, is_sentinel_id};
use recovery::Address;
use std::fmt;

/// An error from a SENTINEL subcommand. `Display` produces Redis' message, including the error code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandError {
    UnknownMaster,
    DuplicateMaster,
    InvalidQuorum,
    FailoverInProgress,
    NoGoodReplica,
    NotMember,
    Joining,
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CommandError::UnknownMaster => "ERR No such master with that name",
            CommandError::DuplicateMaster => "ERR Duplicate master name.",
            CommandError::InvalidQuorum => "ERR Quorum must be 1 or greater.",
            CommandError::FailoverInProgress => "INPROG Failover already in progress",
            CommandError::NoGoodReplica => "NOGOODSLAVE No suitable replica to promote",
            CommandError::NotMember => "ERR That address is not a server in group-members",
            CommandError::Joining => "ERR This member has not joined its group yet",
        })
    }
}

impl std::error::Error for CommandError {}

/// The reply to SENTINEL IS-MASTER-DOWN-BY-ADDR.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MasterDownReply {
    pub is_down: bool,
    /// The candidate that this Sentinel voted for, and the epoch of the vote. `None` is sent as `*` and 0.
    pub vote: Option<(SentinelId, Epoch)>,
}

impl SentinelMachine {
    /// SENTINEL IS-MASTER-DOWN-BY-ADDR. `candidate` is `None` if the other Sentinel does not ask for a vote.
    pub fn is_master_down_by_addr(
        &mut self,
        cx: &mut Cx<'_>,
        address: &Address,
        epoch: Epoch,
        candidate: Option<&str>,
    ) -> MasterDownReply {
        let start = cx.out.len();
        let is_member = |id| self.shared.voter.as_ref().is_none_or(|voter| voter.is_peer(id));
        if self.shared.is_joining() || !candidate.is_none_or(is_member) {
            return MasterDownReply::default();
        }
        let Some(master) =
            self.masters.values_mut().find(|master| cx.hosts.are_same(master.current_address(), address))
        else {
            return MasterDownReply::default();
        };
        let is_down = master.current_server().down.is_down && !self.shared.is_tilted();
        let mut vote = None;
        if let Some(candidate) = candidate.filter(|candidate| is_sentinel_id(candidate)) {
            master.vote_for(cx, &mut self.shared, epoch, candidate);
            if is_down && master.vote.epoch == epoch && master.vote.leader.as_deref() == Some(candidate) {
                // The candidate may promote a replica because of this answer, so the vote binds again.
                master.voted_ms = Some(cx.steady_ms);
            }
            vote = master.vote.leader.clone().map(|leader| (leader, master.vote.epoch));
        }
        self.finish_call(cx, start);
        MasterDownReply { is_down, vote }
    }

    /// SENTINEL FAILOVER. With `is_coordinated`, other Sentinels must agree, and the master hands over its role.
    /// Otherwise, the failover begins immediately, and continues even if the master does not hand over its role.
    pub fn failover(
        &mut self,
        cx: &mut Cx<'_>,
        name: &str,
        is_coordinated: bool,
    ) -> Result<(), CommandError> {
        let start = cx.out.len();
        let master = self.masters.get_mut(name).ok_or(CommandError::UnknownMaster)?;
        if self.shared.is_joining() {
            return Err(CommandError::Joining);
        }
        if master.failover.is_some() {
            return Err(CommandError::FailoverInProgress);
        }
        if master.best_replica(cx, |_| true).is_none() {
            return Err(CommandError::NoGoodReplica);
        }
        let text = format!("Executing user requested FAILOVER of '{name}'");
        cx.out.push(SentinelAction::Log { level: LogLevel::Notice, text });
        let kind = if is_coordinated { FailoverKind::Coordinated } else { FailoverKind::Forced };
        master.start_failover(cx, &mut self.shared, kind);
        if is_coordinated {
            master.ask_sentinels(cx, &mut self.shared, true);
        }
        self.finish_call(cx, start);
        Ok(())
    }

    /// SENTINEL FAILOVER … TO: makes a server the master unconditionally. No votes are needed, because the other
    /// Sentinels follow the greatest config epoch.
    pub fn appoint(&mut self, cx: &mut Cx<'_>, name: &str, address: &Address) -> Result<(), CommandError> {
        let start = cx.out.len();
        let master = self.masters.get_mut(name).ok_or(CommandError::UnknownMaster)?;
        let is_same = |known: &&Address| cx.hosts.are_same(known, address);
        let new =
            master.replicas.keys().chain([&master.profile.address]).find(is_same).unwrap_or(address).clone();
        if let Some(voter) = &mut self.shared.voter {
            if !voter.membership.group.has_server(&new) {
                return Err(CommandError::NotMember);
            }
            voter.is_joining = false;
        }
        let text = format!("Executing user requested FAILOVER of '{name}' to {new}");
        cx.out.push(SentinelAction::Log { level: LogLevel::Notice, text });
        // Use at least the Unix time as the epoch. Offline Sentinels may have higher epochs than this Sentinel has
        // seen, but the current time exceeds them all, including any from an earlier SENTINEL FAILOVER … TO.
        let epoch = self.shared.current_epoch.saturating_add(1).max(cx.unix_ms.try_into().unwrap_or(0));
        self.shared.adopt_epoch(cx, &master.profile, epoch);
        master.config_epoch = self.shared.current_epoch;
        let old = master.switch_to(cx, &mut self.shared, new.clone());
        if old != new {
            master.profile.run_reconfig_script(cx, "leader", &old, &new);
        }
        master.appointed_ms = Some(cx.steady_ms);
        master.announce_soon();
        self.finish_call(cx, start);
        Ok(())
    }

    /// SENTINEL RESET: forgets the replicas and other Sentinels of every master whose name matches the pattern. Returns
    /// the number of masters that were reset.
    pub fn reset(&mut self, cx: &mut Cx<'_>, pattern: &str) -> usize {
        let start = cx.out.len();
        let mut count = 0;
        for (name, master) in &mut self.masters {
            if protocol::glob::matches(pattern.as_bytes(), name.as_bytes()) {
                master.reset(cx);
                master.sentinels.clear();
                master.is_full = false;
                master.profile.warn(cx, "+reset-master", EventSubject::Master);
                self.shared.save = true;
                count += 1;
            }
        }
        self.forget_unused_peers(cx);
        self.finish_call(cx, start);
        count
    }

    /// SENTINEL MONITOR.
    pub fn monitor(&mut self, cx: &mut Cx<'_>, master: MasterConf) -> Result<(), CommandError> {
        let start = cx.out.len();
        if master.options.quorum == 0 {
            return Err(CommandError::InvalidQuorum);
        }
        if self.masters.contains_key(&master.name) {
            return Err(CommandError::DuplicateMaster);
        }
        self.shared.save = true;
        self.add_master(cx, master);
        self.finish_call(cx, start);
        Ok(())
    }

    /// SENTINEL REMOVE.
    pub fn remove(&mut self, cx: &mut Cx<'_>, name: &str) -> Result<(), CommandError> {
        let start = cx.out.len();
        let mut master = self.masters.remove(name).ok_or(CommandError::UnknownMaster)?;
        master.profile.warn(cx, "-monitor", EventSubject::Master);
        master.stop_confirming(cx, &self.shared);
        master.reset(cx);
        self.shared.save = true;
        self.forget_unused_peers(cx);
        self.finish_call(cx, start);
        Ok(())
    }

    /// Returns the master on record. A voter may [withhold](Self::named_master) it from clients.
    pub fn master_address(&self, name: &str) -> Option<&Address> {
        self.masters.get(name).map(|master| master.current_address())
    }

    /// SENTINEL MYID.
    pub fn my_id(&self) -> &str {
        &self.shared.my_id
    }

    /// Returns the epoch in which the current master was elected.
    pub fn config_epoch(&self, name: &str) -> Option<Epoch> {
        self.masters.get(name).map(|master| master.config_epoch)
    }

    /// Returns the epoch of this Sentinel's pending or running failover, and whether that failover is forced (needs no
    /// votes).
    #[cfg(feature = "sim")]
    pub(crate) fn failover_epoch(&self, name: &str) -> Option<(Epoch, bool)> {
        let failover = self.masters.get(name)?.failover.as_ref()?;
        Some((failover.epoch, failover.kind == FailoverKind::Forced))
    }
}
