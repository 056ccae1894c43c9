//! Manages the connections to one instance and tracks its responsiveness.

use super::error_log::ErrorReplyLog;
use super::event::{Cx, LinkId, LinkPurpose, SentinelAction};
use protocol::link::{CloseKind, EndpointsDigest, indicates_peer_exit};
use recovery::Address;
use std::collections::VecDeque;

/// The minimum interval between connection attempts, as in Redis.
pub(super) const RECONNECT_MS: i64 = 1000;
/// The retry interval during the first [`QUICK_ATTEMPTS_MS`] after a refused connection, which usually means that the
/// server is restarting. It is short because a restarted master learns only from the Sentinels whether it has been
/// replaced. Until then, it either blocks writes or accepts writes that may be lost.
const RECONNECT_AFTER_REFUSAL_MS: i64 = 50;
const QUICK_ATTEMPTS_MS: i64 = 30_000;
/// The number of outstanding replies at which periodic commands are suspended.
const MAX_PENDING: usize = 100;

/// Identifies the command that a pending reply belongs to, and thus how the reply is handled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ExpectedReply {
    /// The reply to the named command. An error is logged; any other reply is ignored.
    Logged(&'static str),
    /// The reply to SUBSCRIBE. After an error, the connection is useless.
    Subscribed,
    Ping,
    Info,
    /// The reply to INFO on a [probe](InstanceLink::probe_if_silent).
    Probe,
    /// The reply to a [`SentinelNotice`](crate::SentinelNotice).
    WatchState,
    /// The reply to the EXEC of the transaction that contains FAILOVER.
    Handover,
    /// The reply to FAILOVER ABORT. An error is normal, because the master has usually given up by itself.
    Abort,
    /// The reply to SENTINEL IS-MASTER-DOWN-BY-ADDR about the master with this name.
    Opinion {
        master: String,
        asked_ms: i64,
    },
    /// The reply to SENTINEL SENTINELS about the master with this name.
    Peers {
        master: String,
        asked_ms: i64,
    },
    /// The reply to SENTINEL MASTER after this Sentinel's start. It is optional, so an error is not logged.
    CatchUp,
    /// Another voter's reply to SENTINEL MASTER.
    Voter {
        asked_ms: i64,
    },
}

impl ExpectedReply {
    /// Returns the name of the command for the log.
    pub(super) fn command(&self) -> &'static str {
        match self {
            ExpectedReply::Logged(command) => command,
            ExpectedReply::Subscribed => "SUBSCRIBE",
            ExpectedReply::Ping => "PING",
            ExpectedReply::Info | ExpectedReply::Probe => "INFO",
            ExpectedReply::WatchState => "PUBLISH",
            ExpectedReply::Handover => "the transaction with FAILOVER",
            ExpectedReply::Abort => "FAILOVER ABORT",
            ExpectedReply::Opinion { .. } => "SENTINEL IS-MASTER-DOWN-BY-ADDR",
            ExpectedReply::Peers { .. } => "SENTINEL SENTINELS",
            ExpectedReply::CatchUp | ExpectedReply::Voter { .. } => "SENTINEL MASTER",
        }
    }
}

/// The expected reply to the setup commands that start each connection.
pub(super) const GREETING: ExpectedReply = ExpectedReply::Logged("AUTH or CLIENT SETNAME");

#[derive(Debug)]
pub(super) struct LinkConnection {
    pub id: LinkId,
    pub is_up: bool,
    opened_ms: i64,
    pub local_ip: String,
    /// The connection's endpoints as this Sentinel sees them. `peers_endpoints` is the server's view.
    pub endpoints: Option<EndpointsDigest>,
    peers_endpoints: Option<EndpointsDigest>,
    expected: VecDeque<ExpectedReply>,
}

impl LinkConnection {
    fn open(cx: &mut Cx<'_>, id: LinkId, address: &Address, purpose: LinkPurpose) -> LinkConnection {
        cx.out.push(SentinelAction::Connect { link: id, address: address.clone(), purpose });
        LinkConnection {
            id,
            is_up: false,
            opened_ms: cx.steady_ms,
            local_ip: String::new(),
            endpoints: None,
            peers_endpoints: None,
            expected: VecDeque::new(),
        }
    }

    /// Sends the setup commands. `last` identifies the reply to the last one.
    fn begin(&mut self, cx: &mut Cx<'_>, commands: Vec<Vec<String>>, last: ExpectedReply) {
        self.expected.extend(vec![GREETING; commands.len() - 1]);
        self.expected.push_back(last);
        cx.out.extend(commands.into_iter().map(|command| SentinelAction::Send { link: self.id, command }));
    }
}

#[derive(Debug)]
pub(super) struct InstanceLink {
    pub commands: Option<LinkConnection>,
    /// The Pub/Sub connection. Links to other Sentinels have none, because those send hellos directly with PUBLISH.
    pub subscription: Option<LinkConnection>,
    probe: Option<LinkConnection>,
    probed_ms: Option<i64>,
    subscribes: bool,
    attempted_ms: Option<i64>,
    last_message_ms: i64,
    /// When the last valid reply to PING arrived.
    pub available_ms: i64,
    /// When the oldest PING without a valid reply was sent. Initially, when the link was created.
    unanswered_since_ms: Option<i64>,
    pinged_ms: Option<i64>,
    /// When the last reply to PING arrived, valid or not.
    ponged_ms: i64,
    /// When an established command connection was last lost.
    pub lost_ms: Option<i64>,
    /// When the Pub/Sub connection closed in a way that indicates that the server process exited. Cleared if the server
    /// responds again.
    ///
    /// Only a FIN counts as evidence, because a firewall can also cause an RST. But when a process dies, the kernel
    /// sends RST on any socket with unread data. The Pub/Sub connection has none, since nothing is sent after
    /// SUBSCRIBE.
    pub evidence_ms: Option<i64>,
    /// When a connection was first refused since the last successful one.
    refused_ms: Option<i64>,
    pub refusals: ErrorReplyLog,
}

impl InstanceLink {
    pub(super) fn new(now_ms: i64, subscribes: bool) -> InstanceLink {
        InstanceLink {
            commands: None,
            subscription: None,
            probe: None,
            probed_ms: None,
            subscribes,
            attempted_ms: None,
            last_message_ms: now_ms,
            available_ms: now_ms,
            unanswered_since_ms: Some(now_ms),
            pinged_ms: None,
            ponged_ms: now_ms,
            lost_ms: None,
            evidence_ms: None,
            refused_ms: None,
            refusals: ErrorReplyLog::default(),
        }
    }

    /// Returns whether all connections to this instance are established.
    pub(super) fn is_connected(&self) -> bool {
        let is_up = |connection: &Option<LinkConnection>| connection.as_ref().is_some_and(|c| c.is_up);
        is_up(&self.commands) && (!self.subscribes || is_up(&self.subscription))
    }

    /// Returns whether the last attempt to connect has failed, or its connection has ended.
    pub(super) fn has_failed(&self) -> bool {
        self.attempted_ms.is_some() && self.commands.is_none()
    }

    /// Returns how long the instance has been unresponsive.
    pub(super) fn silence_ms(&self, now_ms: i64) -> i64 {
        match self.unanswered_since_ms {
            Some(since_ms) => now_ms - since_ms,
            // Measure from the process exit, if one was seen. Measuring from the last PING reply would leave the server
            // up to a second less to restart.
            None if !self.is_connected() => {
                now_ms - self.available_ms.max(self.evidence_ms.unwrap_or(i64::MIN))
            }
            None => 0,
        }
    }

    /// Opens missing connections. `new_id` returns an unused ID.
    pub(super) fn reconnect(
        &mut self,
        cx: &mut Cx<'_>,
        address: &Address,
        mut new_id: impl FnMut() -> LinkId,
    ) {
        self.probe_if_silent(cx, address, &mut new_id);
        let complete = self.commands.is_some() && (self.subscription.is_some() || !self.subscribes);
        let is_quick =
            self.subscribes && self.refused_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < QUICK_ATTEMPTS_MS);
        let pause_ms = if is_quick { RECONNECT_AFTER_REFUSAL_MS } else { RECONNECT_MS };
        let too_early = self.attempted_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < pause_ms);
        if complete || too_early || address.port == 0 {
            return;
        }
        self.attempted_ms = Some(cx.steady_ms);
        let mut open = |purpose| Some(LinkConnection::open(cx, new_id(), address, purpose));
        if self.commands.is_none() {
            self.commands = open(LinkPurpose::Commands);
        }
        if self.subscribes && self.subscription.is_none() {
            self.subscription = open(LinkPurpose::Subscription);
            self.last_message_ms = cx.steady_ms;
        }
    }

    /// Tries a further connection each second while a server is silent. If its machine has rebooted, TCP can take a minute to
    /// find that the old connections are gone. Silence alone closes none of them.
    fn probe_if_silent(&mut self, cx: &mut Cx<'_>, address: &Address, mut new_id: impl FnMut() -> LinkId) {
        let now_ms = cx.steady_ms;
        let is_pong_late = now_ms - self.ponged_ms > cx.timing.ping_ms + RECONNECT_MS;
        let is_silent = |c: &LinkConnection| {
            now_ms - c.opened_ms > RECONNECT_MS && (!c.is_up || is_pong_late && !c.expected.is_empty())
        };
        if !self.subscribes || !self.commands.iter().chain(&self.subscription).any(is_silent) {
            return close(cx, &mut self.probe);
        }
        let is_due = self.probed_ms.is_none_or(|at_ms| now_ms - at_ms >= RECONNECT_MS);
        if is_due && !self.probe.as_ref().is_some_and(|probe| probe.is_up) {
            close(cx, &mut self.probe);
            self.probed_ms = Some(now_ms);
            self.probe = Some(LinkConnection::open(cx, new_id(), address, LinkPurpose::Probe));
        }
    }

    /// Sends the commands of a probe. The last one must be INFO.
    pub(super) fn begin_probe(&mut self, cx: &mut Cx<'_>, commands: Vec<Vec<String>>) {
        if let Some(probe) = &mut self.probe {
            probe.begin(cx, commands, ExpectedReply::Probe);
        }
    }

    /// Ends a probe. Replaces the connections if they lead to an earlier process, or are not established yet.
    pub(super) fn end_probe(&mut self, cx: &mut Cx<'_>, is_new_process: bool) {
        close(cx, &mut self.probe);
        if is_new_process || !self.is_connected() {
            self.close(cx);
            self.attempted_ms = None;
        }
    }

    /// Closes connections on which nothing has arrived for a long time.
    pub(super) fn close_silent(&mut self, cx: &mut Cx<'_>, down_after_ms: i64) {
        let now_ms = cx.steady_ms;
        let timing = cx.timing;
        let is_old = |c: &Option<LinkConnection>| {
            c.as_ref().is_some_and(|c| now_ms - c.opened_ms > timing.min_link_age_ms)
        };
        let no_pong = self.unanswered_since_ms.is_some_and(|since_ms| now_ms - since_ms > down_after_ms / 2)
            && now_ms - self.ponged_ms > down_after_ms / 2;
        if is_old(&self.commands) && no_pong {
            close(cx, &mut self.commands);
        }
        // A working subscription is never silent: it also receives the hello messages that this Sentinel publishes.
        if is_old(&self.subscription) && now_ms - self.last_message_ms > 3 * timing.hello_ms {
            close(cx, &mut self.subscription);
        }
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        close(cx, &mut self.commands);
        close(cx, &mut self.subscription);
        close(cx, &mut self.probe);
    }

    /// Returns the connection with this ID, and its purpose.
    pub(super) fn find(&mut self, id: LinkId) -> Option<(&mut LinkConnection, LinkPurpose)> {
        let is_it = |connection: &&mut LinkConnection| connection.id == id;
        if let Some(connection) = self.commands.as_mut().filter(is_it) {
            return Some((connection, LinkPurpose::Commands));
        }
        if let Some(connection) = self.probe.as_mut().filter(is_it) {
            return Some((connection, LinkPurpose::Probe));
        }
        self.subscription.as_mut().filter(is_it).map(|connection| (connection, LinkPurpose::Subscription))
    }

    /// Forgets a connection that has ended.
    pub(super) fn lost(&mut self, id: LinkId, end: CloseKind, now_ms: i64) {
        self.probe.take_if(|connection| connection.id == id);
        if self.commands.take_if(|connection| connection.id == id).is_some_and(|lost| lost.is_up) {
            self.lost_ms = Some(now_ms);
        }
        if let Some(LinkConnection { endpoints: Some(own), peers_endpoints, .. }) =
            self.subscription.take_if(|connection| connection.id == id)
            && indicates_peer_exit(end, own, peers_endpoints)
        {
            self.evidence_ms = Some(now_ms);
        }
    }

    /// Returns this Sentinel's view of the Pub/Sub connection's endpoints, once all setup commands have been answered.
    pub(super) fn subscription_endpoints(&self) -> Option<EndpointsDigest> {
        self.subscription.as_ref().filter(|connection| connection.expected.is_empty())?.endpoints
    }

    /// Records the server's view of the Pub/Sub connection's endpoints. If the server stops reporting them, it may have lost
    /// the connection, which this idle end would not notice for seconds. So the connection is replaced.
    pub(super) fn set_peers_endpoints(&mut self, cx: &mut Cx<'_>, endpoints: Option<EndpointsDigest>) {
        let Some(connection) = &mut self.subscription else { return };
        if std::mem::replace(&mut connection.peers_endpoints, endpoints).is_some() && endpoints.is_none() {
            self.close_subscription(cx);
        }
    }

    /// Returns when the server's process exited, if there is evidence of that and no new process has accepted a
    /// connection.
    pub(super) fn ended_ms(&self) -> Option<i64> {
        self.evidence_ms.filter(|_| !self.commands.as_ref().is_some_and(|connection| connection.is_up))
    }

    /// Notes that a connection was refused.
    pub(super) fn refused(&mut self, now_ms: i64) {
        self.refused_ms.get_or_insert(now_ms);
    }

    /// Notes that a connection was established.
    pub(super) fn accepted(&mut self) {
        self.refused_ms = None;
    }

    /// Sends a command. Returns false if there is no connection.
    pub(super) fn send(&mut self, cx: &mut Cx<'_>, expected: ExpectedReply, command: &[&str]) -> bool {
        let Some(connection) = self.commands.as_mut().filter(|connection| connection.is_up) else {
            return false;
        };
        connection.expected.push_back(expected);
        let command = command.iter().map(|&word| word.to_owned()).collect();
        cx.out.push(SentinelAction::Send { link: connection.id, command });
        true
    }

    /// Sends the setup commands on the Pub/Sub connection. The last command must be SUBSCRIBE.
    pub(super) fn subscribe(&mut self, cx: &mut Cx<'_>, commands: Vec<Vec<String>>) {
        if let Some(connection) = &mut self.subscription {
            connection.begin(cx, commands, ExpectedReply::Subscribed);
        }
    }

    pub(super) fn close_subscription(&mut self, cx: &mut Cx<'_>) {
        close(cx, &mut self.subscription);
    }

    /// Dequeues the expected reply for the oldest outstanding command.
    pub(super) fn take_expected(&mut self, id: LinkId) -> Option<ExpectedReply> {
        self.find(id)?.0.expected.pop_front()
    }

    pub(super) fn is_congested(&self) -> bool {
        self.pending() >= MAX_PENDING
    }

    /// Sends PING if it is due. `ping` is the command's name on this instance. If another command is being sent
    /// (`with_another`), PING is sent early, because batching them is nearly free.
    pub(super) fn ping_if_due(
        &mut self,
        cx: &mut Cx<'_>,
        ping: &str,
        down_after_ms: i64,
        with_another: bool,
    ) {
        let period_ms = down_after_ms.min(cx.timing.ping_ms);
        let wait_ms = if with_another { period_ms / 2 } else { period_ms };
        let pinged_ms_ago = self.pinged_ms.map_or(i64::MAX, |at_ms| cx.steady_ms - at_ms);
        if cx.steady_ms - self.ponged_ms > wait_ms && pinged_ms_ago > period_ms / 2 {
            self.ping(cx, ping);
        }
    }

    pub(super) fn ping(&mut self, cx: &mut Cx<'_>, ping: &str) {
        if self.send(cx, ExpectedReply::Ping, &[ping]) {
            self.pinged_ms = Some(cx.steady_ms);
            self.unanswered_since_ms.get_or_insert(cx.steady_ms);
        }
    }

    /// Processes a reply to PING. `valid` is true if the reply shows that the instance is available.
    pub(super) fn pong(&mut self, now_ms: i64, valid: bool) {
        self.ponged_ms = now_ms;
        if valid {
            self.available_ms = now_ms;
            self.unanswered_since_ms = None;
        }
    }

    /// Returns the number of commands awaiting a reply.
    pub(super) fn pending(&self) -> usize {
        self.commands.as_ref().map_or(0, |connection| connection.expected.len())
    }

    pub(super) fn unanswered_since_ms(&self) -> Option<i64> {
        self.unanswered_since_ms
    }

    pub(super) fn ponged_ms(&self) -> i64 {
        self.ponged_ms
    }

    pub(super) fn message_arrived(&mut self, now_ms: i64) {
        self.last_message_ms = now_ms;
    }
}

fn close(cx: &mut Cx<'_>, connection: &mut Option<LinkConnection>) {
    if let Some(connection) = connection.take() {
        cx.out.push(SentinelAction::Close { link: connection.id });
    }
}
