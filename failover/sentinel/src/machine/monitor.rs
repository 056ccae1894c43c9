//! Periodic work: reconnecting, sending PING, INFO and hello messages, and detecting instances that are down.

use super::event::{Cx, LinkId, LinkPurpose, LogLevel, SentinelAction};
use super::failover::{FailoverAttempt, FailoverStage};
use super::fast_failover::VOTE_BINDS_MS;
use super::instance::{MonitoredMaster, MonitoredServer};
use super::link::{ExpectedReply, GREETING, InstanceLink};
use super::newest_data::NewerDataWaitReason;
use super::profile::{EventSubject, MasterProfile};
use super::{LinkOwner, PeerSentinel, SentinelGlobals, SentinelMachine};
use crate::hello::HelloMessage;
use crate::info::ReportedRole;
use crate::notice::{AssignedRole, SentinelNotice};
use crate::settings::{Epoch, GlobalOptions, MasterOptions};
use protocol::link::EndpointsDigest;
use recovery::Address;
use std::collections::BTreeSet;

/// How often INFO is requested while the reply matters for a failover.
const URGENT_INFO_MS: i64 = 1000;
/// How often INFO is requested while client writes are waiting on the result. This applies to:
///
/// * a replica that is being promoted;
/// * a server awaiting confirmation of its role;
/// * the replicas of a master that has just exited, has just started, or may be about to be replaced.
const QUICK_INFO_MS: i64 = 50;
/// How often a joining voter requests INFO, from which it may choose the first master.
const JOINING_INFO_MS: i64 = 100;

impl SentinelMachine {
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        self.shared.check_clock(cx);
        self.tick_voter(cx);
        let mut has_forgotten = false;
        for master in self.masters.values_mut() {
            if self.shared.is_joining() {
                master.observe(cx, &mut self.shared);
                continue;
            }
            master.contact_instances(cx, &mut self.shared);
            master.send_notices(cx, &self.shared);
            if !self.shared.is_tilted() {
                master.check_instances(cx, &self.shared);
                master.act(cx, &mut self.shared);
                has_forgotten |= master.forget_silent_peers(cx, &mut self.shared);
            }
        }
        if has_forgotten {
            self.forget_unused_peers(cx);
        }
    }

    pub(super) fn link_up(
        &mut self,
        cx: &mut Cx<'_>,
        id: LinkId,
        local_ip: &str,
        endpoints: EndpointsDigest,
    ) {
        let Some(owner) = self.shared.links.owners.get(&id).cloned() else { return };
        let (user, pass) = self.credentials(&owner);
        let command = |name: &str| match &owner {
            LinkOwner::Master(master) | LinkOwner::Replica(master, _) => {
                self.masters.get(master).map(|master| master.profile.options.command(name).to_owned())
            }
            LinkOwner::Sentinel(_) => None,
        };
        let words = ["AUTH", "CLIENT", "SUBSCRIBE", "PING", "INFO"];
        let [auth, client, subscribe, ping, info] =
            words.map(|word| command(word).unwrap_or_else(|| word.to_owned()));
        let my_id = self.shared.my_id.get(..8).unwrap_or_default().to_owned();
        let Some(link) = self.link_mut(id) else { return };
        link.accepted();
        let Some((connection, purpose)) = link.find(id) else { return };
        connection.is_up = true;
        connection.local_ip = local_ip.to_owned();
        connection.endpoints = Some(endpoints);
        let kind = if purpose == LinkPurpose::Commands { "cmd" } else { "pubsub" };
        let mut first: Vec<Vec<String>> = Vec::new();
        if let Some(pass) = pass {
            first.push([Some(auth), user, Some(pass)].into_iter().flatten().collect());
        }
        let set_name = vec![client, "SETNAME".to_owned(), format!("sentinel-{my_id}-{kind}")];
        match purpose {
            LinkPurpose::Commands => {
                first.push(set_name);
                for command in &first {
                    let words: Vec<&str> = command.iter().map(String::as_str).collect();
                    link.send(cx, GREETING, &words);
                }
                link.ping(cx, &ping);
                if let Some(server) = self.server_mut(&owner) {
                    server.connected(cx, &info);
                } else if let LinkOwner::Sentinel(id) = &owner {
                    self.ask_for_masters(cx, id);
                }
            }
            LinkPurpose::Subscription => {
                first.extend([set_name, vec![subscribe, HelloMessage::CHANNEL.to_owned()]]);
                link.subscribe(cx, first);
            }
            LinkPurpose::Probe => {
                first.push(vec![info]);
                link.begin_probe(cx, first);
            }
        }
    }

    /// Requests INFO from the master, and from any replica that is being promoted. Called when the old or new master
    /// publishes a state change on `link`. The message itself is not trusted, because any client can publish.
    pub(super) fn refresh_master(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let Some(owner @ (LinkOwner::Master(name) | LinkOwner::Replica(name, _))) =
            self.shared.links.owners.get(&link)
        else {
            return;
        };
        let Some(master) = self.masters.get_mut(name) else { return };
        if matches!(owner, LinkOwner::Replica(_, address) if address != master.current_address()) {
            return;
        }
        let MonitoredMaster { server, replicas, failover, profile, .. } = master;
        let successor = failover.as_ref().and_then(|failover| replicas.get_mut(failover.promoted()?));
        let servers = [server].into_iter().chain(successor.map(|replica| &mut replica.server));
        for server in servers.filter(|server| !server.link.is_congested()) {
            server.request_info(cx, profile.options.command("INFO"));
        }
    }

    pub(super) fn server_mut(&mut self, owner: &LinkOwner) -> Option<&mut MonitoredServer> {
        match owner {
            LinkOwner::Master(name) => Some(&mut self.masters.get_mut(name)?.server),
            LinkOwner::Replica(name, address) => {
                Some(&mut self.masters.get_mut(name)?.replicas.get_mut(address)?.server)
            }
            LinkOwner::Sentinel(_) => None,
        }
    }

    /// Returns the user and the password for an instance.
    fn credentials(&self, owner: &LinkOwner) -> (Option<String>, Option<String>) {
        match owner {
            LinkOwner::Master(name) | LinkOwner::Replica(name, _) => {
                let options = self.masters.get(name).map(|master| &master.profile.options);
                options.map(|o| (o.auth_user.clone(), o.auth_pass.clone())).unwrap_or_default()
            }
            LinkOwner::Sentinel(_) => {
                let GlobalOptions { sentinel_user, sentinel_pass, .. } = &self.shared.options;
                match sentinel_pass {
                    Some(pass) => (sentinel_user.clone(), Some(pass.clone())),
                    None => (None, self.shared.own_pass.clone()),
                }
            }
        }
    }
}

impl SentinelGlobals {
    /// Enters or leaves TILT mode.
    fn check_clock(&mut self, cx: &mut Cx<'_>) {
        let passed_ms = self.tilt.ticked_ms.map_or(0, |at_ms| cx.unix_ms - at_ms);
        self.tilt.ticked_ms = Some(cx.unix_ms);
        let mut emit = |channel, text: &str| {
            cx.out.push(SentinelAction::Emit { level: LogLevel::Warning, channel, text: text.to_owned() });
        };
        if !(0..=cx.timing.tilt_trigger_ms).contains(&passed_ms) {
            self.tilt.since_ms = Some(cx.steady_ms);
            self.tilt.count += 1;
            emit("+tilt", "#tilt mode entered");
        } else if self.tilt.since_ms.is_some_and(|since_ms| cx.steady_ms - since_ms >= cx.timing.tilt_ms) {
            self.tilt.since_ms = None;
            emit("-tilt", "#tilt mode exited");
        }
    }
}

impl MonitoredMaster {
    /// Keeps the connections and INFO replies current, but announces and decides nothing.
    fn observe(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        self.set_published(Some(cx.steady_ms));
        // Without hello messages, the subscriptions would be closed as silent.
        let servers = self.replicas.values_mut().map(|replica| &mut replica.server).chain([&mut self.server]);
        servers.for_each(|server| server.link.message_arrived(cx.steady_ms));
        self.contact_instances(cx, shared);
        self.close_silent_links(cx, shared);
    }

    /// Connects to the master, its replicas and the other Sentinels, and sends any periodic commands that are due.
    pub(super) fn contact_instances(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        let is_selecting =
            self.failover.as_ref().is_some_and(|failover| failover.stage == FailoverStage::SelectReplica);
        let has_voted = self.voted_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < VOTE_BINDS_MS);
        let is_alert = is_selecting || has_voted || self.server.is_leaving() || self.is_alert(cx.steady_ms);
        let info_ms = if shared.is_joining() { JOINING_INFO_MS } else { cx.timing.info_ms };
        let MonitoredMaster { profile, server, replicas, sentinels, failover, config_epoch, .. } = self;
        let SentinelGlobals { links, peers, options, port, my_id, current_epoch, .. } = shared;
        let promoted = failover.as_ref().and_then(FailoverAttempt::new_master);
        let selected = failover.as_ref().and_then(FailoverAttempt::promoted).filter(|_| promoted.is_none());
        let hello = HelloTemplate {
            ip: options.announce_ip.as_deref(),
            port: options.announce_port.unwrap_or(*port),
            id: my_id,
            current_epoch: *current_epoch,
            master_name: &profile.name,
            master: promoted.unwrap_or(&profile.address),
            config_epoch: *config_epoch,
        };

        let owner = || LinkOwner::Master(profile.name.clone());
        server.link.reconnect(cx, &profile.address, || links.open(owner()));
        let has_wrong_role = server.role == Some(ReportedRole::Replica);
        if failover.as_ref().is_some_and(FailoverAttempt::pauses_master) {
            // Postpone hellos. Redis and Valkey pause PUBLISH, and with it the commands that end the pause.
            server.published_ms = Some(cx.steady_ms);
        }
        let is_open = server.is_unconfirmed() || has_wrong_role;
        server.send_periodic(
            cx,
            profile,
            &hello,
            if has_wrong_role { URGENT_INFO_MS.min(info_ms) } else { info_ms },
        );

        let urgent = is_open || server.down.is_down || failover.is_some();
        for (address, replica) in replicas {
            let owner = || LinkOwner::Replica(profile.name.clone(), address.clone());
            replica.server.link.reconnect(cx, address, || links.open(owner()));
            let info_ms = if selected == Some(address) || is_alert {
                QUICK_INFO_MS
            } else if urgent || replica.master_link_down_ms != 0 || !replica.master_link_up {
                URGENT_INFO_MS.min(info_ms)
            } else {
                info_ms
            };
            replica.server.send_periodic(cx, profile, &hello, info_ms);
        }
        for (id, watcher) in sentinels {
            let Some(PeerSentinel { address, link }) = peers.get_mut(id) else { continue };
            link.reconnect(cx, address, || links.open(LinkOwner::Sentinel(id.clone())));
            if link.is_connected() && !link.is_congested() {
                let is_published = hello.publish_if_due(cx, link, None, &mut watcher.published_ms);
                link.ping_if_due(cx, "PING", profile.options.down_after_ms, is_published);
            }
        }
    }

    /// Sends each Balas server a notice, which tells the server its role according to this Sentinel.
    pub(super) fn send_notices(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals) {
        if self.server.is_current() {
            self.server.link.evidence_ms = None;
        }
        let can_promote = self.replicas.values().any(|replica| replica.priority != 0);
        let answering = self.replicas.values().filter(|replica| replica.server.is_current());
        let processes: BTreeSet<_> = answering.map(|replica| &replica.server.run_id).collect();
        // Do not count replicas that went down while the master was serving. They may have been decommissioned, so the
        // master must not wait for them after a restart.
        let is_serving =
            self.server.is_current() && !self.server.is_unconfirmed() && !self.server.info.is_loading;
        let counted = self.replicas.values().filter(|replica| !is_serving || !replica.server.down.is_down);
        self.most_replicas = self.most_replicas.min(counted.count()).max(processes.len());
        let notice = SentinelNotice {
            sentinel: shared.my_id.clone(),
            verdict: AssignedRole::Replica,
            sentinels: self.sentinels.len() + 1,
            votes_needed: self.votes_needed(),
            wants_hold: self.profile.options.crash_detection,
            wants_data_kept: can_promote,
            replicas: if can_promote { self.most_replicas } else { 0 },
            down_after_ms: self.profile.options.down_after_ms,
            awaits_loading: self.awaited_copy(cx) == Some(NewerDataWaitReason::Loading),
            can_confirm: true,
            confirmed_drops: None,
            master_run: None,
            link: None,
        };
        let publish = self.profile.options.command("PUBLISH");
        let timing = cx.timing;
        let link = self.server.link.subscription_endpoints();
        if let Some(verdict) = self.verdict(cx).filter(|_| link.is_some()) {
            // The master's reply contains the offset that a replica must reach for a fast failover. The master allows a
            // fast failover only once it has recorded on disk that it must pause writes after a restart. Just after it
            // starts, poll quickly to learn when it has done so.
            let is_saving = self.is_alert(cx.steady_ms) && !self.allows_fast_failover;
            let period_ms = if is_saving { QUICK_INFO_MS } else { timing.ping_ms };
            let confirmed_drops = self.server.echo(verdict, shared);
            let notice = SentinelNotice { verdict, link, confirmed_drops, ..notice.clone() };
            self.server.send_notice(cx, publish, &notice, period_ms);
        }
        let promoted = self.failover.as_ref().and_then(FailoverAttempt::promoted);
        let new_master = self.failover.as_ref().and_then(FailoverAttempt::new_master);
        let verdict = self.verdict_for_promoted(cx);
        for (address, replica) in &mut self.replicas {
            if new_master == Some(address) {
                let confirmed_drops = replica.server.echo(verdict, shared);
                let notice = SentinelNotice { verdict, confirmed_drops, ..notice.clone() };
                replica.server.send_notice(cx, publish, &notice, timing.ping_ms);
            } else if promoted != Some(address) && !replica.server.is_same_process(&self.server) {
                let follows = self.failover.is_none() && replica.follows(cx, &self.profile.address);
                let notice =
                    SentinelNotice { master_run: self.server.run().filter(|_| follows), ..notice.clone() };
                replica.server.send_notice(cx, publish, &notice, timing.hello_ms);
            }
        }
    }

    /// Decides for each instance whether it is down.
    fn check_instances(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals) {
        let now_ms = cx.steady_ms;
        self.check_early_reason(cx, shared);
        let wrong_role_since_ms = self.wrong_role_since_ms();
        let MonitoredMaster { profile, server, replicas, sentinels, .. } = self;
        let down_after_ms = profile.options.down_after_ms;

        // A master that keeps reporting itself as a replica counts as down.
        let timeout_ms = down_after_ms.saturating_add(2 * cx.timing.info_ms);
        let wrong_role = wrong_role_since_ms.is_some_and(|since_ms| now_ms - since_ms > timeout_ms);
        let restart_failed = self.restarted_ms.is_some_and(|at_ms| {
            now_ms - at_ms > profile.options.reboot_down_after_ms && profile.options.reboot_down_after_ms > 0
        });
        self.is_overdue = wrong_role || restart_failed || server.link.silence_ms(now_ms) > down_after_ms;
        server.check(cx, profile, EventSubject::Master, self.is_overdue || self.early_reason.is_some());
        for (address, replica) in replicas {
            replica.server.check(cx, profile, EventSubject::Replica(address), false);
        }
        for (id, watcher) in sentinels {
            let Some(peer) = shared.peers.get(id) else { continue };
            let is_down = peer.link.silence_ms(now_ms) > down_after_ms;
            let subject = EventSubject::Sentinel(id, &peer.address);
            if is_down && !watcher.down.is_down {
                watcher.down.mark(now_ms);
                profile.warn(cx, "+sdown", subject);
            } else if !is_down && watcher.down.is_down {
                watcher.down.is_down = false;
                profile.warn(cx, "-sdown", subject);
            }
        }
    }

    /// Closes unresponsive connections, starts or advances this master's failover, and polls the other Sentinels.
    fn act(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        self.close_silent_links(cx, shared);
        self.decide(cx, shared);
        self.ask_sentinels(cx, shared, false);
    }

    /// Updates ODOWN, and starts or advances a failover, based on the other Sentinels' latest replies.
    pub(super) fn decide(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        self.check_objectively_down(cx);
        if self.failover_started_ms.is_some()
            && self.verdict(cx).is_some_and(|verdict| self.server.echo(verdict, shared).is_some())
        {
            // The master has outlived the last election, so no leader needs time to finish a failover.
            self.failover_started_ms = None;
        }
        let started = self.start_failover_if_needed(cx, shared) || self.start_handover_if_asked(cx, shared);
        if started {
            self.ask_sentinels(cx, shared, true);
        }
        self.advance_failover(cx, shared);
    }

    fn close_silent_links(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        let down_after_ms = self.profile.options.down_after_ms;
        self.server.link.close_silent(cx, down_after_ms);
        self.replicas.values_mut().for_each(|replica| replica.server.link.close_silent(cx, down_after_ms));
        for id in self.sentinels.keys() {
            if let Some(peer) = shared.peers.get_mut(id) {
                peer.link.close_silent(cx, down_after_ms);
            }
        }
    }
}

impl MonitoredServer {
    fn send_periodic(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        hello: &HelloTemplate<'_>,
        info_ms: i64,
    ) {
        if !self.link.is_connected() || self.link.is_congested() {
            return;
        }
        let options = &profile.options;
        let is_waiting = self.is_unconfirmed() && self.info.role == Some(ReportedRole::Master);
        // Poll an unconfirmed master less often over time, because it may be waiting for a server that stays offline.
        let waited_ms = self.new_run_ms.map_or(0, |at_ms| cx.steady_ms - at_ms);
        let info_ms =
            if is_waiting { (waited_ms / 10).clamp(QUICK_INFO_MS, URGENT_INFO_MS / 2) } else { info_ms };
        let is_due =
            |last_ms: Option<i64>, period_ms| last_ms.is_none_or(|at_ms| cx.steady_ms - at_ms > period_ms);
        if is_due(self.info_ms, info_ms) && is_due(self.info_requested_ms, URGENT_INFO_MS.min(info_ms)) {
            self.request_info(cx, options.command("INFO"));
        }
        if self.notice.is_none() && HelloTemplate::is_due(cx, self.published_ms) {
            // Without this, the server would take the hello for one from a Redis Sentinel.
            self.send_capability(cx, profile, hello.id, true);
        }
        let is_published = hello.publish_if_due(cx, &mut self.link, Some(options), &mut self.published_ms);
        self.link.ping_if_due(cx, options.command("PING"), options.down_after_ms, is_published);
    }

    /// Requests INFO on a new connection, because the server may have restarted since the previous connection.
    fn connected(&mut self, cx: &mut Cx<'_>, info: &str) {
        self.has_info_of_link = false;
        self.notice = None;
        self.request_info(cx, info);
    }

    /// Sends a notice to a Balas server, unless the same notice was last sent less than `period_ms` ago.
    fn send_notice(&mut self, cx: &mut Cx<'_>, publish: &str, notice: &SentinelNotice, period_ms: i64) {
        let is_ready = self.is_current() && self.info.watch_state.is_some() && !self.info.is_loading;
        let period_ms = if self.is_unconfirmed() { period_ms.min(URGENT_INFO_MS) } else { period_ms };
        let is_known =
            |(last, at_ms): &(SentinelNotice, i64)| last == notice && cx.steady_ms - at_ms < period_ms;
        if is_ready && !self.link.is_congested() && !self.notice.as_ref().is_some_and(is_known) {
            self.link.send(
                cx,
                ExpectedReply::WatchState,
                &[publish, HelloMessage::CHANNEL, &notice.to_string()],
            );
            self.notice = Some((notice.clone(), cx.steady_ms));
        }
    }

    pub(super) fn request_info(&mut self, cx: &mut Cx<'_>, info: &str) {
        if self.link.send(cx, ExpectedReply::Info, &[info]) {
            self.info_requested_ms = Some(cx.steady_ms);
        }
    }

    /// Requests INFO to see the effect of SLAVEOF. It does so only once, because the server may refuse that command.
    pub(super) fn refresh(&mut self, cx: &mut Cx<'_>, profile: &MasterProfile) {
        if !std::mem::replace(&mut self.is_refreshed, true) {
            self.request_info(cx, profile.options.command("INFO"));
        }
    }

    /// Updates SDOWN.
    fn check(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        subject: EventSubject<'_>,
        other_reason: bool,
    ) {
        let silent = self.link.silence_ms(cx.steady_ms) > profile.options.down_after_ms;
        let is_down = silent || other_reason;
        if is_down && !self.down.is_down {
            self.down.mark(cx.steady_ms);
            profile.warn(cx, "+sdown", subject);
        } else if !is_down && self.down.is_down {
            self.down.is_down = false;
            self.script_killed = false;
            profile.warn(cx, "-sdown", subject);
        }
    }
}

/// The fields of the hello messages for one master. The text is built per connection, because it contains the
/// connection's local address unless `announce-ip` is set.
struct HelloTemplate<'a> {
    ip: Option<&'a str>,
    port: u16,
    id: &'a str,
    current_epoch: Epoch,
    master_name: &'a str,
    master: &'a Address,
    config_epoch: Epoch,
}

impl HelloTemplate<'_> {
    fn is_due(cx: &Cx<'_>, published_ms: Option<i64>) -> bool {
        published_ms.is_none_or(|at_ms| cx.steady_ms - at_ms > cx.timing.hello_ms)
    }

    /// Publishes a hello if one is due. Returns whether it was sent.
    fn publish_if_due(
        &self,
        cx: &mut Cx<'_>,
        link: &mut InstanceLink,
        options: Option<&MasterOptions>,
        published_ms: &mut Option<i64>,
    ) -> bool {
        let is_due = Self::is_due(cx, *published_ms);
        let Some(connection) = link.commands.as_ref().filter(|_| is_due) else { return false };
        let hello = HelloMessage {
            sentinel: Address::new(self.ip.unwrap_or(&connection.local_ip), self.port),
            id: self.id.to_owned(),
            current_epoch: self.current_epoch,
            master_name: self.master_name.to_owned(),
            master: Address::new(cx.hosts.shown(&self.master.host), self.master.port),
            config_epoch: self.config_epoch,
        };
        let publish = options.map_or("PUBLISH", |options| options.command("PUBLISH"));
        let is_sent = link.send(
            cx,
            ExpectedReply::Logged("PUBLISH"),
            &[publish, HelloMessage::CHANNEL, &hello.to_string()],
        );
        if is_sent {
            *published_ms = Some(cx.steady_ms);
        }
        is_sent
    }
}
