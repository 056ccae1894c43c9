//! Handles replies to PING, INFO and the SENTINEL subcommands.

use super::error_log::first_error;
use super::event::{Cx, InstanceReply, LinkId, LogLevel};
use super::failover::{FailoverAttempt, FailoverStage};
use super::instance::{LeaderVote, MonitoredMaster, MonitoredReplica, ReconfigState};
use super::link::ExpectedReply;
use super::profile::EventSubject;
use super::{LinkOwner, SentinelAction, SentinelGlobals, SentinelMachine};
use crate::info::{InfoReply, ReportedRole};
use crate::notice::{MasterConfirmation, MonitoredServerStatus};
use crate::settings::is_sentinel_id;
use recovery::Address;

impl SentinelMachine {
    pub(super) fn reply(&mut self, cx: &mut Cx<'_>, id: LinkId, reply: InstanceReply) {
        let Some(expected) = self.link_mut(id).and_then(|link| link.take_expected(id)) else { return };
        let is_refused = first_error(&reply).is_some();
        if matches!(expected, ExpectedReply::Logged(_)) && !is_refused {
            return;
        }
        let Some(owner) = self.shared.links.owners.get(&id).cloned() else { return };
        if is_refused && !matches!(expected, ExpectedReply::Abort | ExpectedReply::CatchUp) {
            let instance = self.describe(&owner);
            self.link_mut(id)
                .into_iter()
                .for_each(|link| link.refusals.note(cx, &instance, expected.command(), &reply));
        }
        match expected {
            ExpectedReply::Logged(_) | ExpectedReply::Abort => {}
            ExpectedReply::Subscribed => {
                if let (InstanceReply::Error(_), Some(link)) = (reply, self.link_mut(id)) {
                    link.close_subscription(cx);
                }
            }
            ExpectedReply::Ping => self.pong(cx, &owner, id, &reply),
            ExpectedReply::Info => {
                let InstanceReply::Text(text) = reply else { return };
                match &owner {
                    LinkOwner::Master(name) => {
                        let Some(master) = self.masters.get_mut(name) else { return };
                        master.master_reported(cx, &mut self.shared, text);
                    }
                    LinkOwner::Replica(name, address) => {
                        let Some(master) = self.masters.get_mut(name) else { return };
                        master.replica_reported(cx, &mut self.shared, address, text);
                    }
                    LinkOwner::Sentinel(_) => {}
                }
                self.answer_request(cx, &owner);
            }
            ExpectedReply::Probe => {
                let Some(server) = self.server_mut(&owner) else { return };
                let run_id =
                    if let InstanceReply::Text(text) = reply { InfoReply::parse(&text).run_id } else { None };
                server.link.end_probe(cx, run_id.is_some() && run_id != server.run_id);
            }
            ExpectedReply::WatchState => {
                let InstanceReply::Text(text) = reply else { return };
                let Some(server) = self.server_mut(&owner) else { return };
                let Some(watch_state) = MonitoredServerStatus::parse(&text) else { return };
                if let LinkOwner::Master(name) = &owner {
                    server.info.watch_state = Some(watch_state);
                    let Some(master) = self.masters.get_mut(name) else { return };
                    master.note_link(cx, watch_state.link);
                    master.note_run(cx);
                } else if let Some(known) = &mut server.info.watch_state {
                    // For a replica, update only the role and the counter. The state's `stream_ended_ms` field is an age, which is
                    // later subtracted from the arrival time of the last INFO, so it must come from that INFO.
                    known.role = watch_state.role;
                    known.drops = watch_state.drops;
                }
            }
            ExpectedReply::Handover => {
                let LinkOwner::Master(name) = &owner else { return };
                let Some(master) = self.masters.get_mut(name) else { return };
                if is_refused {
                    master.failover_refused(cx);
                }
            }
            ExpectedReply::Peers { master: name, asked_ms } => {
                if let (LinkOwner::Sentinel(id), Some(master)) = (&owner, self.masters.get_mut(&name)) {
                    master.peers_reported(cx, id, asked_ms, &reply);
                }
            }
            ExpectedReply::CatchUp => {
                if let LinkOwner::Sentinel(id) = &owner {
                    self.master_reported_by(cx, id, &reply);
                }
            }
            ExpectedReply::Voter { asked_ms } => {
                if let LinkOwner::Sentinel(id) = &owner {
                    self.voter_reported(cx, id, asked_ms, &reply);
                }
            }
            ExpectedReply::Opinion { master: name, asked_ms } => {
                let LinkOwner::Sentinel(id) = &owner else { return };
                let Some(master) = self.masters.get_mut(&name) else { return };
                master.opinion_arrived(cx, id, asked_ms, &reply);
                if !self.shared.is_tilted() {
                    master.decide(cx, &mut self.shared);
                }
            }
        }
    }

    /// Answers a master's request for confirmation without waiting for the next tick, because its clients are waiting.
    fn answer_request(&mut self, cx: &mut Cx<'_>, owner: &LinkOwner) {
        let (LinkOwner::Master(name) | LinkOwner::Replica(name, _)) = owner else { return };
        if let Some(master) =
            self.masters.get_mut(name).filter(|master| master.current_server().has_new_request())
        {
            master.send_notices(cx, &self.shared);
        }
    }

    /// Describes an instance for log messages.
    fn describe(&self, owner: &LinkOwner) -> String {
        match owner {
            LinkOwner::Master(name) => match self.masters.get(name) {
                Some(master) => format!("The master {} of {name}", master.profile.address),
                None => format!("The master of {name}"),
            },
            LinkOwner::Replica(name, address) => format!("The replica {address} of {name}"),
            LinkOwner::Sentinel(id) => match self.shared.peers.get(id) {
                Some(peer) => format!("The Sentinel {}", peer.address),
                None => format!("The Sentinel {id}"),
            },
        }
    }

    fn pong(&mut self, cx: &mut Cx<'_>, owner: &LinkOwner, id: LinkId, reply: &InstanceReply) {
        let (valid, busy, served) = match reply {
            InstanceReply::Status(text) => (text == "PONG", false, text == "PONG"),
            InstanceReply::Error(text) => {
                let works = text.starts_with("LOADING") || text.starts_with("MASTERDOWN");
                (works, text.starts_with("BUSY"), false)
            }
            _ => (false, false, false),
        };
        if let Some(link) = self.link_mut(id) {
            link.pong(cx.steady_ms, valid);
        }
        let (LinkOwner::Master(name) | LinkOwner::Replica(name, _)) = owner else { return };
        let Some(master) = self.masters.get_mut(name) else { return };
        let script = master.profile.options.command("SCRIPT");
        let server = match owner {
            LinkOwner::Replica(_, address) => match master.replicas.get_mut(address) {
                Some(replica) => &mut replica.server,
                None => return,
            },
            _ => {
                if served {
                    master.restarted_ms = None;
                }
                &mut master.server
            }
        };
        if busy && server.down.is_down && !server.script_killed {
            server.script_killed = true;
            server.link.send(cx, ExpectedReply::Logged("SCRIPT KILL"), &[script, "KILL"]);
        }
    }
}

impl MonitoredMaster {
    fn master_reported(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals, text: String) {
        let info = &InfoReply::parse(&text);
        self.server.info_text = Some(text);
        let restarted =
            self.server.update(cx, &self.profile, EventSubject::Master, ReportedRole::Master, info);
        // An appointment applies only to the process that the operator has seen.
        self.appointed_ms.take_if(|_| restarted);
        if restarted && self.profile.options.reboot_down_after_ms > 0 {
            self.restarted_ms = Some(cx.steady_ms);
        }
        self.server.has_had_role |= info.role == Some(ReportedRole::Master);
        if self.is_appointment_open(cx.steady_ms, &self.server) && !info.is_loading {
            self.server.send_replicaof(cx, &self.profile, None);
            self.server.refresh(cx, &self.profile);
        }
        self.note_run(cx);
        self.add_replicas(cx, shared);
    }

    /// Adds the replicas that the master has reported. A group has no servers but its members.
    pub(super) fn add_replicas(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        if shared.voter.is_some() {
            return;
        }
        let InfoReply { replicas, waiting_replicas, .. } = &self.server.info;
        for address in replicas.iter().chain(waiting_replicas) {
            let hosts = cx.hosts;
            let is_known = |known: &Address| hosts.are_same(known, address);
            if !self.replicas.keys().any(is_known) && shared.knows_host(cx, address) {
                self.replicas.insert(address.clone(), MonitoredReplica::new(cx.steady_ms));
                self.profile.notice(cx, "+slave", EventSubject::Replica(address));
                shared.save = true;
            }
        }
    }

    fn replica_reported(
        &mut self,
        cx: &mut Cx<'_>,
        shared: &mut SentinelGlobals,
        address: &Address,
        text: String,
    ) {
        let now_ms = cx.steady_ms;
        let info = &InfoReply::parse(&text);
        let master = self.current_address().clone();
        if let Some(reported) = info.master.as_ref().filter(|reported| cx.hosts.ip(&reported.host).is_none())
        {
            // Request a lookup, because this may be an alias of the master.
            shared.knows_host(cx, reported);
        }
        let Some(replica) = self.replicas.get_mut(address) else { return };
        replica.server.info_text = Some(text);
        let subject = EventSubject::Replica(address);
        let old_role = replica.server.role;
        replica.server.update(cx, &self.profile, subject, ReportedRole::Replica, info);
        let is_new_run = replica.server.new_run_ms == Some(now_ms);
        if is_new_run && !info.has_keys && !info.is_loading {
            replica.synced_ms = None;
        }
        replica.master_link_down_ms = info.master_link_down_ms;
        if info.role == Some(ReportedRole::Replica) {
            if replica.reported_master != info.master || old_role != info.role {
                replica.reported_master.clone_from(&info.master);
                replica.reported_master_since_ms = now_ms;
            }
            replica.master_link_up = info.master_link_up;
            replica.priority = info.replica_priority.unwrap_or(replica.priority);
            replica.offset = info.replica_offset.unwrap_or(replica.offset);
            replica.announced = info.replica_announced.unwrap_or(replica.announced);
            replica.server.has_had_role |= replica.follows(cx, &master);
            if info.master_link_up && replica.follows(cx, &master) {
                replica.synced_ms = Some(now_ms);
                replica.served_ms = None;
            }
        }
        let is_master_itself = replica.server.is_same_process(&self.server);
        self.note_history_of(cx, address);
        if shared.is_tilted() || shared.is_joining() || is_master_itself {
            return;
        }
        let may_correct = self.may_correct(cx, shared, address);
        match info.role {
            Some(ReportedRole::Master) if self.awaits_promotion_of(address) => {
                self.promoted(cx, shared, address)
            }
            Some(ReportedRole::Master) if may_correct => self.correct_role(cx, address),
            Some(ReportedRole::Replica) => {
                if may_correct {
                    self.correct_master(cx, shared, address);
                }
                self.follow_reconfiguration(cx, address);
            }
            Some(ReportedRole::Master) | None => {}
        }
    }

    fn awaits_promotion_of(&self, address: &Address) -> bool {
        let stage = self.failover.as_ref().map(|failover| &failover.stage);
        matches!(stage, Some(FailoverStage::WaitPromotion(promoted)) if promoted == address)
    }

    pub(super) fn awaits_appointed_master(&self, now_ms: i64, address: &Address) -> bool {
        self.replicas.get(address).is_some_and(|replica| self.is_appointment_open(now_ms, &replica.server))
    }

    /// Turns a replica that has become a master back into a replica.
    fn correct_role(&mut self, cx: &mut Cx<'_>, address: &Address) {
        let now_ms = cx.steady_ms;
        // Allow time for a hello message to report that another Sentinel promoted this replica.
        let wrong_role_ms = 4 * cx.timing.hello_ms;
        let sane = self.looks_sane(cx);
        let is_appointed = self.awaits_appointed_master(now_ms, address);
        let is_promoted = self.failover.as_ref().and_then(FailoverAttempt::promoted) == Some(address);
        let source =
            self.restarted_source(cx).filter(|source| *source != address && self.failover.is_none()).cloned();
        let Some(replica) = self.replicas.get_mut(address) else { return };
        let server = &mut replica.server;
        // If the monitored master is not usable, fall back to `source`: the restarted server that it replicates from.
        // `source` may have lost data, so only a Balas server may be pointed at it. Balas refuses to sync if its own
        // data is newer, whereas Redis and Valkey would discard theirs.
        let to = if sane {
            Some(self.profile.address.clone())
        } else {
            source.filter(|_| server.info.watch_state.is_some())
        };
        // A Balas server gets no notices while it loads, and needs them to know that it may refuse to sync. Its delay
        // therefore begins when it has loaded its data.
        let since_ms =
            server.role_since_ms.max(server.info.watch_state.and(server.new_run_ms).unwrap_or(i64::MIN));
        let long_enough = now_ms - since_ms > wrong_role_ms && server.down.was_up_for(now_ms, wrong_role_ms);
        // Skip the delay if a majority of the Sentinels has told this server that it was replaced, and it has not been
        // promoted since.
        let is_replaced =
            server.info.watch_state.is_some_and(|state| state.role == MasterConfirmation::Replaced);
        let is_due = !is_promoted && (long_enough || is_replaced || is_appointed);
        if to.is_some_and(|to| is_due && server.send_replicaof(cx, &self.profile, Some(&to))) {
            server.refresh(cx, &self.profile);
            self.profile.notice(cx, "+convert-to-slave", EventSubject::Replica(address));
        }
    }

    /// Reconfigures a replica that follows the wrong master.
    fn correct_master(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals, address: &Address) {
        let now_ms = cx.steady_ms;
        let sane = self.looks_sane(cx);
        let is_urgent = self.awaits_appointed_master(now_ms, address)
            || self.is_left_with_old_master(cx, address)
            || self.is_stray_member(shared, address);
        let wait_ms = if is_urgent { -1 } else { self.profile.options.failover_timeout_ms };
        let Some(replica) = self.replicas.get_mut(address) else { return };
        let wrong = !replica.follows(cx, &self.profile.address);
        let long_enough = now_ms - replica.reported_master_since_ms > wait_ms;
        if wrong && sane && long_enough && replica.server.down.was_up_for(now_ms, wait_ms) {
            let to = self.profile.address.clone();
            if replica.server.send_replicaof(cx, &self.profile, Some(&to)) {
                replica.server.refresh(cx, &self.profile);
                self.profile.notice(cx, "+fix-slave-config", EventSubject::Replica(address));
            }
        }
    }

    /// Returns whether a replica started up with an outdated master or has missed a failover, and should be reconfigured
    /// without the usual delay.
    fn is_left_with_old_master(&self, cx: &Cx<'_>, address: &Address) -> bool {
        let Some(replica) = self.replicas.get(address) else { return false };
        let followed = self.followed_by(cx, &replica.server).map(|(old, _)| &self.replicas[old]);
        // A chained replica already receives the master's writes through another replica, so it can be repointed
        // without a full sync.
        let is_chained = replica.master_link_up
            && followed.is_some_and(|old| old.master_link_up && old.follows(cx, &self.profile.address));
        // An orphaned replica may have writes from a former master that is now gone, so it must connect to the current
        // master to compare data.
        let is_orphan = !replica.master_link_up
            && replica.server.info.watch_state.is_some()
            && self.server.is_unconfirmed()
            && self.has_forgotten_failover(cx)
            && followed.is_none_or(|old| old.server.down.is_down);
        let since_ms = replica.reported_master_since_ms;
        let has_started_so = Some(since_ms) <= replica.server.new_run_ms;
        // A leader with a regenerated file may not know all replicas. Each failover resets `known_since_ms`. A later
        // report of the followed server shows that another failover has not promoted it.
        let has_missed_failover = since_ms - replica.known_since_ms < cx.timing.hello_ms
            && followed.is_some_and(|old| old.server.info_ms > Some(since_ms));
        self.failover.is_none()
            && (is_chained && has_missed_failover || has_started_so && (is_chained || is_orphan))
    }

    /// Tracks a replica's progress in switching to the new master.
    fn follow_reconfiguration(&mut self, cx: &mut Cx<'_>, address: &Address) {
        let Some(new_master) = self.failover.as_ref().and_then(FailoverAttempt::new_master) else { return };
        let Some(replica) = self.replicas.get_mut(address) else { return };
        let subject = EventSubject::Replica(address);
        let is_sent = matches!(replica.reconfiguration, ReconfigState::Sent { .. });
        if is_sent && replica.follows(cx, new_master) {
            replica.reconfiguration = ReconfigState::InProgress;
            self.profile.notice(cx, "+slave-reconf-inprog", subject);
        }
        if replica.reconfiguration == ReconfigState::InProgress && replica.master_link_up {
            replica.reconfiguration = ReconfigState::Done;
            self.profile.notice(cx, "+slave-reconf-done", subject);
        }
    }

    /// Records another Sentinel's reply to SENTINEL IS-MASTER-DOWN-BY-ADDR: whether it considers the master down, and
    /// how it voted.
    fn opinion_arrived(&mut self, cx: &mut Cx<'_>, id: &str, asked_ms: i64, reply: &InstanceReply) {
        let InstanceReply::Array(parts) = reply else { return };
        let [InstanceReply::Integer(down), InstanceReply::Text(leader), InstanceReply::Integer(epoch)] =
            &parts[..]
        else {
            return;
        };
        let Some(watcher) = self.sentinels.get_mut(id) else { return };
        watcher.answered_ms = cx.steady_ms;
        watcher.says_down = *down == 1;
        if leader == "*" || !is_sentinel_id(leader) {
            return;
        }
        let vote = LeaderVote { epoch: *epoch as u64, leader: Some(leader.clone()) };
        if watcher.vote.epoch != vote.epoch {
            let text = format!("{id} voted for {leader} {epoch}");
            cx.out.push(SentinelAction::Log { level: LogLevel::Notice, text });
        }
        watcher.vote = vote;
        watcher.agreed_ms = watcher.says_down.then_some(asked_ms);
    }
}
