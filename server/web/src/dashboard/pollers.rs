//! Polls the nodes on behalf of dashboard users. All browser tabs with the same login share one poller, so extra tabs
//! add no load.
//!
//! Waiting for a node occupies a thread in the runtime's blocking pool. A poller uses at most three: one for its
//! `DeploymentSurvey`, which discovers and polls all nodes, and one for each `OneOffCommandKind`. Surveys also share a bounded set of
//! additional threads.

use super::error::Error;
use super::sessions::{self, LoginCredentials};
use super::usage::MemoryMeasurement;
use crate::access;
use acl::{AclRules, User};
use client::{Address, Client, ConnectConfig, SocketOptions, Timeouts, TlsClientConfig, Value};
use node::Server;
use os::clock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use survey::{DeploymentOverview, DeploymentSurvey};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use transport::rustls::ClientConfig;

const POLLERS_MAX: usize = 8;
/// The maximum number of pollers per user. Each distinct password gets its own poller, and a `nopass` user can log in
/// with any password, so one user could otherwise occupy all pollers.
const POLLERS_PER_USER_MAX: usize = 3;
/// The minimum idle time before a poller can be replaced by another one for the same user. This lets an open tab keep
/// its poller. It also limits password guessing: a `nopass` user can log in here with any password, which the new
/// poller then tries on the other nodes.
const KEPT_MS: i64 = 5000;
/// A poller's connections are closed after this long without a request. It keeps its events for as long as a session
/// lasts, unless another login needs its place.
const IDLE_MS_MAX: i64 = 20_000;
/// How long an overview is cached. The dashboard polls once a second.
const FRESH_MS: i64 = 800;
/// The maximum number of cached overviews per poller. Each combination of a table and a node has its own.
const CACHED_MAX: usize = 8;
/// How long a poll waits for the nodes. Late replies are included in the next poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);

/// A poller's credentials and connection settings. If any of them changes, cached results are discarded.
pub(super) struct PollerConfig {
    user: Box<[u8]>,
    /// `None` for anonymous access.
    login: Option<LoginCredentials>,
    rules: Arc<AclRules>,
    may_see_p99: bool,
    may_see_setup: bool,
    /// The address of this node's client port, or its voter's, where node discovery starts. Any address in `bind` works.
    seed: Address,
    bind: Vec<String>,
    tls: Option<Arc<ClientConfig>>,
}

impl PollerConfig {
    /// Creates the configuration for `user`. `ip` is the local address of the HTTP connection. It also reaches the
    /// client port, because both ports bind the same addresses.
    pub(super) fn new(
        server: &Server,
        ip: IpAddr,
        user: &User,
        login: Option<LoginCredentials>,
    ) -> Result<PollerConfig, Error> {
        let settings = server.settings();
        // The poller uses one transport for all nodes. Choose TLS if the nodes use it among themselves, because the
        // ports that they announce are then TLS ports.
        let uses_tls = settings.tls.port != 0 && (settings.port == 0 || settings.tls.connects_to_others());
        let port = if uses_tls { settings.tls.port } else { settings.port };
        if port == 0 {
            return Err(Error::NoPort);
        }
        let own = Address::new(&ip.to_canonical().to_string(), port);
        Ok(PollerConfig {
            user: user.name.to_vec().into(),
            login,
            rules: user.rules(),
            may_see_p99: !access::is_denied(user, &["latency", "histogram"]),
            may_see_setup: access::is_allowed(user, &["acl", "list"])
                || access::is_allowed(user, &["config", "get", "save"]),
            seed: if server.voter.is_some() { survey::group::voter_of(&own) } else { own },
            bind: settings.bind.clone(),
            tls: server.tls.client(uses_tls).map_err(|_| Error::NoPort)?,
        })
    }

    /// Extends `details` with the data that every poll requests, subject to the user's permissions.
    fn complete(&self, details: survey::DetailSelection) -> survey::DetailSelection {
        survey::DetailSelection { p99: self.may_see_p99, setup: self.may_see_setup, ..details }
    }

    fn has_login_of(&self, other: &PollerConfig) -> bool {
        self.user == other.user && self.login == other.login
    }

    fn has_settings_of(&self, other: &PollerConfig) -> bool {
        let tls = |poller_config: &PollerConfig| poller_config.tls.as_ref().map(Arc::as_ptr);
        Arc::ptr_eq(&self.rules, &other.rules)
            && (self.seed.port, &self.bind, tls(self)) == (other.seed.port, &other.bind, tls(other))
    }

    fn auth(&self) -> ConnectConfig {
        // Over TLS, send AUTH even without a password. The poller presents this node's certificate, so
        // `tls-auth-clients-user` could otherwise log it in as the user named there, rather than as the dashboard user.
        let needs_auth = self.login.is_some() || self.tls.is_some();
        ConnectConfig {
            user: needs_auth.then(|| self.user.to_vec()),
            password: self.login.as_ref().map(|login| login.password.clone().into_bytes()),
            socket: SocketOptions {
                tls: self.tls.clone().map(TlsClientConfig::from),
                reply_limit: Some(survey::REPLY_LIMIT),
                ..SocketOptions::default()
            },
            ..ConnectConfig::default()
        }
    }
}

/// The pollers and their last use times, least recently used first.
#[derive(Default)]
pub(super) struct PollerRegistry(Vec<(Arc<NodePoller>, i64)>);

impl PollerRegistry {
    /// Returns the poller for these credentials and settings, creating it if necessary.
    pub(super) fn of(&mut self, poller_config: PollerConfig, now_ms: i64) -> Result<Arc<NodePoller>, Error> {
        let at = self.0.iter().position(|(poller, _)| poller.poller_config.has_login_of(&poller_config));
        let old = at
            .map(|at| self.0.remove(at).0)
            .filter(|poller| poller.poller_config.has_settings_of(&poller_config));
        let own: Vec<usize> =
            (0..self.0.len()).filter(|&at| self.0[at].0.poller_config.user == poller_config.user).collect();
        let replaced = if own.len() == POLLERS_PER_USER_MAX {
            Some((own[0], KEPT_MS))
        } else {
            (self.0.len() == POLLERS_MAX).then_some((0, IDLE_MS_MAX))
        };
        if let Some((at, kept_ms)) = replaced {
            if now_ms - self.0[at].1 < kept_ms {
                return Err(Error::TooManyLogins);
            }
            self.0.remove(at);
        }
        let poller = old.unwrap_or_else(|| Arc::new(NodePoller::new(poller_config)));
        self.0.push((poller.clone(), now_ms));
        Ok(poller)
    }

    /// Disconnects the idle pollers, and drops those of them that no page can return to.
    pub(super) fn close_idle(&mut self, now_ms: i64, has_session: impl Fn(&LoginCredentials) -> bool) {
        self.0.retain(|(poller, used_ms)| {
            if now_ms - used_ms < IDLE_MS_MAX {
                return true;
            }
            poller.disconnect();
            now_ms - used_ms < sessions::IDLE_MS_MAX
                && poller.poller_config.login.as_ref().is_none_or(&has_session)
        });
    }
}

/// One login's connections to the nodes, and its cached poll results.
pub(super) struct NodePoller {
    poller_config: PollerConfig,
    polls: Arc<Mutex<PollCache>>,
    /// One lock per [`OneOffCommandKind`], held while a command of that kind runs.
    turns: [Arc<Mutex<()>>; 2],
    pub measurement: parking_lot::Mutex<MemoryMeasurement>,
}

/// The kind of a one-off command sent outside a poll. Each kind has its own lock, so a failover never waits for a slow
/// history request.
#[derive(Clone, Copy)]
pub(super) enum OneOffCommandKind {
    History,
    Failover,
}

struct PollCache {
    survey: DeploymentSurvey,
    /// The last result of each kind of request.
    last: Vec<CachedPoll>,
}

struct CachedPoll {
    details: survey::DetailSelection,
    began_ms: i64,
    overview: Arc<DeploymentOverview>,
}

impl NodePoller {
    fn new(poller_config: PollerConfig) -> NodePoller {
        let mut survey = DeploymentSurvey::new(poller_config.seed.clone(), poller_config.auth());
        if poller_config.login.is_some() {
            survey = survey.without_login_at_replicas();
        }
        let polls = PollCache { survey, last: Vec::new() };
        NodePoller {
            poller_config,
            polls: Arc::new(Mutex::new(polls)),
            turns: Default::default(),
            measurement: Default::default(),
        }
    }

    /// Releases the connections and all results except the events.
    fn disconnect(&self) {
        self.measurement.lock().stop();
        if let Ok(mut polls) = self.polls.try_lock() {
            polls.survey.disconnect();
            polls.last.clear();
        }
    }

    pub(super) fn seed(&self) -> &Address {
        &self.poller_config.seed
    }

    /// Polls the nodes, or returns a recent cached result.
    pub(super) async fn overview(
        &self,
        details: survey::DetailSelection,
    ) -> Result<Arc<DeploymentOverview>, Error> {
        let details = self.poller_config.complete(details);
        let mut polls = self.polls.clone().lock_owned().await;
        let now_ms = clock::steady_ms();
        match polls.last.iter().find(|poll| poll.details == details && now_ms - poll.began_ms < FRESH_MS) {
            Some(poll) => Ok(poll.overview.clone()),
            None => Ok(spawn_blocking(move || polls.poll(details, now_ms)).await?),
        }
    }

    /// Starts hot key tracking on all servers, or only on `node`.
    pub(super) async fn track_keys(&self, node: Option<String>) -> Result<(), Error> {
        let details = self.poller_config.complete(survey::DetailSelection {
            hot_keys: true,
            node,
            ..Default::default()
        });
        // Poll first, so that the survey has discovered the nodes.
        self.overview(survey::DetailSelection::default()).await?;
        let mut polls = self.polls.clone().lock_owned().await;
        let start = move || {
            polls.survey.start_key_tracking();
            polls.poll(details, clock::steady_ms());
        };
        Ok(spawn_blocking(start).await?)
    }

    /// Starts measuring memory usage, for all keys if `is_full`, and otherwise for a sample.
    pub(super) async fn measure_memory(&self, is_full: bool) -> Result<(), Error> {
        let overview = self.overview(survey::DetailSelection::default()).await?;
        self.measurement.lock().start(overview, self.poller_config.auth(), is_full);
        Ok(())
    }

    /// Sends one command over a dedicated connection.
    ///
    /// Requires: `address` is this node's own, or was discovered by a poll.
    pub(super) async fn call(
        &self,
        purpose: OneOffCommandKind,
        address: Address,
        words: &[&str],
    ) -> Result<Value, Error> {
        let turn = self.turns[purpose as usize].clone().lock_owned().await;
        let words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
        let mut auth = self.poller_config.auth();
        auth.socket.timeouts = Timeouts { connect: Some(COMMAND_TIMEOUT), io: Some(COMMAND_TIMEOUT) };
        spawn_blocking(move || {
            let _turn = turn;
            let reply = Client::connect(&address, &auth).and_then(|mut client| client.call(&words));
            reply.map_err(|cause| Error::of_node(address, cause))
        })
        .await?
    }
}

impl PollCache {
    fn poll(&mut self, details: survey::DetailSelection, now_ms: i64) -> Arc<DeploymentOverview> {
        let overview = Arc::new(self.survey.poll(&details, POLL_TIMEOUT));
        self.last.retain(|poll| now_ms - poll.began_ms < FRESH_MS && poll.details != details);
        self.last.drain(..self.last.len().saturating_sub(CACHED_MAX - 1));
        self.last.push(CachedPoll { details, began_ms: now_ms, overview: overview.clone() });
        overview
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules() -> Arc<AclRules> {
        commands::register();
        Arc::new(AclRules::of_default())
    }

    fn poller_config(user: &str, password: &str, rules: &Arc<AclRules>) -> PollerConfig {
        PollerConfig {
            user: user.as_bytes().into(),
            login: Some(LoginCredentials { user: user.to_owned(), password: password.to_owned() }),
            rules: rules.clone(),
            may_see_p99: false,
            may_see_setup: false,
            seed: Address::local(1),
            bind: Vec::new(),
            tls: None,
        }
    }

    #[test]
    fn a_login_keeps_its_watch_until_its_rules_change() {
        let mut pollers = PollerRegistry::default();
        let [old, new] = [(); 2].map(|()| rules());
        let [first, same, changed] =
            [&old, &old, &new].map(|rules| pollers.of(poller_config("ada", "", rules), 0).unwrap());
        assert!(Arc::ptr_eq(&first, &same) && !Arc::ptr_eq(&first, &changed));
        assert_eq!(pollers.0.len(), 1);
    }

    #[test]
    fn watches_in_use_are_limited_and_never_replaced() {
        let (mut pollers, rules) = (PollerRegistry::default(), rules());
        let mut admits =
            |user, password, now_ms| pollers.of(poller_config(user, password, &rules), now_ms).is_ok();
        assert_eq!(
            ["a", "b", "c", "d"].map(|password| admits("ada", password, 0)),
            [true, true, true, false]
        );
        assert!(admits("ada", "a", KEPT_MS - 1));
        assert_eq!(["d", "e", "f"].map(|password| admits("ada", password, KEPT_MS)), [true, true, false]);
        let others = ["1", "2", "3", "4", "5", "6"].map(|user| admits(user, "", KEPT_MS));
        assert_eq!(others, [true, true, true, true, true, false]);
        assert!(admits("6", "", KEPT_MS + IDLE_MS_MAX));
        pollers.close_idle(KEPT_MS + 2 * IDLE_MS_MAX, |login| login.user == "1");
        assert_eq!(pollers.0.len(), 1);
        pollers.close_idle(KEPT_MS + sessions::IDLE_MS_MAX, |_| true);
        assert!(pollers.0.is_empty());
    }
}
