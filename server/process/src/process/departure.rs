//! The first part of a shutdown, in which a node leaves its shard.
//!
//! ```text
//!  under Sentinel   the Sentinels fail over ─▶ pause writes ──────────────────────────────────┐
//!  in a cluster     pause writes ─▶ a replica takes over ─▶ redirect the clients ─────────────┼─▶ replicas catch up
//!  otherwise, or without `failover`   pause writes ───────────────────────────────────────────┘
//! ```
//!
//! A member of a group leaves as it would under Sentinel.

use cluster::{Cluster, HandoverProgress};
use node::Server;
use os::{ShutdownOptions, clock, log};
use replication::{ConnectedReplica, SentinelWatchHandle};
use session::{ClientType, Conn, ExclusiveAccess, PauseOwner, Session, SessionFlags};
use std::cell::Cell;
use std::time::Duration;
use store::CommitStatus;

/// How often a shutdown checks what it waits for.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The minimum time that a replica gets to start taking over, even with NOW or `shutdown-timeout 0`.
const MIN_HANDOVER_MS: i64 = 1000;
/// How long the shutdown waits for other nodes before it saves the data in the meantime.
const SAVE_AFTER_MS: i64 = 200;
/// How long the shutdown waits for replies that no longer need a replica, such as those that wait for the AOF.
const REPLY_MS: i64 = 1000;
/// How long after its failover a former master keeps redirecting clients.
const REDIRECT_MS: i64 = 1000;
/// How often it looks for clients meanwhile, which stops all threads.
const CLIENT_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn wait_while(deadline_ms: i64, condition: impl Fn() -> bool) {
    while condition() && clock::steady_ms() < deadline_ms {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Polls a handover until it has ended, or until `may_wait` returns false. Returns its last progress.
fn drive_handover(
    mut advance: impl FnMut() -> HandoverProgress,
    may_wait: impl Fn() -> bool,
) -> HandoverProgress {
    loop {
        let progress = advance();
        if matches!(progress, HandoverProgress::Done | HandoverProgress::Impossible) || !may_wait() {
            return progress;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(super) struct Departure<'s> {
    server: &'s Server,
    how: ShutdownOptions,
    began_ms: i64,
    /// The end of `shutdown-timeout`.
    deadline_ms: i64,
}

impl<'s> Departure<'s> {
    pub(super) fn new(server: &'s Server, how: ShutdownOptions) -> Departure<'s> {
        let timeout_ms = if how.now { 0 } else { server.settings().shutdown_timeout_seconds as i64 * 1000 };
        let began_ms = clock::steady_ms();
        Departure { server, how, began_ms, deadline_ms: began_ms + timeout_ms }
    }

    /// Pauses writes, and waits up to `shutdown-timeout` for a requested failover, and for all replicas to acknowledge
    /// the whole log. Returns false if the shutdown is aborted.
    ///
    /// A service manager may kill the process during a long wait, so `save` is then called once, with writes paused.
    pub(super) fn run(&self, save: impl FnOnce()) -> bool {
        let server = self.server;
        let save = Cell::new(Some(save));
        let may_wait = || {
            let holds = server.data.holds();
            if (self.began_ms + SAVE_AFTER_MS..self.deadline_ms).contains(&clock::steady_ms())
                && (holds.has(PauseOwner::Shutdown) || holds.has(PauseOwner::Failover))
                && let Some(save) = save.take()
            {
                save();
            }
            !server.shutdown.is_aborted()
        };
        if let Some(watched) = server.replication.watched().filter(|_| self.how.failover) {
            self.hand_over_by_sentinels(watched, may_wait);
        }
        self.set_leaving(true);
        if let Some(cluster) = server.cluster.as_ref().filter(|_| self.how.failover) {
            self.finish_promotion(cluster);
            self.hand_over_in_cluster(cluster, may_wait);
            self.redirect_clients();
        }
        // A batch that began before the pause can still write, so it must end before the replicas are checked.
        self.wait_for_replies();
        self.wait_for_replicas(may_wait);
        self.wait_for_replies();
        !server.shutdown.is_aborted()
    }

    /// Resumes normal service.
    pub(super) fn cancel(&self) {
        self.set_leaving(false);
    }

    /// If `is_leaving` is true, pauses writes so that replicas cannot miss any, and withdraws this node from elections.
    /// If it is false, undoes both.
    fn set_leaving(&self, is_leaving: bool) {
        self.server.data.holds().set_writes_held(PauseOwner::Shutdown, is_leaving);
        self.server.replication.set_leaving(is_leaving);
        if let Some(cluster) = &self.server.cluster {
            cluster.with(|machine, _| machine.set_leaving(is_leaving));
        }
    }

    /// Lets a replica finish taking over, as when its master was stopped a moment earlier. Otherwise, it could exit with
    /// votes that no node knows the outcome of. As a master, it can then hand over to another replica.
    fn finish_promotion(&self, cluster: &Cluster) {
        let is_candidate = || cluster.view(|machine| machine.is_in_manual_failover() || machine.is_master());
        wait_while(clock::steady_ms() + MIN_HANDOVER_MS, || {
            self.server.replication.is_replica() && is_candidate() && !self.server.shutdown.is_aborted()
        });
    }

    /// Lets the Sentinels fail over to a replica, if they can.
    fn hand_over_by_sentinels(&self, watched: SentinelWatchHandle<'_>, may_wait: impl Fn() -> bool) {
        let Some(mut handover) = watched.begin_handover(&self.server.acl, self.deadline_ms) else { return };
        drive_handover(|| handover.advance(), may_wait);
        if !handover.finish() {
            log::warning("The Sentinels did not promote a replica before the shutdown.");
        }
    }

    /// Fails over to a replica, if there is one.
    fn hand_over_in_cluster(&self, cluster: &Cluster, may_wait: impl Fn() -> bool) {
        let replication = &self.server.replication;
        if replication.is_replica()
            || !replication.has_replicas() && !cluster.view(|machine| machine.may_have_successor())
        {
            return;
        }
        let connected_by_ms = clock::steady_ms() + MIN_HANDOVER_MS;
        let deadline_ms = self.deadline_ms.max(connected_by_ms);
        let advance = || {
            let (fit, _) = replication.fit_successors();
            let is_fit = |id: &str| fit.iter().any(|name| name == id);
            let may_begin = match replication.has_replicas() {
                true => !fit.is_empty() && clock::steady_ms() < deadline_ms,
                // A replica that has just started may be about to connect.
                false => clock::steady_ms() < connected_by_ms,
            };
            match cluster.with(|machine, cx| machine.hand_over(cx, self.server.data.log().end(), is_fit)) {
                HandoverProgress::Waiting if !may_begin => HandoverProgress::Impossible,
                progress => progress,
            }
        };
        match drive_handover(advance, may_wait) {
            HandoverProgress::Done => {
                wait_while(deadline_ms.max(clock::steady_ms() + MIN_HANDOVER_MS), || !cluster.is_settled());
            }
            HandoverProgress::Impossible => {
                log::warning("Unable to find a replica to perform the auto failover on shutdown.");
            }
            // The shutdown is aborted.
            HandoverProgress::Waiting | HandoverProgress::Running => {}
        }
    }

    /// Keeps answering with MOVED shortly after a failover. A client that only sees its connection close cannot tell
    /// whether its write was executed, and may keep trying this address for seconds.
    fn redirect_clients(&self) {
        let server = self.server;
        let until_ms = server.replication.demoted_ms() + REDIRECT_MS;
        let is_redirecting = || server.replication.is_replica() && clock::steady_ms() < until_ms;
        if !is_redirecting() {
            return;
        }
        server.data.holds().release(PauseOwner::Shutdown);
        while is_redirecting() && !server.shutdown.is_aborted() && self.has_clients() {
            std::thread::sleep(CLIENT_POLL_INTERVAL);
        }
        server.data.holds().set_writes_held(PauseOwner::Shutdown, true);
    }

    /// Whether an application may be connected.
    fn has_clients(&self) -> bool {
        let is_application = |session: &Session| {
            matches!(ClientType::of(session), ClientType::Normal | ClientType::Pubsub)
                && !session.is(SessionFlags::SENTINEL)
                && !self.server.shutdown.is_asked_by(session.id())
        };
        // Exclusive access would wait for a slow script, which has a client.
        if self.server.data.busy().is_any() {
            return true;
        }
        let mut exclusive = self.server.gate.enter_exclusive();
        exclusive.threads().into_iter().any(|state| state.iter().any(|conn| is_application(conn.session())))
    }

    /// Waits until the running batches have ended, and the replies that no longer need a replica are sent. A client
    /// that only sees its connection close cannot tell whether its write was executed.
    fn wait_for_replies(&self) {
        let data = &self.server.data;
        let is_due = |conn: &Conn| {
            let awaits_replica = |ticket| data.commits().commit_status(ticket) == CommitStatus::Pending;
            conn.is_held() && !conn.is_sent() && !conn.uncommitted().first().is_some_and(awaits_replica)
        };
        wait_while(self.deadline_ms.min(clock::steady_ms() + REPLY_MS), || {
            let exclusive = self.server.gate.enter_exclusive_unless(|| data.busy().is_any());
            exclusive.is_some_and(|mut all| all.threads().into_iter().any(|state| state.iter().any(is_due)))
        });
    }

    fn wait_for_replicas(&self, may_wait: impl Fn() -> bool) {
        let lagging = || self.server.replication.replicas().into_iter().any(|replica| self.lag(&replica) > 0);
        if !self.how.now && lagging() {
            log::notice("Waiting for replicas before shutting down.");
            self.server.shutdown.set_deadline(Some(self.deadline_ms));
            // Do not request ACKs during a failover, which waits for a replica to reach the end of the replication log.
            // The request (REPLCONF GETACK) is itself appended to that log, and would move its end.
            self.server.replication.request_acks_if(|| !self.server.data.holds().has(PauseOwner::Failover));
        }
        wait_while(self.deadline_ms, || lagging() && may_wait());
        self.server.shutdown.set_deadline(None);
    }

    /// Returns how many bytes of the log a replica has not acknowledged.
    fn lag(&self, replica: &ConnectedReplica) -> u64 {
        self.server
            .data
            .log()
            .end()
            .saturating_sub(self.server.replication.confirmed_by(replica.acked_offset))
    }

    /// Logs the replicas that have not acknowledged all writes.
    pub(super) fn log_lagging(&self) {
        let replicas = self.server.replication.replicas();
        let now_ms = clock::steady_ms();
        let mut in_sync = replicas.len();
        for replica in replicas.iter().filter(|replica| self.lag(replica) > 0) {
            in_sync -= 1;
            log::notice(&format!(
                "Lagging replica {} reported offset {} behind master, lag={}, state={}.",
                replica.address(),
                self.lag(replica),
                (now_ms - replica.acked_ms) / 1000,
                replica.state.into_str(),
            ));
        }
        if !replicas.is_empty() {
            log::notice(&format!("{in_sync} of {} replicas are in sync when shutting down.", replicas.len()));
        }
    }
}
