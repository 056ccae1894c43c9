//! The server's side of Sentinel monitoring: drives the [`SentinelWatch`] state machine, and applies its decisions.

use crate::{LinkState, PromotableReplica, Replication, Voters};
use acl::Acl;
use config::{Config, Settings};
use os::{clock, log};
use parking_lot::Mutex;
use protocol::link::CloseKind;
use recovery::{Address, Event, RestartRules, RestartWaitReason};
use roster::DropConfirmation;
use sentinel::{
    Group, HelloMessage, MonitoredServerStatus, SentinelCapability, SentinelNotice, SentinelWatch, StartRole,
};
use session::{ClientMode, Conn, PauseOwner, Session, SessionFlags};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use threads::ExclusiveProof;

/// A handle to a server's Sentinel-related state.
#[derive(Clone, Copy)]
pub struct SentinelWatchHandle<'a> {
    pub(crate) replication: &'a Arc<Replication>,
    pub(crate) watch: &'a Mutex<SentinelWatch>,
}

/// Creates the state machine with the restart rules that the previous process saved. Returns `None` in cluster and
/// Sentinel mode.
pub(crate) fn new_watch(config: &Config, rules: Option<RestartRules>) -> Option<SentinelWatch> {
    let is_plain = !config.settings_shared().cluster_enabled && !config.is_sentinel;
    is_plain.then(|| SentinelWatch::new(rules))
}

impl Replication {
    /// Returns this server's Sentinel-related state, or `None` in cluster and Sentinel mode.
    pub fn watched(self: &Arc<Self>) -> Option<SentinelWatchHandle<'_>> {
        self.watched.as_ref().map(|watch| SentinelWatchHandle { replication: self, watch })
    }

    /// Returns the rules that the Sentinels have set for how this server behaves after a restart.
    pub(crate) fn restart_rules(&self) -> Option<RestartRules> {
        self.watched.as_ref()?.lock().restart_rules()
    }

    /// Whether this server is a master whose role has not been confirmed by the Sentinels.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.watched.as_ref().is_some_and(|watch| watch.lock().is_unconfirmed())
    }

    /// Whether any Sentinel (Balas, Redis or Valkey) monitors this server.
    pub(crate) fn is_monitored(&self) -> bool {
        let watch = self.watched.as_ref().map(Mutex::lock);
        watch.is_some_and(|watch| watch.has_links() || watch.restart_rules().is_some())
    }

    pub(crate) fn replica_addresses(&self) -> Vec<Address> {
        self.replicas().iter().filter_map(|replica| Address::parse(&replica.address())).collect()
    }

    /// Whether this replica authenticates to its master with `requirepass`, because `masterauth` is not set.
    pub(crate) fn logs_in_with_own_password(&self, settings: &Settings) -> bool {
        settings.masterauth.is_empty()
            && !settings.requirepass.is_empty()
            && (self.recovery().shares_password() || settings.member_address.is_some())
    }
}

impl Voters for SentinelWatchHandle<'_> {
    fn request_confirmation(&self) {
        self.watch.lock().request_confirmation();
        self.ask_for_info();
    }

    fn confirmation(&self) -> DropConfirmation {
        self.watch.lock().drop_confirmation()
    }

    fn timeout_ms(&self) -> i64 {
        self.watch.lock().confirmation_timeout_ms().max(RestartWaitReason::TIMEOUT_MS)
    }

    fn promotable_replicas(&self) -> Vec<PromotableReplica> {
        let connected =
            Vec::from_iter(self.replication.replicas().into_iter().filter(|replica| !replica.snapshot_only));
        let is_any_absent = connected.len() < self.watch.lock().expected_replicas();
        let absent = PromotableReplica { name: String::new(), address: None, is_stock: false };
        let promotable =
            connected.into_iter().filter(|replica| replica.is_promotable).map(|replica| PromotableReplica {
                address: Some(replica.address()),
                is_stock: !replica.is_balas,
                name: replica.name,
            });
        promotable.chain(is_any_absent.then_some(absent)).collect()
    }
}

impl SentinelWatchHandle<'_> {
    /// Tells the state machine in which role this server starts. Requires: the dataset is loaded, and no command has used it.
    pub fn loaded(&self, _: ExclusiveProof<'_>) {
        let role = StartRole::of(&self.replication.recovery());
        self.change(|watch| watch.loaded(clock::steady_ms(), role));
    }

    /// Records whether the client that chooses this server's next master is a Sentinel logged in as the default user.
    ///
    /// If so, `requirepass` is also valid on the next master, because a Sentinel uses one password for all servers.
    /// Sending the password to a server of the Sentinel's choice is safe, because the Sentinel already knows it.
    pub fn note_login(&self, session: &Session) {
        let is_shared = session.is(SessionFlags::SENTINEL) && session.user_name() == b"default";
        self.replication.step(Event::SharesPassword(is_shared));
    }

    /// Records that this server's voter belongs to `group`.
    pub fn join(&self, group: &Group) {
        if !self.watch.lock().is_member() {
            self.change(|watch| watch.join(group));
        }
    }

    /// Whether this is a member of a group that is connected to its master.
    pub fn follows_group(&self) -> bool {
        self.replication.is_replica()
            && self.replication.link_state() == LinkState::Up
            && self.watch.lock().is_member()
    }

    /// Returns the lineage of a member that has not joined its group, from which voters choose the first master.
    pub fn lineage_to_join(&self) -> Option<String> {
        let is_joining =
            self.replication.settings().member_address.is_some() && !self.watch.lock().is_member();
        is_joining.then(|| self.replication.ask(|recovery, facts| recovery.lineage(facts).to_string()))
    }

    /// Handles REPLICAOF NO ONE, which confirms this server as a master regardless of the Sentinels.
    pub fn role_was_set(&self) {
        self.change(SentinelWatch::role_was_set);
    }

    /// Prompts Balas Sentinels to request INFO immediately.
    pub(crate) fn ask_for_info(&self) {
        let state = self.watch.lock().state(clock::steady_ms(), None);
        self.replication.data.publish(false, HelloMessage::CHANNEL.as_bytes(), state.to_string().as_bytes());
    }

    /// Registers a client that has identified itself as a Sentinel.
    pub fn link_opened(&self, session: &mut Session) {
        session.switch(ClientMode::ResetOnClose, true);
        session.endpoints().inspect(|&link| self.watch.lock().link_opened(link));
    }

    /// Handles a Sentinel connection that has closed, or is about to be closed.
    pub(crate) fn link_ended(&self, conn: &Conn) {
        // Ignore errors: this fails only if the socket is already closed.
        let _ = conn.socket().reset_on_close();
        let end = if self.replication.is_replica() { CloseKind::Broken } else { conn.end() };
        if let Some(link) = conn.session().endpoints() {
            self.change(|watch| watch.link_ended(clock::steady_ms(), link, end));
        }
    }

    /// Processes a Sentinel's message about this server's role, and returns the reply.
    pub fn notice(&self, notice: SentinelNotice, session: &Session, acl: &Acl) -> MonitoredServerStatus {
        if !self.replication.is_replica() && !self.replication.failover.is_under_way() {
            self.note_login(session);
        }
        if let Some(run) = notice.master_run.filter(|_| !self.replication.failover.is_under_way()) {
            self.replication.master_runs_as(None, run);
        }
        let link = self.change(|watch| watch.notice(clock::steady_ms(), notice, session.endpoints()));
        self.state(acl).for_sentinel(link)
    }

    /// Processes a hello message that a Sentinel has published here.
    pub fn hello(&self, hello: HelloMessage, session: &Session) {
        self.watch.lock().note_attendance(clock::steady_ms(), hello.id.clone());
        if let Some(link) = session.endpoints() {
            self.watch.lock().hello(link, hello.id);
        }
    }

    /// Returns the value of the INFO field `sentinel_quorum_missing`, if too few Sentinels reach this server.
    pub fn missing_quorum(&self) -> Option<String> {
        self.watch.lock().missing_quorum(clock::steady_ms()).map(|missing| missing.to_string())
    }

    /// Processes a Sentinel's statement of whether it can confirm this server's role.
    pub fn capability(&self, capability: &SentinelCapability, session: &Session) {
        self.watch.lock().capability(capability, session.endpoints());
    }

    /// Records that the replica with this [address](crate::replica_label) asks for a full sync.
    pub fn replica_asks(&self, address: String) {
        if let Some(address) = Address::parse(&address) {
            self.change(|watch| watch.replica_follows(clock::steady_ms(), address));
        }
        self.server_waits(&address);
    }

    /// Records that the server at `address` belongs to the replication group, but is not replicating from this server
    /// yet. Returns whether the address was newly added.
    pub fn server_waits(&self, address: &str) -> bool {
        Address::parse(address)
            .is_some_and(|address| self.watch.lock().server_waits(clock::steady_ms(), address))
    }

    /// Returns the comma-separated addresses of the servers that are waiting to replicate, or `None` if there are none.
    pub fn waiting_replicas(&self) -> Option<String> {
        let connected = self.replication.replica_addresses();
        let watch = self.watch.lock();
        let waiting = watch.waiting(clock::steady_ms()).filter(|address| !connected.contains(address));
        Address::list(waiting)
    }

    /// Whether writes are paused until the Sentinels confirm this server's role.
    pub fn is_holding(&self) -> bool {
        self.replication.data.holds().has(PauseOwner::Sentinels)
    }

    /// Returns why writes are paused after a restart, or `None` if they are not.
    pub fn restart_wait(&self) -> Option<RestartWaitReason> {
        self.watch.lock().restart_wait(clock::steady_ms())
    }

    /// Whether the Sentinels may have promoted another server in place of this master.
    pub fn may_be_replaced(&self) -> bool {
        self.watch.lock().may_be_replaced(clock::steady_ms())
    }

    pub fn is_watched(&self) -> bool {
        self.watch.lock().restart_rules().is_some()
    }

    pub fn state(&self, acl: &Acl) -> MonitoredServerStatus {
        let saved = self.replication.recorder.saved_rules();
        let mut watch_state = self.watch.lock().state(clock::steady_ms(), saved);
        let replication = self.replication;
        let settings = replication.settings();
        // A fast failover replaces a master as soon as it exits, without waiting for `down-after-milliseconds`. With
        // `appendfsync always`, disallow one that would leave the new master without replicas, because its writes would
        // be lost if it failed too. It is safer to wait for this server, which may restart soon.
        let would_be_alone = !replication.is_replica() && replication.replica_count() < 2;
        watch_state.allows_fast_failover &=
            self.can_become_replica(acl) && !(settings.syncs_each_write() && would_be_alone);
        let is_loading = replication.data.is_incomplete();
        replication.ask(|recovery, facts| watch_state.describe_dataset(recovery, facts, is_loading));
        let eligibility = replication.eligibility();
        if replication.is_link_down() && eligibility.was_in_sync {
            let down_ms = clock::steady_ms() - replication.link_down_since_ms.load(Relaxed);
            let awaits_restart =
                eligibility.master_has_shut_down && self.watch.lock().is_in_grace_period(down_ms);
            watch_state.stream_ended_ms = (!awaits_restart).then_some(down_ms);
        }
        watch_state
    }

    /// Whether this server could replicate from an identically configured one. If not, it could not rejoin after a
    /// failover.
    pub(crate) fn can_become_replica(&self, acl: &Acl) -> bool {
        let settings = self.replication.settings();
        let can_log_in = !settings.masterauth.is_empty()
            || self.replication.logs_in_with_own_password(&settings)
            || acl.default.rules().needs_no_login();
        can_log_in && (settings.port != 0 || settings.tls.replication)
    }

    /// Checks timeouts. Runs several times per second. `is_serving` means that the server is able to respond to
    /// Sentinels.
    pub fn cron(&self, is_serving: bool) {
        let now_ms = clock::steady_ms();
        let is_replica = self.replication.is_replica();
        let master_lost_data = self.replication.master_lost_data();
        let replicas = if self.is_holding() { self.replication.replicas() } else { Vec::new() };
        let must_accept = self.change(|watch| {
            for replica in replicas {
                watch.replica_follows(replica.acked_ms, Address::new(replica.ip, replica.port));
            }
            watch.note_service(now_ms, is_serving);
            if is_replica {
                watch.role_was_set();
            }
            if self.replication.is_link_down() {
                watch.note_link_down(now_ms);
            }
            watch.tick(now_ms, master_lost_data);
            watch.must_accept_master(now_ms)
        });
        self.replication.start_roll_call();
        if must_accept {
            log::warning("The Sentinels have not replaced the master that has lost its data");
            self.replication.accept_master();
        }
    }

    /// Calls the state machine, then pauses or resumes writes accordingly.
    pub(crate) fn change<R>(&self, f: impl FnOnce(&mut SentinelWatch) -> R) -> R {
        let mut watch = self.watch.lock();
        let rules = watch.restart_rules();
        let result = f(&mut watch);
        if watch.restart_rules() != rules {
            self.replication.recorder.notify();
        }
        let now_ms = clock::steady_ms();
        let until_ms = watch.holds_until_ms();
        let is_holding = now_ms < until_ms;
        let was_holding = self.is_holding();
        let awaited = watch.awaited_replicas(now_ms);
        let holds = self.replication.data.holds();
        let held_since_ms = &self.replication.held_since_ms;
        if !was_holding {
            held_since_ms.store(now_ms, Relaxed);
        }
        let is_overdue = now_ms - held_since_ms.load(Relaxed) >= RestartWaitReason::TIMEOUT_MS;
        holds.set_overdue(watch.restart_wait(now_ms).filter(|_| is_overdue));
        holds.set_writes_held(PauseOwner::Sentinels, is_holding);
        match (was_holding, is_holding) {
            (false, true) => {
                log::notice("Writes wait until the Sentinels have confirmed that this server is the master");
                if awaited > 0 {
                    let names = Address::list(&self.replication.recovery().last().peers.replicas)
                        .unwrap_or("all".to_owned());
                    log::notice(&format!(
                        "Another server may have replaced this one. If the wait continues, start its replicas \
                         ({names}), or discard their data with 'balas sentinel recover' or REPLICAOF NO ONE"
                    ));
                }
            }
            (true, false) if until_ms == 0 => {
                log::notice("The role of this server is settled. Writes are no longer paused")
            }
            (true, false) => log::warning(
                "The Sentinels have not confirmed the role of this server in time. Writes continue",
            ),
            _ => {}
        }
        result
    }
}
