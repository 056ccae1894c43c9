//! The dashboard: its static files, and the JSON API under `/api/`.
//!
//! ```text
//!  browser ──▶ Host and Origin checks ──▶ login sessions ──▶ pollers ──▶ every node, including this one
//! ```
//!
//! **Invariant:** the dashboard accesses nodes only through ordinary commands, sent with the user's own credentials.
//! Each node therefore applies its own ACL rules, and Redis and Valkey nodes work too.
//!
//! **Invariant:** the browser cannot supply arbitrary addresses. It can only name a node discovered by the user's
//! latest poll.

mod error;
mod assets;
mod origin;
mod sessions;
mod usage;
mod pollers;
mod recorder;
mod history;
mod failover;

use crate::access::{self, AccessError};
use crate::message::{Request, Response, json};
use acl::{PasswordHash, User};
use error::Error;
use hyper::header::SET_COOKIE;
use hyper::{Method, StatusCode};
use node::Server;
use os::clock;
use parking_lot::Mutex;
use pollers::{NodePoller, PollerRegistry};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use sessions::{LoginCredentials, SessionCookie, SessionStore};
use std::sync::Arc;
use std::time::Duration;
use transport::ClientAuth;

const TRACK_KEYS: &[&str] = &["hotkeys", "start"];

pub(crate) struct Dashboard {
    server: Arc<Server>,
    cookie: SessionCookie,
    sessions: Mutex<SessionStore>,
    pollers: Mutex<PollerRegistry>,
}

/// The authenticated user behind a request.
struct DashboardUser {
    user: Arc<User>,
    /// The credentials, or `None` for anonymous access as a passwordless default user.
    login: Option<LoginCredentials>,
}

#[derive(Deserialize)]
struct LoginForm {
    user: String,
    password: String,
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum MemoryScanAction {
    Sample,
    Full,
    Stop,
}

impl Dashboard {
    /// Creates the dashboard and spawns its periodic task.
    ///
    /// Requires: called from within the `http` thread's tokio runtime.
    pub(crate) fn start(server: Arc<Server>) -> Arc<Dashboard> {
        let cookie = SessionCookie::of_process(&server.run_id);
        let dashboard =
            Arc::new(Dashboard { server, cookie, sessions: Mutex::default(), pollers: Mutex::default() });
        tokio::spawn(dashboard.clone().cron());
        dashboard
    }

    async fn cron(self: Arc<Self>) {
        let mut recorder = recorder::LoadSampleRecorder::default();
        loop {
            let now_ms = clock::steady_ms();
            recorder.record(&self.server, now_ms);
            self.sessions.lock().retain(now_ms, |login| self.user_of(login).is_some());
            self.pollers.lock().close_idle(now_ms, |login| self.sessions.lock().has(login));
            tokio::time::sleep(Duration::from_millis(stats::HISTORY_PERIOD_MS)).await;
        }
    }

    pub(crate) async fn answer(&self, request: &Request) -> Response {
        let mut response = self.route(request).await.unwrap_or_else(|error| error.response());
        origin::add_policies(&mut response);
        response
    }

    async fn route(&self, request: &Request) -> Result<Response, Error> {
        access::check_host(&self.server.settings(), request)?;
        let Some(path) = request.path().strip_prefix("/api/") else { return assets::get(request) };
        origin::check_sender(request, &self.server.settings())?;
        let details =
            survey::DetailSelection { node: named_node(request), ..survey::DetailSelection::default() };
        match (&request.method, path) {
            (&Method::POST, "login") => self.log_in(request).await,
            (&Method::POST, "logout") => Ok(self.log_out(request)),
            (&Method::POST, "failover") => self.fail_over(request).await,
            (&Method::POST, "track-keys") => self.track_keys(request).await,
            (&Method::GET, "account") => self.account(request),
            (&Method::GET, "overview") => self.overview(request, details).await,
            (&Method::GET, "slowlog") => {
                self.overview(request, survey::DetailSelection { slow_log: true, ..details }).await
            }
            (&Method::GET, "clients") => {
                self.overview(request, survey::DetailSelection { clients: true, ..details }).await
            }
            (&Method::GET, "commands") => {
                self.overview(request, survey::DetailSelection { commands: true, ..details }).await
            }
            (&Method::GET, "slots") => {
                self.overview(request, survey::DetailSelection { hot_slots: true, ..details }).await
            }
            (&Method::GET, "keys") => {
                self.overview(request, survey::DetailSelection { hot_keys: true, ..details }).await
            }
            (&Method::GET, "history") => self.history(request).await,
            (&Method::GET | &Method::POST, "memory") => self.memory(request).await,
            _ => Err(Error::NotFound),
        }
    }

    async fn log_in(&self, request: &Request) -> Result<Response, Error> {
        let LoginForm { user, password } = body_of(request)?;
        let found = access::log_in(&self.server, request, user.as_bytes(), password.as_bytes()).await?;
        if self.evades_certificates(&found) {
            return Err(Error::NoProof);
        }
        let mut sessions = self.sessions.lock();
        self.cookie.secrets(request).for_each(|secret| sessions.end(&secret));
        let secret = sessions.begin(LoginCredentials { user, password }, clock::steady_ms());
        let mut response = json(StatusCode::OK, &json!({ "key": secret.key }));
        response.headers_mut().insert(SET_COOKIE, self.cookie.set(&secret, origin::is_https(request)));
        Ok(response)
    }

    fn log_out(&self, request: &Request) -> Response {
        self.cookie.secrets(request).for_each(|secret| self.sessions.lock().end(&secret));
        let mut response = json(StatusCode::OK, &json!({}));
        response.headers_mut().insert(SET_COOKIE, self.cookie.remove());
        response
    }

    /// Returns the login's user, unless that user was deleted or disabled, or no longer has this password.
    fn user_of(&self, login: &LoginCredentials) -> Option<Arc<User>> {
        let user =
            self.server.acl.authenticate(login.user.as_bytes(), &PasswordHash::of(login.password.as_bytes()));
        user.filter(|user| !self.evades_certificates(user))
    }

    /// Whether logging in as `user` would bypass certificate authentication: the client port requires a certificate,
    /// the HTTP port does not, and the user has no password. Anyone could then get in, because the dashboard connects
    /// with the node's own certificate.
    fn evades_certificates(&self, user: &User) -> bool {
        let settings = self.server.settings();
        let clients_need_one = settings.port == 0 && settings.tls.options.client_auth == ClientAuth::Required;
        let visitors_need_one = settings.tls.covers_http() && settings.tls.options.http_needs_certificate();
        user.rules().needs_no_password && settings.tls.port != 0 && clients_need_one && !visitors_need_one
    }

    fn visitor(&self, request: &Request) -> Result<DashboardUser, Error> {
        let now_ms = clock::steady_ms();
        let login =
            self.cookie.secrets(request).find_map(|secret| self.sessions.lock().find(&secret, now_ms));
        let logged_in =
            login.and_then(|login| Some(DashboardUser { user: self.user_of(&login)?, login: Some(login) }));
        let anonymous = || {
            let user = access::anonymous(&self.server.acl).filter(|user| !self.evades_certificates(user))?;
            Some(DashboardUser { user, login: None })
        };
        Ok(logged_in.or_else(anonymous).ok_or(AccessError::NoLogin)?)
    }

    fn account(&self, request: &Request) -> Result<Response, Error> {
        let DashboardUser { user, login } = self.visitor(request)?;
        let account = json!({
            "user": String::from_utf8_lossy(&user.name),
            "has_session": login.is_some(),
            "may_fail_over": self.failover_command().is_some_and(|words| access::is_allowed(&user, words)),
            "may_track_keys": !access::is_denied(&user, TRACK_KEYS),
        });
        Ok(json(StatusCode::OK, &account))
    }

    /// Returns the user's poller, unless this node denies the user one of `commands`. Denials are not logged, because the
    /// dashboard's constant polling would flood the log.
    fn poller(
        &self,
        request: &Request,
        visitor: DashboardUser,
        commands: &[&[&str]],
    ) -> Result<Arc<NodePoller>, Error> {
        if let Some(denied) = commands.iter().find(|words| access::is_denied(&visitor.user, words)) {
            return Err(AccessError::NoPermission(denied.join(" ").to_uppercase()).into());
        }
        let poller_config =
            pollers::PollerConfig::new(&self.server, request.local.ip(), &visitor.user, visitor.login)?;
        self.pollers.lock().of(poller_config, clock::steady_ms())
    }

    async fn overview(&self, request: &Request, details: survey::DetailSelection) -> Result<Response, Error> {
        let mut commands: Vec<&[&str]> = vec![&["info"]];
        commands.extend(details.slow_log.then_some(&["slowlog", "get"][..]));
        commands.extend(details.clients.then_some(&["client", "list"][..]));
        commands.extend(details.hot_slots.then_some(&["cluster", "slot-stats"][..]));
        commands.extend(details.hot_keys.then_some(&["hotkeys", "get"][..]));
        let poller = self.poller(request, self.visitor(request)?, &commands)?;
        Ok(json(StatusCode::OK, &*poller.overview(details).await?))
    }

    async fn history(&self, request: &Request) -> Result<Response, Error> {
        let poller = self.poller(request, self.visitor(request)?, &[&["info"]])?;
        let address = named_node(request).ok_or(Error::UnknownNode)?;
        Ok(json(StatusCode::OK, &history::fetch(&poller, &address).await?))
    }

    async fn memory(&self, request: &Request) -> Result<Response, Error> {
        let poller = self.poller(request, self.visitor(request)?, &[&["info"], &["scan"]])?;
        if request.method == Method::POST {
            let action: MemoryScanAction = body_of(request)?;
            match action {
                MemoryScanAction::Sample => poller.measure_memory(false).await?,
                MemoryScanAction::Full => poller.measure_memory(true).await?,
                MemoryScanAction::Stop => poller.measurement.lock().stop(),
            }
        }
        let measurement = poller.measurement.lock();
        let state = measurement.state.lock();
        Ok(json(StatusCode::OK, &*state))
    }

    async fn track_keys(&self, request: &Request) -> Result<Response, Error> {
        let visitor = self.visitor(request)?;
        if access::is_denied(&visitor.user, TRACK_KEYS) {
            access::check(&self.server, request, &visitor.user, TRACK_KEYS)?;
        }
        self.poller(request, visitor, &[&["info"]])?.track_keys(named_node(request)).await?;
        Ok(json(StatusCode::ACCEPTED, &json!({})))
    }

    /// Returns the command whose permission a failover requires. Returns `None` for a server that is in neither a
    /// cluster nor a group, because nothing would redirect clients to the new master.
    fn failover_command(&self) -> Option<&'static [&'static str]> {
        match (&self.server.cluster, &self.server.sentinel) {
            _ if self.server.membership.is_some() => Some(&["slaveof", "no", "one"]),
            (Some(_), _) => Some(&["cluster", "failover"]),
            (None, Some(_)) => Some(&["sentinel", "failover"]),
            (None, None) => None,
        }
    }

    async fn fail_over(&self, request: &Request) -> Result<Response, Error> {
        let visitor = self.visitor(request)?;
        let command = self.failover_command().ok_or(Error::NoFailover)?;
        access::check(&self.server, request, &visitor.user, command)?;
        let poller = self.poller(request, visitor, &[&["info"]])?;
        failover::start(&poller, body_of(request)?).await?;
        Ok(json(StatusCode::ACCEPTED, &json!({})))
    }
}

/// Returns the value of the `node` query parameter.
fn named_node(request: &Request) -> Option<String> {
    let named = request.uri.query()?.strip_prefix("node=")?;
    Some(percent_encoding::percent_decode_str(named).decode_utf8_lossy().into_owned())
}

fn body_of<T: DeserializeOwned>(request: &Request) -> Result<T, Error> {
    serde_json::from_slice(&request.body).map_err(Error::InvalidBody)
}
